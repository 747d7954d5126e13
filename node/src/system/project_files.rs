//! The files, data and secrets of projects on this host. All calls block.
//!
//! | Path | Content |
//! |---|---|
//! | `projects/NAME/files/VERSION/N` in the data folder | what the client has sent |
//! | `projects/NAME/data/PATH` | writable relative paths: see [`folders`](super::folders) |
//! | `longshore-HASH/NAME/files/VERSION/N` in `/dev/shm` | secrets |

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use longshore_core::Runtime;
use longshore_storage::BlobReader;

use crate::ports::{InUse, Place, Sequential};

/// Every Linux host has a file system in memory there, and systemd does not hide it from units.
const MEMORY: &str = "/dev/shm";

/// The two folders. Only the node's user can enter them; the engine mounts what is inside.
#[derive(Debug, Clone)]
pub(super) struct ProjectFiles {
    disk: PathBuf,
    memory: PathBuf,
}

fn relative(place: &Place) -> PathBuf {
    match place {
        Place::Files { project, version, number } => {
            format!("{project}/files/{version:016x}/{number}").into()
        }
        Place::Data { project, path } => format!("{project}/data/{path}").into(),
    }
}

/// Creates a folder that no other user can enter. Refuses one that another user has put there.
pub(super) fn make_private(folder: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).recursive(true).create(folder)?;
    let found = fs::symlink_metadata(folder)?;
    match found.is_dir() && found.uid() == rustix::process::geteuid().as_raw() && found.mode() & 0o077 == 0 {
        true => Ok(()),
        false => Err(io::Error::other(format!(
            "{} belongs to another user, or is open to others",
            folder.display()
        ))),
    }
}

/// Unpacks a tar, and returns the path of the one entry at its top.
fn unpack(content: impl Read, into: &Path) -> io::Result<PathBuf> {
    let mut archive = tar::Archive::new(io::BufReader::with_capacity(256 << 10, content));
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(rustix::process::geteuid().is_root());
    // Clients leave the times out, so that another checkout of the same files is no change.
    archive.set_preserve_mtime(false);
    archive.unpack(into)?;
    match &fs::read_dir(into)?.collect::<io::Result<Vec<_>>>()?[..] {
        [only] if !only.file_type()?.is_symlink() => Ok(only.path()),
        _ => Err(io::Error::other("the archive does not have exactly one file or folder at its top")),
    }
}

impl ProjectFiles {
    /// `data_dir` is absolute.
    pub(super) fn new(data_dir: &Path) -> Self {
        let hash = blake3::hash(data_dir.as_os_str().as_encoded_bytes()).to_hex();
        Self {
            disk: data_dir.join("projects"),
            memory: Path::new(MEMORY).join(format!("longshore-{}", &hash[..16])),
        }
    }

    pub(super) fn find(&self, place: &Place) -> io::Result<Option<PathBuf>> {
        let path = self.disk.join(relative(place));
        Ok(path.try_exists()?.then_some(path))
    }

    pub(super) fn create(&self, place: &Place, content: Option<BlobReader>) -> io::Result<PathBuf> {
        self.create_from(place, content.map(Sequential::new))
    }

    fn create_from(&self, place: &Place, content: Option<impl Read>) -> io::Result<PathBuf> {
        let path = self.disk.join(relative(place));
        make_private(&self.disk)?;
        let Some(content) = content else { return fs::create_dir_all(&path).map(|()| path) };
        // No project has a name that begins with a dot.
        let partial = self.disk.join(format!(".partial/files/{:016x}", Runtime::random_u64()));
        [&partial, path.parent().unwrap_or(&path)].into_iter().try_for_each(fs::create_dir_all)?;
        let placed = unpack(content, &partial).and_then(|top| {
            rustix::fs::syncfs(fs::File::open(&partial)?)?;
            // Another container of the service may have been faster.
            if path.try_exists()? { Ok(()) } else { fs::rename(top, &path) }
        });
        let _ = fs::remove_dir_all(&partial);
        placed.map(|()| path)
    }

    /// The path of a place in memory. Its folder exists afterwards.
    pub(super) fn in_memory(&self, place: &Place) -> io::Result<PathBuf> {
        let path = self.memory.join(relative(place));
        make_private(&self.memory)?;
        fs::create_dir_all(path.parent().unwrap_or(&path)).map(|()| path)
    }

    /// Removes the files and secrets of all other versions, and the folders that this leaves empty.
    pub(super) fn collect(&self, in_use: &BTreeMap<String, InUse>) -> io::Result<()> {
        let list = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
        for root in [&self.disk, &self.memory].into_iter().filter(|root| root.exists()) {
            make_private(root)?;
            for project in list(root) {
                let used = project.file_name().to_str().and_then(|name| in_use.get(name));
                for folder in list(&project.path().join("files")) {
                    let version =
                        folder.file_name().to_str().and_then(|name| u64::from_str_radix(name, 16).ok());
                    if !used.zip(version).is_some_and(|(used, version)| used.versions.contains(&version)) {
                        fs::remove_dir_all(folder.path())?;
                    }
                }
                let _ = fs::remove_dir(project.path().join("files"));
                let _ = fs::remove_dir(project.path());
            }
            let _ = fs::remove_dir(root);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tar_of(names: &[&str]) -> Option<io::Cursor<Vec<u8>>> {
        let mut tar = tar::Builder::new(Vec::new());
        for name in names {
            let mut header = tar::Header::new_gnu();
            header.set_size(2);
            header.set_mode(0o640);
            header.set_uid(0);
            header.set_gid(0);
            tar.append_data(&mut header, name, &b"hi"[..]).unwrap();
        }
        Some(io::Cursor::new(tar.into_inner().unwrap()))
    }

    #[test]
    fn unused_files_and_secrets_go_and_data_stays() {
        let folder = tempfile::tempdir().unwrap();
        let files = ProjectFiles { disk: folder.path().join("disk"), memory: folder.path().join("memory") };
        let of = |version| Place::Files { project: "shop".into(), version, number: 0 };
        let data = files
            .create_from(&Place::Data { project: "shop".into(), path: "a/b".into() }, tar_of(&["x/y"]))
            .unwrap();
        let [old, new] =
            [1, 2].map(|version| files.create_from(&of(version), tar_of(&["site.conf"])).unwrap());
        let secret = files.in_memory(&of(1)).unwrap();
        fs::write(&secret, "pw").unwrap();
        assert_eq!(fs::metadata(&new).unwrap().mode() & 0o777, 0o640);
        assert!(
            files.create_from(&of(3), tar_of(&["a", "b"])).is_err() && files.find(&of(3)).unwrap().is_none()
        );
        files
            .collect(&[("shop".to_owned(), InUse { versions: [2].into(), ..InUse::default() })].into())
            .unwrap();
        assert_eq!([&old, &secret, &new].map(|it| it.exists()), [false, false, true]);
        files.collect(&BTreeMap::new()).unwrap();
        assert_eq!((new.exists(), fs::read(data.join("y")).unwrap()), (false, b"hi".to_vec()));
    }

    #[test]
    fn secrets_are_not_written_through_a_link() {
        let folder = tempfile::tempdir().unwrap();
        let files = ProjectFiles { disk: folder.path().join("disk"), memory: folder.path().join("memory") };
        std::os::unix::fs::symlink(folder.path(), &files.memory).unwrap();
        let place = Place::Files { project: "shop".into(), version: 1, number: 0 };
        assert!(files.in_memory(&place).is_err());
    }
}
