//! The inventory of containers, images and volumes: it follows the engines' events, also for
//! changes made without the fleet, and survives the loss of an engine or of its own files.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use longshore_client::api::types::{ContainerList, ContainerStateView, ImageList, Strategy, VolumeList};
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::Testbed;
use longshore_tests::tools::{Tool, have};
use longshore_tests::{Peer, eventually, eventually_value, machine};

/// These engines have no bridge, and Engine 28 cannot rename a container whose network is missing.
const NO_NETWORK: &str = "--network=none";
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time until a silent engine is noticed: nodes ping their engine every five seconds, and a listing
/// waits up to ten seconds for it.
const SILENCE_NOTICED_WITHIN: Duration = Duration::from_secs(30);
/// Number of listings requested in a row.
const LISTINGS: usize = 20;
/// A shell script that runs until it receives SIGTERM.
const WAIT_SCRIPT: &str = "trap 'exit 0' TERM; while true; do sleep 0.2; done";

/// Runs `docker` directly on an engine, bypassing the fleet.
#[track_caller]
fn docker(testbed: &Testbed, engine: usize, args: &[&str]) -> String {
    let mut docker = Command::new("docker");
    docker.arg("--host").arg(format!("unix://{}", testbed.hosts.socket(engine).display()));
    let output = docker.args(args).stdin(Stdio::null()).output().expect("docker runs");
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("docker prints UTF-8").trim().to_owned()
}

fn json<T: serde::de::DeserializeOwned>(peer: &Peer, args: &[&str]) -> T {
    let ended = peer.cli(args.iter().copied().chain(["--format", "json"])).run();
    serde_json::from_str(ended.ok()).unwrap_or_else(|error| panic!("{error}\n{ended}"))
}

fn containers(peer: &Peer) -> ContainerList {
    json(peer, &["op", "ps", "--all"])
}

/// Each container as `name@node`, with a `-` in front if it is not running.
fn summary(list: &ContainerList) -> Vec<String> {
    let word = |c: &longshore_client::api::types::ContainerView| {
        let is_up = c.state == ContainerStateView::Running;
        format!("{}{}@{}", if is_up { "" } else { "-" }, c.name, c.node)
    };
    list.containers.iter().map(word).collect()
}

#[track_caller]
fn wait_listed(peer: &Peer, wanted: &[&str]) {
    eventually_value(&format!("the listing to be {wanted:?}"), TIMEOUT, || {
        let list = containers(peer);
        match summary(&list) == wanted && list.stale.is_empty() && list.missing.is_empty() {
            true => Ok(()),
            false => Err(format!("{list:?}")),
        }
    });
}

/// How often an engine was asked to list all objects of a kind.
fn list_requests(testbed: &Testbed, engine: usize, kind: &str) -> usize {
    let path = format!("/{kind}");
    testbed.proxies[engine]
        .log()
        .iter()
        .filter(|logged| logged.target.split('?').next().is_some_and(|target| target.ends_with(&path)))
        .count()
}

