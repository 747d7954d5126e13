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
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};

use super::destinations::Destinations;
use crate::cli::error::{CliError, Exit};

/// Most files that a refusal names.
const NAMED_MAX: usize = 5;
/// A copy that is being written. The next attempt deletes it.
const INCOMPLETE: &str = "longshore-incomplete";
/// A complete copy whose entries are being moved into a folder. It marks an interrupted attempt.
const ARRIVING: &str = "longshore-arriving";

/// A folder or a single file of a hand-back.
#[derive(Debug, Clone)]
pub(super) struct Folder {
    /// As the compose file has it.
    pub(super) written: String,
    /// Where Compose expects it, without links.
    pub(super) path: PathBuf,
    /// `None`: it is still on another host.
    source: Option<PathBuf>,
    is_file: bool,
    pub(super) bytes: u64,
    digest: String,
    left_at_ms: u64,
    /// A shell may be in it, so it cannot be renamed.
    has_compose_file: bool,
    /// It lacks the project's data.
    pub(super) is_due: bool,
}

fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Also for a path whose last parts are missing.
pub(super) fn without_links(path: &Path) -> PathBuf {
    let resolved = |top: &Path| {
        let mut real = top.canonicalize().ok()?;
        real.extend(path.strip_prefix(top).ok()?);
        Some(real)
    };
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.to_owned())
}

fn is_mount_point(path: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    // A bind mount can have the device of its parent.
    let found = rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
        || path.is_dir() && device(path) != path.parent().and_then(device)
}

fn open(path: &Path) -> io::Result<Arc<dyn VolumeFiles>> {
    match path.parent().zip(path.file_name()).filter(|_| !path.is_dir()) {
        None => Ok(Arc::new(RealVolume::open(path)?)),
        Some((folder, name)) => {
            let folder = Arc::new(RealVolume::open(folder)?);
            Ok(Arc::new(SingleFile { folder, name: name.as_bytes().to_vec() }))
        }
    }
}

fn entries(folder: &Path) -> io::Result<Vec<OsString>> {
    let mut names: Vec<OsString> =
        fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
    names.retain(|name| !is_of_the_disk(name.as_bytes()));
    Ok(names)
}

fn move_to(from: &Path, to: &Path) -> io::Result<()> {
    // Not all file systems know RENAME_NOREPLACE.
    if exists(to) {
        return Err(io::Error::other(format!("{} exists", to.display())));
    }
    fs::rename(from, to)
}

/// The free bytes of the disk that a path is on, or would be on, with its device.
fn room_at(path: &Path) -> io::Result<(u64, u64)> {
    let folder = path.ancestors().find(|above| above.is_dir()).unwrap_or(path);
    Ok((RealVolume::open(folder)?.free_bytes()?, folder.metadata()?.dev()))
}

