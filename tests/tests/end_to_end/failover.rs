//! Measures how long a fleet of three accepts no changes after its leader is killed or frozen, from
//! a client of a surviving peer. Checks that no acknowledged change is lost or applied twice.
//!
//! The tests print the results. `scripts/bench failover` enforces the targets: median at most 0.6
//! s, maximum 1.5 s. If a round exceeds a limit while the machine itself stalled (see `canary`), it
//! says nothing about the fleet. It is printed and repeated, a limited number of times.

use std::fmt::Write as _;
use std::fs::File;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use longshore_client::api::types::OperationView;
use longshore_tests::canary::Canary;
use longshore_tests::probe::{Attempt, History, now_us, operation_key, operation_request, percentile};
use longshore_tests::{Fleet, Peer, eventually_value, measuring};

/// Sets the number of failures of each kind. `scripts/bench failover` makes 20.
const ROUNDS_VARIABLE: &str = "LONGSHORE_FAILOVER_ROUNDS";
/// The default.
const ROUNDS: u32 = 1;
/// Sets the number of nodes, which is 3 by default.
const NODES_VARIABLE: &str = "LONGSHORE_FAILOVER_NODES";
const MEDIAN_MAX: Duration = Duration::from_millis(600);
const WORST_MAX: Duration = Duration::from_millis(1500);
/// A stall of the machine that is long enough to disturb a round.
const STALL_MIN: Duration = Duration::from_millis(300);
/// Maximum number of repeated rounds.
const REPEATED_MAX: usize = 5;
/// Number of acknowledged changes that a round needs before the failure, and again after it.
const CHANGES_AROUND: usize = 10;
/// Time limit until the fleet accepts changes again.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of operations that the API lists.
const LISTED_MAX: u32 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    Kill,
    Freeze,
}

#[test]
fn a_killed_leader_is_replaced_soon() {
    measure(Failure::Kill);
}

#[test]
fn a_frozen_leader_is_replaced_soon() {
    measure(Failure::Freeze);
}

/// The client process and its output file.
struct Probe {
    child: Child,
    path: std::path::PathBuf,
}

impl Probe {
    fn start(fleet: &Fleet, peer: &Peer, run: &str) -> Self {
        let path = fleet.sandbox.path(&format!("probe-{run}"));
        let child = Command::new(env!("CARGO_BIN_EXE_longshore-probe"))
            .arg(peer.socket())
            .args([peer.name(), run])
            .stdin(Stdio::piped())
            .stdout(File::create(&path).expect("the probe's file can be made"))
            .spawn()
            .expect("the probe can be started");
        Self { child, path }
    }

    fn record(&self) -> History {
        History::parse(&std::fs::read_to_string(&self.path).expect("the probe's file can be read"))
    }

    fn wait_acknowledged_after(&self, since_us: u64, count: usize, what: &str) {
        eventually_value(what, OUTAGE_TIMEOUT, || {
            let record = self.record();
            let after = record.acknowledged_us().into_iter().filter(|at| *at >= since_us).count();
            if after >= count {
                return Ok(());
            }
            let last: Vec<&Attempt> = record.0.iter().rev().take(3).collect();
            Err(format!("{after} acknowledged; {}; last {last:?}", record.summary()))
        });
    }

