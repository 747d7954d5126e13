//! Replaces the user's folders and files by copies of the project's. All calls block.
//!
//! Must never: remove or overwrite what the user's folder had.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use longshore_api::command::suffix_of_former_data;
use longshore_api::overview::words::bytes;
use longshore_api::types::HandBackItem;
use longshore_model::sessions::SPARE_BYTES;
use longshore_volumes::{
    ASIDE_PREFIX, Kind, RealVolume, SINGLE_FILE, SingleFile, Summary, VolumeFiles, copy_volume,
    is_of_the_disk, written_after,
};

use super::destinations::Destinations;
use crate::cli::deploy::mount_points::is_mount_point;
use crate::cli::error::{CliError, Exit};

/// Most files that a refusal names.
const NAMED_MAX: usize = 5;
/// Suffix of a copy that is being written. The next attempt deletes such a copy.
const INCOMPLETE: &str = "longshore-incomplete";
/// Suffix of a complete copy whose entries are being moved into a folder. If it exists, an attempt
/// was interrupted.
const ARRIVING: &str = "longshore-arriving";

/// A folder or a single file of a hand-back.
#[derive(Debug, Clone)]
pub(super) struct Folder {
    /// As the compose file has it.
    pub(super) written: String,
    /// Where Compose expects it, without links.
    pub(super) path: PathBuf,
    /// Where the node has the project's data. `None`: that is still on another host.
    source: Option<PathBuf>,
    is_file: bool,
    pub(super) bytes: u64,
    /// The hash of the project's data.
    digest: String,
    /// Files at `path` that were written after this time are not in the project's data.
    left_at_ms: u64,
    /// The user's shell may be in such a folder, so it cannot be renamed.
    has_compose_file: bool,
    /// `path` lacks the project's data, and has to be replaced.
    pub(super) is_due: bool,
}

/// A path of this host that another project uses in place.
pub(super) struct UsedPath {
    pub(super) project: String,
    pub(super) path: PathBuf,
}

/// The disk that a path is on, or would be on.
struct Disk {
    free_bytes: u64,
    device: u64,
}

/// A dangling link exists too.
fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Resolves the links in a path, also if its last parts do not exist.
pub(super) fn without_links(path: &Path) -> PathBuf {
    let resolved = |top: &Path| {
        let mut real = top.canonicalize().ok()?;
        real.extend(path.strip_prefix(top).ok()?);
        Some(real)
    };
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.to_owned())
}

/// Opens a folder as a volume, or a file as a volume with only that file.
fn open(path: &Path) -> io::Result<Arc<dyn VolumeFiles>> {
    if !path.is_dir()
        && let Some((folder, name)) = path.parent().zip(path.file_name())
    {
        let folder = Arc::new(RealVolume::open(folder)?);
        return Ok(Arc::new(SingleFile { folder, name: name.as_bytes().to_vec() }));
    }
    Ok(Arc::new(RealVolume::open(path)?))
}

/// The names in a folder, without those that belong to the disk, such as `lost+found`.
fn entries(folder: &Path) -> io::Result<Vec<OsString>> {
    let mut names: Vec<OsString> =
        fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
    names.retain(|name| !is_of_the_disk(name.as_bytes()));
    Ok(names)
}

/// Renames, but never over something that exists.
fn move_to(from: &Path, to: &Path) -> io::Result<()> {
    // Not all file systems know RENAME_NOREPLACE.
    if exists(to) {
        return Err(io::Error::other(format!("{} exists", to.display())));
    }
    fs::rename(from, to)
}

/// The disk of `path`, or of the nearest folder above it that exists.
fn disk_of(path: &Path) -> io::Result<Disk> {
    let folder = path.ancestors().find(|above| above.is_dir()).unwrap_or(path);
    Ok(Disk { free_bytes: RealVolume::open(folder)?.free_bytes()?, device: folder.metadata()?.dev() })
}

