//! The folders of projects as volumes. All calls block.
//!
//! The volume `NAME/data/PATH` is `projects/NAME/data/PATH` in the data folder. That is a folder, a
//! file, or a link to the user's own folder or file. A link into a mirrored image counts as the
//! node's own folder.
//!
//! Must never: write to, or remove, the user's own folder or file.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use longshore_model::container::{absolute_path, volume_folder};
use longshore_volumes::{RealVolume, SINGLE_FILE, SingleFile, VolumeFiles};
use rustix::fs::{CWD, RenameFlags};

use super::host_paths;
use super::project_files::{IMAGES_FOLDER, make_private};
use crate::ports::{FolderState, Located};

/// Treats the folders of projects on this host as volumes.
#[derive(Debug, Clone)]
pub(super) struct Folders(PathBuf);

fn is_absolute(volume: &str) -> bool {
    volume_folder(volume).is_some_and(|(_, path)| absolute_path(path).is_some())
}

/// Frees the space of a volume in an image that may stay for its other volumes. If the image is not
/// mounted, the files go with the image.
pub(super) fn remove_from_image(folder: &Path) {
    let _ = fs::remove_dir_all(folder);
}

/// The path that a container mounts, for a folder of the node that may stand for a single file.
fn own_path(folder: PathBuf) -> PathBuf {
    let single = folder.join(SINGLE_FILE);
    if fs::symlink_metadata(&single).is_ok_and(|found| found.is_file()) { single } else { folder }
}

