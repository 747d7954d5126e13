//! Whole validations of a model of a fleet: each fault, and what the validation makes of it.

mod model;

use std::future::pending;
use std::time::Duration;

use futures_util::future::join;
use longshore_core::Runtime;

use self::model::{Faults, Model};
use super::*;
use crate::timer::within;
use crate::types::{Finding, Severity};

async fn run(fleet: &Model, plan: &Plan) -> Report {
    Box::pin(validate(fleet, plan, &|_| {}, pending())).await.unwrap()
}

fn only(phase: Phase) -> Plan {
    Plan { profile: Profile::Full, only: vec![phase], ..Plan::default() }
}

fn of(report: &Report, phase: Phase) -> &PhaseReport {
    &report.phases[phase as usize]
}

fn not_passed(report: &Report) -> Vec<(Phase, State)> {
    report.phases.iter().map(|it| (it.phase, it.state)).filter(|(_, state)| *state != State::Passed).collect()
}

fn finding(code: &str, severity: Severity, security: bool) -> Faults {
    let (code, nodes, what) =
        (code.to_owned(), vec!["beta".to_owned()], "<script>alert(1)</script>".to_owned());
    let finding = Finding { code, severity, security, nodes, what, remedy: String::new(), muted: false };
    Faults { findings: vec![finding], ..Faults::default() }
}

/// Validates with the default plan, and changes the faults after so many seconds.
async fn changed_after(fleet: &Model, seconds: u64, change: impl FnOnce(&mut Faults)) -> Report {
    let changing = async {
        Runtime::sleep(Duration::from_secs(seconds)).await;
        change(&mut fleet.state().faults);
    };
    join(run(fleet, &Plan::default()), changing).await.0
}

#[tokio::test(start_paused = true)]
async fn healthy_fleet_is_ready_within_six_minutes() {
    let fleet = Model::new(Faults::default());
    let report = run(&fleet, &Plan::default()).await;
    assert_eq!((report.verdict, report.score), (Verdict::Ready, 100));
    assert!(report.duration_ms < 360_000, "{}", report.duration_ms);
    assert!(
        fleet.state().keys.keys().all(|(namespace, _)| namespace == baseline::NAMESPACE),
        "the lock is free"
    );
    let full =
        run(&fleet, &Plan { profile: Profile::Full, kill: Some("gamma".into()), ..Plan::default() }).await;
    assert_eq!(not_passed(&full).len(), 0, "{full:#?}");
}

