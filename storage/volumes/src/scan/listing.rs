//! Lists the volumes, and decides which files a round has to read.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;

use super::{Pending, Round, SETTLED_AFTER, Scanner, Volume};
use crate::files::{Kind, Listed, VolumeFiles};
use crate::range::FileIndex;
use crate::tree::Entry;
use crate::{PointError, shown};

/// How a listed file relates to the present tree.
struct Compared {
    /// The position of the entry that has its details and extents.
    former: Option<usize>,
    must_be_read: bool,
}

/// A listing of a volume, without the files whose entries in the tree stay as they are.
struct Changes {
    files: Vec<Listed>,
    /// For each entry of the tree.
    stays: Vec<bool>,
    /// The first file of each nested file system.
    nested: BTreeMap<u64, Listed>,
}

impl Volume {
    /// The wanted files on disk, without what tars replace.
    fn list_where(&self, is_wanted: impl Fn(&Listed) -> bool + Sync) -> Result<Vec<Listed>, PointError> {
        let listed = self.files.list_where(&|file| !self.is_replaced(&file.path) && is_wanted(file));
        listed.map_err(PointError::io("list", b""))
    }

    /// Adds up a number for each file, without the memory of a listing.
    fn sum(&self, number_of: impl Fn(&Listed) -> u64 + Sync) -> Result<u64, PointError> {
        let sum = AtomicU64::new(0);
        self.list_where(|file| {
            sum.fetch_add(number_of(file), Relaxed);
            false
        })?;
        Ok(sum.into_inner())
    }

    /// The size of a file, and from `large_bytes` on without its holes.
    fn bytes_of(&self, path: &[u8], size: u64, large_bytes: u64) -> u64 {
        if size < large_bytes {
            return size;
        }
        // The round reports a file that cannot be read.
        without_holes(&*self.files, path, size).unwrap_or(size)
    }
}

