//! Establishes connections: dials, accepts, and exchanges greetings so that two nodes agree on one
//! connection.
//!
//! After the TLS handshake, the dialling node opens a stream and sends a greeting. The other node
//! replies with its own greeting, waits until its own dial has ended, or closes the connection. No
//! request is sent before both greetings, so a refused connection never leaves the outcome of a
//! request unknown.
//!
//! Must never: identify a node by anything but its certificate, or serve a node without a
//! certificate except for joining.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use longshore_core::ids::{FleetId, NodeId};
use longshore_core::{Instant, Runtime};
use parking_lot::Mutex;
use quinn::crypto::rustls::HandshakeData;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::admission::Stamp;
use super::gatekeeper::Gatekeeper;
use super::greeting::Greeting;
use super::link::{CloseCode, Link, close};
use super::name;
use super::peer::{Admission, DisconnectReason, Peer};
use super::peer_queue::PeerQueue;
use super::pki::Identity;
use super::tls::{ALPN_CLAIM, ALPN_JOIN, ALPN_RAFT, ALPN_RAFT_1, PEER_STREAMS, RECEIVE_WINDOW_BYTES};
use super::traffic::Traffic;
use super::verifier::{certificate_of, is_accepted};
use super::warnings::Warnings;
use super::{Handler, JoinHandler, claim, join};

/// Time limit for a dial. It allows many round trips on any network, and people barely notice it.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for an incoming connection, from its first packet to its greeting.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a peer's dial waits for this node's own dial to end. Longer would be useless, since the
/// own dial may go to an old address of the peer.
const WAIT_FOR_OWN_DIAL: Duration = Duration::from_millis(250);

/// Most concurrent handshakes. Each client can make this node buffer `UNAUTHENTICATED_WINDOW_BYTES`
/// before it has shown a certificate.
const HANDSHAKES_MAX: usize = 64;
/// If fewer handshakes than this are free, clients must first prove that they own their address.
const HANDSHAKES_UNCHECKED: usize = HANDSHAKES_MAX / 2;
/// Most concurrent joins. Each costs a signature and a write to the log.
const JOINS_MAX: usize = 8;
/// Most peers. This is far more than a fleet can have, and prevents that nodes with valid
/// certificates fill memory.
const PEERS_MAX: usize = 8192;

/// The reason sent to a process that has to claim before it may connect.
const UNCLAIMED: &str = "this start of the node has to claim first";

/// The state shared by all tasks of a transport.
pub(super) struct Core {
    pub(super) me: NodeId,
    pub(super) fleet: FleetId,
    pub(super) endpoint: quinn::Endpoint,
    pub(super) client: quinn::ClientConfig,
    pub(super) claimant: quinn::ClientConfig,
    pub(super) identity: Identity,
    pub(super) gatekeeper: Arc<dyn Gatekeeper>,
    pub(super) handler: Arc<dyn Handler>,
    pub(super) join: Option<Arc<dyn JoinHandler>>,
    pub(super) queue: Arc<PeerQueue>,
    /// Lock this before the state of any peer.
    pub(super) directory: Mutex<Directory>,
    pub(super) handshakes: Arc<Semaphore>,
    pub(super) joins: Arc<Semaphore>,
    /// For warnings about clients that are not known peers.
    warnings: Warnings,
    incarnation: u64,
    sequence: AtomicU64,
    generation: AtomicU64,
    pub(super) traffic: Arc<Traffic>,
}

pub(super) struct Directory {
    /// Invariant: contains no removed node.
    pub(super) peers: BTreeMap<NodeId, Arc<Peer>>,
    /// Only grows, like the fleet's own list of removed nodes.
    pub(super) removed: BTreeSet<NodeId>,
    pub(super) closed: bool,
}

pub(super) struct CoreParts {
    pub(super) me: NodeId,
    pub(super) fleet: FleetId,
    pub(super) endpoint: quinn::Endpoint,
    pub(super) client: quinn::ClientConfig,
    pub(super) claimant: quinn::ClientConfig,
    pub(super) identity: Identity,
    pub(super) gatekeeper: Arc<dyn Gatekeeper>,
    pub(super) handler: Arc<dyn Handler>,
    pub(super) join: Option<Arc<dyn JoinHandler>>,
    pub(super) queue: Arc<PeerQueue>,
}

