//! Containers and runs on real engines: their life cycle, hosts that die and return, and mistakes
//! of users.

use std::time::Duration;

use hyper::Method;
use longshore_client::api::types::{CopyStateView, NodeState, OperationState, OperationView, RunView};
use longshore_tests::cli::CommandOutput;
use longshore_tests::http::Http;
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::{PULL_TIMEOUT, Testbed};
use longshore_tests::tools::{Tool, have};
use longshore_tests::wait::pause;
use longshore_tests::{Stopwatch, eventually, eventually_value, machine, measuring};

/// Time limit from the death of a host until its copy runs elsewhere: failure detection, a grace
/// period of two seconds, and the start of the container.
const REPLACED_WITHIN: Duration = Duration::from_secs(5);
/// Time limit of waits without a performance target.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A command that prints `tick` every 0.2 s until it receives SIGTERM.
const TICK: [&str; 3] = ["sh", "-c", "trap 'exit 0' TERM; while true; do echo tick; sleep 0.2; done"];

/// A container as its engine reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct EngineContainer {
    name: String,
    id: String,
    running: bool,
}

/// All containers of an engine, or none if it does not answer.
fn engine_containers(testbed: &Testbed, engine: usize) -> Vec<EngineContainer> {
    let Ok(reply) =
        Http::unix(testbed.hosts.socket(engine)).send(Method::GET, "/containers/json?all=1", &[], None)
    else {
        return Vec::new();
    };
    let listed: serde_json::Value = serde_json::from_slice(&reply.body).expect("JSON");
    let text = |value: &serde_json::Value| value.as_str().expect("a JSON string").to_owned();
    let containers = listed.as_array().expect("a list").iter().map(|container| EngineContainer {
        name: text(&container["Names"][0]).trim_start_matches('/').to_owned(),
        id: text(&container["Id"]),
        running: container["State"] == "running",
    });
    let mut containers: Vec<EngineContainer> = containers.collect();
    containers.sort_by(|a, b| a.name.cmp(&b.name));
    containers
}

fn running(testbed: &Testbed, engine: usize) -> usize {
    engine_containers(testbed, engine).iter().filter(|container| container.running).count()
}

/// Sends a request directly to an engine, bypassing the fleet.
fn request_engine(testbed: &Testbed, engine: usize, method: Method, path: &str) {
    let reply =
        Http::unix(testbed.hosts.socket(engine)).send(method, path, &[], None).expect("the engine answers");
    assert!(reply.status.is_success(), "{path}: {}", reply.text());
}

fn json<T: serde::de::DeserializeOwned>(testbed: &Testbed, peer: usize, args: &[&str]) -> T {
    let ended = testbed.fleet.peers[peer].cli(args.iter().copied()).run();
    serde_json::from_str(ended.ok()).unwrap_or_else(|error| panic!("{error}\n{ended}"))
}

fn runs(testbed: &Testbed, peer: usize) -> Vec<RunView> {
    json(testbed, peer, &["op", "runs", "--format", "json"])
}

/// Runs `longshore run` with these flags, the small image and [`TICK`].
fn run(testbed: &Testbed, peer: usize, flags: &[&str]) -> OperationView {
    let image = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let args = ["op", "run", "--format", "json"].iter().chain(flags).copied();
    let args: Vec<&str> = args.chain([image.as_str()]).chain(TICK).collect();
    json(testbed, peer, &args)
}

/// Asserts the exit code, and that the output contains `what`. Errors of sub-operations are on
/// standard output if that is not a terminal.
#[track_caller]
fn assert_output(ended: &CommandOutput, code: i32, what: &str) {
    let output = format!("{}{}", ended.stdout, ended.stderr);
    assert!(ended.code == code && output.contains(what), "expected exit code {code} and {what:?}\n{ended}");
}

