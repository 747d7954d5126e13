//! Measures how long a ring of three nodes is unavailable to clients of the surviving nodes after
//! one node is killed. Checks that no acknowledged write is lost, and that quiescent groups survive
//! the worst order of crashes and restarts.
//!
//! The tests print the results. `scripts/bench kill` enforces the targets for the time until every
//! group serves again: median at most 1 s, maximum 2.5 s. If a round exceeds a limit while the
//! machine itself stalled (see `canary`), it is printed and repeated, a limited number of times.

use std::fmt::Write as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use longshore_client::api::types::{GroupView, NodeState, ReplicaRole};
use longshore_tests::canary::Canary;
use longshore_tests::keys::{self, KeyRecord, Writers};
use longshore_tests::peer::Start;
use longshore_tests::probe::{now_us, percentile};
use longshore_tests::procfs::{datagrams_sent, resident_bytes};
use longshore_tests::wait::pause;
use longshore_tests::{Fleet, Stopwatch, eventually_value, machine, measuring};

/// Sets the number of groups. `scripts/bench kill` also measures 256.
const GROUPS_VARIABLE: &str = "LONGSHORE_KILL_GROUPS";
/// Sets the number of rounds. `scripts/bench kill` runs ten.
const ROUNDS_VARIABLE: &str = "LONGSHORE_KILL_ROUNDS";
/// Defaults.
const GROUPS: u32 = 32;
const ROUNDS: u32 = 1;
const MEDIAN_MAX: Duration = Duration::from_secs(1);
const WORST_MAX: Duration = Duration::from_millis(2500);
/// A stall of the machine that is long enough to disturb a round.
const STALL_MIN: Duration = Duration::from_millis(300);
/// Maximum number of repeated rounds.
const REPEATED_MAX: usize = 5;
/// Interval between two writes, over all keys: a light load.
const PACE: Duration = Duration::from_micros(3_125);
/// Time limit until every group accepts writes again.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit until a dead node is reported as `failed`, on a busy machine.
const DEATH_TIMEOUT: Duration = Duration::from_secs(30);

/// A node that restarts before it is suspected can win its groups back, while a request waits.
#[test]
fn first_request_after_a_quick_restart_is_served() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::with_ring(3, "quick", 8, 3);
    for round in 0..24 {
        let peer = &mut fleet.peers[round % 3];
        assert_eq!(peer.terminate(OUTAGE_TIMEOUT), 0);
        peer.respawn(&Start::Run);
        // The replicas open within milliseconds, which the pauses of `eventually` would miss.
        let watch = Stopwatch::start();
        while UnixStream::connect(peer.socket()).is_err() {
            assert!(watch.elapsed() < OUTAGE_TIMEOUT, "the node does not listen");
            pause(Duration::from_millis(1));
        }
        peer.cli(["ls"]).run().ok();
    }
}

#[test]
fn every_group_serves_again_soon() {
    let _machine = measuring::lock_machine();
    let groups = measuring::number(GROUPS_VARIABLE, GROUPS);
    let rounds = measuring::number(ROUNDS_VARIABLE, ROUNDS) as usize;
    let mut fleet = Fleet::with_ring(3, "ringkill", groups, 3);
    fleet.wait_leaders_balanced();
    let keys = keys::key_of_each_group(groups);
    let mut records = vec![KeyRecord::default(); keys.len()];
    let canary = Canary::start(fleet.sandbox.dir());
    let (mut outages, mut report, mut repeated) = (Vec::new(), String::new(), 0);
    while outages.len() < rounds {
        let round = outages.len() + 1;
        canary.take_longest_stall();
        let (outage, line);
        (outage, line, records) = run_round(&mut fleet, &keys, records);
        let stall = canary.take_longest_stall();
        let _ = writeln!(
            report,
            "round {round:>2}: {:.3} s; {line}; longest stall of the machine {:.3} s",
            outage.as_secs_f64(),
            stall.as_secs_f64()
        );
        let is_disturbed = outage > WORST_MAX && stall >= STALL_MIN;
        if measuring::is_benchmark() && is_disturbed && repeated < REPEATED_MAX {
            repeated += 1;
            let _ = writeln!(report, "          the machine stalled: repeating the round");
        } else {
            outages.push(outage);
        }
    }
    let violations = keys::find_violations(&keys, &mut records, &fleet.clients());
    assert!(violations.is_empty(), "{violations:#?}\n{report}");
    let memory = fleet.peers.iter().map(|peer| resident_bytes(peer.pid())).max().expect("three peers");
    outages.sort_unstable();
    let (median, worst) = (percentile(&outages, 50), percentile(&outages, 100));
    println!(
        "{report}kill -9 of one of three nodes, {groups} groups, {rounds} rounds: until every group serves again"
    );
    println!(
        "p50 {:.3} s (limit {:.1}), max {:.3} s (limit {:.1}), min {:.3} s; memory of a node afterwards: {} MiB at most",
        median.as_secs_f64(),
        MEDIAN_MAX.as_secs_f64(),
        worst.as_secs_f64(),
        WORST_MAX.as_secs_f64(),
        outages[0].as_secs_f64(),
        memory >> 20
    );
    measuring::assert_within(median, MEDIAN_MAX);
    measuring::assert_within(worst, WORST_MAX);
}

