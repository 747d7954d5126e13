//! A volume that is a folder of this host.
//!
//! A container controls what is in the folder, and this process is root. So every path is opened
//! name by name without following links, and a file is opened for reading only once it is known to
//! be a regular one: opening a device can have effects.

mod walk;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::LazyLock;

use rustix::fs::{self, AtFlags, FileType, Gid, Mode, OFlags, SeekFrom, Timespec, Uid};
use rustix::io::Errno;

use crate::files::{
    Details, FileFilter, FileReader, FileWriter, Kind, Listed, Stat, VolumeFiles, is_of_the_host,
};

const NS_PER_S: i128 = 1_000_000_000;
/// The kernel's limit for the value of an attribute, and for the list of their names.
const XATTR_BYTES_MAX: usize = 64 << 10;
/// The type of ZFS in statfs(2). Before 2.2.4, it can report fresh data as a hole
/// (openzfs/zfs#15526, #15933).
pub const ZFS: fs::FsWord = 0x2fc1_2fc1;
const THREADS_MAX: usize = 8;
const KINDS: [(Kind, FileType); 6] = [
    (Kind::Folder, FileType::Directory),
    (Kind::File, FileType::RegularFile),
    (Kind::Symlink, FileType::Symlink),
    (Kind::Fifo, FileType::Fifo),
    (Kind::CharDevice, FileType::CharacterDevice),
    (Kind::BlockDevice, FileType::BlockDevice),
];

/// A volume that is read and written through this host's file system.
#[derive(Debug)]
pub struct RealVolume {
    top: OwnedFd,
    /// The type of file system whose holes are not believed.
    pub(crate) false_holes_on: fs::FsWord,
}

/// A file that is read from its first byte to its last.
struct WithoutHoles(File);

/// An error that another process causes by replacing a file counts as `NotFound`.
fn error_of(errno: Errno) -> io::Error {
    match errno {
        Errno::NOTDIR | Errno::LOOP | Errno::STALE => ErrorKind::NotFound.into(),
        other => other.into(),
    }
}

#[allow(clippy::useless_conversion, reason = "the types differ between architectures")]
fn stat_of(stat: &fs::Stat) -> Option<Stat> {
    let (kind, _) = KINDS.into_iter().find(|(_, raw)| *raw == FileType::from_raw_mode(stat.st_mode))?;
    let is_device = matches!(kind, Kind::CharDevice | Kind::BlockDevice);
    Some(Stat {
        kind,
        mode: stat.st_mode & 0o7777,
        uid: stat.st_uid,
        gid: stat.st_gid,
        size: if kind == Kind::File { stat.st_size.unsigned_abs() } else { 0 },
        mtime_ns: i128::from(stat.st_mtime) * NS_PER_S + i128::from(stat.st_mtime_nsec),
        ctime_ns: i128::from(stat.st_ctime) * NS_PER_S + i128::from(stat.st_ctime_nsec),
        inode: stat.st_ino.into(),
        is_linked: kind != Kind::Folder && stat.st_nlink > 1,
        device: if is_device { (fs::major(stat.st_rdev), fs::minor(stat.st_rdev)) } else { (0, 0) },
    })
}

/// A path for calls that take no folder.
fn through_proc(folder: &OwnedFd, name: &[u8]) -> Vec<u8> {
    [format!("/proc/self/fd/{}/", folder.as_raw_fd()).as_bytes(), name].concat()
}

fn xattr_names(path: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    // Not an empty buffer: rustix never returns more than its length.
    let mut list = match fs::llistxattr(path, &mut [0u8; 1][..]) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        _ => vec![0u8; XATTR_BYTES_MAX],
    };
    let len = fs::llistxattr(path, &mut list[..]).map_err(error_of)?;
    let names = list[..len].split(|byte| *byte == 0).filter(|name| !name.is_empty() && !is_of_the_host(name));
    Ok(names.map(<[u8]>::to_vec).collect())
}

fn attribute_error(attribute: &[u8], errno: Errno) -> io::Error {
    let hint = if errno == Errno::PERM { "; see `longshore doctor` for missing capabilities" } else { "" };
    io::Error::new(errno.kind(), format!("{}: {errno}{hint}", attribute.escape_ascii()))
}

impl RealVolume {
    /// # Errors
    /// If this process cannot read the folder.
    pub fn open(folder: &Path) -> io::Result<Self> {
        let top = fs::open(folder, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Self { top, false_holes_on: ZFS })
    }