#[test]
fn listings_come_from_the_inventory_and_not_from_the_engines() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut testbed = Testbed::of(3, "invent", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).clone();
    let name = image.familiar();
    testbed.cli_pull(0, &["--strategy", "replicated"], &[&image]).ok();
    let images: ImageList = json(&testbed.fleet.peers[1], &["op", "images"]);
    let there = images.images.iter().filter(|found| found.tags.contains(&name)).count();
    assert_eq!((there, images.stale.len()), (3, 0), "the pulled image is not listed at once: {images:?}");

    // Changes made directly on the engine.
    let peers = &testbed.fleet.peers;
    let options = ["run", "--detach", NO_NETWORK, "--name", "by-hand", "--volume", "things:/data"];
    docker(&testbed, 1, &[&options[..], &[&name, "sh", "-c", WAIT_SCRIPT]].concat());
    wait_listed(&peers[0], &["by-hand@p2"]);
    docker(&testbed, 1, &["rename", "by-hand", "renamed"]);
    docker(&testbed, 1, &["stop", "renamed"]);
    wait_listed(&peers[2], &["-renamed@p2"]);
    docker(&testbed, 1, &["tag", &name, "by-hand:1"]);
    eventually("the volume and the new tag to be listed", TIMEOUT, || {
        let volumes: VolumeList = json(&peers[2], &["op", "volumes"]);
        let images: ImageList = json(&peers[2], &["op", "images"]);
        volumes.volumes.iter().any(|volume| (volume.node.as_str(), volume.name.as_str()) == ("p2", "things"))
            && images
                .images
                .iter()
                .any(|image| image.node == "p2" && image.tags.contains(&"by-hand:1".to_owned()))
    });
    docker(&testbed, 1, &["rmi", "by-hand:1"]);
    docker(&testbed, 1, &["rm", "renamed"]);
    wait_listed(&peers[0], &[]);

    // A change is visible at every node as soon as its command has ended.
    for round in 0..5 {
        let (client, observer) = (&peers[round % 3], &peers[(round + 1) % 3]);
        let place = format!("p{}", (round + 2) % 3 + 1);
        client
            .cli(["op", "run", "--name", "once", "--on", &place, &name, "sh", "-c", WAIT_SCRIPT])
            .run()
            .ok();
        assert_eq!(summary(&containers(observer)), [format!("once@{place}")]);
        client.cli(["op", "stop", "once"]).run().ok();
        assert_eq!(summary(&containers(observer)), [format!("-once@{place}")]);
        client.cli(["op", "rm", "once"]).run().ok();
        assert_eq!(summary(&containers(observer)), Vec::<String>::new());
    }

    // The listings below must not ask any engine. (Nodes list containers now and then on their own,
    // to reconcile runs.)
    let count = |kind: &str| -> usize { (0..3).map(|engine| list_requests(&testbed, engine, kind)).sum() };
    let kinds = ["images/json", "volumes", "containers/json"];
    let before = kinds.map(count);
    for number in 0..LISTINGS {
        let images: ImageList = json(&peers[number % 3], &["op", "images"]);
        let volumes: VolumeList = json(&peers[number % 3], &["op", "volumes"]);
        assert!(images.images.len() >= 3 && volumes.volumes.len() == 1, "{images:?} {volumes:?}");
        wait_listed(&peers[number % 3], &[]);
    }
    let after = kinds.map(count);
    assert!(
        before.iter().all(|count| *count > 0),
        "no requests were counted; were the paths renamed? {before:?}"
    );
    assert_eq!(after[..2], before[..2]);
    assert!(
        after[2] - before[2] < LISTINGS,
        "the engines were asked {} times for their containers",
        after[2] - before[2]
    );

    containers_of_a_dead_engine_stay_listed(&mut testbed, &name);
    containers_of_a_frozen_engine_stay_listed(&testbed);
}

/// The listing shows the last known containers of a dead engine, also after its node has restarted.
fn containers_of_a_dead_engine_stay_listed(testbed: &mut Testbed, image: &str) {
    docker(testbed, 1, &["run", "--detach", "--name", "left", image, "sh", "-c", WAIT_SCRIPT]);
    wait_listed(&testbed.fleet.peers[0], &["left@p2"]);
    testbed.hosts.kill(1).expect("the engine is killed");
    for restarted in [false, true] {
        if restarted {
            assert_eq!(testbed.fleet.peers[1].terminate(TIMEOUT), 0);
            testbed.fleet.peers[1].restart();
        }
        eventually_value("the last known containers to be listed as stale", TIMEOUT, || {
            let list = containers(&testbed.fleet.peers[0]);
            let stale: Vec<&str> = list.stale.iter().map(|stale| stale.node.as_str()).collect();
            match (summary(&list) == ["left@p2"], &stale[..], &list.missing[..]) {
                (true, ["p2"], []) => Ok(()),
                _ => Err(format!("{list:?}")),
            }
        });
        let listing = testbed.fleet.peers[2].cli(["op", "ps"]).run();
        assert!(listing.ok().contains("left"), "{listing}");
        let note = listing.stderr.lines().find(|line| line.contains("note: p2 is shown as last seen "));
        assert!(note.is_some_and(|note| note.contains("start dockerd")), "{listing}");
        // Commands do not act on stale entries.
        let removed = testbed.fleet.peers[0].cli(["op", "rm", "--force", "left"]).run();
        removed.fails(1, &["cannot find all containers that match \"left\"", "p2"], &["--on"]);
    }
    testbed.hosts.restart(1).expect("the engine starts");
    // On restart, dockerd stops containers that ran on without it.
    wait_listed(&testbed.fleet.peers[0], &["-left@p2"]);
}

