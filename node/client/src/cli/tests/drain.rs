//! Availability, draining, removal by force, and leaving.

use std::time::Duration;

use longshore_core::Instant;

use super::*;
use longshore_api::fake::operation;
use longshore_api::types::{ApiError, ErrorCode, OperationState, OperationView, SubOperationState};

#[test]
fn node_update_prints_the_new_values() {
    let site = TestServer::new();
    let update = |args: &[&str]| site.run(&[&["node", "update", "beta"], args].concat()).ok().to_owned();
    assert_eq!(update(&["--availability", "pause", "-m", "slow disk"]), "n2 (beta): paused\n");
    assert_eq!(
        update(&["--weight", "7", "--zone", "west", "--region", "south"]),
        "n2 (beta): weight 7; zone west; region south\n"
    );
    let table = site.run(&["node", "ls"]);
    assert!(table.ok().contains("n2    beta    voter    alive     paused         10.0.0.2:7400   west"));
    let shown = site.run(&["node", "inspect", "beta"]);
    for line in [
        "availability:  paused, set through alpha, 2023-11-14T22:13:20Z\n               slow disk\n",
        "zone:          west (it announces east)\n",
        "region:        south (it announces north)\n",
        "weight:        7 (it announces 1024)\n",
    ] {
        assert!(shown.ok().contains(line), "{line}\n{}", shown.stdout);
    }
    assert_eq!(
        update(&[
            "--weight",
            "auto",
            "--zone",
            "",
            "--region=",
            "--availability",
            "active",
            "--label-add",
            "a=b"
        ]),
        "n2 (beta): active; a=b; weight 1024; zone east; region north\n"
    );
}

#[test]
fn node_update_rejects_invalid_arguments() {
    let wrong = |args: &[&str]| {
        let args = [&["longshore", "node"][..], args].concat();
        Cli::try_parse_from(args).expect_err("it is wrong").to_string()
    };
    assert!(wrong(&["update", "beta"]).contains("--availability <WHICH>"));
    assert!(wrong(&["update", "beta", "-m", "why"]).contains("--availability"));
    assert!(wrong(&["update", "beta", "--availability", "gone"]).contains("active, pause, drain"));
    assert!(wrong(&["update", "beta", "--weight", "much"]).contains("neither a number nor auto"));
    assert!(wrong(&["update", "beta", "--zone", "a b"]).contains("is not a zone"));
    assert!(wrong(&["update", "beta", "--region", "a b"]).contains("is not a region"));
    assert!(wrong(&["drain", "beta", "--detach", "--deadline", "1m"]).contains("cannot be used with"));
}

#[test]
fn drain_ends_when_no_work_is_open() {
    let site = TestServer::new();
    let ran = site.run(&["node", "drain", "beta", "-m", "new disk"]);
    assert_eq!(ran.ok(), "beta is drained: nothing is open on it\n");
    assert_eq!(ran.stderr, "beta is being drained; Ctrl-C stops waiting, not the drain\n");
    let calls = ["update_node beta", "node_work n2", "node_work n2", "ring"];
    assert_eq!(site.fleet.calls(), calls, "one poll without open work is not enough");
    let detached = site.run(&["node", "drain", "beta", "--detach"]);
    assert_eq!(detached.ok(), "n2 (beta) is being drained\n");
    assert_eq!(site.fleet.calls().len(), 5);
    site.run(&["node", "drain", "nobody"]).fails(Exit::Failed, "no node nobody", "longshore node ls");
    let last = "beta is the last node that takes work";
    site.fleet.fail("update_node", [ApiError::new(ErrorCode::Conflict, last)]);
    site.run(&["node", "drain", "beta"]).fails(Exit::Failed, last, "");
}

#[test]
fn drain_names_copies_that_stay_and_exits_with_5() {
    let site = TestServer::new();
    let ran = site.run(&["node", "drain", "gamma"]);
    assert_eq!(ran.exit, Exit::Partial, "{}", ran.stderr);
    let said = "gamma is drained, but for what stays with its volume: db (volume \"data\")\n";
    assert_eq!(ran.stdout, said);
}

#[test]
fn drain_waits_for_open_work() {
    let site = TestServer::new();
    site.fleet.publish(&operation("op-1-2-0", OperationState::Running));
    std::thread::scope(|scope| {
        let drain = scope.spawn(|| site.run(&["node", "drain", "beta"]));
        let polls = || site.fleet.calls().iter().filter(|call| *call == "node_work n2").count();
        until("the node was polled twice", || polls() >= 2);
        assert!(!drain.is_finished());
        site.fleet.publish(&operation("op-1-2-0", OperationState::Succeeded));
        let ran = drain.join().unwrap();
        assert_eq!(ran.ok(), "beta is drained: nothing is open on it\n");
        assert!(ran.stderr.ends_with("1 sub-operation is open on beta\n"), "reported once: {}", ran.stderr);
    });
}

#[test]
fn drain_deadline_names_open_work_and_node_stays_drained() {
    let site = TestServer::new();
    site.fleet.publish(&operation("op-1-2-0", OperationState::Running));
    let ran = site.run(&["node", "drain", "beta", "--deadline", "1s"]);
    let says = "the deadline of 1s has passed, and 1 sub-operation is open on beta: op-1-2-0 (pull \
                docker.io/library/nginx:1.27, running); beta stays drained";
    ran.fails(Exit::Failed, says, "longshore node undrain beta");
    assert!(site.run(&["node", "inspect", "beta"]).ok().contains("availability:  draining"));
    site.fleet.fail("node_work", [ApiError::new(ErrorCode::NoQuorum, "group g3 has no quorum")]);
    let ran = site.run(&["node", "drain", "beta", "--deadline", "0s"]);
    ran.fails(Exit::Failed, "the open work on beta is not known; beta stays drained", "longshore node drain");
    assert!(ran.stderr.contains("note: group g3 has no quorum; trying again\n"), "{}", ran.stderr);
}

