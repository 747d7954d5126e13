//! Restarts of groups that lost their majority, from one survivor or a saved state.

use std::collections::BTreeSet;
use std::sync::Arc;

use longshore_core::machine::Member;
use longshore_core::{FormatLevel, NodeId, ReplicaId};
use longshore_raft::consensus::config::Timings;
use longshore_raft::consensus::formats::Formats;
use longshore_raft::consensus::restart::{GroupImage, RestartOptions, Source, last_position};

use crate::common::{Fleet, GROUP, Ledger, member, virtual_time};

/// Restarted groups continue after this index. The old groups never reach it.
const AFTER_INDEX: u64 = 1 << 40;

/// Restarts the group on `node`, with `replica` as its only voter.
async fn restart(fleet: &mut Fleet, node: u64, replica: u64, source: Source) {
    let disk = fleet.disks[&node].clone();
    let restart = RestartOptions {
        group: GROUP,
        source,
        voter: Member { replica: ReplicaId(replica), node: NodeId(node) },
        after_index: AFTER_INDEX,
        machine: Ledger::default(),
        snapshots: disk.snapshots.clone(),
        formats: Formats::new(FormatLevel::LATEST),
    };
    restart.run(Arc::new(disk)).await.unwrap();
    fleet.replicas.insert(node, replica);
}

#[test]
fn group_restarted_from_one_survivor_keeps_its_data_and_grows() {
    virtual_time(async {
        let timings = Timings { snapshot_every_entries: 20, keep_entries: 5, ..Timings::control() };
        let mut fleet = Fleet::of(3, 11, timings).await;
        for line in 0..50 {
            fleet.group(1).propose(format!("line {line}")).await.unwrap();
        }
        let before = fleet.agreed_lines().await;
        let term = fleet.group(1).status().term;
        for node in 1..=3 {
            fleet.kill(node).await;
        }
        restart(&mut fleet, 1, 101, Source::Replica(ReplicaId(1))).await;
        // After a crash, the node may restart the group again. That must change nothing.
        restart(&mut fleet, 1, 101, Source::Replica(ReplicaId(1))).await;
        fleet.wipe(2, 102);
        fleet.wipe(3, 103);
        fleet.start(1).await;
        fleet.group(1).propose("after the loss".into()).await.unwrap();
        let status = fleet.group(1).status();
        assert!(status.term > term && status.applied > Some(AFTER_INDEX), "{status:?}");
        for node in [2, 3] {
            fleet.start(node).await;
            fleet.group(1).add_learner(member(&fleet, node)).await.unwrap();
        }
        fleet.group(1).change_voters(BTreeSet::from([101, 102, 103].map(ReplicaId))).await.unwrap();
        let lines = fleet.agreed_lines().await;
        assert_eq!(lines[..50], before[..]);
        assert_eq!(lines[50..], ["after the loss"]);
        fleet.kill(1).await;
        fleet.group(2).propose("without the survivor".into()).await.unwrap();
    });
}

#[test]
fn restart_keeps_uncommitted_entries() {
    virtual_time(async {
        let mut fleet = Fleet::of(3, 12, Timings::control()).await;
        fleet.group(1).propose("committed".into()).await.unwrap();
        let leader = fleet.leader().unwrap();
        let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
        for node in &others {
            fleet.kill(*node).await;
        }
        let result = fleet.group(leader).propose("alone".into()).await;
        assert!(result.is_err(), "a command was acknowledged without a majority");
        let disk = fleet.disks[&leader].clone();
        let position = |node: u64| {
            let disk = fleet.disks[&node].clone();
            let snapshots = disk.snapshots.clone();
            last_position(Arc::new(disk), snapshots, GROUP, ReplicaId(node))
        };
        assert!(position(leader).await.unwrap() > position(others[0]).await.unwrap());
        drop(disk);
        fleet.kill(leader).await;
        restart(&mut fleet, leader, 100, Source::Replica(ReplicaId(leader))).await;
        fleet.start(leader).await;
        assert_eq!(fleet.agreed_lines().await, ["committed", "alone"]);
    });
}

#[test]
fn group_restarts_from_a_saved_edited_or_empty_state() {
    virtual_time(async {
        let mut fleet = Fleet::of(1, 13, Timings::control()).await;
        fleet.group(1).propose("saved".into()).await.unwrap();
        let (image, ()) = fleet.group(1).image(|_| ()).await.unwrap();
        assert!(image.last.is_some_and(|last| last.index < AFTER_INDEX));
        fleet.kill(1).await;
        let (edited, lines) = GroupImage::edit(&image.data, FormatLevel::V0_2, |ledger: &mut Ledger| {
            ledger.lines.push((0, "edited".to_owned()));
            Ok(ledger.lines.len())
        })
        .unwrap();
        assert_eq!((lines, GroupImage::machine::<Ledger>(&edited).unwrap().lines.len()), (2, 2));
        let sources = [
            (Source::Image(image.data), vec!["saved"]),
            (Source::Image(edited), vec!["saved", "edited"]),
            (Source::Nothing, vec![]),
        ];
        for (source, lines) in sources {
            fleet.wipe(1, 200 + lines.len() as u64);
            restart(&mut fleet, 1, 300 + lines.len() as u64, source).await;
            fleet.start(1).await;
            assert_eq!(fleet.agreed_lines().await, lines);
            fleet.group(1).propose("new".into()).await.unwrap();
            fleet.kill(1).await;
        }
    });
}
