//! Pulling and following, also if the node or the user interrupts it.

use std::time::Duration;

use super::*;
use crate::cli::args::Format;
use crate::cli::cli_context::{CliContext, block_on};
use crate::cli::follow::{OperationFollower, Pauses, follow_to_end};
use crate::cli::submit::{Submission, submit};
use longshore_api::client::{Client, Target};
use longshore_api::fake::operation;
use longshore_api::timer::within;
use longshore_api::types::{
    Action, ApiError, ErrorCode, OperationRequest, OperationState, OperationView, Strategy,
};

const IMAGE: &str = "docker.io/library/nginx:1.27";

/// Waits until `op1` has `count` watches, so that the fake fleet can act while the command runs.
async fn watched(fleet: &FakeFleet, count: usize) {
    let wait = std::future::poll_fn(|cx| {
        if fleet.watchers("op1") == count {
            return std::task::Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        std::task::Poll::Pending
    });
    within(Duration::from_secs(20), wait).await.expect("it is watched in time");
}

fn ended(state: OperationState) -> OperationView {
    let mut view = operation("op1", state);
    view.ended_at_ms = Some(view.submitted_at_ms + 65_000);
    for sub in &mut view.sub_operations {
        sub.ended_at_ms = view.ended_at_ms;
        match sub.state {
            longshore_api::types::SubOperationState::Failed => sub.error = Some("it was not found".into()),
            _ => sub.result = Some("sha256:ab".into()),
        }
    }
    view
}

/// Publishes these views as soon as the command watches.
fn script(site: &TestServer, views: Vec<OperationView>) {
    let fleet = site.fleet.clone();
    site.runtime.spawn(async move {
        watched(&fleet, 1).await;
        for view in views {
            fleet.publish(&view);
        }
    });
}

#[test]
fn pull_prints_plain_lines_without_a_terminal() {
    let site = TestServer::new();
    script(&site, vec![operation("op1", OperationState::Running), ended(OperationState::Succeeded)]);
    let ran = site.run(&["op", "pull", "nginx:1.27"]);
    let lines: Vec<&str> = ran.ok().lines().collect();
    assert_eq!(lines[0], "operation op1: pull of 1 image on 2 nodes");
    assert_eq!(lines[1], format!("alpha: {IMAGE}: waiting"));
    assert!(lines.contains(&format!("beta: {IMAGE}: done, sha256:ab").as_str()), "{ran:?}");
    assert_eq!(*lines.last().unwrap(), "operation op1 succeeded: 2 of 2 done in 1m 5s");
    assert_eq!(ran.stderr, "");
    assert_eq!(site.fleet.calls()[0], "submit_operation nginx:1.27 on");
}

#[test]
fn failures_have_exit_codes_and_reasons() {
    for (state, exit, summary) in [
        (OperationState::Failed, Exit::Failed, "operation op1 failed: 0 of 2 done, 2 failed in 1m 5s"),
        (OperationState::Partial, Exit::Partial, "operation op1 partial: 1 of 2 done, 1 failed in 1m 5s"),
    ] {
        let reason = format!("beta: {IMAGE}: failed: it was not found");
        let site = TestServer::new();
        script(&site, vec![ended(state)]);
        let ran = site.run(&["op", "pull", "nginx:1.27", "--on", "alpha", "--on", "beta"]);
        ran.fails(exit, summary, "longshore op inspect op1");
        assert!(ran.stdout.contains(&reason), "{ran:?}");
        assert_eq!(site.fleet.calls()[0], "submit_operation nginx:1.27 on alpha,beta");
        // Followed afterwards; quietly, the reason is with the error.
        let ran = site.run(&["op", "watch", "op1", "-q"]);
        ran.fails(exit, &reason, "");
        assert_eq!(ran.stdout, "op1\n");
    }
}

#[test]
fn pull_prints_json_or_only_the_id() {
    let site = TestServer::new();
    script(&site, vec![ended(OperationState::Succeeded)]);
    let ran = site.run(&["op", "pull", "nginx:1.27", "--format", "json"]);
    let view: OperationView = serde_json::from_str(ran.ok()).unwrap();
    assert_eq!((view.id.as_str(), view.state), ("op1", OperationState::Succeeded));
    assert!(ran.stderr.contains("done, sha256:ab"), "{ran:?}");
    assert_eq!(site.run(&["op", "watch", "op1", "-q"]).ok(), "op1\n");

    let ran = site.run(&["op", "pull", "a", "b", "--detach", "--idempotency-key", "k"]);
    assert_eq!(ran.ok(), "op2\n");
    let ran = site.run(&["op", "pull", "a", "b", "--detach", "--idempotency-key", "k", "--format", "json"]);
    let view: OperationView = serde_json::from_str(ran.ok()).unwrap();
    assert_eq!((view.id.as_str(), view.state), ("op2", OperationState::Planned));
    // Without a key, each call is an operation of its own.
    assert_eq!(site.run(&["op", "pull", "a", "--detach"]).ok(), "op3\n");
    assert_eq!(site.run(&["op", "pull", "a", "--detach"]).ok(), "op4\n");
}

#[test]
fn operations_are_listed_and_inspected() {
    let site = TestServer::new();
    site.fleet.publish(&ended(OperationState::Partial));
    let mut running = operation("op2", OperationState::Running);
    running.submitted_at_ms = u64::MAX;
    site.fleet.publish(&running);
    let table = site.run(&["op", "ls"]);
    let lines: Vec<Vec<&str>> = table.ok().lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0].join(" "), "ID KIND STATE ENDED OF SUBMITTED BY SUBMITTED");
    assert_eq!(lines[1].join(" "), format!("op2 pull running 0 of 2 {IMAGE} root on alpha now"));
    assert!(
        lines[2].join(" ").starts_with(&format!("op1 pull partial 2 of 2 {IMAGE} root on alpha ")),
        "{table:?}"
    );
    assert_eq!(site.run(&["op", "ls", "--active", "--limit", "7", "-q"]).ok(), "op2\n");
    assert!(site.fleet.calls().contains(&"list_operations Some(7) true".to_owned()));
    let expected = format!(
        "\
id:         op1
session:    nightly
kind:       pull
state:      partial
strategy:   replicated
images:     {IMAGE}
submitted:  2023-11-14T22:13:20Z by root on alpha
ended:      2023-11-14T22:14:25Z, after 1m 5s

NODE    OF                             STATE       ATTEMPTS   PROGRESS          RESULT
alpha   {IMAGE}   succeeded   1          0 of 2 layers     sha256:ab
beta    {IMAGE}   failed      1          0 of 2 layers     it was not found
"
    );
    let expected = expected
        .replace("of 2 layers     ", "of 2 layers   ")
        .replace("PROGRESS          ", "PROGRESS        ");
    assert_eq!(site.run(&["op", "inspect", "op1"]).ok(), expected);
    site.run(&["op", "inspect", "op9"]).fails(Exit::Failed, "there is no operation op9", "longshore op ls");
    site.run(&["op", "watch", "op9"]).fails(Exit::Failed, "there is no operation op9", "longshore op ls");
}