#[test]
fn drain_that_is_ended_by_others_is_reported() {
    let site = TestServer::new();
    site.fleet.publish(&operation("op-1-2-0", OperationState::Running));
    std::thread::scope(|scope| {
        let drain = scope.spawn(|| site.run(&["node", "drain", "beta"]));
        until("it is followed", || site.fleet.calls().iter().any(|call| call == "node_work n2"));
        site.run(&["node", "update", "beta", "--availability", "active"]).ok();
        let ran = drain.join().unwrap();
        ran.fails(Exit::Failed, "beta is no longer being drained", "longshore node inspect beta");
    });
}

#[test]
fn ctrl_c_stops_waiting_and_not_the_drain() {
    let site = TestServer::new();
    site.fleet.publish(&operation("op-1-2-0", OperationState::Running));
    let (mut terminal, _, stderr) = terminal("");
    let host = site.socket.to_str().unwrap().to_owned();
    let ran = super::super::cli_context::block_on(async {
        let client = longshore_api::client::Client::new(longshore_api::client::Target::parse(&host).unwrap());
        // Pressed as soon as the node was polled.
        let fleet = Arc::clone(&site.fleet);
        let interrupt = Box::pin(std::future::poll_fn(move |cx| {
            if fleet.calls().iter().any(|call| call == "node_work n2") {
                return std::task::Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            std::task::Poll::Pending
        }));
        let mut cli = super::super::cli_context::CliContext {
            client,
            others: Vec::new(),
            terminal: &mut terminal,
            interrupt,
        };
        super::super::drain::follow(&mut cli, "n2", "beta", None).await
    });
    assert_eq!(ran.unwrap().unwrap_err().exit, Exit::Interrupted);
    assert!(stderr.text().ends_with("The drain goes on. Follow it with: longshore node drain beta\n"));
    assert!(!site.fleet.calls().iter().any(|call| call.starts_with("update_node")), "nothing was changed");
}

#[test]
fn removal_by_force_shows_what_is_lost() {
    let site = TestServer::new();
    let lost = "  groups that lose their majority for good: g1, g5; \
                `longshore recover apply` restarts them from the remaining copies\n\
                \x20 groups that are unavailable until unreachable nodes return: g7\n\
                \x20 2 sub-operations open on the node will fail\n";
    site.run(&["node", "rm", "beta", "--force"]).fails(
        Exit::Usage,
        "standard input is not a terminal",
        "--yes",
    );
    let ask = |answer| {
        let args = ["node", "rm", "beta", "--force"];
        site.run_with(&args, |terminal| terminal.stdin_is_terminal = true, answer)
    };
    let refused = ask("n\n");
    assert_eq!(refused.exit, Exit::Failed);
    let question =
        format!("  the node is not known to be dead\n{lost}Remove node beta from the fleet for good? [y/N] ");
    assert!(refused.stderr.starts_with(&question), "{}", refused.stderr);
    assert!(!site.fleet.calls().iter().any(|call| call.starts_with("remove_node")));
    let removed = ask("y\n");
    assert_eq!(removed.ok(), format!("n2 (beta) was removed\n{lost}"));
    let removed = site.run(&["node", "rm", "gamma", "--force", "--yes"]);
    let lost = "  down for good without a failover, with their volumes: db (volume \"data\")\n";
    assert_eq!(removed.ok(), format!("n3 (gamma) was removed\n{lost}"));
    assert!(site.fleet.calls().contains(&"remove_node gamma by force".to_owned()));
}

#[test]
fn leave_passes_its_deadline_and_reports_open_work() {
    let site = TestServer::new();
    assert_eq!(site.run(&["leave"]).ok(), "alpha has left the fleet; beta leads now\n");
    let open = |id: &str| {
        let mut view: OperationView = operation(id, OperationState::Running);
        view.sub_operations[0].state = SubOperationState::Running;
        view
    };
    site.fleet.publish(&open("op-1-2-0"));
    let left = site.run(&["leave", "--deadline", "10m"]);
    assert_eq!(left.ok(), "alpha has left the fleet; beta leads now\n");
    assert_eq!(
        left.stderr,
        "warning: 1 sub-operation was still open on the node, and fails: op-1-2-0 (pull docker.io/library/nginx:1.27, \
         running)\n"
    );
    let leaves = || Vec::from_iter(site.fleet.calls().into_iter().filter(|call| call.starts_with("leave")));
    assert_eq!(leaves(), ["leave 60000", "leave 600000"]);
    let forced = site.run(&["leave", "--force"]);
    assert_eq!(leaves()[2], "leave 60000 by force");
    let lost = "warning: down for good, their volumes stay on this host: db (volume \"data\")\n";
    assert!(forced.stderr.ends_with(lost), "{}", forced.stderr);
}

/// Waits for a condition that another thread brings about.
fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let since = Instant::now();
    while !is_so() {
        assert!(since.elapsed() < Duration::from_secs(30), "{what}: not within 30 s");
        std::thread::yield_now();
    }
}
