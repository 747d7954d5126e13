//! All keys of a group: commands, expiry and accounting. At most O(log n) for each affected key.
//!
//! Invariants: `bytes` is the sum over the shards and at most [`GROUP_BYTES_MAX`]; `expiries` has
//! exactly the entries that expire; each key is in the partition of its hash. Must never: decide by
//! anything except state, command and log time.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::ring::{PartitionId, PartitionRange, partition_of};
use longshore_core::{Blob, CowBox};

use super::command::{Condition, Expiring, KeyCommand, KeyReply, Lifetime};
use super::eviction::{Heat, Share};
use super::limits::{
    GROUP_BYTES_MAX, KeyError, SWEEP_KEYS_MAX, check_namespace, check_stored, check_stored_key,
    check_stored_ttl,
};
use super::merge::Histories;
use super::shard::{Entry, KeyLocation, Shard, entry_bytes};

/// Expiry, partition and version. Versions are unique within a partition, so this identifies one
/// entry.
pub(super) type ExpiryKey = (LogTime, PartitionId, u64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keys {
    pub(super) range: PartitionRange,
    /// One for each partition of `range`, in order. A write during a snapshot copies only its own.
    pub(super) shards: Vec<CowBox<Shard>>,
    pub(super) expiries: BTreeMap<ExpiryKey, KeyLocation>,
    pub(super) bytes: u64,
    pub(super) histories: Histories,
}

/// The key of a command or read, and the log time at which it runs.
#[derive(Debug, Clone, Copy)]
struct Target<'a> {
    now: LogTime,
    shard: usize,
    namespace: &'a str,
    key: &'a [u8],
    /// What the namespace may use. `None`: it has no limit of its own.
    share: Option<Share>,
}

impl Target<'_> {
    fn bytes(&self, value_len: usize, expires: Option<LogTime>) -> u64 {
        entry_bytes(self.key.len(), value_len, expires.is_some())
    }
}

/// Statistics of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PartitionStats {
    pub partition: PartitionId,
    /// Includes expired keys until a sweep removes them.
    pub keys: u64,
    /// Counted memory; see [`KEY_OVERHEAD_BYTES`](super::limits::KEY_OVERHEAD_BYTES).
    pub bytes: u64,
    /// All commands so far that changed something.
    pub writes: u64,
}

/// Statistics of a group's keys.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct KeyStats {
    pub keys: u64,
    pub bytes: u64,
    pub writes: u64,
    /// Keys that have a time to live.
    pub expiring: u64,
    pub partitions: Vec<PartitionStats>,
}

impl Keys {
    pub fn new(range: PartitionRange) -> Self {
        let shards = range.iter().map(|_| CowBox::default()).collect();
        Self { range, shards, expiries: BTreeMap::new(), bytes: 0, histories: Histories::default() }
    }

    /// The keys of these partitions. `None`: this group does not hold all of them.
    pub(crate) fn part(&self, range: PartitionRange) -> Option<Self> {
        let shard = |partition| Some(self.shards[self.range.index_of(partition)?].clone());
        let shards: Vec<CowBox<Shard>> = range.iter().map(shard).collect::<Option<_>>()?;
        let expiries = self.expiries.iter().filter(|((_, partition, _), _)| range.contains(*partition));
        Some(Self {
            range,
            bytes: shards.iter().map(|shard| shard.bytes).sum(),
            expiries: expiries.map(|(expiry, location)| (*expiry, location.clone())).collect(),
            shards,
            // The new group has other replicas, none of which has writes of its own.
            histories: Histories::default(),
        })
    }

    /// Applies a command that is addressed to `partition`.
    pub fn apply(
        &mut self,
        now: LogTime,
        partition: PartitionId,
        command: KeyCommand,
    ) -> Result<KeyReply, KeyError> {
        self.apply_within(now, partition, command, None)
    }

