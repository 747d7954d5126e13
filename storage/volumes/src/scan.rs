//! Reads volumes in rounds. Each round reads only the files that may have changed since the last
//! one, or since the previous point. So the last round, during which nothing may write, is short.
//!
//! A file is *settled* if any later change will show in its `stat`. That needs its ctime to be well
//! before a sync. Timestamps are coarse. And a write through a mapping sets them only when it makes
//! a clean page dirty, which after a sync every write does.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use crate::chunk::Chunk;
use crate::files::{Details, FileReader, Kind, Listed, Stat, VolumeFiles};
use crate::pack::{CHUNK_MAX, CHUNK_MIN, Known, Pack, Packer, cut};
use crate::root::{Root, VolumeSummary};
use crate::seal::{PointKeys, Sealer};
use crate::tree::{Entry, Extent, TREES_BYTES_MAX, Tree, encode};
use crate::{PointError, shown};

/// A file is settled if its last change was this long before a sync. The coarsest timestamps of
/// common file systems have this resolution.
pub const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// Bytes that are read at a time.
const WINDOW_BYTES: usize = 1 << 20;
/// Work of one step, in bytes. A file counts as [`CHUNK_MIN`] at least.
const STEP_BYTES: u64 = 8 << 20;

/// What holds during a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Round {
    /// Containers write. What the round has read may be inconsistent.
    Running,
    /// Nothing writes. `mapped`: inodes that processes have mapped for writing. On file systems
    /// without a disk, such writes set no time at all.
    AtRest { mapped: BTreeSet<u64> },
}

struct Volume {
    name: String,
    files: Arc<dyn VolumeFiles>,
    tree: Tree,
    /// Files whose ctime is earlier are settled.
    settled_before: i128,
}

/// An entry that the round has to read. It still has the extents of its former content.
#[derive(Clone, Copy)]
struct Todo {
    volume: usize,
    entry: usize,
}

/// The file that is being read.
struct OpenFile {
    todo: Todo,
    reader: Box<dyn FileReader>,
    offset: u64,
    /// Where the next hole begins, if that is after `offset`.
    data_end: u64,
    former: Vec<Extent>,
    known: Known,
}

/// Makes one point. See the module's docs.
pub struct Scanner {
    packer: Packer,
    volumes: Vec<Volume>,
    /// The chunks of the previous point's trees.
    known_trees: Known,
    /// Packs of which the previous point needs less than half. Their chunks are stored again, so
    /// that the packs can go.
    sparse_packs: BTreeSet<u32>,
    round: Round,
    todo: VecDeque<Todo>,
    open: Option<OpenFile>,
    window: Vec<u8>,
    read_bytes: u64,
}

impl std::fmt::Debug for Scanner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Scanner({} files to read)", self.todo.len())
    }
}