impl Core {
    pub(super) fn new(parts: CoreParts) -> Arc<Self> {
        let CoreParts { me, fleet, endpoint, client, claimant, identity, gatekeeper, handler, join, queue } =
            parts;
        let mut incarnation = [0u8; 8];
        Runtime::entropy(&mut incarnation);
        let directory = Directory { peers: BTreeMap::new(), removed: BTreeSet::new(), closed: false };
        Arc::new(Self {
            me,
            fleet,
            endpoint,
            client,
            claimant,
            identity,
            gatekeeper,
            handler,
            join,
            queue,
            directory: Mutex::new(directory),
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            joins: Arc::new(Semaphore::new(JOINS_MAX)),
            warnings: Warnings::default(),
            incarnation: u64::from_be_bytes(incarnation),
            sequence: AtomicU64::new(1),
            traffic: Arc::default(),
            generation: AtomicU64::new(1),
        })
    }

    fn stamp(&self) -> Stamp {
        Stamp { incarnation: self.incarnation, sequence: self.sequence.fetch_add(1, Ordering::Relaxed) }
    }

    fn link(&self, connection: quinn::Connection) -> Arc<Link> {
        let generation = self.generation.fetch_add(1, Ordering::Relaxed);
        Link::new(generation, connection, Arc::clone(&self.traffic))
    }

    /// Closes a link whose peer would no longer pass a handshake. Returns whether it stays.
    pub(super) fn review(&self, link: &Link) -> bool {
        let stays = is_accepted(&link.connection, &self.identity);
        if !stays {
            link.close(CloseCode::Unauthorised, "the fleet does not know this key");
        }
        stays
    }

    fn warn(&self, address: SocketAddr, why: &str) {
        self.warnings.give(|suppressed| tracing::warn!(%address, suppressed, "refused a connection: {why}"));
    }

    /// Returns the state of a node that asks for a connection. Adds unknown nodes, since a node
    /// that joined recently may connect before this node learns of it.
    fn find_or_add_peer(&self, node: NodeId) -> Result<Arc<Peer>, (CloseCode, &'static str)> {
        let mut directory = self.directory.lock();
        if directory.closed {
            return Err((CloseCode::Shutdown, "shutting down"));
        }
        if node == self.me {
            return Err((
                CloseCode::Unauthorised,
                "both nodes have the same id; do not start two nodes from copies of one state directory",
            ));
        }
        if directory.removed.contains(&node) {
            return Err((CloseCode::Removed, "this node was removed from the fleet"));
        }
        if directory.peers.len() >= PEERS_MAX && !directory.peers.contains_key(&node) {
            return Err((CloseCode::Busy, "too many nodes"));
        }
        Ok(directory.peers.entry(node).or_insert_with(|| Peer::new(node, self.queue.clone())).clone())
    }
}

/// Executes the actions of queued peers: dials, and tells the handler about connections.
pub(super) async fn supervise(core: Arc<Core>) {
    while let Some(peer) = core.queue.next().await {
        let actions = peer.take_actions();
        if let Some((attempt, address)) = actions.dial {
            Runtime::run_task("dial", dial(core.clone(), peer.clone(), attempt, address));
        }
        if actions.announce_down {
            core.handler.on_connection(peer.id, false);
        }
        if actions.announce_up {
            core.handler.on_connection(peer.id, true);
        }
        if actions.announce_removed {
            core.handler.on_removed(peer.id);
        }
        if actions.announce_unclaimed {
            core.gatekeeper.on_turned_away(peer.id);
        }
    }
}

/// Why a dial made no connection.
struct DialFailure {
    why: DisconnectReason,
    /// Whether the reason is likely to persist, so that the next pause is longer.
    is_lasting: bool,
}

impl From<String> for DialFailure {
    fn from(reason: String) -> Self {
        Self { why: DisconnectReason::Unreachable(reason), is_lasting: true }
    }
}

async fn dial(core: Arc<Core>, peer: Arc<Peer>, attempt: u64, address: SocketAddr) {
    let dialled = Runtime::timeout(DIAL_TIMEOUT, connect(&core, &peer, attempt, address)).await;
    let failure = match dialled {
        Ok(Ok(link)) => return run(&core, link, peer).await,
        Ok(Err(failure)) => failure,
        Err(_) => format!("no answer from {address} within {} s", DIAL_TIMEOUT.as_secs()).into(),
    };
    tracing::debug!(peer = %peer.id, %address, why = ?failure.why, "dial failed");
    peer.dial_failed(attempt, failure.why, failure.is_lasting);
}

/// The roster may have changed between the handshake and the link's installation.
async fn run(core: &Core, link: Arc<Link>, peer: Arc<Peer>) {
    match core.review(&link) {
        true => link.run(peer, core.handler.clone()).await,
        false => peer.link_lost(link.generation, DisconnectReason::Unreachable("its key is unknown".into())),
    }
}