impl Folders {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self(std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()).join("projects"))
    }

    /// Whether a path is in a mirrored image of this node.
    pub(super) fn is_in_an_image(&self, path: &Path) -> bool {
        path.starts_with(self.0.with_file_name(IMAGES_FOLDER))
    }

    fn entry(&self, volume: &str) -> io::Result<PathBuf> {
        let invalid = || io::Error::other(format!("{volume:?} is no folder of a project"));
        volume_folder(volume).map(|_| self.0.join(volume)).ok_or_else(invalid)
    }

    /// The entry with its parent folder.
    fn new_entry(&self, volume: &str) -> io::Result<PathBuf> {
        let entry = self.entry(volume)?;
        make_private(&self.0)?;
        // Through a link, the entry would be in the user's folder.
        if let Some(link) =
            entry.ancestors().skip(1).take_while(|it| *it != self.0).find(|it| it.is_symlink())
        {
            fs::remove_file(link)?;
        }
        entry.parent().into_iter().try_for_each(fs::create_dir_all).map(|()| entry)
    }

    fn resolve(&self, volume: &str) -> io::Result<(PathBuf, FolderState)> {
        let entry = self.entry(volume)?;
        let is_beneath_link = entry.ancestors().skip(1).take_while(|it| *it != self.0).any(Path::is_symlink);
        match fs::symlink_metadata(&entry) {
            _ if is_beneath_link => Ok((entry, FolderState::Missing)),
            Ok(found) if found.is_symlink() => match fs::read_link(&entry)? {
                target if self.is_in_an_image(&target) => Ok((own_path(target), FolderState::Own)),
                target => Ok((target, FolderState::InPlace)),
            },
            Ok(_) => Ok((own_path(entry), FolderState::Own)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok((entry, FolderState::Missing)),
            Err(error) => Err(error),
        }
    }

    pub(super) fn locate(&self, volume: &str) -> io::Result<Located> {
        self.resolve(volume).map(|(path, state)| Located { path: path.display().to_string(), state })
    }

    /// `None`: it is missing.
    pub(super) fn open(&self, volume: &str) -> io::Result<Option<Arc<dyn VolumeFiles>>> {
        let (path, state) = self.resolve(volume)?;
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let real = match path.canonicalize() {
            _ if state == FolderState::Missing => return Ok(None),
            // An image that is not mounted has not lost its folders.
            Err(error) if error.kind() == ErrorKind::NotFound && !self.is_in_an_image(&path) => {
                return Ok(None);
            }
            real => real.map_err(named)?,
        };
        let is_restored = state == FolderState::Own && path.ends_with(SINGLE_FILE);
        Ok(Some(match real.parent().zip(real.file_name()).filter(|_| !real.is_dir()) {
            None => Arc::new(RealVolume::open(&real).map_err(named)?),
            Some((folder, _)) if is_restored => Arc::new(RealVolume::open(folder).map_err(named)?),
            Some((folder, name)) => {
                let folder = Arc::new(RealVolume::open(folder).map_err(named)?);
                Arc::new(SingleFile { folder, name: name.as_bytes().to_vec() })
            }
        }))
    }

    /// The same for a recovery point.
    pub(super) fn open_checked(&self, volume: &str) -> io::Result<Option<Arc<dyn VolumeFiles>>> {
        if let (path, FolderState::InPlace) = self.resolve(volume)?
            && is_absolute(volume)
        {
            host_paths::check(&self.entry(volume)?, &path)?;
        }
        self.open(volume)
    }

    /// Fails if it exists.
    pub(super) fn create(&self, volume: &str) -> io::Result<Arc<dyn VolumeFiles>> {
        let entry = self.new_entry(volume)?;
        fs::create_dir(&entry)?;
        Ok(Arc::new(RealVolume::open(&entry)?))
    }

    pub(super) fn link(&self, volume: &str, path: Option<&str>) -> io::Result<()> {
        let entry = self.new_entry(volume)?;
        if entry.is_symlink() {
            fs::remove_file(&entry)?;
        }
        path.into_iter().try_for_each(|path| std::os::unix::fs::symlink(path, &entry))?;
        path.filter(|_| is_absolute(volume))
            .map_or(Ok(()), |path| host_paths::note(&entry, Path::new(path)))?;
        entry
            .parent()
            .into_iter()
            .try_for_each(|folder| rustix::fs::syncfs(fs::File::open(folder)?).map_err(Into::into))
    }

    /// Lets the folder stand for `path` in a mirrored image. Fails if it stands for anything else.
    pub(super) fn link_into_image(&self, volume: &str, path: &Path) -> io::Result<()> {
        let entry = self.new_entry(volume)?;
        // It needs no sync: each mount makes it again. A start may do so at the same time.
        std::os::unix::fs::symlink(path, &entry).or_else(|error| {
            let is_linked = fs::read_link(&entry).is_ok_and(|target| target == path);
            if is_linked { Ok(()) } else { Err(error) }
        })
    }

    pub(super) fn exchange(&self, volume: &str, other: &str) -> io::Result<()> {
        rustix::fs::renameat_with(CWD, self.entry(volume)?, CWD, self.entry(other)?, RenameFlags::EXCHANGE)?;
        Ok(rustix::fs::syncfs(fs::File::open(&self.0)?)?)
    }

    /// Of a folder in place, only the link goes.
    pub(super) fn remove(&self, volume: &str) -> io::Result<()> {
        let entry = self.entry(volume)?;
        match self.resolve(volume)?.1 {
            FolderState::Missing => Ok(()),
            FolderState::Own if entry.is_symlink() => {
                remove_from_image(&fs::read_link(&entry)?);
                fs::remove_file(entry)
            }
            FolderState::Own if entry.is_dir() => fs::remove_dir_all(entry),
            FolderState::Own | FolderState::InPlace => fs::remove_file(entry),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_of_the_user_is_read_and_never_changed() {
        let (node, user) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let folders = Folders::new(node.path());
        fs::create_dir(user.path().join("db")).unwrap();
        fs::write(user.path().join("db/rows"), "1").unwrap();
        let link = |volume, path: PathBuf| folders.link(volume, path.to_str()).unwrap();
        let names = |volume| {
            let listed = folders.open(volume).unwrap().unwrap().list().unwrap();
            listed.into_iter().map(|(path, _)| String::from_utf8(path).unwrap()).collect::<Vec<_>>()
        };
        link("shop/data/all", user.path().to_owned());
        link("shop/data/one", user.path().join("db/rows"));
        assert_eq!(
            (names("shop/data/all"), names("shop/data/one")[1].clone()),
            (["", "db", "db/rows"].map(String::from).into(), SINGLE_FILE.into())
        );
        for volume in ["shop/data/all/db", "shop/data/one", "shop/data/all"] {
            folders.remove(volume).unwrap();
            assert_eq!(folders.locate(volume).unwrap().state, FolderState::Missing);
        }
        link("shop/data/all", user.path().to_owned());
        folders.create("shop/data/all/new").unwrap();
        assert!(user.path().join("db/rows").exists() && !user.path().join("new").exists());
        assert!(folders.create("shop/data/../../x").is_err());
    }
}
