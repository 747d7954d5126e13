//! Mistakes with the ring, and hosts that die: each error has an exit code, a message and a hint,
//! and no data is lost.

use std::time::Duration;

use hyper::{Method, StatusCode};
use longshore_client::api::types::{ApiError, NodeState, PlacementView};
use longshore_model::keys::limits::{KEY_BYTES_MAX, SCAN_KEYS_MAX, VALUE_BYTES_MAX};
use longshore_tests::cli::Cli;
use longshore_tests::fleet::Sandbox;
use longshore_tests::keys::key_of_each_group;
use longshore_tests::peer::Start;
use longshore_tests::{Fleet, eventually_value, machine, measuring};

/// Time limit until a dead node is reported as `failed`, on a busy machine.
const DEATH_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for the error of a request that cannot be served.
const ERROR_TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn invalid_numbers_of_groups_and_replicas_are_refused() {
    let sandbox = Sandbox::new("ringshape");
    for (extra, error, hint) in [
        (["--groups", "33"], "33", "8, 32, 64, 128, 256"),
        (["--groups", "0"], "0", "8, 32, 64, 128, 256"),
        (["--groups", "512"], "512", "8, 32, 64, 128, 256"),
        (["--groups", "many"], "many", "8, 32, 64, 128, 256"),
        (["--groups", ""], "groups", "8, 32, 64, 128, 256"),
        (["--replication", "2"], "2", "1, 3, 5"),
        (["--replication", "7"], "7", "1, 3, 5"),
        (["--replication", "-1"], "-1", ""),
        (["--weight", "heavy"], "heavy", ""),
    ] {
        let ended = sandbox.spec(1).with(extra).run_to_exit(&Start::Init);
        ended.fails(2, &[error], &[]);
        assert!(ended.stderr.contains(hint), "the error does not list the valid values\n{ended}");
        assert!(
            !sandbox.path("p1").join("identity.json").exists(),
            "a fleet was created all the same\n{ended}"
        );
    }
    // The number of groups is fixed when the fleet is created, so `join` and `run` do not accept
    // the option.
    for command in ["join", "run"] {
        let ended = Cli::new([command, "--groups", "64"]).run();
        assert_eq!(ended.code, 2, "{ended}");
    }
}

#[test]
fn with_too_few_nodes_a_ring_has_fewer_replicas_and_reports_that() {
    let _machine = machine::lock_shared();
    let fleet = Fleet::with_ring(1, "ringfive", 32, 5);
    let peer = &fleet.peers[0];
    let show = peer.cli(["ring", "show"]).run();
    assert!(show.ok().contains("1 replica each (5 were asked for; there are too few nodes)"), "{show}");
    peer.http().set_key("n", "k", "v", None).expect("one replica serves");
}

/// A node is ready before all its replicas are open. Requests for a group whose only replica is on
/// this node must wait for that replica, instead of looking for a leader elsewhere.
#[test]
fn a_fleet_of_one_serves_every_group_as_soon_as_it_is_ready() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(1, "ringsoon");
    let keys = key_of_each_group(32);
    for value in ["after init", "after a restart"] {
        for key in &keys {
            let set = fleet.peers[0].http().set_key("n", key, value, None);
            assert!(set.is_ok(), "{key} {value}: {set:?}");
        }
        fleet.peers[0].kill9();
        fleet.peers[0].restart();
        for key in &keys {
            let found = fleet.peers[0]
                .http()
                .get_key("n", key)
                .expect("the node answers")
                .expect("the key still exists");
            assert_eq!(found.0, value, "{key}");
        }
    }
}

