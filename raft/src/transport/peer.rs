//! The state of one peer: its address, the connection in use, and the requests waiting for it.
//!
//! At most one connection (a [`Link`]) is in use at a time. Requests are queued here and not on the
//! connection, so that a new connection can send what the old one did not.
//!
//! Invariants:
//! - requests sent over a lost link fail before the next link is used;
//! - requests of an older link are never delivered after those of a newer one (see
//!   [`DeliveryFence`]).
//!
//! Must never: call the handler while `state` is locked.

mod rest;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::backoff::doubled;
use longshore_core::ids::NodeId;
use longshore_core::{Instant, Runtime};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::admission::{self, Stamp, Verdict, View};
use super::delivery_fence::DeliveryFence;
use super::frame::{Batch, Frame, Kind};
use super::lanes::{STREAMS, StreamIndex};
use super::link::{CloseCode, Link};
use super::outbox::{Forgotten, Outbox, ReplySender};
use super::peer_queue::PeerQueue;
use super::warnings::Warnings;
use super::{Lane, TransportError};

pub(super) use rest::Received;

/// Pause after a lost connection. It doubles with each consecutive failure.
const BACKOFF_MIN: Duration = Duration::from_millis(25);
/// Longest pause. A node that returns is found at the latest after this time.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A connection that lasted this long resets the count of consecutive failures.
const STABLE: Duration = Duration::from_secs(1);

const NOT_ACCEPTED: &str = "it has not accepted this start of the node yet";

/// Why there is no connection to a peer.
#[derive(Debug, Clone)]
pub(super) enum DisconnectReason {
    Unreachable(String),
    /// The peer says that this node was removed from the fleet.
    Removed,
    /// The peer has not accepted this start of the node, which has to claim first.
    Unclaimed,
}

impl DisconnectReason {
    /// The error for a request that was not sent.
    fn unsent(&self, to: NodeId) -> TransportError {
        match self {
            DisconnectReason::Unreachable(reason) => {
                TransportError::Unreachable { to, reason: reason.clone() }
            }
            DisconnectReason::Removed => TransportError::Removed { to },
            DisconnectReason::Unclaimed => TransportError::Unreachable { to, reason: NOT_ACCEPTED.into() },
        }
    }

    /// The error for a request that was sent and not answered.
    fn unanswered(&self, to: NodeId) -> TransportError {
        let reason = match self {
            DisconnectReason::Unreachable(reason) => reason.clone(),
            DisconnectReason::Removed => "it says that this node was removed from the fleet".into(),
            DisconnectReason::Unclaimed => NOT_ACCEPTED.into(),
        };
        TransportError::NoReply { to, reason }
    }
}

enum LinkState {
    Down { retry_at: Option<Instant>, why: DisconnectReason },
    Dialling { attempt: u64, started: bool },
    Up { link: Arc<Link>, stamp: Stamp, since: Instant },
}

struct State {
    address: Option<SocketAddr>,
    route: LinkState,
    outboxes: [Outbox; STREAMS],
    attempts: u64,
    /// Consecutive failed dials and short connections.
    failures: u32,
    /// Set for good when the peer was removed from the fleet or the transport is closed.
    ended: Option<DisconnectReason>,
    /// Generation of the link that was announced to the handler.
    announced: Option<u64>,
    /// The peer says that this node was removed, and the handler does not know it yet.
    removed_to_announce: bool,
    /// The peer requires a claim, and the gatekeeper does not know it yet.
    unclaimed_to_announce: bool,
    is_queued: bool,
}

/// Actions for the supervisor, which executes them without holding the peer's lock.
#[derive(Debug, Default)]
pub(super) struct PeerActions {
    pub(super) dial: Option<(u64, SocketAddr)>,
    pub(super) announce_down: bool,
    pub(super) announce_up: bool,
    pub(super) announce_removed: bool,
    pub(super) announce_unclaimed: bool,
}

/// The answer to a peer that asks for a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    /// Accepted. The stamp is for this node's reply.
    Accept(Stamp),
    /// This node's own dial has priority. Ask again when it has ended.
    Wait,
    /// The request is older than the connection in use.
    Duplicate,
    /// The peer was removed, or the transport is closed.
    Ended,
}

