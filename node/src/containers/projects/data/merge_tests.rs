//! Merges in real folders.

use std::fs;
use std::path::Path;

use longshore_volumes::RealVolume;
use proptest::prelude::*;

use super::*;

type Files = BTreeMap<&'static str, u8>;

fn archive(files: &Files) -> Vec<u8> {
    let (mut tar, mut folders) = (tar::Builder::new(Vec::new()), BTreeSet::new());
    let mut add = |path: &str, content: Option<u8>| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(content.map_or(tar::EntryType::Directory, |_| tar::EntryType::Regular));
        header.set_size(content.is_some().into());
        header.set_mode(0o755);
        header.set_uid(rustix::process::geteuid().as_raw().into());
        header.set_gid(rustix::process::getegid().as_raw().into());
        tar.append_data(&mut header, format!("top/{path}"), content.as_slice()).unwrap();
    };
    for (path, content) in files {
        path.split_once('/')
            .filter(|(it, _)| folders.insert(*it))
            .into_iter()
            .for_each(|(it, _)| add(it, None));
        add(path, Some(*content));
    }
    tar.into_inner().unwrap()
}

fn fill(files: &Files) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (path, content) in files.iter().map(|(path, content)| (folder.path().join(path), content)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, [*content]).unwrap();
    }
    folder
}

/// Returns the conflicts.
fn merge(folder: &Path, old: &Files, new: &Files, begun: &[Vec<u8>]) -> Vec<String> {
    let (volume, [before, wanted]) =
        (RealVolume::open(folder).unwrap(), [old, new].map(|it| manifest(&archive(it)[..]).unwrap()));
    let present = Present::of(&volume).unwrap();
    let changes = present.changes(&before, &wanted, begun).unwrap();
    present.apply(&changes.paths, &wanted, &archive(new)[..], Default::default()).unwrap();
    changes.conflicts
}

const PATHS: [&str; 4] = ["a", "b/c", "b/d", "e/f"];

fn files() -> impl Strategy<Value = Files> {
    prop::collection::btree_map(prop::sample::select(&PATHS[..]), 0..3_u8, 0..=4)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(42), ..Default::default() })]

    #[test]
    fn user_and_container_each_keep_their_changes(old in files(), new in files(), found in files()) {
        let folder = fill(&found);
        let volume = RealVolume::open(folder.path()).unwrap();
        let differs = Present::of(&volume).unwrap().differs_from(&manifest(&archive(&old)[..]).unwrap());
        prop_assert_eq!(differs.unwrap(), old != found);
        let conflicts = merge(folder.path(), &old, &new, &[]);
        for path in PATHS {
            let [before, wanted, was] = [&old, &new, &found].map(|files| files.get(path).copied());
            let is_conflict = before != wanted && was != before && was != wanted;
            let expected = if was == before { wanted } else { was };
            prop_assert_eq!(fs::read(folder.path().join(path)).ok().map(|bytes| bytes[0]), expected, "{}", path);
            prop_assert_eq!(conflicts.iter().any(|it| it == path), is_conflict, "{}", path);
        }
    }

    #[test]
    fn damaged_archive_is_an_error_or_a_manifest(files in files(), at: prop::sample::Index, byte: u8) {
        let mut bytes = archive(&files);
        let at = at.index(bytes.len());
        bytes[at] = byte;
        prop_assert!(manifest(&bytes[..]).map_or(0, |it| it.len()) <= 6);
    }
}

#[test]
fn nothing_is_written_through_a_link_of_a_container() {
    let (folder, outside) = (fill(&Files::new()), fill(&Files::new()));
    std::os::unix::fs::symlink(outside.path(), folder.path().join("b")).unwrap();
    assert_eq!(merge(folder.path(), &[("b/c", 1)].into(), &[("b/c", 1), ("b/d", 2)].into(), &[]), ["b/d"]);
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
}

#[test]
fn commit_removes_nothing_and_replaces_what_a_deploy_has_sent() {
    let folder = fill(&[("a", 1), ("b/c", 1), ("b/d", 7), ("e/f", 1)].into());
    merge(folder.path(), &[("a", 1)].into(), &[("a", 2)].into(), &[]);

    let old = Files::from([("a", 1), ("b/c", 1), ("b/d", 1), ("e/f", 1)]);
    let new = Files::from([("a", 3), ("b/c", 2), ("b/d", 2)]);
    let [old, new] = [old, new].map(|files| manifest(&archive(&files)[..]).unwrap());
    let volume = RealVolume::open(folder.path()).unwrap();
    let changes = Present::of(&volume).unwrap().changes_without_removals(&old, &new, &[]).unwrap();
    assert_eq!(changes.paths, [b"a".to_vec(), b"b/c".to_vec()].into());
    assert_eq!(changes.conflicts, ["b/d"]);
}

#[test]
fn interrupted_merge_is_completed_or_undone() {
    let (old, new) = (Files::from([("a", 1)]), Files::from([("a", 2)]));
    for wanted in [&new, &old] {
        let folder = fill(&[("a", 9)].into());
        assert_eq!(merge(folder.path(), &old, wanted, &[b"a".to_vec()]), [""; 0]);
        assert_eq!(fs::read(folder.path().join("a")).unwrap(), [wanted["a"]]);
    }
}
