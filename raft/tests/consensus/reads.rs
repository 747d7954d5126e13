//! Linearizable reads: after a read barrier, a replica shows everything that was acknowledged
//! before.

use std::time::Duration;

use longshore_core::NodeId;
use longshore_core::ids::ReplicaId;
use longshore_core::machine::GroupError;
use longshore_raft::consensus::config::Timings;
use longshore_raft::transport::memory::Link;

use crate::common::*;

#[test]
fn every_replica_reads_all_acknowledged_commands() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        for n in 1..=20u64 {
            let (writer, reader) = (1 + n % 3, 1 + (n + 1) % 3);
            fleet.group(writer).propose(format!("line {n}")).await.unwrap();
            fleet.group(reader).read_barrier().await.unwrap();
            let seen = fleet.group(reader).with_state(|l| l.lines.len());
            assert!(seen as u64 >= n, "node {reader} read {seen} of {n} lines");
        }
    });
}

#[test]
fn old_leader_that_is_cut_off_serves_no_reads() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        fleet.group(1).propose("old".into()).await.unwrap();
        let old = fleet.leader().unwrap();
        let others: Vec<NodeId> = (1..=3).filter(|&n| n != old).map(NodeId).collect();
        fleet.net.partition(&[NodeId(old)], &others);
        // The old leader still considers itself leader. With a lease, it would serve this read.
        let early = fleet.group(old);
        let early = spawn(async move { (early.read_barrier().await, early.with_state(|l| l.lines.len())) });
        let other = others[0].0;
        fleet.group(other).propose("new".into()).await.unwrap();
        let late = fleet.group(old).read_barrier().await.unwrap_err();
        assert!(matches!(late, GroupError::NoQuorum { .. } | GroupError::NotLeader { .. }), "{late}");
        let (barrier, seen) = early.await.unwrap();
        assert!(barrier.is_err(), "the old leader served a read of {seen} lines without a quorum");
        fleet.net.heal();
        fleet.group(old).read_barrier().await.unwrap();
        assert_eq!(fleet.group(old).with_state(|l| l.count("new")), 1);
    });
}

/// The leader asks its followers once or twice for all reads, and sends no heartbeats for them.
#[test]
fn concurrent_reads_share_confirmations_of_the_leader() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        fleet.group(1).propose("line".into()).await.unwrap();
        let leader = fleet.group(fleet.leader().unwrap());
        leader.read_barrier().await.unwrap();
        fleet.traffic.reset();
        let reads = (0..100).map(|_| leader.read_barrier());
        let results = futures_util::future::join_all(reads).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        let confirmations = fleet.traffic.count("confirm");
        assert!((1..=2).contains(&confirmations), "{confirmations} confirmations for 100 reads");
        assert_eq!(fleet.traffic.count("append"), 0, "{:?}", fleet.traffic);
    });
}

/// The follower and the leader are a majority of three, so the leader asks nobody else.
#[test]
fn read_through_a_follower_takes_one_message() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        let follower = fleet.leader().unwrap() % 3 + 1;
        fleet.group(follower).propose("line".into()).await.unwrap();
        fleet.group(follower).read_barrier().await.unwrap();
        fleet.traffic.reset();
        fleet.group(follower).read_barrier().await.unwrap();
        assert_eq!((fleet.traffic.count("read-index"), fleet.traffic.total()), (1, 1), "{:?}", fleet.traffic);
    });
}

/// The old leader still considers itself the leader and reaches the others again. But they have
/// voted for another one, so they do not confirm it.
#[test]
fn old_leader_that_returns_serves_no_stale_reads() {
    for seed in 0..5 {
        virtual_time(async {
            let fleet = Fleet::of(3, seed, Timings::control()).await;
            fleet.group(1).propose("old".into()).await.unwrap();
            let old = fleet.leader().unwrap();
            let others: Vec<NodeId> = (1..=3).filter(|&n| n != old).map(NodeId).collect();
            fleet.net.partition(&[NodeId(old)], &others);
            fleet.group(others[0].0).propose("new".into()).await.unwrap();
            // No message has reached the old leader since it was cut off.
            fleet.net.heal();
            fleet.group(old).read_barrier().await.unwrap();
            assert_eq!(fleet.group(old).with_state(|l| l.count("new")), 1);
        });
    }
}