async fn connect(
    core: &Core,
    peer: &Arc<Peer>,
    attempt: u64,
    address: SocketAddr,
) -> Result<Arc<Link>, DialFailure> {
    let name = name::dns_name(peer.id, core.fleet);
    let connecting = core
        .endpoint
        .connect_with(core.client.clone(), address, &name)
        .map_err(|e| format!("cannot dial {address}: {e}"))?;
    let connection = connecting.await.map_err(|e| lost(&e, address))?;
    // The handshake has verified the name. Check the id as well, since the identity of the peer
    // depends on it.
    if certified_node(&connection, core.fleet) != Some(peer.id) {
        close(&connection, CloseCode::Unauthorised, "another node answered");
        return Err(format!("another node answered at {address}").into());
    }
    let superseded = || DialFailure {
        why: DisconnectReason::Unreachable("another connection is in use".into()),
        is_lasting: false,
    };
    let broken = |what: String| match connection.close_reason() {
        Some(error) => lost(&error, address),
        None => what.into(),
    };
    let is_first_release = alpn(&connection).as_deref() == Some(ALPN_RAFT_1);
    let (mut send, mut recv) = connection.open_bi().await.map_err(|e| lost(&e, address))?;
    let Some(ours) = peer.greeting_stamp(attempt, || core.stamp()) else {
        close(&connection, CloseCode::Superseded, "another connection is in use");
        return Err(superseded());
    };
    let shown = core.gatekeeper.shown().ok_or_else(|| String::from("this node is starting"))?;
    let hello = Greeting { stamp: ours, data: Some(shown).filter(|_| !is_first_release) };
    send.write_all(&hello.encode()).await.map_err(|e| broken(e.to_string()))?;
    // If finishing fails, reading the reply fails too.
    let _ = send.finish();
    let mut reply = vec![0u8; Greeting::len_of(is_first_release)];
    recv.read_exact(&mut reply).await.map_err(|e| broken(e.to_string()))?;
    let theirs = Greeting::decode(&reply).ok_or_else(|| String::from("its greeting is malformed"))?;
    if !core.gatekeeper.lets_in(peer.id, theirs.data) {
        close(&connection, CloseCode::Unclaimed, UNCLAIMED);
        return Err(String::from("it has restarted and not claimed yet").into());
    }
    let link = core.link(connection.clone());
    if !peer.dialled(attempt, &link, theirs.stamp) {
        link.close(CloseCode::Superseded, "another connection is in use");
        return Err(superseded());
    }
    tracing::debug!(peer = %peer.id, %address, "connected");
    Ok(link)
}

fn lost(error: &quinn::ConnectionError, address: SocketAddr) -> DialFailure {
    let temporary = [Some(CloseCode::Superseded), Some(CloseCode::Unclaimed)];
    let is_lasting = !temporary.contains(&CloseCode::of(error));
    let why = match DisconnectReason::from(error) {
        DisconnectReason::Unreachable(reason) => {
            DisconnectReason::Unreachable(format!("{address}: {reason}"))
        }
        other => other,
    };
    DialFailure { why, is_lasting }
}

/// Accepts connections until the endpoint is closed.
pub(super) async fn accept(core: Arc<Core>) {
    while let Some(incoming) = core.endpoint.accept().await {
        let Ok(permit) = core.handshakes.clone().try_acquire_owned() else {
            incoming.refuse();
            continue;
        };
        let crowded = core.handshakes.available_permits() < HANDSHAKES_UNCHECKED;
        if crowded && !incoming.remote_address_validated() {
            // This fails only for validated addresses, which the condition excludes.
            let _ = incoming.retry();
            continue;
        }
        Runtime::run_task("answer a connection", answer(core.clone(), incoming, permit));
    }
}

/// A client that has completed the handshake.
enum Caller {
    Peer { peer: Arc<Peer>, link: Arc<Link>, hello: Greeting, reply: quinn::SendStream },
    Claimant(NodeId, quinn::Connection),
    Joiner(quinn::Connection),
}

async fn answer(core: Arc<Core>, incoming: quinn::Incoming, permit: OwnedSemaphorePermit) {
    let address = incoming.remote_address();
    match Runtime::timeout(HANDSHAKE_TIMEOUT, identify(&core, incoming)).await {
        Ok(Ok(Caller::Peer { peer, link, hello, reply })) => {
            drop(permit);
            if admit(&core, &peer, &link, hello, reply).await {
                tracing::debug!(peer = %peer.id, %address, "accepted");
                run(&core, link, peer).await;
            }
        }
        Ok(Ok(Caller::Claimant(from, connection))) => {
            drop(permit);
            claim::serve(&core, from, connection).await;
        }
        // The permit is kept, since a joining node has no certificate.
        Ok(Ok(Caller::Joiner(connection))) => join::serve(&core, connection, permit).await,
        Ok(Err(reason)) => tracing::debug!(%address, reason, "connection refused"),
        Err(_) => tracing::debug!(%address, "handshake timed out"),
    }
}

