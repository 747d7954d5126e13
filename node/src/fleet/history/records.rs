//! Stores operations in tables and reads them. All functions block.
//!
//! The key of a record begins with the time of submission. So records are sorted by age, and a
//! listing reads only the range that it needs.

use std::ops::Bound;

use bincode::{Decode, Encode};
use longshore_model::codec;
use longshore_model::operations::{Operation, OperationFilter, OperationId};
use longshore_model::partition::PartitionId;
use longshore_storage::tables::{Batch, Scan, Table, Tables, TablesResult, VALUE_BYTES_MAX};

/// Operations by time and id.
const OPERATIONS: Table = Table::new("operations");
/// The time of submission of each operation, by id.
const TIMES: Table = Table::new("times");
/// The first byte of a record. Those with another version are ignored.
const RECORD_VERSION: u8 = 3;

/// Most operations that a node records. The oldest are removed first.
pub(super) const RECORDS_MAX: u64 = 100_000;
/// Limits for the operations in a page and their total size. A single operation may exceed the
/// size.
pub(super) const PAGE_OPERATIONS_MAX: usize = 256;
const PAGE_BYTES_MAX: usize = 1 << 20;
/// Most records read for one page.
const PAGE_READS_MAX: usize = 4_096;
/// Limits for reading and removing records at a time.
const SCAN_ROWS: usize = 256;
const SCAN_BYTES: usize = 1 << 20;
/// A batch is applied when it reaches one of these sizes.
const BATCH_CHANGES: usize = 1_024;
const BATCH_BYTES: usize = 4 << 20;

/// The position of an operation in listings: its time of submission and its id. The newest is last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct HistoryKey {
    pub(crate) unix_ms: u64,
    pub(crate) id: OperationId,
}

impl HistoryKey {
    pub(crate) fn of(operation: &Operation) -> Self {
        Self { unix_ms: operation.submitted_unix_ms, id: operation.id }
    }

    fn key(self) -> Vec<u8> {
        [&self.unix_ms.to_be_bytes()[..], &id_key(self.id)].concat()
    }

    fn read(key: &[u8]) -> Option<Self> {
        let (unix_ms, rest) = key.split_first_chunk()?;
        let (index, rest) = rest.split_first_chunk()?;
        let (position, rest) = rest.split_first_chunk()?;
        let [partition] = rest else { return None };
        let id = OperationId {
            index: u64::from_be_bytes(*index),
            position: u32::from_be_bytes(*position),
            partition: PartitionId(*partition),
        };
        Some(Self { unix_ms: u64::from_be_bytes(*unix_ms), id })
    }
}

/// Encodes an id so that the keys have the order of the ids.
fn id_key(id: OperationId) -> Vec<u8> {
    [&id.index.to_be_bytes()[..], &id.position.to_be_bytes(), &[id.partition.0]].concat()
}

fn encode(operation: &Operation) -> Vec<u8> {
    let mut bytes = vec![RECORD_VERSION];
    codec::encode_into(operation, &mut bytes);
    bytes
}

/// Decodes a record. Returns `None` for the format of another release, as if the record did not
/// exist.
fn decode(record: &[u8]) -> Option<Operation> {
    match record.split_first() {
        Some((&RECORD_VERSION, operation)) => codec::decode(operation).ok(),
        _ => None,
    }
}

/// Records ended operations. Skips those already recorded, and returns the number of new ones.
pub(super) fn record(tables: &dyn Tables, operations: &[Operation]) -> TablesResult<usize> {
    let (mut batch, mut new) = (Batch::default(), 0);
    for operation in operations {
        let position = HistoryKey::of(operation);
        let key = position.key();
        if tables.get(OPERATIONS, &key)?.is_some_and(|record| record.first() == Some(&RECORD_VERSION)) {
            continue;
        }
        let record = encode(operation);
        if record.len() > VALUE_BYTES_MAX {
            tracing::warn!(operation = %operation.id, bytes = record.len(), "omitting an operation from the history, since it is too large");
            continue;
        }
        if batch.len() >= BATCH_CHANGES || batch.bytes() + record.len() > BATCH_BYTES {
            tables.apply(&std::mem::take(&mut batch))?;
        }
        batch.put(TIMES, id_key(operation.id), position.unix_ms.to_be_bytes());
        batch.put(OPERATIONS, key, record);
        new += 1;
    }
    tables.apply(&batch)?;
    Ok(new)
}

