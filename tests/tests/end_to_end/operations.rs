//! Operations on real engines: pull, push, tag, placement, cancellation, retry, and registry
//! credentials.

use std::time::Duration;

use longshore_client::api::types::{OperationState, OperationView, Strategy, SubOperationState};
use longshore_model::image::ImageReference;
use longshore_tests::cli::CommandOutput;
use longshore_tests::guarded_registry::GuardedRegistry;
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::{PULL_TIMEOUT, Testbed};
use longshore_tests::tools::{Tool, have};
use longshore_tests::{Stopwatch, eventually, machine, measuring};

/// A rate at which a pull of the large image takes about ten seconds.
const SLOW_BYTES_PER_SECOND: u64 = 1 << 20;
/// Time limit of a cancellation. It is shorter than the five seconds after which a node would
/// notice by itself, when it renews its lease: nodes must be notified.
const CANCELLED_WITHIN: Duration = Duration::from_secs(4);

/// Runs a command and parses the operation that it prints as JSON.
fn json(testbed: &Testbed, peer: usize, args: &[&str]) -> OperationView {
    let ended = testbed.fleet.peers[peer].cli(args.iter().copied().chain(["--format", "json"])).run();
    serde_json::from_str(ended.ok()).unwrap_or_else(|error| panic!("{error}\n{ended}"))
}

fn nodes(view: &OperationView) -> Vec<&str> {
    view.sub_operations.iter().map(|sub| sub.node.as_str()).collect()
}

#[test]
fn a_pull_on_all_nodes_ends_without_a_dead_one() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut testbed = Testbed::of(3, "gone", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let dead = testbed.fleet.follower();
    testbed.fleet.peers[dead].kill9();
    let client = &testbed.fleet.peers[(dead + 1) % 3];
    let pull = client.cli(["op", "pull", &image, "--strategy", "replicated"]).start().wait(PULL_TIMEOUT);
    assert!(pull.code == 5 && format!("{pull}").contains("its node does not respond"), "{pull}");
}

#[test]
fn a_cancelled_pull_stops_on_every_engine_and_can_be_retried() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(3, "cancel", SLOW_BYTES_PER_SECOND);
    let image = testbed.registry.image(testbed.hosts.large_image());
    let submitted = testbed.pull(0, &[&image], Strategy::Replicated);
    eventually("one engine to pull for all", PULL_TIMEOUT, || {
        testbed.proxies.iter().any(|proxy| proxy.total_pulls().active == 1)
    });

    let refused = testbed.fleet.peers[1].cli(["op", "retry", &submitted.id]).run();
    refused.fails(1, &["has not ended"], &["longshore op wait"]);
    let watch = Stopwatch::start();
    let cancelled = testbed.fleet.peers[1].cli(["op", "cancel", &submitted.id]).run();
    assert!(cancelled.ok().contains("cancelled: 0 of 3 done, 3 cancelled"), "{cancelled}");
    eventually("all engines to stop pulling", PULL_TIMEOUT, || {
        testbed.proxies.iter().all(|proxy| proxy.total_pulls().active == 0)
    });
    let took = watch.elapsed();
    println!("cancelled on three engines after {} ms", took.as_millis());
    measuring::assert_within(took, CANCELLED_WITHIN);
    testbed.fleet.peers[2].cli(["op", "cancel", &submitted.id]).run().ok();
    let view = testbed.wait_ended(2, &submitted.id);
    assert_eq!(view.state, OperationState::Cancelled, "{view:?}");
    assert_eq!(view.cancelled_by.as_deref(), Some("p2"), "the first node that got the command: {view:?}");
    assert!(view.sub_operations.iter().all(|sub| sub.state == SubOperationState::Cancelled), "{view:?}");
    let waited = testbed.fleet.peers[0].cli(["op", "wait", &submitted.id]).run();
    waited.fails(1, &["cancelled"], &["longshore op inspect"]);

    testbed.registry.set_rate(UNLIMITED);
    let again = json(&testbed, 2, &["op", "retry", &submitted.id]);
    assert_eq!((again.state, again.retry_of), (OperationState::Succeeded, Some(submitted.id.clone())));
    assert!((0..3).all(|engine| testbed.image_id(engine, &image).is_some()));
    let counts = Vec::from_iter(testbed.proxies.iter().map(|proxy| proxy.total_pulls()));
    assert_eq!(counts.iter().map(|it| it.started - it.aborted).sum::<u64>(), 1, "{counts:?}");
    assert!(counts.iter().all(|it| it.max_concurrent <= 1), "{counts:?}");
    let done = testbed.fleet.peers[0].cli(["op", "retry", &again.id]).run();
    done.fails(1, &["no failed parts to retry"], &[]);
    let late = testbed.fleet.peers[0].cli(["op", "cancel", &again.id]).run();
    late.fails(1, &["has already ended"], &["longshore op inspect"]);

    let listed = |filters: &[&str]| -> Vec<String> {
        let args = ["op", "ls", "-q"].iter().chain(filters).copied();
        let ended = testbed.fleet.peers[1].cli(args).run();
        ended.ok().lines().map(str::to_owned).collect()
    };
    assert_eq!(listed(&["--filter", "state=cancelled"]), [submitted.id.as_str()]);
    assert_eq!(
        listed(&["--filter", "kind=pull", "--since", "1h"]),
        [again.id.as_str(), submitted.id.as_str()]
    );
    assert!(listed(&["--filter", "kind=tag"]).is_empty());
    let unknown = testbed.fleet.peers[1].cli(["op", "ls", "--filter", "kind=fly"]).run();
    unknown.fails(2, &["not a kind of operation"], &[]);
}

