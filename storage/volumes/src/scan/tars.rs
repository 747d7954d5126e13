//! Folders whose content comes from a tar instead of the disk.

use std::collections::BTreeSet;

use super::{Scanner, Volume};
use crate::files::{Kind, Stat};
use crate::tree::{Entry, below};
use crate::untar::{TarReader, plain_path, quoted};
use crate::{PointError, shown};

/// Most names in an error.
const NAMED_MAX: usize = 4;

/// Names directly in a folder.
pub(super) type TopNames = BTreeSet<Vec<u8>>;

/// The names in `folder` at or below which a file has content.
fn names_with_data<'a>(folder: &[u8], files: impl Iterator<Item = (&'a Vec<u8>, &'a Stat)>) -> TopNames {
    let paths = files.filter(|(_, stat)| stat.size > 0).filter_map(|(path, _)| below(folder, path));
    paths.filter_map(|path| path.split(|byte| *byte == b'/').next()).map(<[u8]>::to_vec).collect()
}

fn in_words(names: &TopNames) -> String {
    let first = Vec::from_iter(names.iter().take(NAMED_MAX).map(|name| quoted(name))).join(", ");
    match names.len() {
        0 => "no data".to_owned(),
        1..=NAMED_MAX => first,
        all => format!("{first} and {} more", all - NAMED_MAX),
    }
}

impl Scanner {
    /// Begins a tar that replaces what is below `folder`, which keeps its own owner, mode and
    /// attributes. Call it before the rounds. The point cannot be finished until the tar has ended.
    ///
    /// # Errors
    /// If the volume has no such folder, or it overlaps with that of another tar.
    pub fn begin_tar(&mut self, volume: &str, folder: &[u8]) -> Result<(), PointError> {
        let refuse = |why| PointError::Tar(format!("{} of volume {volume:?} {why}", quoted(folder)));
        let at = self.volumes.iter().position(|other| other.name == volume);
        let at = at.ok_or_else(|| refuse("is not part of the point"))?;
        let (volume, folder) = (&mut self.volumes[at], plain_path(folder).map_err(refuse)?);
        let overlaps = |other: &Vec<u8>| *other == folder || below(&folder, other).is_some();
        if volume.is_replaced(&folder) || volume.tars.keys().any(overlaps) {
            return Err(refuse("overlaps with the folder of another tar"));
        }
        let listed = volume.files.list().map_err(PointError::io("list", b""))?;
        let found = listed.iter().find(|(path, stat)| *path == folder && stat.kind == Kind::Folder);
        let (_, stat) = found.ok_or_else(|| refuse("is not a folder"))?;
        self.before_tar = names_with_data(&folder, listed.iter().map(|(path, stat)| (path, stat)));
        volume.tars.insert(folder.clone(), None);
        self.tar = Some((at, TarReader::new(folder, stat, self.limits.tar_entries)));
        Ok(())
    }

    /// The next bytes of the tar, in pieces of any size.
    ///
    /// # Errors
    /// [`PointError::Tar`], which ends the tar.
    pub fn feed_tar(&mut self, bytes: &[u8]) -> Result<(), PointError> {
        let (at, mut tar) = self.take_tar()?;
        let former = &mut self.volumes[at].tree;
        tar.feed(bytes, &mut self.packer, former, &self.sparse_packs).map_err(PointError::Tar)?;
        self.tar = Some((at, tar));
        Ok(())
    }

    /// Returns the names in the folder whose data the tar leaves out.
    ///
    /// # Errors
    /// [`PointError::Tar`] unless the tar is whole, and shares a name with a folder that has data.
    pub fn end_tar(&mut self) -> Result<Vec<String>, PointError> {
        let (at, tar) = self.take_tar()?;
        let (folder, entries) = tar.end().map_err(PointError::Tar)?;
        let omitted = self.volumes[at].omitted_by(&folder, &entries, &self.before_tar)?;
        self.volumes[at].tars.insert(folder, Some(entries));
        Ok(omitted.iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect())
    }

    fn take_tar(&mut self) -> Result<(usize, TarReader), PointError> {
        self.tar.take().ok_or_else(|| PointError::Tar("it has not begun, or was refused".into()))
    }
}

impl Volume {
    /// Compares a tar with its folder, which had data under the names `before` when the tar began.
    fn omitted_by(&self, folder: &[u8], tar: &[Entry], before: &TopNames) -> Result<TopNames, PointError> {
        let in_tar = names_with_data(folder, tar.iter().map(|entry| (&entry.path, &entry.stat)));
        let mut omitted = before - &in_tar;
        if omitted.is_empty() {
            return Ok(omitted);
        }
        // The application goes on, and may have removed them meanwhile.
        let listed = self.files.list().map_err(PointError::io("list", b""))?;
        omitted = &omitted & &names_with_data(folder, listed.iter().map(|(path, stat)| (path, stat)));
        if !omitted.is_empty() && before.is_disjoint(&in_tar) {
            return Err(PointError::Tar(format!(
                "it has {}, but must replace a folder with {}; print that folder's files, as `tar -C FOLDER -c .` does",
                in_words(&in_tar),
                in_words(&omitted)
            )));
        }
        // An empty folder is left out on purpose, as pg_basebackup does with several.
        let folders = tar.iter().filter(|entry| entry.stat.kind == Kind::Folder);
        for name in folders.filter_map(|entry| below(folder, &entry.path)) {
            omitted.remove(name);
        }
        Ok(omitted)
    }

    /// Puts the entries of its tars into its tree.
    pub(super) fn insert_tars(&mut self) -> Result<(), PointError> {
        for (folder, entries) in std::mem::take(&mut self.tars) {
            let refuse = |why| PointError::Tar(format!("{} of volume {:?} {why}", shown(&folder), self.name));
            let entries = entries.ok_or_else(|| refuse("did not get a whole tar"))?;
            if self.tree.find(&folder).is_none_or(|entry| entry.stat.kind != Kind::Folder) {
                return Err(refuse("is no longer a folder"));
            }
            self.tree.entries.retain(|entry| below(&folder, &entry.path).is_none());
            self.tree.entries.extend(entries);
            self.tree.entries.sort_by(|a, b| a.path.cmp(&b.path));
        }
        Ok(())
    }
}