#[test]
fn containers_can_be_managed_from_every_node() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(3, "contain", UNLIMITED);
    let cli = |peer: usize, args: &[&str]| testbed.fleet.peers[peer].cli(args.iter().copied()).run();
    let view =
        run(&testbed, 0, &["--name", "web", "--replicas", "3", "--env", "WHO=me", "--memory", "32MiB"]);
    assert_eq!((view.state, view.containers.len()), (OperationState::Succeeded, 3), "{view:?}");
    for number in 0..3 {
        let on: Vec<EngineContainer> = engine_containers(&testbed, number);
        assert!(on.len() == 1 && on[0].running, "expected one running copy on each host: {on:?}");
        let sub = view.sub_operations.iter().find(|sub| sub.result.as_ref() == Some(&on[0].id));
        assert!(sub.is_some_and(|sub| sub.subject == on[0].name && sub.why.is_some()), "{view:?}");
    }
    let listed = cli(2, &["op", "ps"]);
    for name in ["web.1", "web.2", "web.3", "running", &view.id] {
        assert!(listed.ok().contains(name), "{name}\n{listed}");
    }

    // Logs can be read from any node. Those of a single container are unchanged; those of several
    // have the container's name in front of each line.
    eventually("ticks of all three", TIMEOUT, || {
        let logs = cli(1, &["op", "logs", "web", "--tail", "2"]);
        (1..=3).all(|n| logs.ok().lines().filter(|line| line.starts_with(&format!("web.{n}@"))).count() == 2)
    });
    assert_eq!(cli(1, &["op", "logs", "web.2", "--tail", "1"]).ok(), "tick\n");
    let follow = testbed.fleet.peers[0].cli(["op", "logs", "-f", "web"]).start();
    eventually("more ticks of all three from `op logs -f`", TIMEOUT, || {
        (1..=3).all(|n| {
            follow.stdout().lines().filter(|line| line.starts_with(&format!("web.{n}@"))).count() > 5
        })
    });
    follow.signal(rustix::process::Signal::INT);
    assert_eq!(follow.wait(TIMEOUT).code, 130);

    // Commands can be run in containers from any node.
    for (peer, copy) in [(0, "web.1"), (1, "web.1"), (2, "web.3")] {
        let ran = cli(peer, &["op", "exec", copy, "--", "sh", "-c", "echo $WHO; echo uh >&2; exit 7"]);
        assert_eq!((ran.code, ran.stdout.as_str(), ran.stderr.as_str()), (7, "me\n", "uh\n"), "{ran}");
    }
    let script = "printf 'true\\n' > /script; chmod +x /script";
    cli(0, &["op", "exec", "web.1", "--", "sh", "-c", script]).ok();
    // The kernel's error inside the container is reported.
    let ran = cli(0, &["op", "exec", "web.1", "/script"]);
    assert!(ran.code == 1 && ran.stderr.contains("/script: exec format error"), "{ran}");
    cli(0, &["op", "exec", "web", "true"]).fails(
        1,
        &["matches several containers", "web.3"],
        &["name of one container"],
    );
    cli(0, &["op", "exec", "nobody", "true"]).fails(
        1,
        &["there is no container \"nobody\""],
        &["longshore ps"],
    );

    // A container cannot take the name of an existing one.
    let again = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let taken =
        cli(1, &["op", "run", "--name", "web.1", "--on", &view.sub_operations[0].node, &again, "true"]);
    assert_output(&taken, 1, "already has the name web.1");

    // Containers can be stopped, started and removed.
    assert_output(&cli(2, &["op", "rm", "web.2"]), 1, "running");
    cli(2, &["op", "stop", "web"]).ok();
    assert_eq!((0..3).map(|number| running(&testbed, number)).sum::<usize>(), 0);
    cli(0, &["op", "exec", "web.1", "true"]).fails(1, &["web.1 is not running"], &["longshore logs"]);
    assert!(!cli(0, &["op", "ps"]).ok().contains("web"), "`op ps` must list only running containers");
    assert!(cli(0, &["op", "ps", "--all"]).ok().contains("exited"));
    cli(0, &["op", "start", "web.2"]).ok();
    assert_eq!((0..3).map(|number| running(&testbed, number)).sum::<usize>(), 1);
    let removed = cli(1, &["op", "rm", "--force", "web", "--format", "json"]);
    let removed: OperationView = serde_json::from_str(removed.ok()).expect("an operation");
    assert_eq!(removed.sub_operations.len(), 3, "{removed:?}");
    assert!((0..3).all(|number| engine_containers(&testbed, number).is_empty()));
    cli(0, &["op", "exec", "web.1", "true"]).fails(1, &["there is no container"], &[]);
    cli(0, &["op", "cancel", &view.id]).fails(1, &["has already ended"], &[]);

    // Errors report their cause.
    let run_small = |flags: &[&str], command: &[&str]| {
        let args: Vec<&str> = [&["op", "run"], flags, &[again.as_str()], command].concat();
        cli(0, &args)
    };
    assert_output(&run_small(&["--on", "p2"], &["no-such-program"]), 1, "no-such-program");
    assert_output(&run_small(&["--network", "no-such-net", "--on", "p1"], &["true"]), 1, "no-such-net");
    run_small(&["--label", "gpu"], &["true"]).fails(
        1,
        &["no node of the fleet has the label gpu"],
        &["node update"],
    );
    run_small(&["-v", "./here:/there"], &["true"]).fails(2, &["is not a volume"], &[]);
    let missing = testbed.registry.image(&testbed.hosts.missing_image()).to_string();
    assert_output(&cli(0, &["op", "run", "--on", "p3", &missing]), 1, "not found");
    assert!(
        (0..3).all(|number| engine_containers(&testbed, number).is_empty()),
        "a container that could not start was not removed"
    );
}

