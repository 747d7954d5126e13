//! Space management of blobs: which blobs may be removed, and how much of the disk must stay free.
//!
//! Must never: evict a blob that is pinned or being read, or fill the disk, because the log needs
//! space.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{BlobDigest, BlobEntry, BlobError, BlobResult, BlobStore, State};
use crate::disk::DiskSpace;

/// The default floor is 1/20 of the disk, within bounds, because the needs of the log, of snapshots
/// and of the host do not grow with the disk.
const FLOOR_PART: u64 = 20;
const FLOOR_BYTES_MIN: u64 = 1 << 30;
const FLOOR_BYTES_MAX: u64 = 16 << 30;

/// Disk space that blobs must leave free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MinFreeSpace {
    /// 5 % of the disk, but at least 1 GiB and at most 16 GiB.
    Usual,
    Bytes(u64),
}

impl MinFreeSpace {
    /// The bytes to leave free on a disk of this size.
    pub fn of(self, space: DiskSpace) -> u64 {
        match self {
            Self::Usual => (space.bytes / FLOOR_PART).clamp(FLOOR_BYTES_MIN, FLOOR_BYTES_MAX),
            Self::Bytes(bytes) => bytes,
        }
    }
}

/// The blobs that something still references, as reported by the caller. Before the first report
/// the store removes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlobRefs {
    /// When the caller began to collect the references. They may miss new references to blobs that
    /// were used since then, or [claimed](BlobStore::claim) less than [`super::BlobLimits::settle`]
    /// before. Such blobs are not removed.
    pub as_of: Duration,
    /// Blobs that are never removed.
    pub pinned: BTreeSet<BlobDigest>,
    /// Blobs that are removed only to make room, and after all others, because they can be fetched
    /// again.
    pub wanted: BTreeSet<BlobDigest>,
}

/// The space for a new blob.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BlobReservation {
    /// The blob's length, if known. All of it is then reserved before the first write.
    pub bytes: Option<u64>,
    /// Space in the store that must stay available for other blobs.
    pub spare_bytes: u64,
    /// Whether the finished blob counts as [claimed](BlobStore::claim) by its sender.
    pub is_claimed: bool,
}

impl State {
    /// Whether the reported references are recent enough to decide about this blob.
    fn is_covered(&self, known: &BlobEntry, settle: Duration) -> bool {
        self.needs.as_ref().is_some_and(|needs| {
            known.used <= needs.as_of && known.claimed.is_none_or(|at| at + settle <= needs.as_of)
        })
    }

    fn is_pinned(&self, digest: &BlobDigest) -> bool {
        self.needs.as_ref().is_some_and(|needs| needs.pinned.contains(digest))
    }

    fn is_wanted(&self, digest: &BlobDigest) -> bool {
        self.needs.as_ref().is_some_and(|needs| needs.wanted.contains(digest))
    }

    /// The blobs that may be removed, with their sizes: unreferenced ones first, then by last use.
    fn droppable(&self, settle: Duration) -> Vec<(BlobDigest, u64)> {
        let free = self.known.iter().filter(|(digest, known)| {
            !known.has_readers() && self.is_covered(known, settle) && !self.is_pinned(digest)
        });
        let mut free: Vec<_> = free
            .map(|(digest, known)| ((self.is_wanted(digest), known.used, *digest), known.bytes))
            .collect();
        free.sort_unstable();
        free.into_iter().map(|((_, _, digest), bytes)| (digest, bytes)).collect()
    }

    /// Bytes of blobs that are pinned, or may have unreported references.
    fn retained_bytes(&self, settle: Duration) -> u64 {
        let retained = self
            .known
            .iter()
            .filter(|(digest, known)| self.is_pinned(digest) || !self.is_covered(known, settle));
        retained.map(|(_, known)| known.bytes).sum()
    }
}

impl BlobStore {
    /// Replaces the reported references.
    pub fn set_needs(&self, needs: BlobRefs) {
        self.state.lock().needs = Some(needs);
    }

    /// Whether [`Self::sweep`] may have blobs to remove. Ignores references.
    pub fn has_old(&self, now: Duration) -> bool {
        self.state.lock().known.values().any(|known| self.is_expired(known, now))
    }

    fn is_expired(&self, known: &BlobEntry, now: Duration) -> bool {
        !known.has_readers() && now >= known.used + self.limits.keep
    }

    /// Removes unreferenced blobs that were not used for [`super::BlobLimits::keep`]. Returns their
    /// number.
    pub fn sweep(&self, now: Duration) -> BlobResult<usize> {
        let expired: Vec<BlobDigest> = {
            let state = self.state.lock();
            let expired = state.known.iter().filter(|(_, known)| self.is_expired(known, now));
            expired.map(|(digest, _)| *digest).collect()
        };
        let mut removed = 0;
        for digest in expired {
            // A reader may have opened the blob since.
            let _guard = self.naming.lock();
            let mut state = self.state.lock();
            let Some(known) = state.known.get(&digest).filter(|known| self.is_expired(known, now)) else {
                continue;
            };
            if state.is_pinned(&digest) || state.is_wanted(&digest) {
                // The time starts again when the references are gone.
                if let Some(known) = state.known.get_mut(&digest) {
                    known.used = now;
                }
            } else if state.is_covered(known, self.limits.settle) {
                self.remove_locked(&mut state, digest)?;
                removed += 1;
            }
        }
        Ok(removed)
    }

    /// Reserves `bytes` more for a blob that is being written. Removes other blobs if needed, or
    /// none if that would not free enough.
    pub(super) fn reserve(&self, bytes: u64, spare_bytes: u64) -> BlobResult<()> {
        let limit = self.limits.all_bytes;
        let _guard = self.naming.lock();
        let mut state = self.state.lock();
        let stored = state.bytes();
        let exceeds = |kept: u64| kept + bytes + spare_bytes > limit;
        if exceeds(stored) && exceeds(state.retained_bytes(self.limits.settle) + state.reserved) {
            return Err(BlobError::Full { limit });
        }
        let space = self.disk.space().map_err(|error| BlobError::io("reading the free disk space", error))?;
        let floor = self.limits.floor.of(space);
        let over_limit = (stored + bytes).saturating_sub(limit);
        // Space reserved for other blobs is not all used on the disk yet.
        let over_disk = (floor + state.unwritten + bytes).saturating_sub(space.free_bytes);
        let (mut freed, mut to_remove) = (0, Vec::new());
        let excess = over_limit.max(over_disk);
        // A large blob reserves thousands of times, so the blobs are sorted only if some must go.
        let droppable = if excess > 0 { state.droppable(self.limits.settle) } else { Vec::new() };
        for (digest, length) in droppable {
            if freed >= excess {
                break;
            }
            freed += length;
            to_remove.push(digest);
        }
        if freed < over_limit {
            return Err(BlobError::Full { limit });
        }
        if freed < over_disk {
            return Err(BlobError::NoSpace { free: space.free_bytes, floor });
        }
        for digest in to_remove {
            self.remove_locked(&mut state, digest)?;
        }
        state.reserved += bytes;
        state.unwritten += bytes;
        Ok(())
    }
}
