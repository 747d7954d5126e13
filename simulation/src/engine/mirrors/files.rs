//! The engine's volumes that are folders in an image.

use std::io;
use std::sync::Arc;

use longshore_node::docker::EngineError;
use longshore_volumes::{Details, FileReader, FileWriter, Kind, MemoryVolume, Stat, VolumeFiles};

use super::{Bind, CopyKey, with};
use crate::engine::HostEngine;

/// An open folder in an image. It fails from the end of its mount on.
#[derive(Debug)]
pub(in crate::engine) struct ImageFolder {
    pub(in crate::engine) volume: MemoryVolume,
    pub(super) key: CopyKey,
    pub(super) keeper: u64,
}

fn io_error() -> io::Error {
    io::Error::other("input/output error")
}

impl HostEngine {
    pub(super) fn bind(&self, volume: &str) -> Option<Bind> {
        with(|mirrors| mirrors.hosts.get(&self.host())?.binds.get(volume).filter(|it| !it.is_pruned).cloned())
    }

    pub(in crate::engine) fn is_in_an_image(&self, volume: &str) -> bool {
        self.bind(volume).is_some()
    }

    /// `None`: the volume is in no image, or that is not mounted, or lacks the folder.
    pub(in crate::engine) fn image_folder(&self, volume: &str) -> Option<ImageFolder> {
        let bind = self.bind(volume)?;
        let key = (self.host(), bind.copy);
        with(|mirrors| {
            let keeper = mirrors.mounted(key)?;
            Some(ImageFolder {
                volume: keeper.folders.get(&bind.folder)?.clone(),
                key,
                keeper: keeper.number,
            })
        })
    }

    /// The files of a volume that the engine has, or why they cannot be opened.
    pub(in crate::engine) fn open_files(&self, volume: &str) -> Result<Arc<dyn VolumeFiles>, String> {
        match self.image_folder(volume) {
            Some(folder) => Ok(Arc::new(folder)),
            None if self.is_in_an_image(volume) => Err(format!("the folder of {volume} does not exist")),
            None => Ok(self.files(volume)),
        }
    }

    /// The engine creates an empty plain volume for a name that it lacks.
    pub(in crate::engine) fn create_if_missing(&self, volume: &str) {
        if self.can_mirror() && !self.is_in_an_image(volume) {
            self.files(volume);
        }
    }

    /// Fails if the engine cannot mount a volume of this container.
    pub(in crate::engine) fn check_binds(&self, container: &str) -> Result<(), EngineError> {
        if !self.can_mirror() {
            return Ok(());
        }
        let users = self.shared.fake.volume_users().into_iter();
        let own = users.filter(|(user, _)| user.id == container || user.name == container);
        let opened =
            own.flat_map(|(_, volumes)| volumes).try_for_each(|name| self.open_files(&name).map(drop));
        opened.map_err(|detail| EngineError::Refused { detail })
    }

    /// If the image is not mounted, the files stay in it.
    pub(in crate::engine) fn remove_bind(&self, volume: &str) {
        let Some(bind) = self.bind(volume) else { return };
        with(|mirrors| {
            mirrors.host(self.host()).binds.remove(volume);
            mirrors.mounted((self.host(), bind.copy))?.folders.remove(&bind.folder)
        });
    }
}

impl ImageFolder {
    fn mounted(&self) -> io::Result<&MemoryVolume> {
        let keeper = with(|mirrors| mirrors.mounted(self.key).map(|keeper| keeper.number));
        if keeper == Some(self.keeper) { Ok(&self.volume) } else { Err(io_error()) }
    }
}

impl VolumeFiles for ImageFolder {
    fn sync(&self) -> io::Result<i128> {
        let began = self.mounted()?.sync()?;
        if with(|mirrors| mirrors.sync(self.key)) { Ok(began) } else { Err(io_error()) }
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.mounted()?.free_bytes()
    }

    fn list(&self) -> io::Result<Vec<(Vec<u8>, Stat)>> {
        self.mounted()?.list()
    }

    fn details(&self, path: &[u8], kind: Kind) -> io::Result<Details> {
        self.mounted()?.details(path, kind)
    }

    fn read(&self, path: &[u8], from_disk: bool) -> io::Result<Box<dyn FileReader>> {
        self.mounted()?.read(path, from_disk)
    }

    fn create(&self, path: &[u8], stat: &Stat, target: &[u8]) -> io::Result<()> {
        self.mounted()?.create(path, stat, target)
    }

    fn link(&self, existing: &[u8], path: &[u8]) -> io::Result<()> {
        self.mounted()?.link(existing, path)
    }

    fn remove(&self, path: &[u8], kind: Kind) -> io::Result<()> {
        self.mounted()?.remove(path, kind)
    }

    fn write(&self, path: &[u8]) -> io::Result<Box<dyn FileWriter>> {
        self.mounted()?.write(path)
    }

    fn set_metadata(&self, path: &[u8], stat: &Stat, details: &Details) -> io::Result<()> {
        self.mounted()?.set_metadata(path, stat, details)
    }
}
