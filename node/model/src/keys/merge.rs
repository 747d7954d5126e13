//! Merges writes that a replica accepted without a quorum.
//!
//! The rule: a SET or DEL replaces the writes that it had seen. Among the others, the highest
//! stamp wins. Then the counter changes that no SET or DEL had seen are added.
//!
//! For this, a key of such a namespace has a [`History`] from its last change until every replica
//! has confirmed that change. The history of a deleted key is its tombstone.
//! Must never: merge a write twice, or forget a history because of its age.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::{ApplyContext, LogTime};
use longshore_core::ring::partition_of;
use longshore_core::{Blob, NodeId, mutant};

use super::command::{Condition, KeyCommand, KeyReply, Lifetime};
use super::eviction::{Evicts, Share};
use super::history::{Base, History, LOG, Observed, Present, Stamp};
use super::history_table::{HistoryTable, Name};
use super::limits::{HISTORY_BYTES_MAX, HISTORY_OVERHEAD_BYTES, KeyError, TTL_MAX_MS};
use super::scan::StoredValue;
use super::table::{Keys, number};
use crate::blocks::{BlockError, BlockReader, BlockWriter};

/// A write that one replica accepted by itself.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LocalWrite {
    /// Rises with each such write of the node in `stamp`. Both together are the write's dot.
    pub counter: u64,
    pub stamp: Stamp,
    pub namespace: String,
    pub key: Vec<u8>,
    pub change: LocalChange,
    pub observed: Observed,
}

/// What a [`LocalWrite`] does. `expires`: `None` is never.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum LocalChange {
    Set { value: Blob, is_packed: bool, expires: Option<LogTime> },
    Delete,
    Expire { expires: Option<LogTime> },
    Add { by: i64 },
}

impl LocalChange {
    /// The change that a command makes at `now`. `None`: the command has a condition, which only
    /// the group can check. `ttl_ms`: the life of keys that are written without one.
    pub fn of(command: &KeyCommand, now: LogTime, ttl_ms: Option<u64>) -> Option<Self> {
        let after = |ttl_ms: Option<u64>| ttl_ms.map(|ms| LogTime(now.0.saturating_add(ms)));
        if command.condition() != Condition::Always {
            return None;
        }
        Some(match command {
            KeyCommand::Set { value, lifetime, .. } | KeyCommand::SetPacked { value, lifetime, .. } => {
                let expires = match lifetime {
                    Lifetime::Forever => after(ttl_ms),
                    Lifetime::ForMs(ms) => after(Some(*ms)),
                    Lifetime::Keep => return None,
                };
                let is_packed = matches!(command, KeyCommand::SetPacked { .. });
                Self::Set { value: value.clone(), is_packed, expires }
            }
            KeyCommand::Delete { .. } => Self::Delete,
            KeyCommand::Expire { ttl_ms, .. } => Self::Expire { expires: after(*ttl_ms) },
            KeyCommand::Add { by, .. } => Self::Add { by: *by },
            KeyCommand::Retime { .. } => return None,
        })
    }

    /// What the accepting replica shows after this change, until it is merged, and its reply.
    ///
    /// # Errors
    /// Those of the same command in the log.
    pub fn preview(
        &self,
        now: LogTime,
        before: Option<&StoredValue>,
    ) -> Result<(Option<StoredValue>, KeyReply), KeyError> {
        let version = before.map_or(0, |before| before.version);
        let left = |expires: &Option<LogTime>| expires.map(|at| at.0.saturating_sub(now.0));
        let (after, reply) = match self {
            Self::Set { value, is_packed, expires } => {
                let (value, is_packed, ttl_ms) = (value.clone(), *is_packed, left(expires));
                let reply = KeyReply::Set { version, replaced: before.map(|_| version), ttl_ms };
                (Some(StoredValue { value, version, ttl_ms, is_packed }), reply)
            }
            Self::Delete => (None, KeyReply::Deleted { version: before.map(|_| version) }),
            Self::Expire { expires } => {
                let (before, ttl_ms) = (before.ok_or(KeyError::NotFound)?.clone(), left(expires));
                (Some(StoredValue { ttl_ms, ..before }), KeyReply::Expires { version, ttl_ms })
            }
            Self::Add { by } => {
                let old = before.map_or(Ok(0), |before| number(&before.value, before.is_packed))?;
                let sum = old.checked_add(*by).ok_or(KeyError::SumOutOfRange)?;
                let (value, ttl_ms) = (text(sum), before.and_then(|before| before.ttl_ms));
                let after = StoredValue { value, version, ttl_ms, is_packed: false };
                (Some(after), KeyReply::Added { version, sum })
            }
        };
        Ok((after.filter(|after| after.ttl_ms != Some(0)), reply))
    }
}

fn text(number: i64) -> Blob {
    Blob::from(number.to_string().into_bytes())
}

