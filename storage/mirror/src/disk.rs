//! The port to the two files of a copy.

use std::io;

use crate::doubt::Doubt;

/// All offsets and lengths are multiples of this.
pub const BLOCK_BYTES: usize = 4096;

/// A file of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFile {
    /// The file system's blocks, and after them one block with a stamp.
    Image,
    /// Two blocks, each with the copy's header.
    Header,
}

/// The files of a copy. All calls block.
///
/// A power cut may keep any of the writes since a file's last sync. The sync of one file says
/// nothing about the other.
pub trait Disk {
    fn read(&mut self, file: DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    fn write(&mut self, file: DiskFile, offset: u64, bytes: &[u8]) -> io::Result<()>;
    fn sync(&mut self, file: DiskFile) -> io::Result<()>;
    /// Extends a file with zeros to at least this length, and reserves the space for all of it.
    fn reserve(&mut self, file: DiskFile, length: u64) -> io::Result<()>;
    /// What only the host can tell: [`Doubt::Deleted`], or [`Doubt::InUse`].
    fn inspect(&mut self) -> Option<Doubt>;
}