impl Scanner {
    /// `nonce`: random bytes. `previous`: the point whose chunks need not be stored again.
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
        let volume = |(name, files)| {
            let tree = trees.remove(&name).unwrap_or_default();
            Volume { name, files, tree, settled_before: i128::MIN }
        };
        Self {
            packer,
            volumes: volumes.into_iter().map(volume).collect(),
            known_trees,
            sparse_packs: sparse,
            round: Round::Running,
            todo: VecDeque::new(),
            open: None,
            window: Vec::new(),
            read_bytes: 0,
        }
    }

    /// Lists the volumes, and returns about how many bytes the round will read. The previous round
    /// must be complete.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn begin(&mut self, round: Round) -> Result<u64, PointError> {
        assert!(self.todo.is_empty() && self.open.is_none(), "the previous round is not complete");
        (self.round, self.read_bytes) = (round, 0);
        let mut bytes = 0;
        for at in 0..self.volumes.len() {
            let volume = &mut self.volumes[at];
            if self.round == Round::Running {
                let before = volume.files.sync().map_err(PointError::io("sync", b""))?;
                volume.settled_before = before - SETTLED_AFTER.as_nanos() as i128;
            }
            let listed = volume.files.list_nested().map_err(PointError::io("list", b""))?;
            if self.round == Round::Running {
                sync_nested(&*volume.files, &listed)?;
            }
            bytes += self.compare(at, listed);
        }
        Ok(bytes)
    }

    /// Replaces the tree of a volume by one with the listed files, and notes what has to be read.
    fn compare(&mut self, volume: usize, listed: Vec<Listed>) -> u64 {
        let mut former = std::mem::take(&mut self.volumes[volume].tree.entries);
        let by_inode = unique_inodes(&former);
        let (mut entries, mut first_names, mut bytes) = (Vec::new(), BTreeMap::new(), 0);
        for Listed { path, stat, nested } in listed {
            let (details, extents) = (Details::default(), Vec::new());
            let mut entry = Entry { path, stat, details, same_as: None, extents, is_settled: false };
            if stat.is_linked {
                let first = first_names.entry((nested, stat.inode)).or_insert_with(|| entry.path.clone());
                entry.same_as = Some(first.clone()).filter(|first| *first != entry.path);
            }
            if entry.same_as.is_none() {
                let by_path = || former.binary_search_by(|other| other.path.cmp(&entry.path)).ok();
                let is_same = |at: &usize| former[*at].stat == stat || by_path().is_none();
                let moved = by_inode.get(&stat.inode).copied().flatten().filter(|_| nested.is_none());
                let found = moved.filter(is_same).or_else(by_path);
                if let Some(before) = found.map(|at| &mut former[at]) {
                    entry.is_settled = std::mem::take(&mut before.is_settled) && before.stat == stat;
                    entry.details = std::mem::take(&mut before.details);
                    entry.extents = std::mem::take(&mut before.extents);
                }
                let is_sparse = |extent: &Extent| self.sparse_packs.contains(&extent.chunk.pack);
                if !entry.is_settled || self.is_mapped(&stat) || entry.extents.iter().any(is_sparse) {
                    self.todo.push_back(Todo { volume, entry: entries.len() });
                    bytes += stat.size;
                }
            }
            entries.push(entry);
        }
        self.volumes[volume].tree.entries = entries;
        bytes
    }

    fn is_mapped(&self, stat: &Stat) -> bool {
        matches!(&self.round, Round::AtRest { mapped } if mapped.contains(&stat.inode))
    }

    /// Reads some megabytes. Returns false once the round is complete.
    ///
    /// # Errors
    /// If a file cannot be read, or has changed in a round [at rest](Round::AtRest).
    pub fn step(&mut self) -> Result<bool, PointError> {
        let mut work = 0;
        while work < STEP_BYTES {
            let (todo, outcome) = match self.open.take() {
                Some(open) => (open.todo, self.read_window(open)),
                None => match self.todo.pop_front() {
                    Some(todo) => (todo, self.open(todo).map(|()| 0)),
                    None => return Ok(false),
                },
            };
            let entry = &self.volumes[todo.volume].tree.entries[todo.entry];
            work += match outcome {
                Ok(bytes) => bytes.max(CHUNK_MIN as u64),
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(PointError::io("read", &entry.path)(error));
                }
                Err(_) if self.round == Round::Running => 0,
                Err(_) => return Err(PointError::Changed { path: shown(&entry.path) }),
            };
        }
        Ok(true)
    }

    fn open(&mut self, todo: Todo) -> std::io::Result<()> {
        let Volume { files, tree, settled_before, .. } = &mut self.volumes[todo.volume];
        let entry = &mut tree.entries[todo.entry];
        let former = std::mem::take(&mut entry.extents);
        (entry.is_settled, entry.details) = (false, Details::default());
        entry.details = files.details(&entry.path, entry.stat.kind)?;
        if entry.stat.kind != Kind::File {
            entry.is_settled = entry.stat.ctime_ns < *settled_before;
            return Ok(());
        }
        let known = known(former.iter().map(|extent| &extent.chunk), &self.sparse_packs);
        self.open = Some(OpenFile {
            todo,
            reader: files.read(&entry.path, false)?,
            offset: 0,
            data_end: 0,
            former,
            known,
        });
        Ok(())
    }

    /// Reads the next bytes of a file, and returns their number. Keeps the file open if more
    /// follow. `NotFound`: the file has changed.
    fn read_window(&mut self, mut open: OpenFile) -> std::io::Result<u64> {
        let stat = self.volumes[open.todo.volume].tree.entries[open.todo.entry].stat;
        let is_mapped = self.is_mapped(&stat);
        let volume = &mut self.volumes[open.todo.volume];
        let entry = &mut volume.tree.entries[open.todo.entry];
        // Finding the next hole can take as long as the file has extents.
        let data = match open.offset < open.data_end {
            true => Some(open.offset..open.data_end),
            false => open.reader.data_from(open.offset)?.map(|data| data.start..data.end.min(stat.size)),
        };
        let Some(data) = data.filter(|data| !data.is_empty()) else {
            self.read_bytes += stat.size - open.offset;
            if open.reader.stat()? != stat {
                return Err(ErrorKind::NotFound.into());
            }
            entry.is_settled = stat.ctime_ns < volume.settled_before && !is_mapped;
            return Ok(0);
        };
        self.window.resize((data.end - data.start).min(WINDOW_BYTES as u64) as usize, 0);
        if open.reader.read_at(&mut self.window, data.start)? < self.window.len() {
            return Err(ErrorKind::NotFound.into());
        }
        let (mut at, mut rest) = (data.start, &self.window[..]);
        if !open.reader.finds_holes() && rest.iter().all(|byte| *byte == 0) {
            (at, rest) = (at + rest.len() as u64, &[]);
        }
        while !rest.is_empty() && (rest.len() >= CHUNK_MAX || at + rest.len() as u64 == data.end) {
            let chunk = open.unchanged(&self.packer.sealer.keys, at, rest);
            let chunk = chunk.unwrap_or_else(|| self.packer.add(&rest[..cut(rest)], &mut open.known));
            entry.extents.push(Extent { at, chunk });
            (at, rest) = (at + u64::from(chunk.len), &rest[chunk.len as usize..]);
        }
        self.read_bytes += at - std::mem::replace(&mut open.offset, at);
        open.data_end = data.end;
        self.open = Some(open);
        Ok(at - data.start)
    }

    /// How many of the bytes that [`Self::begin`] announced the round has passed.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// The largest file that the round has not finished: volume, quoted path and size.
    pub fn largest_unread(&self) -> Option<(String, String, u64)> {
        let todos = self.open.iter().map(|open| open.todo).chain(self.todo.iter().copied());
        let entries = todos.map(|todo| (todo.volume, &self.volumes[todo.volume].tree.entries[todo.entry]));
        let (volume, entry) = entries.max_by_key(|(_, entry)| entry.stat.size)?;
        Some((self.volumes[volume].name.clone(), shown(&entry.path), entry.stat.size))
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

    /// Stores the trees after the last round. Returns the root, its stored form, and the last
    /// packs.
    ///
    /// # Errors
    /// [`PointError::TooLarge`].
    pub fn finish(mut self, payload: Vec<u8>) -> Result<(Root, Pack, Vec<Pack>), PointError> {
        for volume in &mut self.volumes {
            // A link that vanished before it was read, in a round with running containers.
            let is_lost = |e: &Entry| e.stat.kind == Kind::Symlink && e.details.target.is_empty();
            let entries = &mut volume.tree.entries;
            let lost: BTreeSet<Vec<u8>> = entries
                .iter()
                .filter(|e| e.same_as.is_none() && is_lost(e))
                .map(|e| e.path.clone())
                .collect();
            entries.retain(|entry| !lost.contains(entry.same_as.as_ref().unwrap_or(&entry.path)));
        }
        let trees: Vec<&Tree> = self.volumes.iter().map(|volume| &volume.tree).collect();
        let encoded = encode(&trees);
        if encoded.len() > TREES_BYTES_MAX {
            return Err(PointError::TooLarge("list of files"));
        }
        let (mut chunks, mut rest) = (Vec::new(), &encoded[..]);
        while !rest.is_empty() {
            let (chunk, after) = rest.split_at(cut(rest));
            chunks.push(self.packer.add(chunk, &mut self.known_trees));
            rest = after;
        }
        self.packer.close();
        let used = trees.iter().flat_map(|tree| tree.chunks()).chain(&chunks).map(|chunk| chunk.pack);
        let used: BTreeSet<u32> = used.collect();
        let summary = |Volume { name, tree, .. }: &Volume| {
            let files = (tree.entries.len() as u64).saturating_sub(1);
            VolumeSummary { name: name.clone(), files, bytes: tree.bytes() }
        };
        let root = Root {
            volumes: self.volumes.iter().map(summary).collect(),
            trees: chunks,
            packs: self.packer.packs.into_iter().filter(|(number, _)| used.contains(number)).collect(),
            next_pack: self.packer.number,
            payload,
        };
        let stored = root.seal(&mut self.packer.sealer)?;
        Ok((root, stored, self.packer.finished))
    }
}

