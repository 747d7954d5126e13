//! The memory transport: sends whole messages through the fabric, and keeps the guarantees of
//! [`longshore_raft::transport`].
//!
//! There are no connections. If a node is down, requests to it remain unanswered until their
//! timeout or [`Transport::cancel_pending`]. Messages of one lane always stay in order. Lanes
//! overtake each other, and so do replies. A duplicated message is delivered twice in a row.
//! Messages contain the ids of nodes, which replace the certificates of production. So a new node
//! at an old address is never mistaken for the previous one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::{NodeId, Runtime};
use longshore_node::ports::{Network, Seed};
use longshore_raft::consensus::inspect_wire::kind_of;
use longshore_raft::transport::join::JoinError;
use longshore_raft::transport::pki::Identity;
use longshore_raft::transport::{
    BoxFuture, ClaimError, Gatekeeper, Handler, JoinHandler, Lane, Transport, TransportError, TransportRef,
};

use super::fabric::{Fabric, Outgoing};
use super::join::{self, RequestGuard};
use super::packet::{Caller, CloseReason, Failure, Kind, LaneKey, Payload};
use super::process::{Endpoint, Process};
use crate::event;
use crate::plan::HostId;
use crate::trace::Checksum;

/// The network port of one process for the memory transport.
pub(super) struct MessageNetwork {
    fabric: Arc<Fabric>,
    process: Arc<Process>,
}

impl MessageNetwork {
    /// Call it in the context of the process.
    pub(super) fn new(fabric: &Arc<Fabric>, host: HostId) -> Self {
        Self { fabric: fabric.clone(), process: fabric.new_process(host) }
    }
}

impl Network for MessageNetwork {
    fn start(
        &self,
        identity: &Identity,
        gatekeeper: Arc<dyn Gatekeeper>,
        handler: Arc<dyn Handler>,
        join: Arc<dyn JoinHandler>,
    ) -> Result<TransportRef, String> {
        let node = identity.node();
        let endpoint = Endpoint {
            node,
            identity: identity.clone(),
            gatekeeper,
            handler,
            join,
            peers: BTreeMap::new(),
            removed: BTreeSet::new(),
            connected: BTreeMap::new(),
        };
        if !self.process.open(endpoint) {
            return Err("the transport was started before".into());
        }
        event!("net open {node} at {}", self.fabric.address_of(self.process.host));
        Ok(Arc::new(MessageTransport { node, fabric: self.fabric.clone(), process: self.process.clone() }))
    }

    fn resolve(&self, seeds: Vec<Seed>) -> BoxFuture<Vec<SocketAddr>> {
        Box::pin(std::future::ready(join::resolve(&seeds).unwrap_or_default()))
    }

    fn join(
        &self,
        seeds: Vec<Seed>,
        authority: [u8; 32],
        request: Bytes,
    ) -> BoxFuture<Result<Bytes, JoinError>> {
        Box::pin(join::request(self.fabric.clone(), self.process.clone(), seeds, authority, request))
    }
}

/// The transport of one node. Closes when dropped.
struct MessageTransport {
    node: NodeId,
    fabric: Arc<Fabric>,
    process: Arc<Process>,
}

impl MessageTransport {
    /// Returns the host of `to` and this process's identity, if a request is allowed.
    fn host_of(&self, to: NodeId) -> Result<(HostId, Caller), &'static str> {
        let found = self.process.endpoint(|endpoint| {
            if endpoint.removed.contains(&to) {
                return Err("it was removed from the fleet");
            }
            let address = endpoint.peers.get(&to).copied().ok_or("it is unknown to this node")?;
            endpoint.connected.entry(to).or_default();
            let shown = endpoint.gatekeeper.shown().ok_or("this node is starting")?;
            Ok((address, shown))
        });
        let (address, shown) = found.ok_or("the transport is closed")??;
        let caller = Caller { node: self.node, process: self.process.id, shown };
        Ok((self.fabric.host_at(address).ok_or("nobody has its address")?, caller))
    }

    fn shut(&self) {
        let Some(endpoint) = self.process.close() else { return };
        for node in endpoint.connected.keys() {
            if let Some(address) = endpoint.peers.get(node) {
                self.process.say_goodbye(&self.fabric, self.node, *node, *address, CloseReason::Closing);
            }
        }
    }
}

impl Drop for MessageTransport {
    fn drop(&mut self) {
        self.shut();
    }
}

fn failed(error: TransportError) -> BoxFuture<Result<Bytes, TransportError>> {
    Box::pin(std::future::ready(Err(error)))
}

