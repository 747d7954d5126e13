//! The keys in a group's state: reads, and commands on several of them.

use longshore_core::machine::{ApplyContext, LogTime};

use super::command::{KeyBatch, Reply};
use super::{PartitionState, partition_of};
use crate::keys::{
    Choice, KeyCommand, KeyError, Keys, LocalWrite, Page, Scan, Share, StoredValue, VersionPage, VersionScan,
    Victim,
};

impl PartitionState {
    /// As of the last command.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// As of the last command.
    pub fn wholes(&self) -> &crate::whole::WholeKeys {
        &self.wholes
    }

    /// Reads a key at `now`, or at the time of the last command if that is later. Otherwise a slow
    /// clock could show a key that was already seen to have expired.
    pub fn get(&self, now: LogTime, namespace: &str, key: &[u8]) -> Result<Option<StoredValue>, KeyError> {
        self.keys.get(now.max(self.time), namespace, key)
    }

    /// Reads the next page of a scan, at the same time as [`Self::get`].
    pub fn scan(&self, now: LogTime, scan: &Scan) -> Result<Page, KeyError> {
        self.keys.scan(now.max(self.time), scan)
    }

    /// Memory of a namespace in this group.
    pub fn namespace_bytes(&self, namespace: &str) -> u64 {
        self.keys.namespace_bytes(namespace)
    }

    /// Keys that the leader should delete, so that the namespace has room for new ones; see
    /// [`Keys::victims`].
    pub fn victims(&self, now: LogTime, namespace: &str, choice: Choice, bytes: u64) -> Vec<Victim> {
        self.keys.victims(now.max(self.time), namespace, choice, bytes)
    }

    /// Number of keys in a namespace, at the same time as [`Self::get`].
    pub fn key_count(&self, now: LogTime, namespace: &str) -> u64 {
        self.keys.count(now.max(self.time), namespace)
    }

    /// Reads the next page of a scan by version, at the same time as [`Self::get`].
    pub fn scan_versions(&self, now: LogTime, scan: &VersionScan) -> Result<VersionPage, KeyError> {
        self.keys.scan_versions(now.max(self.time), scan)
    }

    /// `is_stamped`: the namespace accepts writes without a quorum.
    pub(super) fn change_keys(&mut self, at: ApplyContext, batch: KeyBatch, is_stamped: bool) -> Reply {
        let apply = |command: KeyCommand| match is_stamped {
            true => self.keys.apply_stamped(at, command, batch.share),
            false => self.keys.apply_within(at.time, partition_of(command.key()), command, batch.share),
        };
        Reply::Keys { index: at.index, replies: batch.commands.into_iter().map(apply).collect() }
    }

    pub(super) fn merge(&mut self, at: ApplyContext, writes: Vec<LocalWrite>, share: Option<Share>) -> Reply {
        let refused = writes.into_iter().filter_map(|write| self.keys.merge(at, write, share).err()).count();
        Reply::Merged { index: at.index, refused: refused as u32 }
    }
}
