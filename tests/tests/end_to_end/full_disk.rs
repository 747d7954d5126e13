//! A full disk is reported by every node and by every failed write. Writes succeed again once there
//! is space.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use longshore_tests::fleet::{Fleet, Sandbox};
use longshore_tests::peer::{DISK_FLOOR, PeerSpec};
use longshore_tests::small_disk::SmallDisk;
use longshore_tests::tools::{Tool, have};
use longshore_tests::wait::eventually_value;
use longshore_tests::{Peer, machine};

/// Time limit until all nodes report the state of a disk.
const REPORTED_WITHIN: Duration = Duration::from_secs(40);

/// Writes to a file until the disk is full.
fn fill(path: &Path) {
    let (mut file, zeros) = (File::create(path).expect("a file"), vec![0; 64 << 10]);
    while file.write_all(&zeros).is_ok() {}
}

#[track_caller]
fn wait_warning(peer: &Peer, what: &str, expected: bool) {
    let name = format!("{}: the warning {what:?} to be present: {expected}", peer.name());
    eventually_value(&name, REPORTED_WITHIN, || {
        let warnings = peer.http().status().map_err(|error| error.to_string())?.warnings;
        let is_there = warnings.iter().any(|warning| warning.contains(what));
        if is_there == expected { Ok(()) } else { Err(format!("{warnings:?}")) }
    });
}

/// Sets the floor that a disk of less than 20 GiB has by default.
fn with_usual_floor(mut spec: PeerSpec) -> PeerSpec {
    spec.env.push((DISK_FLOOR.to_owned(), "1GiB".into()));
    spec
}

#[test]
fn a_full_disk_is_reported_and_writes_succeed_again_when_there_is_space() {
    if !have(Tool::Root) {
        return;
    }
    let _machine = machine::lock_shared();
    let sandbox = Sandbox::new("full-disk");
    let disk = SmallDisk::mount(&sandbox.path("p1"), "size=500m");
    // In this order, the disk is unmounted before the sandbox is removed.
    let (mut fleet, disk) = (Fleet::in_sandbox(sandbox, 1, with_usual_floor), disk);
    let (filler, full) = (disk.0.join("filler"), "the disk of node p1 is full");
    fill(&filler);
    wait_warning(&fleet.peers[0], full, true);
    // The preallocated log segments still have room for some values. Whether this load fails does
    // not matter.
    let load = ["cache", "bench", "--clients", "16", "--read-share", "0", "--keys", "300"];
    let load = load.into_iter().chain(["--value-size", "400000", "--duration", "10s"]);
    fleet.peers[0].cli(load).run();
    let set = |fleet: &Fleet| fleet.peers[0].cli(["cache", "set", "t", "k", "v"]).run();
    let refused = set(&fleet);
    assert!(refused.code != 0 && refused.stderr.contains(full), "{refused}");
    std::fs::remove_file(&filler).expect("the file exists");
    eventually_value("writes to succeed again", REPORTED_WITHIN, || {
        let ended = set(&fleet);
        if ended.code == 0 { Ok(()) } else { Err(ended.stderr) }
    });
    wait_warning(&fleet.peers[0], full, false);
    // Every other node reports the low disk space, too.
    let spec = with_usual_floor(fleet.sandbox.spec(2));
    fleet.join(spec);
    for peer in &fleet.peers {
        wait_warning(peer, "little disk space is left (less than limits.disk_floor) on: p1", true);
    }
}
