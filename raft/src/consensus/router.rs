//! Delivers messages from other nodes to the replicas of this node. There is one router per node,
//! which is the handler of its transport. It also tracks the suspected nodes, for all groups.
//!
//! Must never: deliver a message to another replica than the one it names, or block.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use longshore_core::FormatLevel;
use longshore_core::ids::{GroupId, NodeId, ReplicaId};
use longshore_core::rumours::Rumour;
use parking_lot::RwLock;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::changes::ChangeNotifier;
use super::confirm::{CLAIMS_MAX, LeadershipConfirmer};
use super::core::Core;
use super::formats::Formats;
use super::measures::GroupMeasures;
use super::wire::{self, GroupBody, GroupRequest, LeadershipClaim, Message, Ping, Refusal, Reply};
use crate::transport::{Handler, Lane, Replier};

/// A replica, as the router sees it.
pub(crate) trait RoutedReplica: Send + Sync {
    fn group(&self) -> GroupId;
    fn replica_id(&self) -> ReplicaId;
    fn deliver(self: Arc<Self>, from: NodeId, lane: Lane, body: GroupBody, replier: Replier);
    /// `node` is suspected, or its process `restarted`. If it leads the group, elect a new leader.
    fn on_node_lost(self: Arc<Self>, node: NodeId, restarted: bool);
    /// Transfer leadership, if held, to a voter on a node that `avoid` does not reject.
    fn transfer_leadership(self: Arc<Self>, avoid: &dyn Fn(NodeId) -> bool);
    /// `node` is trusted again, or its process restarted. A quiescent leader wakes.
    fn on_node_returned(self: Arc<Self>, node: NodeId);
    /// Whether the claim asks this replica, and this replica still supports that leader.
    fn confirms(&self, claim: &LeadershipClaim) -> bool;
    /// The set of suspects changed: waiting proposals try again.
    fn on_suspects_changed(&self);
    /// The replica itself, for components that handle all replicas of a node.
    fn core(self: Arc<Self>) -> Arc<Core>;
}

/// Handles the messages of other nodes' failure detectors.
pub(crate) trait PingHandler: Send + Sync {
    fn on_ping(&self, from: NodeId, ping: Ping) -> Reply;
    fn on_rumours(&self, from: NodeId, rumours: Vec<Rumour>) -> Reply;
}

/// Routes messages to the groups of one node. Refuses messages of other protocols, whose first byte
/// is not [`CONSENSUS_TAG`].
pub struct Router {
    node: NodeId,
    groups: RwLock<BTreeMap<GroupId, Arc<dyn RoutedReplica>>>,
    suspects: RwLock<BTreeSet<NodeId>>,
    /// Bumped when the set of suspects changes.
    pub(crate) suspect_changes: ChangeNotifier,
    /// Held by each group that holds an election or wakes on its own, for as long as that usually
    /// takes. When a node dies or returns, all groups have reason to do so at once.
    pub(crate) wake_permits: Semaphore,
    pub(crate) confirmer: LeadershipConfirmer,
    pings: RwLock<Option<Arc<dyn PingHandler>>>,
    removed: CancellationToken,
    rollback_handler: OnceLock<RollbackHandler>,
    pub(crate) formats: Arc<Formats>,
    pub(crate) measures: Arc<GroupMeasures>,
}

/// Is told the node whose data was rolled back.
type RollbackHandler = Box<dyn Fn(NodeId) + Send + Sync>;

/// How many groups of a node may hold elections or wake on their own at a time. An election takes
/// two round trips and two syncs, 10 to 50 ms: 256 groups are done in less than a second, and no
/// more than this many sync at once.
const WAKE_PERMITS: usize = 16;

/// First byte of every consensus message, which includes the version. No message of another
/// protocol may start with 0xC0 to 0xCF.
pub const CONSENSUS_TAG: u8 = wire::WIRE_VERSION;

impl fmt::Debug for Router {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<GroupId> = self.groups.read().keys().copied().collect();
        f.debug_struct("Router")
            .field("node", &self.node)
            .field("groups", &groups)
            .field("suspects", &*self.suspects.read())
            .finish()
    }
}

