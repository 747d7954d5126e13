//! One file of a folder, as a volume of its own. A container can have a single file as a mount.

use std::io;
use std::sync::Arc;

use crate::files::{Details, FileReader, FileWriter, Kind, Stat, VolumeFiles};

/// The name of the file in such a volume, and in one that was filled from it.
pub const SINGLE_FILE: &str = ".longshore-file";

/// The volume's own folder. The real one has other files, whose changes must not show.
const FOLDER: Stat = Stat::private(Kind::Folder);

/// The file can be written, but not replaced: its container would keep the old one.
#[derive(Debug)]
pub struct SingleFile {
    pub folder: Arc<dyn VolumeFiles>,
    pub name: Vec<u8>,
}

impl SingleFile {
    fn name(&self, path: &[u8]) -> io::Result<&[u8]> {
        if path == SINGLE_FILE.as_bytes() { Ok(&self.name) } else { Err(io::ErrorKind::NotFound.into()) }
    }
}

fn fixed<T>() -> io::Result<T> {
    Err(io::Error::other("the mount is a single file on this host"))
}

impl VolumeFiles for SingleFile {
    fn sync(&self) -> io::Result<i128> {
        self.folder.sync()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.folder.free_bytes()
    }

    fn list(&self) -> io::Result<Vec<(Vec<u8>, Stat)>> {
        let stat = self.folder.read(&self.name, false)?.stat()?;
        Ok(vec![(Vec::new(), FOLDER), (SINGLE_FILE.into(), stat)])
    }

    fn details(&self, path: &[u8], kind: Kind) -> io::Result<Details> {
        if path.is_empty() { Ok(Details::default()) } else { self.folder.details(self.name(path)?, kind) }
    }

    fn read(&self, path: &[u8], from_disk: bool) -> io::Result<Box<dyn FileReader>> {
        self.folder.read(self.name(path)?, from_disk)
    }

    fn clone_file(&self, path: &[u8]) -> io::Result<Box<dyn FileReader>> {
        self.folder.clone_file(self.name(path)?)
    }

    fn check_clones(&self) -> io::Result<()> {
        self.folder.check_clones()
    }

    fn create(&self, _: &[u8], _: &Stat, _: &[u8]) -> io::Result<()> {
        fixed()
    }

    fn link(&self, _: &[u8], _: &[u8]) -> io::Result<()> {
        fixed()
    }

    fn remove(&self, _: &[u8], _: Kind) -> io::Result<()> {
        fixed()
    }

    fn write(&self, path: &[u8]) -> io::Result<Box<dyn FileWriter>> {
        self.folder.write(self.name(path)?)
    }

    fn set_metadata(&self, path: &[u8], stat: &Stat, details: &Details) -> io::Result<()> {
        self.folder.set_metadata(self.name(path)?, stat, details)
    }
}