impl Scanner {
    /// Lists the volumes, and returns about how many bytes the round will read. The previous round
    /// must be complete.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn begin(&mut self, round: Round) -> Result<u64, PointError> {
        assert!(self.unread().next().is_none(), "the previous round is not complete");
        (self.round, self.read_bytes, self.data_bytes) = (round, 0, 0);
        for at in 0..self.volumes.len() {
            let volume = &mut self.volumes[at];
            if self.round == Round::Running {
                let before = volume.files.sync().map_err(PointError::io("sync", b""))?;
                volume.settled_before = before - SETTLED_AFTER.as_nanos() as i128;
            }
            let changes = self.list_changes(&self.volumes[at])?;
            if self.round == Round::Running {
                sync_nested(&*self.volumes[at].files, changes.nested.values())?;
            }
            self.replace_tree(at, changes);
        }
        Ok(self.unread().map(|file| self.entry(file).stat.size).sum())
    }

    /// Lets the following rounds read frozen copies of the volumes, which come in the same order.
    /// `synced_ns`: what [`VolumeFiles::sync`] has returned just before the copies were made.
    pub fn read_from_copies(&mut self, copies: Vec<Arc<dyn VolumeFiles>>, synced_ns: i128) {
        assert_eq!(copies.len(), self.volumes.len());
        for (volume, files) in self.volumes.iter_mut().zip(copies) {
            volume.files = files;
            volume.settled_before = synced_ns - SETTLED_AFTER.as_nanos() as i128;
        }
    }

    /// Replaces the tree of a volume by one with the listed files, and notes what has to be read.
    fn replace_tree(&mut self, volume: usize, changes: Changes) {
        let mut stays = changes.stays.into_iter();
        let entries = &mut self.volumes[volume].tree.entries;
        let mut before = Vec::from_iter(entries.extract_if(.., |_| stays.next() != Some(true)));

        let (mut changed, compared) = self.compare(&Vec::from_iter(&before), changes.files);
        let tree = &mut self.volumes[volume].tree;
        for (count, (entry, compared)) in changed.iter_mut().zip(compared).enumerate() {
            if let Some(former) = compared.former.map(|at| &mut before[at]) {
                entry.details = mem::take(&mut former.details);
                entry.extents = mem::take(&mut former.extents);
            }
            if compared.must_be_read {
                let position = count + tree.entries.partition_point(|unchanged| unchanged.path < entry.path);
                let is_large = entry.stat.size >= self.limits.large_bytes;
                let queue = if is_large { &mut self.large } else { &mut self.small };
                queue.push_back(FileIndex { volume, entry: position });
            }
        }
        tree.insert(changed);
    }

    /// Most files are unchanged, so each is compared as it is found, and then takes no memory.
    fn list_changes(&self, volume: &Volume) -> Result<Changes, PointError> {
        let tree = &volume.tree;
        let rereads = self.rereads();
        let stays = Vec::from_iter(tree.entries.iter().map(|_| AtomicBool::new(false)));
        let nested = Mutex::new(BTreeMap::<u64, Listed>::new());
        thread_local! {
            /// A thread finds the files of a folder in their order.
            static NEXT: Cell<usize> = const { Cell::new(0) };
        }

        let files = volume.list_where(|file| {
            if let Some(device) = file.nested {
                let mut nested = nested.lock();
                if nested.get(&device).is_none_or(|first| file.path < first.path) {
                    nested.insert(device, file.clone());
                }
            }
            let Some(at) = tree.position_near(&file.path, NEXT.get()) else { return true };
            NEXT.set(at + 1);
            let old = &tree.entries[at];
            // Which name of a file has its content depends on its other names.
            let is_same =
                !file.stat.is_linked && old.is_settled && old.stat == file.stat && !rereads.has(old);
            stays[at].store(is_same, Relaxed);
            !is_same
        })?;
        let stays = stays.into_iter().map(AtomicBool::into_inner).collect();
        Ok(Changes { files, stays, nested: nested.into_inner() })
    }

    /// Returns an entry without details and extents for each listed file, and how it relates to
    /// those `before`, which are sorted.
    fn compare(&self, before: &[&Entry], listed: Vec<Listed>) -> (Vec<Entry>, Vec<Compared>) {
        let (by_inode, mut is_taken) = (unique_inodes(before), vec![false; before.len()]);
        let mut first_names = BTreeMap::new();
        let compare = |Listed { path, stat, nested }| {
            let mut entry = Entry::new(path, stat);
            if stat.is_linked {
                let first = first_names.entry((nested, stat.inode)).or_insert_with(|| entry.path.clone());
                entry.same_as = Some(first.clone()).filter(|first| *first != entry.path);
            }
            if entry.same_as.is_some() {
                return (entry, Compared { former: None, must_be_read: false });
            }
            let by_path = || before.binary_search_by(|old| old.path.cmp(&entry.path)).ok();
            let is_same = |at: &usize| before[*at].stat == stat || by_path().is_none();
            let moved = by_inode.get(&stat.inode).copied().flatten().filter(|_| nested.is_none());
            let former = moved.filter(is_same).or_else(by_path);
            let former = former.filter(|at| !mem::replace(&mut is_taken[*at], true));
            let settled = former.map(|at| before[at]).filter(|old| old.is_settled && old.stat == stat);
            entry.is_settled = settled.is_some();
            (entry, Compared { former, must_be_read: settled.is_none_or(|old| self.rereads().has(old)) })
        };
        listed.into_iter().map(compare).unzip()
    }

    /// What a round at rest would have to read at this moment, between two rounds. It cannot know
    /// which settled files will be mapped for writing.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn pending_bytes(&self) -> Result<Pending, PointError> {
        let mut pending = Pending::default();
        for volume in &self.volumes {
            let Changes { files, stays, .. } = self.list_changes(volume)?;
            let entries = volume.tree.entries.iter().zip(stays);
            let before = Vec::from_iter(entries.filter_map(|(entry, stays)| (!stays).then_some(entry)));

            let (changed, compared) = self.compare(&before, files);
            for (entry, _) in changed.iter().zip(compared).filter(|(_, it)| it.must_be_read) {
                let bytes = volume.bytes_of(&entry.path, entry.stat.size, self.limits.large_bytes);
                pending.bytes += bytes;
                if bytes > pending.largest.as_ref().map_or(0, |(_, _, most)| *most) {
                    pending.largest = Some((volume.name.clone(), shown(&entry.path), bytes));
                }
            }
        }
        Ok(pending)
    }

    /// Finds the changed files, as each round does first, and returns their number.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn count_changes(&self) -> Result<usize, PointError> {
        self.volumes.iter().map(|volume| Ok(self.list_changes(volume)?.files.len())).sum()
    }

    /// About how many bytes a point of the volumes would have. Reads no file.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn total_bytes(&self) -> Result<u64, PointError> {
        let large_bytes = self.limits.large_bytes;
        let of_volume =
            |volume: &Volume| volume.sum(|file| volume.bytes_of(&file.path, file.stat.size, large_bytes));
        self.volumes.iter().map(of_volume).sum()
    }

    /// Whether any volume has a regular file on disk that no tar replaces.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn has_files_outside_tars(&self) -> Result<bool, PointError> {
        for volume in &self.volumes {
            if volume.sum(|file| u64::from(file.stat.kind == Kind::File))? > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn without_holes(files: &dyn VolumeFiles, path: &[u8], size: u64) -> io::Result<u64> {
    let (reader, mut offset, mut bytes) = (files.read(path, false)?, 0, 0);
    while let Some(data) = reader.data_from(offset)? {
        offset = data.end.min(size);
        if data.start >= offset {
            break;
        }
        bytes += offset - data.start;
    }
    Ok(bytes)
}

/// The position of the file with each inode number. `None`: several file systems have that number.
fn unique_inodes(entries: &[&Entry]) -> BTreeMap<u64, Option<usize>> {
    let mut found = BTreeMap::new();
    for (at, entry) in entries.iter().enumerate().filter(|(_, entry)| entry.same_as.is_none()) {
        found.entry(entry.stat.inode).and_modify(|only| *only = None).or_insert(Some(at));
    }
    found
}

/// Files are only settled by a sync of their own file system.
fn sync_nested<'a>(
    files: &dyn VolumeFiles,
    one_of_each: impl Iterator<Item = &'a Listed>,
) -> Result<(), PointError> {
    for file in one_of_each {
        match files.sync_nested(&file.path, file.stat.kind) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            done => done.map_err(PointError::io("sync", &file.path))?,
        }
    }
    Ok(())
}