    /// Like [`Self::apply`], in a namespace that may use this much.
    pub fn apply_within(
        &mut self,
        now: LogTime,
        partition: PartitionId,
        command: KeyCommand,
        share: Option<Share>,
    ) -> Result<KeyReply, KeyError> {
        let condition = command.condition();
        let shard = self.index_of(Some(partition), command.namespace(), command.key())?;
        let is_packed = matches!(command, KeyCommand::SetPacked { .. });
        match command {
            KeyCommand::Set { namespace, key, value, lifetime, .. }
            | KeyCommand::SetPacked { namespace, key, value, lifetime, .. } => {
                check_stored(&value, is_packed)?;
                let target = Target { now, shard, namespace: &namespace, key: &key, share };
                self.set(target, (value, is_packed), lifetime, condition)
            }
            KeyCommand::Delete { namespace, key, .. } => {
                self.delete(Target { now, shard, namespace: &namespace, key: &key, share }, condition)
            }
            KeyCommand::Expire { namespace, key, ttl_ms, .. } => {
                self.expire(Target { now, shard, namespace: &namespace, key: &key, share }, ttl_ms, condition)
            }
            KeyCommand::Add { namespace, key, by } => {
                self.add(Target { now, shard, namespace: &namespace, key: &key, share }, by)
            }
            KeyCommand::Retime { namespace, key, ttl_ms, when } => {
                self.retime(Target { now, shard, namespace: &namespace, key: &key, share }, ttl_ms, when)
            }
        }
    }

    /// The shard of a key. Fails if another group has it, or if `partition` is not its own.
    fn index_of(
        &self,
        partition: Option<PartitionId>,
        namespace: &str,
        key: &[u8],
    ) -> Result<usize, KeyError> {
        check_namespace(namespace)?;
        check_stored_key(key)?;
        let owner = partition_of(key);
        let partition = partition.unwrap_or(owner);
        let index = self.range.index_of(owner).filter(|_| owner == partition);
        index.ok_or(KeyError::WrongPartition { addressed: partition, owner })
    }

    /// The stored entry, even if it has expired.
    fn stored(&self, at: Target<'_>) -> Option<&Entry> {
        self.shards[at.shard].get(at.namespace, at.key)
    }

    fn live(&self, at: Target<'_>) -> Option<&Entry> {
        self.stored(at).filter(|e| e.is_live(at.now))
    }

    fn set(
        &mut self,
        at: Target<'_>,
        (value, is_packed): (Blob, bool),
        lifetime: Lifetime,
        condition: Condition,
    ) -> Result<KeyReply, KeyError> {
        if let Lifetime::ForMs(ttl_ms) = lifetime {
            check_stored_ttl(ttl_ms)?;
        }
        self.sweep_if_full(at, value.len());
        let stored = self.stored(at);
        let freed = stored.map_or(0, |e| at.bytes(e.value.len(), e.expires));
        let live = stored.filter(|e| e.is_live(at.now));
        let replaced = live.map(|e| e.version);
        check_condition(condition, replaced)?;
        let by_default = at.share.and_then(|share| share.ttl_ms).map(|ttl_ms| expiry_after(at.now, ttl_ms));
        let expires = match lifetime {
            Lifetime::Forever => by_default,
            Lifetime::Keep => live.map_or(by_default, |e| e.expires),
            Lifetime::ForMs(ttl_ms) => Some(expiry_after(at.now, ttl_ms)),
        };
        let needed = at.bytes(value.len(), expires) + self.shards[at.shard].namespace_cost(at.namespace);
        if let Some(share) = at.share.filter(|_| needed > freed) {
            self.make_room(at.namespace, at.key, (needed, freed), share)?;
        }
        self.check_room(needed, freed)?;

        let version = self.shards[at.shard].next_version();
        let entry = Entry { value: value[..].into(), version, expires, is_packed, heat: Heat::default() };
        let ttl_ms = entry.ttl_ms(at.now);
        let (location, old) = self.change(at.shard, |s| s.put(at.namespace, at.key, entry));
        if let Some(old) = old {
            self.unindex(at.shard, old.expires, old.version);
        }
        self.index(at.shard, expires, version, location);
        Ok(KeyReply::Set { version, replaced, ttl_ms })
    }

