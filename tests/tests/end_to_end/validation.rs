//! `doctor` and `validate` on real nodes and engines. Whether the timed phases pass depends on the
//! machine, so `scripts/soak validate` runs those.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use longshore_client::api::types::NodeState;
use longshore_tests::cli::{Cli, CommandOutput};
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::Testbed;
use longshore_tests::tools::{Tool, browser_python, have};
use longshore_tests::users::tls_host;
use longshore_tests::{Fleet, eventually, eventually_value, machine};
use rustix::process::Signal;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(120);

fn cli(fleet: &Fleet, words: &str) -> Cli {
    fleet.peers[0].cli(words.split(' ')).timeout(TIMEOUT)
}

/// The exit code and the codes of `doctor`.
fn doctor(fleet: &Fleet) -> (i32, String) {
    let CommandOutput { code, stdout, .. } = cli(fleet, "doctor -q").run();
    (code, stdout.trim().replace('\n', " "))
}

#[track_caller]
fn doctor_finds(fleet: &Fleet, code: i32, codes: &str) {
    eventually_value("doctor to find it", TIMEOUT, || {
        let found = doctor(fleet);
        if found == (code, codes.to_owned()) { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// The part of the report about the one phase that ran.
#[track_caller]
fn phase(fleet: &Fleet, name: &str, options: &str) -> Value {
    let ended = cli(fleet, format!("validate --format json --phase {name} {options}").trim()).run();
    let report: Value = serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended}"));
    report["phases"]
        .as_array()
        .expect("a list")
        .iter()
        .find(|it| it["phase"] == name)
        .expect("the phase")
        .clone()
}

#[test]
fn doctor_finds_the_problems_of_other_nodes() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(3, "doctor");
    fleet.wait_ring_settled();
    doctor_finds(&fleet, 0, "");
    fs::set_permissions(&fleet.peers[1].spec.data_dir, Permissions::from_mode(0o777)).expect("a folder");
    fleet.admin(&["token", "create", "--uses", "0", "--ttl", "7d"]);
    fleet.admin(&["ring", "pause"]);
    let token = fleet.add_user_with_token("alice", "viewer");
    doctor_finds(&fleet, 1, "data-exposed join-token-open policy-off ring-paused");
    assert!(cli(&fleet, "doctor").run().stdout.contains("error data-exposed on p2\n"));

    let as_alice = |words: &str| {
        let host = tls_host(&fleet.peers[0]);
        Cli::new(["--host", &host].into_iter().chain(words.split(' '))).env("LONGSHORE_TOKEN", &token).run()
    };
    assert_eq!(as_alice("doctor -q").ok(), "ring-paused\n");
    as_alice("validate").fails(3, &["permission admin"], &[]);

    fleet.peers[1].kill9();
    doctor_finds(&fleet, 5, "join-token-open nodes-away policy-off ring-paused");
    cli(&fleet, "api POST /v1/nodes/p3/kill").run().fails(1, &["would lose its quorum"], &[]);
}

fn check_page(fleet: &Fleet, file: &str) {
    if !have(Tool::Browser) {
        return;
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/browser/report.py");
    let mut python = Command::new(browser_python().expect("the browser is installed"));
    let ended = python.args([script, file]).arg(fleet.sandbox.dir()).output().expect("Python starts");
    let seen: Value = serde_json::from_slice(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"));
    let shown = json!([seen["problems"], seen["backgrounds"], seen["verdict"], seen["width_at_320"]]);
    assert_eq!(shown, json!([[], 3, "inconclusive", 320]));
    assert!(seen["bars"].as_u64() > Some(0), "{seen}");
}

#[test]
fn thousand_probes_end_once_and_leave_nothing() {
    if !have(Tool::Docker) {
        return;
    }
    let shared = machine::lock_shared();
    let testbed = Testbed::of(3, "validate", UNLIMITED);
    let fleet = &testbed.fleet;
    fleet.wait_ring_settled();
    let page = fleet.sandbox.path("report.html").display().to_string();
    // The phase rightly fails if a node stalls under its load, so no other test may add to that.
    drop(shared);
    let _machine = machine::lock_exclusive();
    let stress = phase(fleet, "stress", &format!("--report {page}"));
    assert_eq!(
        json!([stress["state"], stress["measures"][0]["value"]]),
        json!(["passed", 1_000.0]),
        "{stress:#}"
    );
    check_page(fleet, &page);
    assert_eq!(fleet.admin(&["op", "ls", "-q"]), "");
    assert!(!fleet.admin(&["audit", "ls", "--format", "json"]).contains("op-"));

    let first = cli(fleet, "validate --phase leak").start();
    let is_locked = || cli(fleet, "cache get longshore-validate lock").run().code == 0;
    eventually("the first to have the lock", TIMEOUT, is_locked);
    let second = phase(fleet, "stress", "");
    assert!(
        second["summary"].as_str().expect("a text").starts_with("another validation is running: root"),
        "{second}"
    );
    first.signal(Signal::INT);
    let ended = first.wait(TIMEOUT);
    assert!(ended.code == 130 && ended.stdout.contains("interrupted") && !is_locked(), "{ended}");

    testbed.hosts.stop(2).expect("the engine stops");
    doctor_finds(fleet, 1, "engine-away");
}

#[test]
fn no_write_is_lost_when_leaders_hand_over_and_a_node_is_killed() {
    let _machine = machine::lock_shared();
    let fleet = Fleet::of(3, "validate-kill");
    fleet.wait_ring_settled();
    for (node, why) in [("p1", "talks to it"), ("p9", "no living node")] {
        cli(&fleet, &format!("validate --kill {node}")).run().fails(2, &[why], &[]);
    }
    let failover = phase(&fleet, "failover", "--kill p3");
    let lost = &failover["measures"][1];
    assert_eq!(json!([lost["name"], lost["value"]]), json!(["writes lost", 0.0]), "{failover:#}");
    fleet.wait_node_state(0, "p3", NodeState::Failed, TIMEOUT);
}
