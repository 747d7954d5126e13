//! A node is started from a copy of a data folder, while keys are written and nodes are killed. The
//! process must exit with an explanation, and no acknowledged write may be lost.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use longshore_tests::keys::{self, KeyRecord, Writers};
use longshore_tests::peer::{Peer, PeerSpec, Start};
use longshore_tests::probe::now_us;
use longshore_tests::wait::{Stopwatch, pause};
use longshore_tests::{Fleet, eventually, measuring};

/// Sets the number of rounds of each kind. `scripts/soak copies` runs 20.
const ROUNDS_VARIABLE: &str = "LONGSHORE_COPIES_ROUNDS";
const GROUPS: u32 = 32;
const PACE: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit until the process with the copy has exited.
const REFUSED_WITHIN: Duration = Duration::from_secs(5);

/// How the copy was made and used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Copied while the node was stopped. The original is running when the copy is started.
    Copied,
    /// Copied while the node was running.
    Cloned,
    /// Copied while the node was running, and started after the node was killed, as if the folder
    /// had been restored from a backup.
    Restored,
}

/// A delay that differs between rounds, but is the same in every run of the test.
fn delay(round: u32, most_ms: u64) -> Duration {
    // Knuth's multiplicative hash.
    let random = (round + 1).wrapping_mul(2_654_435_761) >> 8;
    Duration::from_millis(u64::from(random) % most_ms)
}

fn copy_folder(from: &Path, to: &Path) {
    // `cp` may fail for files that the running node deletes.
    let _ = Command::new("cp").arg("-a").arg(from).arg(to).output().expect("cp can be run");
    assert!(to.join("identity.json").exists(), "{} was not copied", from.display());
    let _ = fs::remove_file(to.join("longshore.sock"));
}

/// Number of starts with each copy, because a service manager would restart the process.
const ATTEMPTS: u32 = 3;

/// Starts the copy of node `name`'s folder several times and asserts that each start is refused.
/// Returns the longest time that this took.
fn assert_refused(spec: &PeerSpec, name: &str) -> Duration {
    (0..ATTEMPTS).map(|_| assert_one_refused(spec, name)).max().expect("there was an attempt")
}

fn assert_one_refused(spec: &PeerSpec, name: &str) -> Duration {
    let watch = Stopwatch::start();
    let ended = spec.run_to_exit(&Start::Run);
    let took = watch.elapsed();
    ended.fails(1, &["this state directory", &format!("of node {name}"), "run `longshore join`"], &[]);
    measuring::assert_within(took, REFUSED_WITHIN);
    took
}

fn run_round(
    fleet: &mut Fleet,
    kind: Kind,
    round: u32,
    records: Vec<KeyRecord>,
) -> (Duration, Vec<KeyRecord>) {
    let keys = keys::key_of_each_group(GROUPS);
    let (victim, other) = (round as usize % 3, (round as usize + 1) % 3);
    let clients: Vec<_> =
        (0..3).filter(|index| *index != victim).map(|index| fleet.peers[index].http()).collect();
    let writers = Writers::resume(&keys, records, &clients, PACE);
    writers.wait_acknowledged_since(now_us(), TIMEOUT);
    let copy: PathBuf = fleet.sandbox.path(&format!("copy-{kind:?}-{round}"));
    let folder = fleet.peers[victim].spec.data_dir.clone();
    let name = fleet.peers[victim].name().to_owned();
    let mut spec = fleet.sandbox.spec(9);
    spec.name.clone_from(&name);
    spec.data_dir.clone_from(&copy);
    let took = match kind {
        Kind::Copied => {
            fleet.peers[victim].kill9();
            copy_folder(&folder, &copy);
            fleet.peers[victim].restart();
            pause(delay(round, 1_500));
            assert_refused(&spec, &name)
        }
        Kind::Cloned => {
            copy_folder(&folder, &copy);
            pause(delay(round, 500));
            assert_refused(&spec, &name)
        }
        Kind::Restored => {
            copy_folder(&folder, &copy);
            // Peers learn the length of the node's log twice a second. They must know a longer log
            // than that of the copy.
            pause(Duration::from_secs(1) + delay(round, 1_500));
            fleet.peers[victim].kill9();
            if round.is_multiple_of(2) {
                fleet.peers[other].kill9();
                fleet.peers[other].restart();
            }
            assert_refused(&spec, &name)
        }
    };
    if !fleet.peers[victim].is_running() {
        fleet.peers[victim].restart();
    }
    writers.wait_acknowledged_since(now_us(), TIMEOUT);
    fleet.wait_settled();
    let mut records = writers.finish();
    let all: Vec<_> = fleet.peers.iter().map(|peer| peer.http()).collect();
    let violations = keys::find_violations(&keys, &mut records, &all);
    assert!(violations.is_empty(), "{kind:?}, round {round}: {violations:#?}");
    fs::remove_dir_all(&copy).expect("the copy can be removed");
    (took, records.into_iter().map(KeyRecord::without_history).collect())
}

#[test]
fn a_copy_of_a_node_is_refused_and_nothing_is_lost() {
    let _machine = measuring::lock_machine();
    let rounds = measuring::number(ROUNDS_VARIABLE, 1);
    let mut fleet = Fleet::with_ring(3, "copies", GROUPS, 3);
    let mut records = vec![KeyRecord::default(); GROUPS as usize];
    for kind in [Kind::Copied, Kind::Cloned, Kind::Restored] {
        let (mut slowest, mut acknowledged) = (Duration::ZERO, 0);
        for round in 0..rounds {
            let took;
            (took, records) = run_round(&mut fleet, kind, round, records);
            slowest = slowest.max(took);
            acknowledged += 1;
        }
        println!(
            "{kind:?}: {acknowledged} of {rounds} rounds without a lost write; refused within {:.2} s",
            slowest.as_secs_f64()
        );
    }
}

/// Two processes start at the same time with copies of one folder. One must work, and the other
/// must exit.
#[test]
fn of_two_copies_that_start_together_one_is_refused() {
    let _machine = measuring::lock_machine();
    let mut fleet = Fleet::with_ring(3, "twins", GROUPS, 3);
    fleet.peers[2].kill9();
    let copy = fleet.sandbox.path("twin");
    copy_folder(&fleet.peers[2].spec.data_dir, &copy);
    let mut spec = fleet.sandbox.spec(9);
    spec.name = fleet.peers[2].name().to_owned();
    spec.data_dir = copy;
    let twins = [fleet.peers[2].spec.spawn(&Start::Run), spec.spawn(&Start::Run)];
    let limit = measuring::limit(REFUSED_WITHIN);
    eventually("one copy to be refused", limit, || twins.iter().any(Peer::has_ended));
    eventually("the other copy to accept a change", TIMEOUT, || {
        twins.iter().any(|twin| twin.http().set_label("self", "twin", "first").is_ok())
    });
    let ended: Vec<bool> = twins.iter().map(|twin| twin.has_ended()).collect();
    let logs: Vec<String> = twins.iter().map(|twin| twin.stderr()).collect();
    assert_eq!(ended.iter().filter(|ended| **ended).count(), 1, "{logs:#?}");
    let refused = &logs[usize::from(ended[1])];
    assert!(refused.contains("this state directory is a copy of node"), "{refused}");
    drop(twins);
}