    fn folder(&self, path: &[u8]) -> io::Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mut names = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty());
        let first = checked(names.next().unwrap_or(b"."))?;
        let mut folder = fs::openat(&self.top, first, flags, Mode::empty()).map_err(error_of)?;
        for name in names {
            folder = fs::openat(&folder, checked(name)?, flags, Mode::empty()).map_err(error_of)?;
        }
        Ok(folder)
    }

    /// The folder of a file, and its name there.
    fn locate<'a>(&self, path: &'a [u8]) -> io::Result<(OwnedFd, &'a [u8])> {
        let start = path.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        let name = if path.is_empty() { b"." } else { checked(&path[start..])? };
        Ok((self.folder(&path[..start])?, name))
    }

    fn regular(&self, path: &[u8], flags: OFlags) -> io::Result<File> {
        let (folder, name) = self.locate(path)?;
        let found =
            fs::openat(folder, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty());
        let found = found.map_err(error_of)?;
        if FileType::from_raw_mode(fs::fstat(&found)?.st_mode) != FileType::RegularFile {
            return Err(ErrorKind::NotFound.into());
        }
        let again = format!("/proc/self/fd/{}", found.as_raw_fd());
        // Without NONBLOCK, a lease of a paused process would block the call.
        Ok(fs::open(again, flags | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?.into())
    }

    fn reader(&self, file: File) -> io::Result<Box<dyn FileReader>> {
        let has_false_holes = fs::fstatfs(&file)?.f_type == self.false_holes_on;
        Ok(if has_false_holes { Box::new(WithoutHoles(file)) } else { Box::new(file) })
    }
}

/// It changes no time of the folder, and vanishes with its descriptor, also in a crash.
fn unnamed_file(folder: &OwnedFd) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::EXCL | OFlags::RDWR | OFlags::CLOEXEC;
    Ok(fs::openat(folder, ".", flags, Mode::RUSR | Mode::WUSR).map_err(clone_error)?.into())
}

fn clone_into(folder: &OwnedFd, original: &File) -> io::Result<File> {
    let clone = unnamed_file(folder)?;
    // Btrfs clones only between files that agree in `chattr +C`, which databases often have.
    if let (Ok(wanted), Ok(flags)) = (fs::ioctl_getflags(original), fs::ioctl_getflags(&clone))
        && (wanted ^ flags).contains(fs::IFlags::NOCOW)
    {
        fs::ioctl_setflags(&clone, flags ^ fs::IFlags::NOCOW)?;
    }
    fs::ioctl_ficlone(&clone, original).map_err(clone_error)?;
    Ok(clone)
}

fn clone_error(errno: Errno) -> io::Error {
    match errno {
        Errno::NOTSUP | Errno::NOTTY | Errno::INVAL | Errno::XDEV => ErrorKind::Unsupported.into(),
        other => other.into(),
    }
}

fn checked(name: &[u8]) -> io::Result<&[u8]> {
    if name == b".." { Err(ErrorKind::InvalidInput.into()) } else { Ok(name) }
}

impl VolumeFiles for RealVolume {
    #[expect(clippy::disallowed_methods, reason = "the kernel stamps files with this clock")]
    fn sync(&self) -> io::Result<i128> {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        fs::syncfs(&self.top)?;
        Ok(now.as_nanos() as i128)
    }

