//! The reference to a chunk, as trees and roots store it.

use bincode::{Decode, Encode};

/// A chunk, and where it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Chunk {
    pub id: [u8; 32],
    /// A key of [`Root::packs`](crate::Root::packs). Later points keep the numbers of their packs,
    /// so that the unchanged parts of a tree keep their bytes.
    pub pack: u32,
    /// Position and length in the pack.
    pub offset: u32,
    pub stored: u32,
    /// Number of its plain bytes.
    pub len: u32,
}
