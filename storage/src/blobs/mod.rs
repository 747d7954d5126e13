//! Blobs: large payloads in files that are named by their blake3 digest. They are written once,
//! read in pieces, and removed after a long time without use.
//!
//! A blob gets its name only once it is complete and durable (temporary file, sync, rename, sync of
//! the folder), so a crash leaves no partial blob. Space is limited: to make room, the store
//! removes the least recently used blobs that nothing references ([`BlobRefs`]). A blob that no
//! client can send again must be on other nodes too before anything references it.
//! Must never: evict an intact blob that is being read, load a whole blob into memory, or use a
//! clock: the caller provides the time.

#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod room;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::Disk;
use crate::disk::{DiskFile, make_dir};

pub use room::{BlobRefs, BlobReservation, MinFreeSpace};
pub use writer::BlobWriter;

const SUFFIX: &str = ".blob";
const TEMPORARY: &str = ".blob.tmp";
/// Bytes to read at a time when verifying a blob.
const CHECKED_BYTES: usize = 256 << 10;

/// Result of the operations of this module.
pub type BlobResult<T> = Result<T, BlobError>;

/// Why an operation failed. Existing blobs are not affected.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// The blob is too large. Do not retry.
    #[error("a blob of {bytes} bytes or more exceeds the limit of {limit} bytes")]
    TooLarge { bytes: u64, limit: u64 },
    /// The store is full, and all blobs are in use or referenced. Retry later.
    #[error("the blob store has reached its limit of {limit} bytes, and all blobs are in use")]
    Full { limit: u64 },
    /// The disk would have less free space than [`BlobLimits::floor`]. Retry when there is more.
    #[error("the disk has {free} bytes free, and {floor} bytes must stay free")]
    NoSpace { free: u64, floor: u64 },
    #[error("{context}: {source}")]
    Io { context: String, source: io::Error },
}

impl BlobError {
    fn io(context: impl Into<String>, source: io::Error) -> Self {
        Self::Io { context: context.into(), source }
    }

    /// Whether a retry may succeed after [`BlobStore::set_needs`] released some blobs.
    pub fn is_want_of_room(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::NoSpace { .. })
    }
}

/// The blake3 digest of a blob, which is its name. Its text form is 64 lowercase hexadecimal
/// digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlobDigest(pub [u8; 32]);

impl fmt::Display for BlobDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

impl fmt::Debug for BlobDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl FromStr for BlobDigest {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_lowercase_hex =
            text.len() == 64 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        match blake3::Hash::from_hex(text) {
            Ok(hash) if is_lowercase_hex => Ok(Self(*hash.as_bytes())),
            _ => Err(format!("{text:?} is not a digest: expected 64 lowercase hexadecimal digits")),
        }
    }
}

/// Limits of a blob store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobLimits {
    /// Most bytes of one blob.
    pub one_bytes: u64,
    /// Most bytes of all blobs, including those that are being written.
    pub all_bytes: u64,
    /// How long an unreferenced blob is kept after its last use.
    pub keep: Duration,
    /// How long a [claimed](BlobStore::claim) blob is protected, until a reference to it must be
    /// visible in [`BlobRefs`].
    pub settle: Duration,
    /// Disk space that blobs must leave free.
    pub floor: MinFreeSpace,
}

/// A stored blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobInfo {
    pub digest: BlobDigest,
    pub bytes: u64,
}

#[derive(Debug)]
struct BlobEntry {
    bytes: u64,
    used: Duration,
    /// The last [claim](BlobStore::claim).
    claimed: Option<Duration>,
    /// Each reader holds a clone.
    readers: Arc<()>,
}

impl BlobEntry {
    fn has_readers(&self) -> bool {
        Arc::strong_count(&self.readers) > 1
    }
}

#[derive(Debug, Default)]
struct State {
    known: BTreeMap<BlobDigest, BlobEntry>,
    /// Space reserved for blobs that are being written.
    reserved: u64,
    /// The part of `reserved` that is not on the disk yet.
    unwritten: u64,
    /// `None` until the first [`BlobStore::set_needs`].
    needs: Option<BlobRefs>,
    next_temporary: u64,
}

impl State {
    fn bytes(&self) -> u64 {
        self.reserved + self.known.values().map(|known| known.bytes).sum::<u64>()
    }
}

