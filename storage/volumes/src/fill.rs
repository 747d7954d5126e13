//! Writes a tree into a volume that no container uses, and checks the result.
//!
//! The volume is empty, or has an earlier tree of the same files. Then only the differences are
//! written, which keeps the end of a planned move short.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use crate::files::{FileReader, Kind, Stat, VolumeFiles, is_of_the_host};
use crate::seal::PointKeys;
use crate::threads::{TASK_FILES, run_all};
use crate::tree::{Entry, Extent, Tree};
use crate::{PointError, shown};

/// Most bytes and pieces of a batch.
const BATCH_BYTES: u32 = 4 << 20;
const BATCH_PIECES: usize = 1_024;
/// Shorter writes are left to the sync, which can join those of many files.
const WRITEBACK_BYTES_MIN: u64 = 256 << 10;
/// Files that a batch reads back at a time. One small read after another would leave the disk idle.
const PREFETCHED_FILES: usize = 32;

/// A chunk that has to be written into a file of the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    entry: usize,
    pub extent: Extent,
}

/// Call [`new`](Self::new); [`write`](Self::write) for all [`batches`](Self::batches);
/// [`finish`](Self::finish); and [`verify`](Self::verify) for all batches.
#[derive(Debug)]
pub struct Filler {
    keys: PointKeys,
    files: Arc<dyn VolumeFiles>,
    tree: Tree,
    pieces: Vec<Piece>,
    /// Entries whose metadata must be set.
    touched: Vec<usize>,
}

impl Filler {
    /// Creates all files, without their content. `present`: what the volume has; an empty tree for
    /// a new volume.
    ///
    /// # Errors
    /// If the disk refuses.
    pub fn new(
        keys: PointKeys,
        files: Arc<dyn VolumeFiles>,
        present: &Tree,
        mut tree: Tree,
    ) -> Result<Self, PointError> {
        // Points of releases before 0.16.0 can have them.
        tree.entries.iter_mut().for_each(|it| it.details.xattrs.retain(|(name, _)| !is_of_the_host(name)));
        let stays = |old: &Entry| tree.find(&old.path).is_some_and(|new| can_become(old, new));
        for old in present.entries.iter().rev().filter(|old| !stays(old)) {
            files.remove(&old.path, old.stat.kind).map_err(PointError::io("remove", &old.path))?;
        }
        create_files(&*files, present, &tree)?;

        let (mut pieces, mut touched) = (Vec::new(), Vec::new());
        for (at, entry) in tree.entries.iter().enumerate().filter(|(_, entry)| entry.same_as.is_none()) {
            let old = predecessor(present, entry);
            let has = old.iter().flat_map(|old| &old.extents).map(|extent| (extent.at, extent.chunk.id));
            let (has, before): (BTreeSet<_>, _) = (has.collect(), pieces.len());
            let missing = entry.extents.iter().filter(|extent| !has.contains(&(extent.at, extent.chunk.id)));
            pieces.extend(missing.map(|extent| Piece { entry: at, extent: *extent }));
            let is_same = old.is_some_and(|old| old.stat == entry.stat && old.details == entry.details);
            if !is_same || pieces.len() > before || entry.stat.kind == Kind::Folder {
                touched.push(at);
            }
        }
        Ok(Self { keys, files, tree, pieces, touched })
    }

    /// What has to be written, in the order of the files, a few megabytes at a time.
    pub fn batches(&self) -> Vec<Vec<Piece>> {
        let (mut batches, mut bytes) = (Vec::<Vec<Piece>>::new(), 0);
        for piece in &self.pieces {
            bytes += piece.extent.chunk.len;
            match batches.last_mut() {
                Some(last) if bytes <= BATCH_BYTES && last.len() < BATCH_PIECES => last.push(*piece),
                _ => {
                    batches.push(vec![*piece]);
                    bytes = piece.extent.chunk.len;
                }
            }
        }
        batches
    }

    /// Copies the pieces that another volume has at the same path and position. Returns the others.
    ///
    /// # Errors
    /// If the disk refuses a write. What cannot be read counts as missing.
    pub fn copy_from(&self, other: &dyn VolumeFiles, pieces: &[Piece]) -> Result<Vec<Piece>, PointError> {
        let mut missing = Vec::new();
        for of_file in pieces.chunk_by(|a, b| a.entry == b.entry) {
            let reader = other.read(&self.tree.entries[of_file[0].entry].path, false).ok();
            let (mut found, mut contents) = (Vec::new(), Vec::new());
            for piece in of_file {
                match reader.as_deref().and_then(|reader| self.read(reader, piece).ok()?) {
                    Some(bytes) => drop((found.push(*piece), contents.push(bytes))),
                    None => missing.push(*piece),
                }
            }
            self.write(&found, &contents)?;
        }
        Ok(missing)
    }

