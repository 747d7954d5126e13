//! The volumes of the engine on this host, and the folders of projects that count as volumes.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::container::volume_folder;
use longshore_volumes::{RealVolume, VolumeFiles};
use rustix::fs::{CWD, RenameFlags};

use super::folders::{Folders, remove_from_image};
use super::{enforcer, guard};
use crate::docker::{BollardEngine, BoxFuture, ContainerEngine, EngineError, VolumeUser};
use crate::ports::{GuardReport, LeaseOrder, Pause, VolumeError, VolumeHost, VolumeResult};

/// A file in the data folder with the path at which the engine has its volumes.
const ROOT_NOTE: &str = "volumes.path";
/// The engine has the files of a volume in `ROOT/NAME/_data`.
const DATA_FOLDER: &str = "_data";

/// Reads and writes the folders of volumes directly. The engine's archive endpoint drops files
/// silently after an error, loses holes, attributes and nanoseconds, and locks the container.
pub(super) struct LocalVolumes {
    pub(super) engine: BollardEngine,
    pub(super) data_dir: PathBuf,
}

fn check_root(volume: &str) -> Result<(), VolumeError> {
    let why = "the node does not run as root".to_owned();
    rustix::process::geteuid()
        .is_root()
        .then_some(())
        .ok_or(VolumeError::NotCovered { volume: volume.into(), why })
}

async fn files_in(
    volume: &str,
    folder: Result<PathBuf, String>,
) -> Result<Arc<dyn VolumeFiles>, VolumeError> {
    let not_covered = |why| VolumeError::NotCovered { volume: volume.to_owned(), why };
    check_root(volume)?;
    let folder = folder.map_err(not_covered)?;
    let opened = Runtime::blocking({
        let folder = folder.clone();
        move || RealVolume::open(&folder)
    });
    match opened.await.flatten() {
        Ok(files) => Ok(Arc::new(files)),
        Err(error) => Err(not_covered(format!("the node cannot open {}: {error}", folder.display()))),
    }
}

fn swap_folders(folder: &Path, other: &Path) -> io::Result<()> {
    rustix::fs::renameat_with(CWD, folder, CWD, other, RenameFlags::EXCHANGE)?;
    let mut parents = folder.parent().into_iter().chain(other.parent());
    parents.try_for_each(|parent| File::open(parent)?.sync_all())
}

fn note_root(note: &Path, folder: &Path) -> io::Result<()> {
    let root = folder.ancestors().nth(2).filter(|_| folder.ends_with(DATA_FOLDER)).and_then(Path::to_str);
    match root {
        Some(root) if std::fs::read_to_string(note).ok().as_deref() != Some(root) => File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(note)?
            .write_all(root.as_bytes()),
        _ => Ok(()),
    }
}

impl LocalVolumes {
    /// Where the engine has the files of a volume.
    async fn folder_of(&self, volume: &str) -> Result<PathBuf, VolumeError> {
        let found = self.engine.volume_folder(volume).await?;
        let folder = found.ok_or_else(|| VolumeError::Missing(volume.to_owned()))?;
        folder.map_err(|why| VolumeError::NotCovered { volume: volume.to_owned(), why })
    }

    /// Returns false if a container refers to the volume.
    async fn remove_from_engine(&self, volume: &str) -> Result<bool, VolumeError> {
        let folder = self.engine.volume_folder(volume).await?.and_then(Result::ok);
        let is_gone = self.engine.remove_volume(volume).await?;
        // The engine leaves the files of a volume that is a bind mount.
        if let Some(folder) = folder.filter(|it| is_gone && Folders::new(&self.data_dir).is_in_an_image(it)) {
            let _ = Runtime::blocking(move || remove_from_image(&folder)).await;
        }
        Ok(is_gone)
    }

    async fn with_folders<T: Send + 'static>(
        &self,
        volume: &str,
        work: fn(&Folders, &str) -> io::Result<T>,
    ) -> Result<T, VolumeError> {
        let (folders, name) = (Folders::new(&self.data_dir), volume.to_owned());
        Runtime::blocking(move || work(&folders, &name)).await.flatten().map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => VolumeError::Exists(volume.to_owned()),
            _ => VolumeError::NotCovered { volume: volume.to_owned(), why: error.to_string() },
        })
    }
}

