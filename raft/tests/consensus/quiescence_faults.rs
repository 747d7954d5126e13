//! Quiescent groups whose nodes die, return, restart, or suspect each other wrongly.

use std::collections::BTreeSet;

use longshore_core::machine::GroupError;
use longshore_core::{NodeId, ReplicaId};
use longshore_raft::transport::memory::Link;

use crate::common::*;
use crate::quiescence::timings;

/// A fleet of three nodes whose group has applied three commands and is quiescent.
async fn quiescent_fleet(seed: u64) -> Fleet {
    let fleet = Fleet::of(3, seed, timings()).await;
    for n in 1..=3 {
        fleet.group(n).propose(format!("line {n}")).await.unwrap();
    }
    fleet.until_quiescent().await;
    sleep_ms(10_000 + seed * 17).await;
    fleet
}

fn others(node: u64) -> Vec<NodeId> {
    (1..=3).filter(|&n| n != node).map(NodeId).collect()
}

#[test]
fn dead_leader_of_a_quiescent_group_is_replaced_within_700_ms() {
    let mut gaps: Vec<u64> = (0..10)
        .map(|seed| {
            virtual_time(async {
                let mut fleet = quiescent_fleet(seed).await;
                let leader = fleet.leader().unwrap();
                let start = now();
                fleet.kill(leader).await;
                let survivor = *fleet.nodes.keys().next().unwrap();
                fleet.group(survivor).propose("after".into()).await.unwrap();
                let gap = ms_since(start);
                assert_eq!(fleet.agreed_lines().await.len(), 4);
                gap
            })
        })
        .collect();
    gaps.sort_unstable();
    println!("ms from the death of a leader at rest to the next acknowledged command: {gaps:?}");
    assert!(*gaps.last().unwrap() <= 700, "{gaps:?}");
}

#[test]
fn dead_leader_is_replaced_without_any_request() {
    virtual_time(async {
        let mut fleet = quiescent_fleet(1).await;
        let (term, leader) = fleet.leadership();
        fleet.kill(leader).await;
        let start = now();
        eventually("there is a new leader", || fleet.leader().is_some_and(|l| l != leader)).await;
        println!("another leader after {} ms", ms_since(start));
        assert!(ms_since(start) <= 700);
        fleet.until_quiescent().await;
        assert_eq!(fleet.leadership().0, term + 1, "there must be exactly one election");
        assert_eq!(fleet.group(fleet.leader().unwrap()).absent(), [member(&fleet, leader)]);
    });
}

/// When the follower returns, it lacks an entry, and the only living replica that has the entry is
/// quiescent. That one has to wake and win the election.
#[test]
fn group_serves_when_a_follower_returns_after_the_leader_died() {
    for seed in 0..10 {
        virtual_time(async {
            let mut fleet = quiescent_fleet(seed).await;
            let (_, leader) = fleet.leadership();
            let follower = leader % 3 + 1;
            fleet.kill(follower).await;
            fleet.group(leader).propose("without the follower".into()).await.unwrap();
            eventually("all living replicas are quiescent", || {
                fleet.nodes.values().all(|n| n.group.is_quiescent())
            })
            .await;
            assert_eq!(fleet.group(leader).absent(), [member(&fleet, follower)]);
            sleep_ms(20_000).await;
            fleet.kill(leader).await;
            sleep_ms(seed * 300).await;
            fleet.start(follower).await;
            let start = now();
            fleet.group(follower).propose("after".into()).await.unwrap();
            let gap = ms_since(start);
            assert!(gap <= 1500, "{gap} ms");
            let lines = fleet.agreed_lines().await;
            assert_eq!(lines[3..], ["without the follower", "after"]);
        });
    }
}

#[test]
fn returning_follower_catches_up_without_any_request() {
    for (name, dies) in [("dead", true), ("cut off", false)] {
        virtual_time(async {
            let mut fleet = quiescent_fleet(1).await;
            let (term, leader) = fleet.leadership();
            let follower = leader % 3 + 1;
            match dies {
                true => fleet.kill(follower).await,
                false => fleet.net.partition(&[NodeId(follower)], &others(follower)),
            }
            for n in 0..20 {
                fleet.group(leader).propose(format!("meanwhile {n}")).await.unwrap();
            }
            eventually("the leader is quiescent", || fleet.group(leader).is_quiescent()).await;
            assert_eq!(fleet.group(leader).absent(), [member(&fleet, follower)]);
            sleep_ms(60_000).await;
            // The group does not try to reach a dead follower, either.
            fleet.traffic.reset();
            sleep_ms(60_000).await;
            if dies {
                assert_eq!(fleet.traffic.total(), 0, "{:?}", fleet.traffic);
                fleet.start(follower).await;
            } else {
                fleet.net.heal();
            }
            let start = now();
            let applied = fleet.group(leader).status().applied;
            fleet.wait_for_all(|s| s.applied >= applied).await;
            println!("one that was {name} caught up after {} ms", ms_since(start));
            assert!(ms_since(start) <= 2_000);
            fleet.until_quiescent().await;
            assert_eq!(fleet.group(leader).absent(), []);
            assert_eq!(fleet.leadership(), (term, leader), "there was an election");
        });
    }
}