pub(super) fn find(tables: &dyn Tables, id: OperationId) -> TablesResult<Option<Operation>> {
    let Some(unix_ms) = tables.get(TIMES, &id_key(id))?.and_then(|time| time.try_into().ok()) else {
        return Ok(None);
    };
    let position = HistoryKey { unix_ms: u64::from_be_bytes(unix_ms), id };
    Ok(tables.get(OPERATIONS, &position.key())?.and_then(|record| decode(&record)))
}

/// A page of a listing, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Page {
    pub(crate) operations: Vec<Operation>,
    /// Where the next page begins; `None` after the last one. A page may be empty without being the
    /// last.
    pub(crate) next: Option<HistoryKey>,
}

/// Reads a page of the operations that match a listing, older than `before`.
pub(super) fn page(
    tables: &dyn Tables,
    listing: &OperationFilter,
    before: Option<HistoryKey>,
) -> TablesResult<Page> {
    let limit = PAGE_OPERATIONS_MAX.min(listing.limit as usize);
    let (mut page, mut bytes, mut reads) = (Page { operations: Vec::new(), next: before }, 0, 0);
    loop {
        let scan = Scan {
            from: Bound::Included(listing.since_unix_ms.to_be_bytes().to_vec()),
            to: page.next.map_or(Bound::Unbounded, |before| Bound::Excluded(before.key())),
            backward: true,
            limit: SCAN_ROWS,
            bytes: SCAN_BYTES,
            ..Scan::all(OPERATIONS)
        };
        let rows = tables.scan(&scan)?;
        if rows.is_empty() || page.operations.len() >= limit {
            let is_last = rows.is_empty() || limit == 0;
            return Ok(if is_last { Page { next: None, ..page } } else { page });
        }
        for (key, record) in rows {
            let matching = decode(&record).filter(|operation| listing.wants(operation));
            if matching.is_some() {
                let is_full = bytes + record.len() > PAGE_BYTES_MAX && !page.operations.is_empty();
                if is_full || page.operations.len() >= limit {
                    return Ok(page);
                }
                bytes += record.len();
            }
            page.operations.extend(matching);
            // Skip invalid keys.
            page.next = HistoryKey::read(&key).or(page.next);
            reads += 1;
        }
        if reads >= PAGE_READS_MAX {
            return Ok(page);
        }
    }
}

/// Removes the records of operations submitted before the given time, and the oldest ones beyond
/// `records_max`. Returns their number.
pub(super) fn prune(tables: &dyn Tables, before_unix_ms: u64, records_max: u64) -> TablesResult<u64> {
    let mut removed = 0;
    loop {
        let surplus = tables.len(OPERATIONS)?.saturating_sub(records_max);
        let rows = tables.scan(&Scan { limit: SCAN_ROWS, bytes: SCAN_BYTES, ..Scan::all(OPERATIONS) })?;
        let mut batch = Batch::default();
        let mut count = 0;
        for (key, _) in rows {
            let position = HistoryKey::read(&key);
            if position.is_some_and(|position| position.unix_ms >= before_unix_ms) && count >= surplus {
                break;
            }
            if let Some(position) = position {
                batch.delete(TIMES, id_key(position.id));
            }
            batch.delete(OPERATIONS, key);
            count += 1;
        }
        if count == 0 {
            return Ok(removed);
        }
        tables.apply(&batch)?;
        removed += count;
    }
}

/// The number of recorded operations.
pub(super) fn count(tables: &dyn Tables) -> TablesResult<u64> {
    tables.len(OPERATIONS)
}
