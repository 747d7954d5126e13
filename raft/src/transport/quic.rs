//! The transport over QUIC: one UDP socket, one connection per peer, mutual TLS.
//!
//! The transport's tasks and timers use [`Runtime`]. quinn's own tasks run on the
//! [`quinn::Runtime`] that comes with the socket.
//!
//! Must never: send to a node that was removed from the fleet.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::ids::NodeId;
use longshore_core::{Instant, Runtime};
use rustls::crypto::CryptoProvider;

use super::batching::{self, Turn};
use super::claim;
use super::endpoint::{self, Core, CoreParts, Directory};
use super::gatekeeper::{CLAIM_MAX_BYTES, ClaimError, Gatekeeper};

use super::link::CloseCode;
use super::peer::{DisconnectReason, Peer};
use super::peer_queue::PeerQueue;
use super::pki::Identity;
use super::tls::{self, TlsError};
use super::{BoxFuture, Handler, JoinHandler, Lane, TrafficTotals, Transport, TransportError};

/// How long [`Transport::close`] waits until all peers are informed.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

const RESET_SECRET: &str = "longshore 2026-11 quic stateless reset key";
const TOKEN_SECRET: &str = "longshore 2026-11 quic retry token key";

/// A UDP socket and the runtime for quinn's tasks. Both are real or simulated.
#[derive(Debug, Clone)]
pub struct QuicSocket {
    socket: Arc<dyn quinn::AsyncUdpSocket>,
    /// `None`: tokio.
    runtime: Option<Arc<dyn quinn::Runtime>>,
}

impl QuicSocket {
    /// Uses a bound socket on tokio. Call this within a tokio runtime.
    pub fn from_std(socket: std::net::UdpSocket) -> io::Result<Self> {
        Ok(Self { socket: quinn::Runtime::wrap_udp_socket(&quinn::TokioRuntime, socket)?, runtime: None })
    }

    /// Uses any socket and runtime that quinn supports. For simulations.
    pub fn from_parts(socket: Arc<dyn quinn::AsyncUdpSocket>, runtime: Arc<dyn quinn::Runtime>) -> Self {
        Self { socket, runtime: Some(runtime) }
    }

    pub(super) fn endpoint(
        self,
        config: quinn::EndpointConfig,
        server: Option<quinn::ServerConfig>,
    ) -> io::Result<quinn::Endpoint> {
        match self.runtime {
            Some(runtime) => quinn::Endpoint::new_with_abstract_socket(config, server, self.socket, runtime),
            None => batching::endpoint(config, server, self.socket, Turn::Usual),
        }
    }
}

/// The parts of a transport.
pub struct QuicOptions {
    pub identity: Identity,
    pub socket: QuicSocket,
    pub gatekeeper: Arc<dyn Gatekeeper>,
    pub handler: Arc<dyn Handler>,
    /// Answers nodes that want to join. Without it, they are refused.
    pub join: Option<Arc<dyn JoinHandler>>,
    /// The default is [`tls::default_crypto`]. Simulations pass a provider with a deterministic key
    /// exchange. All other randomness, and the time, come from [`Runtime`].
    pub crypto: Option<CryptoProvider>,
}

impl std::fmt::Debug for QuicOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QuicOptions").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// Why the transport could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("the UDP socket cannot be used: {0}")]
    Socket(#[from] io::Error),
}

/// The transport over QUIC. Closes when dropped.
pub struct QuicTransport {
    core: Arc<Core>,
    local_addr: SocketAddr,
}

impl std::fmt::Debug for QuicTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QuicTransport")
            .field("node", &self.core.me)
            .field("local_addr", &self.local_addr)
            .finish()
    }
}

impl QuicTransport {
    /// Starts to accept connections. A peer is dialled when the first request to it is sent.
    pub fn start(options: QuicOptions) -> Result<Arc<Self>, StartError> {
        let QuicOptions { identity, socket, gatekeeper, handler, join, crypto } = options;
        let crypto = Arc::new(crypto.unwrap_or_else(tls::default_crypto));
        let server = tls::server_config(&identity, &crypto, &identity.key().derive(TOKEN_SECRET))?;
        let client = tls::client_config(&identity, &crypto, &[tls::ALPN_RAFT, tls::ALPN_RAFT_1])?;
        let claimant = tls::client_config(&identity, &crypto, &[tls::ALPN_CLAIM])?;

        let config = tls::endpoint_config(&identity.key().derive(RESET_SECRET));
        let endpoint = socket.endpoint(config, Some(server))?;
        let local_addr = endpoint.local_addr()?;
        let core = Core::new(CoreParts {
            me: identity.node(),
            fleet: identity.fleet(),
            endpoint,
            client,
            claimant,
            identity,
            gatekeeper,
            handler,
            join,
            queue: Arc::new(PeerQueue::default()),
        });
        Runtime::run_worker("connections", endpoint::supervise(core.clone()));
        Runtime::run_worker("accept connections", endpoint::accept(core.clone()));
        Ok(Arc::new(Self { core, local_addr }))
    }

