//! A FUSE file system whose root is one file: the image, as the replica shows it. A process that
//! opens it with [`VIEW_FLAG`] gets the present view instead, and the view's id is its handle.

mod abi;
mod blocks;

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use longshore_mirror::{BLOCK_BYTES, FlushTicket, Replica, WRITE_BYTES_MAX};
use rustix::fs::OFlags;
use rustix::io::Errno;
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags};
use zerocopy::{FromBytes, IntoBytes};

use self::abi::Head;
use crate::error::{Context, Result};
use crate::shared::{HEAD_BYTES, Journal};
use crate::view::View;

/// A regular file for its owner alone.
const MODE: u32 = 0o100_600;
/// Requests that the kernel may queue, so that the server finds the next one without a wake-up.
const QUEUED_MAX: u16 = 64;
/// The kernel passes it on, and it has no other effect on this file.
pub(crate) const VIEW_FLAG: OFlags = OFlags::NOATIME;
const IMAGE_HANDLE: u64 = 0;

pub(crate) const NEEDS_FUSE: &str =
    "mirrored volumes need root and FUSE: run `modprobe fuse`, or give this container the device";

/// Opens a connection that is not mounted yet. It does not block.
pub(crate) fn open_device() -> Result<File> {
    let opened = File::options().read(true).write(true).open("/dev/fuse").cannot("open /dev/fuse");
    let device = opened.map_err(|error| error.hint(NEEDS_FUSE))?;
    rustix::io::ioctl_fionbio(&device, true).cannot("set up /dev/fuse")?;
    Ok(device)
}

/// Mounts the connection at no path, and returns the mount. The call sends no request that it
/// waits for. The connection ends when nothing uses the mount any more, in any namespace.
pub(crate) fn mount(device: &File) -> io::Result<OwnedFd> {
    let context = rustix::mount::fsopen("fuse", FsOpenFlags::FSOPEN_CLOEXEC)?;
    let options = [
        ("source", "longshore-mirror".to_owned()),
        ("fd", device.as_raw_fd().to_string()),
        ("rootmode", format!("{MODE:o}")),
        ("user_id", rustix::process::geteuid().as_raw().to_string()),
        ("group_id", rustix::process::getegid().as_raw().to_string()),
    ];
    for (key, value) in options {
        rustix::mount::fsconfig_set_string(&context, key, value)?;
    }
    // The kernel's own threads issue the loop device's requests.
    rustix::mount::fsconfig_set_flag(&context, "allow_other")?;
    rustix::mount::fsconfig_create(&context)?;
    Ok(rustix::mount::fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?)
}

/// The life of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Connection {
    NotMounted,
    Open,
    Ended,
}

/// A flush that waits for the disks. `ticket` is `None` if the replica has refused it.
#[derive(Debug, Clone, Copy)]
struct WaitingFlush {
    unique: u64,
    ticket: Option<FlushTicket>,
}

/// A request that the server has carried out.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Served {
    pub(crate) written_bytes: usize,
}

/// The server's end of a connection.
#[derive(Debug)]
pub(crate) struct Device {
    file: File,
    journal: Journal,
    pub(crate) view: View,
    flushes: Vec<WaitingFlush>,
    connection: Connection,
}

impl Device {
    /// Takes over a connection, and finishes what an earlier server has left. `None`: that server
    /// was killed while the kernel gave it a write, which has then failed.
    pub(crate) fn resume(
        file: File,
        journal: Journal,
        view: View,
        replica: &mut Replica,
    ) -> Result<Option<Self>> {
        let waiting = |unique| WaitingFlush { unique, ticket: replica.flush().ok() };
        let flushes = journal.waiting_flushes().map(waiting).collect();
        let mut device = Self { file, journal, view, flushes, connection: Connection::NotMounted };

        let head = device.head();
        if device.journal.is_armed() && head.len != 0 {
            if !device.journal.has_whole_request(head.len as usize) {
                return Ok(None);
            }
            device.carry_out(replica)?;
        }
        device.journal.arm();
        Ok(Some(device))
    }

    pub(crate) fn connection(&self) -> Connection {
        self.connection
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Whether a file system has used the connection. Each mount begins with a flush.
    pub(crate) fn was_mounted(&self) -> bool {
        self.journal.flush_count() > 0
    }

    /// The descriptor to poll, if a request can come and be taken.
    pub(crate) fn pollable(&self) -> Option<BorrowedFd<'_>> {
        (self.connection == Connection::Open && self.journal.has_room_for_a_flush())
            .then(|| self.file.as_fd())
    }

    /// Serves one request, if there is one.
    pub(crate) fn serve(&mut self, replica: &mut Replica) -> Result<Option<Served>> {
        if self.connection == Connection::Ended || !self.journal.has_room_for_a_flush() {
            return Ok(None);
        }
        let read = rustix::io::read(&self.file, self.journal.buffer());
        self.connection = match read {
            Ok(_) | Err(Errno::AGAIN | Errno::INTR | Errno::NOENT) => Connection::Open,
            Err(Errno::PERM) => Connection::NotMounted,
            Err(Errno::NODEV | Errno::CONNABORTED) => Connection::Ended,
            Err(error) => return Err(error).cannot("read from /dev/fuse"),
        };
        let Ok(length) = read else { return Ok(None) };

        // Tells the journal which sentinels the request has overwritten.
        let written_bytes = self.journal.data(length.saturating_sub(HEAD_BYTES)).len();
        self.carry_out(replica)?;
        self.journal.arm();
        Ok(Some(Served { written_bytes }))
    }

