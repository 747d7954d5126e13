//! The calls to the kernel that need `unsafe`: shared memory, and five ioctls.

#![expect(unsafe_code, reason = "no safe interface maps a file, or configures a loop device")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::ptr;
use std::sync::atomic::AtomicU64;

use linux_raw_sys::ioctl::EXT4_IOC_RESIZE_FS;
use linux_raw_sys::loop_device::{
    LO_FLAGS_AUTOCLEAR, LO_FLAGS_DIRECT_IO, LOOP_CONFIGURE, LOOP_CTL_ADD, LOOP_CTL_GET_FREE,
    LOOP_SET_CAPACITY, loop_config, loop_info64,
};
use longshore_mirror::BLOCK_BYTES;
use rustix::ffi::c_void;
use rustix::ioctl::{IntegerSetter, Ioctl, IoctlOutput, NoArg, Opcode, Setter};
use rustix::mm::{MapFlags, ProtFlags};

/// A file in memory, mapped until the process ends: first bytes, then words.
#[derive(Debug)]
pub(crate) struct Mapping {
    pub(crate) bytes: &'static mut [u8],
    pub(crate) words: &'static [AtomicU64],
}

/// Extends a file of `memfd_create`, and maps it. The file is locked and stays open, so no other
/// mapping by this function exists until the process has ended.
pub(crate) fn map(file: File, byte_count: usize, word_count: usize) -> io::Result<Mapping> {
    assert!(byte_count.is_multiple_of(size_of::<AtomicU64>()));
    let length = byte_count + word_count * size_of::<AtomicU64>();
    file.lock()?;
    if file.metadata()?.len() < length as u64 {
        file.set_len(length as u64)?;
    }

    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the kernel chooses the address, so the mapping replaces nothing.
    let start = unsafe { rustix::mm::mmap(ptr::null_mut(), length, access, MapFlags::SHARED, &file, 0)? };
    std::mem::forget(file);
    // SAFETY: the mapping has `length` bytes, begins at a page, and is never unmapped. The slices
    // do not overlap, all bit patterns are valid in them, and the lock keeps other users away.
    unsafe {
        let bytes = std::slice::from_raw_parts_mut(start.cast::<u8>(), byte_count);
        let words = std::slice::from_raw_parts(start.byte_add(byte_count).cast::<AtomicU64>(), word_count);
        Ok(Mapping { bytes, words })
    }
}

/// `LOOP_CTL_GET_FREE` has no argument, and returns the number of a device.
struct FreeLoopDevice;

// SAFETY: the ioctl reads and writes no memory.
unsafe impl Ioctl for FreeLoopDevice {
    type Output = IoctlOutput;

    const IS_MUTATING: bool = false;

    fn opcode(&self) -> Opcode {
        LOOP_CTL_GET_FREE as Opcode
    }

    fn as_ptr(&mut self) -> *mut c_void {
        ptr::null_mut()
    }

    unsafe fn output_from_ptr(number: IoctlOutput, _: *mut c_void) -> rustix::io::Result<IoctlOutput> {
        Ok(number)
    }
}

/// The number of a loop device that is free at present. `control` is `/dev/loop-control`.
pub(crate) fn free_loop_device(control: &File) -> io::Result<i32> {
    // SAFETY: see `FreeLoopDevice`.
    Ok(unsafe { rustix::ioctl::ioctl(control, FreeLoopDevice)? })
}

/// Creates the loop device with this number, unless it exists.
pub(crate) fn add_loop_device(control: &File, number: i32) -> io::Result<()> {
    let number = number.cast_unsigned() as usize;
    // SAFETY: `LOOP_CTL_ADD` takes an integer, and reads no memory.
    let added = unsafe {
        rustix::ioctl::ioctl(control, IntegerSetter::<{ LOOP_CTL_ADD as Opcode }>::new_usize(number))
    };
    match added {
        Ok(()) | Err(rustix::io::Errno::EXIST) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Puts a loop device on a file, with direct I/O and blocks of 4 KiB. The device lets go of the
/// file when its last user has closed or unmounted it.
pub(crate) fn configure_loop_device(device: &File, backing: &File) -> io::Result<()> {
    let config = loop_config {
        fd: backing.as_raw_fd().cast_unsigned(),
        block_size: BLOCK_BYTES as u32,
        info: loop_info64 {
            lo_flags: LO_FLAGS_AUTOCLEAR as u32 | LO_FLAGS_DIRECT_IO as u32,
            // SAFETY: the structure has only integers.
            ..unsafe { std::mem::zeroed() }
        },
        __reserved: [0; 8],
    };
    // SAFETY: `LOOP_CONFIGURE` reads a `loop_config`.
    unsafe { rustix::ioctl::ioctl(device, Setter::<{ LOOP_CONFIGURE as Opcode }, _>::new(config)) }
        .map_err(io::Error::from)
}

/// Gives a loop device the size that the kernel has cached for its file.
pub(crate) fn resize_loop_device(device: &File) -> io::Result<()> {
    // SAFETY: `LOOP_SET_CAPACITY` has no argument.
    unsafe { rustix::ioctl::ioctl(device, NoArg::<{ LOOP_SET_CAPACITY as Opcode }>::new()) }
        .map_err(io::Error::from)
}

/// Grows a mounted ext4 to this many blocks. Needs `CAP_SYS_RESOURCE`.
pub(crate) fn resize_ext4(root: &File, blocks: u64) -> io::Result<()> {
    // SAFETY: `EXT4_IOC_RESIZE_FS` reads a `u64`.
    unsafe { rustix::ioctl::ioctl(root, Setter::<{ EXT4_IOC_RESIZE_FS as Opcode }, u64>::new(blocks)) }
        .map_err(io::Error::from)
}