impl Router {
    pub fn new(node: NodeId) -> Arc<Self> {
        Self::with_formats(node, Formats::new(FormatLevel::LATEST))
    }

    /// For a node whose other components use the same `formats`.
    pub fn with_formats(node: NodeId, formats: Arc<Formats>) -> Arc<Self> {
        Arc::new(Self {
            node,
            groups: RwLock::default(),
            suspects: RwLock::default(),
            suspect_changes: ChangeNotifier::default(),
            wake_permits: Semaphore::new(WAKE_PERMITS),
            confirmer: LeadershipConfirmer::default(),
            pings: RwLock::default(),
            removed: CancellationToken::new(),
            rollback_handler: OnceLock::new(),
            formats,
            measures: Arc::default(),
        })
    }

    /// What the groups of this node have measured.
    pub fn measures(&self) -> &GroupMeasures {
        &self.measures
    }

    /// Cancelled when a peer says that this node was removed from the fleet.
    pub fn removed(&self) -> CancellationToken {
        self.removed.clone()
    }

    /// Sets what to do about a node whose replica has lost entries that it had acknowledged. Only
    /// the first call counts.
    pub fn on_rollback(&self, handler: impl Fn(NodeId) + Send + Sync + 'static) {
        let _ = self.rollback_handler.set(Box::new(handler));
    }

    pub(crate) fn report_rollback(&self, node: NodeId) {
        longshore_mutant::mutant!("forget-positions" => return);
        if let Some(handler) = self.rollback_handler.get() {
            handler(node);
        }
    }

    /// Whether the failure detector suspects the node or has declared it failed.
    pub fn is_suspect(&self, node: NodeId) -> bool {
        self.suspects.read().contains(&node)
    }

    pub(crate) fn add(&self, replica: Arc<dyn RoutedReplica>) {
        let earlier = self.groups.write().insert(replica.group(), replica);
        assert!(earlier.is_none(), "a node has at most one replica of a group");
    }

    pub(crate) fn remove(&self, group: GroupId, replica: ReplicaId) {
        let mut groups = self.groups.write();
        if groups.get(&group).is_some_and(|p| p.replica_id() == replica) {
            groups.remove(&group);
        }
    }

    pub(crate) fn set_pings(&self, handler: Option<Arc<dyn PingHandler>>) {
        *self.pings.write() = handler;
    }

    fn replicas(&self) -> Vec<Arc<dyn RoutedReplica>> {
        self.groups.read().values().cloned().collect()
    }

    pub(crate) fn cores(&self) -> Vec<Arc<Core>> {
        self.replicas().into_iter().map(RoutedReplica::core).collect()
    }

    /// Marks or clears a suspect, and tells all groups. Groups that a new suspect leads elect a new
    /// leader.
    pub(crate) fn set_suspect(&self, node: NodeId, suspect: bool) {
        let changed = match suspect {
            true => self.suspects.write().insert(node),
            false => self.suspects.write().remove(&node),
        };
        if !changed {
            return;
        }
        self.suspect_changes.bump();
        for replica in self.replicas() {
            replica.on_suspects_changed();
            match suspect {
                true => replica.on_node_lost(node, false),
                false => replica.on_node_returned(node),
            }
        }
    }

    pub(crate) async fn until_trusted(&self, node: NodeId) {
        loop {
            let seen = self.suspect_changes.version();
            if !self.is_suspect(node) {
                return;
            }
            self.suspect_changes.after(seen).await;
        }
    }

    /// Resolves when the node has been suspected, and is trusted again.
    pub(crate) async fn until_returned(&self, node: NodeId) {
        loop {
            let seen = self.suspect_changes.version();
            if self.is_suspect(node) {
                return self.until_trusted(node).await;
            }
            self.suspect_changes.after(seen).await;
        }
    }

    /// The process on `node` restarted, so it no longer leads any group.
    pub(crate) fn on_restarted(&self, node: NodeId) {
        for replica in self.replicas() {
            replica.clone().on_node_lost(node, true);
            replica.on_node_returned(node);
        }
    }

    /// Forgets suspects that are no longer peers: nothing would ever clear them.
    pub(crate) fn retain_suspects(&self, peers: &BTreeSet<NodeId>) {
        self.suspects.write().retain(|node| peers.contains(node));
        self.suspect_changes.bump();
    }

