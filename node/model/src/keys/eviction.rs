//! Makes room in a full namespace.
//!
//! Which keys are worth keeping depends on reads, which are not in the log. So the leader chooses
//! them ([`Keys::victims`]) and deletes them by commands, before a namespace is full. If writes are
//! faster, [`Keys::make_room`] removes the keys that were written first, which every replica does
//! alike.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

use super::entries::KeyName;
use super::limits::{GROUP_BYTES_MAX, KeyError};
use super::shard::{KeyLocation, Namespace};
use super::table::{ExpiryKey, Keys};

/// The part of a partition that is removed at a time when a write needs room.
const OLDEST_PART: usize = 8;
/// The same for keys that expire. A search for them passes those of other namespaces.
const EXPIRING_AT_ONCE: usize = 16;
/// The most reads that a key can save.
const HEAT_MAX: u8 = 3;

/// What holds for a namespace in one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Share {
    pub bytes_max: u64,
    pub evicts: Evicts,
    /// The life of new keys that are written without one. `None`: forever.
    pub ttl_ms: Option<u64>,
}

/// Which keys a write may remove to make room. If that is not enough, it is refused. Release 0.8.0
/// has the first two, as a `bool`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Evicts {
    Nothing,
    Any,
    /// Those that expire. Since release 0.9.0.
    Expiring,
}

/// How often an entry was read lately, on this replica only. It is not part of the state: all
/// entries are equal in this respect.
#[derive(Debug, Default)]
pub(super) struct Heat(AtomicU8);

impl Heat {
    pub(super) fn rise(&self) {
        let heat = self.0.load(Ordering::Relaxed);
        if heat < HEAT_MAX {
            self.0.store(heat + 1, Ordering::Relaxed);
        }
    }

    fn get(&self) -> u8 {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, heat: u8) {
        self.0.store(heat, Ordering::Relaxed);
    }
}

impl Clone for Heat {
    fn clone(&self) -> Self {
        Self(AtomicU8::new(self.get()))
    }
}

impl PartialEq for Heat {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Heat {}

/// A number on this replica only. It is not part of the state: all are equal.
#[derive(Debug, Default)]
pub(super) struct LocalNumber(AtomicU64);

impl Clone for LocalNumber {
    fn clone(&self) -> Self {
        Self(AtomicU64::new(self.0.load(Ordering::Relaxed)))
    }
}

impl PartialEq for LocalNumber {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LocalNumber {}

/// How the leader chooses keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// Not read since the last choice.
    Recency,
    /// Read least often.
    Frequency,
    /// Expires first. Keys that never expire stay.
    Expiry,
}

/// A key to delete, if it still has this version.
pub type Victim = (u64, Arc<[u8]>);

impl Keys {
    /// Memory of a namespace in this group.
    pub fn namespace_bytes(&self, name: &str) -> u64 {
        self.shards.iter().filter_map(|shard| shard.namespace(name)).map(|namespace| namespace.bytes).sum()
    }

    /// Keys of the partition that has most of a namespace: up to a quarter of its memory, and at
    /// most `bytes`. Forgets some of the reads of the keys that stay.
    pub fn victims(&self, now: LogTime, namespace: &str, choice: Choice, bytes: u64) -> Vec<Victim> {
        let namespaces = self.shards.iter().filter_map(|shard| shard.namespace(namespace));
        let has_victims = |namespace: &&Namespace| {
            choice != Choice::Expiry
                || namespace.entries.unordered().any(|(_, entry)| entry.expires.is_some())
        };
        let largest = namespaces.filter(has_victims).max_by_key(|namespace| namespace.bytes);
        let Some(largest) = largest else { return Vec::new() };
        let bytes = bytes.min(largest.bytes / 4);
        let mut entries: Vec<_> =
            largest.entries.unordered().filter(|(_, entry)| entry.is_live(now)).collect();
        if choice == Choice::Expiry {
            entries.retain(|(_, entry)| entry.expires.is_some());
            entries.sort_unstable_by_key(|(_, entry)| (entry.expires, entry.version));
        } else {
            entries.sort_unstable_by_key(|(_, entry)| entry.version);
            let hand = largest.hand.0.load(Ordering::Relaxed);
            let next = entries.partition_point(|(_, entry)| entry.version <= hand);
            entries.rotate_left(next);
        }
        let (mut freed, mut victims, mut hand) = (0, Vec::new(), 0);
        // Each round takes a read from every key that it passes.
        for _ in 0..=HEAT_MAX {
            entries.retain(|(key, entry)| {
                if freed >= bytes {
                    return true;
                }
                hand = entry.version;
                let heat = if choice == Choice::Expiry { 0 } else { entry.heat.get() };
                if heat > 0 {
                    entry.heat.set(if choice == Choice::Recency { 0 } else { heat - 1 });
                    return true;
                }
                freed += entry.bytes(key.len());
                victims.push((entry.version, Arc::from(&***key)));
                false
            });
            if freed >= bytes {
                break;
            }
        }
        largest.hand.0.store(hand, Ordering::Relaxed);
        victims
    }

