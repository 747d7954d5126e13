//! What a node saw happen in the fleet, in plain sentences. Each node keeps its own for a day.
//!
//! The key of a row is the time and a hash of the sentence, so noting an event again changes
//! nothing.

use std::ops::Bound;

use bincode::{Decode, Encode};
use longshore_model::codec;
use longshore_storage::tables::{Batch, Scan, Table, Tables, TablesResult};

const EVENTS: Table = Table::new("events");
/// The first byte of a row. Rows with another version are ignored.
const ROW_VERSION: u8 = 1;
/// How long events are kept.
pub(super) const KEPT_MS: u64 = 24 * 3_600_000;
/// Most events that a node keeps. The oldest are removed first.
pub(super) const EVENTS_MAX: u64 = 20_000;
/// Most events in one reply.
pub(crate) const REPLY_MAX: u32 = 1_000;
/// Longest sentence, in bytes. The rest is cut off.
const SENTENCE_BYTES_MAX: usize = 1_024;
/// Rows that are removed at a time.
const PRUNED_ROWS: usize = 1_024;

/// Something that happened, as one node saw it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Event {
    /// By the clock of the node that noted it.
    pub(crate) unix_ms: u64,
    /// A sentence without a full stop.
    pub(crate) what: String,
}

impl Event {
    pub(crate) fn new(unix_ms: u64, what: impl Into<String>) -> Self {
        let mut what: String = what.into();
        what.truncate(what.floor_char_boundary(SENTENCE_BYTES_MAX));
        Self { unix_ms, what }
    }

    fn key(&self) -> Vec<u8> {
        let hash = blake3::hash(self.what.as_bytes());
        [&self.unix_ms.to_be_bytes()[..], &hash.as_bytes()[..8]].concat()
    }
}

pub(super) fn record(tables: &dyn Tables, events: &[Event]) -> TablesResult<()> {
    for events in events.chunks(PRUNED_ROWS) {
        let mut batch = Batch::default();
        for event in events {
            let mut row = vec![ROW_VERSION];
            codec::encode_into(event, &mut row);
            batch.put(EVENTS, event.key(), row);
        }
        tables.apply(&batch)?;
    }
    Ok(())
}

/// The newest events since a time, oldest first.
pub(super) fn read(tables: &dyn Tables, since_unix_ms: u64, limit: u32) -> TablesResult<Vec<Event>> {
    let scan = Scan {
        from: Bound::Included(since_unix_ms.to_be_bytes().to_vec()),
        backward: true,
        limit: limit.min(REPLY_MAX) as usize,
        ..Scan::all(EVENTS)
    };
    let decode = |row: &[u8]| match row.split_first() {
        Some((&ROW_VERSION, event)) => codec::decode(event).ok(),
        _ => None,
    };
    Ok(tables.scan(&scan)?.iter().rev().filter_map(|(_, row)| decode(row)).collect())
}

/// Removes events from before a time, and the oldest ones beyond `events_max`.
pub(super) fn prune(tables: &dyn Tables, before_unix_ms: u64, events_max: u64) -> TablesResult<()> {
    loop {
        let surplus = tables.len(EVENTS)?.saturating_sub(events_max) as usize;
        let rows = tables.scan(&Scan { limit: PRUNED_ROWS, ..Scan::all(EVENTS) })?;
        let is_old = |key: &[u8]| key < &before_unix_ms.to_be_bytes()[..];
        let mut batch = Batch::default();
        for (_, (key, _)) in
            rows.into_iter().enumerate().take_while(|(at, row)| *at < surplus || is_old(&row.0))
        {
            batch.delete(EVENTS, key);
        }
        if batch.is_empty() {
            return Ok(());
        }
        tables.apply(&batch)?;
    }
}

#[cfg(test)]
mod tests {
    use longshore_storage::tables::MemTables;

    use super::*;

    fn noted(times: impl Iterator<Item = u64>) -> MemTables {
        let tables = MemTables::new();
        let events: Vec<Event> = times.map(|at| Event::new(at, format!("event {at}"))).collect();
        record(&tables, &events).unwrap();
        tables
    }

    fn times(tables: &MemTables, since: u64, limit: u32) -> Vec<u64> {
        read(tables, since, limit).unwrap().iter().map(|event| event.unix_ms).collect()
    }

    #[test]
    fn newest_events_are_returned_in_order_and_each_once() {
        let tables = noted((1..=5).rev());
        record(&tables, &[Event::new(5, "event 5"), Event::new(5, "another")]).unwrap();
        assert_eq!(times(&tables, 0, 9), [1, 2, 3, 4, 5, 5]);
        assert_eq!(times(&tables, 3, 9), [3, 4, 5, 5]);
        assert_eq!(times(&tables, 0, 3), [4, 5, 5]);
    }

    #[test]
    fn old_and_surplus_events_are_removed() {
        let tables = noted(1..=5_000);
        prune(&tables, 1_000, u64::MAX).unwrap();
        assert_eq!(times(&tables, 0, 1_000).len(), 1_000);
        assert_eq!(tables.len(EVENTS).unwrap(), 4_001);
        prune(&tables, 0, 10).unwrap();
        assert_eq!(times(&tables, 0, 100), (4_991..=5_000).collect::<Vec<_>>());
    }

    #[test]
    fn long_sentences_are_cut_between_characters() {
        let event = Event::new(1, "é".repeat(1_000));
        assert_eq!(event.what.len(), 1_024);
        assert_eq!(Event::new(1, format!("a{}", "é".repeat(1_000))).what.len(), 1_023);
    }
}
