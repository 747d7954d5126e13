//! Transfers of leadership that any node can request.

use longshore_core::machine::GroupError;
use longshore_core::{NodeId, ReplicaId};
use longshore_raft::consensus::config::Timings;

use crate::common::*;
use crate::quiescence::timings;
use crate::remote::open_remote;

#[test]
fn any_node_can_request_a_leadership_transfer() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, timings()).await;
        let (remote, _monitor) = open_remote(&fleet, &[1, 2, 3]);
        let led_by = |node: u64| move |s: &_| leads(s, node);
        let next = |node: u64| node % 3 + 1;

        let first = fleet.leader().unwrap();
        let (second, third) = (next(first), next(next(first)));
        fleet.group(second).transfer_leader_from_afar(member(&fleet, third).replica).await.unwrap();
        fleet.wait_for_all(led_by(third)).await;
        // A follower requests leadership for itself. Then a request for the current leader changes
        // nothing, even in a quiescent group. A node without a replica can request transfers, too.
        fleet.group(second).transfer_leader_from_afar(member(&fleet, second).replica).await.unwrap();
        fleet.wait_for_all(led_by(second)).await;
        fleet.until_quiescent().await;
        fleet.group(second).transfer_leader_from_afar(member(&fleet, second).replica).await.unwrap();
        remote.transfer_leader_from_afar(member(&fleet, second).replica).await.unwrap();
        assert_eq!(fleet.leader(), Some(second), "a transfer to the leader changed the leader");
        remote.transfer_leader_from_afar(member(&fleet, first).replica).await.unwrap();
        fleet.wait_for_all(led_by(first)).await;
        assert_eq!(remote.propose("after".into()).await.unwrap(), 1);
    });
}

fn leads(status: &longshore_core::machine::GroupStatus, node: u64) -> bool {
    status.leader.is_some_and(|leader| leader.node == NodeId(node))
}

/// During a transfer, the leader accepts no commands until its successor leads. A learner can never
/// lead, so the group would hang.
#[test]
fn transfer_to_a_learner_is_refused() {
    virtual_time(async {
        let mut fleet = Fleet::of(1, 1, timings()).await;
        fleet.start(2).await;
        let (group, learner) = (fleet.group(1), member(&fleet, 2));
        group.add_learner(learner).await.unwrap();
        group.propose("before".into()).await.unwrap();
        let refused = group.transfer_leader(learner.replica).await.unwrap_err();
        assert!(matches!(&refused, GroupError::Membership(text) if text.contains("no vote")), "{refused}");
        group.propose("after".into()).await.unwrap();
        assert_eq!(fleet.agreed_lines().await, ["before", "after"]);
    });
}

#[test]
fn transfer_to_an_unfit_successor_is_refused() {
    virtual_time(async {
        let mut fleet = Fleet::of(3, 1, timings()).await;
        let (remote, _monitor) = open_remote(&fleet, &[1, 2, 3]);
        let leader = fleet.leader().unwrap();
        let (other, dead) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let dead_replica = member(&fleet, dead).replica;
        fleet.kill(dead).await;
        let group = fleet.group(leader);
        eventually("the dead node is suspected", || {
            fleet.nodes[&leader].monitor.state(NodeId(dead))
                != longshore_raft::consensus::monitor::PeerState::Alive
        })
        .await;
        for (replica, why) in [(ReplicaId(99), "no vote"), (dead_replica, "cannot be reached")] {
            for refused in [
                group.transfer_leader_from_afar(replica).await.unwrap_err(),
                fleet.group(other).transfer_leader_from_afar(replica).await.unwrap_err(),
                remote.transfer_leader_from_afar(replica).await.unwrap_err(),
            ] {
                let names_reason = matches!(&refused, GroupError::Membership(text) if text.contains(why));
                assert!(names_reason, "{refused}");
            }
        }
        assert_eq!(fleet.leader(), Some(leader));
        let successor = member(&fleet, other).replica;
        drop(group);
        fleet.kill(leader).await;
        fleet.kill(other).await;
        let no_quorum = remote.transfer_leader_from_afar(successor).await.unwrap_err();
        assert!(matches!(no_quorum, GroupError::NoQuorum { .. }), "{no_quorum}");
    });
}

/// A follower that has just caught up has applied entries that are minutes old. If it led with
/// their log time, expired keys would come back.
#[test]
fn new_leader_does_not_continue_with_the_log_time_of_old_entries() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, timings()).await;
        let old = fleet.leader().unwrap();
        let follower = old % 3 + 1;
        let others: Vec<NodeId> = (1..=3).filter(|&n| n != follower).map(NodeId).collect();
        fleet.net.partition(&[NodeId(follower)], &others);
        sleep_ms(1_000).await;
        fleet.group(old).propose("line".into()).await.unwrap();
        sleep_ms(60_000).await;
        fleet.net.heal();
        eventually("the follower has caught up", || {
            fleet.group(follower).with_state(|l| l.count("line")) == 1
        })
        .await;
        let before = fleet.group(old).log_time();
        fleet.group(old).transfer_leader(member(&fleet, follower).replica).await.unwrap();
        eventually("the follower leads", || fleet.group(follower).is_leader()).await;
        let after = fleet.group(follower).log_time();
        assert!(after >= before, "the new leader is at {after:?}, the old one was at {before:?}");
    });
}

/// The leader takes no writes during a transfer. Here no other replica could end that: the only
/// other living voter lacks an entry, and so cannot win.
#[test]
fn leader_campaigns_again_if_its_successor_dies() {
    for timings in [Timings::control(), timings()] {
        virtual_time(async {
            let mut fleet = Fleet::of(3, 1, timings).await;
            let leader = fleet.leader().unwrap();
            let successor = leader % 3 + 1;
            let lagging = successor % 3 + 1;
            fleet.kill(lagging).await;
            fleet.group(leader).propose("before".into()).await.unwrap();

            let successor_replica = member(&fleet, successor).replica;
            fleet.kill(successor).await;
            let failed = fleet.group(leader).transfer_leader(successor_replica).await.unwrap_err();
            assert!(matches!(failed, GroupError::NoQuorum { .. }), "{failed}");

            fleet.start(lagging).await;
            fleet.group(leader).propose("after".into()).await.unwrap();
            assert_eq!(fleet.agreed_lines().await, ["before", "after"]);
        });
    }
}
