//! The files of a copy on the host's disk.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use longshore_mirror::{
    AlignedBuffer, BLOCK_BYTES, CopyId, Disk, DiskFile, Doubt, Record, Replica, Tuning, WRITE_BYTES_MAX,
};
use rustix::fs::{CWD, FallocateFlags, OFlags, RenameFlags};
use rustix::io::Errno;

use crate::error::{Context, Error, Result};
use crate::folder::{HEADER, IMAGE};
use crate::space::GROUP_BYTES;

/// An image leaves this much of its host's disk to the node's log and to the engine.
pub(crate) const HOST_FREE_BYTES_MIN: u64 = 256 << 20;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// Reads and writes past the page cache. Under memory pressure, a buffered write would wait for the
/// writeback of the very file system that it serves.
#[derive(Debug)]
pub(crate) struct Files {
    folder: PathBuf,
    image: File,
    header: File,
    /// For data at an address that direct I/O refuses.
    bounce: AlignedBuffer,
}

/// Creates the folder of a new copy. After an interruption, the folder does not exist. The
/// size is rounded up to whole block groups of ext4.
///
/// # Errors
/// If the folder exists, or the disk has no room.
pub fn create(folder: &Path, copy: CopyId, record: Record, size: u64) -> Result<()> {
    let size = size.next_multiple_of(GROUP_BYTES);
    let shown = folder.display();
    if folder.symlink_metadata().is_ok() {
        return Err(Error::new(format!("cannot create the copy {shown}: it exists, and may have data")));
    }
    let draft = folder.with_added_extension("new");
    let _ = fs::remove_dir_all(&draft);

    let created = fill(&draft, copy, record, size).and_then(|()| {
        rustix::fs::renameat_with(CWD, &draft, CWD, folder, RenameFlags::NOREPLACE)?;
        File::open(folder.join(".."))?.sync_all()
    });
    if created.is_err() {
        let _ = fs::remove_dir_all(&draft);
    }
    created.cannot(format_args!("create the copy {shown}"))
}

fn fill(folder: &Path, copy: CopyId, record: Record, size: u64) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(folder)?;
    for name in [IMAGE, HEADER] {
        File::options().write(true).create_new(true).mode(0o600).open(folder.join(name))?;
    }
    let files = Box::new(Files::open(folder)?);
    Replica::create(files, copy, record, size, Tuning::DEFAULT).map_err(io::Error::other)?;
    File::open(folder)?.sync_all()
}

fn open_direct(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).custom_flags(OFlags::DIRECT.bits().cast_signed());
    options.open(path).map_err(|error| {
        let why = match Errno::from_io_error(&error) {
            Some(Errno::INVAL) => "its file system has no direct I/O; use ext4 or XFS".to_owned(),
            Some(Errno::NOENT) => "the file is missing; the other copy or a backup has the data".to_owned(),
            _ => error.to_string(),
        };
        io::Error::new(error.kind(), format!("{}: {why}", path.display()))
    })
}

fn is_aligned(bytes: &[u8]) -> bool {
    bytes.as_ptr().addr().is_multiple_of(BLOCK_BYTES)
}

impl Files {
    /// Waits until an earlier server has ended.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        let folder = folder.canonicalize()?;
        let header = open_direct(&folder.join(HEADER))?;
        header.lock()?;
        let image = open_direct(&folder.join(IMAGE))?;
        Ok(Self { folder, image, header, bounce: AlignedBuffer::new(WRITE_BYTES_MAX) })
    }

    fn file(&self, file: DiskFile) -> &File {
        match file {
            DiskFile::Image => &self.image,
            DiskFile::Header => &self.header,
        }
    }

    /// Whether the name still leads to the open file.
    fn is_in_place(&self, file: &File, name: &str) -> bool {
        let identity = |found: fs::Metadata| (found.dev(), found.ino());
        let named = fs::metadata(self.folder.join(name)).map(identity);
        matches!((named, file.metadata().map(identity)), (Ok(named), Ok(open)) if named == open)
    }

    /// Whether a loop device can write to the image, as after `mount -o loop`. The home's own loop
    /// device is on the FUSE file.
    fn is_attached(&self) -> bool {
        let image = self.folder.join(IMAGE);
        fs::read_dir("/sys/block").into_iter().flatten().flatten().any(|device| {
            let read = |name: &str| fs::read(device.path().join(name)).unwrap_or_default();
            device.file_name().as_bytes().starts_with(b"loop")
                && read("loop/backing_file").trim_ascii_end() == image.as_os_str().as_bytes()
                && read("ro").starts_with(b"0")
        })
    }
}

impl Disk for Files {
    fn read(&mut self, file: DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        if is_aligned(buffer) {
            return self.file(file).read_exact_at(buffer, offset);
        }
        let file = if file == DiskFile::Image { &self.image } else { &self.header };
        let bounce = &mut self.bounce[..buffer.len()];
        file.read_exact_at(bounce, offset)?;
        buffer.copy_from_slice(bounce);
        Ok(())
    }

    fn write(&mut self, file: DiskFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if is_aligned(bytes) {
            return self.file(file).write_all_at(bytes, offset);
        }
        self.bounce[..bytes.len()].copy_from_slice(bytes);
        self.file(file).write_all_at(&self.bounce[..bytes.len()], offset)
    }

    fn sync(&mut self, file: DiskFile) -> io::Result<()> {
        self.file(file).sync_data()
    }

    fn reserve(&mut self, file: DiskFile, length: u64) -> io::Result<()> {
        let file = self.file(file);
        let before = file.metadata()?;
        let needed = length.saturating_sub(before.blocks() * STAT_BLOCK_BYTES);
        let disk = rustix::fs::fstatvfs(file)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if needed > 0 && needed + HOST_FREE_BYTES_MIN > free {
            let mib = |bytes: u64| bytes.div_ceil(1 << 20);
            let text = format!(
                "it needs {} MiB more, and the disk has {} MiB free, of which {} MiB must stay; free some space",
                mib(needed),
                mib(free),
                mib(HOST_FREE_BYTES_MIN)
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }

        let reserved = rustix::fs::fallocate(file, FallocateFlags::empty(), 0, length);
        if reserved.is_err() {
            // A failed call keeps what it has got.
            let _ = file.set_len(before.len());
        }
        Ok(reserved?)
    }

    fn inspect(&mut self) -> Option<Doubt> {
        if !self.is_in_place(&self.image, IMAGE) || !self.is_in_place(&self.header, HEADER) {
            return Some(Doubt::Deleted);
        }
        self.is_attached().then_some(Doubt::InUse)
    }
}