pub(super) struct Peer {
    pub(super) id: NodeId,
    state: Mutex<State>,
    /// Notified when a dial has ended or a link is up.
    settled: Notify,
    fences: [DeliveryFence; STREAMS],
    queue: Arc<PeerQueue>,
    warnings: Warnings,
}

/// A request that waits for its reply.
pub(super) struct Waiter {
    stream: StreamIndex,
    id: u64,
    reply: oneshot::Receiver<Result<Bytes, TransportError>>,
}

/// Errors for callers. They are collected while the state is locked, and delivered afterwards.
#[derive(Default)]
struct Failures(Vec<(ReplySender, TransportError)>);

impl Failures {
    fn add(&mut self, senders: Vec<ReplySender>, error: &TransportError) {
        self.0.extend(senders.into_iter().map(|s| (s, error.clone())));
    }

    fn deliver(self) {
        for (sender, error) in self.0 {
            // Fails if the caller has stopped waiting.
            let _ = sender.send(Err(error));
        }
    }
}

impl Peer {
    pub(super) fn new(id: NodeId, queue: Arc<PeerQueue>) -> Arc<Self> {
        let mut streams = StreamIndex::all();
        let outboxes = std::array::from_fn(|_| {
            let stream = streams.next().expect("there are as many streams as outboxes");
            Outbox::new(stream.limits())
        });
        let state = State {
            address: None,
            route: LinkState::Down {
                retry_at: None,
                why: DisconnectReason::Unreachable("never connected".into()),
            },
            outboxes,
            attempts: 0,
            failures: 0,
            ended: None,
            announced: None,
            removed_to_announce: false,
            unclaimed_to_announce: false,
            is_queued: false,
        };
        let fences = std::array::from_fn(|_| DeliveryFence::default());
        let (state, settled, warnings) = (Mutex::new(state), Notify::new(), Warnings::default());
        Arc::new(Self { id, state, settled, fences, queue, warnings })
    }

    /// Makes the supervisor call [`Peer::take_actions`].
    fn add_to_queue(self: &Arc<Self>, state: &mut State) {
        if !state.is_queued {
            state.is_queued = true;
            self.queue.add(self.clone());
        }
    }

    /// Sets the address to dial. A new address ends the pause after a failure.
    pub(super) fn set_address(self: &Arc<Self>, address: SocketAddr) {
        let mut state = self.state.lock();
        if state.address.replace(address) == Some(address) {
            return;
        }
        state.failures = 0;
        match &mut state.route {
            LinkState::Down { retry_at, .. } => *retry_at = None,
            LinkState::Dialling { .. } => self.start_dialling(&mut state),
            LinkState::Up { .. } => {}
        }
    }

    /// Makes the supervisor dial. The result of a dial already under way will be ignored.
    fn start_dialling(self: &Arc<Self>, state: &mut State) {
        state.attempts += 1;
        state.route = LinkState::Dialling { attempt: state.attempts, started: false };
        self.add_to_queue(state);
    }

    /// Queues a request, and dials if there is no connection.
    pub(super) fn enqueue(self: &Arc<Self>, lane: Lane, body: Bytes) -> Result<Waiter, TransportError> {
        let (stream, to) = (StreamIndex::of(lane), self.id);
        let key = if let Lane::Append { key } = lane { key } else { 0 };
        let mut state = self.state.lock();
        if let Some(why) = &state.ended {
            return Err(why.unsent(to));
        }
        if let LinkState::Down { retry_at, why } = &state.route {
            if state.address.is_none() {
                return Err(TransportError::Unreachable { to, reason: "its address is not known".into() });
            }
            if retry_at.is_some_and(|at| Instant::now() < at) {
                return Err(why.unsent(to));
            }
        }
        let (sender, reply) = oneshot::channel();
        let id = state.outboxes[stream.get()]
            .push(key, body, sender)
            .map_err(|full| TransportError::Unreachable { to, reason: full.to_string() })?;
        match &state.route {
            LinkState::Up { link, .. } => link.wake(stream),
            LinkState::Dialling { .. } => {}
            LinkState::Down { .. } => self.start_dialling(&mut state),
        }
        Ok(Waiter { stream, id, reply })
    }

