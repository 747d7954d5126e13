//! Taking nodes out of service: availability, draining, removal, and the requests that are refused.

use std::collections::BTreeSet;
use std::time::Duration;

use longshore_client::api::types::{NodeAvailability, NodeRole, RingView};
use longshore_tests::{Fleet, eventually, eventually_value, machine};
use rustix::process::Signal;

/// Time limit until a change of a node's availability takes effect, on a busy machine.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn node_settings_are_seen_by_all_peers_and_a_paused_node_gets_no_work() {
    let _machine = machine::lock_shared();
    let fleet = Fleet::with(2, "avail", |spec| {
        let (zone, region) = (format!("zone-{}", spec.name), "north");
        spec.with(["--zone", &zone, "--region", region, "--weight", "1024"])
    });
    let updated = fleet.peers[0]
        .cli(["node", "update", "p2", "--availability", "pause", "-m", "slow disk", "--weight", "512"])
        .run();
    assert_eq!(updated.ok(), "n2 (p2): paused; weight 512\n");
    fleet.peers[0].cli(["node", "update", "p2", "--zone", "z9", "--region", "south"]).run().ok();
    for peer in &fleet.peers {
        let view = peer.http().node("p2").expect("node");
        assert_eq!(view.availability.state, NodeAvailability::Paused);
        assert_eq!(view.availability.message.as_deref(), Some("slow disk"));
        assert_eq!(view.availability.by.as_deref(), Some("p1"));
        assert_eq!((view.weight, view.announced.weight), (512, 1024));
        assert_eq!((view.zone.as_deref(), view.announced.zone.as_deref()), (Some("z9"), Some("zone-p2")));
        assert_eq!(
            (view.region.as_deref(), view.announced.region.as_deref()),
            (Some("south"), Some("north"))
        );
        let listed = peer.cli(["node", "ls"]).run();
        assert!(listed.ok().lines().any(|line| line.contains("p2") && line.contains("paused")), "{listed}");
        // Every peer refuses new work for p2, also p2 itself.
        let pull = peer.cli(["op", "pull", "nothing/here:1", "--on", "p2", "--detach"]).run();
        pull.fails(1, &["p2 is paused", "longshore node update p2 --availability active"], &[]);
    }
    eventually_value("the ring to use the new weight and zone", EFFECT_TIMEOUT, || {
        let ring = fleet.ring()?;
        let p2 = ring.nodes.iter().find(|node| node.name == "p2").ok_or("p2 is not in the ring")?;
        let reported = (p2.weight, p2.zone.as_deref());
        if reported == (512, Some("z9")) { Ok(()) } else { Err(format!("{reported:?}")) }
    });
    let reset = [
        "node",
        "update",
        "p2",
        "--availability",
        "active",
        "--weight",
        "auto",
        "--zone",
        "",
        "--region",
        "",
    ];
    let updated = fleet.peers[1].cli(reset).run();
    assert_eq!(updated.ok(), "n2 (p2): active; weight 1024; zone zone-p2; region north\n");
    fleet.peers[0].cli(["op", "pull", "nothing/here:1", "--on", "p2", "--detach"]).run().ok();
}

