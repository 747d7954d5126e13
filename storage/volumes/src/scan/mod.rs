//! Reads volumes in rounds. Each round reads only the files that may have changed since the last
//! one, or since the previous point. So the last round, during which nothing may write, is short.
//!
//! A file is *settled* if any later change will show in its `stat`. That needs its ctime to be well
//! before a sync. Timestamps are coarse. And a write through a mapping sets them only when it makes
//! a clean page dirty, which after a sync every write does.

mod blobs;
mod clones;
mod finish;
mod listing;
mod reading;
mod tars;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::cutter::StreamedFile;
use crate::files::{FileReader, Stat, VolumeFiles};
use crate::pack::{Known, Pack, Packer, known};
use crate::range::{Cursor, FileIndex, Source};
use crate::root::{BLOBS_VOLUME, Root};
use crate::seal::{PointKeys, Sealer};
use crate::shown;
use crate::tree::{Entry, Extent, Tree, below};
use crate::untar::TarReader;

/// A file is settled if its last change was this long before a sync. The coarsest timestamps of
/// common file systems have this resolution.
pub const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// What holds during a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Round {
    /// Containers write. What the round has read may be inconsistent.
    Running,
    /// Nothing writes. `mapped`: inodes that processes have mapped for writing. On file systems
    /// without a disk, such writes set no time at all.
    AtRest { mapped: BTreeSet<u64> },
}

/// What a round at rest would have to read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pending {
    /// Without the holes of large files.
    pub bytes: u64,
    /// The file with most of these bytes: volume, quoted path and bytes.
    pub largest: Option<(String, String, u64)>,
}

/// Sizes that tests make smaller.
pub(crate) struct Limits {
    /// Files from this size are read by jobs, and cloned.
    pub(crate) large_bytes: u64,
    /// Most bytes of a job, which may have to hold them all. More than a chunk.
    pub(crate) range_bytes: u64,
    /// Each clone takes a descriptor, and a process often has only 1,024.
    pub(crate) clones: usize,
    /// Most headers and implied folders of a tar. Each takes about 300 bytes of memory.
    pub(crate) tar_entries: usize,
}

const LIMITS: Limits =
    Limits { large_bytes: 4 << 20, range_bytes: 64 << 20, clones: 256, tar_entries: 2_000_000 };

struct Volume {
    name: String,
    files: Arc<dyn VolumeFiles>,
    tree: Tree,
    /// Files whose ctime is earlier are settled.
    settled_before: i128,
    /// The folders that tars replace, with the entries below them. `None`: the tar has not ended.
    tars: BTreeMap<Vec<u8>, Option<Vec<Entry>>>,
}

impl Volume {
    fn is_replaced(&self, path: &[u8]) -> bool {
        self.tars.keys().any(|folder| below(folder, path).is_some())
    }
}

/// The files that a round reads although they are settled, and have not changed.
struct Rereads<'a> {
    round: &'a Round,
    sparse_packs: &'a BTreeSet<u32>,
}

impl Rereads<'_> {
    fn has(&self, entry: &Entry) -> bool {
        self.is_mapped(&entry.stat) || self.has_sparse_pack(entry)
    }

    fn is_mapped(&self, stat: &Stat) -> bool {
        matches!(self.round, Round::AtRest { mapped } if mapped.contains(&stat.inode))
    }

    fn has_sparse_pack(&self, entry: &Entry) -> bool {
        entry.extents.iter().any(|extent| self.sparse_packs.contains(&extent.chunk.pack))
    }
}

/// A file of which some ranges are not read yet.
struct OpenFile {
    source: Arc<Source>,
    is_clone: bool,
    /// The bytes that no range has yet, and the last known ones that are no hole.
    rest: Range<u64>,
    data: Range<u64>,
    under_way: usize,
    /// The extents of the ranges that were read, by their start.
    done: BTreeMap<u64, Vec<Extent>>,
    added: Known,
    has_changed: bool,
}

/// Reads the volumes for one recovery point, in rounds.
pub struct Scanner {
    pub(crate) limits: Limits,
    packer: Packer,
    volumes: Vec<Volume>,
    /// The chunks of the previous point's trees.
    known_trees: Known,
    /// Packs of which the previous point needs less than half. Their chunks are stored again, so
    /// that the packs can go.
    sparse_packs: BTreeSet<u32>,
    round: Round,
    /// What the round has not opened. These entries still have the extents of their former content.
    small: VecDeque<FileIndex>,
    large: VecDeque<FileIndex>,
    clones: BTreeMap<FileIndex, Box<dyn FileReader>>,
    open: BTreeMap<FileIndex, OpenFile>,
    /// The range that [`Self::step`] reads.
    cursor: Option<Cursor>,
    window: Vec<u8>,
    read_bytes: u64,
    data_bytes: u64,
    /// The tar that is being fed, and its volume.
    tar: Option<(usize, TarReader)>,
    /// The names with data in that tar's folder, when the tar began.
    before_tar: tars::TopNames,
    former_blobs: Tree,
    blobs: BTreeMap<String, Vec<Extent>>,
    blob: Option<(String, StreamedFile)>,
}

