//! Carries TCP connections between the proxies of a fleet, as QUIC streams.
//!
//! A proxy dials each of its peers, and opens streams only on connections that it has dialled. A
//! stream starts with an *opening*, which is the user's unless it begins with a zero byte. The
//! peer accepts or refuses it before any data is sent. See `docs/design/proxy.md`.

mod config;
mod detours;
mod diversions;
mod probes;
mod rest;
mod socket;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, io};

use longshore_core::{Instant, NodeId, Runtime};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use self::socket::SharedSocket;
use self::stream::Link;
pub use self::stream::{Incoming, OPENING_BYTES_MAX, Reader, Stream, Writer};
use super::endpoint::certified_node;
use super::name::dns_name;
use super::pki::{Identity, Roster};
use super::quic::StartError;
use super::verifier::is_accepted;

/// Short, because the pauses between the retransmissions of one handshake double.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
const REDIAL_PAUSE: Duration = Duration::from_millis(20);
/// The pause after a peer has refused this proxy.
const REFUSED_PAUSE: Duration = Duration::from_millis(500);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Most incoming handshakes at a time. From half of it, callers must prove their address.
const HANDSHAKES_MAX: usize = 256;
/// How often connections are checked for silence.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// How long a closing tunnel tries to tell its peers.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// Most streams on one connection. quinn allocates memory for each permitted stream, so the limit
/// starts at [`config::STREAMS_AT_FIRST`] and grows with demand.
const STREAMS_MAX: u32 = 1 << 16;

/// Codes with which a connection is closed.
const CLOSED: u32 = 0;
const REFUSED: u32 = 1;

/// The parts of a [`Tunnel`].
pub struct TunnelOptions {
    pub identity: Identity,
    pub socket: UdpSocket,
    /// Leads to the process that used `socket` before; see [`Tunnel::retire`].
    pub predecessor: Option<UnixDatagram>,
    /// Gets each stream that a peer opens. It must not block.
    pub handler: Box<dyn Fn(Incoming) + Send + Sync>,
    /// The tunnel runs until this is cancelled or [`Tunnel::close`] is called.
    pub stop: CancellationToken,
}

impl fmt::Debug for TunnelOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TunnelOptions").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// The QUIC endpoint of a proxy.
pub struct Tunnel {
    identity: Identity,
    endpoint: quinn::Endpoint,
    socket: Arc<SharedSocket>,
    handler: Box<dyn Fn(Incoming) + Send + Sync>,
    directory: Mutex<Directory>,
    started: Instant,
    stop: CancellationToken,
    stopped: CancellationToken,
    /// Ends all detours: the newest process must get the packets of new connections.
    retired: CancellationToken,
}

impl fmt::Debug for Tunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tunnel").field("socket", &self.socket).finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Directory {
    peers: BTreeMap<NodeId, Arc<Peer>>,
    removed: BTreeSet<NodeId>,
    /// All connections, also those that only finish their streams.
    links: Vec<Weak<Link>>,
}

struct Peer {
    node: NodeId,
    address: SocketAddr,
    /// The connection for new streams.
    link: Mutex<Option<Arc<Link>>>,
    connected: Notify,
    /// Ends or delays a rest.
    wanted: Notify,
    is_resting: AtomicBool,
    left: CancellationToken,
    /// When it was last connected on the direct way, or else became a peer.
    reached: Mutex<Instant>,
}

impl Peer {
    fn usable_link(&self) -> Option<Arc<Link>> {
        self.link.lock().clone().filter(|link| link.takes_streams())
    }

    fn is_responsive(&self) -> bool {
        self.rests() || self.usable_link().is_some_and(|link| !link.is_silent())
    }
}

impl Tunnel {
    /// Starts to accept connections from nodes of the fleet. Call it within a tokio runtime.
    ///
    /// # Errors
    /// If the identity or a socket cannot be used.
    pub fn start(options: TunnelOptions) -> Result<Arc<Self>, StartError> {
        let TunnelOptions { identity, socket, predecessor, handler, stop } = options;
        let stop = stop.child_token();
        let socket = SharedSocket::new(socket, predecessor, stop.clone())?;
        let endpoint = config::endpoint(&identity, &socket)?;
        let (directory, stopped) = (Mutex::default(), CancellationToken::new());
        let retired = stop.child_token();
        let tunnel = Arc::new(Self {
            identity,
            endpoint,
            socket,
            handler,
            directory,
            started: Runtime::now(),
            stop,
            stopped,
            retired,
        });
        Runtime::run_worker("tunnel", tunnel.clone().run());
        Ok(tunnel)
    }

