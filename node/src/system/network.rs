//! The real network: QUIC over UDP sockets.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use bytes::Bytes;
use longshore_raft::transport::join::{self, JoinError};
use longshore_raft::transport::pki::Identity;
use longshore_raft::transport::quic::{QuicOptions, QuicSocket, QuicTransport};
use longshore_raft::transport::{BoxFuture, Gatekeeper, Handler, JoinHandler, TransportRef};
use parking_lot::Mutex;
use rustix::net::sockopt;

use crate::ports::{Network, Seed};

/// Room for bursts while packs or layers arrive. The send buffer stays small, since
/// heartbeats wait behind its contents on a slow link.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// The UDP socket is bound before the node starts. So a port in use is detected early, and with
/// port 0 the actual port is known when the node joins.
pub(super) struct UdpNetwork {
    socket: Mutex<Option<UdpSocket>>,
}

impl UdpNetwork {
    pub(super) fn bind(address: SocketAddr) -> std::io::Result<(Self, SocketAddr)> {
        let socket = UdpSocket::bind(address)?;
        // Beyond `net.core.rmem_max`, this needs `CAP_NET_ADMIN`.
        let _ = sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER_BYTES)
            .or_else(|_| sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER_BYTES));
        let bound = socket.local_addr()?;
        Ok((Self { socket: Mutex::new(Some(socket)) }, bound))
    }
}

impl Network for UdpNetwork {
    fn start(
        &self,
        identity: &Identity,
        gatekeeper: Arc<dyn Gatekeeper>,
        handler: Arc<dyn Handler>,
        join: Arc<dyn JoinHandler>,
    ) -> Result<TransportRef, String> {
        let socket = self.socket.lock().take().ok_or("the transport was already started")?;
        let socket = QuicSocket::from_std(socket).map_err(|e| e.to_string())?;
        let options = QuicOptions {
            identity: identity.clone(),
            socket,
            gatekeeper,
            handler,
            join: Some(join),
            crypto: None,
        };
        let transport = QuicTransport::start(options).map_err(|e| e.to_string())?;
        Ok(transport)
    }

    fn resolve(&self, seeds: Vec<Seed>) -> BoxFuture<Vec<SocketAddr>> {
        Box::pin(async move {
            let mut addresses = Vec::new();
            for seed in &seeds {
                match tokio::net::lookup_host(seed).await {
                    Ok(found) => addresses.extend(found),
                    Err(error) => tracing::debug!(%seed, %error, "cannot resolve the name of a peer"),
                }
            }
            addresses
        })
    }

    fn join(
        &self,
        seeds: Vec<Seed>,
        authority: [u8; 32],
        request: Bytes,
    ) -> BoxFuture<Result<Bytes, JoinError>> {
        Box::pin(async move {
            let mut addresses: Vec<SocketAddr> = Vec::new();
            let mut unresolved = Vec::new();
            for seed in &seeds {
                match tokio::net::lookup_host(seed).await {
                    Ok(found) => addresses.extend(found),
                    Err(error) => unresolved.push(format!("{seed}: {error}")),
                }
            }
            if addresses.is_empty() {
                return Err(JoinError::Protocol(format!(
                    "cannot resolve any address of the fleet: {}",
                    unresolved.join("; ")
                )));
            }
            // One socket serves all addresses. Use IPv6 only if every address is IPv6.
            let any: SocketAddr = match addresses.iter().any(SocketAddr::is_ipv4) {
                true => (Ipv4Addr::UNSPECIFIED, 0).into(),
                false => (Ipv6Addr::UNSPECIFIED, 0).into(),
            };
            addresses.retain(|a| a.is_ipv4() == any.is_ipv4());
            let socket_error =
                |e: std::io::Error| JoinError::Protocol(format!("cannot open a UDP socket: {e}"));
            let socket = UdpSocket::bind(any).map_err(socket_error)?;
            let socket = QuicSocket::from_std(socket).map_err(socket_error)?;
            join::request(socket, addresses, authority, request, None).await
        })
    }
}
