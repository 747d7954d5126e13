//! Tests of the history with in-memory tables, on one node and on several.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::machine::LogTime;
use longshore_core::{NodeId, Runtime};
use longshore_model::operations::{
    Failure, FailureKind, Operation, OperationFilter, OperationId, OperationKind, OperationState, Operations,
    Part, SubOperationId, Submission,
};
use longshore_raft::transport::memory::MemoryNetwork;
use longshore_raft::transport::{Handler, Lane, Replier};
use longshore_storage::tables::{MemTables, Opened, Tables, TablesError};

use super::calls::{HistoryCall, HistoryReply};
use super::recorder::RecordedOperations;
use super::records::{self, HistoryKey, PAGE_OPERATIONS_MAX, Page};
use super::*;

const DAY_MS: u64 = 24 * 3_600_000;

/// Operations of one session, submitted at these times, with one part each. None has ended yet.
/// Those with an odd number will fail.
fn submitted(unix_ms: &[u64]) -> Operations {
    let mut operations = Operations::default();
    for (index, unix_ms) in (1..).zip(unix_ms) {
        let submission = Submission {
            session: "nightly".parse().unwrap(),
            kind: OperationKind::Pull { images: vec!["busybox".parse().unwrap()] },
            strategy: longshore_model::operations::Strategy::Local,
            places: Default::default(),
            parts: vec![Part { node: NodeId(1), work: 0, why: None }],
            left_out: Vec::new(),
            timeout_ms: 60_000,
            submitted_by: NodeId(1).into(),
            unix_ms: *unix_ms,
            retry_of: None,
            asked: [0; 32],
            key: None,
        };
        operations.submit(id(index), LogTime(*unix_ms), submission).unwrap();
    }
    operations
}

fn id(index: u64) -> OperationId {
    let session: longshore_model::operations::SessionId = "nightly".parse().unwrap();
    OperationId { index, position: 0, partition: session.partition() }
}

fn end(operations: &mut Operations, index: u64) {
    let key = SubOperationId { operation: id(index), index: 0 };
    let at = operations.get(id(index)).unwrap().submitted_unix_ms;
    operations.claim(key, NodeId(1), 1, LogTime(at), at);
    let failure = Failure { error: "no such image".into(), kind: FailureKind::Final };
    let outcome = if index.is_multiple_of(2) { Ok("done".to_owned()) } else { Err(failure) };
    operations.finish(key, 1, outcome, LogTime(at + 1), at + 1);
}

/// Ended operations, submitted at these times.
fn ended(unix_ms: &[u64]) -> Vec<Operation> {
    let mut operations = submitted(unix_ms);
    (1..=unix_ms.len() as u64).for_each(|index| end(&mut operations, index));
    operations.all().cloned().collect()
}

fn indexes(operations: &[Operation]) -> Vec<u64> {
    operations.iter().map(|operation| operation.id.index).collect()
}

fn everything(limit: u32) -> OperationFilter {
    OperationFilter { limit, ..OperationFilter::default() }
}

fn recorded(unix_ms: &[u64]) -> MemTables {
    let tables = MemTables::new();
    assert_eq!(records::record(&tables, &ended(unix_ms)).unwrap(), unix_ms.len());
    tables
}

#[test]
fn operations_are_recorded_once_and_found_unchanged() {
    let tables = recorded(&[10, 5, 7]);
    let operations = ended(&[10, 5, 7]);
    assert_eq!(records::record(&tables, &operations).unwrap(), 0);
    for operation in &operations {
        assert_eq!(records::find(&tables, operation.id).unwrap().as_ref(), Some(operation));
    }
    assert_eq!(records::find(&tables, id(4)).unwrap(), None);
    let Page { operations, next } = records::page(&tables, &everything(9), None).unwrap();
    assert_eq!((indexes(&operations), next), (vec![1, 3, 2], None), "newest first");
}

