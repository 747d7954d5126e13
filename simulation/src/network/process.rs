//! The memory transport within one process: pending requests, and the handling of messages.
//!
//! Messages are handled in the context of the process: at once if it is running, or when it resumes
//! after a pause. A dead process receives nothing. Invariant: no lock is held while the handler
//! runs, and the handler gets messages in the order of their arrival.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use longshore_core::NodeId;
use longshore_raft::consensus::inspect_wire::{MessageKind, kind_of};
use longshore_raft::transport::pki::Identity;
use longshore_raft::transport::{APPEND_STREAMS, Gatekeeper, Handler, JoinHandler, Lane, Replier};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::fabric::{Fabric, Outgoing};
use super::join;
use super::packet::{Answer, Caller, CloseReason, Failure, Kind, Packet, Payload, ProcessId, ReturnAddress};
use crate::event;
use crate::plan::HostId;
use crate::runtime::{Context, spawn_in};
use crate::trace::Checksum;

/// Most messages that wait for a paused process. More are lost.
const BACKLOG_MAX: usize = 4096;

/// Most join requests handled at a time, as in production.
const JOINS_MAX: usize = 8;

pub(super) struct Process {
    pub(super) id: ProcessId,
    pub(super) host: HostId,
    pub(super) context: Arc<Context>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_request: u64,
    waiting: BTreeMap<u64, PendingRequest>,
    /// Number of unanswered requests by peer and stream.
    unanswered: BTreeMap<(NodeId, Lane), usize>,
    endpoint: Option<Endpoint>,
    /// The transport was closed and cannot be started again.
    closed: bool,
    backlog: VecDeque<Payload>,
    joins: usize,
}

/// State of a started transport.
pub(super) struct Endpoint {
    pub(super) node: NodeId,
    pub(super) identity: Identity,
    pub(super) gatekeeper: Arc<dyn Gatekeeper>,
    pub(super) handler: Arc<dyn Handler>,
    pub(super) join: Arc<dyn JoinHandler>,
    pub(super) peers: BTreeMap<NodeId, SocketAddr>,
    pub(super) removed: BTreeSet<NodeId>,
    /// Peers with which messages were exchanged, which would be connected in production. With the
    /// last process of the peer that was accepted.
    pub(super) connected: BTreeMap<NodeId, Option<ProcessId>>,
}

impl Endpoint {
    /// Whether messages with this process of a peer are allowed. The first one counts as a new
    /// connection.
    fn lets_in(&mut self, caller: &Caller) -> bool {
        let connected = self.connected.entry(caller.node).or_default();
        if *connected != Some(caller.process) && self.gatekeeper.lets_in(caller.node, Some(caller.shown)) {
            *connected = Some(caller.process);
        }
        *connected == Some(caller.process)
    }
}

/// A request that waits for its answer. `of` is the peer and the stream. `None` for joins and
/// claims.
struct PendingRequest {
    of: Option<(NodeId, Lane)>,
    answer: oneshot::Sender<Answer>,
}

/// Returns a lane that represents all lanes of the same stream, since they share a limit.
fn stream_of(lane: Lane) -> Lane {
    match lane {
        Lane::Append { key } => Lane::Append { key: key % APPEND_STREAMS },
        other => other,
    }
}

impl State {
    fn take(&mut self, request: u64) -> Option<PendingRequest> {
        let waiting = self.waiting.remove(&request)?;
        if let Some(of) = waiting.of {
            let unanswered = self.unanswered.get_mut(&of).expect("every pending request was counted");
            *unanswered -= 1;
        }
        Some(waiting)
    }

    /// Takes all pending requests to `peer`.
    fn take_all_of(&mut self, peer: NodeId) -> Vec<PendingRequest> {
        let is_of = |w: &PendingRequest| w.of.is_some_and(|(node, _)| node == peer);
        let requests: Vec<u64> = self.waiting.iter().filter(|(_, w)| is_of(w)).map(|(id, _)| *id).collect();
        requests.into_iter().filter_map(|id| self.take(id)).collect()
    }
}

fn fail(waiting: Vec<PendingRequest>, reason: &'static str) {
    for waiting in waiting {
        // Ignore the error: the caller may have stopped waiting.
        let _ = waiting.answer.send(Err(Failure::NoReply(reason)));
    }
}