#[test]
fn images_are_tagged_pushed_and_pulled_to_nodes_that_meet_the_constraints() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(3, "spread", UNLIMITED);
    let small = testbed.hosts.small_image().clone();
    let name = |text: &str| -> ImageReference {
        format!("{}/{text}", testbed.hosts.registry()).parse().expect("a reference")
    };
    let run = |args: &[&str]| testbed.fleet.peers[0].cli(args.iter().copied()).run();

    // An image that the engine does not have can be neither tagged nor pushed.
    let (renamed, pushed) = (name("renamed:1"), name("renamed:2"));
    let assert_no_image = |ended: CommandOutput| {
        ended.fails(1, &["0 of"], &["longshore op inspect"]);
        assert!(ended.stdout.contains("the engine has no image"), "{ended}");
    };
    assert_no_image(run(&["op", "push", &renamed.to_string()]));
    let tag = ["op", "tag", &small.to_string(), &renamed.to_string(), &pushed.to_string()];
    assert_no_image(run(&tag));
    let pinned = format!("{}@sha256:{}", renamed.name(), "0".repeat(64));
    run(&["op", "push", &pinned]).fails(2, &["has a digest"], &[]);
    run(&["op", "pull", &small.to_string(), "--strategy", "local"]).ok();
    run(&tag).ok();
    let view = json(&testbed, 0, &["op", "push", &renamed.to_string(), &pushed.to_string()]);
    assert_eq!((view.state, view.sub_operations.len()), (OperationState::Succeeded, 2), "{view:?}");
    for sub in &view.sub_operations {
        assert!(sub.result.as_ref().is_some_and(|result| result.starts_with("sha256:")), "{sub:?}");
        // An engine with images in containerd does not announce the layers of a push.
        assert_eq!(sub.layers_total == 0, testbed.hosts.has_containerd_store(), "{sub:?}");
        assert_eq!(sub.layers_done, sub.layers_total, "{sub:?}");
    }
    let id = testbed.image_id(0, &small).expect("the image was pulled");
    assert_eq!(testbed.image_id(1, &renamed), None);

    // Placement by labels and zones.
    for (node, disk) in [("p2", "ssd"), ("p3", "ssd"), ("p1", "hdd")] {
        run(&["node", "update", node, "--label-add", &format!("disk={disk}")]).ok();
    }
    let pull = |args: &[&str]| [&["op", "pull", &renamed.to_string()], args].concat().join(" ");
    let pulled = |args: &[&str]| {
        let words = pull(args);
        json(&testbed, 0, &words.split(' ').collect::<Vec<_>>())
    };
    assert_eq!(nodes(&pulled(&["--label", "disk=ssd"])), ["p2", "p3"]);
    assert_eq!(
        testbed.image_id(1, &renamed).as_ref(),
        Some(&id),
        "the pulled image differs from the pushed one"
    );
    let one = pulled(&["--strategy", "local", "--label", "disk=hdd"]);
    assert_eq!(nodes(&one), ["p1"]);
    assert!(one.sub_operations[0].why.as_ref().is_some_and(|why| why.contains("weight")), "{one:?}");
    assert_eq!(pulled(&["--replicas", "2"]).sub_operations.len(), 2);
    let fails = |args: &[&str], code, error: &[&str]| {
        let words = pull(args);
        let ended = testbed.fleet.peers[0].cli(words.split(' ')).run();
        ended.fails(code, error, &[]);
    };
    fails(
        &["--label", "disk=nvme"],
        1,
        &["no node of the fleet has the label disk=nvme", "disk=hdd, disk=ssd"],
    );
    fails(&["--zone", "north"], 1, &["no node of the fleet is in zone"]);
    fails(&["--label", "disk=ssd", "--replicas", "3"], 1, &["3 nodes", "2 can", "p1 has disk=hdd"]);
    fails(&["--on", "p1", "--label", "disk"], 2, &["cannot be used with"]);
    fails(&["--strategy", "local", "--in-turn"], 2, &["distributed strategy only"]);
    fails(&["--strategy", "distributed", "--replicas", "2"], 2, &["replicated strategy only"]);

    // An idempotency key returns its operation even if no node meets the constraints any more. It
    // cannot be used for another request.
    let keyed = ["--label", "disk=hdd", "--idempotency-key", "k"];
    let first = pulled(&keyed);
    run(&["node", "update", "p1", "--label-add", "disk=ssd"]).ok();
    assert_eq!(pulled(&keyed).id, first.id);
    fails(&["--label", "disk=hdd"], 1, &["no node of the fleet has the label disk=hdd"]);
    fails(
        &["--label", "disk=hdd", "--idempotency-key", "other"],
        1,
        &["no node of the fleet has the label disk=hdd"],
    );
    fails(&["--idempotency-key", "k", "--on", "p1"], 1, &["used for another request"]);
    let again = run(&["op", "retry", &first.id, "--idempotency-key", "k"]);
    again.fails(1, &["no failed parts to retry"], &[]);

    // The distributed strategy pulls each image on one node.
    let both = ["op", "pull", &renamed.to_string(), &pushed.to_string(), &small.to_string()];
    // Placement prefers nodes that have the image, so first all nodes get all images.
    run(&both).ok();
    eventually("all nodes to report three images", PULL_TIMEOUT, || {
        let nodes = testbed.fleet.peers[0].http().nodes().expect("nodes").nodes;
        nodes.iter().all(|node| node.load.as_ref().is_some_and(|load| load.images == Some(3)))
    });
    let spread = json(&testbed, 0, &[&both[..], &["--strategy", "distributed", "--in-turn"]].concat());
    assert_eq!(nodes(&spread), ["p1", "p2", "p3"]);
    // Placement also considers running work, so this waits until there is none.
    eventually("all nodes to be idle", PULL_TIMEOUT, || {
        let nodes = testbed.fleet.peers[0].http().nodes().expect("nodes").nodes;
        nodes.iter().all(|node| node.load.as_ref().is_some_and(|load| load.running == 0))
    });
    let spread = json(&testbed, 0, &[&both[..], &["--strategy", "distributed"]].concat());
    let mut by_weight = nodes(&spread);
    by_weight.sort_unstable();
    assert_eq!(by_weight, ["p1", "p2", "p3"], "hosts of the same weight get the same share: {spread:?}");
    let inspected = run(&["op", "inspect", &spread.id]);
    assert!(inspected.ok().contains("CHOSEN FOR") && inspected.stdout.contains("weight"), "{inspected}");

    // A node whose engine is down gets no work that another node can do.
    testbed.hosts.stop(2).expect("the engine stops");
    eventually("the fleet to report the engine as unavailable", PULL_TIMEOUT, || {
        let node = testbed.fleet.peers[0].http().node("p3").expect("a node");
        matches!(node.engine, longshore_client::api::types::EngineView::Unavailable { .. })
    });
    let spread = json(&testbed, 0, &[&both[..], &["--strategy", "distributed"]].concat());
    assert!(!nodes(&spread).contains(&"p3"), "{spread:?}");
    assert_eq!(spread.state, OperationState::Succeeded);
    let two = pulled(&["--replicas", "2"]);
    assert_eq!((nodes(&two), two.state), (vec!["p1", "p2"], OperationState::Succeeded), "{two:?}");
    fails(&["--replicas", "3"], 1, &["3 nodes", "2 can", "p3 has a Docker engine that does not answer"]);
}

