//! The loop device on the FUSE file, and the ext4 file system on that device. All calls may wait
//! for the server.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use longshore_mirror::BLOCK_BYTES;
use rustix::fs::{CWD, Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, MoveMountFlags, UnmountFlags};

use crate::error::{Context, Error, Result};
use crate::folder::{MOUNT_POINT, VIEW_MOUNT_POINT};
use crate::fuse::VIEW_FLAG;
use crate::kernel;
use crate::space::Usage;

/// The list is fixed, so that the oldest host can mount what the newest one has made.
const FEATURES: &str = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,\
                        sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum";
/// A new image is all zeros, so nothing needs to be wiped, and the mirror gets only what is used.
const FORMAT_OPTIONS: &str = "nodiscard,lazy_itable_init=1,lazy_journal_init=1";
/// A service may have a short `PATH`.
pub(crate) const PROGRAM_FOLDERS: &str = "/usr/sbin:/sbin:/usr/bin:/bin";
/// Another program can take a free loop device first.
const LOOP_ATTEMPTS: usize = 64;
/// Where the superblock has the two halves of its count of blocks.
const BLOCK_COUNT_OFFSETS: [u64; 2] = [1024 + 0x4, 1024 + 0x150];
const STATE_OFFSET: u64 = 1024 + 0x3A;
const STATE_HAS_ERRORS: u8 = 2;
/// A shell's exit code for a missing program.
const EXIT_NOT_FOUND: i32 = 127;

/// A loop device with the image as the server shows it.
#[derive(Debug)]
pub(crate) struct LoopDevice {
    name: String,
    device: File,
    backing: File,
}

/// Puts a free loop device on `backing`, and opens it for reading.
///
/// The kernel syncs `backing` first, which can wait for a silent mirror. It calls the device free
/// all that time. So the setup is exclusive, and other images skip the device.
fn take_loop_device(name: &str, backing: &File) -> io::Result<File> {
    let path = Path::new("/dev").join(name);
    let exclusive = OFlags::EXCL.bits().cast_signed();
    let device = File::options().read(true).write(true).custom_flags(exclusive).open(&path)?;
    kernel::configure_loop_device(&device, backing)?;
    // A kernel can be set to mount no device that is open for writing.
    File::open(&path)
}

impl LoopDevice {
    pub(crate) fn attach(fuse_file: &Path) -> Result<Self> {
        Self::attach_with(fuse_file, OFlags::DIRECT)
    }

    /// A device with the server's present view, in place of the image.
    pub(crate) fn attach_view(fuse_file: &Path) -> Result<Self> {
        Self::attach_with(fuse_file, OFlags::DIRECT | VIEW_FLAG)
    }