impl Process {
    pub(super) fn new(id: ProcessId, host: HostId, context: Arc<Context>) -> Arc<Self> {
        Arc::new(Self { id, host, context, state: Mutex::default() })
    }

    /// Starts the transport. Returns `false` if it was started before.
    pub(super) fn open(&self, endpoint: Endpoint) -> bool {
        let mut state = self.state.lock();
        if state.closed || state.endpoint.is_some() {
            return false;
        }
        state.endpoint = Some(endpoint);
        true
    }

    /// Accesses the endpoint if the transport is open.
    pub(super) fn endpoint<T>(&self, look: impl FnOnce(&mut Endpoint) -> T) -> Option<T> {
        self.state.lock().endpoint.as_mut().map(look)
    }

    /// Closes the transport and fails all pending requests. Returns its last state.
    pub(super) fn close(&self) -> Option<Endpoint> {
        let mut state = self.state.lock();
        state.closed = true;
        let waiting = std::mem::take(&mut state.waiting);
        state.unanswered.clear();
        state.backlog.clear();
        let endpoint = state.endpoint.take();
        drop(state);
        fail(waiting.into_values().collect(), "the transport is closed");
        endpoint
    }

    /// Drops the node that this process ran.
    pub(super) fn discard(self: Arc<Self>) {
        // Destructors read clocks, so they need the context.
        self.context.clone().enter(|| drop(self.close()));
    }

    /// Registers a request and returns its number. `None`: too many requests are pending.
    pub(super) fn expect_answer(
        &self,
        of: Option<(NodeId, Lane)>,
    ) -> Option<(ReturnAddress, oneshot::Receiver<Answer>)> {
        let mut state = self.state.lock();
        let of = of.map(|(node, lane)| (node, stream_of(lane)));
        if let Some((node, lane)) = of {
            let unanswered = state.unanswered.entry((node, lane)).or_default();
            if *unanswered >= lane.max_unanswered() {
                return None;
            }
            *unanswered += 1;
        }
        let request = state.next_request;
        state.next_request += 1;
        let (answer, answered) = oneshot::channel();
        state.waiting.insert(request, PendingRequest { of, answer });
        Some((ReturnAddress { host: self.host, process: self.id, request }, answered))
    }

    /// Removes a request whose caller stopped waiting.
    pub(super) fn forget(&self, request: u64) {
        self.state.lock().take(request);
    }

    pub(super) fn fail_all_of(&self, peer: NodeId, reason: &'static str) {
        let waiting = self.state.lock().take_all_of(peer);
        fail(waiting, reason);
    }

    /// Completes a request of this process.
    pub(super) fn complete(&self, request: u64, answer: Answer) {
        let waiting = self.state.lock().take(request);
        let Some(waiting) = waiting else { return };
        if let Some((peer, _)) = waiting.of
            && let Some((handler, gatekeeper)) = self.endpoint(|e| (e.handler.clone(), e.gatekeeper.clone()))
        {
            match answer {
                Err(Failure::Removed) => handler.on_removed(peer),
                Err(Failure::Unclaimed) => gatekeeper.on_turned_away(peer),
                _ => {}
            }
        }
        let _ = waiting.answer.send(answer);
    }

    /// Whether this process accepts the packet.
    pub(super) fn accepts(&self, packet: &Packet) -> bool {
        if self.context.is_dead() {
            return false;
        }
        let state = self.state.lock();
        let is_node = |node: NodeId| state.endpoint.as_ref().is_some_and(|e| e.node == node);
        let for_us = match &packet.payload {
            Payload::Request { to, .. } | Payload::Goodbye { to, .. } => is_node(*to),
            Payload::Claim { to, .. } => match to {
                Some(to) => is_node(*to),
                None => state.endpoint.is_some(),
            },
            Payload::Reply { to, .. } => to.process == self.id && state.waiting.contains_key(&to.request),
            Payload::JoinHello { .. } | Payload::JoinRequest { .. } => state.endpoint.is_some(),
            Payload::Datagram { .. } => false,
        };
        for_us && state.backlog.len() < BACKLOG_MAX
    }

    /// Handles a message now, or after the process resumes.
    pub(super) fn arrive(self: &Arc<Self>, fabric: &Arc<Fabric>, payload: Payload) {
        let mut state = self.state.lock();
        if !self.context.is_paused() && state.backlog.is_empty() {
            drop(state);
            return self.context.enter(|| self.receive(fabric, payload));
        }
        state.backlog.push_back(payload);
        let is_first = state.backlog.len() == 1;
        drop(state);
        if is_first {
            let (process, fabric) = (self.clone(), fabric.clone());
            drop(spawn_in(&self.context, async move { process.handle_backlog(&fabric) }));
        }
    }

