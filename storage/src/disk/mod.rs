//! The disk port: all operations that storage needs of a file system.
//!
//! Nothing is durable before its sync. This includes names: a file that was created, renamed or
//! removed stays so after a crash only if [`Disk::sync_dir`] of its folder returned. Paths are
//! relative to the disk's root and use `/`.

#[cfg(any(test, feature = "testing"))]
pub mod conformance;
#[cfg(any(test, feature = "testing"))]
mod memory;
mod path;
mod real;

use std::fmt::Debug;
use std::io;
use std::sync::Arc;

#[cfg(any(test, feature = "testing"))]
pub use memory::{DiskCall, DiskHook, MemDisk, RandomSource, SECTOR_BYTES, SeededRng};
pub use path::MAX_PATH_BYTES;
pub use real::RealDisk;

/// A folder tree on a durable medium. Calls block: make them on the committer's thread or a
/// blocking pool.
pub trait Disk: Send + Sync + Debug + 'static {
    /// Opens a file for reading and writing. `create` creates it if it is missing. Existing
    /// contents stay.
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file and replaces the target if it exists. Durable after `sync_dir` of both
    /// folders.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Durable after `sync_dir`.
    fn remove(&self, path: &str) -> io::Result<()>;
    /// The names (not paths) of the files and folders in a folder, sorted. `NotFound` if the folder
    /// is missing.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    /// Creates a folder and its parents. Not an error if it exists.
    fn create_dir(&self, dir: &str) -> io::Result<()>;
    /// Makes the entries of a folder durable.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// The size of the medium and its free space.
    fn space(&self) -> io::Result<DiskSpace>;
}

/// Size and free space of a medium.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    pub bytes: u64,
    /// Free space for the user who runs this process.
    pub free_bytes: u64,
}

/// Most zeros to write in one call.
const ZEROS_BYTES: u64 = 256 << 10;

/// An open file with positioned reads and writes, like `pread` and `pwrite`.
pub trait DiskFile: Send + Sync + Debug {
    /// Reads up to `buf.len()` bytes at `offset`; fewer only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `data` at `offset`. Extends the file if needed.
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()>;
    /// Writes `len` zeros at `offset`, so that these bytes are allocated. Extends the file if
    /// needed.
    fn write_zeros(&self, offset: u64, len: u64) -> io::Result<()> {
        // In pieces: the allocator would not return a buffer as large as a segment to the system.
        let zeros = vec![0; len.min(ZEROS_BYTES) as usize];
        let mut done = 0;
        while done < len {
            let piece = (len - done).min(ZEROS_BYTES);
            self.write_at(&zeros[..piece as usize], offset + done)?;
            done += piece;
        }
        Ok(())
    }
    /// Sets the length in bytes. Fills added bytes with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Makes contents and length durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// Hints that the synced contents will not be read soon, so they need not stay in memory.
    fn uncache(&self) {}
}

/// Creates a folder and its parents, and makes their names durable.
pub(crate) fn make_dir(disk: &dyn Disk, dir: &str) -> io::Result<()> {
    disk.create_dir(dir)?;
    disk.sync_dir("")?;
    dir.match_indices('/').try_for_each(|(slash, _)| disk.sync_dir(&dir[..slash]))
}