    /// Number of open connections, including those that are being established or closed.
    pub fn open_connections(&self) -> usize {
        self.core.endpoint.open_connections()
    }

    fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.core.directory.lock().peers.get(&node).cloned()
    }

    fn shut(&self) {
        let peers = {
            let mut directory = self.core.directory.lock();
            directory.closed = true;
            std::mem::take(&mut directory.peers)
        };
        self.core.queue.close();
        for peer in peers.into_values() {
            peer.end(DisconnectReason::Unreachable("the transport is closed".into()), CloseCode::Shutdown);
        }
        self.core.endpoint.close((CloseCode::Shutdown as u32).into(), b"shutting down");
    }
}

impl Drop for QuicTransport {
    fn drop(&mut self) {
        self.shut();
    }
}

fn failed(error: TransportError) -> BoxFuture<Result<Bytes, TransportError>> {
    Box::pin(std::future::ready(Err(error)))
}

impl Transport for QuicTransport {
    fn request(
        &self,
        to: NodeId,
        lane: Lane,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<Result<Bytes, TransportError>> {
        let (len, limit) = (body.len(), lane.max_body_bytes());
        if len > limit {
            return failed(TransportError::TooLarge { len, limit });
        }
        let Some(peer) = self.peer(to) else {
            return failed(TransportError::Unreachable { to, reason: "it is unknown to this node".into() });
        };
        match peer.enqueue(lane, body) {
            Ok(waiter) => Box::pin(peer.wait(waiter, Instant::now() + timeout)),
            Err(error) => failed(error),
        }
    }

    fn traffic(&self) -> TrafficTotals {
        self.core.traffic.totals()
    }

    fn cancel_pending(&self, to: NodeId) {
        if let Some(peer) = self.peer(to) {
            peer.cancel_pending();
        }
    }

    fn set_peers(&self, peers: Vec<(NodeId, SocketAddr)>, removed: Vec<NodeId>) {
        let mut directory = self.core.directory.lock();
        if directory.closed {
            return;
        }
        directory.removed.extend(removed);
        for (node, address) in peers {
            if node != self.core.me && !directory.removed.contains(&node) {
                let new = || Peer::new(node, self.core.queue.clone());
                directory.peers.entry(node).or_insert_with(new).set_address(address);
            }
        }
        let Directory { peers, removed, .. } = &mut *directory;
        let gone: Vec<_> = peers.extract_if(.., |node, _| removed.contains(node)).collect();
        let links: Vec<_> = peers.values().filter_map(|peer| peer.link()).collect();
        drop(directory);
        for link in links {
            self.core.review(&link);
        }
        for (_, peer) in gone {
            peer.end(
                DisconnectReason::Unreachable("it was removed from the fleet".into()),
                CloseCode::Removed,
            );
        }
    }

    fn claim(
        &self,
        to: Option<NodeId>,
        address: SocketAddr,
        claim: Bytes,
        timeout: Duration,
    ) -> BoxFuture<Result<(NodeId, Bytes), ClaimError>> {
        let core = self.core.clone();
        Box::pin(async move {
            if claim.len() > CLAIM_MAX_BYTES {
                return Err(ClaimError::Failed(format!(
                    "a claim of {} bytes is over the limit of {CLAIM_MAX_BYTES} bytes",
                    claim.len()
                )));
            }
            let answer = Runtime::timeout(timeout, claim::ask(&core, to, address, claim)).await;
            answer.unwrap_or_else(|_| Err(ClaimError::Failed(format!("{address}: no answer in time"))))
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    fn close(&self) -> BoxFuture<()> {
        self.shut();
        let endpoint = self.core.endpoint.clone();
        Box::pin(async move {
            // Peers that do not acknowledge in time notice the closed connection by themselves.
            let _ = Runtime::timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
        })
    }
}

#[cfg(test)]
#[path = "quic_tests.rs"]
pub(super) mod tests;