    /// Stops the client and returns its complete record.
    fn finish(mut self) -> History {
        drop(self.child.stdin.take());
        let status = self.child.wait().expect("a child can be waited for");
        assert!(status.success(), "the probe failed: {status}");
        self.record()
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn measure(failure: Failure) {
    let _machine = measuring::lock_machine();
    let label = if failure == Failure::Kill { "kill" } else { "freeze" };
    let nodes = u8::try_from(measuring::number(NODES_VARIABLE, 3)).expect("a fleet on one subnet");
    let mut fleet = Fleet::of(nodes, label);
    let mut gaps = Vec::new();
    let mut report = String::new();
    let canary = Canary::start(fleet.sandbox.dir());
    let mut repeated = 0;
    let rounds = measuring::number(ROUNDS_VARIABLE, ROUNDS) as usize;
    while gaps.len() < rounds {
        let round = gaps.len() + 1;
        let run = format!("{label}-{}", round + repeated);
        canary.take_longest_stall();
        let (gap, line) = run_round(&mut fleet, failure, &run);
        let stall = canary.take_longest_stall();
        let _ = writeln!(
            report,
            "round {round:>2}: {:.3} s; {line}; longest stall of the machine {:.3} s",
            gap.as_secs_f64(),
            stall.as_secs_f64()
        );
        let is_disturbed = gap > WORST_MAX && stall >= STALL_MIN;
        if measuring::is_benchmark() && is_disturbed && repeated < REPEATED_MAX {
            repeated += 1;
            let _ = writeln!(report, "          the machine stalled: repeating the round");
        } else {
            gaps.push(gap);
        }
    }
    gaps.sort_unstable();
    let (median, worst) = (percentile(&gaps, 50), percentile(&gaps, 100));
    println!(
        "{report}failover, {label} of the leader of {nodes}, {rounds} rounds: largest gap between acknowledged \
         changes"
    );
    println!(
        "p50 {:.3} s (limit {:.1}), max {:.3} s (limit {:.1}), min {:.3} s",
        median.as_secs_f64(),
        MEDIAN_MAX.as_secs_f64(),
        worst.as_secs_f64(),
        WORST_MAX.as_secs_f64(),
        gaps[0].as_secs_f64()
    );
    measuring::assert_within(median, MEDIAN_MAX);
    measuring::assert_within(worst, WORST_MAX);
}

fn run_round(fleet: &mut Fleet, failure: Failure, run: &str) -> (Duration, String) {
    let leader = fleet.leader();
    // In a large fleet, the last nodes share no group with the leader.
    let is_follower = |index: &usize| *index != leader && fleet.peers[*index].is_running();
    let client = (0..fleet.peers.len()).rev().find(is_follower).expect("the fleet has a running follower");
    let probe = Probe::start(fleet, &fleet.peers[client], run);
    probe.wait_acknowledged_after(0, CHANGES_AROUND, "changes to be acknowledged before the failure");

    let failed_us = now_us();
    match failure {
        Failure::Kill => fleet.peers[leader].kill9(),
        Failure::Freeze => fleet.peers[leader].freeze(),
    }
    probe.wait_acknowledged_after(failed_us, CHANGES_AROUND, "changes to be acknowledged after the failure");
    let after_us = now_us();
    match failure {
        Failure::Kill => fleet.peers[leader].restart(),
        Failure::Freeze => fleet.peers[leader].thaw(),
    }
    // The leader's return is part of the round: it must not undo any change.
    probe.wait_acknowledged_after(after_us, CHANGES_AROUND, "changes to be acknowledged after the return");
    let record = probe.finish();
    fleet.wait_settled();

    let gap = record.largest_gap(failed_us).expect("changes were acknowledged before and after");
    check_record(fleet, client, run, &record);
    (gap, record.summary())
}

/// Checks at every peer that no acknowledged change was lost and that no operation exists twice.
fn check_record(fleet: &Fleet, client: usize, run: &str, record: &History) {
    let target = fleet.peers[client].name();
    for peer in &fleet.peers {
        let labels = peer.http().node(target).expect("a settled fleet reads").labels;
        let violations = record.label_violations(&labels);
        assert!(violations.is_empty(), "{run}, at {}: {violations:#?}\n{:#?}", peer.name(), record.0);

        let operations: Vec<OperationView> = peer.http().operations(LISTED_MAX).expect("operations");
        let violations = record.operation_violations(run, &operations);
        assert!(violations.is_empty(), "{run}, at {}: {violations:#?}", peer.name());
    }
    // Submitting an operation again with the same idempotency key returns the existing operation,
    // at every node.
    for attempt in record.operations().filter(|attempt| attempt.operation.is_some()) {
        let peer = &fleet.peers[attempt.number as usize % fleet.peers.len()];
        let key = operation_key(run, attempt.number);
        let again = peer
            .http()
            .submit(&operation_request(run, attempt.number, target), Some(&key))
            .expect("a repeated submission is answered");
        assert_eq!(Some(again.id), attempt.operation, "{key} at {}", peer.name());
    }
}
