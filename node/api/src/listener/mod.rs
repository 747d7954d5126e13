//! The port that accepts the API's connections: over a unix socket, TCP, or in memory.
//!
//! Must never: read or write the data of a connection, or limit the number of connections. The
//! server does both.

#[cfg(any(test, feature = "testing"))]
mod memory;
mod process;
mod socket;
mod tcp;
mod unix;

use std::io;
use std::path::PathBuf;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::identity::Peer;
#[cfg(any(test, feature = "testing"))]
pub use memory::{MemoryDialer, MemoryListener, memory_listener};
pub use process::process_at;
pub use socket::{SocketModes, UnixSocket};
pub use tcp::TcpApiListener;
pub use unix::UnixApiListener;

/// A connection: a stream of bytes in both directions.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// An accepted connection: resolves to its stream, and to who is at the other end. A listener for
/// TLS performs the handshake in this future. The server awaits it in the connection's own task, so
/// that a slow client delays no other one. An error concerns only this connection.
pub type Accepted = BoxFuture<'static, io::Result<(Box<dyn ByteStream>, Peer)>>;

/// Accepts connections.
pub trait Listener: Send + 'static {
    /// The next connection. Dropping the future loses no connection. An error concerns one
    /// connection or is temporary (too many open files): the caller pauses and tries again.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Accepted>>;
    /// The address of the listener, for messages.
    fn describe(&self) -> String;
}

/// A connection that needs no handshake.
fn accepted(stream: impl ByteStream + 'static, peer: Peer) -> Accepted {
    Box::pin(std::future::ready(Ok((Box::new(stream) as Box<dyn ByteStream>, peer))))
}

/// Why a listener cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("another longshore already listens on {}", path.display())]
    SocketInUse { path: PathBuf },
    #[error(
        "the path of the socket is too long: {} has {len} bytes, the limit is {max}; use a shorter --data-dir",
        path.display()
    )]
    PathTooLong { path: PathBuf, len: usize, max: usize },
    #[error("{} exists and is not a socket; move it away", path.display())]
    NotASocket { path: PathBuf },
    #[error(
        "port {port} of {ip} is already in use (TCP, for the HTTP API); choose another with --api IP:PORT, or --api none"
    )]
    PortInUse { ip: std::net::IpAddr, port: u16 },
    #[error("cannot listen on {address}: {source}")]
    Io { address: String, source: io::Error },
}
