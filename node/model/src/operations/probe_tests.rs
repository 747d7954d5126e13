//! Probes must not displace or hide other operations.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::table::{ENDED_MAX, PROBE_KEPT_MS};
use super::*;

/// Submits an operation, and cancels it.
fn end(table: &mut Operations, index: u64, kind: OperationKind) {
    let session: SessionId = "ci".parse().unwrap();
    let id = OperationId { index, position: 0, partition: session.partition() };
    let submission = Submission {
        session,
        kind,
        strategy: Strategy::Local,
        places: Default::default(),
        parts: vec![Part { node: NodeId(1), work: 0, why: None }],
        left_out: Vec::new(),
        timeout_ms: 1_000,
        submitted_by: NodeId(1).into(),
        unix_ms: 0,
        retry_of: None,
        asked: [0; 32],
        key: None,
    };
    table.submit(id, LogTime(0), submission).unwrap();
    table.cancel(id, NodeId(1).into(), LogTime(0), 0).unwrap();
}

#[test]
fn probes_displace_nothing_are_not_listed_and_are_soon_forgotten() {
    let mut table = Operations::default();
    end(&mut table, 1, OperationKind::Pull { images: vec!["busybox".parse().unwrap()] });
    (0..ENDED_MAX as u64 + 10).for_each(|number| end(&mut table, 2 + number, OperationKind::Probe));
    let listed = |table: &Operations, kind: Option<&str>| {
        let filter =
            OperationFilter { kind: kind.map(str::to_owned), limit: 5, ..OperationFilter::default() };
        table.list(&filter).operations.iter().map(|operation| operation.kind.name()).collect::<Vec<_>>()
    };
    assert_eq!((listed(&table, None), listed(&table, Some("probe")).len()), (vec!["pull"], 5));
    assert_eq!(table.next_forgotten(), Some(LogTime(PROBE_KEPT_MS)));
    table.sweep(LogTime(PROBE_KEPT_MS), 0, &[]);
    assert_eq!((listed(&table, None), table.all().len()), (vec!["pull"], 1));
}