    /// The bytes at the place of a piece, if they are those of its chunk.
    fn read(&self, reader: &dyn FileReader, piece: &Piece) -> std::io::Result<Option<Vec<u8>>> {
        let mut bytes = vec![0; piece.extent.chunk.len as usize];
        let is_whole = reader.read_at(&mut bytes, piece.extent.at)? == bytes.len();
        Ok((is_whole && self.keys.id(&bytes) == piece.extent.chunk.id).then_some(bytes))
    }

    /// `contents`: the bytes of each piece.
    ///
    /// # Errors
    /// If the disk refuses.
    pub fn write(&self, pieces: &[Piece], contents: &[Vec<u8>]) -> Result<(), PointError> {
        let mut contents = contents.iter();
        for of_file in pieces.chunk_by(|a, b| a.entry == b.entry) {
            let path = &self.tree.entries[of_file[0].entry].path;
            let file = self.files.write(path).map_err(PointError::io("write", path))?;
            // Few large writes fill whole pages, which the kernel then need not clear first.
            for run in of_file.chunk_by(|a, b| a.extent.end() == b.extent.at) {
                let bytes: Vec<&[u8]> = contents.by_ref().take(run.len()).map(Vec::as_slice).collect();
                let range = range_of(run);
                file.write_at(&bytes.concat(), range.start).map_err(PointError::io("write", path))?;
                if range.end - range.start >= WRITEBACK_BYTES_MIN {
                    file.begin_writeback(range);
                }
            }
        }
        Ok(())
    }

    /// Sets the metadata, makes everything durable, and compares all but the content with the tree.
    ///
    /// # Errors
    /// If the disk refuses, or the volume differs from the tree.
    pub fn finish(&self) -> Result<(), PointError> {
        let touched = Vec::from_iter(self.touched.iter().map(|at| &self.tree.entries[*at]));
        let set_metadata = |entry: &Entry| {
            let set = self.files.set_metadata(&entry.path, &entry.stat, &entry.details);
            set.map_err(PointError::io("set owner, mode and attributes of", &entry.path))
        };
        // The mode of a folder may lock this process out, so it comes after all that is in it.
        let (folders, others): (Vec<&Entry>, Vec<&Entry>) =
            touched.iter().partition(|entry| is_folder(entry));
        for_each(&*self.files, &others, set_metadata)?;
        folders.into_iter().rev().try_for_each(set_metadata)?;
        self.files.sync().map_err(PointError::io("sync", b""))?;
        let differs = |path: &[u8], what| Err(PointError::Differs { path: shown(path), what });
        let listed = self.files.list().map_err(PointError::io("list", b""))?;
        if !listed.iter().map(|(path, _)| path).eq(self.tree.entries.iter().map(|entry| &entry.path)) {
            return differs(b"", "list of files");
        }
        for ((_, found), entry) in listed.iter().zip(&self.tree.entries) {
            // The other names of a file were listed at other moments, perhaps while it changed.
            let first = entry.same_as.as_ref().and_then(|first| self.tree.find(first)).unwrap_or(entry);
            if restored(found) != restored(&first.stat) || !is_same_time(found.mtime_ns, first.stat.mtime_ns)
            {
                return differs(&entry.path, "size, owner, mode or time");
            }
        }
        for_each(&*self.files, &touched, |entry| {
            let found = self.files.details(&entry.path, entry.stat.kind);
            if found.map_err(PointError::io("read", &entry.path))? != entry.details {
                return differs(&entry.path, "attributes");
            }
            // Several batches may read this file back, in any order. None may find it cached.
            if has_several_pieces(entry) {
                self.files.read(&entry.path, true).map_err(PointError::io("read", &entry.path))?;
            }
            Ok(())
        })
    }

    /// Reads pieces back from the disk.
    ///
    /// # Errors
    /// If one differs from its chunk.
    pub fn verify(&self, pieces: &[Piece]) -> Result<(), PointError> {
        let by_file = Vec::from_iter(pieces.chunk_by(|a, b| a.entry == b.entry));
        for some in by_file.chunks(PREFETCHED_FILES) {
            let readers: Vec<_> =
                some.iter().map(|of_file| self.open_on_disk(of_file)).collect::<Result<_, _>>()?;
            for (of_file, reader) in some.iter().zip(readers) {
                let path = &self.tree.entries[of_file[0].entry].path;
                for piece in *of_file {
                    if self.read(&*reader, piece).map_err(PointError::io("read", path))?.is_none() {
                        return Err(PointError::Differs { path: shown(path), what: "content" });
                    }
                }
            }
        }
        Ok(())
    }