/// In a quiescent group no replica grants a lease. So a restarted replica would win if it
/// campaigned, and it must look for the leader first.
#[test]
fn restarted_follower_does_not_depose_a_quiescent_leader() {
    for seed in 0..5 {
        virtual_time(async {
            let mut fleet = quiescent_fleet(seed).await;
            let leadership = fleet.leadership();
            for pause_ms in [0, 300, 5_000] {
                for follower in (1..=3).filter(|&n| n != leadership.1) {
                    fleet.kill(follower).await;
                    sleep_ms(pause_ms).await;
                    fleet.start(follower).await;
                    let leader = fleet.group(leadership.1);
                    eventually("the follower knows the leader", || fleet.group(follower).leader().is_some())
                        .await;
                    fleet.until_quiescent().await;
                    sleep_ms(10_000).await;
                    assert_eq!(fleet.leadership(), leadership, "after a pause of {pause_ms} ms");
                    assert_eq!(fleet.group(follower).status().applied, leader.status().applied);
                }
            }
        });
    }
}

#[test]
fn restarted_leader_of_a_quiescent_group_is_replaced_within_700_ms() {
    virtual_time(async {
        let mut fleet = quiescent_fleet(1).await;
        let leader = fleet.leader().unwrap();
        let start = now();
        fleet.kill(leader).await;
        fleet.start(leader).await;
        fleet.group(leader % 3 + 1).propose("after".into()).await.unwrap();
        println!("restarted leader: next command acknowledged after {} ms", ms_since(start));
        assert!(ms_since(start) <= 700);
        assert_eq!(fleet.agreed_lines().await.len(), 4);
    });
}

#[test]
fn restarted_fleet_serves_within_3_s() {
    for seed in 0..5 {
        virtual_time(async {
            let mut fleet = quiescent_fleet(seed).await;
            for node in 1..=3 {
                fleet.kill(node).await;
            }
            sleep_ms(seed * 1000).await;
            for node in 1..=3 {
                fleet.start(node).await;
                sleep_ms(seed * 100).await;
            }
            let start = now();
            fleet.group(2).propose("after".into()).await.unwrap();
            println!("all restarted: next command acknowledged after {} ms", ms_since(start));
            assert!(ms_since(start) <= 3_000);
            assert_eq!(fleet.agreed_lines().await.len(), 4);
        });
    }
}

#[test]
fn false_suspicion_by_one_node_changes_nothing_in_a_quiescent_group() {
    virtual_time(async {
        let fleet = quiescent_fleet(1).await;
        let leadership = fleet.leadership();
        let suspecting = leadership.1 % 3 + 1;
        // This node suspects the leader and asks for votes. The third node grants the leader no
        // lease that would make it refuse.
        fleet.net.partition(&[NodeId(suspecting)], &[NodeId(leadership.1)]);
        sleep_ms(10_000).await;
        let third = fleet.group((leadership.1 + 1) % 3 + 1);
        third.propose("goes on".into()).await.unwrap();
        let status = third.status();
        assert_eq!((status.term, status.leader.unwrap().node.0), leadership);
        fleet.net.heal();
        assert_eq!(fleet.agreed_lines().await.len(), 4);
        fleet.until_quiescent().await;
        assert_eq!(fleet.leadership(), leadership);
    });
}

/// The failure detector considers the follower alive, but its replica accepts no entries.
#[test]
fn living_member_that_lags_behind_keeps_the_group_awake() {
    virtual_time(async {
        let fleet = quiescent_fleet(1).await;
        let (_, leader) = fleet.leadership();
        let lagging = leader % 3 + 1;
        fleet.traffic.refuse(Some((NodeId(lagging), "append")));
        fleet.group(leader).propose("not for one".into()).await.unwrap();
        for _ in 0..200 {
            sleep_ms(100).await;
            assert!(!fleet.group(leader).is_quiescent());
        }
        fleet.traffic.refuse(None);
        fleet.until_quiescent().await;
        assert_eq!(fleet.group(lagging).with_state(|l| l.count("not for one")), 1);
    });
}

/// A follower agrees to quiesce only after it has applied the last entry itself.
#[test]
fn group_quiesces_only_when_members_have_applied_the_last_commit() {
    for seed in 0..10 {
        virtual_time(async {
            let fleet = quiescent_fleet(seed).await;
            let (_, leader) = fleet.leadership();
            for other in others(leader) {
                let link = Link { loss_ppm: 400_000, delay_ms: 0..30, ..Link::default() };
                fleet.net.set_link(NodeId(leader), other, link);
            }
            let _ = fleet.group(leader).propose("last".into()).await;
            eventually("the leader is quiescent", || fleet.group(leader).is_quiescent()).await;
            let applied = |n: u64| fleet.group(n).status().applied;
            let absent = fleet.group(leader).absent();
            let present = (1..=3).filter(|&n| absent.iter().all(|m| m.node != NodeId(n)));
            present.for_each(|n| assert_eq!(applied(n), applied(leader), "node {n}"));
        });
    }
}

