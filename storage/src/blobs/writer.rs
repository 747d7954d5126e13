//! Writes a blob to a temporary file and computes its digest.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::{BlobDigest, BlobEntry, BlobError, BlobInfo, BlobReservation, BlobResult, BlobStore, State};
use crate::disk::DiskFile;

/// Space is reserved in steps of this size, so that not every small piece needs a reservation.
const RESERVATION_STEP_BYTES: u64 = 1 << 20;
/// The file is synced each time this much is written.
const SYNC_INTERVAL_BYTES: u64 = 16 << 20;

/// The writer of a new blob.
#[derive(Debug)]
pub struct BlobWriter {
    store: Arc<BlobStore>,
    path: String,
    /// `None` once the blob is finished.
    file: Option<Arc<dyn DiskFile>>,
    hasher: blake3::Hasher,
    bytes: u64,
    /// Reserved space; at least `bytes`.
    reserved: u64,
    spare_bytes: u64,
    is_claimed: bool,
}

impl BlobWriter {
    pub(super) fn open(store: Arc<BlobStore>, path: String, room: BlobReservation) -> BlobResult<Self> {
        let BlobReservation { bytes, spare_bytes, is_claimed } = room;
        let hasher = blake3::Hasher::new();
        let mut writer =
            Self { store, path, file: None, hasher, bytes: 0, reserved: 0, spare_bytes, is_claimed };
        writer.reserve_total(bytes.unwrap_or(0))?;
        let opened = writer.store.disk.open(&writer.path, true);
        writer.file =
            Some(opened.map_err(|error| BlobError::io(format!("creating {}", writer.path), error))?);
        Ok(writer)
    }

    /// Ensures that space for `bytes` in total is reserved.
    fn reserve_total(&mut self, bytes: u64) -> BlobResult<()> {
        let limit = self.store.limits.one_bytes;
        if bytes > limit {
            return Err(BlobError::TooLarge { bytes, limit });
        }
        if bytes > self.reserved {
            self.store.reserve(bytes - self.reserved, self.spare_bytes)?;
            self.reserved = bytes;
        }
        Ok(())
    }

    /// Returns the reserved space.
    fn release_reservation(&mut self, state: &mut State) {
        state.unwritten -= self.reserved - self.bytes;
        state.reserved -= std::mem::take(&mut self.reserved);
        self.bytes = 0;
    }

    /// Bytes so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Appends to the blob. Can be retried if there was no space ([`BlobError::is_want_of_room`]).
    /// After any other error, drop the writer.
    pub fn append(&mut self, piece: &[u8]) -> BlobResult<()> {
        let after = self.bytes + piece.len() as u64;
        if after > self.reserved {
            // Rounds up, but not beyond the largest allowed blob.
            let rounded = after.next_multiple_of(RESERVATION_STEP_BYTES).min(self.store.limits.one_bytes);
            self.reserve_total(rounded.max(after))?;
        }
        let Some(file) = &self.file else {
            let finished = io::Error::other("the blob is already finished");
            return Err(BlobError::io(format!("writing {}", self.path), finished));
        };
        let written = file.write_at(piece, self.bytes);
        written.map_err(|error| BlobError::io(format!("writing {}", self.path), error))?;
        self.hasher.update(piece);
        // Syncs in small steps: one large sync at the end would delay syncs of the log on the same
        // disk.
        if after / SYNC_INTERVAL_BYTES > self.bytes / SYNC_INTERVAL_BYTES {
            let synced = file.sync_data();
            synced.map_err(|error| BlobError::io(format!("syncing {}", self.path), error))?;
        }
        self.store.state.lock().unwritten -= piece.len() as u64;
        self.bytes = after;
        Ok(())
    }

    /// Like [`Self::finish`], for a blob that is rarely read. It leaves the page cache to the
    /// host's applications.
    pub fn finish_uncached(self, expected: BlobDigest, now: Duration) -> BlobResult<Option<BlobInfo>> {
        let file = self.file.clone();
        self.finish(Some(expected), now).inspect(|_| file.iter().for_each(|file| file.uncache()))
    }

    /// Makes the blob durable and names it by its digest. If a blob with this digest exists, the
    /// new file replaces it, because the old one may be damaged. If the digest differs from
    /// `expected`, discards the blob and returns `None`.
    pub fn finish(mut self, expected: Option<BlobDigest>, now: Duration) -> BlobResult<Option<BlobInfo>> {
        let digest = BlobDigest(*self.hasher.finalize().as_bytes());
        if expected.is_some_and(|expected| expected != digest) {
            return Ok(None);
        }
        let info = BlobInfo { digest, bytes: self.bytes };
        let failed = |error| BlobError::io(format!("saving blob {digest}"), error);
        let Some(file) = &self.file else { return Ok(None) };
        file.sync_data().map_err(failed)?;
        let store = Arc::clone(&self.store);
        let _guard = store.naming.lock();
        let named =
            store.disk.rename(&self.path, &store.path(digest)).and_then(|()| store.disk.sync_dir(&store.dir));
        let mut state = store.state.lock();
        if let Err(error) = named {
            // The file may have its new name. Removes it, unless the same blob existed before: then
            // it has the right contents.
            if !state.known.contains_key(&digest) {
                let _ = store.disk.remove(&store.path(digest));
            }
            return Err(failed(error));
        }
        self.file = None;
        self.release_reservation(&mut state);
        let claimed = state.known.get(&digest).and_then(|known| known.claimed);
        let claimed = claimed.max(self.is_claimed.then_some(now));
        let known = BlobEntry { bytes: info.bytes, used: now, claimed, readers: Arc::new(()) };
        state.known.insert(digest, known);
        Ok(Some(info))
    }
}

impl Drop for BlobWriter {
    fn drop(&mut self) {
        let store = Arc::clone(&self.store);
        self.release_reservation(&mut store.state.lock());
        if self.file.take().is_some()
            && let Err(error) = store.disk.remove(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::debug!(path = self.path, %error, "cannot remove a temporary file before the next start");
        }
    }
}