fn history_bytes((namespace, key): &Name) -> u64 {
    HISTORY_OVERHEAD_BYTES + (namespace.len() + key.len()) as u64
}

/// What a group needs to merge writes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Histories {
    by_key: HistoryTable,
    /// Counted memory of `by_key`.
    bytes: u64,
    /// The version vector: for each node, the counter of its last merged write.
    merged: BTreeMap<NodeId, u64>,
    /// The highest index and the highest stamp of the histories that were forgotten.
    forgotten: (u64, Stamp),
}

impl Histories {
    /// The history of a key that the entry `index` changes, from `before`.
    fn open(&mut self, name: Name, index: u64, before: &Present) -> &mut History {
        let bytes = history_bytes(&name);
        let history = self.by_key.get_or_insert_with(name, || {
            self.bytes += bytes;
            History::new(index, before)
        });
        history.begin_change(index, before);
        history
    }

    /// Whether a write is older than a change whose history is gone. That happens if the write's
    /// replica was replaced before it could merge.
    fn is_superseded(&self, name: &Name, write: &LocalWrite, present: &Present) -> bool {
        let (index, stamp) = self.forgotten;
        !self.by_key.contains(name)
            && write.observed.index < index
            && write.observed.version != present.version
            && write.stamp < stamp
            && !matches!(write.change, LocalChange::Add { .. })
    }
}

impl Keys {
    fn present(&self, now: LogTime, (namespace, key): &Name) -> Present {
        let entry = self.find(now, namespace, key).ok().flatten();
        let base = entry.map_or(Base::Absent, |entry| Base::of(&entry.value, entry.is_packed));
        Present { version: entry.map(|e| e.version), base, expires: entry.and_then(|e| e.expires) }
    }

    /// Applies a command in a namespace that accepts writes without a quorum, and records it in the
    /// history of its key.
    pub fn apply_stamped(
        &mut self,
        at: ApplyContext,
        command: KeyCommand,
        share: Option<Share>,
    ) -> Result<KeyReply, KeyError> {
        let name = (command.namespace().to_owned(), command.key().to_vec());
        if self.histories.bytes >= HISTORY_BYTES_MAX && !self.histories.by_key.contains(&name) {
            return Err(KeyError::Unconfirmed);
        }
        let before = self.present(at.time, &name);
        let added = if let KeyCommand::Add { by, .. } = command { by } else { 0 };
        let reply = self.apply_within(at.time, partition_of(&name.1), command, share)?;
        let after = self.present(at.time, &name);
        let history = self.histories.open(name, at.index, &before);
        let stamp = Stamp::at(at.time, LOG);
        match reply {
            KeyReply::Set { .. } | KeyReply::Deleted { .. } => history.overwrite(stamp, after.base),
            KeyReply::Expires { .. } => history.overwrite_expiry(stamp),
            KeyReply::Added { .. } => history.add(LOG, added),
            KeyReply::NotRetimed => {}
        }
        history.expires = after.expires;
        history.version = after.version;
        Ok(reply)
    }

    /// Merges a write, unless that was done before.
    ///
    /// # Errors
    /// If the key is not of this group, or the group has no room. In the latter case the key is
    /// deleted, so that no outdated value stays.
    pub fn merge(
        &mut self,
        at: ApplyContext,
        write: LocalWrite,
        share: Option<Share>,
    ) -> Result<(), KeyError> {
        self.find(at.time, &write.namespace, &write.key)?;
        let merged = self.histories.merged.entry(write.stamp.node).or_default();
        if write.counter <= *merged {
            return Ok(());
        }
        *merged = write.counter;
        let name = (write.namespace.clone(), write.key.clone());
        let before = self.present(at.time, &name);
        if self.histories.is_superseded(&name, &write, &before) {
            return Ok(());
        }
        let old = self.find(at.time, &name.0, &name.1)?.map(|entry| (entry.blob(), entry.is_packed));
        let history = self.histories.open(name.clone(), at.index, &before);
        let by_default = share.and_then(|share| share.ttl_ms).map(|ms| LogTime(at.time.0.saturating_add(ms)));
        let won = merge_into(history, write, by_default);
        let value = match history.sum() {
            Some(sum) => Some((text(sum), false)),
            None => won.or(old).filter(|_| history.base() != Base::Absent),
        };
        let (expires, has_value) = (history.expires, value.is_some());
        let stored = self.store(at.time, &name, value, expires, share);
        let after = self.present(at.time, &name);
        if let Some(history) = self.histories.by_key.get_mut(&name) {
            history.version = after.version;
            if has_value && after.version.is_none() {
                history.restart_from(&after);
            }
        }
        stored
    }

