//! A set of chunks.

use std::ops::Range;

pub(crate) const WORD_BITS: u64 = u64::BITS as u64;

/// A set of chunk numbers, with one bit for each chunk of the image.
#[derive(Debug, Clone, Default)]
pub(crate) struct Bitmap {
    words: Vec<u64>,
    count: u64,
    /// Where the search for the next chunk goes on, so that a pass over the set is linear.
    cursor: usize,
}

/// The index of a chunk's word, and its bit in that word.
pub(crate) fn locate(chunk: u64) -> (usize, u64) {
    ((chunk / WORD_BITS) as usize, 1 << (chunk % WORD_BITS))
}

impl Bitmap {
    pub(crate) fn from_words(words: Vec<u64>) -> Self {
        let count = words.iter().map(|word| u64::from(word.count_ones())).sum();
        Self { words, count, cursor: 0 }
    }

    pub(crate) fn len(&self) -> u64 {
        self.count
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn word(&self, index: usize) -> u64 {
        self.words.get(index).copied().unwrap_or(0)
    }

    pub(crate) fn insert(&mut self, chunks: Range<u64>) {
        for (index, bit) in chunks.map(locate) {
            if index >= self.words.len() {
                self.words.resize(index + 1, 0);
            }
            self.count += u64::from(self.words[index] & bit == 0);
            self.words[index] |= bit;
        }
    }

    pub(crate) fn remove(&mut self, chunk: u64) {
        let (index, bit) = locate(chunk);
        assert!(self.word(index) & bit != 0);
        self.words[index] &= !bit;
        self.count -= 1;
    }

    /// A chunk of the set. Removing each result goes through the image in order, and around.
    pub(crate) fn next(&mut self) -> Option<u64> {
        if self.is_empty() {
            return None;
        }
        while self.words[self.cursor] == 0 {
            self.cursor = (self.cursor + 1) % self.words.len();
        }
        Some(self.cursor as u64 * WORD_BITS + u64::from(self.words[self.cursor].trailing_zeros()))
    }
}