    /// Removes expired keys if the namespace has no room for another. Live keys must not make room
    /// for them.
    fn sweep_if_full(&mut self, at: Target<'_>, value_len: usize) {
        let Some(share) = at.share else { return };
        let needed = at.bytes(value_len, None);
        if self.next_expiry().is_some_and(|first| first <= at.now)
            && self.namespace_bytes(at.namespace) + needed > share.bytes_max
        {
            self.sweep(at.now, SWEEP_KEYS_MAX);
        }
    }

    fn delete(&mut self, at: Target<'_>, condition: Condition) -> Result<KeyReply, KeyError> {
        let current = self.live(at).map(|e| e.version);
        check_condition(condition, current)?;
        if current.is_none() {
            return Ok(KeyReply::Deleted { version: None });
        }
        let version = self.shards[at.shard].next_version();
        let old = self.change(at.shard, |s| s.remove(at.namespace, at.key)).expect("checked above");
        self.unindex(at.shard, old.expires, old.version);
        Ok(KeyReply::Deleted { version: Some(version) })
    }

    fn expire(
        &mut self,
        at: Target<'_>,
        ttl_ms: Option<u64>,
        condition: Condition,
    ) -> Result<KeyReply, KeyError> {
        ttl_ms.map_or(Ok(()), check_stored_ttl)?;
        let live = self.live(at);
        check_condition(condition, live.map(|e| e.version))?;
        let Some(live) = live else { return Err(KeyError::NotFound) };
        let expires = ttl_ms.map(|ttl_ms| expiry_after(at.now, ttl_ms));
        self.check_room(at.bytes(live.value.len(), expires), at.bytes(live.value.len(), live.expires))?;

        let changed = self.change(at.shard, |s| s.set_expiry(at.namespace, at.key, expires));
        let (location, version, before) = changed.expect("checked above");
        self.unindex(at.shard, before, version);
        self.index(at.shard, expires, version, Some(location));
        Ok(KeyReply::Expires { version, ttl_ms })
    }

    fn add(&mut self, at: Target<'_>, by: i64) -> Result<KeyReply, KeyError> {
        let number = self.live(at).map_or(Ok(0), |entry| number(&entry.value, entry.is_packed))?;
        let sum = number.checked_add(by).ok_or(KeyError::SumOutOfRange)?;
        let value = Blob::from(sum.to_string().into_bytes());
        match self.set(at, (value, false), Lifetime::Keep, Condition::Always)? {
            KeyReply::Set { version, .. } => Ok(KeyReply::Added { version, sum }),
            other => Ok(other),
        }
    }

    fn retime(&mut self, at: Target<'_>, ttl_ms: Option<u64>, when: Expiring) -> Result<KeyReply, KeyError> {
        let Some(live) = self.live(at) else { return Err(KeyError::NotFound) };
        let never = LogTime(u64::MAX);
        let before = live.expires.unwrap_or(never);
        let after = ttl_ms.map_or(never, |ttl_ms| expiry_after(at.now, ttl_ms));
        let is_met = match when {
            Expiring::Never => live.expires.is_none(),
            Expiring::AtSomeTime => live.expires.is_some(),
            Expiring::Earlier => before < after,
            Expiring::Later => before > after,
            Expiring::AtALaterTime => before > after && live.expires.is_some(),
        };
        match ttl_ms {
            _ if !is_met => Ok(KeyReply::NotRetimed),
            Some(0) => self.delete(at, Condition::Always),
            _ => self.expire(at, ttl_ms, Condition::Always),
        }
    }

    /// Removes keys that have expired by `now`, those with the earliest expiry first: at most
    /// `keys_max`, and never more than [`SWEEP_KEYS_MAX`]. Returns how many.
    pub fn sweep(&mut self, now: LogTime, keys_max: u32) -> u32 {
        let keys_max = keys_max.min(SWEEP_KEYS_MAX);
        let mut removed = 0;
        while removed < keys_max
            && let Some(first) = self.expiries.first_entry()
            && first.key().0 <= now
        {
            let ((_, partition, _), location) = (*first.key(), first.get().clone());
            let shard = self.range.index_of(partition).expect("the index has this group's keys only");
            self.remove_entry(shard, &location.namespace, &location.key);
            removed += 1;
        }
        removed
    }