#[test]
fn submission_with_unknown_outcome_is_retried_with_its_key() {
    let unknown = || ApiError::new(ErrorCode::OutcomeUnknown, "no answer in time");
    let no_quorum = || ApiError::new(ErrorCode::NoQuorum, "no quorum");
    let submissions =
        |site: &TestServer| site.fleet.calls().iter().filter(|call| call.starts_with("submit")).count();

    let site = TestServer::new();
    site.fleet.fail("submit_operation", [unknown(), no_quorum()]);
    assert_eq!(site.run(&["op", "pull", "a", "--detach"]).ok(), "op1\n");
    assert_eq!(submissions(&site), 3);

    // The change was certainly not applied: no retry.
    site.fleet.fail("submit_operation", [no_quorum()]);
    site.run(&["op", "pull", "a", "--detach"]).fails(Exit::NoQuorum, "no quorum", "nothing was done");
    // An invalid request is reported as such, also after an unknown outcome.
    site.fleet.fail("submit_operation", [unknown(), ApiError::new(ErrorCode::Invalid, "bad image")]);
    site.run(&["op", "pull", "a", "--detach"]).fails(Exit::Usage, "bad image", "");
    // A refusal for the present state does not rule out that an earlier attempt succeeded.
    site.fleet.fail("submit_operation", [unknown(), ApiError::new(ErrorCode::Conflict, "beta is leaving")]);
    let ended = site.run(&["op", "pull", "a", "--detach"]);
    ended.fails(Exit::Failed, "no answer in time", "try again with --idempotency-key");
    // After the last attempt, the hint names the key.
    site.fleet.fail("submit_operation", (0..6).map(|_| unknown()));
    let client = Client::new(Target::Unix(site.socket.clone()));
    let action = Action::Pull { images: vec!["nginx".into()] };
    let request = OperationRequest::new(action, Strategy::Replicated);
    let request = Submission::New(Box::new(request));
    let pauses = Pauses { next: Duration::from_millis(1), longest: Duration::from_millis(1) };
    let error = block_on(submit(&client, &request, "k1", pauses)).unwrap().unwrap_err();
    assert_eq!((error.exit, error.message.as_str()), (Exit::Failed, "no answer in time"));
    assert!(error.hint.unwrap().contains("--idempotency-key k1"));
}

