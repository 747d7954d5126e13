//! Many concurrent operations on real engines. All must end, also if a host dies or is drained
//! meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_client::api::types::{Action, OperationRequest, OperationState, OperationView, Strategy};
use longshore_model::image::ImageReference;
use longshore_tests::peer::PeerSpec;
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::{PULL_TIMEOUT, Testbed};
use longshore_tests::tools::{Tool, have};
use longshore_tests::{Stopwatch, eventually, machine, measuring, procfs};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Memory limit of a peer that has a thousand operations on record.
const RESIDENT_MAX: u64 = 512 << 20;

/// Sets the number of operations that an engine runs at the same time.
fn with_concurrency(operations: u32) -> impl Fn(PeerSpec) -> PeerSpec {
    move |mut spec| {
        spec.env.push(("LONGSHORE_LIMITS_DOCKER_OPERATIONS".to_owned(), operations.to_string().into()));
        spec
    }
}

fn views(testbed: &Testbed, peer: usize, ids: &[String]) -> Vec<OperationView> {
    ids.iter().map(|id| testbed.fleet.peers[peer].http().operation(id).expect("the operation")).collect()
}

/// Number of operations on each node.
fn by_node(views: &[OperationView]) -> BTreeMap<String, usize> {
    let mut by_node = BTreeMap::new();
    for view in views {
        *by_node.entry(view.sub_operations[0].node.clone()).or_default() += 1;
    }
    by_node
}

fn active_pulls(testbed: &Testbed, engine: usize, image: &ImageReference) -> u64 {
    testbed.proxies[engine].pulls(image).active
}

#[test]
fn operations_of_a_host_that_dies_move_to_others() {
    const ON_EACH: u64 = 20;
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut testbed = Testbed::with(3, "sixty", UNLIMITED, with_concurrency(60));
    let image = testbed.registry.image(testbed.hosts.small_image()).clone();
    testbed.proxies.iter().for_each(|proxy| proxy.hold_pulls());
    // Labels first pin twenty operations to each node. Later every node gets all labels, so that
    // the operations may move.
    let label = |peer: usize, slot: usize| {
        let name = testbed.fleet.peers[peer].name().to_owned();
        testbed.fleet.peers[0].http().set_label(&name, &format!("slot-{slot}"), "yes").expect("labelled");
    };
    (0..3).for_each(|peer| label(peer, peer));
    let submit = |number: usize| {
        let action = Action::Pull { images: vec![image.to_string()] };
        let labels = vec![format!("slot-{}", number % 3)];
        let request = OperationRequest { labels, ..OperationRequest::new(action, Strategy::Distributed) };
        testbed.fleet.peers[0].http().submit(&request, None).expect("submitted").id
    };
    let ids: Vec<String> = (0..60).map(submit).collect();
    eventually("all operations to run", TIMEOUT, || {
        (0..3).all(|engine| active_pulls(&testbed, engine, &image) == ON_EACH)
    });
    (0..9).for_each(|pair| label(pair / 3, pair % 3));
    let dead = testbed.fleet.follower();
    let client = (0..3).find(|peer| *peer != dead).expect("there are three");
    let name = testbed.fleet.peers[dead].name().to_owned();

    testbed.fleet.peers[dead].kill9();
    testbed.hosts.kill(dead).expect("the engine is killed");
    let watch = Stopwatch::start();
    eventually("the death to be noticed", TIMEOUT, || {
        let nodes = testbed.fleet.peers[client].http().nodes().expect("nodes").nodes;
        nodes
            .iter()
            .any(|node| node.name == name && node.state != longshore_client::api::types::NodeState::Alive)
    });
    let detected = watch.elapsed();
    eventually("all operations of the dead host to move to others", TIMEOUT, || {
        !by_node(&views(&testbed, client, &ids)).contains_key(&name)
    });
    let moved = watch.elapsed();
    testbed.proxies.iter().for_each(|proxy| proxy.release_pulls());
    eventually("all operations to end", TIMEOUT, || {
        views(&testbed, client, &ids).iter().all(|view| view.state.is_terminal())
    });
    let done = watch.elapsed();

    let views = views(&testbed, client, &ids);
    assert!(views.iter().all(|view| view.state == OperationState::Succeeded), "{views:?}");
    let again = views.iter().filter(|view| view.sub_operations[0].attempts > 1).count();
    println!(
        "{ON_EACH} of 60 on the host that was killed: detected after {} ms, moved to others after {} ms, all ended after {} ms; \
         {again} were started twice; operations by node: {:?}",
        detected.as_millis(),
        moved.as_millis(),
        done.as_millis(),
        by_node(&views)
    );
    // On a quiet machine (`scripts/bench operations`) the host is suspected after 0.4 s, and the
    // rest takes 2 s. Reading sixty operations one by one takes time too.
    measuring::assert_within(moved, Duration::from_secs(10));
    assert_eq!(again as u64, ON_EACH, "only the operations of the dead host are started twice");
}

