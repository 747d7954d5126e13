//! The parts of FUSE's protocol 7.31 that one file needs. The names are those of `linux/fuse.h`.

use zerocopy::{FromBytes, Immutable, IntoBytes};

pub(super) const MAJOR: u32 = 7;
pub(super) const MINOR: u32 = 31;

pub(super) const FORGET: u32 = 2;
pub(super) const GETATTR: u32 = 3;
pub(super) const SETATTR: u32 = 4;
pub(super) const OPEN: u32 = 14;
pub(super) const READ: u32 = 15;
pub(super) const WRITE: u32 = 16;
pub(super) const STATFS: u32 = 17;
pub(super) const RELEASE: u32 = 18;
pub(super) const FSYNC: u32 = 20;
pub(super) const FLUSH: u32 = 25;
pub(super) const INIT: u32 = 26;
pub(super) const INTERRUPT: u32 = 36;
pub(super) const DESTROY: u32 = 38;
pub(super) const BATCH_FORGET: u32 = 42;

pub(super) const BIG_WRITES: u32 = 1 << 5;
pub(super) const ASYNC_DIO: u32 = 1 << 15;
pub(super) const MAX_PAGES: u32 = 1 << 22;
pub(super) const FOPEN_DIRECT_IO: u32 = 1;

/// `fuse_in_header`, and the fields with which both `fuse_read_in` and `fuse_write_in` begin.
#[derive(Debug, Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct Head {
    pub(super) len: u32,
    pub(super) opcode: u32,
    pub(super) unique: u64,
    _caller: [u64; 3],
    /// `fuse_fsync_in` begins with it too, and `fuse_open_in` has its flags here.
    pub(super) handle: u64,
    pub(super) offset: u64,
    pub(super) size: u32,
    _flags: [u32; 5],
}

impl Head {
    pub(super) fn open_flags(&self) -> u32 {
        let [first, second, third, fourth, ..] = self.handle.to_ne_bytes();
        u32::from_ne_bytes([first, second, third, fourth])
    }
}

#[derive(Debug, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct OutHeader {
    pub(super) len: u32,
    pub(super) error: i32,
    pub(super) unique: u64,
}

#[derive(Debug, Default, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct InitOut {
    pub(super) major: u32,
    pub(super) minor: u32,
    pub(super) max_readahead: u32,
    pub(super) flags: u32,
    pub(super) max_background: u16,
    pub(super) congestion_threshold: u16,
    pub(super) max_write: u32,
    pub(super) time_gran: u32,
    pub(super) max_pages: u16,
    pub(super) map_alignment: u16,
    pub(super) unused: [u32; 8],
}

/// `fuse_attr_out` with its `fuse_attr`.
#[derive(Debug, Default, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct AttrOut {
    pub(super) valid: [u64; 2],
    pub(super) ino: u64,
    pub(super) size: u64,
    pub(super) blocks: u64,
    pub(super) times: [u32; 9],
    pub(super) mode: u32,
    pub(super) nlink: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) rdev: u32,
    pub(super) blksize: u32,
    pub(super) flags: u32,
}

#[derive(Debug, Default, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct OpenOut {
    pub(super) fh: u64,
    pub(super) open_flags: u32,
    pub(super) padding: u32,
}

#[derive(Debug, Default, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct WriteOut {
    pub(super) size: u32,
    pub(super) padding: u32,
}

#[derive(Debug, Default, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct StatfsOut {
    pub(super) counts: [u64; 5],
    pub(super) bsize: u32,
    pub(super) namelen: u32,
    pub(super) frsize: u32,
    pub(super) spare: [u32; 7],
}

const _: () = {
    assert!(size_of::<Head>() == crate::shared::HEAD_BYTES);
    assert!(size_of::<InitOut>() == 64);
    assert!(size_of::<AttrOut>() == 104);
    assert!(size_of::<StatfsOut>() == 80);
};
