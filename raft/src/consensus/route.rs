//! The way to a group's leader from a node that does not lead it: which node to ask, and what its
//! replies taught.
//!
//! Must never: retry (the caller does), or send to a suspected node.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::ids::{GroupId, NodeId, ReplicaId};
use longshore_core::machine::Member;
use parking_lot::Mutex;

use super::link::{self, LinkError};
use super::queue::{Item, Outcome, answer, unzip};
use super::router::Router;
use super::wire::{GroupBody, GroupRequest, Message, Reply};
use crate::transport::{BoxFuture, Lane, TransportRef};

/// Time limit for a forwarded message. The failure detector finds a dead leader sooner.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(3);

/// Where to send a request: a node, and the replica on it if that is known.
pub(crate) type Target = (NodeId, Option<ReplicaId>);

/// Why there is no [`Target`].
pub(crate) const NO_TARGET: &str = "no node that may have a replica can be reached";

pub(crate) struct LeaderRoute {
    pub(crate) node: NodeId,
    pub(crate) group: GroupId,
    pub(crate) transport: TransportRef,
    pub(crate) router: Arc<Router>,
    known: Mutex<LeaderHints>,
}

#[derive(Default)]
struct LeaderHints {
    /// The leader that another replica named. It is used for one attempt.
    named: Option<Member>,
    /// The target that served the last request.
    served: Option<Target>,
    /// Nodes that may have a replica, for callers that know no members.
    hints: Vec<NodeId>,
    /// Counts attempts without a known leader, so that they go to the nodes in turn.
    next_node: usize,
}

impl LeaderHints {
    fn take_turn(&mut self, nodes: &[NodeId]) -> Option<NodeId> {
        self.next_node = self.next_node.wrapping_add(1);
        nodes.get(self.next_node % nodes.len().max(1)).copied()
    }
}

impl LeaderRoute {
    pub(crate) fn new(
        node: NodeId,
        group: GroupId,
        transport: TransportRef,
        router: Arc<Router>,
        hints: Vec<NodeId>,
    ) -> Arc<Self> {
        let known = Mutex::new(LeaderHints { hints, ..LeaderHints::default() });
        Arc::new(Self { node, group, transport, router, known })
    }

    pub(crate) fn set_hints(&self, hints: Vec<NodeId>) {
        self.known.lock().hints = hints;
    }

    /// Picks a target: the `leader` if the caller knows it, else the leader that another replica
    /// named, else the replica that served last, else one of the known nodes in turn.
    pub(crate) fn target(
        &self,
        leader: Option<Member>,
        members: impl IntoIterator<Item = NodeId>,
    ) -> Option<Target> {
        self.choose(leader, |hints| members.into_iter().chain(hints.iter().copied()).collect())
    }

    /// Like [`Self::target`], but only these nodes take turns.
    pub(crate) fn target_among(
        &self,
        leader: Option<Member>,
        nodes: impl Iterator<Item = NodeId>,
    ) -> Option<Target> {
        self.choose(leader, |_| nodes.collect())
    }

    /// `candidates`: the nodes that take turns, from the hints.
    fn choose(
        &self,
        leader: Option<Member>,
        candidates: impl FnOnce(&[NodeId]) -> Vec<NodeId>,
    ) -> Option<Target> {
        let usable = |node: NodeId| node != self.node && !self.router.is_suspect(node);
        if let Some(leader) = leader.filter(|m| usable(m.node)) {
            return Some((leader.node, Some(leader.replica)));
        }
        let mut known = self.known.lock();
        if let Some(leader) = known.named.take().filter(|m| usable(m.node)) {
            return Some((leader.node, Some(leader.replica)));
        }
        if let Some(served) = known.served.filter(|(node, _)| usable(*node)) {
            return Some(served);
        }
        let mut nodes = candidates(&known.hints);
        nodes.sort_unstable();
        nodes.dedup();
        nodes.retain(|&node| usable(node));
        known.take_turn(&nodes).map(|node| (node, None))
    }

