//! The files, data and secrets of projects on this host. All calls block.
//!
//! | Path | Content |
//! |---|---|
//! | `projects/NAME/files/VERSION/N` in the data folder | what the client has sent |
//! | `projects/NAME/data/PATH` | writable relative paths: see [`folders`](super::folders) |
//! | `longshore-HASH/NAME/files/VERSION/N` in one of [`MEMORY`] | secrets |

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use longshore_core::Runtime;
use longshore_mirror_server::MOUNT_POINT;
use longshore_storage::BlobReader;

use crate::docker::Confinement;
use crate::ports::{InUse, Place, Sequential};

/// Where secrets are kept, by preference. Only root can write to the first, and the packaged unit
/// mounts it without swap. Every host has the second. But any user can take a name there, and
/// logind deletes the files of a user who logs out (`RemoveIPC`).
const MEMORY: [&str; 2] = ["/run/longshore-secrets", "/dev/shm"];
/// The folder with the copies of mirrored images, in the data folder.
pub(super) const IMAGES_FOLDER: &str = "mirrors";
/// Setuid and setgid. Data keeps them, since its container can set them anyway.
const SET_ID: u32 = 0o6000;
/// The type of tmpfs in statfs(2).
const TMPFS: rustix::fs::FsWord = 0x0102_1994;
/// What the option `z` of a mount sets: all containers may use the file.
const SHARED_LABEL: &[u8] = b"system_u:object_r:container_file_t:s0\0";

/// Only the node's user can enter its folders; the engine mounts what is inside.
#[derive(Debug, Clone)]
pub(super) struct ProjectFiles {
    disk: PathBuf,
    memory: [PathBuf; 2],
    /// How the names of this node's folders in `memory` begin.
    prefix: String,
}

fn relative(place: &Place) -> PathBuf {
    match place {
        Place::Files { project, version, number } => {
            format!("{project}/files/{version:016x}/{number}").into()
        }
        Place::Data { project, path } => format!("{project}/data/{path}").into(),
    }
}

fn is_private(folder: &Path) -> bool {
    let is_own = |found: &fs::Metadata| found.is_dir() && found.uid() == rustix::process::geteuid().as_raw();
    fs::symlink_metadata(folder).is_ok_and(|found| is_own(&found) && found.mode() & 0o077 == 0)
}

fn is_in_memory(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|found| found.f_type == TMPFS)
}

/// Lets SELinux allow containers a file. The engine does not label what `--mount` names.
pub(super) fn label(path: &Path, confinement: Confinement) -> io::Result<()> {
    if !confinement.has_selinux {
        return Ok(());
    }
    match rustix::fs::lsetxattr(path, "security.selinux", SHARED_LABEL, rustix::fs::XattrFlags::empty()) {
        // The file system has one label for all its files. The engine ignores this too.
        Err(rustix::io::Errno::NOTSUP) => Ok(()),
        set => Ok(set?),
    }
}

/// Gives a new file or folder the owners and labels that containers need. No container may have it.
fn adapt(top: &Path, confinement: Confinement) -> io::Result<()> {
    let shifts = confinement.remapped_root.is_some() && rustix::process::geteuid().is_root();
    let mut todo = Vec::from_iter((shifts || confinement.has_selinux).then(|| top.to_owned()));
    while let Some(path) = todo.pop() {
        let found = fs::symlink_metadata(&path)?;
        if shifts {
            let (uid, gid) = confinement.on_host(found.uid(), found.gid());
            std::os::unix::fs::lchown(&path, Some(uid), Some(gid))?;
            // A change of the owner clears setuid.
            if found.is_file() {
                fs::set_permissions(&path, found.permissions())?;
            }
        }
        label(&path, confinement)?;
        if found.is_dir() {
            fs::read_dir(&path)?.try_for_each(|entry| entry.map(|entry| todo.push(entry.path())))?;
        }
    }
    Ok(())
}

/// Creates a folder that no other user can enter. Refuses one that another user has put there.
pub(super) fn make_private(folder: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).recursive(true).create(folder)?;
    match is_private(folder) {
        true => Ok(()),
        false => Err(io::Error::other(format!(
            "{} belongs to another user, or is open to others",
            folder.display()
        ))),
    }
}

