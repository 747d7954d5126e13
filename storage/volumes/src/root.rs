//! The root of a point: all that is needed to find the rest.

use std::collections::{BTreeMap, BTreeSet};

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use bincode::{Decode, Encode};

use crate::PointError;
use crate::chunk::Chunk;
use crate::cutter::StreamedFile;
use crate::pack::{Known, PACK_BYTES_MAX, Pack, PackInfo, Packer};
use crate::seal::{Opener, PointKeys, Sealer};
use crate::tree::{TREES_BYTES_MAX, Tree, encode};

/// The hidden volume with the blobs of a point. It is the last one, and absent if it has no file.
/// Docker's volume names begin with a letter or digit, and those of folders have a `/`.
pub const BLOBS_VOLUME: &str = ".longshore-blobs";
const MAGIC: &[u8; 8] = b"LSPOINT\n";
const VERSION: u16 = 1;
/// The number of its keys follows the header. Roots with key 0 keep the first format.
const NUMBERED: u16 = 2;
/// Bytes of a root that [`Root::stored_len`] needs: magic, version, fleet and length.
pub const ROOT_HEADER_BYTES: usize = 8 + 2 + 16 + 4;
const CUT_OFF: PointError = PointError::Damaged("it is cut off");
const CHANGED: PointError = PointError::Damaged("its root was changed");

/// A volume of a point.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct VolumeSummary {
    pub name: String,
    /// Files of all kinds, without the volume's own folder.
    pub files: u64,
    /// Without holes.
    pub bytes: u64,
}

/// The small record of a recovery point from which all its files are found.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Root {
    pub volumes: Vec<VolumeSummary>,
    /// The encoded trees, one for each volume.
    pub trees: Vec<Chunk>,
    /// The packs with the chunks of trees and files, by number.
    pub packs: BTreeMap<u32, PackInfo>,
    pub(crate) next_pack: u32,
    /// What else belongs to the point. This crate does not read it.
    pub payload: Vec<u8>,
}

/// The number of a stored root's keys, and what follows it.
fn split_number(stored: &[u8]) -> Option<(u32, &[u8])> {
    let (header, body) = stored.split_at_checked(ROOT_HEADER_BYTES)?;
    if !header[MAGIC.len()..].starts_with(&NUMBERED.to_le_bytes()) {
        return Some((0, body));
    }
    body.split_first_chunk().map(|(number, body)| (u32::from_le_bytes(*number), body))
}

/// Cuts the trees into chunks while they are encoded. They can have hundreds of megabytes.
struct TreeWriter<'a> {
    packer: &'a mut Packer,
    file: &'a mut StreamedFile,
    bytes_left: usize,
}

impl Writer for TreeWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.bytes_left = self.bytes_left.checked_sub(bytes.len()).ok_or(EncodeError::UnexpectedEnd)?;
        self.file.feed(bytes, self.packer);
        Ok(())
    }
}

fn store_trees(trees: &[&Tree], packer: &mut Packer, known: Known) -> Result<Vec<Chunk>, PointError> {
    let mut file = StreamedFile::with_known_chunks(known);
    let writer = TreeWriter { packer, file: &mut file, bytes_left: TREES_BYTES_MAX };
    bincode::encode_into_writer(trees, writer, bincode::config::standard())
        .map_err(|_| PointError::TooLarge("list of files"))?;
    Ok(file.end(packer).into_iter().map(|extent| extent.chunk).collect())
}

impl Root {
    /// Bytes of all data volumes, without holes.
    pub fn bytes(&self) -> u64 {
        self.data_volumes().iter().map(|volume| volume.bytes).sum()
    }

    /// The volumes without [`BLOBS_VOLUME`].
    pub fn data_volumes(&self) -> &[VolumeSummary] {
        match self.volumes.split_last() {
            Some((last, data)) if last.name == BLOBS_VOLUME => data,
            _ => &self.volumes,
        }
    }

    /// Splits its trees into those of the data volumes, and that of the blobs, which may be empty.
    pub fn split_trees(&self, mut trees: Vec<Tree>) -> (Vec<Tree>, Tree) {
        let blobs = trees.split_off(self.data_volumes().len().min(trees.len())).pop();
        (trees, blobs.unwrap_or_default())
    }

    /// The packs with the trees. Without them, no file can be read.
    pub fn tree_packs(&self) -> BTreeSet<PackInfo> {
        self.trees.iter().filter_map(|chunk| self.packs.get(&chunk.pack).copied()).collect()
    }