impl std::fmt::Debug for Scanner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Scanner({} files to read)", self.unread().count())
    }
}

impl Scanner {
    /// `nonce`: random bytes. `previous`: the point whose chunks need not be stored again, with all
    /// its trees.
    pub fn new(
        keys: PointKeys,
        nonce: [u8; 12],
        volumes: Vec<(String, Arc<dyn VolumeFiles>)>,
        previous: Option<(Root, Vec<Tree>)>,
    ) -> Self {
        let sealer = Sealer::new(keys, nonce);
        let (mut trees, mut known_trees, mut sparse) = (BTreeMap::new(), Known::new(), BTreeSet::new());
        let packer = match previous {
            Some((root, previous)) => {
                sparse = sparse_packs(&root, &previous);
                known_trees = known(root.trees.iter(), &sparse);
                trees.extend(root.volumes.into_iter().map(|volume| volume.name).zip(previous));
                Packer::new(sealer, root.packs, root.next_pack)
            }
            None => Packer::new(sealer, BTreeMap::new(), 0),
        };
        let former_blobs = trees.remove(BLOBS_VOLUME).unwrap_or_default();
        let volume = |(name, files)| {
            let tree = trees.remove(&name).unwrap_or_default();
            Volume { name, files, tree, settled_before: i128::MIN, tars: BTreeMap::new() }
        };
        Self {
            limits: LIMITS,
            packer,
            volumes: volumes.into_iter().map(volume).collect(),
            known_trees,
            sparse_packs: sparse,
            round: Round::Running,
            small: VecDeque::new(),
            large: VecDeque::new(),
            clones: BTreeMap::new(),
            open: BTreeMap::new(),
            cursor: None,
            window: Vec::new(),
            read_bytes: 0,
            data_bytes: 0,
            tar: None,
            before_tar: BTreeSet::new(),
            former_blobs,
            blobs: BTreeMap::new(),
            blob: None,
        }
    }

    fn entry(&self, file: FileIndex) -> &Entry {
        &self.volumes[file.volume].tree.entries[file.entry]
    }

    fn entry_mut(&mut self, file: FileIndex) -> &mut Entry {
        &mut self.volumes[file.volume].tree.entries[file.entry]
    }

    fn unread(&self) -> impl Iterator<Item = FileIndex> {
        self.open.keys().chain(&self.small).chain(&self.large).copied()
    }

    fn rereads(&self) -> Rereads<'_> {
        Rereads { round: &self.round, sparse_packs: &self.sparse_packs }
    }

    /// How many of the bytes that [`Self::begin`] announced the round has passed.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// The bytes that the round has read from files. Holes that it skipped do not count.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    /// The files of all kinds that the last round has listed.
    pub fn listed_files(&self) -> usize {
        self.volumes.iter().map(|volume| volume.tree.entries.len()).sum()
    }

    /// The largest file that the round has not finished: volume, quoted path and size.
    pub fn largest_unread(&self) -> Option<(String, String, u64)> {
        let file = self.unread().max_by_key(|file| self.entry(*file).stat.size)?;
        let entry = self.entry(file);
        Some((self.volumes[file.volume].name.clone(), shown(&entry.path), entry.stat.size))
    }

    /// Bytes of the files that the next round will read even if nothing changes them.
    pub fn unsettled_bytes(&self) -> u64 {
        let entries = self.volumes.iter().flat_map(|volume| &volume.tree.entries);
        entries.filter(|entry| !entry.is_settled && entry.same_as.is_none()).map(|e| e.stat.size).sum()
    }

    /// The packs that were finished since the last call.
    pub fn take_packs(&mut self) -> Vec<Pack> {
        std::mem::take(&mut self.packer.finished)
    }
}

fn sparse_packs(root: &Root, trees: &[Tree]) -> BTreeSet<u32> {
    let chunks = trees.iter().flat_map(Tree::chunks).chain(&root.trees);
    let mut distinct = Vec::from_iter(chunks.map(|chunk| (chunk.pack, chunk.offset, chunk.stored)));
    distinct.sort_unstable();
    distinct.dedup();
    let mut needed: BTreeMap<u32, u32> = BTreeMap::new();
    for (pack, _, stored) in distinct {
        *needed.entry(pack).or_default() += stored;
    }
    let is_sparse =
        |(pack, bytes): &(u32, u32)| root.packs.get(pack).is_none_or(|all| *bytes < all.bytes / 2);
    needed.into_iter().filter(is_sparse).map(|(pack, _)| pack).collect()
}