/// A store of blobs in a folder. Open at most one for each folder. Calls block.
#[derive(Debug)]
pub struct BlobStore {
    disk: Arc<dyn Disk>,
    dir: String,
    limits: BlobLimits,
    /// Held while a file is renamed or removed and `state` is updated, so that both stay
    /// consistent. Lock it before `state`.
    naming: Mutex<()>,
    state: Mutex<State>,
}

impl BlobStore {
    /// Opens the blobs in a folder of the disk. Creates the folder if it is missing, and removes
    /// the temporary files of incomplete blobs. As in all calls, `now` is the time of the caller's
    /// clock. All existing blobs count as used and claimed at `now`.
    pub fn open(disk: Arc<dyn Disk>, dir: &str, limits: BlobLimits, now: Duration) -> BlobResult<Self> {
        let failed = |error| BlobError::io(format!("opening the folder {dir}"), error);
        make_dir(&*disk, dir).map_err(failed)?;
        let mut known = BTreeMap::new();
        let mut is_changed = false;
        for name in disk.list(dir).map_err(failed)? {
            let path = format!("{dir}/{name}");
            if name.ends_with(TEMPORARY) {
                disk.remove(&path).map_err(failed)?;
                is_changed = true;
            } else if let Some(digest) = name.strip_suffix(SUFFIX).and_then(|name| name.parse().ok()) {
                let bytes = disk.open(&path, false).and_then(|file| file.len()).map_err(failed)?;
                known.insert(
                    digest,
                    BlobEntry { bytes, used: now, claimed: Some(now), readers: Arc::new(()) },
                );
            }
        }
        if is_changed {
            disk.sync_dir(dir).map_err(failed)?;
        }
        let state = Mutex::new(State { known, ..State::default() });
        Ok(Self { disk, dir: dir.to_owned(), limits, naming: Mutex::default(), state })
    }

    pub fn limits(&self) -> BlobLimits {
        self.limits
    }

    /// All blobs, sorted by digest.
    pub fn list(&self) -> Vec<BlobInfo> {
        let state = self.state.lock();
        state.known.iter().map(|(digest, known)| BlobInfo { digest: *digest, bytes: known.bytes }).collect()
    }

    /// Starts a new blob. If the writer is dropped before it is [finished](BlobWriter::finish), the
    /// blob is removed.
    pub fn begin(self: &Arc<Self>, room: BlobReservation) -> BlobResult<BlobWriter> {
        let number = {
            let mut state = self.state.lock();
            state.next_temporary += 1;
            state.next_temporary
        };
        let path = format!("{}/{number:016x}{TEMPORARY}", self.dir);
        BlobWriter::open(Arc::clone(self), path, room)
    }

