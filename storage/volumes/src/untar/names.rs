//! The files that unpacking a tar would leave, as entries of a tree.

use std::collections::BTreeMap;

use super::header::{Member, quoted};
use crate::files::{Kind, Stat};
use crate::tree::{Entry, Extent, joined};

/// Most bytes of the names, link targets and attributes of a tar, which are held in memory.
const NAMES_BYTES_MAX: usize = 256 << 20;

pub(super) struct Names {
    /// For folders that the tar only implies.
    implied: Stat,
    /// Without paths. A hard link keeps its file when a later entry takes the file's first name.
    files: Vec<Entry>,
    /// Positions in `files`. All parents of a path are here too, as folders.
    paths: BTreeMap<Vec<u8>, usize>,
    entries_max: usize,
    entries: usize,
    bytes: usize,
}

impl Names {
    /// `folder`: the one that the tar replaces.
    pub(super) fn new(folder: &Stat, entries_max: usize) -> Self {
        let Stat { uid, gid, mode, .. } = *folder;
        let implied = Stat { uid, gid, mode, ..Stat::private(Kind::Folder) };
        Self { implied, files: Vec::new(), paths: BTreeMap::new(), entries_max, entries: 0, bytes: 0 }
    }

    fn count(&mut self, bytes: usize) -> Result<(), String> {
        (self.entries, self.bytes) = (self.entries + 1, self.bytes + bytes);
        if self.entries > self.entries_max {
            return Err(format!("it has more than {} entries", self.entries_max));
        }
        if self.bytes > NAMES_BYTES_MAX {
            return Err(format!("its names and attributes have more than {} MiB", NAMES_BYTES_MAX >> 20));
        }
        Ok(())
    }

    fn kind(&self, path: &[u8]) -> Option<Kind> {
        self.paths.get(path).map(|at| self.files[*at].stat.kind)
    }

    /// Adds an entry, in place of an earlier one with its name.
    pub(super) fn add(&mut self, Member { path, stat, details, hard_link }: Member) -> Result<(), String> {
        let xattrs = details.xattrs.iter().map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len());
        self.count(path.len() + details.target.len() + xattrs.sum::<usize>())?;
        let refuse = |why: &str| Err(format!("{} {why}", quoted(&path)));
        if path.is_empty() {
            return if stat.kind == Kind::Folder { Ok(()) } else { Err("a file has no name".into()) };
        }
        for slash in (0..path.len()).rev().filter(|at| path[*at] == b'/') {
            match self.kind(&path[..slash]) {
                Some(Kind::Folder) => break,
                Some(_) => {
                    return refuse(&format!("is below {}, which is not a folder", quoted(&path[..slash])));
                }
                None => {
                    self.count(slash)?;
                    self.paths.insert(path[..slash].to_vec(), self.files.len());
                    self.files.push(Entry::new(Vec::new(), self.implied));
                }
            }
        }
        if stat.kind != Kind::Folder && self.kind(&path) == Some(Kind::Folder) {
            let prefix = [&path[..], b"/"].concat();
            if self.paths.range(prefix.clone()..).next().is_some_and(|(next, _)| next.starts_with(&prefix)) {
                return refuse("is not a folder, but has entries below it");
            }
        }
        let file = match hard_link {
            Some(first) if self.kind(&first) == Some(Kind::File) => self.paths[&first],
            Some(first) => {
                return refuse(&format!(
                    "is a hard link to {}, which is not an earlier file",
                    quoted(&first)
                ));
            }
            None => {
                self.files.push(Entry { details, ..Entry::new(Vec::new(), stat) });
                self.files.len() - 1
            }
        };
        self.paths.insert(path, file);
        Ok(())
    }

    /// The content of the regular file that was added last.
    pub(super) fn set_content(&mut self, extents: Vec<Extent>) {
        self.files.last_mut().expect("a header precedes the content").extents = extents;
    }

    /// Sorted by path. None is settled, so a later round on the disk reads them all.
    pub(super) fn into_entries(mut self, folder: &[u8]) -> Vec<Entry> {
        let (mut counts, mut first_names) = (vec![0u32; self.files.len()], BTreeMap::new());
        self.paths.values().for_each(|at| counts[*at] += 1);
        let entry = |(path, at): (Vec<u8>, usize)| {
            let (path, file) = (joined(folder, &path), &mut self.files[at]);
            let stat = Stat { is_linked: counts[at] > 1, ..file.stat };
            let first = stat.is_linked.then(|| first_names.entry(at).or_insert_with(|| path.clone()).clone());
            let (details, extents) = (std::mem::take(&mut file.details), std::mem::take(&mut file.extents));
            Entry {
                same_as: first.filter(|first| *first != path),
                details,
                extents,
                ..Entry::new(path, stat)
            }
        };
        self.paths.into_iter().map(entry).collect()
    }
}
