//! The transport port: requests and replies between nodes, over ordered lanes.
//!
//! A *lane* is an ordered stream of requests from one node to another. The peer's [`Handler`]
//! receives the requests of a lane in the order they were sent; some may be lost. Replies may
//! arrive in any order. A slow lane does not delay the others. The transport owns connections,
//! framing, limits and the verification of peers.
//!
//! Must never: interpret a body, or retry a request.
//!
//! The modules, from the top:
//! - `quic` implements the port;
//! - `endpoint` dials, accepts and greets;
//! - `link` reads and writes the streams of one connection;
//! - `peer` holds the state of one peer and its waiting requests;
//! - `admission`, `delivery_fence`, `outbox`, `pending_replies`, `frame` and `lanes` are pure parts
//!   of these;
//! - `pki`, `name`, `pem`, `verifier` and `tls` handle keys, certificates and TLS;
//! - `user_pki` and `api_tls` secure the HTTP API, which has an authority of its own;
//! - `gatekeeper` and `claim` detect a node that runs on a copy of its data folder;
//! - `join` serves nodes that have no certificate yet;
//! - `tunnel` carries TCP connections between proxies, on a port of its own;
//! - `relay` wraps any transport, and goes around a broken link;
//! - `traffic` counts bytes.

mod admission;
pub mod api_tls;
mod batching;
mod claim;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod delivery_fence;
mod endpoint;
mod frame;
pub mod gatekeeper;
mod greeting;
#[cfg(test)]
mod hostile_tests;
pub mod join;
mod lanes;
mod link;
mod name;
mod outbox;
mod peer;
mod peer_queue;
mod pem;
mod pending_replies;
pub mod pki;
mod pki_error;
pub mod quic;
#[cfg(test)]
mod recorded_tests;
pub mod relay;
#[cfg(test)]
mod test_net;
mod tls;
mod traffic;
mod train;
pub mod tunnel;
pub mod user_pki;
pub mod validity;
mod verifier;
mod warnings;

#[cfg(any(test, feature = "testing"))]
pub mod memory;
#[cfg(test)]
mod memory_tests;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use longshore_core::ids::NodeId;

pub use gatekeeper::{ClaimError, Gatekeeper};
pub use name::{fleet_of, node_id_of};
pub use tls::{TlsError, default_crypto};
pub use traffic::TrafficTotals;

/// A boxed future that owns what it needs.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// The kind of a request, which determines its stream, priority and size limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Failure detector and Raft heartbeats. Small, with the highest priority.
    Heartbeat,
    /// Votes, forwarded commands, read indexes, leadership transfers.
    Control,
    /// Log replication. Groups share a few streams, chosen by `key % APPEND_STREAMS`. Requests with
    /// the same key stay in order.
    Append { key: u32 },
    /// Chunks of snapshots and blobs, with the lowest priority.
    Bulk,
}

/// Number of append streams per peer. With several streams, one lost packet does not delay all
/// keys. quinn's limit is 100 bidirectional streams.
pub const APPEND_STREAMS: u32 = 4;

impl Lane {
    /// Most bytes of one request or reply body on this lane.
    pub const fn max_body_bytes(self) -> usize {
        match self {
            Lane::Heartbeat => 64 << 10,
            Lane::Control => 4 << 20,
            Lane::Append { .. } => 20 << 20,
            Lane::Bulk => 1 << 20,
        }
    }

    /// Most unanswered requests on one stream of this lane. Further requests fail at once.
    pub const fn max_unanswered(self) -> usize {
        match self {
            // The failure detector suspects a peer long before this many heartbeats are unanswered.
            Lane::Heartbeat => 64,
            // A busy node forwards this many commands at a time.
            Lane::Control => 4096,
            // At most 64 groups share a stream, with several batches each in flight.
            Lane::Append { .. } => 1024,
            // More chunks would only wait here instead of at their source.
            Lane::Bulk => 64,
        }
    }
}

/// Why a request has no reply.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TransportError {
    /// The request was certainly not delivered: no address, no connection, or a full queue. It is
    /// safe to retry it on another node.
    #[error("node {to} cannot be reached: {reason}")]
    Unreachable { to: NodeId, reason: String },
    /// The request was sent, but the connection was lost, or it timed out or was cancelled. Its
    /// outcome is unknown.
    #[error("no reply from node {to}: {reason}")]
    NoReply { to: NodeId, reason: String },
    /// The peer's handler refused the request.
    #[error("node {to} refused the request: {reason}")]
    Refused { to: NodeId, reason: String },
    /// The body exceeds the lane's limit. The request was not sent.
    #[error("a message of {len} bytes is over the limit of {limit} bytes")]
    TooLarge { len: usize, limit: usize },
    /// The peer closed the connection because this node is no longer in the fleet.
    #[error("node {to} says that this node was removed from the fleet")]
    Removed { to: NodeId },
}