#[test]
fn registry_credentials_are_used_by_all_nodes_and_shown_to_nobody() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(2, "login", UNLIMITED);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let start = GuardedRegistry::start(testbed.hosts.registry(), "ci", "s3cret-word");
    let guarded = runtime.block_on(start).expect("a registry with authentication");
    let (address, image) = (guarded.address().to_string(), guarded.image(testbed.hosts.small_image()));
    let cli = |peer: usize, args: &[&str]| testbed.fleet.peers[peer].cli(args.iter().copied());
    let login = |peer: usize, password: &str| {
        let script = format!("printf %s '{password}' | \"$0\" \"$@\"");
        let command = cli(peer, &["login", &address, "--username", "ci", "--password-stdin"]).command();
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &script]).arg(command.get_program()).args(command.get_args());
        assert!(shell.status().expect("a shell").success());
    };

    let refused = cli(0, &["op", "pull", &image.to_string()]).run();
    assert!(refused.code == 1 && refused.stdout.contains("refused"), "{refused}");
    login(0, "wrong");
    let refused = cli(0, &["op", "pull", &image.to_string()]).run();
    assert!(refused.code == 1 && refused.stdout.contains("refused"), "{refused}");
    assert!(guarded.refused() > 0);

    // Credentials given to one peer are used by all.
    login(1, "s3cret-word");
    let listed = cli(0, &["login"]).run();
    assert!(listed.ok().contains(&address) && !listed.ok().contains("s3cret"), "{listed}");
    cli(0, &["op", "pull", &image.to_string()]).run().ok();
    assert!(testbed.image_id(0, &image).is_some() && testbed.image_id(1, &image).is_some());
    cli(0, &["op", "tag", &image.to_string(), &format!("{}:again", image.name())]).run().ok();
    cli(0, &["op", "push", &format!("{}:again", image.name())]).run().ok();

    // The password appears neither in output nor in files.
    for peer in &testbed.fleet.peers {
        for text in [peer.stdout(), peer.stderr()] {
            assert!(!text.contains("s3cret-word"), "the password is in the output of {}", peer.name());
        }
    }
    let found = std::process::Command::new("grep")
        .args(["-rlF", "s3cret-word"])
        .arg(testbed.fleet.sandbox.dir())
        .output()
        .expect("grep runs");
    assert_eq!(String::from_utf8_lossy(&found.stdout), "", "the password is in files of the fleet");

    cli(1, &["logout", &address]).run().ok();
    cli(1, &["logout", &address]).run().fails(1, &["has no credentials"], &["longshore login"]);
    let again = cli(0, &["op", "push", &format!("{}:again", image.name())]).run();
    assert!(again.code == 1, "{again}");
}