    /// Opens a blob for reading; `None` if it does not exist. Removes it and returns `None` if its
    /// length has changed. The blob is not evicted while the reader exists.
    pub fn read(self: &Arc<Self>, digest: BlobDigest, now: Duration) -> BlobResult<Option<BlobReader>> {
        let (bytes, readers) = {
            let mut state = self.state.lock();
            let Some(known) = state.known.get_mut(&digest) else { return Ok(None) };
            known.used = known.used.max(now);
            (known.bytes, Arc::clone(&known.readers))
        };
        let failed = |error| BlobError::io(format!("opening blob {digest}"), error);
        let file = match self.disk.open(&self.path(digest), false) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                tracing::warn!(%digest, "the file of a blob is missing; something else removed it");
                self.remove(digest, &readers)?;
                return Ok(None);
            }
            Err(error) => return Err(failed(error)),
        };
        let found = file.len().map_err(failed)?;
        if found != bytes {
            tracing::error!(%digest, bytes, found, "the length of a blob has changed; removing the blob");
            self.remove(digest, &readers)?;
            return Ok(None);
        }
        Ok(Some(BlobReader { file, bytes, digest, readers }))
    }

    /// Checks whether a blob exists, for a caller that may create a reference to it. The blob is
    /// protected for [`BlobLimits::settle`].
    pub fn claim(self: &Arc<Self>, digest: BlobDigest, now: Duration) -> BlobResult<Option<BlobInfo>> {
        let Some(reader) = self.read(digest, now)? else { return Ok(None) };
        if let Some(known) = self.state.lock().known.get_mut(&digest) {
            known.claimed = known.claimed.max(Some(now));
        }
        Ok(Some(BlobInfo { digest, bytes: reader.bytes }))
    }

    /// Like [`Self::read`], but verifies the digest first. Removes a damaged blob and returns
    /// `None`.
    pub fn read_checked(
        self: &Arc<Self>,
        digest: BlobDigest,
        now: Duration,
    ) -> BlobResult<Option<BlobReader>> {
        let Some(reader) = self.read(digest, now)? else { return Ok(None) };
        let (mut hasher, mut offset) = (blake3::Hasher::new(), 0);
        while offset < reader.bytes {
            let piece = reader.piece(offset, CHECKED_BYTES)?;
            if piece.is_empty() {
                break;
            }
            hasher.update(&piece);
            offset += piece.len() as u64;
        }
        if *hasher.finalize().as_bytes() == digest.0 {
            return Ok(Some(reader));
        }
        tracing::error!(%digest, "a blob does not match its digest; removing it");
        self.remove(digest, &reader.readers)?;
        Ok(None)
    }

    /// The bytes of a small blob as they are, for a caller that looks for damage: neither their
    /// digest nor their length is checked. Reads at most `most` bytes. `None` if the file is
    /// missing; the store then forgets the blob, so that it can be written again.
    pub fn read_as_is(&self, digest: BlobDigest, most: usize) -> BlobResult<Option<Vec<u8>>> {
        let known = self.state.lock().known.get(&digest).map(|known| Arc::clone(&known.readers));
        let Some(readers) = known else { return Ok(None) };
        let failed = |error| BlobError::io(format!("reading blob {digest}"), error);
        let file = match self.disk.open(&self.path(digest), false) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.remove(digest, &readers)?;
                return Ok(None);
            }
            Err(error) => return Err(failed(error)),
        };
        let mut bytes = vec![0; file.len().map_err(failed)?.min(most as u64) as usize];
        let read = file.read_at(&mut bytes, 0).map_err(failed)?;
        bytes.truncate(read);
        Ok(Some(bytes))
    }

    /// Removes a blob. Existing readers can continue. Does nothing if the blob was written again
    /// since the caller got `found`, the entry's `readers`.
    fn remove(&self, digest: BlobDigest, found: &Arc<()>) -> BlobResult<()> {
        let _guard = self.naming.lock();
        let mut state = self.state.lock();
        match state.known.get(&digest).is_some_and(|known| Arc::ptr_eq(&known.readers, found)) {
            true => self.remove_locked(&mut state, digest),
            false => Ok(()),
        }
    }

    /// The caller holds `naming`.
    fn remove_locked(&self, state: &mut State, digest: BlobDigest) -> BlobResult<()> {
        let removed = match self.disk.remove(&self.path(digest)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
        // No sync of the folder: if a crash restores the file, the next start finds the blob again,
        // which is harmless.
        removed.map_err(|error| BlobError::io(format!("removing blob {digest}"), error))?;
        state.known.remove(&digest);
        Ok(())
    }

    fn path(&self, digest: BlobDigest) -> String {
        format!("{}/{digest}{SUFFIX}", self.dir)
    }
}

/// A reader of a blob. The store does not evict the blob while a reader exists.
#[derive(Debug, Clone)]
pub struct BlobReader {
    file: Arc<dyn DiskFile>,
    bytes: u64,
    digest: BlobDigest,
    readers: Arc<()>,
}

impl BlobReader {
    /// The blob's length.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reads up to `most` bytes at `offset`; fewer only at the end.
    pub fn piece(&self, offset: u64, most: usize) -> BlobResult<Bytes> {
        Ok(self.piece_after(0, offset, most)?.into())
    }

    /// The same after `gap` zeros, which leave room for a header.
    pub fn piece_after(&self, gap: usize, offset: u64, most: usize) -> BlobResult<Vec<u8>> {
        let left = self.bytes.saturating_sub(offset).min(most as u64);
        let mut piece = vec![0; gap + left as usize];
        let read = self.file.read_at(&mut piece[gap..], offset);
        let read = read.map_err(|error| BlobError::io(format!("reading blob {}", self.digest), error))?;
        piece.truncate(gap + read);
        Ok(piece)
    }
}
