//! Reads a range of a file: window by window for the scanner, or as a job on another thread.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use crate::chunk::Chunk;
use crate::cutter::{ChunkSink, FormerContent, WINDOW_BYTES};
use crate::files::FileReader;
use crate::pack::{Known, Packer, SEAL_BYTES};
use crate::seal::{PointKeys, Sealer};
use crate::tree::Extent;

/// The pack of a chunk that a job has sealed, until the scanner stores it.
const UNPACKED: u32 = u32::MAX;

/// The position of an entry among a scanner's trees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileIndex {
    pub(crate) volume: usize,
    pub(crate) entry: usize,
}

/// What all ranges of a file share.
pub(crate) struct Source {
    pub(crate) reader: Box<dyn FileReader>,
    pub(crate) former: FormerContent,
}

/// A range that is being read.
pub(crate) struct Cursor {
    pub(crate) file: FileIndex,
    source: Arc<Source>,
    pub(crate) range: Range<u64>,
    pub(crate) offset: u64,
    /// The last known bytes that are no hole. Finding a hole can take as long as the file has
    /// extents.
    data: Range<u64>,
    pub(crate) extents: Vec<Extent>,
    pub(crate) data_bytes: u64,
}

impl Cursor {
    pub(crate) fn new(file: FileIndex, source: Arc<Source>, range: Range<u64>, data: Range<u64>) -> Self {
        Self { file, source, offset: range.start, range, data, extents: Vec::new(), data_bytes: 0 }
    }

    /// Reads the next bytes. Returns false at the end of the range. `NotFound`: the file has shrunk.
    pub(crate) fn advance(&mut self, window: &mut Vec<u8>, sink: &mut impl ChunkSink) -> io::Result<bool> {
        let Source { reader, former } = &*self.source;
        if (self.data.end..self.range.end).contains(&self.offset) {
            self.data = reader.data_from(self.offset)?.unwrap_or_default();
        }
        let (start, end) = (self.data.start.max(self.offset), self.data.end.min(self.range.end));
        if start >= end {
            self.offset = self.range.end;
            return Ok(false);
        }
        window.resize((end - start).min(WINDOW_BYTES as u64) as usize, 0);
        if reader.read_at(window, start)? < window.len() {
            return Err(ErrorKind::NotFound.into());
        }
        let window_end = start + window.len() as u64;
        self.offset = match !reader.finds_holes() && window.iter().all(|byte| *byte == 0) {
            true => window_end,
            false => former.cut((start, window), window_end == end, sink, &mut self.extents),
        };
        self.data_bytes += self.offset - start;
        Ok(true)
    }
}

/// The reading of one range of a large file. Jobs do not depend on each other.
pub struct RangeJob {
    pub(crate) cursor: Cursor,
    pub(crate) sealer: Sealer,
}

/// What a [`RangeJob`] has read. It holds the stored form of all new chunks of the range.
pub struct RangeResult {
    pub(crate) cursor: Cursor,
    pub(crate) outcome: io::Result<()>,
    sealed: BTreeMap<[u8; 32], Vec<u8>>,
}

struct SealedChunks {
    sealer: Sealer,
    by_id: BTreeMap<[u8; 32], Vec<u8>>,
}

impl ChunkSink for SealedChunks {
    fn keys(&self) -> &PointKeys {
        &self.sealer.keys
    }

    fn store(&mut self, id: [u8; 32], bytes: &[u8]) -> Chunk {
        self.by_id.entry(id).or_insert_with(|| {
            let mut stored = Vec::with_capacity(bytes.len() + SEAL_BYTES);
            self.sealer.seal(&id, bytes, &mut stored);
            stored.shrink_to_fit();
            stored
        });
        Chunk { id, pack: UNPACKED, offset: 0, stored: 0, len: bytes.len() as u32 }
    }
}

impl RangeJob {
    /// Reads, hashes, compresses and seals. The scanner reports errors when it absorbs the result.
    pub fn run(self) -> RangeResult {
        let Self { mut cursor, sealer } = self;
        let (mut sink, mut window) = (SealedChunks { sealer, by_id: BTreeMap::new() }, Vec::new());
        let outcome = loop {
            match cursor.advance(&mut window, &mut sink) {
                Ok(true) => {}
                ended => break ended.map(drop),
            }
        };
        RangeResult { cursor, outcome, sealed: sink.by_id }
    }
}

impl RangeResult {
    /// Moves the new chunks into packs, except those that other ranges of the file have `added`.
    pub(crate) fn pack(&mut self, packer: &mut Packer, added: &mut Known) {
        for Extent { chunk, .. } in self.cursor.extents.iter_mut().filter(|it| it.chunk.pack == UNPACKED) {
            let stored = self.sealed.remove(&chunk.id);
            *chunk = *added.entry(chunk.id).or_insert_with(|| {
                packer.store_sealed(chunk.id, chunk.len, &stored.expect("the job has sealed this chunk"))
            });
        }
    }
}

impl fmt::Debug for RangeJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RangeJob({:?})", self.cursor.range)
    }
}

impl fmt::Debug for RangeResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RangeResult({:?})", self.cursor.range)
    }
}