    /// Opens the file of these pieces, and lets the disk begin to read them.
    fn open_on_disk(&self, of_file: &[Piece]) -> Result<Box<dyn FileReader>, PointError> {
        let entry = &self.tree.entries[of_file[0].entry];
        let path = &entry.path;
        // `finish` has dropped the cache of the others. Again would discard what is read ahead.
        let drops_cache = !has_several_pieces(entry);
        let reader = self.files.read(path, drops_cache).map_err(PointError::io("read", path))?;
        for run in of_file.chunk_by(|a, b| a.extent.end() == b.extent.at) {
            reader.prefetch(range_of(run));
        }
        Ok(reader)
    }
}

/// The bytes of a file that some pieces cover, which follow each other.
fn range_of(run: &[Piece]) -> Range<u64> {
    run[0].extent.at..run[run.len() - 1].extent.end()
}

fn has_several_pieces(entry: &Entry) -> bool {
    entry.extents.len() > 1
}

fn is_folder(entry: &Entry) -> bool {
    entry.stat.kind == Kind::Folder
}

/// Works on many files in any order, with as many threads as suit the volume.
fn for_each(
    files: &dyn VolumeFiles,
    entries: &[&Entry],
    work: impl Fn(&Entry) -> Result<(), PointError> + Sync,
) -> Result<(), PointError> {
    let tasks = entries.chunks(TASK_FILES).collect();
    run_all(tasks, files.threads(), |task: &[&Entry]| task.iter().copied().try_for_each(&work))
}

/// The file of the volume that is turned into `entry`.
fn predecessor<'a>(present: &'a Tree, entry: &Entry) -> Option<&'a Entry> {
    present.find(&entry.path).filter(|old| can_become(old, entry))
}

/// Creates the files of `tree` that the volume lacks, and sets the sizes that no write will set.
fn create_files(files: &dyn VolumeFiles, present: &Tree, tree: &Tree) -> Result<(), PointError> {
    let create = |entry: &Entry| {
        let old = predecessor(present, entry);
        if old.is_none() && !entry.path.is_empty() {
            let created = match &entry.same_as {
                Some(first) => files.link(first, &entry.path),
                None => files.create(&entry.path, &entry.stat, &entry.details.target),
            };
            created.map_err(PointError::io("create", &entry.path))?;
        }

        let has_its_size = entry.same_as.is_some() || entry.stat.size == old.map_or(0, |old| old.stat.size);
        let is_one_write =
            old.is_none() && matches!(entry.extents[..], [only] if only.end() == entry.stat.size);
        if has_its_size || is_one_write {
            return Ok(());
        }
        let resized = files.write(&entry.path).and_then(|file| file.set_len(entry.stat.size));
        resized.map_err(PointError::io("resize", &entry.path))
    };

    // A file needs its folder, and a further name needs the first one.
    let (folders, others): (Vec<&Entry>, Vec<&Entry>) =
        tree.entries.iter().partition(|entry| is_folder(entry));
    let (first_names, further_names): (Vec<&Entry>, Vec<&Entry>) =
        others.iter().partition(|entry| entry.same_as.is_none());
    folders.into_iter().try_for_each(create)?;
    for_each(files, &first_names, create)?;
    for_each(files, &further_names, create)
}

/// What a restore reproduces exactly.
fn restored(stat: &Stat) -> Stat {
    Stat { mtime_ns: 0, ctime_ns: 0, inode: 0, is_linked: false, ..*stat }
}

/// Some file systems keep only whole seconds or microseconds, which shows in their last digits.
/// Any other difference is a write, also within the same second.
fn is_same_time(found_ns: i128, wanted_ns: i128) -> bool {
    let mut units = (0..=9).rev().map(|digits| 10_i128.pow(digits));
    let unit = units.find(|unit| found_ns % unit == 0).unwrap_or(1);
    (found_ns - wanted_ns).abs() < unit
}

/// Whether writing and setting metadata is enough to turn one file into the other.
fn can_become(old: &Entry, new: &Entry) -> bool {
    let data = new.data(1);
    let is_covered = |range: &Range<u64>| {
        let after = data.partition_point(|other| other.start <= range.start);
        let end = range.end.min(new.stat.size);
        range.start >= end || after.checked_sub(1).is_some_and(|at| data[at].end >= end)
    };
    (old.stat.kind, old.stat.device, &old.details.target)
        == (new.stat.kind, new.stat.device, &new.details.target)
        && !old.stat.is_linked
        && !new.stat.is_linked
        && old.data(1).iter().all(is_covered)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_within_the_same_second_shows_but_a_coarse_file_system_does_not() {
        let wanted = 1_800_000_000_123_456_789;
        for found in [wanted, wanted - 89, wanted - 789, wanted - 123_456_789] {
            assert!(is_same_time(found, wanted), "{found}");
        }
        for found in [wanted + 2, wanted + 600_000_000, 1_800_000_002_000_000_000] {
            assert!(!is_same_time(found, wanted), "{found}");
        }
    }
}
