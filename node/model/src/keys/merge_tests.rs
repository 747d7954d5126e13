//! The merge rule, by examples and against a model that keeps every write.

use longshore_core::FormatLevel;
use longshore_core::ring::PartitionRange;
use proptest::prelude::*;

use super::*;

const NS: &str = "ns";
const KEY: &[u8] = b"k";

/// A group's keys with the index of its last entry. A clone is a replica that was cut off then.
#[derive(Debug, Clone)]
struct Replica {
    keys: Keys,
    index: u64,
}

fn set(value: &str) -> LocalChange {
    LocalChange::Set { value: value.as_bytes().to_vec().into(), is_packed: false, expires: None }
}

fn add(by: i64) -> LocalChange {
    LocalChange::Add { by }
}

impl Replica {
    fn new() -> Self {
        Self { keys: Keys::new(PartitionRange::new(0..=255).unwrap()), index: 0 }
    }

    fn next(&mut self, ms: u64) -> ApplyContext {
        self.index += 1;
        ApplyContext { index: self.index, position: 0, time: LogTime(ms), level: FormatLevel::LATEST }
    }

    /// A write with a quorum.
    fn log(&mut self, ms: u64, change: LocalChange) -> Result<KeyReply, KeyError> {
        let (namespace, key, condition) = (NS.to_owned(), KEY.to_vec(), Condition::Always);
        let command = match change {
            LocalChange::Set { value, .. } => {
                KeyCommand::Set { namespace, key, value, lifetime: Lifetime::Forever, condition }
            }
            LocalChange::Delete => KeyCommand::Delete { namespace, key, condition },
            LocalChange::Add { by } => KeyCommand::Add { namespace, key, by },
            LocalChange::Expire { expires } => {
                KeyCommand::Expire { namespace, key, ttl_ms: expires.map(|at| at.0 - ms), condition }
            }
        };
        let at = self.next(ms);
        self.keys.apply_stamped(at, command, None)
    }

    /// A write without a quorum. Its time is also its counter.
    fn accept(&self, node: u64, ms: u64, change: LocalChange) -> LocalWrite {
        let (stamp, key) = (Stamp::at(LogTime(ms), NodeId(node)), KEY.to_vec());
        let observed = self.keys.observe(LogTime(ms), self.index, NS, KEY);
        LocalWrite { counter: ms, stamp, namespace: NS.into(), key, change, observed }
    }

    fn merge(&mut self, write: &LocalWrite) -> Option<String> {
        let at = self.next(1_000);
        self.keys.merge(at, write.clone(), None).unwrap();
        self.value()
    }

    fn value(&self) -> Option<String> {
        let found = self.keys.get(LogTime(1_000), NS, KEY).unwrap();
        found.map(|found| String::from_utf8(found.value.to_vec()).unwrap())
    }
}

#[test]
fn tombstone_keeps_an_older_write_out_and_a_newer_one_wins() {
    let mut group = Replica::new();
    group.log(1, set("first")).unwrap();
    let cut_off = group.clone();
    group.log(20, LocalChange::Delete).unwrap();
    assert_eq!(group.merge(&cut_off.accept(2, 10, set("older"))), None);
    assert_eq!(group.merge(&cut_off.accept(2, 30, set("newer"))).as_deref(), Some("newer"));
}

#[test]
fn write_replaces_what_it_had_seen_although_its_clock_is_behind() {
    let mut group = Replica::new();
    group.log(500, set("seen")).unwrap();
    let write = group.accept(2, 10, set("later"));
    assert_eq!(group.merge(&write).as_deref(), Some("later"));
}

#[test]
fn counter_changes_of_both_sides_count_once() {
    let mut group = Replica::new();
    group.log(1, add(5)).unwrap();
    let cut_off = group.clone();
    group.log(2, add(2)).unwrap();
    let write = cut_off.accept(2, 3, add(10));
    assert_eq!(group.merge(&write).as_deref(), Some("17"));
    assert_eq!(group.merge(&write).as_deref(), Some("17"), "the reply was lost");
    assert_eq!(group.merge(&cut_off.accept(2, 4, set("100"))).as_deref(), Some("102"), "it had not seen 2");
}