#[test]
fn leader_without_a_quorum_refuses_commands_and_does_not_quiesce() {
    virtual_time(async {
        let mut fleet = quiescent_fleet(1).await;
        let leader = fleet.leader().unwrap();
        for node in (1..=3).filter(|&n| n != leader) {
            fleet.kill(node).await;
        }
        let refused = fleet.group(leader).propose("alone".into()).await.unwrap_err();
        assert!(matches!(refused, GroupError::NoQuorum { .. }), "{refused}");
        sleep_ms(30_000).await;
        assert!(!fleet.group(leader).is_quiescent());
        fleet.start(leader % 3 + 1).await;
        fleet.group(leader).propose("together".into()).await.unwrap();
        assert_eq!(fleet.agreed_lines().await.last().unwrap(), "together");
    });
}

/// One of five nodes is dead, and the leader reaches only one other, the bridge. The remaining two
/// need the bridge's vote. But the bridge refuses it as long as it gets heartbeats from the leader,
/// so the leader has to fall silent.
#[test]
fn leader_without_a_quorum_lets_others_elect_a_new_one() {
    virtual_time(async {
        let mut fleet = Fleet::of(5, 1, timings()).await;
        fleet.group(1).propose("before".into()).await.unwrap();
        let leader = fleet.leader().unwrap();
        let others: Vec<u64> = (1..=5).filter(|&n| n != leader).collect();
        fleet.kill(others[0]).await;
        sleep_ms(1000).await;
        fleet.net.partition(&[NodeId(leader)], &[NodeId(others[2]), NodeId(others[3])]);
        let start = now();
        let replaced = || (1..4).any(|n| fleet.group(others[n]).is_leader());
        eventually("there is a new leader", replaced).await;
        println!("another leader after {} ms", ms_since(start));
        // The leader's lease, its silence, and the rest of the bridge's lease and timer.
        assert!(ms_since(start) <= 15_000);
        fleet.group(others[2]).propose("after".into()).await.unwrap();
        fleet.net.heal();
        assert_eq!(fleet.agreed_lines().await, ["before", "after"]);
    });
}

#[test]
fn replica_removed_while_dead_does_not_depose_the_leader() {
    virtual_time(async {
        let mut fleet = quiescent_fleet(1).await;
        let (_, leader) = fleet.leadership();
        let removed = leader % 3 + 1;
        fleet.kill(removed).await;
        let remaining: BTreeSet<ReplicaId> = (1..=3).filter(|&n| n != removed).map(ReplicaId).collect();
        fleet.group(leader).change_voters(remaining).await.unwrap();
        fleet.group(leader).remove_learner(ReplicaId(removed)).await.unwrap();
        let term = fleet.group(leader).status().term;
        eventually("the leader is quiescent", || fleet.group(leader).is_quiescent()).await;
        fleet.start(removed).await;
        sleep_ms(30_000).await;
        assert_eq!(fleet.group(leader).status().term, term);
        assert!(fleet.group(leader).is_quiescent());
    });
}

/// The links lose messages of all kinds, and nodes restart and suspect each other.
#[test]
fn group_quiesces_with_equal_states_despite_losses_and_restarts() {
    for seed in 0..4 {
        virtual_time(async {
            let mut fleet = quiescent_fleet(seed).await;
            for (a, b) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
                let link = Link { loss_ppm: 50_000, delay_ms: 0..15, ..Link::default() };
                fleet.net.set_link(NodeId(a), NodeId(b), link);
            }
            for n in 0..12 {
                let node = 1 + (seed + n) % 3;
                fleet.group(node).propose(format!("line {n} of {node}")).await.unwrap();
                sleep_ms(n * 700).await;
                if n % 4 == 3 {
                    fleet.kill(node).await;
                    sleep_ms(n * 200).await;
                    fleet.start(node).await;
                }
            }
            fleet.until_quiescent().await;
            let applied: BTreeSet<_> = (1..=3).map(|n| fleet.group(n).digest()).collect();
            assert_eq!(applied.len(), 1);
        });
    }
}

/// The leader's entries for a dead node wait without a time limit, and hold the replica's parts.
#[test]
fn stopped_leader_is_freed_although_a_follower_is_dead() {
    virtual_time(async {
        let mut fleet = quiescent_fleet(1).await;
        let leader = fleet.leader().unwrap();
        fleet.kill(leader % 3 + 1).await;
        sleep_ms(1_000).await;
        fleet.group(leader).propose("for the dead node".into()).await.unwrap();
        // The request in flight times out, and the next one waits for the node's return.
        sleep_ms(15_000).await;

        let transport = std::sync::Arc::downgrade(&fleet.nodes[&leader].transport);
        fleet.kill(leader).await;
        eventually("nothing holds the stopped node's transport", || transport.upgrade().is_none()).await;
    });
}
