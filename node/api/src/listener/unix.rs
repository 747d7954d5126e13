//! Listens on a unix socket: a private one, whose clients may do everything, or one for all users
//! of the host.

use std::io;
use std::path::Path;

use super::{Accepted, BindError, BoxFuture, Listener, SocketModes, UnixSocket, accepted, process_at};
use crate::identity::Peer;

/// Who can open a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Audience {
    /// The user that the node runs as, and root.
    Owner,
    /// All users of the host, and containers that mount the socket.
    Everybody,
}

#[derive(Debug)]
pub struct UnixApiListener {
    socket: UnixSocket,
    audience: Audience,
}

impl UnixApiListener {
    /// Binds `path` with mode 0600, and creates its folder with mode 0700 if it does not exist. See
    /// [`UnixSocket::bind`].
    pub fn bind(path: &Path) -> Result<Self, BindError> {
        let socket = UnixSocket::bind(path, SocketModes::OWNER)?;
        Ok(Self { socket, audience: Audience::Owner })
    }

    /// Like [`Self::bind`], but all users of the host can open the socket. Its mode is 0666, and
    /// that of a new folder 0755.
    pub fn bind_shared(path: &Path) -> Result<Self, BindError> {
        let socket = UnixSocket::bind(path, SocketModes::EVERYBODY)?;
        Ok(Self { socket, audience: Audience::Everybody })
    }
}

impl Listener for UnixApiListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async {
            let stream = self.socket.accept().await?;
            let peer = match self.audience {
                Audience::Owner => Peer::Owner,
                Audience::Everybody => process_at(&stream)?,
            };
            Ok(accepted(stream, peer))
        })
    }

    fn describe(&self) -> String {
        format!("unix://{}", self.socket.path().display())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    type Bind = fn(&Path) -> Result<UnixApiListener, BindError>;

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
    }

    #[test]
    fn socket_is_private_and_removed_at_the_end() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data").join("longshore.sock");
        let runtime = runtime();
        let _enter = runtime.enter();
        let listener = UnixApiListener::bind(&path).unwrap();
        let mode = |p: &Path| fs::metadata(p).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&path), 0o600);
        assert_eq!(mode(path.parent().unwrap()), 0o700);
        drop(listener);
        assert!(!path.exists());
    }

    #[test]
    fn shared_socket_is_open_to_all_users() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("run").join("api.sock");
        let runtime = runtime();
        let _enter = runtime.enter();
        let listener = UnixApiListener::bind_shared(&path).unwrap();
        let mode = |p: &Path| fs::metadata(p).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&path), 0o666);
        assert_eq!(mode(path.parent().unwrap()), 0o755);
        drop(listener);
        assert!(!path.exists());
    }

    #[test]
    fn only_the_shared_socket_asks_who_its_client_is() {
        let folder = tempfile::tempdir().unwrap();
        let runtime = runtime();
        let _enter = runtime.enter();
        let uid = rustix::process::geteuid().as_raw();
        let path = folder.path().join("api.sock");
        for (bind, expected) in [
            (UnixApiListener::bind as Bind, Peer::Owner),
            (UnixApiListener::bind_shared as Bind, Peer::Process { uid }),
        ] {
            let mut listener = bind(&path).unwrap();
            let _client = std::os::unix::net::UnixStream::connect(&path).unwrap();
            let (_, peer) = runtime.block_on(async { listener.accept().await.unwrap().await.unwrap() });
            assert_eq!(peer, expected);
        }
    }

    #[test]
    fn stale_socket_is_replaced_and_live_one_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("longshore.sock");
        let runtime = runtime();
        let _enter = runtime.enter();
        for bind in [UnixApiListener::bind as Bind, UnixApiListener::bind_shared] {
            // The standard library does not remove the file, so this simulates a killed process.
            drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
            let first = bind(&path).unwrap();
            let second = bind(&path);
            assert!(matches!(second, Err(BindError::SocketInUse { .. })), "{second:?}");
            drop(first);
        }
    }

    #[test]
    fn socket_of_a_successor_is_not_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("longshore.sock");
        let runtime = runtime();
        let _enter = runtime.enter();
        let listener = UnixApiListener::bind(&path).unwrap();
        let kept = folder.path().join("kept.sock");
        fs::rename(&path, &kept).unwrap();
        let successor = UnixApiListener::bind(&path).unwrap();
        drop(listener);
        assert!(path.exists());
        drop(successor);
        assert!(!path.exists());
    }

    #[test]
    fn long_paths_and_other_files_are_refused_with_advice() {
        let folder = tempfile::tempdir().unwrap();
        let runtime = runtime();
        let _enter = runtime.enter();
        let long = folder.path().join("x".repeat(120));
        let error = UnixApiListener::bind(&long).unwrap_err();
        assert!(error.to_string().contains("shorter --data-dir"), "{error}");
        let file = folder.path().join("file");
        fs::write(&file, "precious").unwrap();
        let error = UnixApiListener::bind(&file).unwrap_err();
        assert!(matches!(error, BindError::NotASocket { .. }), "{error}");
        assert_eq!(fs::read_to_string(&file).unwrap(), "precious");
    }
}
