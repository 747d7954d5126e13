//! Leads connections to the node, for the services in whose place its cache answers.

use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

/// The node's socket, beside the proxy's folder.
pub const CACHE_SOCKET: &str = "cache.sock";

/// The first line of a connection, as JSON. The node answers with one byte if it serves it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheClient {
    pub project: String,
    pub service: String,
    pub ip: IpAddr,
}

/// The result is a Unix socket. The relay only makes calls that all stream sockets have.
pub(crate) async fn connect(socket: &Path, client: CacheClient) -> std::io::Result<TcpStream> {
    let mut stream = UnixStream::connect(socket).await?;
    stream.write_all((serde_json::to_string(&client)? + "\n").as_bytes()).await?;
    stream.read_u8().await?;
    TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())
}