    /// Gives a key the result of a merge. The write was acknowledged, so a namespace that evicts
    /// nothing may exceed its limit.
    fn store(
        &mut self,
        now: LogTime,
        (namespace, key): &Name,
        value: Option<(Blob, bool)>,
        expires: Option<LogTime>,
        share: Option<Share>,
    ) -> Result<(), KeyError> {
        let (partition, condition) = (partition_of(key), Condition::Always);
        let delete = KeyCommand::Delete { namespace: namespace.clone(), key: key.clone(), condition };
        let lifetime = match expires {
            Some(at) if at <= now => return self.apply(now, partition, delete).map(drop),
            Some(at) => Lifetime::ForMs((at.0 - now.0).min(TTL_MAX_MS)),
            None => Lifetime::Forever,
        };
        let Some((value, is_packed)) = value else { return self.apply(now, partition, delete).map(drop) };
        let (namespace, key) = (namespace.clone(), key.clone());
        let set = match is_packed {
            true => KeyCommand::SetPacked { namespace, key, value, lifetime, condition },
            false => KeyCommand::Set { namespace, key, value, lifetime, condition },
        };
        let share = share.filter(|share| share.evicts == Evicts::Any);
        let set = self.apply_within(now, partition, set, share.map(|share| Share { ttl_ms: None, ..share }));
        set.map(drop).or_else(|error| self.apply(now, partition, delete).and(Err(error)))
    }

    /// Forgets the histories whose last change is in the entry `index` or before it.
    pub fn forget_histories(&mut self, index: u64) {
        let Histories { by_key, bytes, forgotten, .. } = &mut self.histories;
        by_key.remove_until(index, |name, history| {
            *bytes -= history_bytes(name);
            *forgotten = (forgotten.0.max(history.changed()), forgotten.1.max(history.last_stamp()));
        });
    }

    /// Whether [`Self::forget_histories`] would forget any. O(histories).
    pub fn has_history_until(&self, index: u64) -> bool {
        self.histories.by_key.iter().any(|(_, history)| history.changed() <= index)
    }

    /// The counter of the last write of `node` that was merged. 0: none.
    pub fn merged_from(&self, node: NodeId) -> u64 {
        self.histories.merged.get(&node).copied().unwrap_or(0)
    }

    /// What a write of this key has seen, if it comes after the entry `index`.
    pub fn observe(&self, now: LogTime, index: u64, namespace: &str, key: &[u8]) -> Observed {
        let name = (namespace.to_owned(), key.to_vec());
        let version = self.present(now, &name).version;
        Observed::new(index, version, self.histories.by_key.get(&name))
    }
}

/// Returns the value of the write if it has won. `by_default`: when a new counter expires.
fn merge_into(history: &mut History, write: LocalWrite, by_default: Option<LogTime>) -> Option<(Blob, bool)> {
    let LocalWrite { stamp, observed, change, .. } = write;
    match change {
        LocalChange::Set { value, is_packed, expires } => {
            history.offer_expiry(stamp, &observed, expires);
            history.offer(stamp, &observed, Base::of(&value, is_packed)).then_some((value, is_packed))
        }
        LocalChange::Delete => {
            history.offer_expiry(stamp, &observed, None);
            history.offer(stamp, &observed, Base::Absent);
            None
        }
        LocalChange::Expire { expires } => {
            history.offer_expiry(stamp, &observed, expires);
            None
        }
        LocalChange::Add { by } => {
            mutant!("merge-without-counters" => return None);
            if history.version.is_none() {
                history.expires = history.expires.or(by_default);
            }
            history.add(stamp.node, by);
            None
        }
    }
}

/// In a snapshot: a header with the number of histories, then each of them, by name.
type Header = (BTreeMap<NodeId, u64>, (u64, Stamp), u64);

impl Keys {
    pub(crate) fn write_histories(&self, out: &mut BlockWriter) {
        let Histories { by_key, merged, forgotten, .. } = &self.histories;
        let mut records = Vec::from_iter(by_key.iter());
        records.sort_unstable_by_key(|(name, _)| *name);
        out.record(&(merged, forgotten, records.len() as u64));
        records.iter().for_each(|record| out.record(record));
    }

    pub(crate) fn read_histories(&mut self, from: &mut BlockReader<'_>) -> Result<(), BlockError> {
        let missing = || BlockError::Invalid("the histories of keys are truncated".into());
        let (merged, forgotten, count) = from.record::<Header>()?.ok_or_else(missing)?;
        let records = (0..count).map(|_| from.record::<(Name, History)>()?.ok_or_else(missing));
        let by_key: HistoryTable = records.collect::<Result<_, _>>()?;
        let bytes = by_key.iter().map(|(name, _)| history_bytes(name)).sum();
        self.histories = Histories { by_key, bytes, merged, forgotten };
        Ok(())
    }
}

#[cfg(test)]
#[path = "merge_tests.rs"]
mod tests;
