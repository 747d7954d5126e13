//! Memory that direct I/O accepts.

use std::fmt;
use std::ops::{Deref, DerefMut};

use crate::disk::BLOCK_BYTES;

/// Zeroed bytes whose address is a multiple of [`BLOCK_BYTES`].
pub struct AlignedBuffer {
    allocation: Vec<u8>,
    start: usize,
    length: usize,
}

impl AlignedBuffer {
    pub fn new(length: usize) -> Self {
        let allocation = vec![0; length + BLOCK_BYTES];
        let address = allocation.as_ptr().addr();
        Self { start: address.next_multiple_of(BLOCK_BYTES) - address, allocation, length }
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.allocation[self.start..][..self.length]
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.allocation[self.start..][..self.length]
    }
}

impl fmt::Debug for AlignedBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlignedBuffer({} bytes)", self.length)
    }
}
