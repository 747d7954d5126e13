//! The messages between the keeper and its children, on the children's standard output.
//!
//! After an upgrade, a new server talks to an old keeper. So the keeper reads only [`ServerNote`],
//! whose fields stay, and not the whole report.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::control::{LINE_BYTES_MAX, Mount, line_of};

/// The signals that ask for an orderly end.
pub(crate) const STOP_SIGNALS: [i32; 3] = [SIGTERM, SIGINT, SIGHUP];
/// The exit code of a server that cannot read the shared memory.
pub(crate) const EXIT_OTHER_LAYOUT: u8 = 3;
/// The exit code of a server that makes way for the installed program.
pub(crate) const EXIT_RESTART: u8 = 4;
/// The exit code of a server that has found a half copied write. ext4 has got an error for it, and
/// must not go on.
pub(crate) const EXIT_FAILED_WRITE: u8 = 5;

/// From the server, after each change and every second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServerNote {
    /// A caller wants the image mounted, and the copy may.
    pub(crate) should_mount: bool,
    /// The copy no longer serves its file system.
    pub(crate) should_unmount: bool,
    pub(crate) wants_stop: bool,
    /// The state of the copy, for the log.
    pub(crate) state: String,
}

/// From the keeper, to a new server and after each change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeeperNote {
    pub(crate) mount: Mount,
    pub(crate) wants_stop: bool,
}

/// What [`Line::receive`] has found.
#[derive(Debug)]
pub(crate) enum Received<T> {
    Note(T),
    Nothing,
    /// The other process has ended.
    End,
}

/// One end of a connection for notes. It never blocks.
#[derive(Debug)]
pub(crate) struct Line(OwnedFd);

impl Line {
    /// The keeper's end, and the child's standard output.
    pub(crate) fn pair() -> io::Result<(Self, OwnedFd)> {
        let (ours, theirs) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        Ok((Self(ours), theirs))
    }

    /// The child's end. From now on, the process dies with its keeper, and leaves the signals for
    /// an orderly end to it: systemd and terminals send them to all processes at once.
    pub(crate) fn to_keeper() -> io::Result<Self> {
        rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
        // A child that was started as `/proc/self/exe` would be called `exe`.
        rustix::thread::set_name(c"longshore")?;
        for signal in STOP_SIGNALS {
            signal_hook::flag::register(signal, Default::default())?;
        }
        Ok(Self(io::stdout().as_fd().try_clone_to_owned()?))
    }

    /// Drops the note if the other process does not read.
    pub(crate) fn send(&self, note: &impl Serialize) {
        let _ = rustix::net::send(&self.0, &line_of(note), SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }

    pub(crate) fn receive<T: DeserializeOwned>(&self) -> Received<T> {
        let mut buffer = [0; LINE_BYTES_MAX];
        match rustix::net::recv(&self.0, &mut buffer, RecvFlags::DONTWAIT) {
            // A reset only tells that the other process has left a note unread. Its own follow.
            Err(Errno::AGAIN | Errno::INTR | Errno::CONNRESET) => Received::Nothing,
            Ok((0, _)) | Err(_) => Received::End,
            Ok((length, _)) => {
                serde_json::from_slice(&buffer[..length]).map_or(Received::Nothing, Received::Note)
            }
        }
    }
}

impl AsFd for Line {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