fn error_of(failure: Failure, to: NodeId) -> TransportError {
    match failure {
        Failure::Refused(reason) => TransportError::Refused { to, reason },
        Failure::Removed => TransportError::Removed { to },
        Failure::Unclaimed => TransportError::Unreachable {
            to,
            reason: "it has not accepted this start of the node yet".into(),
        },
        Failure::NoReply(reason) => TransportError::NoReply { to, reason: reason.into() },
        Failure::Busy(reason) => TransportError::Unreachable { to, reason: reason.into() },
    }
}

impl Transport for MessageTransport {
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
        let unreachable = |reason: &str| failed(TransportError::Unreachable { to, reason: reason.into() });
        let (host, from) = match self.host_of(to) {
            Ok(found) => found,
            Err(reason) => return unreachable(reason),
        };
        let Some((sender, answered)) = self.process.expect_answer(Some((to, lane))) else {
            return unreachable("busy: too many requests wait for their answers on this lane");
        };
        let forget = RequestGuard { process: self.process.clone(), request: sender.request };
        let kind = kind_of(&body);
        match self.fabric.tamper().and_then(|tamper| tamper.instead_of_sending(kind, &body)) {
            Some(forged) => {
                event!("net forge instead of {kind} to {to}");
                self.process.complete(sender.request, Ok(forged));
            }
            None => self.fabric.send(Outgoing {
                from: self.process.host,
                to: host,
                kind: Kind::Request(kind),
                lane: Some(LaneKey { process: self.process.id, to, lane }),
                len,
                digest: Checksum::of(&body),
                payload: Payload::Request { from, to, lane, body, sender },
            }),
        }
        let answered = Runtime::timeout(timeout, answered);
        Box::pin(async move {
            let _forget = forget;
            let no_reply = |reason: &str| TransportError::NoReply { to, reason: reason.into() };
            match answered.await {
                Ok(Ok(answer)) => answer.map_err(|failure| error_of(failure, to)),
                Ok(Err(_)) => Err(no_reply("the transport is gone")),
                Err(_) => Err(no_reply("timed out")),
            }
        })
    }

    fn cancel_pending(&self, to: NodeId) {
        self.process.fail_all_of(to, "cancelled");
    }

    fn set_peers(&self, peers: Vec<(NodeId, SocketAddr)>, removed: Vec<NodeId>) {
        let cut_off = self.process.endpoint(|endpoint| {
            endpoint.removed.extend(removed);
            for (node, address) in peers {
                if node != endpoint.node && !endpoint.removed.contains(&node) {
                    endpoint.peers.insert(node, address);
                }
            }
            let Endpoint { peers, removed, connected, .. } = endpoint;
            let gone: Vec<_> = peers.extract_if(.., |node, _| removed.contains(node)).collect();
            gone.into_iter()
                .map(|(node, address)| (node, address, connected.remove(&node).is_some()))
                .collect::<Vec<_>>()
        });
        for (node, address, connected) in cut_off.into_iter().flatten() {
            self.process.fail_all_of(node, "it was removed from the fleet");
            if connected {
                self.process.say_goodbye(&self.fabric, self.node, node, address, CloseReason::Removed);
            }
        }
    }

    fn claim(
        &self,
        to: Option<NodeId>,
        address: SocketAddr,
        claim: Bytes,
        timeout: Duration,
    ) -> BoxFuture<Result<(NodeId, Bytes), ClaimError>> {
        let (fabric, process, from) = (self.fabric.clone(), self.process.clone(), self.node);
        Box::pin(async move {
            let failed = |reason: String| ClaimError::Failed(format!("{address}: {reason}"));
            let host = fabric.host_at(address).ok_or_else(|| failed("nobody listens there".into()))?;
            let answer = join::exchange(&process, timeout, |sender| {
                fabric.send(Outgoing {
                    from: process.host,
                    to: host,
                    kind: Kind::Claim,
                    lane: None,
                    len: claim.len(),
                    digest: Checksum::of(&claim),
                    payload: Payload::Claim { from, to, body: claim.clone(), sender },
                });
            });
            let answer = answer.await.map_err(failed)?;
            let mut answer = answer.map_err(|failure| match failure {
                Failure::Removed => ClaimError::Removed(to.unwrap_or_default()),
                other => failed(format!("{other:?}")),
            })?;
            let node = answer.split_to(8);
            Ok((NodeId(u64::from_be_bytes(node[..].try_into().expect("8 bytes"))), answer))
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.fabric.address_of(self.process.host)
    }

    fn close(&self) -> BoxFuture<()> {
        self.shut();
        Box::pin(std::future::ready(()))
    }
}
