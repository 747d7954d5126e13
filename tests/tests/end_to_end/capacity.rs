//! Nodes tell each other their load and free resources, and placement uses these values.

use std::time::Duration;

use longshore_client::api::types::{
    Action, EngineView, LoadView, NodeState, OperationRequest, OperationView, Strategy,
};
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::{PULL_TIMEOUT, Testbed};
use longshore_tests::tools::{Tool, have};
use longshore_tests::{Fleet, Peer, eventually, eventually_value, machine, measuring};

/// Nodes send their load when they start, when they see another node for the first time, and every
/// ten seconds.
const KNOWN_WITHIN: Duration = Duration::from_secs(10);
/// A rate at which a pull of the large image takes long enough to be seen in the reported load.
const SLOW_BYTES_PER_SECOND: u64 = 1 << 20;

fn load(peer: &Peer, node: &str) -> Option<LoadView> {
    peer.http().node(node).expect("a node").load
}

/// Waits until every node knows the load of all nodes.
fn wait_loads_known(peers: &[Peer]) {
    eventually("all nodes to know each other's load", measuring::limit(KNOWN_WITHIN), || {
        peers.iter().all(|peer| {
            let nodes = peer.http().nodes().expect("nodes").nodes;
            nodes.len() == peers.len() && nodes.iter().all(|node| node.load.is_some())
        })
    });
}

#[test]
fn nodes_know_the_load_of_all_nodes() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(3, "busy");
    wait_loads_known(&fleet.peers);
    for node in ["p1", "p2", "p3"] {
        let reported = load(&fleet.peers[0], node).expect("the load is known");
        assert!(reported.cpu_busy_percent <= 100, "{reported:?}");
        assert!(
            reported.memory_free_bytes > 0 && reported.memory_free_bytes <= reported.memory_bytes,
            "{reported:?}"
        );
        assert!(
            reported.disk_free_bytes > 0 && reported.disk_free_bytes <= reported.disk_bytes,
            "{reported:?}"
        );
        assert_eq!(
            (reported.running, reported.engine_ms),
            (0, None),
            "a node without an engine: {reported:?}"
        );
    }
    let listed = fleet.peers[1].cli(["node", "ls"]).run();
    let mut lines = listed.ok().lines();
    let head: Vec<&str> = lines.next().expect("a header line").split_whitespace().collect();
    assert!(["CPU", "MEM", "DISK"].iter().all(|column| head.contains(column)), "{listed}");
    assert!(lines.all(|line| line.matches('%').count() == 3), "{listed}");
    let inspected = fleet.peers[1].cli(["node", "inspect", "p3"]).run();
    for part in ["of the processors busy", "of memory free", "of disk free"] {
        assert!(inspected.ok().contains(part), "{inspected}");
    }

    // Nodes repeat their reports. The load of a node that has been silent for 30 s is unknown.
    let age = |fleet: &Fleet| load(&fleet.peers[0], "p3").map(|reported| reported.age_ms);
    eventually("p3 to report its load again", measuring::limit(2 * KNOWN_WITHIN), || {
        age(&fleet).is_some_and(|age| age < 2_000)
    });
    fleet.peers[2].kill9();
    eventually("the load of p3 to become unknown", Duration::from_secs(60), || age(&fleet).is_none());
    let listed = fleet.peers[0].cli(["node", "ls"]).run();
    let dead = listed.ok().lines().find(|line| line.contains("p3")).expect("a line for p3");
    assert!(dead.contains("failed") && !dead.contains('%'), "{listed}");
}