impl Folder {
    /// Finds where an item of the hand-back belongs on this host. `None`: the item is a volume.
    /// `project`: the folder of the compose file.
    pub(super) fn of(
        item: &HandBackItem,
        project: &Path,
        home: Option<&Path>,
    ) -> Result<Option<Self>, CliError> {
        let Some(folder) = &item.folder else { return Ok(None) };
        let written = item.destination.clone();
        let path = match (Path::new(&written).strip_prefix("~"), home) {
            (Ok(below), Some(home)) => home.join(below),
            (Ok(_), None) => {
                return Err(CliError::new(Exit::Usage, format!("{written} needs the variable HOME")));
            }
            (Err(_), _) => project.join(&written),
        };
        let path = without_links(&path);

        Ok(Some(Self {
            has_compose_file: without_links(project).starts_with(&path),
            source: folder.source.as_ref().map(|source| without_links(Path::new(source))),
            is_file: folder.is_file,
            bytes: folder.bytes,
            digest: folder.digest.clone(),
            left_at_ms: folder.left_at_ms,
            // Until `check` has compared the two folders.
            is_due: true,
            written,
            path,
        }))
    }

    fn failed(&self, why: impl std::fmt::Display) -> CliError {
        CliError::new(Exit::Failed, format!("cannot put {} at {}: {why}", self.written, self.path.display()))
    }

    /// A path for files on their way in or out. It is on the folder's disk, so that a rename works:
    /// beside the folder, or in it if it is a mount point.
    fn beside(&self, suffix: &str) -> PathBuf {
        if is_mount_point(&self.path) {
            return self.path.join(format!("{ASIDE_PREFIX}{suffix}"));
        }
        self.path.with_added_extension(suffix)
    }

    /// Whether the user's folder differs from the project's.
    fn differs(&self) -> io::Result<bool> {
        // The project uses the user's folder itself.
        if self.source.as_ref() == Some(&self.path) {
            return Ok(false);
        }
        // `ARRIVING` exists if an earlier attempt was interrupted in the middle of the exchange.
        if !exists(&self.path) || exists(&self.beside(ARRIVING)) {
            return Ok(true);
        }
        let present = Summary::of(&*open(&self.path)?)?;
        Ok(blake3::Hash::from(present.digest).to_string() != self.digest)
    }

    /// Fails if the user's folder cannot be replaced by the project's data. Returns a sentence
    /// about the user's newer files, if it has any and `force` is not set. `used`: the paths that
    /// other projects mount.
    fn check(&self, used: &[UsedPath], force: bool) -> Result<Option<String>, CliError> {
        const USE_ANOTHER_COPY: &str = "run the command in another copy of the project's folder";

        if !rustix::process::geteuid().is_root() {
            return Err(self.failed("only root can give files their owners").hint("run the command as root"));
        }
        let overlaps =
            |other: &&UsedPath| other.path.starts_with(&self.path) || self.path.starts_with(&other.path);
        if let Some(UsedPath { project, path }) = used.iter().find(overlaps) {
            return Err(self
                .failed(format!("the project {project} uses {}", path.display()))
                .hint(USE_ANOTHER_COPY));
        }

        if !exists(&self.path) {
            return Ok(None);
        }
        if self.is_file && is_mount_point(&self.path) {
            return Err(self.failed("the file is a mount point").hint("unmount it, and repeat the command"));
        }
        if self.source.as_ref().is_some_and(|source| source.starts_with(&self.path)) {
            return Err(self.failed("it contains the project's data").hint(USE_ANOTHER_COPY));
        }
        let present = open(&self.path).map_err(|error| self.failed(error))?;
        self.check_no_disk_inside(&*present)?;

        // An interrupted attempt has passed this check, and has brought some of the project's files.
        if force || exists(&self.beside(ARRIVING)) {
            return Ok(None);
        }
        self.describe_newer_files(&*present)
    }

    fn check_no_disk_inside(&self, present: &dyn VolumeFiles) -> Result<(), CliError> {
        let listed = present.list_where(&|_| true).map_err(|error| self.failed(error))?;
        let mounted = listed.iter().find(|file| file.nested.is_some() && file.stat.kind == Kind::Folder);
        let Some(mounted) = mounted else { return Ok(()) };

        let why = format!("another disk is mounted at {:?} in it", String::from_utf8_lossy(&mounted.path));
        Err(self.failed(why).hint("unmount that, and repeat the command"))
    }