#[test]
fn a_run_is_kept_up_when_hosts_die_and_return() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = measuring::lock_machine();
    let mut testbed = Testbed::of(3, "keep", UNLIMITED);
    // All engines have the image, so the measured time does not include a pull.
    let image = testbed.registry.image(testbed.hosts.small_image()).clone();
    testbed.cli_pull(0, &[], &[&image]).ok();
    let view = run(&testbed, 0, &["--name", "web", "--replicas", "3", "--restart-on-failure"]);
    assert!((0..3).all(|number| running(&testbed, number) == 1), "{view:?}");

    // The fleet replaces a container that was removed by hand, and restarts one that was killed by
    // hand.
    let first = engine_containers(&testbed, 0).remove(0);
    request_engine(&testbed, 0, Method::DELETE, &format!("/containers/{}?force=1", first.id));
    eventually("the container that was removed by hand to be replaced", TIMEOUT, || {
        (0..3).map(|number| running(&testbed, number)).sum::<usize>() == 3
    });
    let second = engine_containers(&testbed, 1).remove(0);
    request_engine(&testbed, 1, Method::POST, &format!("/containers/{}/kill", second.id));
    eventually("the container that was killed by hand to run again", TIMEOUT, || {
        engine_containers(&testbed, 1).iter().any(|container| container.running && container.id == second.id)
    });
    testbed.fleet.peers[0].cli(["op", "rm", "--force", "web.2"]).run().fails(
        1,
        &["web.2 is a copy of run", "keeps up"],
        &["longshore rm"],
    );

    // Copies of a node that stops cleanly are not moved, because the node will probably return
    // soon.
    let stopped = testbed.fleet.follower();
    // An engine's list may show the killed container as running before it shows it as stopped.
    let before = eventually_value("all containers to run", TIMEOUT, || {
        let now: Vec<EngineContainer> =
            (0..3).flat_map(|number| engine_containers(&testbed, number)).collect();
        if now.iter().all(|it| it.running) { Ok(now) } else { Err(format!("{now:?}")) }
    });
    assert_eq!(testbed.fleet.peers[stopped].terminate(TIMEOUT), 0);
    let name = testbed.fleet.peers[stopped].name().to_owned();
    let watcher = (0..3).find(|number| *number != stopped).expect("there are three");
    testbed.fleet.wait_node_state(watcher, &name, NodeState::Suspect, TIMEOUT);
    // Waits longer than the fleet takes to replace the copy of a dead host.
    pause(REPLACED_WITHIN);
    testbed.fleet.peers[stopped].restart();
    testbed.fleet.wait_settled();
    // Engines may report the state of a container a moment late.
    eventually_value("all containers to be as before", TIMEOUT, || {
        let now: Vec<EngineContainer> =
            (0..3).flat_map(|number| engine_containers(&testbed, number)).collect();
        if now == before { Ok(()) } else { Err(format!("{now:?}")) }
    });

    // A host dies, with its node and its engine.
    let dead = testbed.fleet.follower();
    let others: Vec<usize> = (0..3).filter(|number| *number != dead).collect();
    testbed.fleet.peers[dead].kill9();
    testbed.hosts.kill(dead).expect("the engine is killed");
    let watch = Stopwatch::start();
    eventually("the third copy to run elsewhere", TIMEOUT, || {
        others.iter().map(|number| running(&testbed, *number)).sum::<usize>() == 3
    });
    let took = watch.elapsed();
    println!("the copy of the dead host ran elsewhere after {} ms", took.as_millis());
    measuring::assert_within(took, REPLACED_WITHIN);
    let name = testbed.fleet.peers[dead].name().to_owned();
    eventually_value("the fleet to report all copies as running", TIMEOUT, || {
        let now = runs(&testbed, others[0]);
        let all_up = now[0].copies.iter().all(|copy| copy.node != name && copy.state == CopyStateView::Up);
        if all_up { Ok(()) } else { Err(format!("{now:?}")) }
    });

    // When the host returns, its old copy is removed, so that there are three copies and not four.
    testbed.hosts.restart(dead).expect("the engine starts");
    testbed.fleet.peers[dead].restart();
    eventually("the copy that was replaced to be removed", TIMEOUT, || {
        testbed.fleet.peers[dead].is_running() && engine_containers(&testbed, dead).is_empty()
    });
    assert_eq!(others.iter().map(|number| running(&testbed, *number)).sum::<usize>(), 3);

    // A run can be stopped, started again and removed.
    let cli = |peer: usize, args: &[&str]| testbed.fleet.peers[peer].cli(args.iter().copied()).run();
    let all = || (0..3).map(|number| running(&testbed, number)).sum::<usize>();
    cli(others[0], &["op", "stop", "web"]).ok();
    eventually("all copies to be stopped", TIMEOUT, || all() == 0);
    cli(others[0], &["op", "start", "web"]).ok();
    eventually("all copies to run again", TIMEOUT, || all() == 3);
    eventually("no other container to be left", TIMEOUT, || {
        (0..3).map(|n| engine_containers(&testbed, n).len()).sum::<usize>() == 3
    });
    cli(0, &["op", "rm", "web"]).fails(1, &["web is a service"], &["--force"]);
    cli(0, &["op", "rm", "--force", "web"]).ok();
    eventually("all copies to be gone", TIMEOUT, || {
        (0..3).all(|number| engine_containers(&testbed, number).is_empty())
    });
    assert!(runs(&testbed, 1).is_empty());
}

