//! The keys of one partition, by namespace, with their number and memory.
//!
//! Invariants: `keys` and `bytes` match the contents of the maps; no namespace is empty; every
//! entry has a version of its own, at most `last_version`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use byteview::ByteView;
use longshore_core::Blob;
use longshore_core::machine::LogTime;

use super::entries::{Entries, KeyName};
use super::eviction::{Heat, LocalNumber};
use super::limits::{EXPIRY_OVERHEAD_BYTES, KEY_OVERHEAD_BYTES, NAMESPACE_OVERHEAD_BYTES};

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Entry {
    /// Up to 20 bytes are in the entry itself, which saves a reader two cache misses.
    pub(super) value: ByteView,
    pub(super) version: u64,
    /// From this moment on, the entry counts as absent.
    pub(super) expires: Option<LogTime>,
    /// Nodes unpack the value before a client gets it.
    pub(super) is_packed: bool,
    pub(super) heat: Heat,
}

/// Values may be secret.
impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.blob(), self.version, self.expires, self.is_packed).fmt(f)
    }
}

impl Entry {
    pub(super) fn blob(&self) -> Blob {
        Blob(Bytes::from_owner(self.value.clone()))
    }

    pub(super) fn is_live(&self, now: LogTime) -> bool {
        self.expires.is_none_or(|at| now < at)
    }

    /// Counted memory.
    pub(super) fn bytes(&self, key_len: usize) -> u64 {
        entry_bytes(key_len, self.value.len(), self.expires.is_some())
    }

    /// Remaining lifetime of a live entry.
    pub(super) fn ttl_ms(&self, now: LogTime) -> Option<u64> {
        self.expires.map(|at| at.0.saturating_sub(now.0))
    }
}

/// Counted memory of an entry.
pub(super) fn entry_bytes(key_len: usize, value_len: usize, expires: bool) -> u64 {
    let index = if expires { EXPIRY_OVERHEAD_BYTES } else { 0 };
    KEY_OVERHEAD_BYTES + index + key_len as u64 + value_len as u64
}

fn namespace_bytes(name: &str) -> u64 {
    NAMESPACE_OVERHEAD_BYTES + name.len() as u64
}

/// The location of a key. It shares the bytes of long names with the maps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyLocation {
    pub(super) namespace: Arc<str>,
    pub(super) key: KeyName,
}

/// The keys of one namespace in a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Namespace {
    name: Arc<str>,
    pub(super) entries: Entries<Entry>,
    /// Counted memory, without that of the namespace itself.
    pub(super) bytes: u64,
    /// The version of the last entry that was examined for eviction. The next search goes on after
    /// it, so that all entries have the same time to be read again.
    pub(super) hand: LocalNumber,
    /// Keys that writes have removed to make room, since the node last asked.
    pub(super) evicted: LocalNumber,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Shard {
    namespaces: BTreeMap<Arc<str>, Namespace>,
    pub(super) keys: u64,
    pub(super) bytes: u64,
    /// The last version that was assigned. One counter per partition makes the versions of every
    /// key rise forever without a record of deleted keys. The log's index is not used, so that
    /// versions keep rising if the partition moves to another log.
    pub(super) last_version: u64,
    /// Number of commands that changed something.
    pub(super) writes: u64,
}

impl Shard {
    pub(super) fn get(&self, namespace: &str, key: &[u8]) -> Option<&Entry> {
        self.namespaces.get(namespace)?.entries.get(key)
    }

    pub(super) fn namespace(&self, name: &str) -> Option<&Namespace> {
        self.namespaces.get(name)
    }

    pub(super) fn namespaces(&self) -> impl Iterator<Item = (&Arc<str>, &Namespace)> {
        self.namespaces.iter()
    }

    /// Bytes that [`Self::put`] would count for a new namespace; 0 if it exists.
    pub(super) fn namespace_cost(&self, name: &str) -> u64 {
        if self.namespaces.contains_key(name) { 0 } else { namespace_bytes(name) }
    }

    /// Inserts or replaces an entry. Returns its location, if it expires, and the previous entry.
    pub(super) fn put(
        &mut self,
        namespace: &str,
        key: &[u8],
        entry: Entry,
    ) -> (Option<KeyLocation>, Option<Entry>) {
        assert!(entry.version <= self.last_version, "version {} was never assigned", entry.version);
        let found = match self.namespaces.get_mut(namespace) {
            Some(found) => found,
            None => {
                self.bytes += namespace_bytes(namespace);
                let name = Arc::<str>::from(namespace);
                self.namespaces.entry(name.clone()).or_insert(Namespace { name, ..Namespace::default() })
            }
        };
        let (new_bytes, expires) = (entry.bytes(key.len()), entry.expires.is_some());
        let (name, old) = found.entries.insert(key, entry);
        let location = expires.then(|| KeyLocation { namespace: found.name.clone(), key: name.clone() });
        let old_bytes = old.as_ref().map_or(0, |old| old.bytes(key.len()));
        found.bytes = found.bytes + new_bytes - old_bytes;
        self.bytes = self.bytes + new_bytes - old_bytes;
        self.keys += u64::from(old.is_none());
        (location, old)
    }

    pub(super) fn remove(&mut self, namespace: &str, key: &[u8]) -> Option<Entry> {
        let found = self.namespaces.get_mut(namespace)?;
        let old = found.entries.remove(key)?;
        let bytes = old.bytes(key.len());
        found.bytes -= bytes;
        self.bytes -= bytes;
        self.keys -= 1;
        if found.entries.is_empty() {
            self.namespaces.remove(namespace);
            self.bytes -= namespace_bytes(namespace);
        }
        Some(old)
    }

    /// Changes the expiry of a key. Returns its location, version and previous expiry; None if
    /// there is no such key.
    pub(super) fn set_expiry(
        &mut self,
        namespace: &str,
        key: &[u8],
        expires: Option<LogTime>,
    ) -> Option<(KeyLocation, u64, Option<LogTime>)> {
        let found = self.namespaces.get_mut(namespace)?;
        let (key, entry) = found.entries.get_mut(key)?;
        let location = KeyLocation { namespace: found.name.clone(), key: key.clone() };
        let old_bytes = entry.bytes(location.key.len());
        let before = std::mem::replace(&mut entry.expires, expires);
        let new_bytes = entry.bytes(location.key.len());
        found.bytes = found.bytes + new_bytes - old_bytes;
        self.bytes = self.bytes + new_bytes - old_bytes;
        Some((location, entry.version, before))
    }

    /// Assigns the next version.
    pub(super) fn next_version(&mut self) -> u64 {
        self.last_version += 1;
        self.last_version
    }
}