#[test]
fn invalid_namespaces_keys_values_and_page_sizes_are_refused() {
    let _machine = machine::lock_shared();
    let fleet = Fleet::of(1, "ringnames");
    let peer = &fleet.peers[0];
    let cache = |args: &[&str]| peer.cli([&["cache"], args].concat()).run();
    cache(&["set", "n", "kept", "safe"]).ok();

    // Namespaces.
    let long = "n".repeat(65);
    for name in ["", "N", "a b", "a/b", "é", ".hidden", "_x", long.as_str()] {
        for args in
            [vec!["set", name, "k", "v"], vec!["get", name, "k"], vec!["del", name, "k"], vec!["scan", name]]
        {
            cache(&args).fails(2, &["namespace", "a-z", "64"], &[]);
        }
        cache(&["bench", "--namespace", name, "--duration", "1s"]).fails(2, &["namespace"], &[]);
    }
    // Keys.
    let long = "k".repeat(KEY_BYTES_MAX + 1);
    for key in ["", long.as_str()] {
        for args in [vec!["set", "n", key, "v"], vec!["get", "n", key], vec!["del", "n", key]] {
            cache(&args).fails(2, &["key", "1 to 1024 bytes"], &[]);
        }
    }
    cache(&["get", "n", "nothing"]).fails(1, &["nothing", "n"], &["scan"]);
    cache(&["del", "n", "nothing"]).ok();
    cache(&["del", "n", "nothing", "--if-present"]).fails(1, &["does not exist"], &[]);
    // Values are passed through a file, because a command line is too short for them.
    for (len, is_valid) in [(VALUE_BYTES_MAX, true), (VALUE_BYTES_MAX + 1, false), (3 << 20, false)] {
        let file = fleet.sandbox.path("value");
        std::fs::write(&file, vec![b'v'; len]).expect("written");
        let stdin = std::fs::File::open(&file).expect("the file exists");
        let mut command = Cli::new(["--host"])
            .arg(peer.socket())
            .arg("cache")
            .arg("set")
            .arg("n")
            .arg("big")
            .arg("-")
            .command();
        let output = command.stdin(stdin).output().expect("the command runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        if is_valid {
            assert!(output.status.success(), "{stderr}");
        } else {
            assert_eq!(output.status.code(), Some(2), "{stderr}");
            assert!(stderr.contains("1044480") && stderr.contains("split"), "{stderr}");
        }
    }
    let kept =
        peer.http().get_key("n", "big").expect("the node answers").expect("the valid value was written");
    assert_eq!(kept.0.len(), VALUE_BYTES_MAX, "a refused value replaced the valid one");
    // Lifetimes and versions.
    cache(&["set", "n", "k", "v", "--ttl", "0s"]).fails(2, &["1 ms"], &[]);
    cache(&["set", "n", "k", "v", "--ttl", "90000d"]).fails(2, &["10 years"], &[]);
    cache(&["set", "n", "k", "v", "--ttl", "soon"]).fails(2, &["soon"], &[]);
    cache(&["set", "n", "k", "v", "--ttl", "1s", "--keep-ttl"]).fails(2, &["ttl"], &[]);
    cache(&["set", "n", "kept", "lost", "--if-absent"]).fails(1, &["version"], &["--if-version"]);
    cache(&["set", "n", "kept", "lost", "--if-version", "77"]).fails(1, &["77"], &["--if-version"]);
    // Page sizes.
    for limit in ["0", "many", "1000001"] {
        cache(&["scan", "n", "--limit", limit]).fails(2, &["limit"], &[]);
    }
    for (path, status) in [
        (format!("/v1/keys/n?limit={}", SCAN_KEYS_MAX + 1), StatusCode::BAD_REQUEST),
        ("/v1/keys/n?limit=0".to_owned(), StatusCode::BAD_REQUEST),
        ("/v1/keys/n?limit=x".to_owned(), StatusCode::BAD_REQUEST),
        ("/v1/keys/n?what=1".to_owned(), StatusCode::BAD_REQUEST),
        ("/v1/keys/N".to_owned(), StatusCode::BAD_REQUEST),
        ("/v1/keys/n/%zz".to_owned(), StatusCode::BAD_REQUEST),
        (format!("/v1/keys/n/{long}"), StatusCode::PAYLOAD_TOO_LARGE),
    ] {
        let reply = peer.http().send(Method::GET, &path, &[], None).expect("a reply");
        assert_eq!(reply.status, status, "{path}: {}", reply.text());
        let error: ApiError = serde_json::from_slice(&reply.body).expect("errors are JSON");
        assert!(!error.message.is_empty(), "{path}");
    }
    // The API is read-only over TCP.
    let body = Some("x".into());
    let reply = peer.tcp().send(Method::PUT, "/v1/keys/n/kept", &[], body).expect("a reply");
    assert_eq!(reply.status, StatusCode::FORBIDDEN, "{}", reply.text());
    assert_eq!(cache(&["get", "n", "kept"]).ok(), "safe");
}