impl VolumeHost for LocalVolumes {
    fn open<'a>(&'a self, volume: &'a str) -> VolumeResult<'a, Arc<dyn VolumeFiles>> {
        Box::pin(async move {
            if volume_folder(volume).is_some() {
                check_root(volume)?;
                let files = self.with_folders(volume, Folders::open_checked).await?;
                return files.ok_or_else(|| VolumeError::Missing(volume.to_owned()));
            }
            let folder = self.engine.volume_folder(volume).await?;
            let folder = folder.ok_or_else(|| VolumeError::Missing(volume.to_owned()))?;
            if let Ok(folder) = folder.clone() {
                let note = self.data_dir.join(ROOT_NOTE);
                // A full disk must not keep a volume from being read.
                let _ = Runtime::blocking(move || note_root(&note, &folder)).await;
            }
            files_in(volume, folder).await
        })
    }

    fn open_without_engine<'a>(&'a self, volume: &'a str) -> VolumeResult<'a, Arc<dyn VolumeFiles>> {
        Box::pin(async move {
            if volume_folder(volume).is_some() {
                return self.open(volume).await;
            }
            let root = tokio::fs::read_to_string(self.data_dir.join(ROOT_NOTE)).await;
            let root =
                root.ok().filter(|root| root.starts_with('/')).ok_or("the engine has not told where it is");
            let folder = root.map(|root| Path::new(&root).join(volume).join(DATA_FOLDER));
            files_in(volume, folder.map_err(str::to_owned)).await
        })
    }

    fn create<'a>(&'a self, volume: &'a str, session: &'a str) -> VolumeResult<'a, Arc<dyn VolumeFiles>> {
        Box::pin(async move {
            if volume_folder(volume).is_some() {
                check_root(volume)?;
                return self.with_folders(volume, Folders::create).await;
            }
            match self.engine.volume_folder(volume).await? {
                Some(_) => Err(VolumeError::Exists(volume.to_owned())),
                None => files_in(volume, self.engine.create_volume(volume, session).await?).await,
            }
        })
    }

    fn remove<'a>(&'a self, volume: &'a str) -> VolumeResult<'a, ()> {
        Box::pin(async move {
            let is_gone = match volume_folder(volume) {
                None => self.remove_from_engine(volume).await?,
                Some(_) if !self.users(&[volume.to_owned()]).await?.is_empty() => false,
                Some(_) => self.with_folders(volume, Folders::remove).await.map(|()| true)?,
            };
            is_gone.then_some(()).ok_or_else(|| VolumeError::InUse(volume.to_owned()))
        })
    }

    fn swap<'a>(&'a self, volume: &'a str, other: &'a str) -> VolumeResult<'a, ()> {
        Box::pin(async move {
            let folder = self.folder_of(volume).await?;
            let other_folder = self.folder_of(other).await?;
            let swapped = Runtime::blocking(move || swap_folders(&folder, &other_folder)).await.flatten();
            swapped.map_err(|error| VolumeError::NotCovered {
                volume: volume.to_owned(),
                why: error.to_string(),
            })
        })
    }

    fn free_bytes(&self) -> VolumeResult<'_, u64> {
        Box::pin(async move {
            let root = self.engine.info().await?.root_dirs.into_iter().next().unwrap_or_default();
            let folder = Path::new(&root).join("volumes");
            let free = Runtime::blocking(move || RealVolume::open(&folder)?.free_bytes()).await.flatten();
            let detail = |error| format!("the node cannot use the volumes in {root}: {error}");
            Ok(free.map_err(|error| EngineError::Refused { detail: detail(error) })?)
        })
    }

    fn users<'a>(&'a self, volumes: &'a [String]) -> VolumeResult<'a, Vec<VolumeUser>> {
        Box::pin(async move {
            let mut sources = volumes.to_vec();
            for source in sources.iter_mut().filter(|source| volume_folder(source).is_some()) {
                *source = self.with_folders(source, Folders::locate).await?.path;
            }
            Ok(self.engine.volume_users(&sources).await?)
        })
    }

    fn pause<'a>(&'a self, users: &'a [VolumeUser], limit: Duration) -> VolumeResult<'a, Box<dyn Pause>> {
        Box::pin(guard::pause(&self.data_dir, users, limit))
    }

    fn order(&self, order: LeaseOrder) -> BoxFuture<'_, Option<GuardReport>> {
        Box::pin(enforcer::order(&self.data_dir, order))
    }
}