    pub(crate) fn transfer_leadership(&self, avoid: &dyn Fn(NodeId) -> bool) {
        self.replicas().into_iter().for_each(|replica| replica.transfer_leadership(avoid));
    }

    fn confirm(&self, claims: &[LeadershipClaim]) -> Reply {
        if claims.len() > CLAIMS_MAX {
            let why = format!("{} leadership claims in one message, the limit is {CLAIMS_MAX}", claims.len());
            return Reply::Refused(Refusal::Invalid(why));
        }
        let groups = self.groups.read();
        let confirms =
            |claim: &LeadershipClaim| groups.get(&claim.group).is_some_and(|replica| replica.confirms(claim));
        Reply::Confirmed(claims.iter().map(confirms).collect())
    }

    fn on_ping(&self, replier: Replier, handle: impl FnOnce(&dyn PingHandler) -> Reply) {
        let handler = self.pings.read().clone();
        match handler {
            Some(handler) => replier.reply(wire::encode_reply(&handle(&*handler))),
            None => replier.refuse("this node is still starting"),
        }
    }

    fn on_group(&self, from: NodeId, lane: Lane, request: GroupRequest, replier: Replier) {
        let GroupRequest { group, to, body } = request;
        let replica = self.groups.read().get(&group).cloned();
        let refusal = match &replica {
            None => Some(Refusal::UnknownGroup),
            Some(replica) if to.is_some_and(|to| to != replica.replica_id()) => {
                Some(Refusal::WrongReplica(replica.replica_id()))
            }
            Some(_) if to.is_none() && !body.any_can_answer() => {
                Some(Refusal::Invalid("the request does not name a replica".into()))
            }
            Some(_) => None,
        };
        match (replica, refusal) {
            (Some(replica), None) => replica.deliver(from, lane, body, replier),
            (_, refusal) => {
                replier.reply(wire::encode_reply(&Reply::Refused(refusal.unwrap_or(Refusal::UnknownGroup))));
            }
        }
    }
}

impl Handler for Router {
    fn on_request(&self, from: NodeId, lane: Lane, body: Bytes, replier: Replier) {
        if body.first().is_some_and(|&tag| tag & 0xF0 != CONSENSUS_TAG & 0xF0) {
            tracing::debug!(%from, ?lane, "refused a request of an unknown protocol");
            return replier.refuse("unknown kind of request: this node may run an older version");
        }
        match wire::decode_message(&body) {
            Ok(Message::Group(request)) => self.on_group(from, lane, request, replier),
            Ok(Message::Confirm(claims)) => replier.reply(wire::encode_reply(&self.confirm(&claims))),
            Ok(Message::Ping(ping)) => self.on_ping(replier, |handler| handler.on_ping(from, ping)),
            Ok(Message::Rumours(rumours)) => {
                self.on_ping(replier, |handler| handler.on_rumours(from, rumours));
            }
            Err(e) => {
                tracing::warn!(%from, ?lane, error = %e, "refused a message that cannot be decoded");
                replier.refuse(e.to_string());
            }
        }
    }

    fn on_connection(&self, peer: NodeId, up: bool) {
        tracing::debug!(%peer, up, "connection");
    }

    fn on_removed(&self, by: NodeId) {
        tracing::warn!(node = %self.node, %by, "a peer says that this node was removed from the fleet");
        self.removed.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::types::Vote;

    #[test]
    fn claims_of_unknown_groups_are_not_confirmed_and_too_many_are_refused() {
        let router = Router::new(NodeId(1));
        let vote = (&Vote::new_committed(3, ReplicaId(20))).into();
        let claim = LeadershipClaim { group: GroupId(5), replica: ReplicaId(10), vote };
        assert_eq!(router.confirm(&[claim, claim]), Reply::Confirmed(vec![false, false]));
        assert!(matches!(router.confirm(&vec![claim; CLAIMS_MAX]), Reply::Confirmed(_)));
        assert!(matches!(router.confirm(&vec![claim; CLAIMS_MAX + 1]), Reply::Refused(Refusal::Invalid(_))));
    }
}