impl OpenFile {
    /// The former chunk at this position, if `bytes` begin with it. Testing that takes half as long
    /// as finding a cut and hashing.
    fn unchanged(&self, keys: &PointKeys, at: u64, bytes: &[u8]) -> Option<Chunk> {
        let chunk = self.former[self.former.binary_search_by_key(&at, |extent| extent.at).ok()?].chunk;
        let len = chunk.len as usize;
        // A short chunk was the end of a file that has grown since.
        let is_whole = len >= CHUNK_MIN || len == bytes.len();
        let is_same = is_whole && keys.id(bytes.get(..len)?) == chunk.id;
        self.known.get(&chunk.id).copied().filter(|_| is_same)
    }
}

/// The position of the file with each inode number. `None`: several file systems have that number.
fn unique_inodes(entries: &[Entry]) -> BTreeMap<u64, Option<usize>> {
    let mut found = BTreeMap::new();
    for (at, entry) in entries.iter().enumerate().filter(|(_, entry)| entry.same_as.is_none()) {
        found.entry(entry.stat.inode).and_modify(|only| *only = None).or_insert(Some(at));
    }
    found
}

/// Files are only settled by a sync of their own file system.
fn sync_nested(files: &dyn VolumeFiles, listed: &[Listed]) -> Result<(), PointError> {
    let mut synced = BTreeSet::new();
    for file in listed.iter().filter(|file| file.nested.is_some_and(|device| synced.insert(device))) {
        match files.sync_nested(&file.path, file.stat.kind) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            done => done.map_err(PointError::io("sync", &file.path))?,
        }
    }
    Ok(())
}

fn known<'a>(chunks: impl Iterator<Item = &'a Chunk>, sparse_packs: &BTreeSet<u32>) -> Known {
    chunks.filter(|chunk| !sparse_packs.contains(&chunk.pack)).map(|chunk| (chunk.id, *chunk)).collect()
}

fn sparse_packs(root: &Root, trees: &[Tree]) -> BTreeSet<u32> {
    let chunks = trees.iter().flat_map(Tree::chunks).chain(&root.trees);
    let distinct: BTreeSet<_> = chunks.map(|chunk| (chunk.pack, chunk.offset, chunk.stored)).collect();
    let mut needed: BTreeMap<u32, u32> = BTreeMap::new();
    for (pack, _, stored) in distinct {
        *needed.entry(pack).or_default() += stored;
    }
    let is_sparse =
        |(pack, bytes): &(u32, u32)| root.packs.get(pack).is_none_or(|all| *bytes < all.bytes / 2);
    needed.into_iter().filter(is_sparse).map(|(pack, _)| pack).collect()
}