    /// Answers the flushes that are done.
    pub(crate) fn answer_flushes(&mut self, replica: &Replica) -> Result<()> {
        let outcome = |flush: &WaitingFlush| match flush.ticket.map(|ticket| replica.is_flushed(ticket)) {
            Some(Ok(false)) => None,
            Some(Ok(true)) => Some(Ok(&[][..])),
            None | Some(Err(_)) => Some(Err(Errno::IO)),
        };
        while let Some((index, answer)) =
            self.flushes.iter().enumerate().find_map(|(index, flush)| Some((index, outcome(flush)?)))
        {
            let unique = self.flushes.remove(index).unique;
            reply(&self.file, unique, answer)?;
            self.journal.remove_flush(unique);
        }
        Ok(())
    }

    fn head(&self) -> Head {
        Head::read_from_bytes(self.journal.head()).expect("the journal's head has the size of the structure")
    }

    /// Carries out the request in the journal. Doing so twice has the effect of once.
    fn carry_out(&mut self, replica: &mut Replica) -> Result<()> {
        let head @ Head { len, opcode, unique, handle, offset, size, .. } = self.head();
        let answer = |bytes: &[u8]| reply(&self.file, unique, Ok(bytes));
        let length = size as usize;

        match opcode {
            abi::READ | abi::WRITE | abi::FSYNC if self.journal.is_cut_off() => {
                reply(&self.file, unique, Err(Errno::IO))
            }
            abi::READ if length <= WRITE_BYTES_MAX => {
                let data = self.journal.data(length);
                let read = match handle {
                    IMAGE_HANDLE => blocks::read(replica, offset, data).map_err(|_| Errno::IO),
                    view => self.view.read(view, replica, offset, data).map_err(|_| Errno::IO),
                };
                reply(&self.file, unique, read.map(|()| &*data))
            }
            abi::WRITE if length <= WRITE_BYTES_MAX && len as usize == HEAD_BYTES + length => {
                let data = self.journal.data(length);
                let written = if handle == IMAGE_HANDLE {
                    self.view.prepare_for_a_write(replica, offset, length);
                    blocks::write(replica, offset, data).map_err(|_| Errno::IO)
                } else {
                    self.view.write(handle, replica, offset, data).map_err(|_| Errno::IO)
                };
                let count = abi::WriteOut { size, padding: 0 };
                reply(&self.file, unique, written.map(|()| count.as_bytes()))
            }
            abi::READ | abi::WRITE => reply(&self.file, unique, Err(Errno::INVAL)),
            // A view does not outlast a power cut.
            abi::FSYNC if handle != IMAGE_HANDLE => answer(&[]),
            // After `ENOSYS`, the kernel would report every later flush as done without asking.
            abi::FSYNC => {
                if self.journal.add_flush(unique) {
                    self.flushes.push(WaitingFlush { unique, ticket: replica.flush().ok() });
                }
                Ok(())
            }

            abi::INIT => answer(init().as_bytes()),
            // Setting the size changes nothing, but makes the kernel take over the present one.
            abi::GETATTR | abi::SETATTR => answer(attributes(replica.status().size).as_bytes()),
            abi::OPEN => {
                let wants_view = head.open_flags() & VIEW_FLAG.bits() != 0;
                let handle =
                    if wants_view { self.view.state().map(|view| view.id) } else { Some(IMAGE_HANDLE) };
                let opened =
                    handle.map(|fh| abi::OpenOut { fh, open_flags: abi::FOPEN_DIRECT_IO, padding: 0 });
                reply(&self.file, unique, opened.as_ref().map(IntoBytes::as_bytes).ok_or(Errno::NOENT))
            }
            abi::STATFS => {
                answer(abi::StatfsOut { bsize: BLOCK_BYTES as u32, ..Default::default() }.as_bytes())
            }
            // `FLUSH` is about closing the file, not about durability.
            abi::FLUSH | abi::RELEASE | abi::DESTROY => answer(&[]),
            abi::FORGET | abi::BATCH_FORGET | abi::INTERRUPT => Ok(()),
            _ => reply(&self.file, unique, Err(Errno::NOSYS)),
        }
    }
}

fn reply(device: &File, unique: u64, outcome: std::result::Result<&[u8], Errno>) -> Result<()> {
    let body = outcome.unwrap_or_default();
    let header = abi::OutHeader {
        len: (size_of::<abi::OutHeader>() + body.len()) as u32,
        error: outcome.err().map_or(0, |errno| -errno.raw_os_error()),
        unique,
    };
    match rustix::io::writev(device, &[IoSlice::new(header.as_bytes()), IoSlice::new(body)]) {
        // An earlier server has answered it, or the connection has ended.
        Ok(_) | Err(Errno::NOENT | Errno::NODEV) => Ok(()),
        Err(error) => Err(error).cannot("write to /dev/fuse"),
    }
}

fn init() -> abi::InitOut {
    abi::InitOut {
        major: abi::MAJOR,
        minor: abi::MINOR,
        flags: abi::BIG_WRITES | abi::ASYNC_DIO | abi::MAX_PAGES,
        max_background: QUEUED_MAX,
        congestion_threshold: QUEUED_MAX,
        max_write: WRITE_BYTES_MAX as u32,
        // With larger pages, a read could exceed the buffer.
        max_pages: (WRITE_BYTES_MAX / rustix::param::page_size()) as u16,
        time_gran: 1,
        ..Default::default()
    }
}

/// They are valid for no time, so each `stat` sees the present size.
fn attributes(size: u64) -> abi::AttrOut {
    let blksize = BLOCK_BYTES as u32;
    abi::AttrOut { ino: 1, size, blocks: size / 512, mode: MODE, nlink: 1, blksize, ..Default::default() }
}