#[test]
fn pages_add_up_to_the_listing() {
    let times: Vec<u64> = (0..700).map(|number| number / 2 * 10).collect();
    let tables = recorded(&times);
    let all = |listing: &OperationFilter| {
        let (mut all, mut before, mut pages) = (Vec::new(), None, 0);
        loop {
            let page = records::page(&tables, listing, before).unwrap();
            assert!(page.operations.len() <= PAGE_OPERATIONS_MAX);
            all.extend(indexes(&page.operations));
            pages += 1;
            match page.next {
                Some(next) => before = Some(next),
                None => return (all, pages),
            }
        }
    };
    let newest_first: Vec<u64> = (1..=700).rev().collect();
    assert_eq!(all(&everything(1_000)), (newest_first.clone(), 3));
    let failed = OperationFilter { state: Some(OperationState::Failed), ..everything(1_000) };
    let odd: Vec<u64> = newest_first.iter().copied().filter(|index| index % 2 == 1).collect();
    assert_eq!(all(&failed).0, odd);
    let since = OperationFilter { since_unix_ms: 3_490, ..everything(1_000) };
    assert_eq!(all(&since).0, [700, 699]);
    for nothing in [
        OperationFilter { kind: Some("push".into()), ..everything(9) },
        OperationFilter { active: true, ..everything(9) },
        OperationFilter { session: Some("other".parse().unwrap()), ..everything(9) },
        everything(0),
    ] {
        assert_eq!(all(&nothing).0, Vec::<u64>::new());
    }
    let first = records::page(&tables, &everything(2), None).unwrap();
    assert_eq!(indexes(&first.operations), [700, 699]);
    assert_eq!(first.next, Some(HistoryKey { unix_ms: 3_490, id: id(699) }));
}

#[test]
fn old_and_surplus_records_are_removed() {
    let tables = recorded(&(0..600).collect::<Vec<u64>>());
    assert_eq!(records::prune(&tables, 0, 1_000).unwrap(), 0);
    assert_eq!(records::prune(&tables, 50, 1_000).unwrap(), 50);
    assert_eq!(records::find(&tables, id(50)).unwrap(), None);
    assert!(records::find(&tables, id(51)).unwrap().is_some());
    assert_eq!(records::prune(&tables, 50, 7).unwrap(), 543);
    assert_eq!(records::count(&tables).unwrap(), 7);
    let remaining = records::page(&tables, &everything(9), None).unwrap();
    assert_eq!(indexes(&remaining.operations), (594..=600).rev().collect::<Vec<u64>>());
    assert_eq!(records::prune(&tables, u64::MAX, 7).unwrap(), 7);
    assert_eq!(records::find(&tables, id(600)).unwrap(), None);
}

#[test]
fn recent_ended_operations_are_taken_once() {
    let mut operations = submitted(&[10, 20, 30]);
    let mut known = RecordedOperations::default();
    assert_eq!(known.take_new(&operations, 0), (Vec::new(), true));
    end(&mut operations, 3);
    end(&mut operations, 1);
    let (new, all) = known.take_new(&operations, 15);
    assert_eq!((indexes(&new), all), (vec![3], true));
    end(&mut operations, 2);
    assert_eq!(indexes(&known.take_new(&operations, 15).0), [2]);
    assert_eq!(known.take_new(&operations, 15), (Vec::new(), true));
}

#[test]
fn many_operations_are_taken_in_batches() {
    let mut operations = submitted(&vec![0; 300]);
    (1..=300).for_each(|index| end(&mut operations, index));
    let (mut known, mut taken, mut batches) = (RecordedOperations::default(), BTreeSet::new(), 0);
    loop {
        let (new, all) = known.take_new(&operations, 0);
        taken.extend(indexes(&new));
        batches += 1;
        if all {
            break;
        }
    }
    assert!(taken.len() == 300 && batches > 1, "{} in {batches} batches", taken.len());
}

#[test]
fn histories_are_queried_only_for_dropped_operations() {
    let now = 10 * DAY_MS;
    let hour_ago = OperationFilter { since_unix_ms: now - DAY_MS / 24, ..everything(5) };
    let (few, enough) = (ended(&[1, 2]), ended(&[1, 2, 3, 4, 5]));
    assert!(!reaches_beyond(&hour_ago, &few, now), "groups have everything that ended in the last hour");
    for listing in [
        everything(5),
        OperationFilter { since_unix_ms: now - 2 * DAY_MS, ..everything(5) },
        OperationFilter { since_unix_ms: now - DAY_MS, ..everything(5) },
        OperationFilter { kind: Some("pull".into()), ..hour_ago.clone() },
    ] {
        assert!(reaches_beyond(&listing, &few, now), "{listing:?}");
        assert!(!reaches_beyond(&listing, &enough, now), "{listing:?}: the limit is reached");
        assert!(
            !reaches_beyond(&OperationFilter { active: true, ..listing }, &few, now),
            "groups have all active operations"
        );
    }
}

