//! The archives that engines write and read.

use futures_util::StreamExt;

use super::super::joining::header;
use super::*;

#[tokio::test]
async fn engine_20_links_to_a_repeated_layer_that_may_come_later() {
    let (store, a, b) = (Store::new(), layer("["), layer("b"));
    let entries = [
        entry(EntryType::Directory, "1/", "", &[]),
        file("1/VERSION", b"1.0"),
        file("1/json", b"{}"),
        link("1/layer.tar", "../3/layer.tar"),
        file("2/layer.tar", &b),
        file("./3/layer.tar", &a),
        image(&[&a, &b, &a], &["3/layer.tar", "2/layer.tar", "1/layer.tar"]),
    ];
    let listing = store.split(&[], &entries).await.unwrap();
    assert_eq!(listing.diff_ids(), [sha256(&a), sha256(&b), sha256(&a)]);
    assert_eq!(listing.config, config(&[&a, &b, &a]).to_string().as_bytes());
    assert_eq!(store.blobs.list().len(), 2);
}

#[tokio::test]
async fn compressed_layers_stay_and_attestations_are_dropped() {
    let (store, a, b) = (Store::new(), layer("a"), layer("b"));
    let blobs = [gzip(&a), zstd(&b)];
    let paths = [blob_path(&blobs[0]), blob_path(&blobs[1])];
    let entries = [
        file(&paths[0], &blobs[0]),
        document("packages", &json!(["x".repeat(CHUNK_BYTES)])),
        file(&paths[1], &blobs[1]),
        document("attested", &json!({ "os": "unknown", "architecture": "unknown", "rootfs": {} })),
        document("c", &config(&[&a, &b])),
        document(MANIFEST, &json!([{ "Config": "attested" }, { "Config": "c", "Layers": paths }])),
    ];
    let layers = store.split(&[], &entries).await.unwrap().layers;
    assert_eq!(layers[0].compression, Compression::Gzip(sha256(&blobs[0])));
    for (layer, blob) in layers.iter().zip(&blobs) {
        assert_eq!(layer.blob.digest, *blake3::hash(blob).as_bytes());
    }
    assert_eq!(store.blobs.list().len(), 2);
}

#[tokio::test]
async fn image_may_have_no_layers() {
    let config = json!({ "os": "linux", "architecture": "amd64", "rootfs": { "diff_ids": null } });
    let entries = [document("c", &config), document(MANIFEST, &json!([{ "Config": "c", "Layers": null }]))];
    assert_eq!(Store::new().split(&[], &entries).await.unwrap().layers, []);
}

#[tokio::test]
async fn known_layer_needs_no_room() {
    let tar = layer("a");
    let known = [Store::new().upload(&tar, &gzip(&tar)).await.unwrap()];
    let (plain, packed) = (blob_path(&tar), blob_path(&gzip(&tar)));
    for (path, entry) in [
        ("1/layer.tar", file("1/layer.tar", &tar)),
        (plain.as_str(), file(&plain, b"not read")),
        (packed.as_str(), file(&packed, b"not read")),
        ("left-out", Vec::new()),
    ] {
        let listing = Store::of_size(1).split(&known, &[entry, image(&[&tar], &[path])]).await;
        assert_eq!(listing.unwrap().layers, known, "{path}");
    }
}

#[tokio::test]
async fn entry_may_have_more_than_8_gib() {
    const BYTES: u64 = 9 << 30;
    let (store, tar) = (Store::new(), layer("a"));
    let (known, path) = ([store.upload(&tar, &tar).await.unwrap()], blob_path(&tar));
    let pax = entry(EntryType::XHeader, "pax", "", format!("19 size={BYTES}\n").as_bytes());
    for start in [header(&path, BYTES), [pax, header(&path, 0)].concat()] {
        let contents = stream::repeat(Bytes::from(vec![1; 1 << 20])).take((BYTES >> 20) as usize).map(Ok);
        let rest = body(&[&image(&[&tar], &[&path])[..], &END].concat(), 100);
        let listing =
            store.split_stream(&known, Box::pin(body(&start, 100).chain(contents).chain(rest))).await;
        assert_eq!(listing.unwrap().layers, known);
    }
}

#[tokio::test]
async fn layers_of_several_chunks_come_back_and_get_the_same_blob() {
    let store = Store::new();
    for tar in [Vec::new(), vec![0; 2 * CHUNK_BYTES], noise(CHUNK_BYTES + 1)] {
        let at_once =
            store_layer(&store.blobs, sha256(&tar), u64::MAX, body(&tar, usize::MAX)).await.unwrap();
        assert_eq!(store.upload(&tar, &tar).await.unwrap(), at_once);
        let members = [gzip(&tar), gzip(&[])].concat();
        for (blob, sent) in [(&tar, &tar), (&zstd(&tar), &tar), (&members, &members)] {
            let listing =
                Listing { config: b"{}".to_vec(), layers: vec![store.upload(&tar, blob).await.unwrap()] };
            assert!(unpack(&store.join(&listing, 0).await.unwrap())[&blob_path(sent)] == *sent);
        }
    }
}

#[tokio::test]
async fn joined_archive_names_all_layers_and_has_only_the_upper_ones() {
    let (store, a, b) = (Store::new(), layer("a"), layer("b"));
    let (lower, upper) = (store.upload(&a, &a).await.unwrap(), store.upload(&b, &gzip(&b)).await.unwrap());
    let listing = Listing { config: b"{}".to_vec(), layers: vec![lower, upper, upper] };
    let files = unpack(&store.join(&listing, 1).await.unwrap());
    let json = |path: &str| serde_json::from_slice::<Value>(&files[path]).unwrap();
    let path = |descriptor: &Value| descriptor["digest"].as_str().unwrap().replace("sha256:", BLOBS);
    let paths = [blob_path(&a), blob_path(&gzip(&b)), blob_path(&gzip(&b))];
    assert!(!files.contains_key(&paths[0]) && files[&paths[1]] == gzip(&b));

    let name = format!("shop:longshore-{}", "a".repeat(64));
    assert_eq!(json(MANIFEST), json!([{ "Config": blob_path(b"{}"), "RepoTags": [name], "Layers": paths }]));
    let named = &json("index.json")["manifests"][0];
    assert_eq!(named["annotations"]["io.containerd.image.name"], format!("docker.io/library/{name}"));
    assert_eq!(Vec::from_iter(json(&path(named))["layers"].as_array().unwrap().iter().map(path)), paths);
}