    /// Messages that arrive meanwhile are appended. A message is only removed after it was handled,
    /// so that no later one overtakes it.
    fn handle_backlog(self: &Arc<Self>, fabric: &Arc<Fabric>) {
        loop {
            let next = self.state.lock().backlog.front().cloned();
            let Some(payload) = next else { return };
            self.receive(fabric, payload);
            self.state.lock().backlog.pop_front();
        }
    }

    /// Catches panics of the node's handler, which must not stop other nodes.
    fn receive(self: &Arc<Self>, fabric: &Arc<Fabric>, payload: Payload) {
        if catch_unwind(AssertUnwindSafe(|| self.handle(fabric, payload))).is_err() {
            event!("net the handler panicked");
        }
    }

    fn handle(self: &Arc<Self>, fabric: &Arc<Fabric>, payload: Payload) {
        match payload {
            Payload::Request { from, lane, body, sender, .. } => {
                self.on_request(fabric, from, lane, body, sender);
            }
            Payload::Reply { to, from, answer } => self.on_reply(fabric, to, from, answer),
            Payload::Claim { from, body, sender, .. } => self.on_claim(fabric, from, body, sender),
            Payload::Goodbye { from, why, .. } => self.on_goodbye(from, why),
            Payload::JoinHello { sender } => {
                let authority = self.endpoint(|e| e.identity.authority_fingerprint());
                let answer = authority.map(|a| Bytes::copy_from_slice(&a));
                let answer = answer.ok_or(Failure::NoReply("the transport is closed"));
                fabric.reply(self.host, None, sender, Kind::JoinWelcome, answer);
            }
            Payload::JoinRequest { body, from, sender } => self.on_join(fabric, body, from, sender),
            Payload::Datagram { .. } => unreachable!("datagrams go to sockets"),
        }
    }

    fn on_request(
        self: &Arc<Self>,
        fabric: &Arc<Fabric>,
        caller: Caller,
        lane: Lane,
        body: Bytes,
        sender: ReturnAddress,
    ) {
        let (kind, from) = (kind_of(&body), caller.node);
        let admitted = self.endpoint(|endpoint| {
            if endpoint.removed.contains(&from) {
                return Err(Failure::Removed);
            }
            if endpoint.gatekeeper.shown().is_none() {
                return Err(Failure::Busy("starting"));
            }
            if !endpoint.lets_in(&caller) {
                return Err(Failure::Unclaimed);
            }
            endpoint.peers.insert(from, fabric.address_of(sender.host));
            Ok(endpoint.handler.clone())
        });
        let handler = match admitted {
            Some(Ok(handler)) => handler,
            Some(Err(why)) => {
                return fabric.reply(self.host, None, sender, Kind::Reply(kind), Err(why));
            }
            None => return,
        };
        let answer = ReplySender {
            process: self.clone(),
            fabric: fabric.clone(),
            sender,
            lane,
            kind,
            request: body.clone(),
        };
        handler.on_request(from, lane, body, Replier::new(move |reply| answer.send(reply)));
    }

    /// Accepts an answer only from a process that could be connected.
    fn on_reply(&self, fabric: &Fabric, to: ReturnAddress, from: Option<Caller>, answer: Answer) {
        let Some(caller) = from else { return self.complete(to.request, answer) };
        let checked = self.endpoint(|endpoint| {
            (endpoint.lets_in(&caller), endpoint.node, endpoint.peers.get(&caller.node).copied())
        });
        match checked {
            Some((false, me, address)) => {
                self.complete(
                    to.request,
                    Err(Failure::NoReply("it was started anew and has not claimed yet")),
                );
                if let Some(address) = address {
                    self.say_goodbye(fabric, me, caller.node, address, CloseReason::Unclaimed);
                }
            }
            _ => self.complete(to.request, answer),
        }
    }