#[test]
fn a_node_with_a_new_data_folder_removes_the_old_copies_on_its_host() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut testbed = Testbed::of(3, "emptied", UNLIMITED);
    run(&testbed, 0, &["--name", "web", "--replicas", "3", "--restart-on-failure"]);
    let dead = testbed.fleet.follower();
    let others: Vec<usize> = (0..3).filter(|number| *number != dead).collect();
    // The node dies, but its engine keeps running, with the copy.
    testbed.fleet.peers[dead].kill9();
    eventually("the third copy to run elsewhere", TIMEOUT, || {
        others.iter().map(|number| running(&testbed, *number)).sum::<usize>() == 3
    });
    assert_eq!(running(&testbed, dead), 1, "the copy keeps running on the dead node's engine");

    let mut spec = testbed.fleet.peers[dead].spec.clone();
    let old = std::mem::replace(&mut spec.name, "new-name".to_owned());
    std::fs::remove_dir_all(&spec.data_dir).expect("the state directory exists");
    testbed.fleet.join(spec);
    eventually("the old copy to be removed", TIMEOUT, || engine_containers(&testbed, dead).is_empty());
    assert_eq!(others.iter().map(|number| running(&testbed, *number)).sum::<usize>(), 3);
    // The copy can be gone before the 10 s in which a silent node is only suspected.
    testbed.fleet.wait_node_state(others[0], &old, NodeState::Failed, TIMEOUT);
    testbed.fleet.wait_node_state(others[0], "new-name", NodeState::Alive, TIMEOUT);
}

