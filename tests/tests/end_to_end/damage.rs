//! A disk corrupts data: the node detects that its replica of a group is damaged, stops using it,
//! and gets a new one from the other nodes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use longshore_tests::{Fleet, eventually_value, keys, machine};

const GROUPS: u32 = 32;
/// Time limit until a small replica is copied, on a machine that is busy with other tests.
const RENEW_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The group of the first key.
const GROUP: &str = "g1";
/// A value that no other log entry contains.
const NEEDLE: &[u8] = b"a value that one disk will not keep";

#[test]
fn a_damaged_replica_is_replaced_from_the_others() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::with_ring(3, "damage", GROUPS, 3);
    let keys = keys::key_of_each_group(GROUPS);
    let (client, key) = (fleet.peers[0].http(), &keys[0]);
    client.set_key(keys::NAMESPACE, key, NEEDLE, None).expect("acknowledged");
    // Later entries prove that the damaged one was committed.
    for key in &keys {
        client.set_key(keys::NAMESPACE, key, &b"later"[..], None).expect("acknowledged");
    }
    fleet.wait_groups_quiescent();
    let before = fleet.peers[2].http().group(GROUP).expect("a group");
    let old = before.replica.clone().expect("the replica is open").id;

    assert_eq!(fleet.peers[2].terminate(STOP_TIMEOUT), 0);
    let log = fleet.peers[2].spec.data_dir.join("log");
    let damaged = flip_a_bit_of(&log, NEEDLE);
    assert!(damaged > 0, "the needle is in no file of {}", log.display());
    fleet.peers[2].restart();

    let renewed = eventually_value("the damaged replica to be replaced", RENEW_TIMEOUT, || {
        let view = fleet.peers[2].http().group(GROUP).map_err(|error| error.to_string())?;
        match &view.replica {
            Some(replica) if replica.id != old && view.placement.change.is_none() => Ok(view),
            replica => Err(format!("{replica:?}, {:?}", view.placement.change)),
        }
    });
    assert_eq!(renewed.placement.members, before.placement.members, "the new replica is on the same node");
    let log = fleet.peers[2].stderr();
    assert!(log.contains("it is damaged") && log.contains("replacing a damaged replica"), "{log}");
    fleet.wait_ring_settled();
    for key in &keys {
        let held = fleet.peers[2].http().get_key(keys::NAMESPACE, key).expect("the node answers");
        assert_eq!(held.map(|(value, _)| value).as_deref(), Some(&b"later"[..]), "{key}");
    }
    // The new replica takes part in the quorum: with another node dead, a write needs it.
    fleet.peers[0].kill9();
    let client = fleet.peers[1].http();
    eventually_value("a write with two of three replicas", RENEW_TIMEOUT, || {
        client.set_key(keys::NAMESPACE, key, &b"last"[..], None).map_err(|error| error.to_string())
    });
    // A restart must not find the old replica again.
    assert_eq!(fleet.peers[2].terminate(STOP_TIMEOUT), 0);
    fleet.peers[2].restart();
    fleet.wait_replicas_open();
    assert!(!fleet.peers[2].stderr().contains("it is damaged"), "{}", fleet.peers[2].stderr());
}

/// Flips a bit in the middle of every occurrence of `needle` in all files of a folder. Returns the
/// number of occurrences.
fn flip_a_bit_of(folder: &Path, needle: &[u8]) -> usize {
    let files: Vec<PathBuf> =
        std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()).collect();
    let mut flipped = 0;
    for file in files {
        let mut bytes = std::fs::read(&file).expect("the file can be read");
        let offsets: Vec<usize> = (0..bytes.len().saturating_sub(needle.len()))
            .filter(|at| bytes[*at..].starts_with(needle))
            .collect();
        for at in &offsets {
            bytes[at + needle.len() / 2] ^= 4;
        }
        if !offsets.is_empty() {
            std::fs::write(&file, bytes).expect("the file can be written");
        }
        flipped += offsets.len();
    }
    flipped
}