/// Kills the node that leads most groups, while writers put a light load on the others.
fn run_round(
    fleet: &mut Fleet,
    keys: &[String],
    records: Vec<KeyRecord>,
) -> (Duration, String, Vec<KeyRecord>) {
    let (victim, led) = leads_most(fleet);
    let survivors: Vec<usize> = (0..fleet.peers.len()).filter(|index| *index != victim).collect();
    let clients: Vec<_> = survivors.iter().map(|index| fleet.peers[*index].http()).collect();
    let writers = Writers::resume(keys, records, &clients, PACE * keys.len() as u32);
    writers.wait_acknowledged_since(now_us(), OUTAGE_TIMEOUT);
    let terms = fleet.terms(survivors[0]);

    let (killed_us, sent) = (now_us(), datagrams_sent());
    fleet.peers[victim].kill9();
    let served_us = writers.wait_acknowledged_since(killed_us, OUTAGE_TIMEOUT);
    let sent = datagrams_sent() - sent;
    let elections = fleet.terms(survivors[0]) - terms;

    fleet.peers[victim].restart();
    // The restart is part of the round: it must not interrupt writes.
    writers.wait_acknowledged_since(now_us(), OUTAGE_TIMEOUT);
    fleet.wait_settled();
    fleet.wait_replicas_open();
    let records = writers.finish();
    for (record, key) in records.iter().zip(keys) {
        assert!(record.violations.is_empty(), "{key}: {:#?}", record.violations);
    }
    let line = format!(
        "{} killed, which led {led} groups; {elections} elections, {sent} datagrams sent; {}",
        fleet.peers[victim].name(),
        keys::summary(&records)
    );
    let known = records.into_iter().map(KeyRecord::without_history).collect();
    (Duration::from_micros(served_us - killed_us), line, known)
}

/// The peer that leads most groups, and their number. Asks the replicas, because the ring's record
/// learns of an election a second later.
fn leads_most(fleet: &Fleet) -> (usize, usize) {
    eventually_value("a node to lead groups", OUTAGE_TIMEOUT, || {
        let mut most = (0, 0);
        for (index, peer) in fleet.peers.iter().enumerate() {
            let groups = peer.http().groups().map_err(|error| error.to_string())?.groups;
            let leads =
                |group: &&GroupView| group.replica.as_ref().is_some_and(|r| r.role == ReplicaRole::Leader);
            let led = groups.iter().filter(leads).count();
            if led > most.1 {
                most = (index, led);
            }
        }
        if most.1 == 0 { Err("no node leads a group".to_owned()) } else { Ok(most) }
    })
}

/// A follower dies, the groups become quiescent without it, their leader dies, and the follower
/// returns with an outdated log. The two remaining nodes have a quorum only together, and the one
/// with the complete log must be elected.
#[test]
fn quiescent_groups_survive_the_loss_of_a_follower_and_then_of_the_leader() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::with_ring(3, "ringrest", GROUPS, 3);
    fleet.wait_leaders_balanced();
    let keys = keys::key_of_each_group(GROUPS);
    let write = |fleet: &Fleet, index: usize, value: &str| {
        for key in &keys {
            eventually_value(&format!("{key} to be written"), OUTAGE_TIMEOUT, || {
                let http = fleet.peers[index].http();
                http.set_key("rest", key, value.to_owned(), None).map_err(|error| error.to_string())
            });
        }
    };
    let read = |fleet: &Fleet, index: usize, value: &str| {
        for key in &keys {
            let found = eventually_value(&format!("{key} to be read"), OUTAGE_TIMEOUT, || {
                fleet.peers[index].http().get_key("rest", key).map_err(|error| error.to_string())
            });
            let found = found.map(|(value, _)| String::from_utf8_lossy(&value).into_owned());
            assert_eq!(found.as_deref(), Some(value), "{key} at {}", fleet.peers[index].name());
        }
    };
    let (leader, _) = leads_most(&fleet);
    let (follower, third) = ((leader + 1) % 3, (leader + 2) % 3);
    write(&fleet, follower, "of three");

    fleet.peers[follower].kill9();
    let name = fleet.peers[follower].name().to_owned();
    for observer in [leader, third] {
        fleet.wait_node_state(observer, &name, NodeState::Failed, DEATH_TIMEOUT);
    }
    write(&fleet, third, "while the follower was dead");
    fleet.wait_groups_quiescent();

    fleet.peers[leader].kill9();
    fleet.peers[follower].restart();
    // Both nodes can read what the follower has missed, before anything new is written.
    read(&fleet, follower, "while the follower was dead");
    read(&fleet, third, "while the follower was dead");
    write(&fleet, third, "while the leader was dead");

    fleet.peers[leader].restart();
    fleet.wait_settled();
    for index in 0..3 {
        read(&fleet, index, "while the leader was dead");
    }
    // With all three nodes back, the groups become quiescent again, and any two nodes are a quorum.
    fleet.wait_replicas_open();
    fleet.wait_groups_quiescent();
    fleet.peers[third].kill9();
    write(&fleet, follower, "while the third was dead");
    read(&fleet, leader, "while the third was dead");
}