    /// Removes an entry that has expired or makes room.
    pub(super) fn remove_entry(&mut self, shard: usize, namespace: &str, key: &[u8]) {
        let before = self.shards[shard].bytes;
        let old = self.shards[shard].remove(namespace, key).expect("the caller has found the entry");
        self.bytes = self.bytes - before + self.shards[shard].bytes;
        self.unindex(shard, old.expires, old.version);
    }

    /// When the next key expires. Until then [`Self::sweep`] has nothing to do.
    pub fn next_expiry(&self) -> Option<LogTime> {
        self.expiries.first_key_value().map(|((at, ..), _)| *at)
    }

    /// O(partitions).
    pub fn stats(&self) -> KeyStats {
        let of = |(partition, s): (PartitionId, &CowBox<Shard>)| PartitionStats {
            partition,
            keys: s.keys,
            bytes: s.bytes,
            writes: s.writes,
        };
        let partitions: Vec<_> = self.range.iter().zip(&self.shards).map(of).collect();
        KeyStats {
            keys: partitions.iter().map(|p| p.keys).sum(),
            bytes: self.bytes,
            writes: partitions.iter().map(|p| p.writes).sum(),
            expiring: self.expiries.len() as u64,
            partitions,
        }
    }

    fn check_room(&self, needed: u64, freed: u64) -> Result<(), KeyError> {
        // A change that frees memory is always allowed. The group can only be over the limit if a
        // release has lowered it.
        if needed <= freed || self.bytes - freed + needed <= GROUP_BYTES_MAX {
            return Ok(());
        }
        Err(KeyError::Full { used_bytes: self.bytes, needed_bytes: needed - freed })
    }

    /// Changes a shard, and counts the write and the difference in bytes.
    fn change<T>(&mut self, shard: usize, change: impl FnOnce(&mut Shard) -> T) -> T {
        let shard = &mut *self.shards[shard];
        let before = shard.bytes;
        let result = change(shard);
        shard.writes += 1;
        self.bytes = self.bytes - before + shard.bytes;
        result
    }

    fn index(&mut self, shard: usize, expires: Option<LogTime>, version: u64, location: Option<KeyLocation>) {
        let (Some(at), Some(location)) = (expires, location) else { return };
        let earlier = self.expiries.insert((at, self.range.at(shard), version), location);
        assert!(earlier.is_none(), "version {version} was assigned twice");
    }

    fn unindex(&mut self, shard: usize, expires: Option<LogTime>, version: u64) {
        let Some(at) = expires else { return };
        let known = self.expiries.remove(&(at, self.range.at(shard), version));
        assert!(known.is_some(), "an expiring entry was not in the index by time");
    }

    /// The live entry of a key, for reads.
    pub(super) fn find(&self, now: LogTime, namespace: &str, key: &[u8]) -> Result<Option<&Entry>, KeyError> {
        let shard = self.index_of(None, namespace, key)?;
        Ok(self.live(Target { now, shard, namespace, key, share: None }))
    }
}

fn check_condition(condition: Condition, current: Option<u64>) -> Result<(), KeyError> {
    if condition.holds(current) { Ok(()) } else { Err(KeyError::ConditionFailed { condition, current }) }
}

/// The number that a value is the text of, as [`i64::to_string`] writes it.
pub(super) fn number(value: &[u8], is_packed: bool) -> Result<i64, KeyError> {
    if is_packed || value.len() > "-9223372036854775808".len() {
        return Err(KeyError::NotANumber);
    }
    let number = std::str::from_utf8(value).ok().and_then(|text| text.parse::<i64>().ok());
    number.filter(|number| number.to_string().as_bytes() == value).ok_or(KeyError::NotANumber)
}

/// Saturates: a moment beyond the end of log time never comes.
fn expiry_after(now: LogTime, ttl_ms: u64) -> LogTime {
    LogTime(now.0.saturating_add(ttl_ms))
}
