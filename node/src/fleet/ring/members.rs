//! Who has the replicas of a group, according to this node's ring record and failure detector. All
//! of it is a hint.

use longshore_core::detector::PeerState;
use longshore_core::{GroupId, NodeId};
use longshore_model::operations::SessionId;

use super::{PartitionReplica, PartitionRouter};

impl PartitionRouter {
    /// The nodes of the group's voters.
    pub(crate) fn members(&self, group: GroupId) -> Vec<NodeId> {
        let nodes = self.core.group.with_state(|state| Some(state.ring.as_ref()?.placement(group)?.nodes()));
        nodes.unwrap_or_default()
    }

    /// The nodes that have not yet confirmed that they have deleted a former replica of the group.
    pub(crate) fn former_members(&self, group: GroupId) -> Vec<NodeId> {
        let nodes = self.core.group.with_state(|state| {
            Some(state.ring.as_ref()?.placement(group)?.tombstones.values().copied().collect())
        });
        nodes.unwrap_or_default()
    }

    /// Whether a node has failed and the ring does not count on its return.
    pub(crate) fn is_given_up(&self, node: NodeId) -> bool {
        let is_usable = self.core.group.with_state(|state| {
            state.ring.iter().flat_map(|ring| ring.nodes()).any(|spec| spec.node == node && spec.usable)
        });
        !is_usable && self.core.peer_state(node) == PeerState::Failed
    }

    /// The node that last reported to lead the group.
    pub(crate) fn reported_leader(&self, group: GroupId) -> Option<NodeId> {
        self.core.group.with_state(|state| state.led.by_group().get(&group).map(|leader| leader.node))
    }

    /// The members that are not suspected, the leader first.
    pub(crate) fn living_replicas(&self, group: GroupId) -> Vec<NodeId> {
        let (mut nodes, leader) = (self.members(group), self.reported_leader(group));
        nodes.retain(|node| self.core.peer_state(*node) == PeerState::Alive);
        nodes.sort_by_key(|node| Some(*node) != leader);
        nodes
    }

    /// Whether this node hears a majority of the group's members.
    pub(crate) fn may_have_quorum(&self, group: GroupId) -> bool {
        2 * self.living_replicas(group).len() > self.members(group).len()
    }

    /// Whether half of these nodes, or more, have failed or left. A suspect one may well answer.
    fn lack_a_majority(&self, nodes: &[NodeId]) -> bool {
        let is_member = |node| {
            self.core
                .group
                .with_state(|state| state.membership.get(node).is_some_and(|it| it.standing.is_member()))
        };
        let left = nodes.iter().filter(|node| self.core.is_alive(**node) && is_member(**node)).count();
        !nodes.is_empty() && 2 * left <= nodes.len()
    }

    pub(crate) fn has_lost_quorum(&self, group: GroupId) -> bool {
        self.lack_a_majority(&self.members(group))
    }

    /// The group of a session, if that has lost its quorum.
    pub(crate) fn lost_group_of(&self, session: &SessionId) -> Option<GroupId> {
        Some(self.groups().ok()?.group_of(session.partition())).filter(|group| self.has_lost_quorum(*group))
    }

    pub(crate) fn has_lost_control(&self) -> bool {
        self.lack_a_majority(&Vec::from_iter(self.core.group.status().voters.iter().map(|voter| voter.node)))
    }

    /// Whether a session cannot be changed, since its group or the control group has no quorum.
    pub(crate) fn lacks_quorum_for(&self, session: &SessionId) -> bool {
        self.has_lost_control() || self.lost_group_of(session).is_some()
    }

    /// Whether any group has no quorum. Its missing nodes then cannot be removed.
    pub(crate) fn lacks_a_quorum(&self) -> bool {
        self.has_lost_control()
            || self.groups().is_ok_and(|all| all.groups().any(|group| self.has_lost_quorum(group)))
    }

    /// This node's replica of a group, unless it is a new one that still gets the group's state.
    pub(crate) fn serving_replica(&self, group: GroupId) -> Option<PartitionReplica> {
        let is_member = |replica: &PartitionReplica| {
            self.core.group.with_state(|state| {
                let placement = state.ring.as_ref().and_then(|ring| ring.placement(group));
                placement.is_some_and(|placement| placement.members.contains_key(&replica.replica()))
            })
        };
        self.replica(group).filter(is_member)
    }

    /// All replicas of this node.
    pub(crate) fn all_replicas(&self) -> Vec<(GroupId, PartitionReplica)> {
        self.replicas.all()
    }
}
