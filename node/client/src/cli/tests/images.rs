//! `longshore image` against a fake fleet, with archives as Docker and other tools write them.

use std::fs;
use std::io::Write;

use longshore_api::types::{ApiError, ErrorCode, ImageCopies, ImageTransfer};
use proptest::prelude::*;
use serde_json::json;
use tar::EntryType;

use super::*;
use crate::cli::cli_context::{CliContext, block_on};
use crate::cli::images::copies::wait_for_project;

/// Its kind, its path, and its content or target.
type Entry = (EntryType, String, Vec<u8>);

fn file(path: &str, content: impl ToString) -> Entry {
    (EntryType::Regular, path.to_owned(), content.to_string().into())
}

fn link(path: &str, target: &str) -> Entry {
    (EntryType::Symlink, path.to_owned(), target.into())
}

/// Paths stay as they are, also bad ones.
pub(super) fn tar_of(entries: &[Entry]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (kind, path, content) in entries {
        let mut header = tar::Header::new_gnu();
        let (target, content) = content.split_at(if kind.is_symlink() { content.len() } else { 0 });
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target);
        header.set_entry_type(*kind);
        header.set_size(content.len() as u64);
        header.set_cksum();
        tar.append(&header, content).unwrap();
    }
    tar.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn diff_id(layer: u8) -> String {
    format!("sha256:{layer:064}")
}

fn config(path: &str, arch: &str, layers: &[u8]) -> Entry {
    let diff_ids = Vec::from_iter(layers.iter().copied().map(diff_id));
    file(path, json!({"os": "linux", "architecture": arch, "rootfs": {"diff_ids": diff_ids}}))
}

/// `shop:dev`, as Engine 20.10 saves it.
pub(super) fn saved(arch: &str, layers: &[u8]) -> Vec<Entry> {
    let paths = Vec::from_iter(layers.iter().map(|layer| format!("{layer}/layer.tar")));
    let manifest = json!([{"Config": "c.json", "RepoTags": ["shop:dev"], "Layers": paths}]);
    let files = paths.iter().zip(layers).map(|(path, layer)| file(path, format!("layer {layer}")));
    files.chain([config("c.json", arch, layers), file("manifest.json", manifest)]).collect()
}

/// An image with layer 1. Of two entries with one path, the later one counts.
fn with(more: &[Entry]) -> Vec<u8> {
    tar_of(&[&saved("amd64", &[1]), more].concat())
}

fn push(site: &TestServer, archive: &[u8], words: &str) -> CommandOutput {
    let path = site.folder.path().join("image.tar");
    fs::write(&path, archive).unwrap();
    let start = ["image", "push", "--archive", path.to_str().unwrap()];
    site.run(&Vec::from_iter(start.into_iter().chain(words.split(' '))))
}

fn received(site: &TestServer, layer: u8) -> Option<String> {
    let bytes = zstd::decode_all(&*site.fleet.layer(&diff_id(layer))?).unwrap();
    Some(String::from_utf8(bytes).unwrap())
}

pub(super) fn count(site: &TestServer, call: &str) -> usize {
    site.fleet.calls().iter().filter(|it| it.starts_with(call)).count()
}

#[test]
fn only_missing_layers_are_sent_and_compressed_ones_keep_their_bytes() {
    let (site, large) = (TestServer::new(), "several pieces ".repeat(50_000));
    assert!(
        push(&site, &with(&[file("1/layer.tar", &large)]), "shop:dev").ok().starts_with("shop:dev@sha256:")
    );
    assert_eq!(received(&site, 1), Some(large));
    let mut next = saved("amd64", &[1, 2, 2]);
    next[2].2 = gzip(b"layer 2");
    let ran = push(&site, &tar_of(&next[1..]), "shop:dev");
    assert!(ran.stderr.contains("sent 1 of 2 layers"), "{ran:?}");
    assert_eq!((site.fleet.layer(&diff_id(2)), count(&site, "take_layer")), (Some(gzip(b"layer 2")), 2));
}

