//! The folder of a copy, and the sockets in folders.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use rustix::event::{PollFd, PollFlags};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use crate::error::{Context, Result};

/// An ext4 file system, and one block after it.
pub(crate) const IMAGE: &str = "image";
pub(crate) const HEADER: &str = "header";
/// Where the home mounts its image. It exists only then, so nothing starts without the data.
pub const MOUNT_POINT: &str = "files";
/// Where the home mounts a frozen view of its image, read-only.
pub const VIEW_MOUNT_POINT: &str = "view";
pub(crate) const SAVED_CHUNKS_EXTENSION: &str = "chunks";
pub(crate) const CONTROL_SOCKET: &str = "control.sock";

/// The name of the file with what was overwritten since a view was taken.
pub(crate) fn saved_chunks_file(view: u64) -> String {
    format!("{view:016x}.{SAVED_CHUNKS_EXTENSION}")
}

/// The name of a copy's socket in the folder of links.
pub(crate) fn link_socket(copy: longshore_mirror::CopyId) -> String {
    format!("{copy}.sock")
}

/// A folder with Unix sockets. Its own path may be longer than that of a socket can be.
#[derive(Debug)]
pub(crate) struct SocketFolder(File);

impl SocketFolder {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    fn path_of(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.0.as_raw_fd()).into()
    }

    /// Replaces the socket of an earlier process.
    fn listen(&self, name: &str) -> io::Result<UnixListener> {
        let new = self.path_of(&format!("{name}.new"));
        let _ = fs::remove_file(&new);
        let listener = UnixListener::bind(&new)?;
        listener.set_nonblocking(true)?;
        fs::set_permissions(&new, fs::Permissions::from_mode(0o600))?;
        fs::rename(new, self.path_of(name))?;
        Ok(listener)
    }

    /// Fails at once if the listener's queue is full. The stream does not block.
    pub(crate) fn connect(&self, name: &str) -> io::Result<UnixStream> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        rustix::net::connect(&socket, &SocketAddrUnix::new(self.path_of(name))?)?;
        Ok(socket.into())
    }
}

/// A socket that accepts without blocking. A full disk can refuse to create it, and the server must
/// answer the kernel all the same.
#[derive(Debug)]
pub(crate) struct Listener {
    folder: PathBuf,
    name: String,
    socket: Option<UnixListener>,
}

impl Listener {
    pub(crate) fn new(folder: &Path, name: String) -> Self {
        Self { folder: folder.to_owned(), name, socket: None }
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Creates the socket, unless that has happened.
    pub(crate) fn listen(&mut self) -> Result<()> {
        if self.socket.is_none() {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.folder);
            let socket = created.and_then(|()| SocketFolder::open(&self.folder)?.listen(&self.name));
            self.socket = Some(socket.cannot(format_args!("listen in {}", self.folder.display()))?);
        }
        Ok(())
    }

    pub(crate) fn to_poll(&self) -> Option<PollFd<'_>> {
        self.socket.as_ref().map(|socket| PollFd::new(socket, PollFlags::IN))
    }

    /// A waiting connection. It does not block either.
    pub(crate) fn accept(&self) -> Option<UnixStream> {
        let (stream, _) = self.socket.as_ref()?.accept().ok()?;
        stream.set_nonblocking(true).ok()?;
        Some(stream)
    }
}
