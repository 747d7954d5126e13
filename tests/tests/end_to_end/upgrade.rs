//! Upgrades a fleet of an earlier release node by node, while keys are written.
//!
//! `scripts/soak upgrade-keys` starts with a build of release 0.1.0. A normal test run starts with
//! the program under test, restricted to the formats of that release.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use longshore_core::FormatLevel;
use longshore_tests::keys::{self, Writers};
use longshore_tests::peer::{Peer, PeerSpec, Start};
use longshore_tests::probe::now_us;
use longshore_tests::wait::eventually_value;
use longshore_tests::{Fleet, measuring};

/// Names the binary of the earlier release.
const FROM_VARIABLE: &str = "LONGSHORE_UPGRADE_FROM";
const PACE: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time between two acknowledged writes of a key, on a machine that does nothing else.
const GAP_MAX: Duration = Duration::from_millis(1_500);

/// The release that has introduced this program's formats.
fn newest_formats() -> &'static str {
    FormatLevel::LATEST.release().expect("the program knows its own formats")
}

/// The hint that a program gets that is too old for the fleet.
fn install_hint() -> String {
    format!("install longshore {} or later on this host", newest_formats())
}

/// Changes the settings of a peer so that it runs the earlier release.
fn earlier(spec: PeerSpec) -> PeerSpec {
    of_release(spec, "0.1.0")
}

/// The same for another release.
pub(super) fn of_release(mut spec: PeerSpec, version: &str) -> PeerSpec {
    match std::env::var_os(FROM_VARIABLE) {
        Some(program) => spec.program = Some(PathBuf::from(program)),
        None => spec.env.push(("TEST_LONGSHORE_VERSION".to_owned(), version.into())),
    }
    spec
}

/// Restarts the node with the program under test.
pub(super) fn upgrade(peer: &mut Peer) {
    assert_eq!(peer.terminate(TIMEOUT), 0, "{}", peer.stderr());
    peer.spec.program = None;
    peer.spec.env.clear();
    peer.restart();
}

/// Waits until the fleet and every group use the formats of this release.
pub(super) fn wait_formats_raised(fleet: &Fleet) {
    let release = newest_formats();
    eventually_value("the formats to be raised", TIMEOUT, || {
        for peer in fleet.running() {
            let formats = peer.http().status().map_err(|error| error.to_string())?.formats;
            let groups = peer.http().groups().map_err(|error| error.to_string())?.groups;
            let replicas = groups.iter().filter_map(|group| group.replica.as_ref());
            let older = replicas.filter(|replica| replica.formats != release).count();
            if formats != release || older > 0 {
                return Err(format!(
                    "{}: the fleet uses {formats:?}, {older} groups use older formats",
                    peer.name()
                ));
            }
        }
        Ok(())
    });
}

/// Starts the earlier release with a data folder in newer formats. It must exit without changing
/// the folder.
fn assert_earlier_release_refuses(folder: &Path, spec: PeerSpec) {
    let before = folder.with_extension("before");
    let copied = Command::new("cp").arg("-a").arg(folder).arg(&before).status();
    assert!(copied.expect("cp can be run").success());
    let mut peer = earlier(spec).spawn(&Start::Run);
    assert_eq!(peer.wait_exit(TIMEOUT), 1);
    let log = peer.stderr();
    // The second is what release 0.1.0 prints.
    let advice = [install_hint(), "run the newer longshore".to_owned()];
    assert!(advice.iter().any(|advice| log.contains(advice)), "{log}");
    let differs = Command::new("diff")
        .args(["-r", "--exclude=*.sock", "--exclude=lock"])
        .args([&before, folder])
        .output();
    let differs = differs.expect("diff can be run");
    assert!(differs.status.success(), "{}", String::from_utf8_lossy(&differs.stdout));
}

#[test]
fn upgrading_a_fleet_node_by_node_loses_no_write() {
    let _machine = measuring::lock_machine();
    let mut fleet = Fleet::with(3, "upgrade", earlier);
    let groups = fleet.wait_ring_settled().group_count;
    let mut keys = keys::key_of_each_group(groups);
    if !measuring::is_benchmark() {
        // Other tests need the machine, too.
        keys.truncate(8);
    }
    let writers = Writers::start(&keys, &fleet.clients(), PACE);
    for index in 0..fleet.peers.len() {
        writers.wait_acknowledged_since(now_us(), TIMEOUT);
        upgrade(&mut fleet.peers[index]);
        fleet.wait_settled();
        fleet.wait_replicas_open();
    }
    writers.wait_acknowledged_since(now_us(), TIMEOUT);
    wait_formats_raised(&fleet);
    writers.wait_acknowledged_since(now_us(), TIMEOUT);
    let mut records = writers.finish();
    let gap = records.iter().filter_map(|record| record.largest_gap()).max().expect("there were writes");
    let violations = keys::find_violations(&keys, &mut records, &fleet.clients());
    assert!(violations.is_empty(), "{violations:#?}");
    fleet.assert_states_equal(groups);
    println!(
        "upgraded from {}: {}, 0 lost; largest gap {:.2} s; equal digests of {} groups on 3 nodes",
        std::env::var(FROM_VARIABLE).unwrap_or_else(|_| "the formats of 0.1.0".to_owned()),
        keys::summary(&records),
        gap.as_secs_f64(),
        groups + 1,
    );
    measuring::assert_within(gap, GAP_MAX);

    // A node cannot go back to the earlier release.
    let last = &mut fleet.peers[2];
    last.terminate(TIMEOUT);
    assert_earlier_release_refuses(&last.spec.data_dir.clone(), last.spec.clone());
    last.restart();
    let seeds = vec![fleet.peers[0].spec.seed()];
    let mut late = earlier(fleet.sandbox.spec(4)).spawn(&Start::Join { token: fleet.token.clone(), seeds });
    assert_eq!(late.wait_exit(TIMEOUT), 1);
    assert!(late.stderr().contains(&install_hint()), "{}", late.stderr());
    fleet.wait_settled();
}
