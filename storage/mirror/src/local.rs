//! What a replica has in each of its roles, and the protocol's limits.

use std::io;
use std::ops::Range;

use crate::buffer::AlignedBuffer;
use crate::dirty_map::DirtyMap;
use crate::header::Header;
use crate::image::Image;
use crate::wire::{ChunkHash, WRITE_BYTES_MAX};

/// The interval of [`Replica::tick`](crate::Replica::tick). All timeouts count ticks. A driver
/// skips the ticks that it has missed, so that its own stalls do not count against the other copy.
pub const TICK_MS: u64 = 100;
/// How long the home lets flushes wait for a mirror that makes no progress.
pub const STALL_MS_MAX: u64 = 2_000;
/// The largest image. Its dirty map has 32 MiB.
pub const IMAGE_BYTES_MAX: u64 = 16 << 40;

/// A link is closed after this much silence, even if nothing waits for it.
pub(crate) const SILENCE_TICKS_MAX: u32 = ticks(10_000);
/// The chunks of one comparison.
pub(crate) const REGION_CHUNKS: usize = 16;

const CHUNK_BYTES_MAX: usize = WRITE_BYTES_MAX / REGION_CHUNKS;
static ZEROS: [u8; CHUNK_BYTES_MAX] = [0; CHUNK_BYTES_MAX];

pub(crate) const fn ticks(ms: u64) -> u32 {
    (ms / TICK_MS) as u32
}

/// Sizes and periods that the simulator shrinks. Both copies need the same `chunk_bytes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tuning {
    /// What one bit of the dirty map stands for. An image's size is a multiple of it.
    pub chunk_bytes: usize,
    /// Most bytes of writes that wait for the link. Further writes only mark their chunks.
    pub queue_bytes: usize,
    /// How often a home in sync compares the whole image with its mirror.
    pub check_every_ms: u64,
}

impl Tuning {
    pub const DEFAULT: Self =
        Self { chunk_bytes: CHUNK_BYTES_MAX, queue_bytes: 4 << 20, check_every_ms: 7 * 24 * 3_600_000 };

    pub(crate) fn allows_size(&self, size: u64) -> bool {
        (1..=IMAGE_BYTES_MAX).contains(&size) && size.is_multiple_of(self.chunk_bytes as u64)
    }

    /// The chunks that these bytes touch.
    pub(crate) fn chunks_of(&self, offset: u64, length: usize) -> Range<u64> {
        let chunk_bytes = self.chunk_bytes as u64;
        offset / chunk_bytes..(offset + length as u64).div_ceil(chunk_bytes)
    }
}

/// A replica's own side.
pub(crate) struct Local {
    pub(crate) image: Image,
    pub(crate) dirty: DirtyMap,
    pub(crate) tuning: Tuning,
    /// The wall clock at the last tick. It decides nothing but when the next check is due.
    pub(crate) unix_ms: u64,
    /// Holds a region.
    pub(crate) scratch: AlignedBuffer,
}

impl Local {
    pub(crate) fn new(image: Image, mut dirty: DirtyMap, tuning: Tuning) -> Self {
        assert!(tuning.chunk_bytes <= CHUNK_BYTES_MAX && tuning.queue_bytes >= 2 * tuning.chunk_bytes);
        dirty.cover(image.header().size / tuning.chunk_bytes as u64);
        let scratch = AlignedBuffer::new(REGION_CHUNKS * tuning.chunk_bytes);
        Self { image, dirty, tuning, unix_ms: 0, scratch }
    }

    pub(crate) fn header(&self) -> &Header {
        self.image.header()
    }

    pub(crate) fn can_grow_to(&self, size: u64) -> bool {
        self.tuning.allows_size(size) && self.dirty.has_room_for(size / self.tuning.chunk_bytes as u64)
    }

    /// Reads and hashes this many chunks, which must be within the image.
    pub(crate) fn hash_chunks(&mut self, offset: u64, chunks: usize) -> io::Result<Vec<ChunkHash>> {
        let bytes = &mut self.scratch[..chunks * self.tuning.chunk_bytes];
        self.image.read(offset, bytes)?;
        Ok(bytes.chunks(self.tuning.chunk_bytes).map(hash_chunk).collect())
    }
}

fn hash_chunk(chunk: &[u8]) -> ChunkHash {
    let mut hash = ChunkHash::default();
    // Most of a new image is zeros, and comparing is much faster than hashing.
    if chunk != &ZEROS[..chunk.len()] {
        hash.copy_from_slice(&blake3::hash(chunk).as_bytes()[..size_of::<ChunkHash>()]);
    }
    hash
}