    /// Resolves to the reply, or fails at `deadline`.
    pub(super) async fn wait(
        self: Arc<Self>,
        mut waiter: Waiter,
        deadline: Instant,
    ) -> Result<Bytes, TransportError> {
        let to = self.id;
        match Runtime::timeout_at(deadline, &mut waiter.reply).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(TransportError::NoReply { to, reason: "the transport was closed".into() }),
            Err(_) => Err(self.timed_out(&waiter)),
        }
    }

    fn timed_out(&self, waiter: &Waiter) -> TransportError {
        let (to, mut state) = (self.id, self.state.lock());
        match state.outboxes[waiter.stream.get()].forget(waiter.id) {
            Forgotten::Sent => TransportError::NoReply { to, reason: "timed out".into() },
            Forgotten::Unsent => {
                let reason = match (&state.route, state.address) {
                    (LinkState::Dialling { .. }, Some(address)) => {
                        format!("not sent in time: still dialling {address}")
                    }
                    _ => "not sent in time: too many requests on this lane".into(),
                };
                TransportError::Unreachable { to, reason }
            }
        }
    }

    /// Fails all unanswered requests.
    pub(super) fn cancel_pending(&self) {
        let mut failures = Failures::default();
        let why = DisconnectReason::Unreachable("cancelled".into());
        self.fail_waiting(&mut self.state.lock(), &why, &mut failures);
        failures.deliver();
    }

    fn fail_waiting(&self, state: &mut State, why: &DisconnectReason, failures: &mut Failures) {
        for outbox in &mut state.outboxes {
            let (queued, sent) = outbox.take_waiting();
            failures.add(queued, &why.unsent(self.id));
            failures.add(sent, &why.unanswered(self.id));
        }
    }

    /// Returns the actions to execute now. Only the supervisor calls this, so that the handler
    /// learns of events in order.
    pub(super) fn take_actions(self: &Arc<Self>) -> PeerActions {
        let mut state = self.state.lock();
        state.is_queued = false;
        let address = state.address;
        let mut actions = PeerActions::default();
        if let LinkState::Dialling { attempt, started: started @ false } = &mut state.route {
            *started = true;
            let address = address.expect("a peer is dialled only if its address is known");
            actions.dial = Some((*attempt, address));
        }
        let up = match &state.route {
            LinkState::Up { link, .. } => Some(link.generation),
            LinkState::Dialling { .. } | LinkState::Down { .. } => None,
        };
        if state.announced != up {
            actions.announce_down = state.announced.is_some();
            actions.announce_up = up.is_some();
            state.announced = up;
        }
        actions.announce_removed = std::mem::take(&mut state.removed_to_announce);
        actions.announce_unclaimed = std::mem::take(&mut state.unclaimed_to_announce);
        actions
    }

    /// Makes the stamp for the greeting of dial `attempt`. `None` if that dial is obsolete.
    pub(super) fn greeting_stamp(&self, attempt: u64, stamp: impl FnOnce() -> Stamp) -> Option<Stamp> {
        let state = self.state.lock();
        // The stamp is made under the lock, so that stamps and decisions have the same order.
        matches!(state.route, LinkState::Dialling { attempt: a, .. } if a == attempt).then(stamp)
    }

    /// Uses the connection that the peer accepted for dial `attempt`. Returns false if that dial is
    /// obsolete.
    pub(super) fn dialled(self: &Arc<Self>, attempt: u64, link: &Arc<Link>, stamp: Stamp) -> bool {
        let state = self.state.lock();
        if state.ended.is_some()
            || !matches!(state.route, LinkState::Dialling { attempt: a, .. } if a == attempt)
        {
            return false;
        }
        self.install(state, link, stamp);
        true
    }

    /// Decides on the peer's request to use `link`. `waited` is whether the request has already
    /// waited long enough for this node's own dial.
    pub(super) fn admit(
        self: &Arc<Self>,
        me: NodeId,
        link: &Arc<Link>,
        hello: Stamp,
        waited: bool,
        stamp: impl FnOnce() -> Stamp,
    ) -> Admission {
        let state = self.state.lock();
        if state.ended.is_some() {
            return Admission::Ended;
        }
        let view = match &state.route {
            LinkState::Down { .. } | LinkState::Dialling { started: false, .. } => View::Down,
            LinkState::Dialling { .. } => View::Dialling,
            LinkState::Up { stamp, .. } => View::Up(*stamp),
        };
        match admission::decide(me, self.id, view, hello, waited) {
            Verdict::Wait => Admission::Wait,
            Verdict::Void => Admission::Duplicate,
            Verdict::Accept => {
                let ours = stamp();
                self.install(state, link, hello);
                Admission::Accept(ours)
            }
        }
    }

    /// Uses `link`, and closes the previous link if there is one.
    fn install(
        self: &Arc<Self>,
        mut state: parking_lot::MutexGuard<'_, State>,
        link: &Arc<Link>,
        stamp: Stamp,
    ) {
        let mut failures = Failures::default();
        let superseded = DisconnectReason::Unreachable("the peer has reconnected".into()).unanswered(self.id);
        for outbox in &mut state.outboxes {
            failures.add(outbox.take_sent(), &superseded);
            outbox.reset_connection();
        }
        let up = LinkState::Up { link: link.clone(), stamp, since: Instant::now() };
        let before = std::mem::replace(&mut state.route, up);
        self.add_to_queue(&mut state);
        drop(state);
        if let LinkState::Up { link: old, .. } = before {
            old.close(CloseCode::Superseded, "another connection is in use");
        }
        failures.deliver();
        self.fences.iter().for_each(|fence| fence.advance_to(link.generation));
        self.settled.notify_waiters();
    }

    /// Records that dial `attempt` made no connection. `is_lasting` is whether the reason is likely
    /// to persist, so that the next pause is longer.
    pub(super) fn dial_failed(self: &Arc<Self>, attempt: u64, why: DisconnectReason, is_lasting: bool) {
        let mut state = self.state.lock();
        if !matches!(state.route, LinkState::Dialling { attempt: a, .. } if a == attempt) {
            return;
        }
        state.failures = if is_lasting { state.failures.saturating_add(1) } else { state.failures };
        self.go_down(state, why);
    }

    /// Records that the link of this generation was lost.
    pub(super) fn link_lost(self: &Arc<Self>, generation: u64, why: DisconnectReason) {
        let mut state = self.state.lock();
        let LinkState::Up { link, since, .. } = &state.route else { return };
        if link.generation != generation {
            return;
        }
        let lasted = since.elapsed() >= STABLE;
        state.failures = if lasted { 0 } else { state.failures.saturating_add(1) };
        self.go_down(state, why);
    }

    fn go_down(self: &Arc<Self>, mut state: parking_lot::MutexGuard<'_, State>, why: DisconnectReason) {
        let mut failures = Failures::default();
        self.fail_waiting(&mut state, &why, &mut failures);
        for outbox in &mut state.outboxes {
            outbox.reset_connection();
        }
        state.removed_to_announce |= matches!(why, DisconnectReason::Removed);
        state.unclaimed_to_announce |= matches!(why, DisconnectReason::Unclaimed);
        let retry_at = Some(Instant::now() + backoff(state.failures));
        state.route = LinkState::Down { retry_at, why };
        self.add_to_queue(&mut state);
        drop(state);
        failures.deliver();
        self.settled.notify_waiters();
    }

    /// Closes the connection to this peer for good.
    pub(super) fn end(self: &Arc<Self>, why: DisconnectReason, code: CloseCode) {
        // First of all, stop the delivery of its requests.
        self.fences.iter().for_each(DeliveryFence::shut);
        let mut failures = Failures::default();
        let mut state = self.state.lock();
        self.fail_waiting(&mut state, &why, &mut failures);
        for outbox in &mut state.outboxes {
            outbox.reset_connection();
        }
        state.ended = Some(why.clone());
        let before = std::mem::replace(&mut state.route, LinkState::Down { retry_at: None, why });
        self.add_to_queue(&mut state);
        drop(state);
        if let LinkState::Up { link, .. } = before {
            link.close(code, "");
        }
        failures.deliver();
        self.settled.notify_waiters();
    }

    /// Resolves when a dial ends or a link is up. Callers must create the future before they check
    /// the state, so that they miss no change.
    pub(super) fn settled(&self) -> tokio::sync::futures::Notified<'_> {
        self.settled.notified()
    }

    /// The connection in use.
    pub(super) fn link(&self) -> Option<Arc<Link>> {
        if let LinkState::Up { link, .. } = &self.state.lock().route { Some(link.clone()) } else { None }
    }

    /// The streams that have queued requests.
    pub(super) fn queued_streams(&self) -> Vec<StreamIndex> {
        let state = self.state.lock();
        StreamIndex::all().filter(|s| state.outboxes[s.get()].has_queued()).collect()
    }

    /// Moves queued requests into `batch`. Returns false if `link` is no longer in use.
    pub(super) fn take(&self, link: &Link, stream: StreamIndex, batch: &mut Batch) -> bool {
        let mut state = self.state.lock();
        let current = uses(&state.route, link);
        if current {
            state.outboxes[stream.get()].take(batch);
        }
        current
    }

    /// Passes a reply to the caller of its request. An error means that the peer broke the
    /// protocol.
    pub(super) fn answered(&self, link: &Link, stream: StreamIndex, answer: Frame) -> Result<(), String> {
        let sender = {
            let mut state = self.state.lock();
            if !uses(&state.route, link) {
                return Ok(());
            }
            state.outboxes[stream.get()].answered(answer.id)?
        };
        let Some(sender) = sender else { return Ok(()) };
        let reason = |body: Bytes| String::from_utf8_lossy(&body).into_owned();
        let result = match answer.kind {
            Kind::Reply => Ok(answer.body),
            Kind::Refusal => Err(TransportError::Refused { to: self.id, reason: reason(answer.body) }),
            Kind::NoReply => Err(TransportError::NoReply { to: self.id, reason: reason(answer.body) }),
            Kind::Request => return Err("it sent a request where replies belong".into()),
        };
        // Fails if the caller has stopped waiting.
        let _ = sender.send(result);
        Ok(())
    }

    /// Runs `deliver`, unless a newer link is in use. Returns whether it ran.
    pub(super) fn deliver(&self, link: &Link, stream: StreamIndex, deliver: impl FnOnce()) -> bool {
        self.fences[stream.get()].pass(link.generation, deliver)
    }

    /// Logs a warning about this peer, at a limited rate.
    pub(super) fn warn(&self, what: &str) {
        self.warnings.give(|suppressed| tracing::warn!(peer = %self.id, suppressed, "{what}"));
    }
}

