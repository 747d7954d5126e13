//! Listens on TCP.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpListener;

use super::{Accepted, BindError, BoxFuture, Listener, accepted};
use crate::identity::Peer;

#[derive(Debug)]
pub struct TcpApiListener {
    listener: TcpListener,
    address: SocketAddr,
}

impl TcpApiListener {
    /// Binds `address`. With port 0 the system chooses a port; see [`Self::local_addr`].
    pub async fn bind(address: SocketAddr) -> Result<Self, BindError> {
        let describe = |source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => BindError::PortInUse { ip: address.ip(), port: address.port() },
            _ => BindError::Io { address: address.to_string(), source },
        };
        let listener = TcpListener::bind(address).await.map_err(describe)?;
        let address = listener.local_addr().map_err(describe)?;
        Ok(Self { listener, address })
    }

    /// The bound address, with the actual port.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Listener for TcpApiListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async {
            let (stream, client) = self.listener.accept().await?;
            // Replies are small and written at once. Nagle's algorithm would only delay them.
            stream.set_nodelay(true)?;
            Ok(accepted(stream, Peer::Plain(client.ip().to_canonical())))
        })
    }

    fn describe(&self) -> String {
        format!("http://{}", self.address)
    }
}