    /// Picks one of the hinted nodes in turn, but never `old`.
    pub(crate) fn next_node_but(&self, old: NodeId) -> Option<NodeId> {
        let mut known = self.known.lock();
        let is_usable = |node: &NodeId| ![old, self.node].contains(node) && !self.router.is_suspect(*node);
        let nodes: Vec<NodeId> = known.hints.iter().copied().filter(is_usable).collect();
        known.take_turn(&nodes)
    }

    /// `target` has served a request.
    pub(crate) fn served(&self, target: Target) {
        self.known.lock().served = Some(target);
    }

    /// `target` has not served a request. It may have named another leader.
    pub(crate) fn declined(&self, target: Target, leader: Option<Member>) {
        let mut known = self.known.lock();
        if known.served.is_some_and(|(node, _)| node == target.0) {
            known.served = None;
        }
        // A replica that declines but names itself is transferring its leadership.
        if let Some(leader) = leader.filter(|leader| leader.node != target.0) {
            known.named = Some(leader);
        }
    }

    pub(crate) fn ask(
        &self,
        (node, to): Target,
        lane: Lane,
        body: GroupBody,
        timeout: Duration,
    ) -> BoxFuture<Result<Reply, LinkError>> {
        let message = Message::Group(GroupRequest { group: self.group, to, body });
        link::ask(&self.transport, node, lane, &message, timeout)
    }

    /// Sends items to another node in one message. The future answers them. For `successor`, see
    /// [`LeaderRoute::ask_leader`].
    pub(crate) fn forward(
        self: &Arc<Self>,
        target: Target,
        items: Vec<Item>,
        successor: impl Future<Output = Target> + Send + 'static,
    ) -> BoxFuture<()> {
        let (ops, waiters) = unzip(items);
        let reply = self.ask_leader(target, GroupBody::Propose(ops), FORWARD_TIMEOUT, successor);
        let route = self.clone();
        Box::pin(async move {
            let outcome = Outcome::from(reply.await);
            match &outcome {
                Outcome::Applied(_) => route.served(target),
                Outcome::NotLeader(leader) => route.declined(target, *leader),
                Outcome::NoQuorum(_) | Outcome::Busy | Outcome::Unknown(_) => route.declined(target, None),
            }
            answer(waiters, outcome);
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::memory::MemoryNetwork;

    #[test]
    fn known_leader_is_asked_first_and_otherwise_nodes_take_turns() {
        let network = MemoryNetwork::new(1);
        let router = Router::new(NodeId(1));
        let hints = vec![NodeId(3), NodeId(1), NodeId(2)];
        let route =
            LeaderRoute::new(NodeId(1), GroupId(1), network.transport(NodeId(1)), router.clone(), hints);
        let on = |node: u64| Member { replica: ReplicaId(node * 10), node: NodeId(node) };
        let mut round: Vec<_> = (0..2).filter_map(|_| route.target(None, [NodeId(4)])).collect();
        round.extend(route.target(None, [NodeId(4)]));
        round.sort_unstable();
        assert_eq!(round, [(NodeId(2), None), (NodeId(3), None), (NodeId(4), None)]);

        let at_2 = (NodeId(2), None);
        route.served(at_2);
        assert_eq!(route.target(None, []), Some(at_2), "the replica that served last");
        assert_eq!(route.target(Some(on(4)), []), Some((NodeId(4), Some(ReplicaId(40)))));
        route.declined(at_2, Some(on(3)));
        assert_eq!(route.target(None, []), Some((NodeId(3), Some(ReplicaId(30)))), "the named leader");
        route.declined((NodeId(3), None), Some(on(3)));
        router.set_suspect(NodeId(2), true);
        assert_eq!(route.target(Some(on(2)), []), Some((NodeId(3), None)), "a suspect is not asked");
        router.set_suspect(NodeId(3), true);
        assert_eq!(route.target(None, []), None);
    }
}
