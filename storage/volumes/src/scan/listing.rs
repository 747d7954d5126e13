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

/// A listed file, compared with the present tree.
struct Compared {
    /// Without details and extents.
    entry: Entry,
    /// The position of the entry that has them.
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
    fn replace_tree(&mut self, volume: usize, listed: Vec<Listed>) {
        let compared = self.compare(&self.volumes[volume], listed);
        let entries = &mut self.volumes[volume].tree.entries;
        let mut before = mem::replace(entries, Vec::with_capacity(compared.len()));
        for Compared { mut entry, former, must_be_read } in compared {
            if let Some(former) = former.map(|at| &mut before[at]) {
                entry.details = mem::take(&mut former.details);
                entry.extents = mem::take(&mut former.extents);
            }
            if must_be_read {
                let is_large = entry.stat.size >= self.limits.large_bytes;
                let queue = if is_large { &mut self.large } else { &mut self.small };
                queue.push_back(FileIndex { volume, entry: entries.len() });
            }
            entries.push(entry);
        }
    }

    fn compare(&self, volume: &Volume, listed: Vec<Listed>) -> Vec<Compared> {
        let before = &volume.tree.entries;
        let (by_inode, mut is_taken) = (unique_inodes(before), vec![false; before.len()]);
        let mut first_names = BTreeMap::new();
        let compare = |Listed { path, stat, nested }| {
            let mut entry = Entry::new(path, stat);
            if stat.is_linked {
                let first = first_names.entry((nested, stat.inode)).or_insert_with(|| entry.path.clone());
                entry.same_as = Some(first.clone()).filter(|first| *first != entry.path);
            }
            if entry.same_as.is_some() {
                return Compared { entry, former: None, must_be_read: false };
            }
            let by_path = || volume.tree.position(&entry.path);
            let is_same = |at: &usize| before[*at].stat == stat || by_path().is_none();
            let moved = by_inode.get(&stat.inode).copied().flatten().filter(|_| nested.is_none());
            let former = moved.filter(is_same).or_else(by_path);
            let former = former.filter(|at| !mem::replace(&mut is_taken[*at], true));
            let settled = former.map(|at| &before[at]).filter(|old| old.is_settled && old.stat == stat);
            entry.is_settled = settled.is_some();
            let must_be_read = settled.is_none_or(|old| self.is_mapped(&stat) || self.has_sparse_pack(old));
            Compared { entry, former, must_be_read }
        };
        listed.into_iter().map(compare).collect()
    }

    /// What a round at rest would have to read at this moment, between two rounds. It cannot know
    /// which settled files will be mapped for writing.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn pending_bytes(&self) -> Result<Pending, PointError> {
        let mut pending = Pending::default();
        for volume in &self.volumes {
            let compared = self.compare(volume, volume.list()?);
            for Compared { entry, .. } in compared.into_iter().filter(|file| file.must_be_read) {
                let bytes = self.bytes_of(volume, &entry);
                pending.bytes += bytes;
                if bytes > pending.largest.as_ref().map_or(0, |(_, _, most)| *most) {
                    pending.largest = Some((volume.name.clone(), shown(&entry.path), bytes));
                }
            }
        }
        Ok(pending)
    }

    /// About how many bytes a point of the volumes would have. Reads no file.
    ///
    /// # Errors
    /// If a volume cannot be listed.
    pub fn total_bytes(&self) -> Result<u64, PointError> {
        let mut total = 0;
        for volume in &self.volumes {
            let compared = self.compare(volume, volume.list()?);
            let files = compared.iter().map(|file| &file.entry).filter(|entry| entry.stat.kind == Kind::File);
            total += files.map(|entry| self.bytes_of(volume, entry)).sum::<u64>();
        }
        Ok(total)
    }

    fn bytes_of(&self, volume: &Volume, entry: &Entry) -> u64 {
        match entry.stat.size {
            size if size < self.limits.large_bytes => size,
            // The round reports a file that cannot be read.
            size => without_holes(&*volume.files, entry).unwrap_or(size),
        }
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

fn without_holes(files: &dyn VolumeFiles, entry: &Entry) -> io::Result<u64> {
    let (reader, mut offset, mut bytes) = (files.read(&entry.path, false)?, 0, 0);
    while let Some(data) = reader.data_from(offset)? {
        offset = data.end.min(entry.stat.size);
        if data.start >= offset {
            break;
        }
        bytes += offset - data.start;
    }
    Ok(bytes)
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