/// Unpacks a tar, and returns the path of the one entry at its top.
/// `mask`: the bits of modes to clear.
fn unpack(content: impl Read, into: &Path, mask: u32) -> io::Result<PathBuf> {
    let mut archive = tar::Archive::new(io::BufReader::with_capacity(256 << 10, content));
    archive.set_preserve_permissions(true);
    archive.set_mask(mask);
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
            memory: MEMORY.map(PathBuf::from),
            prefix: format!("longshore-{}", &hash[..16]),
        }
    }

    pub(super) fn find(&self, place: &Place) -> io::Result<Option<PathBuf>> {
        let path = self.disk.join(relative(place));
        Ok(path.try_exists()?.then_some(path))
    }

    pub(super) fn create(
        &self,
        place: &Place,
        content: Option<BlobReader>,
        confinement: Confinement,
    ) -> io::Result<PathBuf> {
        self.create_from(place, content.map(Sequential::new), confinement)
    }

    fn create_from(
        &self,
        place: &Place,
        content: Option<impl Read>,
        confinement: Confinement,
    ) -> io::Result<PathBuf> {
        let path = self.disk.join(relative(place));
        make_private(&self.disk)?;
        // No project has a name that begins with a dot.
        let partial = self.disk.join(format!(".partial/files/{:016x}", Runtime::random_u64()));
        [&partial, path.parent().unwrap_or(&path)].into_iter().try_for_each(fs::create_dir_all)?;
        let filled = match content {
            Some(content) => {
                unpack(content, &partial, if matches!(place, Place::Files { .. }) { SET_ID } else { 0 })
            }
            None => fs::create_dir(partial.join("empty")).map(|()| partial.join("empty")),
        };
        let placed = filled.and_then(|top| {
            adapt(&top, confinement)?;
            rustix::fs::syncfs(fs::File::open(&partial)?)?;
            // Another container of the service may have been faster.
            if path.try_exists()? { Ok(()) } else { fs::rename(top, &path) }
        });
        let _ = fs::remove_dir_all(&partial);
        placed.map(|()| path)
    }

    fn is_own_name(&self, folder: &Path) -> bool {
        let name = folder.file_name().unwrap_or_default().as_encoded_bytes();
        name.starts_with(self.prefix.as_bytes()) && self.memory.iter().any(|it| folder.parent() == Some(it))
    }

    /// The rest of a path in the folder of a project: on disk, in a mirrored image, or in memory.
    pub(super) fn within<'a>(&self, path: &'a Path, project: &str) -> Option<&'a Path> {
        let images = self.disk.with_file_name(IMAGES_FOLDER);
        let is_an_image = |it: &Path| it.ends_with(MOUNT_POINT) && it.ancestors().nth(2) == Some(&images);
        let root = path.ancestors().find(|it| *it == self.disk || is_an_image(it) || self.is_own_name(it))?;
        path.strip_prefix(root.join(project)).ok().filter(|_| !project.is_empty())
    }

    /// This node's folders in a place in memory.
    fn folders_in(&self, memory: &Path) -> impl Iterator<Item = PathBuf> {
        let entries = fs::read_dir(memory).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).filter(|folder| self.is_own_name(folder) && is_private(folder))
    }

    /// The folder for new secrets.
    fn memory_folder(&self) -> io::Result<PathBuf> {
        let [own, shared] = &self.memory;
        let is_usable = own.parent().is_some_and(is_in_memory) && make_private(own).is_ok();
        let memory = if is_usable { own } else { shared };
        // Nobody can take a random name first.
        let fresh = || memory.join(format!("{}-{:016x}", self.prefix, Runtime::random_u64()));
        let folder = self.folders_in(memory).min().unwrap_or_else(fresh);
        make_private(&folder).map(|()| folder)
    }

    /// The path of a place in memory. Its folder exists afterwards.
    pub(super) fn in_memory(&self, place: &Place) -> io::Result<PathBuf> {
        self.in_memory_as(place, &[])
    }

    /// The same, but the one of `mounted` that is this place: a container keeps its paths when a
    /// reboot has emptied the memory.
    pub(super) fn in_memory_as(&self, place: &Place, mounted: &[PathBuf]) -> io::Result<PathBuf> {
        let within = relative(place);
        let folders = mounted.iter().filter(|path| path.ends_with(&within));
        let mut folders = folders.filter_map(|path| path.ancestors().nth(within.components().count()));
        let path = match folders.find(|folder| self.is_own_name(folder)) {
            Some(folder) => make_private(folder).map(|()| folder.join(within))?,
            None => self.memory_folder()?.join(within),
        };
        fs::create_dir_all(path.parent().unwrap_or(&path)).map(|()| path)
    }

    /// Removes the files and secrets of all other versions, and the folders that this leaves empty.
    pub(super) fn collect(&self, in_use: &BTreeMap<String, InUse>) -> io::Result<()> {
        let list = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
        let in_memory = self.memory.iter().flat_map(|memory| self.folders_in(memory));
        for root in &Vec::from_iter(in_memory.chain(self.disk.exists().then(|| self.disk.clone()))) {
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

    /// Secrets go to `shm` in the folder, and to `run` if the folder is in memory.
    fn files_in(folder: &Path) -> ProjectFiles {
        let memory = ["run", "shm"].map(|name| folder.join(name));
        ProjectFiles { disk: folder.join("disk"), memory, prefix: "node".into() }
    }

    fn of(version: u64) -> Place {
        Place::Files { project: "shop".into(), version, number: 0 }
    }

    #[test]
    fn unused_files_and_secrets_go_and_data_stays() {
        let folder = tempfile::tempdir().unwrap();
        let (files, free) = (files_in(folder.path()), Confinement::default());
        let data = files
            .create_from(&Place::Data { project: "shop".into(), path: "a/b".into() }, tar_of(&["x/y"]), free)
            .unwrap();
        let [old, new] =
            [1, 2].map(|version| files.create_from(&of(version), tar_of(&["site.conf"]), free).unwrap());
        let secret = files.in_memory(&of(1)).unwrap();
        fs::write(&secret, "pw").unwrap();
        assert_eq!(fs::metadata(&new).unwrap().mode() & 0o777, 0o640);
        assert!(
            files.create_from(&of(3), tar_of(&["a", "b"]), free).is_err()
                && files.find(&of(3)).unwrap().is_none()
        );
        files
            .collect(&[("shop".to_owned(), InUse { versions: [2].into(), ..InUse::default() })].into())
            .unwrap();
        assert_eq!([&old, &secret, &new].map(|it| it.exists()), [false, false, true]);
        files.collect(&BTreeMap::new()).unwrap();
        assert_eq!((new.exists(), fs::read(data.join("y")).unwrap()), (false, b"hi".to_vec()));
    }

    #[test]
    fn names_that_others_have_taken_are_avoided() {
        let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let files = files_in(folder.path());
        fs::create_dir(&files.memory[1]).unwrap();
        for taken in [files.memory[0].clone(), files.memory[1].join("node")] {
            std::os::unix::fs::symlink(other.path(), taken).unwrap();
        }
        let secret = files.in_memory(&of(1)).unwrap();
        assert!(secret.starts_with(&files.memory[1]) && files.in_memory(&of(1)).unwrap() == secret);
        files.collect(&BTreeMap::new()).unwrap();
        assert_eq!(fs::read_dir(other.path()).unwrap().count(), 0);
    }

    #[test]
    fn secrets_leave_the_shared_place_once_their_containers_are_gone() {
        let folder = tempfile::tempdir_in("/dev/shm").unwrap();
        let files = files_in(folder.path());
        let earlier = files.memory[1].join("node").join(relative(&of(1)));
        make_private(&earlier).unwrap();
        assert!(files.in_memory(&of(2)).unwrap().starts_with(&files.memory[0]));
        let in_use = InUse { versions: [1].into(), ..InUse::default() };
        files.collect(&[("shop".to_owned(), in_use)].into()).unwrap();
        assert!(earlier.exists());
        files.collect(&BTreeMap::new()).unwrap();
        assert!(files.memory.iter().all(|memory| fs::read_dir(memory).unwrap().count() == 0));
    }

    #[test]
    fn secret_returns_to_the_path_of_its_container_after_a_reboot() {
        let folder = tempfile::tempdir_in("/dev/shm").unwrap();
        let files = files_in(folder.path());
        let of_earlier_release = files.memory[1].join("node").join(relative(&of(1)));
        let foreign = folder.path().join("node").join(relative(&of(1)));
        for mounted in [files.in_memory(&of(1)).unwrap(), of_earlier_release] {
            files.memory.iter().for_each(|memory| drop(fs::remove_dir_all(memory)));
            assert_eq!(files.in_memory_as(&of(1), &[foreign.clone(), mounted.clone()]).unwrap(), mounted);
            assert!(mounted.parent().unwrap().exists());
        }
    }

    #[test]
    fn files_and_folders_get_the_owners_of_an_engine_that_remaps() {
        let folder = tempfile::tempdir().unwrap();
        let remaps = Confinement { remapped_root: Some((100_000, 200_000)), has_selinux: false };
        let create = |version, tar| files_in(folder.path()).create_from(&of(version), tar, remaps).unwrap();
        let own = fs::metadata(folder.path()).unwrap();
        let expected = if own.uid() == 0 { (100_000, 200_000) } else { (own.uid(), own.gid()) };
        for path in [create(1, tar_of(&["x/y"])).join("y"), create(2, None)] {
            assert_eq!(fs::metadata(path).map(|it| (it.uid(), it.gid())).unwrap(), expected);
        }
    }
}