    fn on_claim(self: &Arc<Self>, fabric: &Arc<Fabric>, from: NodeId, body: Bytes, sender: ReturnAddress) {
        let gatekeeper = self.endpoint(|endpoint| {
            let is_member = !endpoint.removed.contains(&from);
            is_member.then(|| (endpoint.node, endpoint.gatekeeper.clone()))
        });
        let (me, gatekeeper) = match gatekeeper {
            Some(Some(found)) => found,
            Some(None) => {
                return fabric.reply(self.host, None, sender, Kind::ClaimReply, Err(Failure::Removed));
            }
            None => return,
        };
        let (process, fabric) = (self.clone(), fabric.clone());
        let decided = gatekeeper.on_claim(from, body);
        drop(spawn_in(&self.context, async move {
            // Prefix the answer with this node's id, which the certificate shows in production.
            let answer = decided.await.map(|answer| [&me.0.to_be_bytes()[..], &answer].concat().into());
            let answer = answer.map_err(Failure::Refused);
            fabric.reply(process.host, None, sender, Kind::ClaimReply, answer);
        }));
    }

    fn on_goodbye(&self, from: NodeId, why: CloseReason) {
        let node = self.endpoint(|endpoint| {
            endpoint.connected.remove(&from);
            (endpoint.handler.clone(), endpoint.gatekeeper.clone())
        });
        match why {
            CloseReason::Closing => self.fail_all_of(from, "it is shutting down"),
            CloseReason::Removed => {
                self.fail_all_of(from, "it says that this node was removed from the fleet");
                if let Some((handler, _)) = node {
                    handler.on_removed(from);
                }
            }
            CloseReason::Unclaimed => {
                self.fail_all_of(from, "it has not accepted this start of the node yet");
                if let Some((_, gatekeeper)) = node {
                    gatekeeper.on_turned_away(from);
                }
            }
        }
    }

    fn on_join(self: &Arc<Self>, fabric: &Arc<Fabric>, body: Bytes, from: SocketAddr, sender: ReturnAddress) {
        let mut state = self.state.lock();
        let Some(endpoint) = &state.endpoint else { return };
        let handler = endpoint.join.clone();
        let is_busy = state.joins >= JOINS_MAX;
        state.joins += usize::from(!is_busy);
        drop(state);
        if is_busy {
            let answer = Err(Failure::Busy("too many nodes are joining; try again"));
            return fabric.reply(self.host, None, sender, Kind::JoinReply, answer);
        }
        let (process, fabric) = (self.clone(), fabric.clone());
        let decided = join::decide(handler, from, body);
        drop(spawn_in(&self.context, async move {
            let answer = decided.await;
            process.state.lock().joins -= 1;
            fabric.reply(process.host, None, sender, Kind::JoinReply, answer);
        }));
    }

    fn is_gone(&self) -> bool {
        self.context.is_dead() || self.state.lock().closed
    }
}

/// Sends the answer to one request.
struct ReplySender {
    process: Arc<Process>,
    fabric: Arc<Fabric>,
    sender: ReturnAddress,
    lane: Lane,
    kind: MessageKind,
    request: Bytes,
}

impl ReplySender {
    fn send(self, reply: Result<Bytes, String>) {
        let Self { process, fabric, sender, lane, kind, request } = self;
        if process.is_gone() {
            return;
        }
        let answer = match reply {
            Ok(body) if body.len() > lane.max_body_bytes() => {
                Err(Failure::NoReply("the reply is over the lane's limit"))
            }
            other => other.map_err(Failure::Refused),
        };
        let forged = fabric.tamper().and_then(|tamper| tamper.instead_of_reply(kind, &request));
        if forged.is_some() {
            event!("net forge reply to {kind}");
        }
        let caller = process.endpoint(|endpoint| {
            let (node, shown) = (endpoint.node, endpoint.gatekeeper.shown()?);
            Some(Caller { node, process: process.id, shown })
        });
        let Some(caller) = caller.flatten() else { return };
        let answer = forged.map_or(answer, Ok);
        fabric.reply(process.host, Some(caller), sender, Kind::Reply(kind), answer);
    }
}

impl Process {
    /// Tells a peer that this node closes the connection.
    pub(super) fn say_goodbye(
        &self,
        fabric: &Fabric,
        from: NodeId,
        to: NodeId,
        address: SocketAddr,
        why: CloseReason,
    ) {
        let Some(host) = fabric.host_at(address) else { return };
        fabric.send(Outgoing {
            from: self.host,
            to: host,
            kind: Kind::Goodbye(why),
            lane: None,
            len: 0,
            digest: Checksum::of(&[]),
            payload: Payload::Goodbye { from, to, why },
        });
    }
}