#[test]
fn archives_may_be_compressed_repacked_linked_or_piped() {
    let plain = with(&[]);
    let dotted =
        saved("amd64", &[1]).into_iter().map(|(kind, path, bytes)| (kind, format!("./{path}"), bytes));
    for archive in [
        [gzip(&plain[..700]), gzip(&plain[700..])].concat(),
        zstd::encode_all(&*plain, 1).unwrap(),
        tar_of(&Vec::from_iter(dotted)),
        with(&[link("1/layer.tar", "../0/layer.tar"), file("0/layer.tar", "layer 1")]),
    ] {
        let site = TestServer::new();
        let of_file = push(&site, &archive, "renamed");
        assert_eq!(received(&site, 1).as_deref(), Some("layer 1"), "{of_file:?}");
        let pipe = |terminal: &mut Terminal| terminal.stdin = Box::new(io::Cursor::new(archive));
        assert_eq!(
            site.run_with(&["image", "push", "renamed", "--archive", "-"], pipe, "").ok(),
            of_file.ok()
        );
    }
}

#[test]
fn name_chooses_among_several_images() {
    let manifest = json!([
        {"Config": "c.json", "RepoTags": ["shop:dev"], "Layers": ["1/layer.tar"]},
        {"Config": "d.json", "RepoTags": ["docker.io/library/db:latest"], "Layers": ["2"]},
    ]);
    let both = with(&[file("manifest.json", manifest), config("d.json", "amd64", &[2]), file("2", "db")]);
    let site = TestServer::new();
    push(&site, &both, "shop").fails(Exit::Usage, "several images (shop:dev, ", "docker save");
    push(&site, &both, "db").ok();
    assert_eq!((received(&site, 1), received(&site, 2).as_deref()), (None, Some("db")));
}

fn index(path: &str, digests: &[&str]) -> Entry {
    file(path, json!({"manifests": Vec::from_iter(digests.iter().map(|digest| json!({"digest": digest})))}))
}

#[test]
fn platform_of_the_hosts_is_found_in_the_index_or_else_named() {
    let layout = vec![
        index("index.json", &["sha256:all"]),
        index("blobs/sha256/all", &["sha256:absent", "sha256:m"]),
        file("blobs/sha256/m", json!({"config": {"digest": "sha256:c"}, "layers": [{"digest": "sha256:l"}]})),
        config("blobs/sha256/c", "amd64", &[2]),
        file("blobs/sha256/l", "for amd64"),
    ];
    for entries in [[saved("arm64", &[1]), layout.clone()].concat(), layout] {
        let site = TestServer::new();
        push(&site, &tar_of(&entries), "shop:dev").ok();
        assert_eq!((received(&site, 1), received(&site, 2).as_deref()), (None, Some("for amd64")));
    }
    let (site, foreign) = (TestServer::new(), tar_of(&saved("arm64", &[1])));
    push(&site, &foreign, "shop:dev").fails(Exit::Usage, "for linux/arm64", "--platform linux/amd64");
    assert_eq!(count(&site, "take_layer"), 0);
    push(&site, &foreign, "shop:dev --platform linux/arm64/v8").ok();
}

#[test]
fn bad_archives_are_refused_before_anything_is_sent() {
    let site = TestServer::new();
    let manifest = |path: &str| file("manifest.json", json!([{"Config": "c.json", "Layers": [path]}]));
    for (archive, why) in [
        (Vec::new(), "it is empty"),
        (gzip(&[0; 4_096]), "not a tar"),
        (with(&[])[..515].to_vec(), "cut off in \"1/layer.tar\""),
        (tar_of(&[file("bin/sh", "")]), "no manifest.json"),
        (with(&[file("a/../\x1b[2J", "")]), "contains `..`"),
        (with(&[manifest("../image.tar")]), "contains `..`"),
        (with(&[link("1/layer.tar", "/absent")]), "leads out"),
        (with(&[link("1/layer.tar", "../../image.tar")]), "leads out"),
        (with(&[link("1/layer.tar", "layer.tar")]), "leads to no file"),
        (with(&[config("c.json", "amd64", &[1, 2])]), "number of layers"),
        (with(&[config("c.json", "amd64", &[1; 257])]), "more than 256 layers"),
        (with(&[file("c.json", " ".repeat(2 << 20))]), "more than 1048576 bytes"),
        (with(&[(EntryType::GNULongName, "long".to_owned(), vec![b'a'; 9 << 20])]), "too long names"),
        (tar_of(&["index.json", "blobs/a/b"].map(|path| index(path, &["a:b", "a:b"]))), "too many manifests"),
    ] {
        let ran = push(&site, &archive, "shop:dev");
        ran.fails(Exit::Usage, why, "docker save");
        assert!(!ran.stderr.contains('\x1b'), "{ran:?}");
    }
    push(&site, &with(&[manifest("absent")]), "shop:dev").fails(Exit::Usage, &diff_id(1), "again");
    assert_eq!(count(&site, "take_layer") + count(&site, "push_image"), 0);
}