impl Folder {
    /// `None`: the item is a volume. `project`: the folder of the compose file.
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
            is_due: true,
            written,
            path,
        }))
    }

    fn failed(&self, why: impl std::fmt::Display) -> CliError {
        CliError::new(Exit::Failed, format!("cannot put {} at {}: {why}", self.written, self.path.display()))
    }

    /// A path on the same disk: beside the folder, or in it if it is a mount point.
    fn beside(&self, suffix: &str) -> PathBuf {
        if is_mount_point(&self.path) {
            return self.path.join(format!("{ASIDE_PREFIX}{suffix}"));
        }
        self.path.with_added_extension(suffix)
    }

    /// Whether the user's folder differs from the project's.
    fn differs(&self) -> io::Result<bool> {
        if self.source.as_ref() == Some(&self.path) {
            return Ok(false);
        }
        if !exists(&self.path) || exists(&self.beside(ARRIVING)) {
            return Ok(true);
        }
        Ok(blake3::Hash::from(Summary::of(&*open(&self.path)?)?.digest).to_string() != self.digest)
    }

    /// `used`: the paths that others need, each with who that is. Returns a sentence about
    /// the files that the project lacks.
    fn check(&self, used: &[(String, PathBuf)], force: bool) -> Result<Option<String>, CliError> {
        let failed = |error: io::Error| self.failed(error);
        if !rustix::process::geteuid().is_root() {
            return Err(self.failed("only root can give files their owners").hint("run the command as root"));
        }
        let overlaps = |path: &Path| path.starts_with(&self.path) || self.path.starts_with(path);
        if let Some((user, path)) = used.iter().find(|(_, path)| overlaps(path)) {
            let error = self.failed(format!("{user} uses {}", path.display()));
            return Err(error.hint("run the command in another copy of the project's folder"));
        }
        if !exists(&self.path) {
            return Ok(None);
        }
        if self.is_file && is_mount_point(&self.path) {
            return Err(self.failed("the file is a mount point").hint("unmount it, and repeat the command"));
        }
        if self.source.as_ref().is_some_and(|source| source.starts_with(&self.path)) {
            let error = self.failed("it contains the project's data");
            return Err(error.hint("run the command in another copy of the project's folder"));
        }

        let present = open(&self.path).map_err(failed)?;
        let listed = present.list_nested().map_err(failed)?;
        if let Some(mounted) =
            listed.iter().find(|file| file.nested.is_some() && file.stat.kind == Kind::Folder)
        {
            let error = self.failed(format!(
                "another disk is mounted at {:?} in it",
                String::from_utf8_lossy(&mounted.path)
            ));
            return Err(error.hint("unmount that, and repeat the command"));
        }
        // An interrupted attempt has passed this check, and has brought some of the project's files.
        if force || exists(&self.beside(ARRIVING)) {
            return Ok(None);
        }
        let newer = written_after(&*present, self.left_at_ms).map_err(failed)?;
        if newer.is_empty() {
            return Ok(None);
        }
        let mut names =
            Vec::from_iter(newer.iter().take(NAMED_MAX).map(|name| format!("{name:?}"))).join(", ");
        if newer.len() > NAMED_MAX {
            names += &format!(" and {} more", newer.len() - NAMED_MAX);
        }
        let path = self.path.display();
        Ok(Some(if self.path.is_dir() {
            format!("{path} has newer files, which the project lacks: {names}")
        } else {
            format!("{path} is newer than the project's file")
        }))
    }

    fn check_room(&self, needed: u64) -> Result<(), CliError> {
        let (free, _) = room_at(&self.path).map_err(|error| self.failed(error))?;
        // The next attempt deletes what an interrupted one has left.
        let left =
            open(&self.beside(INCOMPLETE)).and_then(|files| Summary::of(&*files)).map_or(0, |it| it.bytes);
        if needed + SPARE_BYTES <= free + left {
            return Ok(());
        }
        let why =
            format!("the copies need {}, and only {} are free", bytes(needed + SPARE_BYTES), bytes(free));
        Err(self.failed(why).hint("make room there, and repeat the command"))
    }

    /// Returns where the former files are.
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
        // It goes only if it is empty.
        let _ = fs::remove_dir(&former);
        Ok(exists(&former).then(|| former.display().to_string()))
    }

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
        incomplete.parent().into_iter().try_for_each(fs::create_dir_all)?;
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

    /// For a folder that cannot be renamed. A name that both have is missing only for a moment, so
    /// the next attempt finds the compose file.
    fn exchange_entries(&self, copy: &Path, former: &Path) -> io::Result<()> {
        let arriving = self.beside(ARRIVING);
        let top = RealVolume::open(copy)?;
        let (_, stat) = top.list()?.swap_remove(0);
        let details = top.details(b"", Kind::Folder)?;
        if exists(&arriving) {
            // It has only what is left of an earlier copy.
            fs::remove_dir_all(&arriving)?;
        }
        fs::rename(copy, &arriving)?;

        fs::DirBuilder::new().mode(0o700).create(former)?;
        let new = entries(&arriving)?;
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

/// Finds which folders are due, and fails if one of those cannot be replaced. `used`: the paths
/// that other projects need, each with who that is. `objections`: those of the node, so that one
/// refusal names all that `--force` would pass over.
pub(super) fn check(
    mut all: Vec<Folder>,
    destinations: &Destinations,
    used: &[(String, PathBuf)],
    force: bool,
    mut objections: Vec<String>,
) -> Result<Vec<Folder>, CliError> {
    for folder in &mut all {
        if folder.source.as_ref() != Some(&folder.path) {
            destinations.check(&folder.written, &folder.path)?;
        }
        folder.is_due = folder.differs().map_err(|error| {
            let is_denied = error.kind() == ErrorKind::PermissionDenied;
            let error = folder.failed(error);
            if is_denied { error.hint("run the command as root") } else { error }
        })?;
    }
    let device = |folder: &Folder| room_at(&folder.path).ok().map(|(_, device)| device);
    for folder in all.iter().filter(|folder| folder.is_due) {
        let mut inner = all.iter().filter(|other| other.written != folder.written);
        if let Some(inner) = inner.find(|other| other.path.starts_with(&folder.path)) {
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