#[test]
fn two_nodes_cannot_drain_each_other() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(2, "duel");
    let drains: Vec<_> = [(0, "p2"), (1, "p1")]
        .map(|(client, node)| fleet.peers[client].cli(["node", "drain", node, "--detach"]).start())
        .into_iter()
        .map(|drain| drain.wait(EFFECT_TIMEOUT))
        .collect();
    let winner = drains.iter().position(|drain| drain.code == 0).expect("one drain succeeds");
    let (drained, left) = if winner == 0 { ("p2", "p1") } else { ("p1", "p2") };
    let hint = format!("longshore node update {drained} --availability active");
    let last = format!("{left} is the last node that takes work: {drained} is being drained");
    drains[1 - winner].fails(1, &[&last, &hint], &[]);

    // The active node becomes the leader and the only voter. The drained one stays a member.
    let leader = fleet.index_of(left);
    eventually_value("the drained node to have handed over leadership and vote", EFFECT_TIMEOUT, || {
        let list = fleet.peers[leader].http().nodes().map_err(|error| error.to_string())?.nodes;
        let roles: Vec<(String, NodeRole)> = list.into_iter().map(|node| (node.name, node.role)).collect();
        let role = |name: &str| roles.iter().find(|(node, _)| node == name).map(|(_, role)| *role);
        let has_handed_over =
            role(left) == Some(NodeRole::Leader) && role(drained) == Some(NodeRole::Learner);
        if has_handed_over { Ok(()) } else { Err(format!("{roles:?}")) }
    });
    // The last active node cannot be paused, leave, or be removed, not even with `--force`.
    fleet.peers[leader].cli(["node", "update", "self", "--availability", "pause"]).run().fails(
        1,
        &[&last],
        &[],
    );
    fleet.peers[leader].cli(["leave", "--yes"]).run().fails(1, &[&last], &[]);
    let other = fleet.index_of(drained);
    let removal = fleet.peers[other].cli(["node", "rm", left, "--force", "--yes"]).run();
    removal.fails(1, &[left, "only vote of the fleet"], &["longshore node drain"]);
    // Draining a drained node again succeeds, and the drained node can leave.
    fleet.peers[leader].cli(["node", "drain", drained, "--detach"]).run().ok();
    fleet.peers[other].cli(["leave", "--yes"]).run().ok();
    assert_eq!(fleet.peers[other].wait_exit(EFFECT_TIMEOUT), 0, "{}", fleet.peers[other].stderr());
    fleet.peers[leader].cli(["node", "drain", left]).run().fails(1, &["only node of the fleet"], &[]);
}

#[test]
fn groups_of_two_nodes_stay_with_the_vote() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(2, "pair");
    let holders = |ring: RingView| BTreeSet::from_iter(ring.groups.into_iter().flat_map(|it| it.members));
    let only = |name: &str| BTreeSet::from([name.to_owned()]);
    assert_eq!(holders(fleet.wait_ring_settled()), only("p1"));
    fleet.peers[1].cli(["ring", "rebalance"]).run().ok();
    assert_eq!(fleet.ring().expect("the ring can be read").target_epoch, 1, "no group was planned for p2");

    // When a drain has ended, the host may be switched off.
    fleet.peers[0].cli(["node", "drain", "p1"]).run().ok();
    assert_eq!(holders(fleet.peers[1].http().ring().expect("the ring can be read")), only("p2"));
    fleet.peers[0].cli(["node", "update", "p1", "--availability", "active"]).run().ok();

    fleet.join_number(3, &[]);
    fleet.wait_settled();
    assert_eq!(fleet.wait_ring_settled().replicas, 3);

    let leaver = fleet.leader();
    fleet.peers[leaver].cli(["leave", "--yes"]).run().ok();
    assert_eq!(fleet.peers[leaver].wait_exit(EFFECT_TIMEOUT), 0);
    fleet.wait_settled();
    assert_eq!(holders(fleet.wait_ring_settled()), only(fleet.peers[fleet.leader()].name()));
}

