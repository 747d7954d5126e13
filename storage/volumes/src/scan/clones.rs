//! Frees a round at rest from the volumes: it clones the large files, and reads them later.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};

use super::{Round, Scanner};
use crate::PointError;
use crate::files::Kind;
use crate::range::FileIndex;

impl Scanner {
    /// Proves that the volumes can clone files, except those that a tar replaces whole.
    ///
    /// # Errors
    /// [`PointError::NoClones`], or if the disk refuses.
    pub fn can_clone(&self) -> Result<(), PointError> {
        for volume in self.volumes.iter().filter(|volume| !volume.tars.contains_key(&b""[..])) {
            volume.files.check_clones().map_err(|error| match error.kind() {
                ErrorKind::Unsupported => PointError::NoClones { volume: volume.name.clone() },
                _ => PointError::io("clone a file in", b"")(error),
            })?;
        }
        Ok(())
    }

    /// Call it directly after a round at rest has begun. Afterwards the volumes may change, and
    /// [`Self::take_range`] and [`Self::step`] complete the round from clones. It reads small files
    /// at once, and also large ones that it cannot clone or has no descriptors for.
    ///
    /// # Errors
    /// As [`Self::step`].
    pub fn detach(&mut self) -> Result<(), PointError> {
        assert!(self.round != Round::Running, "only a round at rest can be detached");
        let (mut large, mut cloned) = (Vec::from(std::mem::take(&mut self.large)), VecDeque::new());
        large.sort_by_key(|file| Reverse(self.entry(*file).stat.size));
        for file in large {
            // Reading reports a change or a broken disk, and works where only cloning fails.
            match cloned.len() < self.limits.clones && self.clone_file(file).is_ok() {
                true => cloned.push_back(file),
                false => self.small.push_back(file),
            }
        }
        while self.step()? {}
        cloned.make_contiguous().sort();
        self.large = cloned;
        Ok(())
    }

    fn clone_file(&mut self, file: FileIndex) -> io::Result<()> {
        let (files, entry) = (&self.volumes[file.volume].files, self.entry(file));
        let (clone, details) = (files.clone_file(&entry.path)?, files.details(&entry.path, Kind::File)?);
        files.read(&entry.path, false)?.check_unchanged(&entry.stat)?;
        self.entry_mut(file).details = details;
        self.clones.insert(file, clone);
        Ok(())
    }
}