    /// Connects to each of `peers`, and refuses the `removed` nodes.
    ///
    /// The streams of a removed node are reset at once. Streams to a node that has only left
    /// `peers` are reset when it has been silent for 1.5 s: its proxy may outlive its node.
    pub fn set_peers(self: &Arc<Self>, peers: &BTreeMap<u64, SocketAddr>, removed: &[u64]) {
        let mut directory = self.directory.lock();
        directory.removed = removed.iter().copied().map(NodeId).collect();
        let wanted = |node: u64| peers.get(&node).filter(|_| !removed.contains(&node));
        for (_, peer) in directory.peers.extract_if(.., |node, peer| wanted(node.0) != Some(&peer.address)) {
            peer.left.cancel();
        }
        for (node, &address) in peers.keys().filter_map(|&node| Some((NodeId(node), wanted(node)?))) {
            directory.peers.entry(node).or_insert_with(|| {
                let (link, connected, wanted, is_resting) = Default::default();
                let (left, reached) = (self.stop.child_token(), Mutex::new(Runtime::now()));
                let peer =
                    Arc::new(Peer { node, address, link, connected, wanted, is_resting, left, reached });
                Runtime::run_worker("dial a proxy", self.clone().attend(peer.clone()));
                peer
            });
        }
        directory.standing(self.identity.node()).for_each(|peer| peer.wanted.notify_one());
        directory.sweep();
    }

    /// See [`Identity::update`]. Only the connections of peers that it no longer accepts are
    /// closed.
    pub fn update_identity(&self, other: &Identity, roster: Roster) {
        self.identity.update(other, roster);
        for link in self.directory.lock().links.iter().filter_map(Weak::upgrade) {
            if !is_accepted(&link.connection, &self.identity) {
                link.connection.close(REFUSED.into(), b"not a node of this fleet");
            }
        }
    }

    /// Whether `node` is a peer that has sent a packet in the last 1.5 s, or until its rest.
    pub fn is_responsive(&self, node: u64) -> bool {
        self.peer(node).is_some_and(|peer| peer.is_responsive())
    }

    /// Opens a stream to `node`. Returns `None` if it refuses, is no peer or the connection is
    /// lost. Waits for a connection and for the answer without a time limit; it is safe to cancel.
    pub async fn open(&self, node: u64, opening: &[u8]) -> Option<Stream> {
        let peer = self.peer(node)?;
        loop {
            peer.wanted.notify_one();
            let connected = peer.connected.notified();
            let Some(link) = peer.usable_link() else {
                peer.left.run_until_cancelled(connected).await?;
                continue;
            };
            let stream = link.abandoned.run_until_cancelled(link.open(opening)).await.flatten();
            if stream.is_some() || !link.moved.is_cancelled() {
                return stream;
            }
        }
    }

    /// Leaves the reading of the UDP socket to another process, which passes this tunnel's packets
    /// on. `successor` is one end of a `SOCK_SEQPACKET` pair; the other is that process's
    /// [`TunnelOptions::predecessor`]. The tunnel closes when the other end does.
    ///
    /// # Errors
    /// If `successor` cannot be registered with the runtime.
    pub fn retire(&self, successor: UnixDatagram) -> io::Result<()> {
        self.retired.cancel();
        self.socket.retire(successor)
    }

    /// Resets all streams, tells the peers, and gives up the UDP socket.
    pub async fn close(&self) {
        self.stop.cancel();
        self.stopped.cancelled().await;
    }

    fn peer(&self, node: u64) -> Option<Arc<Peer>> {
        self.directory.lock().peers.get(&NodeId(node)).cloned()
    }

    async fn run(self: Arc<Self>) {
        let _stopped = self.stopped.clone().drop_guard();
        let sweep = async {
            loop {
                Runtime::sleep(SWEEP_INTERVAL).await;
                self.directory.lock().sweep();
                self.abandon_silent_links();
            }
        };
        tokio::select! {
            biased;
            () = self.stop.cancelled() => {}
            () = sweep => {}
            () = self.accept() => self.stop.cancel(),
        }
        self.directory.lock().peers.clear();
        self.endpoint.close(CLOSED.into(), b"the proxy has stopped");
        let _ = Runtime::timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await;
        self.socket.release();
    }