async fn identify(core: &Core, incoming: quinn::Incoming) -> Result<Caller, String> {
    let address = incoming.remote_address();
    let connection = incoming.await.map_err(|e| {
        // Anybody can break off a handshake, but an invalid certificate deserves a warning.
        if matches!(e, quinn::ConnectionError::TransportError(_)) {
            core.warn(address, &e.to_string());
        }
        e.to_string()
    })?;
    let refuse = |code: CloseCode, reason: &str| {
        close(&connection, code, reason);
        Err(reason.to_owned())
    };
    let protocol = alpn(&connection);
    match protocol.as_deref() {
        Some(ALPN_RAFT | ALPN_RAFT_1 | ALPN_CLAIM) => {}
        Some(ALPN_JOIN) => return Ok(Caller::Joiner(connection)),
        _ => return refuse(CloseCode::Violation, "unknown protocol"),
    }
    let Some(node) = certified_node(&connection, core.fleet) else {
        core.warn(address, "it has no certificate of a node of this fleet");
        return refuse(CloseCode::Unauthorised, "a certificate of a node of this fleet is required");
    };
    let peer = match core.find_or_add_peer(node) {
        Ok(peer) => peer,
        Err((code, reason)) => {
            if code == CloseCode::Unauthorised {
                core.warn(address, reason);
            }
            return refuse(code, reason);
        }
    };
    if protocol.as_deref() == Some(ALPN_CLAIM) {
        return Ok(Caller::Claimant(node, connection));
    }
    if core.gatekeeper.shown().is_none() {
        return refuse(CloseCode::Busy, "this node is starting");
    }
    connection.set_receive_window(RECEIVE_WINDOW_BYTES.into());
    connection.set_max_concurrent_bi_streams(PEER_STREAMS.into());
    let (reply, mut recv) = connection.accept_bi().await.map_err(|e| e.to_string())?;
    let mut hello = vec![0u8; Greeting::len_of(protocol.as_deref() == Some(ALPN_RAFT_1))];
    recv.read_exact(&mut hello).await.map_err(|e| e.to_string())?;
    let Some(hello) = Greeting::decode(&hello) else {
        peer.warn("refused a connection: its greeting is malformed");
        return refuse(CloseCode::Violation, "the greeting is malformed");
    };
    if !core.gatekeeper.lets_in(node, hello.data) {
        return refuse(CloseCode::Unclaimed, UNCLAIMED);
    }
    Ok(Caller::Peer { peer, link: core.link(connection), hello, reply })
}

/// Decides on a peer's request to connect, and answers it. Returns whether `link` is in use now.
async fn admit(
    core: &Core,
    peer: &Arc<Peer>,
    link: &Arc<Link>,
    hello: Greeting,
    mut reply: quinn::SendStream,
) -> bool {
    let deadline = Instant::now() + WAIT_FOR_OWN_DIAL;
    let ours = loop {
        let settled = peer.settled();
        let waited = Instant::now() >= deadline;
        match peer.admit(core.me, link, hello.stamp, waited, || core.stamp()) {
            Admission::Accept(ours) => break ours,
            Admission::Duplicate => {
                link.close(CloseCode::Superseded, "another connection is in use");
                return false;
            }
            Admission::Ended => {
                let (code, reason) = match core.find_or_add_peer(peer.id) {
                    Err(refusal) => refusal,
                    Ok(_) => (CloseCode::Superseded, "this node was removed and came back"),
                };
                link.close(code, reason);
                return false;
            }
            // Decide again after the own dial has ended or the time is up.
            Admission::Wait => drop(Runtime::timeout_at(deadline, settled).await),
        }
    };
    // If sending fails, the connection is lost, and `Link::run` notices that.
    let shown = core.gatekeeper.shown().filter(|_| hello.data.is_some());
    let _ = reply.write_all(&Greeting { stamp: ours, data: shown }.encode()).await;
    let _ = reply.finish();
    true
}

fn alpn(connection: &quinn::Connection) -> Option<Vec<u8>> {
    connection.handshake_data()?.downcast::<HandshakeData>().ok()?.protocol
}

/// The node that the peer's certificate names. The handshake has verified the certificate's chain.
pub(super) fn certified_node(connection: &quinn::Connection, fleet: FleetId) -> Option<NodeId> {
    name::node_id_of(&certificate_of(connection)?, fleet).ok()
}
