//! A unix socket with a file that others can find. The mode of the file can be its only access
//! control, so a private one must have the right mode from the moment it exists.

use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::Mode;
use tokio::net::{UnixListener, UnixStream};

use super::BindError;

/// Maximum number of connections that wait to be accepted; the kernel refuses more.
const BACKLOG: u32 = 128;

/// Size of `sun_path`, which is 108, without the terminating zero.
const PATH_MAX_BYTES: usize = 107;

/// The mode of a folder above that of the socket.
const PARENT_MODE: u32 = 0o755;

/// The modes of a socket file, and of its folder if that does not exist yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketModes {
    pub file: u32,
    pub folder: u32,
}

impl SocketModes {
    /// For the user that the node runs as, and root.
    pub const OWNER: Self = Self { file: 0o600, folder: 0o700 };
    /// For all users of the host, and containers that mount the socket.
    pub const EVERYBODY: Self = Self { file: 0o666, folder: 0o755 };
    /// For containers that mount the socket. Only root can find it on the host.
    pub const MOUNTED: Self = Self { file: 0o666, folder: 0o700 };
}

/// A listening unix socket, and its file. Dropping it removes the file.
#[derive(Debug)]
pub struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
    /// Device and inode of the socket file. Another process may have replaced the file, so only
    /// this one is removed at the end.
    file: (u64, u64),
}

impl UnixSocket {
    /// Replaces a socket file on which no process answers, as a killed process leaves one behind.
    /// The caller must hold the lock of the data folder, so that two processes cannot do this at
    /// once.
    ///
    /// # Errors
    /// If the path is too long, another process listens there, or the file is not a socket.
    pub fn bind(path: &Path, modes: SocketModes) -> Result<Self, BindError> {
        let len = path.as_os_str().as_bytes().len();
        if len > PATH_MAX_BYTES {
            return Err(BindError::PathTooLong { path: path.to_owned(), len, max: PATH_MAX_BYTES });
        }
        clear_stale(path)?;
        Self::create(path, modes).map_err(|source| failed(path, source))
    }

    fn create(path: &Path, modes: SocketModes) -> io::Result<Self> {
        if let Some(folder) = path.parent()
            && !folder.exists()
        {
            if let Some(above) = folder.parent() {
                fs::DirBuilder::new().recursive(true).mode(PARENT_MODE).create(above)?;
            }
            fs::DirBuilder::new().recursive(true).mode(modes.folder).create(folder)?;
            // The umask may have removed bits.
            fs::set_permissions(folder, fs::Permissions::from_mode(modes.folder))?;
        }
        let socket = tokio::net::UnixSocket::new_stream()?;
        // Linux creates the file with the mode of the socket's inode, so a private one is never
        // open to others.
        rustix::fs::fchmod(&socket, Mode::RUSR | Mode::WUSR)?;
        socket.bind(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(modes.file))?;
        let listener = socket.listen(BACKLOG)?;
        let metadata = fs::symlink_metadata(path)?;

        Ok(Self { listener, path: path.to_owned(), file: (metadata.dev(), metadata.ino()) })
    }

    /// The next connection. Dropping the future loses none.
    pub async fn accept(&self) -> io::Result<UnixStream> {
        self.listener.accept().await.map(|(stream, _)| stream)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        let is_own = fs::symlink_metadata(&self.path).is_ok_and(|m| (m.dev(), m.ino()) == self.file);
        if is_own && let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a socket");
        }
    }
}

fn failed(path: &Path, source: io::Error) -> BindError {
    BindError::Io { address: format!("unix://{}", path.display()), source }
}

fn clear_stale(path: &Path) -> Result<(), BindError> {
    let metadata = match fs::symlink_metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed(path, error)),
    };
    if !metadata.file_type().is_socket() {
        return Err(BindError::NotASocket { path: path.to_owned() });
    }
    match std::os::unix::net::UnixStream::connect(path) {
        Ok(_) => Err(BindError::SocketInUse { path: path.to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            fs::remove_file(path).map_err(|error| failed(path, error))
        }
        Err(error) => Err(failed(path, error)),
    }
}
