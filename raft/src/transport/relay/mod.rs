//! Sends requests through a third node, the *helper*, while the direct link to a peer is broken.
//! So one broken link changes nothing for the layers above.
//!
//! The relay wraps a transport, its handler and its gatekeeper. Both ends greet each other through
//! the helper, so the gatekeepers decide as they do for a connection. A helper never relays again.
//!
//! Invariant: when the way to a peer changes, unanswered requests fail, unless they are known to
//! have arrived. So no request is acknowledged that a later one on its lane has overtaken.

mod message;
mod receiving;
mod search;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use longshore_core::{Instant, NodeId};
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

pub use self::message::RELAY_TAG;
use self::message::{Cargo, Head};
use super::gatekeeper::{ClaimError, Gatekeeper};
use super::{BoxFuture, Handler, Lane, TrafficTotals, Transport, TransportError, TransportRef};

type Reply = Result<Bytes, TransportError>;
type OutlookSource = Box<dyn Fn() -> Outlook + Send + Sync>;

const CONNECTED_WITHIN: Duration = Duration::from_secs(2);

/// What the failure detector knows, as far as it matters for detours.
#[derive(Debug, Clone, Default)]
pub struct Outlook {
    /// The living nodes that may help. Empty while the fleet has nodes without a relay.
    pub helpers: Vec<NodeId>,
    /// How much longer than usual an answer may take, because hosts are overloaded.
    pub grace: Duration,
}

/// A peer that is reached through a helper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Detour {
    pub peer: NodeId,
    pub helper: NodeId,
    pub since: Instant,
}

#[derive(Clone)]
struct Way {
    detour: Detour,
    /// Ids of the starts that have greeted each other: this node's, and the peer's.
    starts: (u64, u64),
    /// Fails the requests that are under way on it.
    ended: CancellationToken,
    calls: Arc<Calls>,
}

/// The lanes of requests that users wait for, and that nobody may repeat.
const CALL_LANES: [Lane; 2] = [Lane::Control, Lane::Bulk];

/// The requests of a way on the [`CALL_LANES`].
#[derive(Default)]
struct Calls {
    sent: AtomicU64,
    /// All had arrived when the way ended, so their replies still count.
    have_arrived: AtomicBool,
}

#[derive(Default)]
struct State {
    ways: BTreeMap<NodeId, Way>,

    /// Peers for which a task looks for a way.
    searching: BTreeSet<NodeId>,
    /// Peers that have greeted this node, and have sent no request on a detour since. They send
    /// none if this node was only slow.
    greeters: BTreeSet<NodeId>,
    /// Peers that want a claim, with the helper that has said so.
    claims: BTreeMap<NodeId, NodeId>,
    removed: BTreeSet<NodeId>,
}

/// A transport that detours through a third node while a direct link is broken. It is the handler
/// and the gatekeeper of the transport below.
pub struct Relay {
    this: Weak<Self>,
    handler: Arc<dyn Handler>,
    gatekeeper: Arc<dyn Gatekeeper>,
    /// Weak, since the transport owns its handler.
    direct: OnceLock<Weak<dyn Transport>>,
    /// With the time at which it was set.
    outlook: OnceLock<(OutlookSource, Instant)>,
    state: RwLock<State>,
    /// The start of each peer that the gatekeeper has let in last. It has a lock of its own, since
    /// the transport below asks its gatekeeper under locks that requests take after `state`.
    admitted: Mutex<BTreeMap<NodeId, u64>>,
    closed: CancellationToken,
}

impl std::fmt::Debug for Relay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Relay").field(&self.detours()).finish()
    }
}

/// The transport that the layers above use.
struct Relayed {
    relay: Arc<Relay>,
    direct: TransportRef,
}

