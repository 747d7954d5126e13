//! The list of a volume's files, with their metadata and chunks.

use std::ops::Range;

use bincode::{Decode, Encode};

use crate::PointError;
use crate::chunk::Chunk;
use crate::files::{Details, Stat};

/// Most bytes of the encoded trees of one point, which are held in memory. That is enough for about
/// 300 GiB in large files, or five million small ones.
pub(crate) const TREES_BYTES_MAX: usize = 1 << 30;

/// A chunk of a file, and its position there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Extent {
    pub at: u64,
    pub chunk: Chunk,
}

impl Extent {
    pub(crate) fn end(&self) -> u64 {
        self.at + u64::from(self.chunk.len)
    }
}

/// A file of any kind.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Entry {
    pub path: Vec<u8>,
    pub stat: Stat,
    pub details: Details,
    /// An earlier path of the same file. Then that entry has the details and the extents.
    pub same_as: Option<Vec<u8>>,
    /// In order. What they do not cover is a hole.
    pub extents: Vec<Extent>,
    /// Any later change of the file will show in its `stat`.
    pub(crate) is_settled: bool,
}

impl Entry {
    /// The parts of the file that are no holes, widened to multiples of `block` bytes.
    pub(crate) fn data(&self, block: u64) -> Vec<Range<u64>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for extent in &self.extents {
            let end = extent.end().next_multiple_of(block).min(self.stat.size.max(extent.end()));
            match (extent.at / block * block, ranges.last_mut()) {
                (start, Some(last)) if start <= last.end => last.end = end,
                (start, _) => ranges.push(start..end),
            }
        }
        ranges
    }
}

/// The files of a volume, sorted by path. So a folder comes before what is in it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Tree {
    pub entries: Vec<Entry>,
}

impl Tree {
    pub fn find(&self, path: &[u8]) -> Option<&Entry> {
        let at = self.entries.binary_search_by(|entry| entry.path[..].cmp(path));
        at.ok().map(|at| &self.entries[at])
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.entries.iter().flat_map(|entry| &entry.extents).map(|extent| &extent.chunk)
    }

    /// Bytes of all files, without holes.
    pub fn bytes(&self) -> u64 {
        self.chunks().map(|chunk| u64::from(chunk.len)).sum()
    }

    /// Decodes the trees of a point from the bytes of [`Root::trees`](crate::Root::trees).
    ///
    /// # Errors
    /// [`PointError::Damaged`] if they are no trees.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<Self>, PointError> {
        // Numbers take more bytes in memory than encoded.
        let config = bincode::config::standard().with_limit::<{ 4 * TREES_BYTES_MAX }>();
        let decoded = bincode::decode_from_slice(bytes, config);
        decoded.map(|(trees, _)| trees).map_err(|_| PointError::Damaged("its list of files is invalid"))
    }
}

pub(crate) fn encode(value: &impl Encode) -> Vec<u8> {
    bincode::encode_to_vec(value, bincode::config::standard()).expect("encoding to memory does not fail")
}