    async fn attend(self: Arc<Self>, peer: Arc<Peer>) {
        let attend = async {
            loop {
                let watch = self.retired.run_until_cancelled(self.watch(&peer));
                tokio::select! {
                    biased;
                    _ = futures_util::future::join(self.keep_connected(&peer), watch) => {}
                    () = self.until_unused(&peer) => peer.rest().await,
                }
            }
        };
        peer.left.run_until_cancelled(attend).await;
    }

    async fn keep_connected(&self, peer: &Peer) {
        loop {
            let pause = match Runtime::timeout(DIAL_TIMEOUT, self.dial(peer.node, peer.address)).await {
                Ok(Ok(link)) => {
                    *peer.link.lock() = Some(link.clone());
                    peer.connected.notify_waiters();
                    let lost = link.moved.run_until_cancelled(link.connection.closed()).await;
                    *peer.link.lock() = None;
                    match lost {
                        Some(quinn::ConnectionError::ApplicationClosed(close))
                            if close.error_code == REFUSED.into() =>
                        {
                            REFUSED_PAUSE
                        }
                        Some(quinn::ConnectionError::ConnectionClosed(_)) => REFUSED_PAUSE,
                        _ => REDIAL_PAUSE,
                    }
                }
                Ok(Err(error)) => {
                    tracing::debug!(peer = %peer.node, address = %peer.address, %error, "dial failed");
                    REFUSED_PAUSE
                }
                Err(_) => REDIAL_PAUSE,
            };
            Runtime::sleep(pause).await;
        }
    }

    async fn dial(&self, node: NodeId, address: SocketAddr) -> io::Result<Arc<Link>> {
        let connecting = self.endpoint.connect(address, &dns_name(node, self.identity.fleet()));
        let link = self.admit(connecting.map_err(io::Error::other)?.await?);
        link.filter(|link| link.node == node).ok_or_else(|| io::Error::other("another node answered"))
    }

    /// Registers a connection, or closes it if its node is refused.
    fn admit(&self, connection: quinn::Connection) -> Option<Arc<Link>> {
        let node = certified_node(&connection, self.identity.fleet());
        let mut directory = self.directory.lock();
        let Some(node) = node
            .filter(|node| !directory.removed.contains(node))
            .filter(|_| is_accepted(&connection, &self.identity))
        else {
            connection.close(REFUSED.into(), b"not a node of this fleet");
            return None;
        };
        let link = Link::new(node, connection);
        directory.links.push(Arc::downgrade(&link));
        Some(link)
    }

    async fn accept(self: &Arc<Self>) {
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        while let Some(incoming) = self.endpoint.accept().await {
            if handshakes.available_permits() < HANDSHAKES_MAX / 2 && !incoming.remote_address_validated() {
                // This fails only for validated addresses.
                let _ = incoming.retry();
            } else if let Ok(permit) = handshakes.clone().try_acquire_owned() {
                Runtime::run_task("serve a proxy", self.clone().serve(incoming, permit));
            }
        }
    }

    async fn serve(self: Arc<Self>, incoming: quinn::Incoming, permit: OwnedSemaphorePermit) {
        let Ok(Ok(connection)) = Runtime::timeout(HANDSHAKE_TIMEOUT, incoming.into_future()).await else {
            return;
        };
        drop(permit);
        let Some(link) = self.admit(connection) else { return };
        let mut limit = config::STREAMS_AT_FIRST;
        while let Ok(halves) = link.connection.accept_bi().await {
            // Each open stream holds the link.
            if Arc::strong_count(&link) > limit as usize / 2 && limit < STREAMS_MAX {
                limit *= 2;
                link.connection.set_max_concurrent_bi_streams(limit.into());
            }
            (self.handler)(Incoming::new(link.clone(), halves));
        }
    }
}

impl Directory {
    /// Closes the connections of removed nodes, and silent ones to former peers.
    fn sweep(&mut self) {
        self.links.retain(|link| {
            let Some(link) = link.upgrade() else { return false };
            link.note_packets();
            let has_left = link.connection.side().is_client() && !self.peers.contains_key(&link.node);
            if self.removed.contains(&link.node) {
                link.connection.close(REFUSED.into(), b"the node was removed from the fleet");
            } else if has_left && link.is_silent() {
                link.connection.close(CLOSED.into(), b"the node does not answer");
            }
            true
        });
    }
}
