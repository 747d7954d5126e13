//! Tests that snapshots are read back as written, and that any other input is refused.

use std::io::Write;

use age::scrypt::Identity;
use bytes::Bytes;
use proptest::prelude::*;

use super::seal::open_as;
use super::*;
use crate::types::{ApiError, ErrorCode};

fn passphrase(text: &str) -> Passphrase {
    Passphrase::new(text.to_owned()).unwrap()
}

fn manifest(groups: usize) -> Manifest {
    Manifest {
        format: FORMAT,
        release: "0.2.0".to_owned(),
        fleet: "f".to_owned(),
        saved_at_ms: 1_000,
        generation: 3,
        nodes: vec!["a".to_owned()],
        groups: (1..=groups).map(|number| format!("g{number}")).collect(),
        with_keys: true,
        stale: false,
        notes: Vec::new(),
        points: Vec::new(),
    }
}

/// A complete tar with these images; the first is that of the control group.
fn tar_of(images: &[Vec<u8>]) -> Vec<u8> {
    let manifest = manifest(images.len() - 1);
    let mut writer = SnapshotWriter::default();
    let mut tar = writer.manifest(&manifest);
    tar.extend(
        writer.control(PartMetadata { index: 9, ..PartMetadata::default() }, images[0].clone().into()),
    );
    for (group, image) in manifest.groups.iter().zip(&images[1..]) {
        tar.extend(writer.group(
            group,
            PartMetadata { index: 7, keys: 1, ..PartMetadata::default() },
            image.clone().into(),
        ));
    }
    tar.extend(writer.finish(2_000));
    tar.concat()
}

fn sealed(tar: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    let mut writer = seal(&passphrase("secret"), 1, &mut file).unwrap();
    writer.write_all(tar).unwrap();
    writer.finish().unwrap();
    file
}

type Read = (Snapshot, Vec<Vec<u8>>);

fn read_tar(tar: impl std::io::Read) -> Result<Read, SnapshotError> {
    let mut reader = SnapshotReader::begin(tar)?;
    let mut images = Vec::new();
    loop {
        let mut image = Vec::new();
        match reader.next(&mut image)? {
            Some(_) => images.push(image),
            None => return Ok((reader.finish().unwrap().0, images)),
        }
    }
}

fn read(identity: &Identity, file: &[u8]) -> Result<Read, SnapshotError> {
    read_tar(open_as(identity, file)?)
}

#[test]
fn changed_or_truncated_file_is_refused() {
    let identity = passphrase("secret").identity();
    let file = sealed(&tar_of(&[b"control".to_vec(), b"one".to_vec()]));
    assert!(read(&identity, &file).is_ok());
    for at in 0..file.len() {
        assert!(read(&identity, &file[..at]).is_err(), "truncated at {at} of {}", file.len());
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(read(&identity, &changed).is_err(), "byte {at} of {} changed", file.len());
    }
    assert!(read(&identity, &[&file[..], b"x"].concat()).is_err(), "extra byte at the end");
}

#[test]
fn tar_changed_before_encryption_is_refused() {
    let tar = tar_of(&[b"control".to_vec(), b"one".to_vec()]);
    let at = tar.windows(3).position(|window| window == b"one").unwrap();
    let mut changed = tar.clone();
    changed[at] ^= 1;
    let error = read_tar(&changed[..]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the snapshot is damaged or truncated: groups/g1 does not match its digest"
    );
}

#[test]
fn wrong_passphrase_foreign_and_damaged_files_have_their_own_errors() {
    let tar = tar_of(&[b"control".to_vec()]);
    let file = sealed(&tar);
    let refused = |file: &[u8]| open(&passphrase("secret"), file).err().unwrap();
    assert!(matches!(open(&passphrase("Secret"), &file[..]), Err(SnapshotError::Passphrase)));
    for foreign in [&b""[..], b"hello", &tar, &vec![0; 4_096], b"age-encryption.org/v2\nx"] {
        assert!(matches!(refused(foreign), SnapshotError::Foreign), "{:?}", refused(foreign));
    }
    assert!(matches!(refused(&file[..30]), SnapshotError::Damaged(_)));
    let identity = passphrase("secret").identity();
    assert!(matches!(read(&identity, &sealed(b"a file")), Err(SnapshotError::Damaged(_))));
    assert!(matches!(read(&identity, &sealed(&[7; 9_000])), Err(SnapshotError::Foreign)));
    assert!(Passphrase::new(String::new()).is_none());
}