#[test]
fn watch_continues_after_a_restart_of_the_node() {
    let site = TestServer::new();
    site.fleet.publish(&operation("op1", OperationState::Running));
    let fleet = site.fleet.clone();
    site.runtime.spawn(async move {
        watched(&fleet, 1).await;
        // The node stops; a moment later it is there again, but has not caught up.
        let lost = ApiError::new(ErrorCode::NoQuorum, "no leader yet");
        fleet.fail("watch_operation", [lost]);
        fleet.end_watches("op1", None);
        watched(&fleet, 1).await;
        fleet.publish(&ended(OperationState::Succeeded));
    });
    // Without a quorum an operation cannot be inspected, but it can be watched.
    site.fleet.fail("inspect_operation", [ApiError::new(ErrorCode::NoQuorum, "no quorum")]);
    let ran = site.run(&["op", "watch", "op1"]);
    assert!(ran.ok().ends_with("operation op1 succeeded: 2 of 2 done in 1m 5s\n"), "{ran:?}");
    assert_eq!(ran.stderr, "note: the node has stopped; trying again\n", "once");
}

#[test]
fn ctrl_c_leaves_the_operation_running() {
    let site = TestServer::new();
    let running = operation("op1", OperationState::Running);
    site.fleet.publish(&running);
    let (mut terminal, stdout, stderr) = terminal("");
    let fleet = site.fleet.clone();
    let error = block_on(async {
        let client = Client::new(Target::Unix(site.socket.clone()));
        let views = OperationFollower::of(client.clone(), "op1".into(), None);
        let interrupt = Box::pin(async move { watched(&fleet, 1).await });
        let mut cli = CliContext { client, others: vec![], terminal: &mut terminal, interrupt };
        follow_to_end(&mut cli, running, views, Format::Table, false).await
    })
    .unwrap()
    .unwrap_err();
    assert_eq!((error.exit, error.message.as_str()), (Exit::Interrupted, ""));
    assert_eq!(stderr.text(), "The operation goes on. Follow it with: longshore op watch op1\n");
    assert!(stdout.text().starts_with("operation op1: pull"), "{}", stdout.text());
}

#[test]
fn ctrl_c_during_submission_names_the_command_to_check() {
    let site = TestServer::serving(FakeFleet::gated());
    let (mut terminal, _, stderr) = terminal("");
    let fleet = site.fleet.clone();
    let line = Cli::try_parse_from(["longshore", "pull", "a"]).unwrap();
    let crate::cli::command::Command::Docker(crate::cli::docker_verbs::DockerVerb::Pull(args)) = line.command
    else {
        panic!("not a pull")
    };
    let submitted = std::future::poll_fn(move |cx| {
        if fleet.calls().is_empty() {
            cx.waker().wake_by_ref();
            return std::task::Poll::Pending;
        }
        std::task::Poll::Ready(())
    });
    let error = block_on(async {
        let mut cli = CliContext {
            others: vec![],
            client: Client::new(Target::Unix(site.socket.clone())),
            terminal: &mut terminal,
            interrupt: Box::pin(submitted),
        };
        crate::cli::submit::pull(&mut cli, args).await
    })
    .unwrap()
    .unwrap_err();
    assert_eq!(error.exit, Exit::Interrupted);
    assert!(stderr.text().contains("longshore op ls"), "{}", stderr.text());
}

#[test]
fn operations_are_pushed_tagged_cancelled_retried_and_awaited() {
    let site = TestServer::new();
    script(&site, vec![ended(OperationState::Succeeded)]);
    site.run(&["op", "push", "nginx:1.27", "--on", "alpha"]).ok();
    assert_eq!(site.fleet.calls()[0], "submit_operation push,nginx:1.27 on alpha");
    let tagged = site.run(&["op", "tag", "nginx:1.27", "web:1", "web:2", "--detach"]);
    assert_eq!(tagged.ok(), "op2\n");
    assert!(site.fleet.calls().contains(&"submit_operation tag,nginx:1.27,web:1,web:2 on".to_owned()));

    let cancelled = site.run(&["op", "cancel", "op2"]);
    assert_eq!(cancelled.ok(), "operation op2 cancelled: 0 of 2 done, 2 cancelled\n");
    site.run(&["op", "watch", "op2"]).fails(
        Exit::Failed,
        "operation op2 cancelled",
        "longshore op inspect op2",
    );
    assert!(site.run(&["op", "inspect", "op2"]).ok().contains("cancelled:  by alice at alpha"));
    assert_eq!(site.run(&["op", "retry", "op2", "--detach"]).ok(), "op3\n");
    assert!(site.run(&["op", "inspect", "op3"]).ok().contains("retry of:   op2"));

    // `wait` waits for all operations, and returns the worst result.
    let mut partial = ended(OperationState::Partial);
    partial.id = "op3".into();
    site.fleet.publish(&partial);
    assert_eq!(site.run(&["op", "wait", "op1"]).ok(), "op1\n");
    let waited = site.run(&["op", "wait", "op3", "op1"]);
    waited.fails(Exit::Partial, "operation op3 partial", "");
    assert_eq!(waited.stdout, "op3\nop1\n");
    site.run(&["op", "wait", "op3", "op2"]).fails(Exit::Failed, "operation op2 cancelled", "");
}