    /// Stores the trees of a point whose files are packed. Returns the root, its stored form, and
    /// the last packs. `known`: the chunks of the previous point's trees.
    pub(crate) fn complete(
        mut packer: Packer,
        known: &mut Known,
        names: Vec<&str>,
        trees: Vec<&Tree>,
        payload: Vec<u8>,
    ) -> Result<(Self, Pack, Vec<Pack>), PointError> {
        // A target stores the packs with trees twice, so they should have little else.
        packer.close_if_large();
        let chunks = store_trees(&trees, &mut packer, std::mem::take(known))?;
        packer.close();
        let used = trees.iter().flat_map(|tree| tree.chunks()).chain(&chunks).map(|chunk| chunk.pack);
        let used: BTreeSet<u32> = used.collect();
        let summary = |(name, tree): (&str, &Tree)| {
            let files = (tree.entries.len() as u64).saturating_sub(1);
            VolumeSummary { name: name.to_owned(), files, bytes: tree.bytes() }
        };
        let root = Self {
            volumes: names.into_iter().zip(trees).map(summary).collect(),
            trees: chunks,
            packs: packer.packs.into_iter().filter(|(number, _)| used.contains(number)).collect(),
            next_pack: packer.number,
            payload,
        };
        let stored = root.seal(&mut packer.sealer)?;
        Ok((root, stored, packer.finished))
    }

    pub(crate) fn seal(&self, sealer: &mut Sealer) -> Result<Pack, PointError> {
        let plain = encode(self);
        let id = sealer.keys.id(&plain);
        let number = sealer.keys.number.to_le_bytes();
        let (version, number) =
            if sealer.keys.number == 0 { (VERSION, &[][..]) } else { (NUMBERED, &number[..]) };
        let mut body = [number, &id[..], &(plain.len() as u32).to_le_bytes()].concat();
        sealer.seal(&id, &plain, &mut body);
        let len = ROOT_HEADER_BYTES + body.len();
        if len.max(plain.len()) > PACK_BYTES_MAX {
            return Err(PointError::TooLarge("root"));
        }
        let fleet = &sealer.keys.fleet;
        Ok(Pack::of([&MAGIC[..], &version.to_le_bytes(), fleet, &(len as u32).to_le_bytes(), &body].concat()))
    }

    /// The length of the stored root that begins with these bytes, at most [`PACK_BYTES_MAX`].
    ///
    /// # Errors
    /// If they are no root of this fleet that this version can read.
    pub fn stored_len(keys: &PointKeys, stored: &[u8]) -> Result<usize, PointError> {
        let compared = stored.len().min(MAGIC.len());
        if stored.is_empty() || stored[..compared] != MAGIC[..compared] {
            return Err(PointError::Foreign);
        }
        let (version, rest) = stored[compared..].split_first_chunk().ok_or(CUT_OFF)?;
        match u16::from_le_bytes(*version) {
            VERSION | NUMBERED => {}
            0 => return Err(CHANGED),
            newer => return Err(PointError::Newer(newer)),
        }
        let (fleet, rest) = rest.split_first_chunk().ok_or(CUT_OFF)?;
        if *fleet != keys.fleet {
            return Err(PointError::OtherFleet);
        }
        let len = u32::from_le_bytes(*rest.first_chunk().ok_or(CUT_OFF)?) as usize;
        (ROOT_HEADER_BYTES..=PACK_BYTES_MAX).contains(&len).then_some(len).ok_or(CHANGED)
    }

    /// The [`PointKeys::number`] that opens a stored root.
    pub fn key_number(stored: &[u8]) -> u32 {
        split_number(stored).map_or(0, |(number, _)| number)
    }

    /// Reads a stored root.
    ///
    /// # Errors
    /// As [`Self::stored_len`], or if any byte differs from what was stored.
    pub fn open(keys: &PointKeys, stored: &[u8]) -> Result<Self, PointError> {
        if Self::stored_len(keys, stored)? != stored.len() {
            return Err(CUT_OFF);
        }
        let opened = || {
            let (_, body) = split_number(stored).filter(|(number, _)| *number == keys.number)?;
            let (id, rest) = body.split_first_chunk()?;
            let (len, sealed) = rest.split_first_chunk()?;
            let len = Some(u32::from_le_bytes(*len)).filter(|len| *len as usize <= PACK_BYTES_MAX)?;
            let plain = Opener::new(keys).open_as(id, len, sealed)?;
            let config = bincode::config::standard().with_limit::<{ 4 * PACK_BYTES_MAX }>();
            Some(bincode::decode_from_slice(&plain, config).ok()?.0)
        };
        opened().ok_or(CHANGED)
    }
}