    fn attach_with(fuse_file: &Path, flags: OFlags) -> Result<Self> {
        let mut options = File::options();
        options.read(true).write(true);
        let control = options
            .open("/dev/loop-control")
            .cannot("open /dev/loop-control")
            .map_err(|error| error.hint("mirrored volumes need loop devices: run `modprobe loop`"))?;
        let flags = flags.bits().cast_signed();
        let backing = options.clone().custom_flags(flags).open(fuse_file).cannot("open the FUSE file")?;
        // The loop device takes the size that the kernel has cached, which is 0 before a `stat`.
        backing.metadata().cannot("read the size of the image")?;

        let first_free = kernel::free_loop_device(&control).cannot("find a loop device")?;
        let is_unused = |number: &i32| !Path::new(&format!("/sys/block/loop{number}/loop")).exists();
        for number in (first_free..).filter(is_unused).take(LOOP_ATTEMPTS) {
            let name = format!("loop{number}");
            kernel::add_loop_device(&control, number).cannot("add a loop device")?;
            match take_loop_device(&name, &backing) {
                // `NXIO`: the last user of the device is releasing it.
                Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::BUSY | Errno::NXIO)) => {}
                taken => {
                    let device = taken.cannot(format_args!("set up /dev/{name}, which needs Linux 5.8"))?;
                    return Ok(Self { name, device, backing });
                }
            }
        }
        Err(Error::new("cannot set up a loop device: other programs take each free one"))
    }

    fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }

    pub(crate) fn flush(&self) -> Result<()> {
        self.device.sync_all().cannot("flush the loop device")
    }

    /// The size of the image, which the device gets with [`Self::resize`].
    pub(crate) fn image_size(&self) -> Result<u64> {
        Ok(self.backing.metadata().cannot("read the size of the image")?.len())
    }

    pub(crate) fn resize(&self) -> Result<()> {
        let size = self.image_size()?;
        if (&self.device).seek(SeekFrom::End(0)).is_ok_and(|present| present == size) {
            return Ok(());
        }
        // The kernel does not cache the answer to a `stat` if a write has ended meanwhile.
        self.backing.set_len(size).cannot("pass the size of the image to the kernel")?;
        kernel::resize_loop_device(&self.device).cannot("resize the loop device")
    }

    pub(crate) fn format(&self) -> Result<()> {
        let shape = ["-b", "4096", "-I", "256", "-i", "8192", "-m", "0", "-J", "size=64"];
        self.run("mkfs.ext4", &[&["-q", "-F", "-O", FEATURES, "-E", FORMAT_OPTIONS], &shape[..]].concat())
    }

    /// Grows a file system that is not mounted, and whose journal is empty.
    pub(crate) fn grow_unmounted(&self) -> Result<()> {
        self.run("resize2fs", &["-f"])
    }

    fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        // A stop sends its signal to all processes, and must not interrupt these programs.
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", "trap '' TERM INT HUP; exec \"$@\"", "sh", program])
            .args(arguments)
            .arg(self.path());
        let ended = command.env("PATH", PROGRAM_FOLDERS).stdin(Stdio::null()).output();
        let output = ended.cannot(format_args!("run {program}"))?;

        if output.status.code() == Some(EXIT_NOT_FOUND) {
            return Err(Error::new(format!("{program} is missing")).hint("install the package e2fsprogs"));
        }
        if !output.status.success() {
            let why = String::from_utf8_lossy(&output.stderr);
            return Err(Error::new(format!("{program} has failed: {:.1000}", why.trim())));
        }
        self.flush()
    }

    /// Mounts the file system at no path, so that no other process can get hold of it.
    pub(crate) fn mount(&self) -> Result<Ext4> {
        self.mount_with("rw")
    }

    /// This still replays the journal.
    pub(crate) fn mount_read_only(&self) -> Result<Ext4> {
        self.mount_with("ro")
    }

    fn mount_with(&self, access: &str) -> Result<Ext4> {
        let mounted = self.mount_detached(access).cannot("mount the image");
        let mount = mounted
            .map_err(|error| error.hint("nothing was formatted or repaired; `dmesg` may have the cause"))?;
        let root = rustix::fs::openat(&mount, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
        Ok(Ext4 { root: root.cannot("open the file system")?.into(), mount })
    }

    fn mount_detached(&self, access: &str) -> io::Result<OwnedFd> {
        let context = rustix::mount::fsopen("ext4", FsOpenFlags::FSOPEN_CLOEXEC)?;
        rustix::mount::fsconfig_set_string(&context, "source", self.path())?;
        rustix::mount::fsconfig_set_string(&context, "errors", "remount-ro")?;
        rustix::mount::fsconfig_set_flag(&context, "noinit_itable")?;
        rustix::mount::fsconfig_set_flag(&context, access)?;
        rustix::mount::fsconfig_create(&context)?;
        Ok(rustix::mount::fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?)
    }

    /// The size of the file system, which can be less than that of the device.
    fn file_system_size(&self) -> io::Result<u64> {
        let mut blocks = [0; 8];
        for (half, offset) in blocks.chunks_mut(4).zip(BLOCK_COUNT_OFFSETS) {
            self.device.read_exact_at(half, offset)?;
        }
        Ok(u64::from_le_bytes(blocks) * BLOCK_BYTES as u64)
    }

    /// Whether the superblock asks for `e2fsck`, as after an error or an interrupted `resize2fs`.
    pub(crate) fn needs_repair(&self) -> bool {
        let mut state = [0];
        self.device.read_exact_at(&mut state, STATE_OFFSET).is_err() || state[0] & STATE_HAS_ERRORS != 0
    }

    /// How many errors the mounted file system has had in its life.
    pub(crate) fn error_count(&self) -> u64 {
        let text = fs::read_to_string(format!("/sys/fs/ext4/{}/errors_count", self.name)).unwrap_or_default();
        text.trim().parse().unwrap_or(0)
    }
}

/// A mounted file system. Unless it is attached, dropping this unmounts it.
#[derive(Debug)]
pub(crate) struct Ext4 {
    root: File,
    mount: OwnedFd,
}

impl Ext4 {
    pub(crate) fn sync(&self) -> Result<()> {
        rustix::fs::syncfs(&self.root).cannot("sync the file system")
    }

    pub(crate) fn usage(&self, device: &LoopDevice) -> Result<Usage> {
        let found = rustix::fs::fstatvfs(&self.root).cannot("read the free space")?;
        Ok(Usage {
            size: device.file_system_size().cannot("read the superblock")?,
            free_bytes: found.f_bavail * found.f_frsize,
            inodes: found.f_files,
            free_inodes: found.f_ffree,
        })
    }

    pub(crate) fn grow(&self, size: u64) -> io::Result<()> {
        kernel::resize_ext4(&self.root, size / BLOCK_BYTES as u64)
    }

    /// Lets other processes see the file system.
    pub(crate) fn attach(&self, mount_point: &Path) -> Result<()> {
        let action = format!("mount the image at {}", mount_point.display());
        fs::create_dir_all(mount_point).cannot(&action)?;
        let from_descriptor = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
        rustix::mount::move_mount(&self.mount, "", CWD, mount_point, from_descriptor).cannot(action)
    }
}

/// Takes a file system from its mount point without waiting for it. It ends with its last user.
pub(crate) fn detach(mount_point: &Path) {
    while rustix::mount::unmount(mount_point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).is_ok() {}
    // This also drops the copies of the mount that private mount namespaces have got by accident.
    let _ = fs::remove_dir(mount_point);
}

/// The same for all file systems of the copy in `folder`.
pub(crate) fn detach_all(folder: &Path) {
    for mount_point in [VIEW_MOUNT_POINT, MOUNT_POINT] {
        detach(&folder.join(mount_point));
    }
}