#[test]
fn a_drain_outlives_ctrl_c_and_its_deadline_and_ends_when_no_work_is_left() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(3, "drain");
    fleet.wait_ring_settled();
    let leader = fleet.leader();
    let name = fleet.peers[leader].name().to_owned();

    // Draining the leader makes it hand over leadership of the control group and of all groups.
    let done = fleet.peers[leader].cli(["node", "drain", "self", "-m", "new disk"]).run();
    assert_eq!(done.ok(), format!("{name} is drained: nothing is open on it\n"));
    eventually_value("another node to lead every group", EFFECT_TIMEOUT, || {
        let role = fleet.peers[leader].http().node(&name).map_err(|error| error.to_string())?.role;
        let ring = fleet.ring()?;
        let leads = ring.nodes.iter().find(|node| node.name == name).map(|node| node.leaders);
        let led: u32 = ring.nodes.iter().map(|node| node.leaders).sum();
        let has_handed_over = role == NodeRole::Voter && leads == Some(0) && led == ring.group_count;
        if has_handed_over { Ok(()) } else { Err(format!("{role:?}, leads {leads:?} of {led}")) }
    });
    let drained = fleet
        .ring()
        .expect("the ring can be read")
        .nodes
        .into_iter()
        .find(|node| node.name == name)
        .expect("the drained node is in the ring");
    assert_eq!(drained.replicas, 8, "a drained node keeps its replicas");
    fleet.peers[leader].cli(["node", "update", "self", "--availability", "active"]).run().ok();

    // Work for a dead node stays open.
    let dead = fleet.follower();
    let dead_name = fleet.peers[dead].name().to_owned();
    fleet.peers[dead].kill9();
    fleet.wait_settled_as(2, None);
    let client = fleet.leader();
    let pull = ["op", "pull", "nothing/here:1", "--on", &dead_name, "--detach"];
    fleet.peers[client].cli(pull).run().ok();
    let late = fleet.peers[client].cli(["node", "drain", &dead_name, "--deadline", "2s"]).run();
    let open = format!("1 sub-operation is open on {dead_name}");
    let stays = format!("{dead_name} stays drained");
    late.fails(1, &["the deadline of 2s has passed", &open, &stays], &["node undrain"]);

    let drain = fleet.peers[client].cli(["node", "drain", &dead_name]).start();
    eventually("the open work to be printed", EFFECT_TIMEOUT, || drain.stderr().contains(&open));
    drain.signal(Signal::INT);
    let stopped = drain.wait(EFFECT_TIMEOUT);
    assert_eq!(stopped.code, 130, "{stopped}");
    assert!(stopped.stderr.contains("The drain goes on"), "{stopped}");
    let view = fleet.peers[client].http().node(&dead_name).expect("node");
    assert_eq!(view.availability.state, NodeAvailability::Draining);

    // The node returns. It has no engine, so its work ends in an error, and then the drain ends.
    let drain = fleet.peers[client].cli(["node", "drain", &dead_name]).start();
    fleet.peers[dead].restart();
    let done = drain.wait(EFFECT_TIMEOUT);
    assert_eq!(done.ok(), format!("{dead_name} is drained: nothing is open on it\n"));
    assert_eq!(fleet.peers[client].http().node_work(&dead_name).expect("the node answers").open, 0);
}

#[test]
fn removing_a_node_by_force_lists_the_groups_that_are_lost() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::with_ring(3, "force", 8, 1);
    // Each group has a single replica, so it is lost with its node.
    let ring = fleet.wait_ring_settled();
    let (leader, other) = (fleet.leader(), fleet.follower());
    let name = fleet.peers[other].name().to_owned();
    let held = |group: &&longshore_client::api::types::PlacementView| group.members == [name.as_str()];
    let lost: Vec<&str> = ring.groups.iter().filter(held).map(|group| group.group.as_str()).collect();
    assert!(!lost.is_empty(), "the other node holds at least one group");
    fleet.peers[leader].cli(["node", "rm", &name, "--yes"]).run().fails(1, &["is alive"], &["--force"]);
    fleet.peers[leader].cli(["node", "rm", &name, "--force"]).run().fails(2, &["by force"], &["--yes"]);
    let removed = fleet.peers[leader].cli(["node", "rm", &name, "--force", "--yes"]).run();
    assert!(
        removed.ok().contains(&format!("groups that lose their majority for good: {};", lost.join(", "))),
        "{removed}"
    );
    assert_ne!(fleet.peers[other].wait_exit(EFFECT_TIMEOUT), 0, "the removed node exits with an error");
    fleet.wait_settled();
    fleet.peers[leader]
        .http()
        .set_label("self", "after", "removal")
        .expect("the remaining node accepts changes");
}
