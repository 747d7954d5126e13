//! Pulls through the fleet, with real engines and a real registry.

use std::time::Duration;

use longshore_client::api::types::{OperationState, OperationView, Strategy, SubOperationState};
use longshore_tests::cli::CommandOutput;
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::{PULL_TIMEOUT, Testbed};
use longshore_tests::tools::{Tool, have};
use longshore_tests::{eventually, eventually_value, machine};
use rustix::process::Signal;

/// A rate at which a pull of the large image takes about ten seconds.
const SLOW_BYTES_PER_SECOND: u64 = 1 << 20;

/// Asserts that the operation has ended and that every sub-operation succeeded and has complete
/// records.
#[track_caller]
fn assert_complete(view: &OperationView) {
    assert!(view.ended_at_ms.is_some(), "{view:?}");
    for sub in &view.sub_operations {
        assert_eq!(sub.state, SubOperationState::Succeeded, "{sub:?}");
        assert!(sub.attempts >= 1, "{sub:?}");
        assert!(sub.result.as_ref().is_some_and(|result| result.contains("sha256:")), "{sub:?}");
        assert!(sub.error.is_none(), "{sub:?}");
        assert!(sub.started_at_ms.is_some() && sub.started_at_ms <= sub.ended_at_ms, "{sub:?}");
        assert!(sub.layers_total > 0, "{sub:?}");
        assert_eq!(sub.layers_done, sub.layers_total, "{sub:?}");
        assert_eq!(sub.current_bytes, sub.total_bytes, "{sub:?}");
    }
}

#[test]
fn a_replicated_pull_outlives_its_coordinator() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut testbed = Testbed::of(3, "pull", SLOW_BYTES_PER_SECOND);
    let image = testbed.registry.image(testbed.hosts.large_image());
    let leader = testbed.fleet.leader();
    let asked = testbed.fleet.follower();

    let submitted = testbed.pull(asked, &[&image], Strategy::Replicated);
    assert_eq!(submitted.sub_operations.len(), 3, "{submitted:?}");
    let source = eventually_value("one engine to be in the middle of the pull", PULL_TIMEOUT, || {
        let pulling = testbed.proxies.iter().position(|proxy| proxy.total_pulls().active == 1);
        let bytes = testbed.registry.downloaded_bytes();
        pulling.filter(|_| bytes > 2 << 20).ok_or_else(|| format!("{bytes} bytes were downloaded"))
    });
    testbed.fleet.peers[leader].kill9();
    let view = testbed.fleet.peers[asked].http().operation(&submitted.id).expect("the record is there");
    assert!(!view.state.is_terminal(), "the operation ended before the leader was killed: {view:?}");

    // It returns before the fleet gives up its part.
    testbed.fleet.wait_settled_as(2, None);
    testbed.registry.set_rate(UNLIMITED);
    testbed.fleet.peers[leader].restart();
    let view = testbed.wait_ended(asked, &submitted.id);
    assert_eq!(view.state, OperationState::Succeeded, "{view:?}");
    testbed.fleet.wait_settled();

    for (index, peer) in testbed.fleet.peers.iter().enumerate() {
        let seen = peer.http().operation(&submitted.id).expect("the record is everywhere");
        assert_complete(&seen);
        let sub = seen
            .sub_operations
            .iter()
            .find(|sub| sub.node == peer.name() || sub.node == peer.node_id())
            .expect("each node has a sub-operation");
        let counts = testbed.proxies[index].total_pulls();
        println!("{}: {} attempts, {counts:?}", peer.name(), sub.attempts);
        assert!(counts.max_concurrent <= 1 && counts.active == 0, "{}: {counts:?}", peer.name());
        if index != leader {
            assert_eq!(sub.attempts, 1, "the new coordinator restarted a running pull: {sub:?}");
        }
    }
    let started: u64 = testbed.proxies.iter().map(|proxy| proxy.total_pulls().started).sum();
    assert_eq!(started, 1 + u64::from(source == leader), "only the pull of a dead node is repeated");
    assert!((0..3).all(|engine| testbed.image_id(engine, &image).is_some()));
}

