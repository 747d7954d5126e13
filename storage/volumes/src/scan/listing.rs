//! Lists the volumes, and decides which files a round has to read.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::mem;
use std::sync::Arc;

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

impl Volume {
    /// What is on disk, without what tars replace.
    fn list(&self) -> Result<Vec<Listed>, PointError> {
        let mut listed = self.files.list_nested().map_err(PointError::io("list", b""))?;
        listed.retain(|file| !self.is_replaced(&file.path));
        Ok(listed)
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
            let listed = volume.list()?;
            if self.round == Round::Running {
                sync_nested(&*volume.files, &listed)?;
            }
            self.replace_tree(at, listed);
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
    fn replace_tree(&mut self, volume: usize, mut listed: Vec<Listed>) {
        let mut stays = self.drop_unchanged(&self.volumes[volume], &mut listed).into_iter();
        let entries = &mut self.volumes[volume].tree.entries;
        let mut before = Vec::from_iter(entries.extract_if(.., |_| stays.next() != Some(true)));

        let (mut changed, compared) = self.compare(&Vec::from_iter(&before), listed);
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

    /// Removes the files from `listed` whose entries in the tree stay as they are. Returns for each
    /// entry whether it does. Most files are of this kind, so it makes only one pass over both.
    fn drop_unchanged(&self, volume: &Volume, listed: &mut Vec<Listed>) -> Vec<bool> {
        let entries = &volume.tree.entries;
        let (mut stays, mut at) = (vec![false; entries.len()], 0);
        listed.retain(|Listed { path, stat, .. }| {
            at += entries[at..].iter().take_while(|entry| entry.path < *path).count();
            let Some(old) = entries.get(at).filter(|entry| entry.path == *path) else { return true };
            // Which name of a file has its content depends on its other names.
            stays[at] = !stat.is_linked && old.is_settled && old.stat == *stat && !self.must_read_again(old);
            !stays[at]
        });
        listed.shrink_to_fit();
        stays
    }

    /// For a file that is settled, and has not changed.
    fn must_read_again(&self, entry: &Entry) -> bool {
        self.is_mapped(&entry.stat) || self.has_sparse_pack(entry)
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
            (entry, Compared { former, must_be_read: settled.is_none_or(|old| self.must_read_again(old)) })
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
            let mut listed = volume.list()?;
            let stays = self.drop_unchanged(volume, &mut listed);
            let entries = volume.tree.entries.iter().zip(stays);
            let before = Vec::from_iter(entries.filter_map(|(entry, stays)| (!stays).then_some(entry)));

            let (changed, compared) = self.compare(&before, listed);
            for (entry, _) in changed.iter().zip(compared).filter(|(_, it)| it.must_be_read) {
                let bytes = self.bytes_of(volume, &entry.path, entry.stat.size);
                pending.bytes += bytes;
                if bytes > pending.largest.as_ref().map_or(0, |(_, _, most)| *most) {
                    pending.largest = Some((volume.name.clone(), shown(&entry.path), bytes));
                }
            }
        }
        Ok(pending)
    }

    /// Lists the volumes, as each round does first, and returns the number of their files.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn count_files(&self) -> Result<usize, PointError> {
        self.volumes.iter().map(|volume| Ok(volume.list()?.len())).sum()
    }

    /// About how many bytes a point of the volumes would have. Reads no file.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn total_bytes(&self) -> Result<u64, PointError> {
        let mut total = 0;
        for volume in &self.volumes {
            let files = volume.list()?.into_iter().filter(|file| file.stat.kind == Kind::File);
            total += files.map(|file| self.bytes_of(volume, &file.path, file.stat.size)).sum::<u64>();
        }
        Ok(total)
    }

    fn bytes_of(&self, volume: &Volume, path: &[u8], size: u64) -> u64 {
        if size < self.limits.large_bytes {
            return size;
        }
        // The round reports a file that cannot be read.
        without_holes(&*volume.files, path, size).unwrap_or(size)
    }

    /// Whether any volume has a regular file on disk that no tar replaces.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn has_files_outside_tars(&self) -> Result<bool, PointError> {
        for volume in &self.volumes {
            if volume.list()?.iter().any(|file| file.stat.kind == Kind::File) {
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