#[test]
fn work_is_placed_by_resources_capabilities_images_and_zones() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::with(3, "capacity", SLOW_BYTES_PER_SECOND, |spec| {
        let zone = if spec.name == "p1" { "north" } else { "south" };
        spec.with(["--zone", zone])
    });
    wait_loads_known(&testbed.fleet.peers);
    let small = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let pull = |args: &[&str]| {
        let args = [&["op", "pull", &small, "--format", "json"], args].concat();
        testbed.fleet.peers[1].cli(args).run()
    };
    let pulled = |args: &[&str]| -> OperationView {
        let ended = pull(args);
        serde_json::from_str(ended.ok()).unwrap_or_else(|error| panic!("{error}\n{ended}"))
    };
    let placed = |args: &[&str]| -> Vec<(String, String)> {
        let subs = pulled(args).sub_operations;
        subs.into_iter().map(|sub| (sub.node, sub.why.unwrap_or_default())).collect()
    };

    // If no node meets a requirement, the error lists what the nodes have.
    let too_large = pull(&["--min-storage", "1PiB"]);
    too_large.fails(
        1,
        &["no node can do this", "p1 has", "p3 has", "MiB of its disk free"],
        &["require less"],
    );
    let unknown = pull(&["--capability", "no-such"]);
    unknown.fails(1, &["capability \"no-such\"", "there are arch:"], &["longshore node inspect"]);
    let nowhere = pull(&["--prefer-zone", "west", "--replicas", "1"]);
    nowhere.fails(1, &["no node of the fleet is in zone \"west\"", "north, south"], &[]);
    pull(&["--prefer-zone", "north"]).fails(2, &["preferred zone has no effect"], &["--replicas"]);
    pull(&["--capability", "gpu", "--on", "p1"]).fails(2, &["cannot be used with"], &[]);
    let inspected = testbed.fleet.peers[1].cli(["node", "inspect", "p1"]).run();
    for part in ["arch:", "os:linux", "runtime:runc", "storage-driver:", "the engine answers in"] {
        assert!(inspected.ok().contains(part), "no {part:?}\n{inspected}");
    }

    // Placement prefers a node that has the image, once that node has reported it.
    pulled(&["--on", "p3"]);
    eventually("p3 to report the image", PULL_TIMEOUT, || {
        load(&testbed.fleet.peers[1], "p3").is_some_and(|reported| reported.images == Some(1))
    });
    for how in
        [&["--strategy", "distributed"][..], &["--replicas", "1"], &["--strategy", "local", "--min-cpu", "1"]]
    {
        let [(node, why)] = &placed(how)[..] else { panic!("expected one node: {how:?}") };
        assert!(
            node == "p3" && why.contains("has the image") && why.contains("% free"),
            "{how:?}: {node} {why}"
        );
    }
    let listed = testbed.fleet.peers[0].cli(["op", "ls", "--limit", "1", "-q"]).run();
    let shown = testbed.fleet.peers[0].cli(["op", "inspect", listed.ok().trim()]).run();
    assert!(shown.ok().contains("has the image"), "{shown}");
    // A preferred zone outweighs the image, but does not exclude other nodes.
    let all = ["--capability", "os:linux", "--min-storage", "1MiB", "--prefer-zone", "north"];
    let [(node, why)] = &placed(&[&all[..], &["--strategy", "local"]].concat())[..] else {
        panic!("expected one node")
    };
    assert!(node == "p1" && why.contains("preferred zone north"), "{node} {why}");
    assert_eq!(placed(&[&all[..], &["--replicas", "3"]].concat()).len(), 3);

    // Nodes report running work.
    let large = testbed.registry.image(testbed.hosts.large_image());
    let idle = load(&testbed.fleet.peers[0], "p1").expect("the load is known");
    assert_eq!(idle.running, 0, "{idle:?}");
    let view = testbed.pull(0, &[&large], Strategy::Local);
    let wait_running =
        |running: u32| {
            eventually_value(&format!("p3 to see {running} running operations on p1"), PULL_TIMEOUT, || {
                match load(&testbed.fleet.peers[2], "p1") {
                    Some(reported) if reported.running == running => Ok(reported),
                    reported => Err(format!("{reported:?}")),
                }
            })
        };
    assert!(wait_running(1).engine_ms.is_some());
    let shown = testbed.fleet.peers[1].cli(["node", "inspect", "p1"]).run();
    assert!(shown.ok().contains("1 sub-operation running"), "{shown}");
    testbed.registry.set_rate(UNLIMITED);
    testbed.wait_ended(0, &view.id);
    wait_running(0);
}

/// Time limit until a restarted node knows the load of the others. These send it with their next
/// message, which comes within two seconds.
const KNOWN_AFTER_RESTART_WITHIN: Duration = Duration::from_secs(6);

#[test]
fn a_restarted_node_learns_the_load_of_the_others_soon() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(3, "restarted");
    wait_loads_known(&fleet.peers);
    for _ in 0..3 {
        fleet.peers[2].kill9();
        fleet.peers[2].restart();
        let restarted = &fleet.peers[2];
        eventually(
            "the restarted node to know the load of the others",
            measuring::limit(KNOWN_AFTER_RESTART_WITHIN),
            || load(restarted, "p1").is_some() && load(restarted, "p2").is_some(),
        );
    }
}

/// Kills the engines of these nodes and waits until all nodes know that.
fn kill_engines(testbed: &Testbed, engines: &[usize]) {
    for engine in engines {
        testbed.hosts.kill(*engine).expect("the engine is killed");
    }
    wait_engines(testbed, engines, false);
}

fn wait_engines(testbed: &Testbed, engines: &[usize], ready: bool) {
    eventually("all nodes to report the state of the engines", PULL_TIMEOUT, || {
        testbed.fleet.running().all(|peer| {
            let nodes = peer.http().nodes().expect("nodes").nodes;
            engines.iter().all(|engine| {
                let name = format!("p{}", engine + 1);
                let node = nodes.iter().find(|node| node.name == name).expect("the node is listed");
                matches!(node.engine, EngineView::Ready { .. }) == ready
            })
        })
    });
}

