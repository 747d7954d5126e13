//! Folders whose content comes from a tar instead of the disk.

use super::{Scanner, Volume};
use crate::files::Kind;
use crate::tree::below;
use crate::untar::{TarReader, plain_path, quoted};
use crate::{PointError, shown};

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

    /// # Errors
    /// [`PointError::Tar`] unless the tar is whole and has an entry.
    pub fn end_tar(&mut self) -> Result<(), PointError> {
        let (at, tar) = self.take_tar()?;
        let (folder, entries) = tar.end().map_err(PointError::Tar)?;
        self.volumes[at].tars.insert(folder, Some(entries));
        Ok(())
    }

    fn take_tar(&mut self) -> Result<(usize, TarReader), PointError> {
        self.tar.take().ok_or_else(|| PointError::Tar("it has not begun, or was refused".into()))
    }
}

impl Volume {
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