fn uses(route: &LinkState, link: &Link) -> bool {
    matches!(route, LinkState::Up { link: used, .. } if used.generation == link.generation)
}

/// The pause before the next dial: a random part between half and all of the exponential backoff.
/// Nodes that lost their connections at the same time then do not all dial at the same time.
fn backoff(failures: u32) -> Duration {
    let pause = doubled(BACKOFF_MIN, failures.min(16)).min(BACKOFF_MAX);
    let mut random = [0u8; 2];
    Runtime::entropy(&mut random);
    pause.mul_f64(0.5 + 0.5 * f64::from(u16::from_be_bytes(random)) / f64::from(u16::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    #[test]
    fn backoff_grows_to_its_limit_with_jitter() {
        for failures in 0..40 {
            let full = BACKOFF_MIN.saturating_mul(1 << failures.min(16)).min(BACKOFF_MAX);
            let pause = backoff(failures);
            assert!(pause >= full / 2 && pause <= full, "{failures}: {pause:?}");
        }
    }

    #[test]
    fn request_fails_at_once_without_an_address_or_after_a_failed_dial() {
        let peer = Peer::new(PEER, Arc::new(PeerQueue::default()));
        let refused = peer.enqueue(Lane::Control, Bytes::new()).map(|_| ());
        assert!(matches!(refused, Err(TransportError::Unreachable { .. })), "{refused:?}");
        peer.set_address("127.0.0.1:1".parse().unwrap());
        let waiter = peer.enqueue(Lane::Control, Bytes::new()).unwrap();
        let (attempt, _) = peer.take_actions().dial.unwrap();
        assert!(peer.take_actions().dial.is_none(), "one dial at a time");
        peer.dial_failed(attempt, DisconnectReason::Unreachable("no answer".into()), true);
        let failed = waiter.reply.blocking_recv().unwrap();
        assert!(matches!(failed, Err(TransportError::Unreachable { .. })), "{failed:?}");
        // A new address ends the pause.
        peer.set_address("127.0.0.1:2".parse().unwrap());
        assert!(peer.enqueue(Lane::Control, Bytes::new()).is_ok());
    }
}