#[test]
fn a_drain_moves_waiting_operations_and_lets_running_ones_finish() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::with(3, "fifty", UNLIMITED, with_concurrency(25));
    let image = testbed.registry.image(testbed.hosts.small_image()).clone();
    let drained = testbed.fleet.follower();
    let client = (0..3).find(|peer| *peer != drained).expect("there are three");
    let name = testbed.fleet.peers[drained].name().to_owned();
    // A label first pins all operations to one host. Later the others get the label, too, so that
    // operations that have not started can move.
    let label = |peer: usize| {
        let name = testbed.fleet.peers[peer].name().to_owned();
        testbed.fleet.peers[client].http().set_label(&name, "pulls", "yes").expect("labelled");
    };
    label(drained);
    testbed.proxies.iter().for_each(|proxy| proxy.hold_pulls());
    let submit = || {
        let action = Action::Pull { images: vec![image.to_string()] };
        let request = OperationRequest {
            labels: vec!["pulls".to_owned()],
            ..OperationRequest::new(action, Strategy::Distributed)
        };
        testbed.fleet.peers[client].http().submit(&request, None).expect("submitted").id
    };
    let ids: Vec<String> = (0..50).map(|_| submit()).collect();
    eventually("25 operations to run", TIMEOUT, || active_pulls(&testbed, drained, &image) == 25);
    (0..3).for_each(label);

    let drain = testbed.fleet.peers[client]
        .cli(["node", "drain", &name, "--deadline", "2m", "-m", "new disks"])
        .start();
    eventually("the waiting operations to move to others", TIMEOUT, || {
        by_node(&views(&testbed, client, &ids)).get(&name) == Some(&25)
    });
    assert_eq!(active_pulls(&testbed, drained, &image), 25, "running operations continue");
    testbed.proxies.iter().for_each(|proxy| proxy.release_pulls());
    let ended = drain.wait(PULL_TIMEOUT);
    ended.ok();
    eventually("all operations to end", TIMEOUT, || {
        views(&testbed, client, &ids).iter().all(|view| view.state.is_terminal())
    });
    let views = views(&testbed, client, &ids);
    for view in &views {
        assert_eq!(view.state, OperationState::Succeeded, "{view:?}");
        assert_eq!(view.sub_operations[0].attempts, 1, "an operation was started twice: {view:?}");
    }
    let started: u64 = testbed.proxies.iter().map(|proxy| proxy.pulls(&image).started).sum();
    assert_eq!(started, 50, "number of pulls on all engines");
    println!("drained with 50 operations, 25 of them running: {:?}", by_node(&views));
    let refused = testbed.fleet.peers[client].cli(["op", "pull", &image.to_string(), "--on", &name]).run();
    refused.fails(1, &["drained"], &[]);
}

#[test]
fn many_concurrent_operations_end() {
    let count = if measuring::is_benchmark() { 1_000 } else { 200 };
    if !have(Tool::Docker) {
        return;
    }
    let _machine = measuring::lock_machine();
    let testbed = Testbed::of(3, "thousand", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).clone();
    testbed.cli_pull(0, &[], &[&image]).ok();
    let tag = |number: usize| Action::Tag {
        source: image.to_string(),
        targets: vec![format!("{}:many-{number}", image.name())],
    };
    let cpu = || -> Duration { testbed.fleet.running().map(|peer| procfs::cpu_time(peer.pid())).sum() };
    let (before, watch) = (cpu(), Stopwatch::start());
    let ids: Vec<String> = std::thread::scope(|scope| {
        let submitters: Vec<_> = (0..30)
            .map(|submitter| {
                let (testbed, tag) = (&testbed, &tag);
                scope.spawn(move || -> Vec<String> {
                    let numbers = (submitter..count).step_by(30);
                    let http = testbed.fleet.peers[submitter % 3].http();
                    let submit = |number| {
                        let request = OperationRequest::new(tag(number), Strategy::Local);
                        http.submit(&request, Some(&format!("tag-{number}"))).expect("submitted").id
                    };
                    numbers.map(submit).collect()
                })
            })
            .collect();
        submitters
            .into_iter()
            .flat_map(|submitter| submitter.join().expect("the thread did not panic"))
            .collect()
    });
    let submitted = watch.elapsed();
    assert_eq!(ids.len(), count);
    let mut waiting = ids.clone();
    eventually("all operations to end", TIMEOUT, || {
        waiting.retain(|id| {
            let view = testbed.fleet.peers[0].http().operation(id).expect("the operation");
            assert!(view.state != OperationState::Failed, "{view:?}");
            !view.state.is_terminal()
        });
        waiting.is_empty()
    });
    let (ended, used) = (watch.elapsed(), cpu() - before);
    let resident: Vec<u64> = testbed.fleet.running().map(|peer| procfs::resident_bytes(peer.pid())).collect();
    println!(
        "{count} operations at three peers: submitted after {} ms, all ended after {} ms; {:.2} ms of processor time each over the three \
         peers; resident {:?} MiB",
        submitted.as_millis(),
        ended.as_millis(),
        used.as_secs_f64() * 1e3 / count as f64,
        resident.iter().map(|bytes| bytes >> 20).collect::<Vec<_>>()
    );
    assert!(resident.iter().all(|bytes| *bytes < RESIDENT_MAX), "{resident:?}");
}
