//! The memory that a server leaves to its successor: the request in progress, the flushes that
//! wait, the dirty map, and the view. The keeper holds it, so it survives a crash or an upgrade of
//! the server.
//!
//! The kernel hands out each request once. So the server reads it straight into this memory, and
//! reads no other one until it has answered, or has listed it as a waiting flush. A successor
//! repeats the request that it finds. That is harmless even if it was answered: no later write has
//! begun.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use longshore_mirror::{BLOCK_BYTES, IMAGE_BYTES_MAX, Memory, Tuning, WRITE_BYTES_MAX, memory_words};

use crate::{kernel, view};

/// Changes with the meaning of any byte. It is the first byte of the memory.
const LAYOUT_VERSION: u8 = 2;
/// A request's header and the arguments of a write. They end the first block, so that the data of a
/// write is aligned for direct I/O.
pub(crate) const HEAD_BYTES: usize = 80;
const BYTES: usize = BLOCK_BYTES + WRITE_BYTES_MAX;
/// The kernel sends one flush at a time for a loop device.
const FLUSHES_MAX: usize = 8;

const SENTINEL_BYTES: usize = 16;
/// Where the first block has the random sentinel.
const SENTINEL: std::ops::Range<usize> = 16..16 + SENTINEL_BYTES;

// The indexes of the words.
/// 1: the buffer was prepared, and has nothing or the last request.
const IS_ARMED: usize = 0;
const FLUSH_COUNT: usize = 1;
const IS_CUT_OFF: usize = 2;
const WANTS_MOUNT: usize = 3;
const WAITING_FLUSHES: usize = 4;
const DIRTY_MAP: usize = WAITING_FLUSHES + FLUSHES_MAX;

/// The requests that the kernel has handed out, and the server has not answered.
#[derive(Debug)]
pub(crate) struct Journal {
    bytes: &'static mut [u8],
    words: &'static [AtomicU64],
    /// How much of the data area has lost its sentinels.
    used_bytes: usize,
}

/// The parts of the memory.
pub(crate) struct Shared {
    pub(crate) journal: Journal,
    pub(crate) dirty_map: Memory,
    pub(crate) view: &'static [AtomicU64],
}

/// Maps the memory. `None`: a server with another layout has used it.
pub(crate) fn open(file: File) -> io::Result<Option<Shared>> {
    let mut version = [0];
    file.read_at(&mut version, 0)?;
    if version != [0] && version != [LAYOUT_VERSION] {
        return Ok(None);
    }
    if version == [0] {
        let mut sentinel = [0; SENTINEL_BYTES];
        File::open("/dev/urandom")?.read_exact(&mut sentinel)?;
        file.write_all_at(&sentinel, SENTINEL.start as u64)?;
        file.write_all_at(&[LAYOUT_VERSION], 0)?;
    }

    // Only the pages in use take memory.
    let dirty_words = memory_words(IMAGE_BYTES_MAX / Tuning::DEFAULT.chunk_bytes as u64);
    let kernel::Mapping { bytes, words } =
        kernel::map(file, BYTES, DIRTY_MAP + dirty_words + view::MEMORY_WORDS)?;
    let (words, rest) = words.split_at(DIRTY_MAP);
    let (dirty_map, view) = rest.split_at(dirty_words);
    let journal = Journal { bytes, words, used_bytes: WRITE_BYTES_MAX };
    Ok(Some(Shared { journal, dirty_map: Box::new(dirty_map), view }))
}

impl Journal {
    /// Whether an earlier server may have left a request.
    pub(crate) fn is_armed(&self) -> bool {
        self.words[IS_ARMED].load(SeqCst) == 1
    }

    /// Forgets the last request, and begins each block of the data with the sentinel. The first
    /// call so touches every page: a kill during a page fault would make the kernel fail a request.
    pub(crate) fn arm(&mut self) {
        // A swap also keeps the following writes from moving before it.
        self.words[IS_ARMED].swap(0, SeqCst);
        let (first_block, data) = self.bytes.split_at_mut(BLOCK_BYTES);
        first_block[BLOCK_BYTES - HEAD_BYTES..].fill(0);
        for block in data.chunks_mut(BLOCK_BYTES).take(self.used_bytes.div_ceil(BLOCK_BYTES)) {
            block[..SENTINEL_BYTES].copy_from_slice(&first_block[SENTINEL]);
        }
        self.used_bytes = 0;
        self.words[IS_ARMED].swap(1, SeqCst);
    }