#[test]
fn error_for_a_later_format_names_the_release() {
    let later = serde_json::json!({ "format": FORMAT + 1, "release": "0.9.0", "fleet": 7 });
    let mut writer = SnapshotWriter::default();
    let json = Bytes::from(later.to_string());
    let tar = writer.part(MANIFEST.to_owned(), PartMetadata::default(), json).concat();
    let error = read_tar(&tar[..]).unwrap_err();
    assert_eq!(error.hint().unwrap(), "install longshore 0.9.0 or later on this host");
}

#[test]
fn entries_and_fields_of_later_releases_are_ignored() {
    let mut value = serde_json::to_value(manifest(1)).unwrap();
    value["colour"] = "green".into();
    let mut writer = SnapshotWriter::default();
    let mut tar = writer.part(MANIFEST.to_owned(), PartMetadata::default(), value.to_string().into());
    tar.extend(writer.part("points/p1".to_owned(), PartMetadata::default(), vec![1; 700].into()));
    tar.extend(writer.control(PartMetadata::default(), vec![2; 700].into()));
    tar.extend(writer.part("more".to_owned(), PartMetadata::default(), Bytes::new()));
    tar.extend(writer.group("g1", PartMetadata::default(), vec![3; 512].into()));
    tar.extend(writer.finish(0));
    let (snapshot, images) = read_tar(&tar.concat()[..]).unwrap();
    assert_eq!((snapshot.manifest, images), (manifest(1), vec![vec![2; 700], vec![3; 512]]));
    assert_eq!(snapshot.parts.len(), 2);
}

#[test]
fn error_of_the_writing_node_is_reported() {
    let mut writer = SnapshotWriter::default();
    let mut tar = writer.manifest(&manifest(1));
    tar.extend(writer.control(PartMetadata::default(), Bytes::new()));
    let truncated = tar.concat();
    assert!(matches!(read_tar(&truncated[..]), Err(SnapshotError::Damaged(_))));
    tar.extend(writer.fail(0, &ApiError::new(ErrorCode::NoQuorum, "g1 has no quorum")));
    let error = read_tar(&tar.concat()[..]).unwrap_err();
    assert!(matches!(error, SnapshotError::Failed(error) if error.code == ErrorCode::NoQuorum));
}

#[test]
fn tar_programs_can_list_the_entries() {
    let tar = tar_of(&[vec![1; 5_000], vec![2; 512], Vec::new()]);
    let mut archive = tar::Archive::new(&tar[..]);
    let names = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
    let expected = ["snapshot.json", "control", "groups/g1", "groups/g2", "digests.json"];
    assert_eq!(names.collect::<Vec<_>>(), expected);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn snapshot_is_read_back_as_written(images in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..2_000), 1..6)) {
        let identity = passphrase("secret").identity();
        let (snapshot, read) = read(&identity, &sealed(&tar_of(&images))).unwrap();
        prop_assert_eq!(&read, &images);
        prop_assert_eq!(snapshot.manifest, manifest(images.len() - 1));
        let bytes: Vec<usize> = snapshot.parts.iter().map(|part| part.bytes as usize).collect();
        prop_assert_eq!(bytes, images.iter().map(Vec::len).collect::<Vec<_>>());
    }

    #[test]
    fn garbage_is_refused(garbage in prop::collection::vec(any::<u8>(), 0..3_000), at in 0_usize..4_000) {
        prop_assert!(read_tar(&garbage[..]).is_err());
        let mut tar = tar_of(&[vec![1; 600], vec![2; 600]]);
        let end = (at + garbage.len()).min(tar.len());
        tar[at..end].copy_from_slice(&garbage[..end - at]);
        // The garbage may be equal to the original, or only change padding: either result is fine.
        let _ = read_tar(&tar[..]);
        let head = [&b"age-encryption.org/v1\n"[..], &garbage].concat();
        prop_assert!(open(&passphrase("secret"), &head[..]).is_err());
    }
}
