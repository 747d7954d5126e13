//! Archives, layers and configurations that must be refused.

use futures_util::StreamExt;
use longshore_model::layers::{CONFIG_BYTES_MAX, LAYERS_MAX};

use super::super::entries::HEADERS_MAX;
use super::super::joining::header;
use super::super::splitting::DOCUMENTS_BYTES_MAX;
use super::*;

#[track_caller]
fn assert_invalid<T: std::fmt::Debug>(result: &Result<T, ArchiveError>, text: &str) {
    assert!(matches!(result, Err(ArchiveError::Invalid(why)) if why.contains(text)), "{text}: {result:?}");
}

#[tokio::test]
async fn one_bad_entry_spoils_a_good_archive() {
    let tar = layer("a");
    let largest_document = file("json", &vec![b'['; CONFIG_BYTES_MAX]);
    for (bad, why) in [
        (file("../x", b"{}"), "contains `..`"),
        (file("a/../x", b"{}"), "contains `..`"),
        (file("/x\x1b", b"{}"), r#""/x\u{1b}", which is absolute"#),
        ([entry(EntryType::XHeader, "pax", "", b"13 path=../x\n"), file("x", b"{}")].concat(), "../x"),
        ([entry(EntryType::GNULongName, "long", "", &[b'x'; 300]), file("x", b"{}")].concat(), "too long"),
        (link("x", "/a"), "a link"),
        (link("1/x", "../../a"), "a link"),
        (link("x", "x"), "a link"),
        (link("x", "nothing"), "a link"),
        (link("x", "c.json"), "a link"),
        (entry(EntryType::Link, "1/x", "../a", &[]), "a link"),
        (entry(EntryType::Fifo, "x", "", &[]), "special file"),
        (file("a", &layer("b")), "two different files"),
        (noise(BLOCK_BYTES), "damaged header"),
        (header("x", LAYER_BYTES_MAX + 1), "of more than"),
        (entry(EntryType::XHeader, "pax", "", &noise(20_000)), "a header of more than"),
        (entry(EntryType::Directory, "x", "", &[]).repeat(HEADERS_MAX), "entries"),
        (largest_document.repeat(DOCUMENTS_BYTES_MAX / CONFIG_BYTES_MAX + 1), "bytes of JSON"),
    ] {
        assert_invalid(&Store::new().split(&[], &[bad, file("a", &tar), image(&[&tar], &["a"])]).await, why);
    }
}

#[tokio::test]
async fn false_and_missing_layers_are_named() {
    let (store, tar) = (Store::new(), layer("a"));
    let (path, name) = (blob_path(&tar), format!("layer {}", sha256(&tar)));
    let described = image(&[&tar], &[&path]);
    for forged in [layer("b"), gzip(&layer("b")), b"{}".to_vec()] {
        assert_invalid(&store.split(&[], &[file(&path, &forged), described.clone()]).await, &name);
    }
    let without_blobs = document(MANIFEST, &json!([{ "Config": "c" }]));
    for (entries, what) in [(described, name.as_str()), (without_blobs, "configuration"), (vec![], MANIFEST)]
    {
        let missing = store.split(&[], &[entries]).await;
        assert!(matches!(&missing, Err(ArchiveError::Incomplete(why)) if why.contains(what)), "{missing:?}");
    }
}

#[tokio::test]
async fn manifest_must_describe_one_image() {
    for (manifest, why) in [
        (json!([]), "no image"),
        (json!([{ "Config": "a" }, { "Config": "b" }]), "more than one image"),
        (json!([{ "Config": "../a" }]), "contains `..`"),
        (json!([{ "Config": "a", "Layers": ["x", "y"] }]), "2 layers for an image of 0"),
        (json!({}), "invalid manifest.json"),
    ] {
        let entries =
            [document("a", &config(&[])), document("b", &config(&[])), document(MANIFEST, &manifest)];
        assert_invalid(&Store::new().split(&[], &entries).await, why);
    }
}

#[tokio::test]
async fn bad_upload_leaves_nothing() {
    let (store, tar) = (Store::new(), layer("a"));
    let cut = |blob: Vec<u8>| blob[..blob.len() - 1].to_vec();
    let window_of_128_mib = vec![0x28, 0xb5, 0x2f, 0xfd, 0, 0x88, 1, 0, 0];
    for (blob, why) in [
        (layer("b"), "another digest"),
        ([&tar[..], &[0]].concat(), "unpacks to more than 1024 bytes"),
        (cut(gzip(&tar)), "truncated"),
        (cut(zstd(&tar)), "truncated"),
        ([gzip(&tar), noise(9)].concat(), "cannot decompress"),
        (window_of_128_mib, "memory"),
        (b"BZh9".to_vec(), "not supported"),
    ] {
        let refused = store.upload(&tar, &blob).await;
        assert_invalid(&refused, why);
        assert_invalid(&refused, &sha256(&tar).short());
        assert_eq!(store.disk.used_bytes(), 0, "{why}");
    }
}

#[tokio::test]
async fn endless_layer_is_refused_at_its_limit() {
    let (store, zeros) = (Store::new(), vec![0; 1 << 16]);
    let skippable_frame = [&[0x50, 0x2a, 0x4d, 0x18, 0, 0, 1, 0], &zeros[..]].concat();
    for part in [gzip(&zeros), zstd(&zeros), skippable_frame, zeros] {
        let endless = Box::pin(stream::repeat(Bytes::from(part)).map(Ok));
        assert_invalid(
            &store_layer(&store.blobs, sha256(&[]), 1_500_000, endless).await,
            "more than 1500000 bytes",
        );
        assert_eq!(store.disk.used_bytes(), 0);
    }
}

#[tokio::test]
async fn full_store_fails_only_a_new_layer() {
    let (store, tar) = (Store::of_size(100_000), noise(400_000));
    let other = [Store::new().upload(b"other", b"other").await.unwrap()];
    let entries = [file("a", &tar), image(&[&tar], &["a"])];
    assert!(matches!(store.upload(&tar, &tar).await, Err(ArchiveError::Store(_))));
    assert!(matches!(store.split(&other, &entries).await, Err(ArchiveError::Store(_))));
    let known = [Store::new().upload(&tar, &tar).await.unwrap()];
    assert_eq!(store.split(&known, &entries).await.unwrap().layers, known);
    assert_eq!(store.disk.used_bytes(), 0);
}

#[tokio::test]
async fn source_that_dies_within_a_layer_leaves_nothing() {
    let (store, start) = (Store::new(), [header("a", 1 << 30), noise(CHUNK_BYTES + 1)].concat());
    let dying = body(&start, 70_001).chain(stream::iter([Err(io::Error::other("reset"))]));
    let broken = store.split_stream(&[], Box::pin(dying)).await.unwrap_err();
    assert_eq!(broken.to_string(), r#"layer "a": the transfer failed: reset"#);
    assert_eq!(store.disk.used_bytes(), 0);
}

#[tokio::test]
async fn blob_that_differs_from_its_listing_breaks_the_archive() {
    let (store, tar) = (Store::new(), layer("a"));
    let good = store.upload(&tar, &tar).await.unwrap();
    let elsewhere = Store::new().upload(&tar, &gzip(&tar)).await.unwrap();
    let sized = |tar_bytes| Layer { tar_bytes, ..good };
    for (layer, why) in [(sized(1023), "longer"), (sized(1025), "shorter"), (elsewhere, "missing")] {
        let error =
            store.join(&Listing { config: vec![], layers: vec![layer] }, 0).await.unwrap_err().to_string();
        assert!(error.contains(why) && error.contains(&good.diff_id.short()), "{error}");
    }
}

#[test]
fn configuration_has_limits() {
    let with = |key: &str, value: Value| {
        let mut config = config(&[]);
        config[key] = value;
        ImageConfig::parse(config.to_string().as_bytes())
    };
    assert_eq!(with("variant", json!("v3")).unwrap().platform.as_str(), "linux/amd64/v3");
    assert_invalid(&with("os", json!("linux/arm")), "invalid platform");
    assert_invalid(&with("architecture", json!("")), "invalid platform");
    assert_invalid(&with("rootfs", json!({ "diff_ids": ["md5:00"] })), "md5:00");
    assert_invalid(&with("rootfs", json!({ "diff_ids": vec![""; LAYERS_MAX + 1] })), "257 layers");
    assert_invalid(&with("comment", json!("x".repeat(CONFIG_BYTES_MAX))), "more than");
}