    fn threads(&self) -> usize {
        // The answer takes several reads of files.
        static CORES: LazyLock<usize> =
            LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
        CORES.min(THREADS_MAX)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let space = fs::fstatvfs(&self.top)?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize))
    }

    fn list(&self) -> io::Result<Vec<(Vec<u8>, Stat)>> {
        Ok(self.list_where(&|_| true)?.into_iter().map(|file| (file.path, file.stat)).collect())
    }

    fn sync_nested(&self, path: &[u8], kind: Kind) -> io::Result<()> {
        match kind {
            Kind::Folder => Ok(fs::syncfs(self.folder(path)?)?),
            Kind::File => Ok(fs::syncfs(self.regular(path, OFlags::RDONLY)?)?),
            _ => Ok(()),
        }
    }

    fn list_where(&self, is_wanted: FileFilter<'_>) -> io::Result<Vec<Listed>> {
        walk::list(self, is_wanted)
    }

    fn is_empty(&self) -> io::Result<bool> {
        for entry in fs::Dir::read_from(&self.folder(b"")?)? {
            if !matches!(entry.map_err(error_of)?.file_name().to_bytes(), b"." | b"..") {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn details(&self, path: &[u8], kind: Kind) -> io::Result<Details> {
        let (folder, name) = self.locate(path)?;
        let (full, mut details) = (through_proc(&folder, name), Details::default());
        for attribute in xattr_names(&full)? {
            let mut value = vec![0u8; XATTR_BYTES_MAX];
            match fs::lgetxattr(&full[..], &attribute[..], &mut value[..]) {
                Err(Errno::NODATA) => {}
                len => details.xattrs.push((attribute, value[..len.map_err(error_of)?].to_vec())),
            }
        }
        details.xattrs.sort();
        if kind == Kind::Symlink {
            details.target = match fs::readlinkat(folder, name, Vec::new()) {
                Err(Errno::INVAL) => return Err(ErrorKind::NotFound.into()),
                target => target?.into_bytes(),
            };
        }
        Ok(details)
    }

    fn read(&self, path: &[u8], from_disk: bool) -> io::Result<Box<dyn FileReader>> {
        let file = match self.regular(path, OFlags::RDONLY | OFlags::NOATIME) {
            // NOATIME is for the owner of a file.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                self.regular(path, OFlags::RDONLY)?
            }
            file => file?,
        };
        if from_disk {
            fs::fadvise(&file, 0, None, fs::Advice::DontNeed)?;
        }
        self.reader(file)
    }

    fn clone_file(&self, path: &[u8]) -> io::Result<Box<dyn FileReader>> {
        let (original, (folder, _)) = (self.regular(path, OFlags::RDONLY)?, self.locate(path)?);
        self.reader(clone_into(&folder, &original)?)
    }

    fn check_clones(&self) -> io::Result<()> {
        let original = unnamed_file(&self.top)?;
        original.write_all_at(b"x", 0)?;
        clone_into(&self.top, &original).map(drop)
    }

    fn create(&self, path: &[u8], stat: &Stat, target: &[u8]) -> io::Result<()> {
        let (folder, name) = self.locate(path)?;
        let (_, raw) = KINDS.into_iter().find(|(kind, _)| *kind == stat.kind).expect("all are listed");
        Ok(match stat.kind {
            Kind::Folder => fs::mkdirat(folder, name, Mode::RWXU),
            Kind::Symlink => fs::symlinkat(target, folder, name),
            _ => fs::mknodat(
                folder,
                name,
                raw,
                Mode::RUSR | Mode::WUSR,
                fs::makedev(stat.device.0, stat.device.1),
            ),
        }?)
    }

    fn link(&self, existing: &[u8], path: &[u8]) -> io::Result<()> {
        let ((from, old), (to, new)) = (self.locate(existing)?, self.locate(path)?);
        Ok(fs::linkat(from, old, to, new, AtFlags::empty())?)
    }

    fn remove(&self, path: &[u8], kind: Kind) -> io::Result<()> {
        let (folder, name) = self.locate(path)?;
        Ok(fs::unlinkat(
            folder,
            name,
            if kind == Kind::Folder { AtFlags::REMOVEDIR } else { AtFlags::empty() },
        )?)
    }

    fn write(&self, path: &[u8]) -> io::Result<Box<dyn FileWriter>> {
        Ok(Box::new(self.regular(path, OFlags::WRONLY)?))
    }

    fn set_metadata(&self, path: &[u8], stat: &Stat, details: &Details) -> io::Result<()> {
        let (folder, name) = self.locate(path)?;
        // First, because it clears setuid and capabilities.
        let (uid, gid) = (Uid::from_raw(stat.uid), Gid::from_raw(stat.gid));
        fs::chownat(&folder, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
        let full = through_proc(&folder, name);
        for inherited in xattr_names(&full)? {
            fs::lremovexattr(&full[..], &inherited[..])?;
        }
        for (attribute, value) in &details.xattrs {
            fs::lsetxattr(&full[..], &attribute[..], value, fs::XattrFlags::empty())
                .map_err(|errno| attribute_error(attribute, errno))?;
        }
        if stat.kind != Kind::Symlink {
            fs::chmodat(&folder, name, Mode::from_raw_mode(stat.mode), AtFlags::empty())?;
        }
        let (seconds, ns) = (stat.mtime_ns.div_euclid(NS_PER_S), stat.mtime_ns.rem_euclid(NS_PER_S));
        let time = Timespec { tv_sec: seconds as _, tv_nsec: ns as _ };
        let times = fs::Timestamps { last_access: time, last_modification: time };
        Ok(fs::utimensat(&folder, name, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

/// Advice only saves time, so its failure does not matter.
fn advise(file: &File, bytes: Range<u64>, advice: fs::Advice) {
    if let Some(len) = NonZeroU64::new(bytes.end - bytes.start) {
        let _ = fs::fadvise(file, bytes.start, Some(len), advice);
    }
}

impl FileReader for File {
    fn stat(&self) -> io::Result<Stat> {
        Ok(stat_of(&fs::fstat(self)?).ok_or(ErrorKind::NotFound)?)
    }

    fn data_from(&self, offset: u64) -> io::Result<Option<Range<u64>>> {
        let start = fs::seek(self, SeekFrom::Data(offset));
        match start.and_then(|start| Ok(start..fs::seek(self, SeekFrom::Hole(start))?)) {
            Err(Errno::NXIO) => Ok(None),
            data => Ok(Some(data?)),
        }
    }

    fn prefetch(&self, bytes: Range<u64>) {
        advise(self, bytes, fs::Advice::WillNeed);
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match FileExt::read_at(self, &mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }
}

impl FileReader for WithoutHoles {
    fn stat(&self) -> io::Result<Stat> {
        self.0.stat()
    }

    fn data_from(&self, offset: u64) -> io::Result<Option<Range<u64>>> {
        Ok(Some(offset..self.stat()?.size).filter(|data| !data.is_empty()))
    }

    fn finds_holes(&self) -> bool {
        false
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        FileReader::read_at(&self.0, buffer, offset)
    }
}

impl FileWriter for File {
    fn set_len(&self, len: u64) -> io::Result<()> {
        File::set_len(self, len)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn begin_writeback(&self, bytes: Range<u64>) {
        // Linux starts to write the dirty pages of the range, and does not wait for them.
        advise(self, bytes, fs::Advice::DontNeed);
    }
}