#[test]
fn merged_listing_prefers_the_version_of_the_group() {
    let histories = ended(&[10, 20, 30, 40]);
    let mut groups = histories[1..3].to_vec();
    groups[0].cancelled_by = Some(NodeId(9).into());
    let all = merged(groups, histories, 3);
    assert_eq!(indexes(&all), [4, 3, 2]);
    assert_eq!(all[2].cancelled_by, Some(NodeId(9).into()));
}

#[tokio::test]
async fn retention_uses_the_wall_clock() {
    let now = Runtime::unix_time_ms();
    let tables = Arc::new(recorded(&[now - 3 * DAY_MS, now - 2 * DAY_MS, now - DAY_MS / 2, now]));
    let history = of_tables(tables, Duration::from_millis(DAY_MS)).await;
    assert_eq!((history.prune().await, history.prune().await), (Ok(2), Ok(0)));
    let HistoryReply::Page(page) =
        history.answer(HistoryCall::Page { listing: everything(9), before: None }).await
    else {
        panic!("the history is open")
    };
    assert_eq!(indexes(&page.operations), [4, 3]);
    history.close().await;
    let closed = history.answer(HistoryCall::Find(id(4))).await;
    assert!(matches!(closed, HistoryReply::Unavailable(_)), "{closed:?}");
}

async fn of_tables(tables: Arc<MemTables>, keep: Duration) -> Arc<History> {
    let history = History::new(Arc::new(move || Ok((tables.clone() as Arc<dyn Tables>, Opened::Kept))), keep);
    assert!(history.open_tables().await);
    history
}

/// Passes requests to the history, as the node does.
struct HistoryHandler(Arc<History>);

impl Handler for HistoryHandler {
    fn on_request(&self, _: NodeId, _: Lane, body: Bytes, replier: Replier) {
        self.0.receive(&body, replier);
    }

    fn on_connection(&self, _: NodeId, _: bool) {}

    fn on_removed(&self, _: NodeId) {}
}

/// The history of a node with the operations of these indexes.
async fn history(indexes: &[u64]) -> Arc<History> {
    let tables = Arc::new(MemTables::new());
    let all = ended(&(1..=9).map(|index| index * 10).collect::<Vec<u64>>());
    let some: Vec<Operation> = all.into_iter().filter(|o| indexes.contains(&o.id.index)).collect();
    records::record(&*tables, &some).unwrap();
    of_tables(tables, Duration::from_secs(3_600)).await
}

#[tokio::test(start_paused = true)]
async fn listing_merges_the_histories_of_all_nodes() {
    let network = MemoryNetwork::new(1);
    let mine = history(&[1, 2, 3]).await;
    for (node, indexes) in [(2, &[2, 3, 4][..]), (3, &[9])] {
        network.attach(NodeId(node), Arc::new(HistoryHandler(history(indexes).await)));
    }
    network.attach(NodeId(1), Arc::new(HistoryHandler(Arc::clone(&mine))));
    // A node whose tables cannot be opened.
    let broken = History::new(
        Arc::new(|| {
            let source = std::io::Error::other("a full disk");
            Err(TablesError::Io { context: "cannot make tables".into(), source })
        }),
        Duration::from_secs(3_600),
    );
    assert!(!broken.open_tables().await);
    network.attach(NodeId(4), Arc::new(HistoryHandler(broken)));
    let histories = HistoryClient::new(NodeId(1), mine, network.transport(NodeId(1)));
    // Node 5 does not exist.
    let nodes: Vec<NodeId> = (1..=5).map(NodeId).collect();
    let listed = async |limit| indexes(&histories.list(nodes.clone(), &everything(limit)).await);
    assert_eq!(listed(100).await, [9, 4, 3, 2, 1]);
    assert_eq!(listed(2).await, [9, 4]);
    let found = async |index| histories.find(nodes.clone(), id(index)).await.map(|o| o.id.index);
    assert_eq!((found(1).await, found(9).await, found(5).await), (Some(1), Some(9), None));
}