/// Without a delay, the leader sends two messages for each entry: the entry, and the announcement
/// that it is committed.
#[test]
fn delayed_commit_announcements_save_messages_and_delay_no_read() {
    virtual_time(async {
        let appends = async |delay_ms| {
            let timings =
                Timings { commit_news_hold: Duration::from_millis(delay_ms), ..Timings::partition() };
            let fleet = Fleet::of(3, 1, timings).await;
            let leader = fleet.leader().unwrap();
            fleet.group(leader).propose("first".into()).await.unwrap();
            sleep_ms(50).await;
            fleet.traffic.reset();
            for n in 0..50 {
                fleet.group(leader).propose(format!("line {n}")).await.unwrap();
                sleep_ms(5).await;
            }
            let count = fleet.traffic.count("append");
            // Followers read new lines before the delayed announcements would have arrived.
            for node in (1..=3).filter(|&node| node != leader) {
                fleet.group(leader).propose(format!("for {node}")).await.unwrap();
                let start = now();
                fleet.group(node).read_barrier().await.unwrap();
                assert!(ms_since(start) <= 5, "a read took {} ms", ms_since(start));
                assert_eq!(fleet.group(node).with_state(|l| l.count(&format!("for {node}"))), 1);
            }
            count
        };
        let (with, without) = (appends(20).await, appends(0).await);
        // Usually 100 and 200. Some entries carry the announcement of the previous one in any case.
        assert!(with <= 110 && without >= 160, "{with} messages with a delay, {without} without");
    });
}

/// In a large group, the leader skips most heartbeats to learners, and tells openraft that they were
/// answered. A fifth voter is added in one step, so its answer can complete a majority at once.
#[test]
fn skipped_heartbeat_of_a_new_voter_confirms_no_leader() {
    virtual_time(async {
        let mut fleet = Fleet::of(4, 1, Timings::control()).await;
        for node in 5..=9 {
            fleet.start(node).await;
            fleet.group(1).add_learner(member(&fleet, node)).await.unwrap();
        }
        sleep_ms(1_500).await;
        assert_eq!(fleet.leader(), Some(1));

        fleet.net.partition(&[1, 2].map(NodeId), &Vec::from_iter((3..=9).map(NodeId)));
        let leader = fleet.group(1);
        let _change = spawn(async move { leader.change_voters((1..=5).map(ReplicaId).collect()).await });
        eventually("the leader has appended the change", || fleet.group(1).status().voters.len() == 5).await;

        let read = fleet.group(1).read_barrier().await;
        assert!(read.is_err(), "two of five voters have confirmed the leader");
    });
}

/// As after `node rm` in a fleet of three. The follower is dropped before it confirms the read.
#[test]
fn read_ends_when_its_leader_becomes_the_only_member() {
    for seed in 0..5 {
        virtual_time(async {
            let mut fleet = Fleet::of(3, seed, Timings::partition()).await;
            fleet.kill(3).await;
            fleet.net.set_link(NodeId(2), NodeId(1), Link { delay_ms: 5..10, ..Link::default() });
            let leader = fleet.group(1);
            let shrinking = spawn(async move {
                leader.change_voters([ReplicaId(1)].into()).await.unwrap();
                leader.remove_learner(ReplicaId(2)).await.unwrap();
            });

            let mut reads = Vec::new();
            while !shrinking.is_finished() {
                let reader = fleet.group(1);
                let start = now();
                reads.push(spawn(async move { reader.read_barrier().await.map(|_| ms_since(start)) }));
                sleep_ms(1).await;
            }
            for read in reads {
                let took_ms = read.await.unwrap().unwrap();
                assert!(took_ms < 200, "a read took {took_ms} ms");
            }
        });
    }
}