    /// Makes room for an entry with `needed` bytes that replaces one with `freed` bytes. Removes
    /// the keys that were written first. Never removes `spared`, which is the key of the entry.
    /// Changes nothing if the entry is too large.
    pub(super) fn make_room(
        &mut self,
        namespace: &str,
        spared: &[u8],
        (needed, freed): (u64, u64),
        share: Share,
    ) -> Result<(), KeyError> {
        // The sum for one namespace would visit every partition.
        if self.bytes - freed + needed <= share.bytes_max.min(GROUP_BYTES_MAX) {
            return Ok(());
        }
        let mut used_bytes = self.namespace_bytes(namespace);
        let bytes_max = share.bytes_max.min(GROUP_BYTES_MAX.saturating_sub(self.bytes - used_bytes));
        while used_bytes - freed + needed > bytes_max {
            longshore_core::mutant!("write-past-the-limit" => return Ok(()));
            let has_removed = needed <= bytes_max
                && match share.evicts {
                    Evicts::Nothing => false,
                    Evicts::Any => self.remove_oldest(namespace, spared),
                    Evicts::Expiring => self.remove_expiring(namespace, spared),
                };
            if !has_removed {
                return Err(KeyError::NamespaceFull { used_bytes, bytes_max });
            }
            used_bytes = self.namespace_bytes(namespace);
        }
        Ok(())
    }

    /// Removes the oldest keys of the partition that has most of the namespace. Returns false if
    /// there is none.
    fn remove_oldest(&mut self, namespace: &str, spared: &[u8]) -> bool {
        let bytes = |at: &usize| {
            let found = self.shards[*at].namespace(namespace);
            let spared =
                found.and_then(|found| found.entries.get(spared)).map_or(0, |e| e.bytes(spared.len()));
            found.map_or(0, |found| found.bytes) - spared
        };
        let Some(largest) = (0..self.shards.len()).max_by_key(bytes) else { return false };
        let Some(found) = self.shards[largest].namespace(namespace) else { return false };
        let others = found.entries.unordered().filter(|(key, _)| key[..] != *spared);
        let mut oldest: Vec<(u64, KeyName)> = others.map(|(key, e)| (e.version, key.clone())).collect();
        if oldest.is_empty() {
            return false;
        }
        let count = (oldest.len() / OLDEST_PART).max(1);
        if count < oldest.len() {
            oldest.select_nth_unstable(count - 1);
            oldest.truncate(count);
        }
        oldest.iter().for_each(|(_, key)| self.evict(largest, namespace, key));
        true
    }

    /// Removes some of the keys that expire first. Returns false if there is none.
    fn remove_expiring(&mut self, namespace: &str, spared: &[u8]) -> bool {
        let others =
            self.expiries.iter().filter(|(_, at)| *at.namespace == *namespace && at.key[..] != *spared);
        let shard_and_key = |((_, partition, _), at): (&ExpiryKey, &KeyLocation)| {
            Some((self.range.index_of(*partition)?, at.key.clone()))
        };
        let first: Vec<_> = others.take(EXPIRING_AT_ONCE).filter_map(shard_and_key).collect();
        first.iter().for_each(|(shard, key)| self.evict(*shard, namespace, key));
        !first.is_empty()
    }

    fn evict(&mut self, shard: usize, namespace: &str, key: &[u8]) {
        self.remove_entry(shard, namespace, key);
        if let Some(left) = self.shards.iter().find_map(|shard| shard.namespace(namespace)) {
            left.evicted.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// About how many keys writes have removed from a namespace since the last call on this
    /// replica. For statistics.
    pub fn take_evicted(&self, namespace: &str) -> u64 {
        let namespaces = self.shards.iter().filter_map(|shard| shard.namespace(namespace));
        namespaces.map(|namespace| namespace.evicted.0.swap(0, Ordering::Relaxed)).sum()
    }
}

#[cfg(test)]
#[path = "eviction_tests.rs"]
mod tests;
