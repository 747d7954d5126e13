//! Checks the encoding of recorded operations and history calls against that of release 0.1.0.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_model::codec;
use longshore_model::operations::placement::PlacementConstraints;
use longshore_model::operations::*;
use longshore_model::partition::PartitionId;
use longshore_storage::tables::{Batch, MemTables, Row, Scan, Table, Tables};

use super::calls::*;
use super::events::Event;
use super::records::{self, HistoryKey, Page};
use crate::recorded::{Records, each};
use crate::wire;

const TABLES: [Table; 2] = [Table::new("operations"), Table::new("times")];

fn id() -> OperationId {
    OperationId { index: 301, position: 302, partition: PartitionId(7) }
}

fn operation() -> Operation {
    let sub = SubOperation {
        node: NodeId(303),
        work: 0,
        why: None,
        state: SubState::Succeeded { result: "a".into() },
        attempts: 304,
        waited: 305,
        incarnation: 306,
        progress: Progress { layers_done: 307, layers_total: 308, current_bytes: 309, total_bytes: 310 },
        last_error: None,
        started_unix_ms: Some(311),
        ended_unix_ms: Some(312),
    };
    Operation {
        id: id(),
        session: "ci".parse().expect("the session name is valid"),
        kind: OperationKind::Pull { images: vec!["busybox".parse().expect("the image name is valid")] },
        strategy: Strategy::Local,
        places: PlacementConstraints::default(),
        submitted_by: NodeId(313).into(),
        submitted_unix_ms: 314,
        retry_of: None,
        asked: [8; 32],
        timeout_ms: 315,
        cancelled_by: None,
        deadline: LogTime(316),
        ended: Some(LogTime(317)),
        ended_unix_ms: Some(318),
        left_out: Vec::new(),
        subs: vec![sub],
    }
}

/// The rows of an operation, as bytes.
fn written(operation: &Operation) -> Vec<u8> {
    let tables = MemTables::new();
    records::record(&tables, std::slice::from_ref(operation)).expect("writing to memory succeeds");
    let rows = TABLES.map(|table| tables.scan(&Scan::all(table)).expect("reading from memory succeeds"));
    codec::encode(&rows).expect("the rows are small")
}

fn read(rows: &[u8]) -> Result<Operation, String> {
    let rows: [Vec<Row>; 2] = codec::decode(rows).map_err(|error| error.to_string())?;
    let mut batch = Batch::default();
    for (table, rows) in TABLES.into_iter().zip(rows) {
        rows.into_iter().for_each(|(key, value)| batch.put(table, key, value));
    }
    let tables = MemTables::new();
    tables.apply(&batch).expect("writing to memory succeeds");
    let found = records::find(&tables, id()).expect("reading from memory succeeds");
    found.ok_or_else(|| "the operation is not found".to_owned())
}

#[test]
fn history_matches_the_recorded_encoding() {
    let mut records = Records::beside(file!());
    records.check(vec![("operation", operation())], written, read);

    let before = Some(HistoryKey { unix_ms: 319, id: id() });
    let listing = OperationFilter { limit: 320, ..OperationFilter::default() };
    let calls = each![
        ("call.page", HistoryCall::Page { listing, before }),
        ("call.find", HistoryCall::Find(id())),
        ("call.events", HistoryCall::Events { age_ms: 321, limit: 322 }),
    ];
    records.check(calls, |call| wire::encode(call).into(), wire::decode);
    let page = Page { operations: vec![operation()], next: before };
    let replies = each![
        ("reply.page", HistoryReply::Page(page)),
        ("reply.found", HistoryReply::Found(Some(Box::new(operation())))),
        ("reply.unavailable", HistoryReply::Unavailable("why".into())),
        ("reply.events", HistoryReply::Events { now_unix_ms: 323, events: vec![Event::new(324, "what")] }),
    ];
    records.check(replies, |reply| wire::encode_reply(reply).into(), wire::decode_reply);
    records.finish();
}
