//! Changes of membership: learners, voters, and replicas that are removed or replaced.

use std::collections::BTreeSet;

use longshore_core::machine::{GroupError, Member, Role};
use longshore_core::{NodeId, ReplicaId};
use longshore_raft::consensus::config::Timings;

use crate::common::*;

fn replicas(ids: &[u64]) -> BTreeSet<ReplicaId> {
    ids.iter().copied().map(ReplicaId).collect()
}

/// Leads one fleet through several changes of membership, and prints each of them.
#[test]
fn fleet_grows_replaces_a_replica_and_removes_its_leader() {
    virtual_time(async {
        let mut fleet = Fleet::new(1, Timings::control());
        fleet.start(1).await;
        fleet.group(1).bootstrap().await.unwrap();
        fleet.group(1).propose("alone".into()).await.unwrap();
        println!("one node is a fleet");

        fleet.start(2).await;
        // A node that is not a member yet sends its commands to the nodes in its hints.
        fleet.group(2).propose("from outside".into()).await.unwrap();
        assert_eq!(fleet.group(2).status().role, Role::Learner);
        fleet.group(1).add_learner(member(&fleet, 2)).await.unwrap();
        fleet.agreed_lines().await;
        let refused = fleet.group(2).bootstrap().await.unwrap_err();
        assert!(matches!(refused, GroupError::Membership(_)), "{refused}");
        println!("a second follows as a learner");

        fleet.start(3).await;
        fleet.group(1).add_learner(member(&fleet, 3)).await.unwrap();
        fleet.group(1).change_voters(replicas(&[1, 2, 3])).await.unwrap();
        fleet.wait_for_all(|s| s.voters.len() == 3 && s.learners.is_empty()).await;
        println!("three vote");

        fleet.kill(3).await;
        fleet.group(2).propose("without three".into()).await.unwrap();
        fleet.wipe(3, 33);
        fleet.start(3).await;
        let leader = fleet.leader().unwrap();
        fleet.group(leader).add_learner(member(&fleet, 3)).await.unwrap();
        fleet.group(leader).change_voters(replicas(&[1, 2, 33])).await.unwrap();
        fleet.group(leader).remove_learner(ReplicaId(3)).await.unwrap();
        fleet.wait_for_all(|s| s.voters.len() == 3 && s.learners.is_empty()).await;
        assert_eq!(fleet.agreed_lines().await, ["alone", "from outside", "without three"]);
        println!("the third lost its disk, came back as another replica, and caught up");

        let leader = fleet.leader().unwrap();
        let remaining: Vec<u64> = (1..=3).filter(|&n| n != leader).map(|n| fleet.replicas[&n]).collect();
        fleet.group(leader).change_voters(replicas(&remaining)).await.unwrap();
        let old_leader = fleet.group(leader);
        old_leader.wait_for(|s| s.role != Role::Leader).await.unwrap();
        let successor = leader % 3 + 1;
        fleet.group(successor).propose("after".into()).await.unwrap();
        println!("the leader gave its vote away and stepped down");
        assert_eq!(fleet.agreed_lines().await.len(), 4);
    });
}

#[test]
fn invalid_membership_changes_are_refused_with_a_reason() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        let leader = fleet.leader().unwrap();
        let group = fleet.group(leader);
        let unknown = group.change_voters(replicas(&[1, 2, 9])).await.unwrap_err();
        assert!(matches!(&unknown, GroupError::Membership(why) if why.contains("r9")), "{unknown}");
        let none = group.change_voters(BTreeSet::new()).await.unwrap_err();
        assert!(matches!(none, GroupError::Membership(_)), "{none}");
        let voter = group.remove_learner(ReplicaId(2)).await.unwrap_err();
        assert!(matches!(&voter, GroupError::Membership(why) if why.contains("vote")), "{voter}");
        group.bootstrap().await.unwrap();
        assert_eq!(group.status().voters.len(), 3, "a second bootstrap changes nothing");
        let follower = fleet.group(leader % 3 + 1);
        let not_leader =
            follower.add_learner(Member { replica: ReplicaId(9), node: NodeId(9) }).await.unwrap_err();
        assert!(matches!(not_leader, GroupError::NotLeader { leader: Some(_), .. }), "{not_leader}");
    });
}

#[test]
fn new_replica_accepts_no_messages_to_its_predecessor() {
    virtual_time(async {
        let mut fleet = Fleet::of(3, 1, Timings::control()).await;
        for n in 0..5 {
            fleet.group(1).propose(format!("line {n}")).await.unwrap();
        }
        let leader = fleet.leader().unwrap();
        let wiped = leader % 3 + 1;
        fleet.kill(wiped).await;
        // The node comes back with an empty disk and a new replica id, which is not a member. The
        // leader still sends entries to the old replica id on this node.
        fleet.wipe(wiped, 77);
        fleet.start(wiped).await;
        fleet.group(leader).propose("meanwhile".into()).await.unwrap();
        sleep_ms(3000).await;
        let status = fleet.group(wiped).status();
        assert_eq!(
            (status.last_log, status.term, status.applied),
            (None, 0, None),
            "the new replica accepted a message to the old one"
        );
        // The old replica remains a voter, although nothing answers for it.
        assert_eq!(fleet.group(leader).status().voters.len(), 3);
    });
}

#[test]
fn removed_replica_does_not_disturb_the_group() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        let leader = fleet.leader().unwrap();
        let removed = leader % 3 + 1;
        // The replica is cut off while it is removed, so it does not learn of that.
        let others: Vec<NodeId> = (1..=3).filter(|&n| n != removed).map(NodeId).collect();
        fleet.net.partition(&[NodeId(removed)], &others);
        let remaining: Vec<u64> = (1..=3).filter(|&n| n != removed).collect();
        fleet.group(leader).change_voters(replicas(&remaining)).await.unwrap();
        fleet.group(leader).remove_learner(ReplicaId(removed)).await.unwrap();
        let term = fleet.group(leader).status().term;
        fleet.net.heal();
        sleep_ms(10_000).await;
        let status = fleet.group(leader).status();
        assert_eq!((status.role, status.term), (Role::Leader, term));
        fleet.group(leader).propose("undisturbed".into()).await.unwrap();
    });
}

/// A node that joins is added as a learner before it listens, and is never suspected.
#[test]
fn learner_catches_up_soon_although_its_first_append_is_lost() {
    virtual_time(async {
        let mut fleet = Fleet::of(3, 1, Timings::control()).await;
        fleet.start(4).await;
        sleep_ms(1_000).await;

        fleet.net.partition(&[1, 2, 3].map(NodeId), &[NodeId(4)]);
        let (leader, learner) = (fleet.group(1), member(&fleet, 4));
        let _added = spawn(async move { leader.add_learner(learner).await });
        sleep_ms(50).await;
        fleet.net.heal();

        let start = now();
        fleet.wait_for_all(|status| status.learners.len() == 1).await;
        assert!(ms_since(start) <= 3_000, "{} ms", ms_since(start));
    });
}