    /// A sentence that names the user's files that were written after the project had stopped using
    /// this folder. `None`: there are none. `present`: the files of the user's folder.
    fn describe_newer_files(&self, present: &dyn VolumeFiles) -> Result<Option<String>, CliError> {
        let newer = written_after(present, self.left_at_ms).map_err(|error| self.failed(error))?;
        if newer.is_empty() {
            return Ok(None);
        }
        let path = self.path.display();
        if !self.path.is_dir() {
            return Ok(Some(format!("{path} is newer than the project's file")));
        }

        let mut names =
            Vec::from_iter(newer.iter().take(NAMED_MAX).map(|name| format!("{name:?}"))).join(", ");
        if newer.len() > NAMED_MAX {
            names += &format!(" and {} more", newer.len() - NAMED_MAX);
        }
        Ok(Some(format!("{path} has newer files, which the project lacks: {names}")))
    }

    /// Fails unless the folder's disk has room for `needed` bytes, and some to spare.
    fn check_room(&self, needed: u64) -> Result<(), CliError> {
        let free = disk_of(&self.path).map_err(|error| self.failed(error))?.free_bytes;
        // What an interrupted attempt has left counts as free, since this one deletes it.
        let leftover = open(&self.beside(INCOMPLETE)).and_then(|files| Summary::of(&*files));
        let leftover_bytes = leftover.map_or(0, |summary| summary.bytes);
        if needed + SPARE_BYTES <= free + leftover_bytes {
            return Ok(());
        }

        let why =
            format!("the copies need {}, and only {} are free", bytes(needed + SPARE_BYTES), bytes(free));
        Err(self.failed(why).hint("make room there, and repeat the command"))
    }

    /// Copies the project's data beside the user's folder, and then exchanges the two. Returns
    /// where the user's former files are, if there were any.
    pub(super) fn replace(
        &self,
        on_copied: &dyn Fn(u64) -> io::Result<()>,
    ) -> Result<Option<String>, CliError> {
        let source = self.source.as_ref().ok_or_else(|| self.failed("the node has not fetched it"))?;
        self.check_room(self.bytes)?;

        let former = self.beside(&suffix_of_former_data());
        let incomplete = self.beside(INCOMPLETE);
        let replaced =
            self.copy(source, &incomplete, on_copied).and_then(|()| self.exchange(&incomplete, &former));
        if let Err(error) = replaced {
            // The disk may be full, and the first error says more than one of this removal.
            let _ = fs::remove_dir_all(&incomplete);
            return Err(self.failed(error));
        }

        // This succeeds only if the user's folder was empty.
        let _ = fs::remove_dir(&former);
        Ok(exists(&former).then(|| former.display().to_string()))
    }

    /// Copies `source` to the new folder `incomplete`. `on_copied` is told the bytes, and can end
    /// the copy.
    fn copy(
        &self,
        source: &Path,
        incomplete: &Path,
        on_copied: &dyn Fn(u64) -> io::Result<()>,
    ) -> io::Result<()> {
        match fs::remove_dir_all(incomplete) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        if let Some(parent) = incomplete.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::DirBuilder::new().mode(0o700).create(incomplete)?;
        copy_volume(&*open(source)?, &RealVolume::open(incomplete)?, on_copied).map_err(io::Error::other)
    }

    /// Moves the present files to `former`, and those of the complete `copy` into their place.
    fn exchange(&self, copy: &Path, former: &Path) -> io::Result<()> {
        let parent = RealVolume::open(copy.parent().unwrap_or(copy))?;
        if self.is_file {
            self.exchange_whole(&copy.join(SINGLE_FILE), former)?;
            fs::remove_dir(copy)?;
        } else if self.has_compose_file || is_mount_point(&self.path) {
            // This folder cannot be renamed: it is a mount point, or the user's shell may be in it.
            self.exchange_entries(copy, former)?;
        } else {
            self.exchange_whole(copy, former)?;
        }
        parent.sync().map(drop)
    }

    fn exchange_whole(&self, copy: &Path, former: &Path) -> io::Result<()> {
        if exists(&self.path) {
            move_to(&self.path, former)?;
        }
        move_to(copy, &self.path)
    }

