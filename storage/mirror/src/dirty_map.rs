//! The chunks in which the mirror may differ from the home.
//!
//! The map is in memory that outlives the server's process, but not a power cut. So the process can
//! end between any two stores, and each store leaves the map true. Without a map, the home compares
//! the images.

use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use crate::bitmap::{Bitmap, WORD_BITS, locate};
use crate::header::Checkpoint;
use crate::record::CopyId;

/// Words that a replica shares with its successors on the same host. They begin as zeros.
pub type Memory = Box<dyn AsRef<[AtomicU64]>>;

// The indexes of the words. A change needs a new version of the server's shared memory.
/// The mirror's id. 0: the map says nothing.
const MIRROR: usize = 0;
const TERM: usize = 1;
const NUMBER: usize = 2;
const COMPARED: usize = 3;
const BITS: usize = 4;

/// The value of [`Baseline::compared`] once the whole image is compared.
pub(crate) const ALL: u64 = u64::MAX;

/// How many words of [`Memory`] an image with this many chunks needs.
pub const fn memory_words(chunks: u64) -> usize {
    BITS + chunks.div_ceil(WORD_BITS) as usize
}

/// What the map is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Baseline {
    pub(crate) mirror: CopyId,
    /// The last one that the mirror has confirmed. The map is void for a mirror with an older one.
    pub(crate) checkpoint: Checkpoint,
    /// Below this offset, the copies are equal in all chunks that are not dirty.
    pub(crate) compared: u64,
}

/// One bit for each chunk, and a [`Baseline`].
pub(crate) struct DirtyMap {
    memory: Memory,
    chunks: u64,
}

impl DirtyMap {
    pub(crate) fn new(memory: Memory) -> Self {
        Self { memory, chunks: 0 }
    }

    fn words(&self) -> &[AtomicU64] {
        (*self.memory).as_ref()
    }

    fn bits(&self) -> &[AtomicU64] {
        &self.words()[BITS..memory_words(self.chunks)]
    }

    pub(crate) fn has_room_for(&self, chunks: u64) -> bool {
        memory_words(chunks) <= self.words().len()
    }

    /// Extends the map to this many chunks.
    pub(crate) fn cover(&mut self, chunks: u64) {
        assert!(self.has_room_for(chunks));
        self.chunks = self.chunks.max(chunks);
    }

    pub(crate) fn baseline(&self) -> Option<Baseline> {
        let word = |index: usize| self.words()[index].load(SeqCst);
        (word(MIRROR) != 0).then(|| Baseline {
            mirror: CopyId(word(MIRROR)),
            checkpoint: Checkpoint { term: word(TERM), number: word(NUMBER) },
            compared: word(COMPARED),
        })
    }

    pub(crate) fn forget(&mut self) {
        self.words()[MIRROR].store(0, SeqCst);
    }

    /// Begins a map without dirty chunks.
    pub(crate) fn reset(&mut self, baseline: Baseline) {
        assert_ne!(baseline.mirror.0, 0);
        self.forget();
        self.bits().iter().for_each(|word| word.store(0, SeqCst));
        let words = self.words();
        words[TERM].store(baseline.checkpoint.term, SeqCst);
        words[NUMBER].store(baseline.checkpoint.number, SeqCst);
        words[COMPARED].store(baseline.compared, SeqCst);
        words[MIRROR].store(baseline.mirror.0, SeqCst);
    }

    pub(crate) fn set_compared(&mut self, offset: u64) {
        self.words()[COMPARED].store(offset, SeqCst);
    }

    pub(crate) fn mark(&mut self, chunks: Range<u64>) {
        let bits = self.bits();
        for (index, bit) in chunks.map(locate) {
            bits[index].fetch_or(bit, SeqCst);
        }
    }

    pub(crate) fn unmark(&mut self, chunk: u64) {
        let (index, bit) = locate(chunk);
        self.bits()[index].fetch_and(!bit, SeqCst);
    }

    /// Clears the chunks that a checkpoint has covered, which are all but `later`.
    pub(crate) fn confirm(&mut self, checkpoint: Checkpoint, later: &Bitmap) {
        assert_eq!(self.words()[TERM].load(SeqCst), checkpoint.term);
        self.words()[NUMBER].store(checkpoint.number, SeqCst);
        self.keep_only(later);
    }

    pub(crate) fn keep_only(&mut self, kept: &Bitmap) {
        for (index, word) in self.bits().iter().enumerate() {
            // Most words are zero, and a load is much cheaper than a store.
            if word.load(SeqCst) != 0 {
                word.fetch_and(kept.word(index), SeqCst);
            }
        }
    }

    /// The dirty ones among the first `chunks`. An interrupted growth leaves a mark beyond them.
    pub(crate) fn to_bitmap(&self, chunks: u64) -> Bitmap {
        let mut words: Vec<u64> = self.bits().iter().map(|word| word.load(SeqCst)).collect();
        let (last, first_beyond) = locate(chunks);
        words.resize(last + 1, 0);
        words[last] &= first_beyond - 1;
        Bitmap::from_words(words)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bits().iter().all(|word| word.load(SeqCst) == 0)
    }
}