#[test]
fn latest_expiry_holds_for_the_winning_value() {
    let mut group = Replica::new();
    group.log(1, set("a")).unwrap();
    let cut_off = group.clone();
    group.log(5, set("b")).unwrap();
    let expire = |ms, at| cut_off.accept(2, ms, LocalChange::Expire { expires: Some(LogTime(at)) });
    assert_eq!(group.merge(&expire(3, 4)).as_deref(), Some("b"), "it was meant for the older value");
    assert_eq!(group.merge(&expire(6, 1_500)).as_deref(), Some("b"));
    assert_eq!(group.keys.next_expiry(), Some(LogTime(1_500)));
    assert_eq!(group.merge(&expire(7, 900)), None);
    assert_eq!(group.merge(&cut_off.accept(2, 8, add(3))).as_deref(), Some("3"));
}

#[test]
fn write_of_a_replaced_replica_does_not_undo_later_ones() {
    let mut group = Replica::new();
    group.log(1, set("first")).unwrap();
    let cut_off = group.clone();
    group.log(20, set("second")).unwrap();
    assert!(!group.keys.has_history_until(1) && group.keys.has_history_until(2));
    group.keys.forget_histories(2);
    assert_eq!((group.keys.histories.bytes, group.keys.has_history_until(9)), (0, false));
    assert_eq!(group.merge(&cut_off.accept(2, 10, set("older"))).as_deref(), Some("second"));
    assert_eq!(group.merge(&cut_off.accept(2, 30, set("newer"))).as_deref(), Some("newer"));
}

#[test]
fn histories_are_limited_and_survive_a_snapshot() {
    let mut group = Replica::new();
    group.keys.histories.bytes = HISTORY_BYTES_MAX;
    assert_eq!(group.log(1, set("a")), Err(KeyError::Unconfirmed));
    group.keys.histories.bytes = 0;
    group.log(1, add(1)).unwrap();
    group.merge(&group.accept(2, 3, add(10)));
    let mut out = BlockWriter::new(b"v");
    group.keys.write_histories(&mut out);
    let (bytes, mut read) = (out.finish(), Replica::new().keys);
    read.read_histories(&mut BlockReader::new(b"v", &bytes[1..])).unwrap();
    assert_eq!(read.histories, group.keys.histories);
}

/// A write of the model. `side` 0 is the log.
#[derive(Debug, Clone)]
struct Write {
    side: usize,
    ms: u64,
    change: LocalChange,
}

/// The rule, for writes of which the first `common` were seen by all sides.
fn predicted(writes: &[Write], common: usize) -> Option<String> {
    let is_add = |write: &Write| matches!(write.change, LocalChange::Add { .. });
    let is_replaced = |at: usize| {
        writes[at + 1..].iter().any(|later| !is_add(later) && (at < common || later.side == writes[at].side))
    };
    let rest = || (0..writes.len()).filter(|at| !is_replaced(*at)).map(|at| &writes[at]);
    let base = match rest().filter(|write| !is_add(write)).max_by_key(|write| write.ms).map(|w| &w.change) {
        Some(LocalChange::Set { value, .. }) => Some(number(value, false).unwrap()),
        _ => None,
    };
    let added = rest().filter_map(|w| if let LocalChange::Add { by } = w.change { Some(by) } else { None });
    base.into_iter().chain(added).reduce(|a, b| a + b).map(|sum| sum.to_string())
}

proptest! {
    #[test]
    fn any_order_of_merges_gives_what_the_rule_predicts(
        drawn in prop::collection::vec((0..3usize, 0..3u8, 1..50i64), 1..14),
        common in 0..5usize,
        turns in prop::collection::vec(any::<bool>(), 14),
    ) {
        let write = |(at, (side, kind, n)): (usize, &(usize, u8, i64))| {
            let change = [set(&n.to_string()), LocalChange::Delete, add(*n)][usize::from(*kind)].clone();
            Write { side: if at < common { 0 } else { *side }, ms: at as u64 + 1, change }
        };
        let writes: Vec<Write> = drawn.iter().enumerate().map(write).collect();
        let (mut group, mut cut_off) = (Replica::new(), Replica::new());
        let mut waiting = [std::collections::VecDeque::new(), std::collections::VecDeque::new()];
        for (at, Write { side, ms, change }) in writes.iter().cloned().enumerate() {
            match side {
                0 => drop(group.log(ms, change).unwrap()),
                _ => waiting[side - 1].push_back(cut_off.accept(side as u64, ms, change)),
            }
            if at < common {
                cut_off = group.clone();
            }
        }
        for turn in turns.into_iter().map(usize::from) {
            if let Some(write) = waiting[turn].pop_front().or_else(|| waiting[1 - turn].pop_front()) {
                group.merge(&write);
            }
        }
        prop_assert_eq!(group.value(), predicted(&writes, common));
    }
}