impl Relay {
    pub fn new(gatekeeper: Arc<dyn Gatekeeper>, handler: Arc<dyn Handler>) -> Arc<Self> {
        let (direct, outlook, state, admitted, closed) = Default::default();
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            handler,
            gatekeeper,
            direct,
            outlook,
            state,
            admitted,
            closed,
        })
    }

    /// Wraps the transport that was started with this relay.
    pub fn over(self: &Arc<Self>, direct: TransportRef) -> TransportRef {
        self.direct.get_or_init(|| Arc::downgrade(&direct));
        Arc::new(Relayed { relay: Arc::clone(self), direct })
    }

    /// Before this call, it looks for no detour.
    pub fn set_outlook(&self, source: impl Fn() -> Outlook + Send + Sync + 'static) {
        self.outlook.get_or_init(|| (Box::new(source), Instant::now()));
    }

    fn outlook(&self) -> Outlook {
        self.outlook.get().map(|(source, _)| source()).unwrap_or_default()
    }

    /// The peers without a direct link.
    pub fn detours(&self) -> Vec<Detour> {
        self.state.read().ways.values().map(|way| way.detour).collect()
    }

    /// A node that has just started may only be slow to connect, so it takes part in no detour.
    fn is_connecting(&self) -> bool {
        self.outlook.get().is_some_and(|(_, since)| since.elapsed() < CONNECTED_WITHIN)
    }

    fn is_admitted(&self, peer: NodeId, start: u64) -> bool {
        self.admitted.lock().get(&peer) == Some(&start)
    }

    fn direct(&self) -> Option<TransportRef> {
        self.direct.get()?.upgrade()
    }

    fn ask(&self, to: NodeId, lane: Lane, message: Bytes, timeout: Duration) -> BoxFuture<Reply> {
        let closed = || TransportError::Unreachable { to, reason: "the transport is closed".to_owned() };
        match self.direct() {
            Some(direct) => direct.request(to, lane, message, timeout),
            None => Box::pin(std::future::ready(Err(closed()))),
        }
    }

    fn forward(
        &self,
        (helper, to): (NodeId, NodeId),
        lane: Lane,
        (cargo, body): (Cargo, &[u8]),
        timeout: Duration,
    ) -> BoxFuture<Reply> {
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let sent = self.ask(helper, lane, Head::Forward { to, timeout_ms, cargo }.with(body), timeout);
        Box::pin(async move { sent.await.map_err(|error| message::error_of(error, to)) })
    }

    fn request_by(&self, way: &Way, lane: Lane, body: &[u8], timeout: Duration) -> BoxFuture<Reply> {
        let (Detour { peer: to, helper, .. }, (from_start, to_start)) = (way.detour, way.starts);
        let mut sent =
            self.forward((helper, to), lane, (Cargo::Request { from_start, to_start }, body), timeout);
        let Way { ended, calls, .. } = way.clone();
        Box::pin(async move {
            let has_arrived = || CALL_LANES.contains(&lane) && calls.have_arrived.load(Ordering::SeqCst);
            let reply = match ended.run_until_cancelled(&mut sent).await {
                None if has_arrived() => Some(sent.await),
                // A reply that has raced with the end may be from after a later request.
                reply => reply.filter(|_| !ended.is_cancelled() || has_arrived()),
            };
            reply.unwrap_or_else(|| {
                Err(TransportError::NoReply { to, reason: "the way to it has changed".into() })
            })
        })
    }

    /// Uses a helper from now on. Two nodes that greet each other at the same time may use two.
    fn begin_detour(&self, peer: NodeId, helper: NodeId, starts: (u64, u64)) {
        let mut state = self.state.write();
        if state.ways.get(&peer).is_some_and(|way| way.starts == starts) {
            return;
        }
        tracing::warn!(%peer, %helper, "the link to a peer is broken; using a third node");
        let detour = Detour { peer, helper, since: Instant::now() };
        let earlier = state
            .ways
            .insert(peer, Way { detour, starts, ended: CancellationToken::new(), calls: Arc::default() });
        earlier.iter().for_each(|way| way.ended.cancel());
        self.direct().iter().for_each(|direct| direct.cancel_pending(peer));
        drop(state);
        self.search(peer);
    }

    fn end_detours(&self, is_ended: impl Fn(&Way) -> bool) {
        self.state
            .write()
            .ways
            .extract_if(.., |_, way| is_ended(way))
            .for_each(|(_, way)| way.ended.cancel());
    }
}

impl Transport for Relayed {
    fn request(&self, to: NodeId, lane: Lane, body: Bytes, timeout: Duration) -> BoxFuture<Reply> {
        // Held until the request is on its lane, so that a change of the way fails it.
        let state = self.relay.state.read();
        if let Some(way) = state.ways.get(&to) {
            if !self.relay.is_admitted(to, way.starts.1) {
                let reason = "another start of it has connected".to_owned();
                return Box::pin(std::future::ready(Err(TransportError::Unreachable { to, reason })));
            }
            let sent = self.relay.request_by(way, lane, &body, timeout);
            way.calls.sent.fetch_add(CALL_LANES.contains(&lane).into(), Ordering::SeqCst);
            return sent;
        }
        let (sent, relay) = (self.direct.request(to, lane, body, timeout), Arc::clone(&self.relay));
        Box::pin(async move {
            let reply = sent.await;
            if matches!(reply, Err(TransportError::Unreachable { .. } | TransportError::NoReply { .. })) {
                relay.search(to);
            }
            reply
        })
    }

    fn cancel_pending(&self, to: NodeId) {
        self.relay.end_detours(|way| way.detour.peer == to || way.detour.helper == to);
        self.direct.cancel_pending(to);
        self.relay.search(to);
    }

    fn set_peers(&self, peers: Vec<(NodeId, SocketAddr)>, removed: Vec<NodeId>) {
        self.relay.state.write().removed.extend(&removed);
        self.relay
            .end_detours(|way| removed.contains(&way.detour.peer) || removed.contains(&way.detour.helper));
        self.direct.set_peers(peers, removed);
    }

    fn claim(
        &self,
        to: Option<NodeId>,
        address: SocketAddr,
        claim: Bytes,
        timeout: Duration,
    ) -> BoxFuture<Result<(NodeId, Bytes), ClaimError>> {
        let Some((to, helper)) = to.and_then(|to| self.relay.state.write().claims.remove_entry(&to)) else {
            return self.direct.claim(to, address, claim, timeout);
        };
        let sent = self.relay.forward((helper, to), Lane::Control, (Cargo::Claim, &claim), timeout);
        Box::pin(async move {
            sent.await.map(|answer| (to, answer)).map_err(|it| ClaimError::Failed(it.to_string()))
        })
    }

    fn traffic(&self) -> TrafficTotals {
        self.direct.traffic()
    }

    fn local_addr(&self) -> SocketAddr {
        self.direct.local_addr()
    }

    fn close(&self) -> BoxFuture<()> {
        self.relay.closed.cancel();
        self.direct.close()
    }
}

impl Drop for Relayed {
    fn drop(&mut self) {
        self.relay.closed.cancel();
    }
}