    /// Where the kernel puts a request.
    pub(crate) fn buffer(&mut self) -> &mut [u8] {
        &mut self.bytes[BLOCK_BYTES - HEAD_BYTES..]
    }

    pub(crate) fn head(&self) -> &[u8] {
        &self.bytes[BLOCK_BYTES - HEAD_BYTES..BLOCK_BYTES]
    }

    /// The data of a write, or room for that of a read.
    pub(crate) fn data(&mut self, length: usize) -> &mut [u8] {
        self.used_bytes = self.used_bytes.max(length);
        &mut self.bytes[BLOCK_BYTES..][..length]
    }

    /// Whether the kernel has copied all of a request with this many bytes. It copies in order, and
    /// stops only between pages.
    pub(crate) fn has_whole_request(&self, length: usize) -> bool {
        let data_bytes = length.saturating_sub(HEAD_BYTES).min(WRITE_BYTES_MAX);
        let last_block = data_bytes.div_ceil(BLOCK_BYTES) * BLOCK_BYTES;
        data_bytes == 0 || self.bytes[last_block..][..SENTINEL_BYTES] != self.bytes[SENTINEL]
    }

    fn flush_slots(&self) -> &[AtomicU64] {
        &self.words[WAITING_FLUSHES..DIRTY_MAP]
    }

    /// The ids of the flushes that wait for their answers.
    pub(crate) fn waiting_flushes(&self) -> impl Iterator<Item = u64> {
        self.flush_slots().iter().map(|slot| slot.load(SeqCst)).filter(|unique| *unique != 0)
    }

    pub(crate) fn has_room_for_a_flush(&self) -> bool {
        self.waiting_flushes().count() < FLUSHES_MAX
    }

    /// Returns false if the flush waits already.
    pub(crate) fn add_flush(&self, unique: u64) -> bool {
        if self.waiting_flushes().any(|waiting| waiting == unique) {
            return false;
        }
        let free = self.flush_slots().iter().find(|slot| slot.load(SeqCst) == 0);
        free.expect("no request is read without a free slot").store(unique, SeqCst);
        self.words[FLUSH_COUNT].fetch_add(1, SeqCst);
        true
    }

    pub(crate) fn remove_flush(&self, unique: u64) {
        let slots = self.flush_slots().iter().filter(|slot| slot.load(SeqCst) == unique);
        slots.for_each(|slot| slot.store(0, SeqCst));
    }

    /// Whether the image may have changed behind the file system's back. That is final.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.words[IS_CUT_OFF].load(SeqCst) == 1
    }

    pub(crate) fn cut_off(&self) {
        self.words[IS_CUT_OFF].store(1, SeqCst);
    }

    /// Whether a caller has ordered a mount.
    pub(crate) fn wants_mount(&self) -> bool {
        self.words[WANTS_MOUNT].load(SeqCst) == 1
    }

    pub(crate) fn want_mount(&self) {
        self.words[WANTS_MOUNT].store(1, SeqCst);
    }

    /// How many flushes the kernel has sent.
    pub(crate) fn flush_count(&self) -> u64 {
        self.words[FLUSH_COUNT].load(SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_that_the_kernel_has_not_finished_is_not_whole() {
        let mut journal = open(tempfile::tempfile().unwrap()).unwrap().unwrap().journal;
        // The second round has the data of the first in the buffer.
        for data_bytes in [3 * BLOCK_BYTES, 2 * BLOCK_BYTES + 512] {
            journal.arm();
            journal.buffer()[..HEAD_BYTES + 2 * BLOCK_BYTES].fill(7);
            assert!(!journal.has_whole_request(HEAD_BYTES + data_bytes));
            journal.data(data_bytes).fill(7);
            assert!(journal.has_whole_request(HEAD_BYTES + data_bytes));
        }
    }

    #[test]
    fn memory_of_another_layout_is_left_alone() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&[LAYOUT_VERSION + 1], 0).unwrap();
        assert!(open(file.try_clone().unwrap()).unwrap().is_none());
        assert_eq!(file.metadata().unwrap().len(), 1);
    }
}