#[test]
fn unknown_groups_and_nodes_are_reported() {
    let _machine = machine::lock_shared();
    let fleet = Fleet::of(1, "ringabsent");
    let peer = &fleet.peers[0];
    let run = |args: &[&str]| peer.cli(args.iter().copied()).run();
    run(&["group", "inspect", "g0"]).fails(1, &["g0", "g8"], &["group ls"]);
    assert_eq!(run(&["group", "transfer", "g0", "p1"]).ok(), "g0 is led by p1 already\n");
    for group in ["g9", "9", "x", "-"] {
        run(&["group", "inspect", group]).fails(1, &[group, "g8"], &["group ls"]);
        run(&["group", "transfer", group, "p1"]).fails(1, &[group, "g8"], &["group ls"]);
    }
    run(&["group", "transfer", "g1", "nobody"]).fails(1, &["nobody"], &["node ls"]);
    run(&["ring", "plan"]).fails(2, &["--add"], &[]);
    run(&["ring", "plan", "--remove", "nobody"]).fails(1, &["nobody"], &["node ls"]);
    run(&["ring", "plan", "--remove", "p1"]).fails(1, &[], &[]);
    run(&["ring", "plan", "--add", "p1"]).fails(1, &["p1", "already"], &[]);
    run(&["ring", "plan", "--add", "no spaces"]).fails(2, &["name"], &[]);
    run(&["ring", "plan", "--add", "p2:heavy"]).fails(2, &["heavy", "weight"], &[]);
    run(&["ring", "plan", "--add", "p2:0"]).ok();
}

/// Two of three nodes die, so every group loses its quorum. Errors must name the group and the
/// missing nodes.
#[test]
fn a_group_without_a_quorum_reports_that_and_loses_nothing() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::with_ring(3, "ringstuck", 32, 3);
    let keys = key_of_each_group(32);
    for key in &keys {
        fleet.peers[0].http().set_key("n", key, "kept", None).expect("written");
    }
    let ring = fleet.wait_leaders_balanced();
    let led_by_p1 = |group: &PlacementView| group.leader.as_deref() == Some("p1");
    let own = ring.groups.iter().position(led_by_p1).expect("p1 leads a third of the groups");
    let of_others =
        ring.groups.iter().position(|group| !led_by_p1(group)).expect("other nodes lead the rest");
    fleet.peers[1].kill9();
    fleet.peers[2].kill9();
    for name in ["p2", "p3"] {
        fleet.wait_node_state(0, name, NodeState::Failed, DEATH_TIMEOUT);
    }
    let peer = &fleet.peers[0];
    // For a group that p1 did not lead, the write was certainly not applied. For a group that it
    // led, the write may already be in its log.
    let key = &keys[of_others];
    let name = format!("g{}", of_others + 1);
    let set = peer.cli(["cache", "set", "n", key, "lost"]).run();
    set.fails(4, &[&name, "p2", "p3", "quorum"], &["nothing was done", "group ls"]);
    measuring::assert_within(set.took, ERROR_TIMEOUT);
    let get = peer.cli(["cache", "get", "n", key]).run();
    get.fails(4, &[&name, "p2", "p3"], &["group ls"]);
    measuring::assert_within(get.took, ERROR_TIMEOUT);
    let set = peer.cli(["cache", "set", "n", &keys[own], "perhaps"]).run();
    measuring::assert_within(set.took, ERROR_TIMEOUT);
    match set.code {
        4 => set.fails(4, &["p2", "p3", "quorum"], &["nothing was done", "group ls"]),
        _ => set.fails(1, &["outcome unknown", "p2", "p3"], &["read the key"]),
    };
    peer.cli(["cache", "scan", "n"]).run().fails(4, &["p2", "p3"], &["group ls"]);
    peer.cli(["group", "transfer", "g7", "p2"]).run().fails(4, &["quorum"], &[]);
    peer.cli(["ring", "pause"]).run().fails(4, &["quorum"], &[]);
    // The listings and the status show the lost quorum and what to do.
    let ring = peer.cli(["ring", "show"]).run();
    assert!(ring.ok().contains("p2, p3 missing") && ring.stderr.contains("no quorum"), "{ring}");
    let list = peer.cli(["group", "ls"]).run();
    assert!(list.ok().contains("no quorum: p2, p3 missing"), "{list}");
    let one = peer.cli(["group", "inspect", "g7"]).run();
    assert!(one.ok().contains("missing p2, p3") && one.ok().contains("does not answer"), "{one}");
    let status = peer.http().status().expect("status");
    let is_expected = |warning: &String| {
        warning.contains("no quorum")
            && warning.contains("bring p2, p3 back; if that is not possible, see `longshore recover plan`")
    };
    assert!(status.warnings.iter().any(is_expected), "{:?}", status.warnings);

    fleet.peers[1].restart();
    for (index, key) in keys.iter().enumerate() {
        let found = eventually_value("the key to be read", DEATH_TIMEOUT, || {
            fleet.peers[0].http().get_key("n", key).map_err(|error| error.to_string())
        });
        let found = found.map(|(value, _)| String::from_utf8_lossy(&value).into_owned());
        // The refused write was not applied, and no key was lost.
        let unknown = index == own && set.code != 4 && found.as_deref() == Some("perhaps");
        assert!(unknown || found.as_deref() == Some("kept"), "{key}: {found:?}");
    }
}