#[tokio::test(start_paused = true)]
async fn each_planted_fault_fails_its_own_phase_only() {
    let none = Faults::default;
    for (faults, phase, verdict) in [
        (finding("engine-away", Severity::Error, false), Phase::Health, Verdict::NotReady),
        (finding("data-exposed", Severity::Error, true), Phase::Security, Verdict::ReadyWithWarnings),
        (Faults { sync_ms: 10.0, ..none() }, Phase::Baseline, Verdict::ReadyWithWarnings),
        (Faults { loses_in_a_crowd: true, ..none() }, Phase::Stress, Verdict::NotReady),
        (Faults { works_twice: true, ..none() }, Phase::Stress, Verdict::NotReady),
        (Faults { capacity: Some(30), ..none() }, Phase::Load, Verdict::ReadyWithWarnings),
        (Faults { leak_bytes_per_s: 1 << 18, ..none() }, Phase::Leak, Verdict::ReadyWithWarnings),
    ] {
        let fleet = Model::new(none());
        for _ in 0..baseline::RESULTS {
            run(&fleet, &Plan { only: vec![Phase::Baseline], ..Plan::default() }).await;
        }
        fleet.state().faults = faults;
        let report = run(&fleet, &Plan::default()).await;
        assert_eq!((not_passed(&report), report.verdict), (vec![(phase, State::Failed)], verdict));
        assert!(!of(&report, phase).hint.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn leak_names_its_node_and_what_grows_and_growing_keys_are_none() {
    let report =
        run(&Model::new(Faults { leak_bytes_per_s: 1 << 16, ..Faults::default() }), &only(Phase::Leak)).await;
    let leak = of(&report, Phase::Leak);
    assert_eq!(
        (&leak.nodes[..], &leak.measures[1].note[..19]),
        (&["beta".to_owned()][..], "also growing: tasks")
    );
    let report =
        run(&Model::new(Faults { key_bytes_per_s: 1 << 18, ..Faults::default() }), &only(Phase::Leak)).await;
    assert_eq!(of(&report, Phase::Leak).state, State::Unknown);
}

/// derailed/popeye#288
#[tokio::test(start_paused = true)]
async fn fleet_that_does_not_answer_gets_no_points() {
    let report = run(&Model::new(Faults { is_down: true, ..Faults::default() }), &Plan::default()).await;
    assert_eq!((report.verdict, report.score), (Verdict::Inconclusive, 0));
    assert!(report.phases.iter().all(|phase| phase.summary.contains("no longshore is running")));
}

#[tokio::test(start_paused = true)]
async fn warnings_count_unless_they_are_muted() {
    let fleet = Model::new(finding("disk-low", Severity::Warning, false));
    assert_eq!(run(&fleet, &Plan::default()).await.verdict, Verdict::ReadyWithWarnings);
    fleet.state().faults.findings[0].muted = true;
    assert_eq!(run(&fleet, &Plan::default()).await.verdict, Verdict::Ready);
}

/// linkerd/linkerd2#4680, #1851
#[tokio::test(start_paused = true)]
async fn phases_wait_for_a_node_that_starts_but_not_forever() {
    let starting = Model::new(Faults { is_down: true, ..Faults::default() });
    assert_eq!(changed_after(&starting, 5, |faults| faults.is_down = false).await.verdict, Verdict::Ready);
    let report = run(&Model::new(Faults { hangs: true, ..Faults::default() }), &only(Phase::Load)).await;
    assert_eq!(
        of(&report, Phase::Load).summary,
        "not done after 270 s; it waited for the load through alpha, beta, gamma"
    );
    let report = run(&Model::new(Faults { is_isolated: true, ..Faults::default() }), &Plan::default()).await;
    assert_eq!(not_passed(&report), [(Phase::Health, State::Unknown), (Phase::Security, State::Unknown)]);
}

#[tokio::test(start_paused = true)]
async fn validation_gives_way_within_seconds() {
    type Change = fn(&mut Faults);
    let changes: [(Change, &str); 3] = [
        (|faults| faults.others_us = Some(90_000), "their p95 rose to 90 ms (limit: 80 ms)"),
        (|faults| faults.short_of_room = true, "beta is too full"),
        (|faults| faults.is_isolated = true, "gamma does not answer"),
    ];
    let busy = || Model::new(Faults { others_us: Some(40_000), ..Faults::default() });
    for (change, why) in changes {
        let report = changed_after(&busy(), 65, change).await;
        assert_eq!(
            not_passed(&report),
            [(Phase::Load, State::Stopped), (Phase::Stress, State::Skipped), (Phase::Leak, State::Skipped)]
        );
        assert!(of(&report, Phase::Load).summary.contains(why), "{report:#?}");
        assert!(report.verdict == Verdict::Inconclusive && report.duration_ms < 72_000);
    }
    assert_eq!(
        changed_after(&busy(), 65, |faults| faults.others_us = Some(70_000)).await.verdict,
        Verdict::Ready
    );
    let full = Model::new(Faults { short_of_room: true, ..Faults::default() });
    assert_eq!((run(&full, &Plan::default()).await.verdict, full.state().loads), (Verdict::Inconclusive, 0));
}

#[tokio::test(start_paused = true)]
async fn second_validation_is_refused_until_the_lock_of_a_dead_one_expires() {
    let (fleet, first) = (Model::new(Faults::default()), Plan { by: "alice".into(), ..Plan::default() });
    assert!(within(Duration::from_secs(100), run(&fleet, &first)).await.is_none());
    let loads = fleet.state().loads;
    let second = run(&fleet, &only(Phase::Stress)).await;
    assert!(of(&second, Phase::Stress).summary.starts_with("another validation is running: alice since"));
    assert_eq!(fleet.state().loads, loads);
    Runtime::sleep(Duration::from_secs(30)).await;
    assert_eq!(of(&run(&fleet, &only(Phase::Stress)).await, Phase::Stress).state, State::Passed);
}

/// etcd-io/etcd#13455
#[tokio::test(start_paused = true)]
async fn faster_engines_never_carry_less() {
    let mut carried = Vec::new();
    for capacity in [10, 25, 99, 100, 700, 10_000] {
        let report =
            run(&Model::new(Faults { capacity: Some(capacity), ..Faults::default() }), &only(Phase::Scaling))
                .await;
        let scaling = of(&report, Phase::Scaling);
        assert_eq!(scaling.state, State::failed_if(capacity < 25));
        carried.push(scaling.measures[0].value);
    }
    assert_eq!(carried, [0.0, 25.0, 50.0, 100.0, 400.0, 3_200.0]);
}

#[tokio::test(start_paused = true)]
async fn failover_fails_with_a_long_gap_or_a_lost_write() {
    for (transfer_ms, transfer_loses, failed) in
        [(500, false, None), (2_000, false, Some("longest gap")), (0, true, Some("writes lost"))]
    {
        let report = run(
            &Model::new(Faults { transfer_ms, transfer_loses, ..Faults::default() }),
            &only(Phase::Failover),
        )
        .await;
        let failover = of(&report, Phase::Failover);
        assert_eq!(failover.state, State::failed_if(failed.is_some()));
        assert!(failover.summary.starts_with(failed.unwrap_or("5 leaders")), "{}", failover.summary);
    }
}

#[tokio::test(start_paused = true)]
async fn endurance_finds_latency_that_creeps_up() {
    let fleet = Model::new(Faults::default());
    let creeping = async {
        for _ in 0..600 {
            Runtime::sleep(Duration::from_secs(1)).await;
            fleet.state().faults.sync_ms += 0.01;
        }
    };
    let (report, ()) = join(run(&fleet, &only(Phase::Endurance)), creeping).await;
    assert!(of(&report, Phase::Endurance).summary.starts_with("trend of the p95"), "{report:#?}");
}

/// Hunter, arXiv 2301.03034
#[tokio::test(start_paused = true)]
async fn noise_is_no_regression_and_slower_commits_are() {
    let (fleet, plan, mut alarms) = (Model::new(Faults::default()), only(Phase::Baseline), 0);
    for _ in 0..500 + baseline::RESULTS {
        alarms += u32::from(of(&run(&fleet, &plan).await, Phase::Baseline).state != State::Passed);
    }
    assert!(alarms <= 10, "{alarms}");
    fleet.state().faults.sync_ms = 0.4;
    let mut found = 0;
    for _ in 0..20 {
        let kept = fleet.state().keys.clone();
        found += u32::from(of(&run(&fleet, &plan).await, Phase::Baseline).state == State::Failed);
        fleet.state().keys = kept;
    }
    assert!(found >= 16, "{found}");
}

#[test]
fn noisy_rounds_cannot_tell_and_say_how_many_would() {
    let result = |rounds: &[f64]| baseline::Measurement {
        kind: String::new(),
        description: String::new(),
        at_ms: 0,
        rounds: [("commit".to_owned(), rounds.to_vec())].into(),
    };
    let judged = |rounds| compare(&result(rounds), &vec![result(&[10.0]); baseline::RESULTS]).remove(0);
    assert_eq!(judged(&[9.0, 11.0, 13.0]).note, "cannot tell: 22 rounds would be enough");
    assert_eq!(judged(&[19.0, 21.0, 23.0]).state, State::Failed);
}

#[tokio::test(start_paused = true)]
async fn page_is_small_and_text_of_nodes_stays_text() {
    let fleet = Model::new(finding("engine-away", Severity::Error, false));
    let page = html(&run(&fleet, &Plan { profile: Profile::Full, ..Plan::default() }).await);
    assert!(page.len() < 100_000 && page.contains("alert(1)"), "{}", page.len());
    assert!(["<script", "NaN", "inf\""].iter().all(|text| !page.contains(text)));
}