/// Sends requests to peers.
pub trait Transport: Send + Sync + 'static {
    /// Sends `body` to `to`, and resolves to the reply. The request enters the lane when this
    /// function is called, not when the future is first polled. Dropping the future discards the
    /// reply but does not cancel the request.
    fn request(
        &self,
        to: NodeId,
        lane: Lane,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<Result<Bytes, TransportError>>;
    /// Fails all unanswered requests to `to` at once. Used when the peer is suspected.
    fn cancel_pending(&self, to: NodeId);
    /// Sets the addresses of peers, and adds to the nodes that were removed from the fleet.
    ///
    /// The transport closes the connections of a removed node, tells it why
    /// ([`Handler::on_removed`]), and never accepts it again, since ids are not reused. A node in
    /// neither list stays unchanged: it may have joined recently, and its certificate proves that.
    /// The lists may contain this node. An address only says where to dial; the certificate
    /// identifies the node. Connections that the node's identity no longer accepts are closed.
    fn set_peers(&self, peers: Vec<(NodeId, SocketAddr)>, removed: Vec<NodeId>);
    /// Asks a peer to accept this start of the node, before the two connect. The peer is `to`, or
    /// any node of the fleet at `address`. Resolves to the node that answered, and the answer of
    /// its [`Gatekeeper`]. Transports without gatekeepers do not support claims.
    fn claim(
        &self,
        to: Option<NodeId>,
        address: SocketAddr,
        claim: Bytes,
        timeout: Duration,
    ) -> BoxFuture<Result<(NodeId, Bytes), ClaimError>> {
        let _ = (to, address, claim, timeout);
        Box::pin(std::future::ready(Err(ClaimError::Unknown)))
    }
    /// Bytes sent and received. Zero for transports that do not count them.
    fn traffic(&self) -> TrafficTotals {
        TrafficTotals::default()
    }
    /// The address to which the transport is bound.
    fn local_addr(&self) -> SocketAddr;
    /// Closes all connections and stops listening.
    fn close(&self) -> BoxFuture<()>;
}

/// Replies to one request. If it is dropped without a reply, the sender gets
/// [`TransportError::Refused`].
pub struct Replier {
    /// `None` after the reply.
    send: Option<SendAnswer>,
}

type SendAnswer = Box<dyn FnOnce(Result<Bytes, String>) + Send>;

impl Replier {
    /// Creates a replier that calls `send` exactly once. For implementations of transports.
    pub fn new(send: impl FnOnce(Result<Bytes, String>) + Send + 'static) -> Self {
        Self { send: Some(Box::new(send)) }
    }

    pub fn reply(self, body: Bytes) {
        self.answer(Ok(body));
    }

    /// Refuses the request, with a reason that the sender can log.
    pub fn refuse(self, reason: impl Into<String>) {
        self.answer(Err(reason.into()));
    }

    fn answer(mut self, answer: Result<Bytes, String>) {
        if let Some(send) = self.send.take() {
            send(answer);
        }
    }
}

impl Drop for Replier {
    fn drop(&mut self) {
        if let Some(send) = self.send.take() {
            send(Err("the request was dropped without a reply".into()));
        }
    }
}

impl std::fmt::Debug for Replier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Replier")
    }
}

/// Receives requests, in order per lane. The transport's tasks call it, so it must not block; spawn
/// a task for long work.
pub trait Handler: Send + Sync + 'static {
    fn on_request(&self, from: NodeId, lane: Lane, body: Bytes, replier: Replier);
    /// `up` is true when a connection with `peer` was established, and false when it was lost.
    fn on_connection(&self, peer: NodeId, up: bool) {
        let _ = (peer, up);
    }
    /// Peer `by` refused this node because it was removed from the fleet.
    fn on_removed(&self, by: NodeId) {
        let _ = by;
    }
}

/// Answers nodes that want to join and have no certificate yet. Each sends one request and gets one
/// reply, of at most [`join::JOIN_MAX_BYTES`] each.
pub trait JoinHandler: Send + Sync + 'static {
    fn on_join(&self, from: SocketAddr, body: Bytes) -> BoxFuture<Result<Bytes, String>>;
}

/// A shared transport.
pub type TransportRef = Arc<dyn Transport>;
