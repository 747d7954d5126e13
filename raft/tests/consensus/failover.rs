//! Failover: how fast a dead leader is replaced, and what must not cause an election.

use std::sync::atomic::Ordering;

use longshore_core::NodeId;
use longshore_core::machine::{GroupError, Role};
use longshore_raft::consensus::config::Timings;

use crate::common::*;

/// Kills the leader. Returns the milliseconds until a command of a survivor is acknowledged.
async fn failover_ms(fleet: &mut Fleet, line: &str) -> u64 {
    let leader = fleet.leader().unwrap();
    let start = now();
    fleet.kill(leader).await;
    let survivor = *fleet.nodes.keys().next().unwrap();
    fleet.group(survivor).propose(line.into()).await.unwrap();
    ms_since(start)
}

#[test]
fn dead_leader_is_replaced_within_700_ms() {
    // openraft's own timers would take seconds. The failure detector makes this faster.
    for (name, timings) in [("control", Timings::control()), ("partition", Timings::partition())] {
        let mut gaps: Vec<u64> = (0..10)
            .map(|seed| {
                virtual_time(async {
                    let mut fleet = Fleet::of(3, seed, timings.clone()).await;
                    for n in 0..6 {
                        let line = fleet.group(1 + n % 3).propose(format!("line {n}")).await.unwrap();
                        assert_eq!(line, n + 1, "the reply is the number of the line");
                    }
                    // Varies the time between the last heartbeat and the death.
                    sleep_ms(seed * 17).await;
                    let gap = failover_ms(&mut fleet, "after").await;
                    assert_eq!(fleet.agreed_lines().await.len(), 7);
                    gap
                })
            })
            .collect();
        gaps.sort_unstable();
        println!("{name}: ms from the leader's death to the next acknowledged command: {gaps:?}");
        assert!(*gaps.last().unwrap() <= 700, "{gaps:?}");
    }
}

/// With slow syncs, a voter could campaign before the candidate that it voted for has become
/// leader. Both would then depose each other, and a failover would take seconds. So a voter lets
/// its candidate go first.
#[test]
fn candidates_with_slow_disks_do_not_depose_each_other() {
    for (sync_ms, limit_ms) in [(1, 600), (10, 650), (20, 750), (40, 900)] {
        let mut gaps = Vec::new();
        for seed in 0..10 {
            gaps.push(virtual_time(async {
                let mut fleet = Fleet::of(3, seed, Timings::control()).await;
                fleet.disks.values().for_each(|disk| disk.sync_ms.store(sync_ms, Ordering::Relaxed));
                fleet.group(1).propose("before".into()).await.unwrap();
                sleep_ms(300 + seed * 17).await;
                let gap = failover_ms(&mut fleet, "after").await;
                assert_eq!(fleet.agreed_lines().await, ["before", "after"]);
                gap
            }));
        }
        gaps.sort_unstable();
        println!("syncs of {sync_ms} ms: ms to the next acknowledged command: {gaps:?}");
        assert!(*gaps.last().unwrap() <= limit_ms, "syncs of {sync_ms} ms: {gaps:?}");
    }
}

/// Two of the four survivors have very slow disks. A candidate must wait for their votes: if it
/// campaigned again before they arrive, nobody would ever be elected. The simulator found this with
/// seeds 422 and 503 of the swarm profile.
#[test]
fn very_slow_disks_delay_an_election_but_do_not_prevent_it() {
    for sync_ms in [200, 763] {
        let mut gaps = Vec::new();
        for seed in 0..12 {
            gaps.push(virtual_time(async {
                let mut fleet = Fleet::of(5, seed, Timings::control()).await;
                fleet.group(1).propose("before".into()).await.unwrap();
                sleep_ms(300 + seed * 17).await;
                let leader = fleet.leader().unwrap();
                let others = (1..=5).filter(|node| *node != leader);
                for slow in others.skip((seed % 3) as usize).take(2) {
                    fleet.disks[&slow].sync_ms.store(sync_ms, Ordering::Relaxed);
                }
                let gap = failover_ms(&mut fleet, "after").await;
                assert_eq!(fleet.agreed_lines().await, ["before", "after"]);
                gap
            }));
        }
        gaps.sort_unstable();
        println!("two of four with syncs of {sync_ms} ms: ms to the next acknowledged command: {gaps:?}");
        // After the suspicion, three things wait for a sync on a slow disk: the vote, the leader's
        // first entry and the command.
        assert!(*gaps.last().unwrap() <= 700 + 5 * sync_ms, "syncs of {sync_ms} ms: {gaps:?}");
    }
}