#[test]
fn a_run_that_succeeds_is_completed_and_one_that_fails_is_restarted() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(1, "ends", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let kept = |name: &str, script: &str| {
        let args = ["op", "run", "--name", name, "--restart-on-failure", &image, "sh", "-c", script];
        testbed.fleet.peers[0].cli(args).run().ok();
    };
    kept("job", "exit 0");
    kept("flaky", "echo attempt; exit 3");
    let state = |name: &str| {
        let runs = runs(&testbed, 0);
        runs.iter().find(|run| run.name.as_deref() == Some(name)).expect("the run is listed").copies[0].state
    };
    eventually("the job to be completed", TIMEOUT, || state("job") == CopyStateView::Completed);
    eventually_value("the failing run to be restarted", TIMEOUT, || {
        let logs = testbed.fleet.peers[0].cli(["op", "logs", "flaky"]).run();
        let attempts = logs.ok().lines().count();
        if attempts >= 3 { Ok(()) } else { Err(format!("{attempts} attempts")) }
    });
    assert_eq!(state("flaky"), CopyStateView::Up);
    for name in ["job", "flaky"] {
        testbed.fleet.peers[0].cli(["op", "rm", "--force", name]).run().ok();
    }
    eventually("both containers to be removed", TIMEOUT, || engine_containers(&testbed, 0).is_empty());
}

#[test]
fn an_operation_of_a_dead_host_moves_to_another() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = measuring::lock_machine();
    let mut testbed = Testbed::of(3, "moves", 1 << 20);
    let image = testbed.registry.image(testbed.hosts.large_image()).to_string();
    let dead = testbed.fleet.follower();
    let asked = (0..3).find(|number| *number != dead).expect("there are three");
    // Two of the three nodes pull the image, which takes about eight seconds. One of them will die.
    let label = |peer: usize| {
        let name = testbed.fleet.peers[peer].name().to_owned();
        testbed.fleet.peers[asked].cli(["node", "update", &name, "--label-add", "pulls=yes"]).run().ok();
    };
    label(dead);
    label(asked);
    let args = ["op", "pull", &image, "--label", "pulls", "--replicas", "2", "--detach"];
    let id = testbed.fleet.peers[asked].cli(args).run().ok().trim().to_owned();
    eventually("both nodes to pull", PULL_TIMEOUT, || {
        let view = testbed.fleet.peers[asked].http().operation(&id).expect("the operation");
        view.sub_operations.iter().all(|sub| sub.current_bytes > 0)
    });
    let third = (0..3).find(|number| *number != dead && *number != asked).expect("there are three");
    label(third);
    testbed.fleet.peers[dead].kill9();
    testbed.hosts.kill(dead).expect("the engine is killed");
    let watch = Stopwatch::start();
    let name = testbed.fleet.peers[third].name().to_owned();
    let moved = eventually_value("the sub-operation to move to the third host", TIMEOUT, || {
        let view = testbed.fleet.peers[asked].http().operation(&id).map_err(|error| error.to_string())?;
        let taken = view.sub_operations.iter().find(|sub| sub.node == name && sub.attempts > 0).cloned();
        taken.ok_or_else(|| format!("{:?}", view.sub_operations))
    });
    let took = watch.elapsed();
    println!("the sub-operation of the dead host was started elsewhere after {} ms", took.as_millis());
    // The host is suspected after 0.4 s, its work moves after another 2 s, and the rest is for a
    // busy machine.
    measuring::assert_within(took, Duration::from_millis(3_500));
    assert!(
        moved.why.is_some_and(|why| why.contains("moved from")),
        "the sub-operation does not name the host that it came from"
    );
    testbed.registry.set_rate(UNLIMITED);
    let view = testbed.wait_ended(asked, &id);
    assert_eq!(view.state, OperationState::Succeeded, "{view:?}");
}