/// If each group has a single replica, a dead node takes data with it, so it must not be removed
/// without a warning.
#[test]
fn a_node_with_the_only_replica_of_a_group_cannot_be_removed_or_leave() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::with_ring(3, "ringlast", 32, 1);
    let keys = key_of_each_group(32);
    for key in &keys {
        fleet.peers[0].http().set_key("n", key, "kept", None).expect("written");
    }
    let (observer, dead) = (fleet.leader(), fleet.follower());
    let name = fleet.peers[dead].name().to_owned();

    // A node that leaves must hand over its replicas first, which a paused ring does not allow.
    fleet.peers[observer].cli(["ring", "pause"]).run().ok();
    fleet.peers[dead].cli(["leave", "--yes"]).run().fails(1, &["paused", &name], &["ring resume"]);
    fleet.peers[observer].cli(["ring", "resume"]).run().ok();

    fleet.peers[dead].kill9();
    fleet.wait_node_state(observer, &name, NodeState::Failed, DEATH_TIMEOUT);
    let remove = fleet.peers[observer].cli(["node", "rm", &name, "--yes"]).run();
    remove.fails(1, &[&name, "no quorum", "lost"], &["bring", &name, "recover plan"]);
    fleet.peers[dead].restart();
    fleet.wait_settled();
    for key in &keys {
        let found = eventually_value("the key to be read", DEATH_TIMEOUT, || {
            fleet.peers[observer].http().get_key("n", key).map_err(|error| error.to_string())
        });
        assert_eq!(found.map(|(value, _)| value), Some("kept".into()), "{key}");
    }
}

#[test]
fn a_warning_names_a_node_whose_weight_is_too_low_for_its_replicas() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(2, "ringroom");
    let total: u32 = fleet.wait_ring_settled().nodes.iter().map(|node| node.weight).sum();
    let weight = (total / 100).max(1).to_string();
    fleet.join_number(3, &["--weight", &weight]);
    fleet.wait_settled();
    // Each group has three replicas on different nodes, so each of three nodes holds all groups,
    // whatever its weight.
    let ring = fleet.wait_ring_settled();
    assert!(ring.nodes.iter().all(|node| node.replicas == 8), "{ring:?}");
    for peer in &fleet.peers {
        let status = peer.http().status().expect("status");
        let is_expected =
            |warning: &String| ["p3", "8", "--weight"].iter().all(|word| warning.contains(word));
        assert!(status.warnings.iter().any(is_expected), "{:?}", status.warnings);
    }
}

/// Removing a dead node cancels the moves that wait for it. The replicas that it had already taken
/// are created again on other nodes.
#[test]
fn a_node_that_dies_while_replicas_move_to_it_can_be_removed() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::with_ring(3, "ringdies", 32, 3);
    let keys = key_of_each_group(32);
    for key in &keys {
        fleet.peers[0].http().set_key("n", key, "kept", None).expect("written");
    }
    fleet.join_number(4, &[]);
    eventually_value("replicas to move to p4", DEATH_TIMEOUT, || {
        let ring = fleet.ring()?;
        let p4 = ring.nodes.iter().find(|node| node.name == "p4").ok_or("p4 is not known")?;
        let taken = p4.replicas + p4.arriving;
        if taken > 0 && p4.replicas < p4.target { Ok(()) } else { Err(format!("{p4:?}")) }
    });
    fleet.peers[3].kill9();
    fleet.wait_node_state(0, "p4", NodeState::Failed, DEATH_TIMEOUT);
    // The groups that had already moved a replica to it still have two of three.
    for key in &keys {
        eventually_value("the key to be written", DEATH_TIMEOUT, || {
            fleet.peers[1].http().set_key("n", key, "kept on", None).map_err(|error| error.to_string())
        });
    }
    fleet.peers[0].cli(["node", "rm", "p4", "--yes"]).run().ok();
    let ring = fleet.wait_ring_settled();
    assert!(ring.groups.iter().all(|group| group.members == ["p1", "p2", "p3"]), "{ring:?}");
    for key in &keys {
        let found = fleet.peers[2].http().get_key("n", key).expect("a settled ring reads");
        assert_eq!(found.map(|(value, _)| value), Some("kept on".into()), "{key}");
    }
}