    /// Exchanges the entries of a folder that cannot be renamed itself. A name that both have is
    /// missing only for a moment, so the next attempt finds the compose file.
    fn exchange_entries(&self, copy: &Path, former: &Path) -> io::Result<()> {
        let arriving = self.beside(ARRIVING);
        // The folder stays, so it gets the owner, mode and attributes of the copy at the end.
        let top = RealVolume::open(copy)?;
        // The first entry, with the empty path, is the folder itself.
        let (_, stat) = top.list()?.swap_remove(0);
        let details = top.details(b"", Kind::Folder)?;
        if exists(&arriving) {
            // It has only what is left of an earlier copy.
            fs::remove_dir_all(&arriving)?;
        }
        fs::rename(copy, &arriving)?;

        fs::DirBuilder::new().mode(0o700).create(former)?;
        let new = entries(&arriving)?;

        // First set aside what only the user's folder has. Then exchange the rest, name by name.
        for name in entries(&self.path)?.iter().filter(|name| !exists(&arriving.join(name))) {
            move_to(&self.path.join(name), &former.join(name))?;
        }
        for name in &new {
            let path = self.path.join(name);
            if exists(&path) {
                move_to(&path, &former.join(name))?;
            }
            move_to(&arriving.join(name), &path)?;
        }

        fs::remove_dir(&arriving)?;
        RealVolume::open(&self.path)?.set_metadata(b"", &stat, &details)
    }
}

/// Sets `is_due` for the user's folders that lack the project's data, and fails if one of those
/// cannot be replaced. `used`: the paths that other projects mount. `objections`: the node's
/// reasons to refuse without `--force`. The folders add theirs, so that one error names all.
pub(super) fn check(
    mut all: Vec<Folder>,
    destinations: &Destinations,
    used: &[UsedPath],
    force: bool,
    mut objections: Vec<String>,
) -> Result<Vec<Folder>, CliError> {
    for folder in &mut all {
        // A folder that the project uses directly is not replaced, and needs no permission.
        if folder.source.as_ref() != Some(&folder.path) {
            destinations.check(&folder.written, &folder.path)?;
        }
        folder.is_due = folder.differs().map_err(|error| {
            let is_denied = error.kind() == ErrorKind::PermissionDenied;
            let error = folder.failed(error);
            if is_denied { error.hint("run the command as root") } else { error }
        })?;
    }

    let device = |folder: &Folder| disk_of(&folder.path).ok().map(|disk| disk.device);
    for folder in all.iter().filter(|folder| folder.is_due) {
        let mut others = all.iter().filter(|other| other.written != folder.written);
        if let Some(inner) = others.find(|other| other.path.starts_with(&folder.path)) {
            let error = folder.failed(format!("it contains {}, which has data of its own", inner.written));
            return Err(error.hint("copy both with `longshore point export`"));
        }
        objections.extend(folder.check(used, force)?);
        let on_same_disk = all.iter().filter(|other| other.is_due && device(other) == device(folder));
        folder.check_room(on_same_disk.map(|other| other.bytes).sum())?;
    }

    if objections.is_empty() {
        return Ok(all);
    }
    Err(CliError::new(Exit::Failed, format!("cannot hand the data back: {}", objections.join("; ")))
        .hint("nothing was overwritten; --force sets newer files aside, and goes on without data that stays"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(source: &Path, path: &Path, has_compose_file: bool) -> Folder {
        let digest = Summary::of(&*open(source).unwrap()).unwrap().digest;
        Folder {
            written: "./data".to_owned(),
            path: path.to_owned(),
            source: Some(source.to_owned()),
            is_file: source.is_file(),
            bytes: 0,
            digest: blake3::Hash::from(digest).to_string(),
            left_at_ms: 0,
            has_compose_file,
            is_due: true,
        }
    }

    #[test]
    fn former_files_stay_beside_the_copy() {
        for has_compose_file in [false, true] {
            let top = tempfile::tempdir().unwrap();
            let at = |path: &str| top.path().join(path);
            for (path, text) in [("source/rows", "new"), ("data/rows", "old"), ("data/gone", "old")] {
                fs::create_dir_all(at(path).parent().unwrap()).unwrap();
                fs::write(at(path), text).unwrap();
            }
            let inode = at("data").metadata().unwrap().ino();
            let folder = folder(&at("source"), &at("data"), has_compose_file);
            assert!(folder.differs().unwrap());

            let former = PathBuf::from(folder.replace(&|_| Ok(())).unwrap().unwrap());

            assert!(!folder.differs().unwrap());
            assert_eq!(fs::read_to_string(at("data/rows")).unwrap(), "new");
            assert_eq!(entries(&former).unwrap().len(), 2);
            assert_eq!(at("data").metadata().unwrap().ino() == inode, has_compose_file);
        }
    }
}
