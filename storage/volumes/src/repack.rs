//! Stores the files of a point again, with the keys of another fleet.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bincode::{Decode, Encode};

use crate::PointError;
use crate::chunk::Chunk;
use crate::pack::{CHUNK_MAX, Known, Pack, Packer};
use crate::root::Root;
use crate::seal::{PointKeys, Sealer};
use crate::tree::{Entry, TREES_BYTES_MAX, Tree, encode};

const INVALID: PointError = PointError::Damaged("its list of files is invalid");

/// The volumes of a point by name, without the content of their files.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Outline(pub Vec<(String, Tree)>);

fn stays_inside(path: &[u8]) -> bool {
    path.is_empty() || path.split(|byte| *byte == b'/').all(|name| !matches!(name, b"" | b"." | b".."))
}

fn is_valid(entry: &Entry) -> bool {
    let mut end = 0;
    for extent in &entry.extents {
        if extent.at < end || extent.at > i64::MAX as u64 || extent.chunk.len as usize > CHUNK_MAX {
            return false;
        }
        end = extent.end();
    }
    stays_inside(&entry.path) && entry.same_as.as_deref().is_none_or(stays_inside)
}

impl Outline {
    /// Most bytes of [`Self::to_bytes`]: the trees, and room for the names.
    pub const BYTES_MAX: usize = TREES_BYTES_MAX + (1 << 20);

    pub fn to_bytes(&self) -> Vec<u8> {
        encode(self)
    }

    /// # Errors
    /// [`PointError::Damaged`] unless a scan could have made these trees.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, PointError> {
        let config = bincode::config::standard().with_limit::<{ 4 * TREES_BYTES_MAX }>();
        let (outline, _): (Self, _) = bincode::decode_from_slice(bytes, config).map_err(|_| INVALID)?;
        for (name, Tree { entries }) in &outline.0 {
            let is_sorted = entries.is_sorted_by(|a, b| a.path < b.path);
            if !stays_inside(name.as_bytes()) || !is_sorted || !entries.iter().all(is_valid) {
                return Err(INVALID);
            }
        }
        Ok(outline)
    }

    /// Each chunk once, in the order of the packs.
    pub fn chunks(&self) -> Vec<Chunk> {
        let mut seen = BTreeSet::new();
        let all = self.0.iter().flat_map(|(_, tree)| tree.chunks());
        let mut chunks = Vec::from_iter(all.filter(|chunk| seen.insert(chunk.id)).copied());
        chunks.sort_by_key(|chunk| (chunk.pack, chunk.offset));
        chunks
    }
}

/// Call [`add`](Self::add) for all [`Outline::chunks`], and then [`finish`](Self::finish).
pub struct Repacker {
    packer: Packer,
    /// The new chunks, by the ids of the old ones.
    repacked: Known,
}

impl fmt::Debug for Repacker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Repacker")
    }
}

impl Repacker {
    /// `nonce`: random bytes.
    pub fn new(keys: PointKeys, nonce: [u8; 12]) -> Self {
        Self { packer: Packer::new(Sealer::new(keys, nonce), BTreeMap::new(), 0), repacked: Known::new() }
    }

    /// Takes the plain bytes of a chunk. Returns the pack that has become full, if any.
    pub fn add(&mut self, old: &Chunk, bytes: &[u8]) -> Option<Pack> {
        let id = self.packer.sealer.keys.id(bytes);
        self.repacked.insert(old.id, self.packer.store(id, bytes));
        self.packer.finished.pop()
    }

    /// Returns the root, its stored form, and the last packs.
    ///
    /// # Errors
    /// If a chunk was not added, or the point is too large.
    pub fn finish(
        self,
        mut outline: Outline,
        payload: Vec<u8>,
    ) -> Result<(Root, Pack, Vec<Pack>), PointError> {
        for entry in outline.0.iter_mut().flat_map(|(_, tree)| &mut tree.entries) {
            // Its inode and its times are those of another host.
            entry.is_settled = false;
            for extent in &mut entry.extents {
                let new = self.repacked.get(&extent.chunk.id).filter(|new| new.len == extent.chunk.len);
                extent.chunk = *new.ok_or(INVALID)?;
            }
        }
        let (names, trees) = outline.0.iter().map(|(name, tree)| (name.as_str(), tree)).unzip();
        Root::complete(self.packer, &mut Known::new(), names, trees, payload)
    }
}