/// A frozen engine sends no events, so the listing must mark its containers as stale.
fn containers_of_a_frozen_engine_stay_listed(testbed: &Testbed) {
    testbed.hosts.pause(1).expect("the engine is paused");
    eventually_value("the last known containers to be listed as stale", SILENCE_NOTICED_WITHIN, || {
        let list = containers(&testbed.fleet.peers[0]);
        let stale: Vec<&str> = list.stale.iter().map(|stale| stale.node.as_str()).collect();
        // The state is unknown unless the inventory has processed the event that the container
        // ended, so this compares names only.
        let names: Vec<&str> = list.containers.iter().map(|container| container.name.as_str()).collect();
        match (&names[..], &stale[..], &list.missing[..]) {
            (["left"], ["p2"], []) => Ok(()),
            _ => Err(format!("{list:?}")),
        }
    });
    testbed.hosts.resume(1).expect("the engine is resumed");
    wait_listed(&testbed.fleet.peers[0], &["-left@p2"]);
}

fn inventory_dir(peer: &Peer) -> PathBuf {
    peer.spec.data_dir.join("inventory")
}

/// Flips a bit in every page of the store's log, so that at least one page in use is damaged.
fn damage(inventory: &Path) {
    const PAGE_BYTES: usize = 4 << 10;
    let log = inventory.join("1/db");
    let mut bytes = std::fs::read(&log).expect("the store is there");
    bytes.iter_mut().skip(PAGE_BYTES / 2).step_by(PAGE_BYTES).for_each(|byte| *byte ^= 4);
    std::fs::write(log, bytes).expect("writable");
}

#[test]
fn a_lost_or_damaged_inventory_is_rebuilt() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut testbed = Testbed::of(1, "lost", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).clone();
    let name = image.familiar();
    let pulled = testbed.pull(0, &[&image], Strategy::Local);
    testbed.wait_ended(0, &pulled.id);
    let run = |testbed: &Testbed, name: &str, image: &str| {
        docker(testbed, 0, &["run", "--detach", NO_NETWORK, "--name", name, image, "sh", "-c", WAIT_SCRIPT]);
    };
    // Enough data to fill several pages.
    for number in 0..4 {
        docker(
            &testbed,
            0,
            &[
                "create",
                "--name",
                &format!("made-{number}"),
                "--label",
                &format!("long={}", "x".repeat(4_000)),
                &name,
                "true",
            ],
        );
    }
    run(&testbed, "web", &name);
    let made = ["-made-0@p1", "-made-1@p1", "-made-2@p1", "-made-3@p1"];
    let with =
        |names: &[&str]| -> Vec<String> { made.iter().chain(names).map(|name| (*name).to_owned()).collect() };
    let assert_rebuilt = |testbed: &Testbed, log_line: &str, wanted: &[String]| {
        let wanted: Vec<&str> = wanted.iter().map(String::as_str).collect();
        wait_listed(&testbed.fleet.peers[0], &wanted);
        let images: ImageList = json(&testbed.fleet.peers[0], &["op", "images"]);
        assert!(images.images.iter().any(|image| image.tags.contains(&name)), "{images:?}");
        eventually_value(&format!("{log_line:?} in the log"), TIMEOUT, || {
            match testbed.fleet.peers[0].stderr() {
                log if log.contains(log_line) => Ok(()),
                log => Err(log),
            }
        });
    };
    assert_rebuilt(&testbed, "there is no inventory yet", &with(&["web@p1"]));

    let dir = inventory_dir(&testbed.fleet.peers[0]);
    assert_eq!(testbed.fleet.peers[0].terminate(TIMEOUT), 0);
    // The inventory also finds changes that were made while the node was stopped.
    run(&testbed, "web2", &name);
    testbed.fleet.peers[0].restart();
    assert_rebuilt(&testbed, "the inventory is open", &with(&["web@p1", "web2@p1"]));

    assert_eq!(testbed.fleet.peers[0].terminate(TIMEOUT), 0);
    damage(&dir);
    docker(&testbed, 0, &["rm", "--force", "web"]);
    testbed.fleet.peers[0].restart();
    assert_rebuilt(&testbed, "the inventory was damaged and moved aside", &with(&["web2@p1"]));
    assert!(testbed.fleet.peers[0].spec.data_dir.join("inventory.damaged-1").is_dir());

    testbed.fleet.peers[0].kill9();
    std::fs::remove_dir_all(&dir).expect("the store is there");
    run(&testbed, "web3", &name);
    testbed.fleet.peers[0].restart();
    assert_rebuilt(&testbed, "there is no inventory yet", &with(&["web2@p1", "web3@p1"]));

    // The node is killed while it writes to the inventory.
    for number in 0..3 {
        docker(&testbed, 0, &["rename", &format!("web{}", number + 3), &format!("web{}", number + 4)]);
        testbed.fleet.peers[0].kill9();
        testbed.fleet.peers[0].restart();
    }
    wait_listed(&testbed.fleet.peers[0], &[&made[..], &["web2@p1", "web6@p1"]].concat());
}
