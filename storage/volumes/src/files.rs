//! The port to the files of one volume.
//!
//! Paths are bytes, relative to the volume, with `/` between names. The empty path is the volume's
//! own folder. No call follows a symbolic link, so none leaves the volume.

use std::fmt::Debug;
use std::io;
use std::ops::Range;

use bincode::{Decode, Encode};

/// The kind of a file. Sockets are left out: only the process that made one can use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Kind {
    Folder,
    File,
    Symlink,
    Fifo,
    CharDevice,
    BlockDevice,
}

/// What `lstat` says. Times are nanoseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Stat {
    pub kind: Kind,
    /// Permissions, with the bits for setuid, setgid and sticky.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Bytes of a [`Kind::File`], else 0.
    pub size: u64,
    pub mtime_ns: i128,
    pub ctime_ns: i128,
    pub inode: u64,
    /// Whether it has several names. Never for folders.
    pub is_linked: bool,
    /// Major and minor number of a device, else 0.
    pub device: (u32, u32),
}

impl Stat {
    /// An empty file or folder that is on no disk, and only for root.
    pub(crate) const fn private(kind: Kind) -> Self {
        let mode = if matches!(kind, Kind::Folder) { 0o700 } else { 0o600 };
        let (uid, gid, size, mtime_ns, ctime_ns, inode) = (0, 0, 0, 0, 0, 0);
        Self { kind, mode, uid, gid, size, mtime_ns, ctime_ns, inode, is_linked: false, device: (0, 0) }
    }
}

/// A file of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub path: Vec<u8>,
    pub stat: Stat,
    /// Its device, if that is not the one of the volume's own folder. Mounts, Btrfs subvolumes and
    /// ZFS datasets repeat inode numbers. A boot can renumber devices, so no point has them.
    pub nested: Option<u64>,
}

/// Chooses files of a listing.
pub type FileFilter<'a> = &'a (dyn Fn(&Listed) -> bool + Sync);

/// What takes further calls to find out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Details {
    /// Extended attributes, among them ACLs, sorted by name.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// Where a symbolic link points.
    pub target: Vec<u8>,
}

/// Whether an extended attribute belongs to a host or its file system, and so to no point. Each
/// host labels and signs files by its own policy and key. XFS shows root its ACLs a second time.
pub(crate) fn is_of_the_host(attribute: &[u8]) -> bool {
    const PREFIXES: [&[u8]; 4] = [b"security.selinux", b"security.evm", b"trusted.SGI_ACL_", b"btrfs."];
    PREFIXES.iter().any(|prefix| attribute.starts_with(prefix))
}

/// The files of a volume. Others may change them while they are read; then calls fail with
/// `NotFound`. Only a volume that no container uses is written.
pub trait VolumeFiles: Send + Sync + Debug {
    /// Makes all writes durable. Returns the time before that, on the clock that stamps the files.
    fn sync(&self) -> io::Result<i128>;
    /// How many threads should share the calls for many files.
    fn threads(&self) -> usize {
        1
    }
    /// Free bytes of its disk.
    fn free_bytes(&self) -> io::Result<u64>;
    /// The volume's own folder and everything in it, sorted by path.
    fn list(&self) -> io::Result<Vec<(Vec<u8>, Stat)>>;
    /// Whether its own folder has no entry.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.list()?.len() <= 1)
    }
    /// As [`Self::list`], with the file system of each file, and only the files that are wanted.
    /// Those are asked for in any order, and perhaps on several threads.
    fn list_where(&self, is_wanted: FileFilter<'_>) -> io::Result<Vec<Listed>> {
        let all = self.list()?.into_iter().map(|(path, stat)| Listed { path, stat, nested: None });
        Ok(all.filter(is_wanted).collect())
    }
    /// Makes the writes to the nested file system of this file durable.
    fn sync_nested(&self, _path: &[u8], _kind: Kind) -> io::Result<()> {
        Ok(())
    }
    fn details(&self, path: &[u8], kind: Kind) -> io::Result<Details>;
    /// Opens a regular file. `from_disk`: bypass what the kernel has cached.
    fn read(&self, path: &[u8], from_disk: bool) -> io::Result<Box<dyn FileReader>>;
    /// Opens a copy of a regular file that shares its blocks and has no name. Later changes of the
    /// file do not show in it. `Unsupported`: the file system cannot do that.
    fn clone_file(&self, _path: &[u8]) -> io::Result<Box<dyn FileReader>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Proves that [`Self::clone_file`] works, also in an empty volume. No listing shows a trace.
    fn check_clones(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Creates an empty file of the kind in `stat`. `target`: that of a symbolic link.
    fn create(&self, path: &[u8], stat: &Stat, target: &[u8]) -> io::Result<()>;
    /// Gives a file another name.
    fn link(&self, existing: &[u8], path: &[u8]) -> io::Result<()>;
    /// Removes a file or an empty folder.
    fn remove(&self, path: &[u8], kind: Kind) -> io::Result<()>;
    fn write(&self, path: &[u8]) -> io::Result<Box<dyn FileWriter>>;
    /// Sets owner, mode, mtime and exactly these extended attributes.
    fn set_metadata(&self, path: &[u8], stat: &Stat, details: &Details) -> io::Result<()>;
}

/// A regular file that is open for reading.
pub trait FileReader: Send + Sync {
    fn stat(&self) -> io::Result<Stat>;
    /// The first bytes at or after `offset` that are no hole, up to the next hole.
    fn data_from(&self, offset: u64) -> io::Result<Option<Range<u64>>>;
    /// Whether [`Self::data_from`] leaves out holes.
    fn finds_holes(&self) -> bool {
        true
    }
    /// Lets the disk begin to read bytes that will be needed soon.
    fn prefetch(&self, _bytes: Range<u64>) {}
    /// Fills `buffer`; less only at the end of the file. Returns the number of bytes.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
}

impl dyn FileReader {
    /// Fails with `NotFound` if the file is no longer as it was listed.
    pub(crate) fn check_unchanged(&self, listed: &Stat) -> io::Result<()> {
        if self.stat()? == *listed { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    }
}

/// A regular file that is open for writing.
pub trait FileWriter: Send {
    /// Added bytes are a hole.
    fn set_len(&self, len: u64) -> io::Result<()>;
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Lets the disk begin to write these bytes, so that the next sync has less to do.
    fn begin_writeback(&self, _bytes: Range<u64>) {}
}