#[test]
fn fleet_of_five_survives_the_loss_of_two_leaders() {
    virtual_time(async {
        let mut fleet = Fleet::of(5, 1, Timings::control()).await;
        let first = failover_ms(&mut fleet, "one").await;
        let second = failover_ms(&mut fleet, "two").await;
        println!("five nodes: {first} ms, then {second} ms");
        assert!(first <= 700 && second <= 700);
        assert_eq!(fleet.agreed_lines().await, ["one", "two"]);
    });
}

#[test]
fn restarted_leader_is_replaced_within_600_ms() {
    virtual_time(async {
        let mut fleet = Fleet::of(3, 1, Timings::partition()).await;
        fleet.group(2).propose("before".into()).await.unwrap();
        // The others notice the restart only if they have heard from the old process.
        sleep_ms(300).await;
        let leader = fleet.leader().unwrap();
        let start = now();
        fleet.kill(leader).await;
        fleet.start(leader).await;
        fleet.group(leader % 3 + 1).propose("after".into()).await.unwrap();
        let gap = ms_since(start);
        println!("restarted leader: next command acknowledged after {gap} ms");
        assert!(gap <= 600, "the restart was not noticed for {gap} ms");
        assert_eq!(fleet.agreed_lines().await, ["before", "after"]);
    });
}

#[test]
fn commands_and_reads_fail_without_a_quorum() {
    virtual_time(async {
        let mut fleet = Fleet::of(3, 1, Timings::control()).await;
        fleet.group(1).propose("before".into()).await.unwrap();
        fleet.kill(2).await;
        fleet.kill(3).await;
        sleep_ms(2000).await;
        let start = now();
        let refused = fleet.group(1).propose("alone".into()).await.unwrap_err();
        assert!(matches!(refused, GroupError::NoQuorum { .. }), "{refused}");
        assert_eq!(ms_since(start) / 1000, 10, "the command fails at its deadline");
        let failed_read = fleet.group(1).read_barrier().await.unwrap_err();
        assert!(matches!(failed_read, GroupError::NoQuorum { .. }), "{failed_read}");
        fleet.start(2).await;
        fleet.group(1).propose("together".into()).await.unwrap();
        assert_eq!(fleet.agreed_lines().await, ["before", "together"]);
    });
}

#[test]
fn follower_does_not_disturb_the_fleet_after_an_absence() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        let leader = fleet.leader().unwrap();
        let follower = leader % 3 + 1;
        let others: Vec<NodeId> = [1, 2, 3].into_iter().filter(|&n| n != follower).map(NodeId).collect();
        let term = fleet.group(leader).status().term;
        fleet.net.partition(&[NodeId(follower)], &others);
        // The follower suspects both others, and asks for votes again and again without success.
        sleep_ms(20_000).await;
        fleet.group(leader).propose("meanwhile".into()).await.unwrap();
        assert_eq!(fleet.group(follower).status().term, term, "a pre-vote raised the term");
        fleet.net.heal();
        fleet.agreed_lines().await;
        sleep_ms(2000).await;
        for node in fleet.nodes.values() {
            let status = node.group.status();
            assert_eq!(
                (status.term, status.leader.unwrap().node),
                (term, NodeId(leader)),
                "node {}",
                node.id
            );
        }
    });
}

#[test]
fn false_suspicion_by_one_node_changes_nothing() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        let leader = fleet.leader().unwrap();
        let (suspecting, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let term = fleet.group(leader).status().term;
        // This node suspects the leader, but still reaches the third node.
        fleet.net.partition(&[NodeId(suspecting)], &[NodeId(leader)]);
        sleep_ms(5000).await;
        fleet.group(other).propose("goes on".into()).await.unwrap();
        let status = fleet.group(leader).status();
        assert_eq!((status.role, status.term), (Role::Leader, term));
        // Only now can the node propose commands again. Before, it could not reach the leader, and
        // the third node forwards nothing.
        fleet.net.heal();
        fleet.group(suspecting).propose("back".into()).await.unwrap();
        assert_eq!(fleet.agreed_lines().await, ["goes on", "back"]);
    });
}

/// openraft keeps a lease that was given up switched off until the next term.
#[test]
fn false_suspicions_at_different_times_do_not_add_up() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        let leader = fleet.leader().unwrap();
        let term = fleet.group(leader).status().term;

        for suspecting in (1..=3).filter(|&node| node != leader) {
            fleet.net.partition(&[NodeId(suspecting)], &[NodeId(leader)]);
            sleep_ms(5000).await;
            fleet.net.heal();
            sleep_ms(5000).await;
        }

        let status = fleet.group(leader).status();
        assert_eq!((status.role, status.term), (Role::Leader, term));
    });
}

