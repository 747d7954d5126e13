//! Cuts bytes into chunks, and collects new chunks in packs.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use fastcdc::v2020::FastCDC;

use crate::chunk::Chunk;
use crate::seal::Sealer;

/// Sizes of chunks. Other sizes give other cuts, and every volume would be stored again.
pub(crate) const CHUNK_MIN: usize = 4 << 10;
const CHUNK_AVERAGE: usize = 16 << 10;
pub(crate) const CHUNK_MAX: usize = 64 << 10;
/// Most bytes of a pack, and of a root.
pub const PACK_BYTES_MAX: usize = 16 << 20;
/// A larger pack gets its full room at once. Growing in steps would copy all its bytes again.
const SMALL_PACK_BYTES: usize = 256 << 10;
/// More than nonce, flag and tag of a chunk.
pub(crate) const SEAL_BYTES: usize = 64;

/// The name of a pack, which is the blake3 of its bytes, and their number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct PackInfo {
    pub digest: [u8; 32],
    pub bytes: u32,
}

/// A finished pack, or a root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pack {
    pub info: PackInfo,
    pub bytes: Vec<u8>,
}

impl Pack {
    /// `bytes`: at most [`PACK_BYTES_MAX`].
    pub fn of(bytes: Vec<u8>) -> Self {
        Self { info: PackInfo { digest: blake3::hash(&bytes).into(), bytes: bytes.len() as u32 }, bytes }
    }
}

/// Chunks that need not be stored again, by id.
pub(crate) type Known = BTreeMap<[u8; 32], Chunk>;

pub(crate) fn known<'a>(chunks: impl Iterator<Item = &'a Chunk>, sparse_packs: &BTreeSet<u32>) -> Known {
    chunks.filter(|chunk| !sparse_packs.contains(&chunk.pack)).map(|chunk| (chunk.id, *chunk)).collect()
}

/// Length of the first chunk of `bytes`, which have [`CHUNK_MAX`] at least or are all that is left.
pub(crate) fn cut(bytes: &[u8]) -> usize {
    FastCDC::new(bytes, CHUNK_MIN, CHUNK_AVERAGE, CHUNK_MAX).cut(0, bytes.len()).1
}

pub(crate) struct Packer {
    pub(crate) sealer: Sealer,
    /// Those of the previous point, and all finished ones.
    pub(crate) packs: BTreeMap<u32, PackInfo>,
    /// Number of the open pack.
    pub(crate) number: u32,
    open: Vec<u8>,
    pub(crate) finished: Vec<Pack>,
}

impl Packer {
    pub(crate) fn new(sealer: Sealer, packs: BTreeMap<u32, PackInfo>, number: u32) -> Self {
        Self { sealer, packs, number, open: Vec::new(), finished: Vec::new() }
    }

    pub(crate) fn store(&mut self, id: [u8; 32], bytes: &[u8]) -> Chunk {
        self.append(id, bytes.len() as u32, |sealer, pack| sealer.seal(&id, bytes, pack))
    }

    /// Stores a chunk of `len` plain bytes that another thread has sealed.
    pub(crate) fn store_sealed(&mut self, id: [u8; 32], len: u32, stored: &[u8]) -> Chunk {
        self.append(id, len, |_, pack| pack.extend_from_slice(stored))
    }

    fn append(&mut self, id: [u8; 32], len: u32, write: impl FnOnce(&mut Sealer, &mut Vec<u8>)) -> Chunk {
        if self.open.len() + len as usize + SEAL_BYTES > PACK_BYTES_MAX {
            self.close();
        }
        let offset = self.open.len();
        if offset > SMALL_PACK_BYTES {
            self.open.reserve_exact(PACK_BYTES_MAX - offset);
        }
        write(&mut self.sealer, &mut self.open);
        Chunk { id, pack: self.number, offset: offset as u32, stored: (self.open.len() - offset) as u32, len }
    }

    /// Finishes the open pack, unless it is small.
    pub(crate) fn close_if_large(&mut self) {
        if self.open.len() > SMALL_PACK_BYTES {
            self.close();
        }
    }

    /// Finishes the open pack, if it has a chunk.
    pub(crate) fn close(&mut self) {
        if !self.open.is_empty() {
            let pack = Pack::of(std::mem::take(&mut self.open));
            self.packs.insert(self.number, pack.info);
            self.finished.push(pack);
            self.number += 1;
        }
    }
}