#[test]
fn errors_and_notes_name_nodes_that_cannot_take_work() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut testbed = Testbed::of(3, "untold", UNLIMITED);
    wait_loads_known(&testbed.fleet.peers);
    let small = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let pull = |testbed: &Testbed, peer: usize, args: &[&str]| {
        let args = [&["op", "pull", &small, "--detach", "--format", "json"], args].concat();
        testbed.fleet.peers[peer].cli(args).run()
    };
    let placed = |testbed: &Testbed, peer: usize, args: &[&str]| -> (Vec<String>, Vec<String>) {
        let ended = pull(testbed, peer, args);
        let view: OperationView =
            serde_json::from_str(ended.ok()).unwrap_or_else(|error| panic!("{error}\n{ended}"));
        let notes = ended.stderr.lines().filter(|line| line.starts_with("note: ")).count();
        assert_eq!(notes, view.left_out.len(), "{ended}");
        let left_out = view.left_out.iter().map(|node| format!("{} {}", node.node, node.why)).collect();
        (view.sub_operations.into_iter().map(|sub| sub.node).collect(), left_out)
    };
    let names = |of: &[&str]| -> Vec<String> { of.iter().map(|name| (*name).to_owned()).collect() };
    let linux = ["--capability", "os:linux"];

    // The capabilities of a dead engine stay known. Work for all nodes includes it, and waits for
    // it.
    kill_engines(&testbed, &[2]);
    assert_eq!(placed(&testbed, 1, &linux), (names(&["p1", "p2", "p3"]), Vec::new()));
    let three = pull(&testbed, 1, &[&linux[..], &["--replicas", "3"]].concat());
    three.fails(
        1,
        &["3 nodes are asked for, and 2 can do this: p3 has a Docker engine that does not answer"],
        &["try again in a moment"],
    );
    kill_engines(&testbed, &[0, 1]);
    let no_engine = pull(&testbed, 1, &[&linux[..], &["--replicas", "1"]].concat());
    no_engine.fails(
        1,
        &["no node can do this: p1 has a Docker engine that does not answer"],
        &["in a moment"],
    );
    let unknown = pull(&testbed, 1, &["--capability", "gpu", "--replicas", "1"]);
    unknown.fails(1, &["no node of the fleet has the capability \"gpu\"", "os:linux"], &[]);
    (0..3).for_each(|engine| testbed.hosts.restart(engine).expect("the engine starts"));
    wait_engines(&testbed, &[0, 1, 2], true);

    // A dead node is left out, and the command prints a note.
    testbed.fleet.peers[2].kill9();
    testbed.fleet.wait_node_state(0, "p3", NodeState::Failed, PULL_TIMEOUT);
    assert_eq!(placed(&testbed, 0, &linux), (names(&["p1", "p2"]), names(&["p3 is dead"])));
    let listed = testbed.fleet.peers[0].cli(["op", "ls", "--limit", "1", "-q"]).run();
    let shown = testbed.fleet.peers[1].cli(["op", "inspect", listed.ok().trim()]).run();
    assert!(
        shown.ok().lines().any(|line| line.contains("left out") && line.contains("p3 is dead")),
        "{shown}"
    );
    testbed.fleet.peers[2].restart();
    testbed.fleet.wait_node_state(0, "p3", NodeState::Alive, PULL_TIMEOUT);

    // A node that has just started waits until it knows the resources of the others.
    testbed.fleet.peers[0].kill9();
    testbed.fleet.peers[0].restart();
    assert_eq!(placed(&testbed, 0, &["--min-storage", "1MiB"]), (names(&["p1", "p2", "p3"]), Vec::new()));
}

/// Number of concurrent submissions, and the minimum that each of three nodes must get. The shares
/// differ, because the nodes are not equally busy.
const SUBMISSIONS: usize = 48;
const SHARE_MIN: usize = 8;

#[test]
fn concurrent_submissions_are_spread_over_the_nodes() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(3, "herd", UNLIMITED);
    wait_loads_known(&testbed.fleet.peers);
    // The image does not exist. The test only looks at where the pulls were placed.
    let action = Action::Pull { images: vec![testbed.hosts.missing_image().to_string()] };
    let request = OperationRequest::new(action, Strategy::Distributed);
    let http = testbed.fleet.peers[0].http();
    let nodes: Vec<String> = std::thread::scope(|scope| {
        let submit =
            || http.submit(&request, None).expect("the operation is accepted").sub_operations.remove(0).node;
        let all: Vec<_> = (0..SUBMISSIONS).map(|_| scope.spawn(submit)).collect();
        all.into_iter().map(|one| one.join().expect("the thread did not panic")).collect()
    });
    for node in ["p1", "p2", "p3"] {
        let count = nodes.iter().filter(|chosen| *chosen == node).count();
        assert!(count >= SHARE_MIN, "{node} got {count} of {SUBMISSIONS}: {nodes:?}");
    }
}
