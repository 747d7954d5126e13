//! Cuts the bytes of one file into chunks, and finds those that its former content has.

use std::collections::BTreeSet;

use crate::chunk::Chunk;
use crate::pack::{CHUNK_MAX, CHUNK_MIN, Known, Packer, cut, known};
use crate::seal::PointKeys;
use crate::tree::Extent;

/// Bytes that are read and cut at a time.
pub(crate) const WINDOW_BYTES: usize = 1 << 20;

/// Takes the chunks that the former content lacks.
pub(crate) trait ChunkSink {
    fn keys(&self) -> &PointKeys;
    fn store(&mut self, id: [u8; 32], bytes: &[u8]) -> Chunk;
}

/// The packer, with the chunks that it has already stored for this file.
impl ChunkSink for (&mut Packer, &mut Known) {
    fn keys(&self) -> &PointKeys {
        &self.0.sealer.keys
    }

    fn store(&mut self, id: [u8; 32], bytes: &[u8]) -> Chunk {
        *self.1.entry(id).or_insert_with(|| self.0.store(id, bytes))
    }
}

/// The content of a file in the previous round or point.
pub(crate) struct FormerContent {
    extents: Vec<Extent>,
    known: Known,
}

impl FormerContent {
    pub(crate) fn new(extents: Vec<Extent>, sparse_packs: &BTreeSet<u32>) -> Self {
        Self { known: known(extents.iter().map(|extent| &extent.chunk), sparse_packs), extents }
    }

    /// `offset`, or the start of the chunk that a cut there would split.
    pub(crate) fn border(&self, offset: u64) -> u64 {
        let next = self.extents.get(self.extents.partition_point(|extent| extent.end() <= offset));
        next.map_or(offset, |extent| extent.at.min(offset))
    }

    /// Appends the chunks of `bytes`, which are at `start`, and returns where they end. Unless
    /// `is_last`, it leaves the bytes whose cut depends on what follows.
    pub(crate) fn cut(
        &self,
        (start, bytes): (u64, &[u8]),
        is_last: bool,
        sink: &mut impl ChunkSink,
        extents: &mut Vec<Extent>,
    ) -> u64 {
        let (mut at, mut rest) = (start, bytes);
        while !rest.is_empty() && (is_last || rest.len() >= CHUNK_MAX) {
            let (id, len) = self.unchanged(sink.keys(), at, rest).unwrap_or_else(|| {
                let len = cut(rest);
                (sink.keys().id(&rest[..len]), len)
            });
            let chunk = self.known.get(&id).copied().unwrap_or_else(|| sink.store(id, &rest[..len]));
            extents.push(Extent { at, chunk });
            (at, rest) = (at + u64::from(chunk.len), &rest[len..]);
        }
        at
    }

    /// Id and length of the former chunk at this position, if `bytes` begin with it. Testing that
    /// takes half as long as finding a cut and hashing.
    fn unchanged(&self, keys: &PointKeys, at: u64, bytes: &[u8]) -> Option<([u8; 32], usize)> {
        let index = self.extents.binary_search_by_key(&at, |extent| extent.at).ok()?;
        let extent = self.extents[index];
        let len = extent.chunk.len as usize;
        // A short chunk was the end of a range, or of a file that has grown since.
        let has_next = self.extents.get(index + 1).is_some_and(|next| next.at == extent.end());
        let is_whole = len >= CHUNK_MIN || len == bytes.len() || has_next;
        let is_same = is_whole && keys.id(bytes.get(..len)?) == extent.chunk.id;
        is_same.then_some((extent.chunk.id, len))
    }
}

/// A file whose bytes arrive in order. The size of the pieces does not change the cuts.
pub(crate) struct StreamedFile {
    former: FormerContent,
    added: Known,
    /// The bytes after the last extent.
    uncut: Vec<u8>,
    pub(crate) extents: Vec<Extent>,
}

impl StreamedFile {
    pub(crate) fn new(former: FormerContent) -> Self {
        Self { former, added: Known::new(), uncut: Vec::new(), extents: Vec::new() }
    }

    /// A file without a former content, whose `known` chunks are stored already.
    pub(crate) fn with_known_chunks(known: Known) -> Self {
        Self { added: known, ..Self::new(FormerContent::new(Vec::new(), &BTreeSet::new())) }
    }

    pub(crate) fn feed(&mut self, bytes: &[u8], packer: &mut Packer) {
        for window in bytes.chunks(WINDOW_BYTES) {
            self.uncut.extend_from_slice(window);
            self.cut(false, packer);
        }
    }

    pub(crate) fn end(mut self, packer: &mut Packer) -> Vec<Extent> {
        self.cut(true, packer);
        self.extents.shrink_to_fit();
        self.extents
    }

    fn cut(&mut self, is_last: bool, packer: &mut Packer) {
        let (start, mut sink) = (self.extents.last().map_or(0, Extent::end), (packer, &mut self.added));
        let end = self.former.cut((start, &self.uncut), is_last, &mut sink, &mut self.extents);
        self.uncut.drain(..(end - start) as usize);
    }
}