#[test]
fn refused_layer_ends_the_push_with_the_reason_of_the_node() {
    let site = TestServer::new();
    site.fleet.fail("take_layer", [ApiError::new(ErrorCode::Busy, "no room on alpha").hint("prune")]);
    let large = (EntryType::Regular, "1/layer.tar".to_owned(), [0x1f, 0x8b].repeat(4 << 20));
    push(&site, &with(&[large]), "shop:dev").fails(Exit::Failed, "no room on alpha", "prune");
    assert_eq!(count(&site, "push_image"), 0);
}

#[test]
fn push_waits_for_the_second_copy_or_warns() {
    let (site, activity) = (TestServer::new(), "fetches it from alpha".to_owned());
    let transfer =
        ImageTransfer { node: "beta".to_owned(), activity, current_bytes: 1_024, total_bytes: 2_048 };
    site.fleet.report_copies([
        ImageCopies::default(),
        ImageCopies { transfers: vec![transfer], ..Default::default() },
    ]);
    let ran = push(&site, &with(&[]), "shop:dev");
    assert!(ran.stderr.ends_with("shop:dev: beta fetches it from alpha (1.00 KiB of 2.00 KiB)\n"), "{ran:?}");
    assert_eq!(count(&site, "image_copies"), 3);
    site.fleet
        .report_copies([ImageCopies { error: Some("alpha: disk full".to_owned()), ..Default::default() }]);
    let ran = push(&site, &with(&[]), "shop:dev");
    assert!(
        ran.exit == Exit::Done && ran.stderr.contains("no copy for a failover: alpha: disk full"),
        "{ran:?}"
    );
}

#[test]
fn deploy_warns_about_unknown_copies_unless_node_or_role_cannot_tell() {
    use longshore_api::client::{Client, Target};
    let site = TestServer::new();
    let client = Client::new(Target::Unix(site.socket.clone()));
    let unknown_path = block_on(client.document("/v1/of-a-later-release")).unwrap().unwrap_err().to_string();
    for (code, message, warns) in [
        (ErrorCode::NotFound, &*unknown_path, false),
        (ErrorCode::Denied, "no", false),
        (ErrorCode::NoQuorum, "no", true),
    ] {
        site.fleet.fail("list_stored_images", [ApiError::new(code, message)]);
        let ((mut terminal, _, stderr), interrupt) = (terminal(""), Box::pin(std::future::pending()));
        let mut cli =
            CliContext { client: client.clone(), others: Vec::new(), terminal: &mut terminal, interrupt };
        block_on(wait_for_project(&mut cli, "shop")).unwrap();
        assert_eq!(!stderr.text().is_empty(), warns, "{code:?}");
    }
}

#[test]
fn images_are_listed_untagged_pruned_and_removed() {
    let site = TestServer::new();
    for name in ["a/b:1", "c:1"] {
        push(&site, &with(&[]), name).ok();
    }
    assert!(
        site.run(&["image", "ls"]).ok().contains("pushed   linux/amd64   3.00 MiB   alpha, beta   its tag")
    );
    site.run(&["image", "rm", "typo", "a/b:1"]).fails(Exit::Partial, "no such image", "");
    site.run(&["api", "DELETE", "/v1/stored-images?name=c:1&untag=true"]).ok();
    assert!(site.run(&["image", "prune", "--dry-run"]).ok().ends_with(" would be removed\n"));
    assert!(site.run(&["image", "prune"]).ok().ends_with(" is removed\n"));
    assert_eq!(site.run(&["image", "ls", "-q"]).ok(), "");
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]
    #[test]
    fn damaged_archive_is_refused_or_has_the_right_layer(
        damage in prop::collection::vec((2..6_usize, 0..160_usize, any::<u8>()), 0..3),
        target in r"((\.|\.\.|1|layer\.tar|)/){0,4}",
        length in 2_000..9_000_usize,
    ) {
        let (site, mut archive) = (TestServer::new(), with(&[link("a/b", &target)]));
        damage.into_iter().for_each(|(block, at, byte)| archive[block * 512 + at] = byte);
        archive.truncate(length);
        let ran = push(&site, &archive, "shop:dev");
        prop_assert!(!ran.stderr.contains("panic"), "{ran:?}");
        prop_assert_eq!(ran.exit == Exit::Done, count(&site, "take_layer") == 1);
        prop_assert!(received(&site, 1).is_none_or(|layer| layer == "layer 1"));
    }
}