#[test]
fn op_pull_supports_strategies_json_detaching_and_idempotency_keys() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(2, "pullcli", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image());
    let other = testbed.registry.image(testbed.hosts.other_small_image());

    // To all nodes, with plain text output.
    let pulled = testbed.cli_pull(1, &["--strategy", "replicated"], &[&image]);
    pulled.ok();
    let output = format!("{}{}", pulled.stdout, pulled.stderr);
    assert!(output.contains("p1") && output.contains("p2"), "{pulled}");
    assert!(
        !output.contains('\u{1b}') && !output.contains('\r'),
        "control characters are only for terminals\n{pulled}"
    );
    assert!(testbed.image_id(0, &image).is_some() && testbed.image_id(1, &image).is_some());

    // To one node: the one that gets the command, or the one named with `--on`.
    testbed.cli_pull(1, &["--strategy", "local"], &[&other]).ok();
    assert!(testbed.image_id(0, &other).is_none() && testbed.image_id(1, &other).is_some());
    testbed.cli_pull(1, &["--strategy", "local", "--on", "p1"], &[&other]).ok();
    assert!(testbed.image_id(0, &other).is_some());

    // With JSON output. The same idempotency key returns the same operation at both peers.
    let as_json = |peer| -> OperationView {
        let args = ["--strategy", "replicated", "--format", "json", "--idempotency-key", "once"];
        let ended = testbed.cli_pull(peer, &args, &[&image]);
        serde_json::from_str(ended.ok()).unwrap_or_else(|error| panic!("{error}\n{ended}"))
    };
    let (one, two) = (as_json(0), as_json(1));
    assert_eq!((one.id.as_str(), one.state), (two.id.as_str(), OperationState::Succeeded));

    // Detached, and then watched.
    let detached = testbed.cli_pull(0, &["--detach"], &[&image]);
    let id = detached.ok().trim().to_owned();
    assert!(!id.contains(char::is_whitespace), "`--detach` must print only the id\n{detached}");
    testbed.fleet.peers[1].cli(["op", "watch", &id]).run().ok();
    let listed = testbed.fleet.peers[1].cli(["op", "ls", "-q"]).run();
    assert_eq!(
        listed.ok().lines().next(),
        Some(id.as_str()),
        "`op ls` must list the newest operation first\n{listed}"
    );
    let inspected = testbed.fleet.peers[1].cli(["op", "inspect", &id]).run();
    assert!(inspected.ok().contains(&image.to_string()), "{inspected}");
    let views = testbed.fleet.peers[1].http().watch_operation(&id).expect("a stream");
    assert!(views.last().is_some_and(|view| view.state.is_terminal()), "{views:?}");
}

#[test]
fn an_interrupted_client_leaves_the_operation_running() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(1, "interrupt", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image());
    testbed.proxies[0].hold_pulls();
    let client = testbed.start_cli_pull(0, &[], &[&image]);
    eventually("the pull to begin and the client to print the operation", PULL_TIMEOUT, || {
        let is_printed = client.stdout().contains("operation ") || client.stderr().contains("operation ");
        is_printed && testbed.proxies[0].pulls(&image).active == 1
    });
    client.signal(Signal::INT);
    let ended = client.wait(Duration::from_secs(10));
    assert_eq!(ended.code, 130, "{ended}");
    let id = testbed.fleet.peers[0].http().operations(1).expect("operations")[0].id.clone();
    let output = format!("{}{}", ended.stdout, ended.stderr);
    assert!(output.contains(&format!("longshore op watch {id}")), "{ended}");

    let active = testbed.fleet.peers[0].cli(["op", "ls", "--active", "-q"]).run();
    assert_eq!(active.ok().trim(), id, "{active}");
    testbed.proxies[0].release_pulls();
    testbed.fleet.peers[0].cli(["op", "watch", &id]).run().ok();
    assert_complete(&testbed.wait_ended(0, &id));
    assert_eq!(testbed.proxies[0].pulls(&image).started, 1, "the pull was restarted");
}

#[test]
fn failed_pulls_report_the_cause() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(2, "pullbad", UNLIMITED);
    let good = testbed.registry.image(testbed.hosts.small_image());
    let other = testbed.registry.image(testbed.hosts.other_small_image());
    let missing = testbed.registry.image(&testbed.hosts.missing_image());
    let assert_output = |ended: &CommandOutput, parts: &[&str]| {
        let output = format!("{}{}", ended.stdout, ended.stderr);
        for part in parts {
            assert!(output.contains(part), "{part:?} is not in the output\n{ended}");
        }
    };

    // A missing image fails at once, without a retry.
    let ended = testbed.cli_pull(0, &[], &[&missing]);
    assert_eq!(ended.code, 1, "{ended}");
    assert_output(&ended, &["not found", &missing.to_string()]);
    assert_eq!(testbed.proxies[0].pulls(&missing).started, 1, "the pull of a missing image was retried");

    // One of two images is missing.
    let ended = testbed.cli_pull(0, &[], &[&good, &missing]);
    assert_eq!(ended.code, 5, "{ended}");
    assert_output(&ended, &["not found", &missing.to_string()]);
    assert!(testbed.image_id(0, &good).is_some(), "the other image was pulled");

    // If the registry is down, the pull is retried until its timeout.
    testbed.hosts.stop_registry().expect("the registry stops");
    let ended = testbed.cli_pull(0, &["--timeout", "6s"], &[&other]);
    assert_eq!(ended.code, 1, "{ended}");
    assert_output(&ended, &["registry", &other.to_string()]);
    // If the registry returns before the timeout, the pull succeeds.
    let before = testbed.proxies[0].pulls(&other).started;
    let id = testbed.pull(0, &[&other], Strategy::Local).id;
    eventually("a second attempt", PULL_TIMEOUT, || testbed.proxies[0].pulls(&other).started >= before + 2);
    testbed.hosts.restart_registry().expect("the registry starts");
    let view = testbed.wait_ended(0, &id);
    assert_eq!(view.state, OperationState::Succeeded, "{view:?}");

    // One of two engines is down.
    testbed.hosts.stop(1).expect("the engine stops");
    let ended = testbed.cli_pull(0, &["--strategy", "replicated", "--timeout", "20s"], &[&good]);
    assert_eq!(ended.code, 5, "{ended}");
    assert_output(&ended, &["p2"]);
    testbed.hosts.restart(1).expect("the engine starts");
    testbed.cli_pull(0, &["--strategy", "replicated"], &[&good]).ok();
    assert!(testbed.image_id(1, &good).is_some());
}
