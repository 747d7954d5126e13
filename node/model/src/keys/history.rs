//! What a group remembers of one key in order to merge concurrent writes; see `merge.rs`.
//!
//! The value of the key is that of the winning SET or DEL (its *base*), plus the counter changes
//! that no SET or DEL had seen. These are counted for each origin: the log, and each node.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::table::number;

/// The origin of changes that went through the log. No node has this id.
pub(super) const LOG: NodeId = NodeId(0);
/// Bits of a stamp that order writes within a millisecond.
const TICK_BITS: u32 = 12;

/// A hybrid logical clock. Its physical part is log time, so the clocks of hosts do not matter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Stamp {
    ticks: u64,
    /// Decides between writes of the same time.
    pub node: NodeId,
}

impl Default for Stamp {
    fn default() -> Self {
        Self { ticks: 0, node: LOG }
    }
}

impl Stamp {
    /// The stamp of a write of `node` at this time.
    pub fn at(time: LogTime, node: NodeId) -> Self {
        Self { ticks: time.0.saturating_mul(1 << TICK_BITS), node }
    }

    /// This stamp, raised above that of a write which it has seen.
    fn after(self, seen: Self) -> Self {
        Self { ticks: self.ticks.max(seen.ticks.saturating_add(1)), ..self }
    }
}

/// The first `count` counter changes of an origin, and their sum modulo 2^64.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
struct Prefix {
    count: u64,
    sum: i64,
}

/// The counter changes of one origin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
struct Counter {
    all: Prefix,
    /// Those that a SET or DEL had seen.
    replaced: Prefix,
    /// The entry with the last change.
    index: u64,
}

/// The versions of a key that a write had seen, besides the earlier writes of its own node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Observed {
    /// All entries of the log up to this one.
    pub(super) index: u64,
    pub(super) version: Option<u64>,
    /// The beginning of the key's history, and its counter changes.
    counters: Option<(u64, BTreeMap<NodeId, Prefix>)>,
}

impl Observed {
    pub(super) fn new(index: u64, version: Option<u64>, history: Option<&History>) -> Self {
        let all = |history: &History| history.counters.iter().map(|(node, c)| (*node, c.all)).collect();
        Self { index, version, counters: history.map(|history| (history.since, all(history))) }
    }
}

/// The value of the winning SET or DEL, as far as counter changes are concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum Base {
    Absent,
    Number(i64),
    /// Anything else. Counter changes do not apply to it.
    Text,
}

impl Base {
    pub(super) fn of(value: &[u8], is_packed: bool) -> Self {
        number(value, is_packed).map_or(Self::Text, Self::Number)
    }
}

/// A key as it is stored.
#[derive(Debug, Clone, Copy)]
pub(super) struct Present {
    pub(super) version: Option<u64>,
    pub(super) base: Base,
    pub(super) expires: Option<LogTime>,
}

/// The winner among concurrent writes so far, and the entry that has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
struct Winner {
    stamp: Stamp,
    index: u64,
}

impl Winner {
    /// Returns whether the write in the entry `index` wins.
    fn offer(&mut self, stamp: Stamp, observed: &Observed, index: u64) -> bool {
        let had_seen = self.index <= observed.index || self.stamp.node == stamp.node;
        longshore_core::mutant!("last-merge-wins" => return true);
        let wins = had_seen || stamp > self.stamp;
        if wins {
            *self = Self { stamp: stamp.after(self.stamp), index };
        }
        wins
    }
}

/// The past writes of one key, as far as a merge needs them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct History {
    /// The entries with its first and its last change.
    since: u64,
    changed: u64,
    /// The version of the key that the history describes. `None`: the key is absent.
    pub(super) version: Option<u64>,
    base: Base,
    value_from: Winner,
    pub(super) expires: Option<LogTime>,
    expiry_from: Winner,
    counters: BTreeMap<NodeId, Counter>,
}

impl History {
    /// The history of a key whose earlier changes all replicas have seen.
    pub(super) fn new(index: u64, present: &Present) -> Self {
        let Present { version, base, expires } = *present;
        let (value_from, expiry_from, counters) = Default::default();
        Self { since: index, changed: index, version, base, value_from, expires, expiry_from, counters }
    }

    /// The entry `index` changes the key. It may have expired or been evicted since the last one.
    pub(super) fn begin_change(&mut self, index: u64, present: &Present) {
        self.changed = index;
        if self.version != present.version {
            self.restart_from(present);
        }
    }

    /// Takes what is stored for the base. The stamps stay.
    pub(super) fn restart_from(&mut self, present: &Present) {
        (self.version, self.expires) = (present.version, present.expires);
        self.rebase(present.base);
    }

    fn rebase(&mut self, base: Base) {
        self.base = base;
        self.counters.values_mut().for_each(|counter| counter.replaced = counter.all);
    }

    /// A SET or DEL in the log, which has seen everything before it.
    pub(super) fn overwrite(&mut self, stamp: Stamp, base: Base) {
        self.value_from = Winner { stamp: stamp.after(self.value_from.stamp), index: self.changed };
        self.rebase(base);
        self.overwrite_expiry(stamp);
    }

    /// A change of the expiry in the log.
    pub(super) fn overwrite_expiry(&mut self, stamp: Stamp) {
        self.expiry_from = Winner { stamp: stamp.after(self.expiry_from.stamp), index: self.changed };
    }

    pub(super) fn add(&mut self, origin: NodeId, by: i64) {
        let counter = self.counters.entry(origin).or_default();
        counter.all = Prefix { count: counter.all.count + 1, sum: counter.all.sum.wrapping_add(by) };
        counter.index = self.changed;
    }

    /// A concurrent SET or DEL. Returns whether it wins. Even if not, it replaces the counter
    /// changes that it had seen.
    pub(super) fn offer(&mut self, stamp: Stamp, observed: &Observed, base: Base) -> bool {
        let seen = observed.counters.as_ref().filter(|(since, _)| *since == self.since);
        for (origin, counter) in &mut self.counters {
            let prefix = match *origin == stamp.node || counter.index <= observed.index {
                true => counter.all,
                false => seen.and_then(|(_, seen)| seen.get(origin).copied()).unwrap_or_default(),
            };
            counter.replaced = counter.replaced.max(prefix);
        }
        let wins = self.value_from.offer(stamp, observed, self.changed);
        if wins {
            self.base = base;
        }
        wins
    }

    /// A concurrent change of the expiry.
    pub(super) fn offer_expiry(&mut self, stamp: Stamp, observed: &Observed, expires: Option<LogTime>) {
        if self.expiry_from.offer(stamp, observed, self.changed) {
            self.expires = expires;
        }
    }

    /// The value of the key, if it is a number. It stops at the limits of 64 bits.
    pub(super) fn sum(&self) -> Option<i64> {
        let open = self.counters.values().filter(|counter| counter.all.count > counter.replaced.count);
        let added = open.map(|c| c.all.sum.wrapping_sub(c.replaced.sum)).reduce(i64::saturating_add);
        match self.base {
            Base::Absent => added,
            Base::Number(base) => Some(base.saturating_add(added.unwrap_or(0))),
            Base::Text => None,
        }
    }

    pub(super) fn base(&self) -> Base {
        self.base
    }

    pub(super) fn changed(&self) -> u64 {
        self.changed
    }

    pub(super) fn last_stamp(&self) -> Stamp {
        self.value_from.stamp.max(self.expiry_from.stamp)
    }
}