#[test]
fn leader_that_receives_nothing_is_replaced() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        let leader = fleet.leader().unwrap();
        for other in (1..=3).filter(|&n| n != leader) {
            fleet.net.cut(NodeId(other), NodeId(leader));
        }
        let start = now();
        let other = leader % 3 + 1;
        fleet.group(other).propose("after".into()).await.unwrap();
        println!("a leader that could only send was replaced after {} ms", ms_since(start));
        assert!(ms_since(start) < 2000);
        fleet.net.heal();
        assert_eq!(fleet.agreed_lines().await, ["after"]);
    });
}

#[test]
fn leadership_transfer_takes_at_most_200_ms() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::partition()).await;
        let leader = fleet.leader().unwrap();
        let successor = leader % 3 + 1;
        let start = now();
        fleet.group(leader).transfer_leader(member(&fleet, successor).replica).await.unwrap();
        fleet.group(leader).propose("after".into()).await.unwrap();
        println!("handed over and acknowledged after {} ms", ms_since(start));
        assert!(ms_since(start) <= 200);
        assert_eq!(fleet.leader(), Some(successor));
        let refused = fleet.group(leader).transfer_leader(member(&fleet, leader).replica).await.unwrap_err();
        assert!(
            matches!(refused, GroupError::NotLeader { leader: Some(l), .. } if l.node == NodeId(successor))
        );
    });
}

#[test]
fn replica_with_a_failed_disk_stops_and_the_others_continue() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        let leader = fleet.leader().unwrap();
        fleet.disks[&leader].log.poison("sync failed");
        let outcome = fleet.group(leader).propose("to a dying leader".into()).await.unwrap_err();
        assert!(
            matches!(outcome, GroupError::OutcomeUnknown { .. } | GroupError::Stopped { .. }),
            "{outcome}"
        );
        fleet.group(leader).wait_for(|s| s.role == Role::Stopped).await.unwrap();
        let fatal = fleet.group(leader).status().fatal.unwrap();
        assert!(fatal.contains("sync failed"), "{fatal}");
        let stopped = fleet.group(leader).propose("more".into()).await.unwrap_err();
        assert!(matches!(stopped, GroupError::Stopped { .. }), "{stopped}");
        let survivor = leader % 3 + 1;
        fleet.group(survivor).propose("the others".into()).await.unwrap();
    });
}

/// Runs on several threads and in real time, unlike the other tests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_works_on_threads_in_real_time() {
    let mut fleet = Fleet::of(3, 1, Timings::control()).await;
    let group = fleet.group(2);
    let lines = (0..200).map(|n| {
        let group = group.clone();
        async move { group.propose(format!("line {n}")).await.unwrap() }
    });
    futures_util::future::join_all(lines).await;
    let gap = failover_ms(&mut fleet, "after").await;
    println!("real time: {gap} ms from death to the next acknowledged command");
    assert!(gap < 5000, "the failover took {gap} ms, which is long even on a busy machine");
    assert_eq!(fleet.agreed_lines().await.len(), 201);
}

/// openraft waits for a heartbeat's reply before it sends the next one.
#[test]
fn lost_heartbeats_do_not_cost_the_leader_its_lease() {
    virtual_time(async {
        let fleet = Fleet::of(3, 1, Timings::control()).await;
        let leader = fleet.leader().unwrap();
        let followers: Vec<NodeId> = (1..=3).filter(|&node| node != leader).map(NodeId).collect();
        let term = fleet.group(leader).status().term;

        // Longer than the interval of heartbeats, and too short for a suspicion.
        fleet.net.partition(&[NodeId(leader)], &followers);
        sleep_ms(250).await;
        fleet.net.heal();
        sleep_ms(1_500).await;

        let status = fleet.group(leader).status();
        assert_eq!(status.term, term);
        assert!(status.quorum_ack_ms.is_some_and(|ms| ms <= 250), "{status:?}");
    });
}

/// A restarted follower would honour its old leader's lease for another 2 s.
#[test]
fn restarted_control_group_needs_only_one_election_timeout() {
    for seed in 0..5 {
        virtual_time(async {
            let mut fleet = Fleet::of(3, seed, Timings::control()).await;
            for node in 1..=3 {
                fleet.kill(node).await;
            }
            for node in 1..=3 {
                fleet.start(node).await;
            }

            let start = now();
            fleet.group(2).propose("after".into()).await.unwrap();
            assert!(ms_since(start) <= 2_200, "{} ms", ms_since(start));
        });
    }
}
