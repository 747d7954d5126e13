//! The replicated state of the ring: where the replicas of each group are, where they should be,
//! and which changes are under way.
//!
//! The state is level-triggered: nodes compare it with what they have, and act on the difference.
//! So after any crash, the state still says what is left to do.
//! - The leader of the control group proposes plans and the start of changes.
//! - Every node opens the replicas that the ring assigns to it, and destroys its tombstones.
//! - The leader of a group executes the group's change, and proposes its end.
//!
//! The transitions are in [`super::change`].
//!
//! Invariants ([`Ring::check`] is asserted after every transition):
//! - a group has an odd number of members, on distinct nodes;
//! - a group has at most one change under way, which replaces at most one replica;
//! - a replica id is in one place only, and is never reused once it is a tombstone;
//! - epochs never decrease, and a group's members change only together with its epoch.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};

use super::assign::{Layout, assign_between};
use super::error::RingError;
use super::node::NodeSpec;
use super::slot::GroupCount;
use crate::ids::{ChangeId, GroupId, NodeId, ReplicaId};

/// A running change of a group's members. The `added` replicas first catch up as learners. Then one
/// joint consensus change makes them voters and removes the `removed` replicas.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Change {
    pub id: ChangeId,
    pub added: BTreeMap<ReplicaId, NodeId>,
    pub removed: BTreeMap<ReplicaId, NodeId>,
    /// An added replica is damaged. The change must be abandoned, unless that replica already has a
    /// vote.
    pub spoiled: bool,
}

/// The replicas of one group.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Placement {
    /// The ring's epoch when the members last changed.
    pub epoch: u64,
    /// The voters. While a change is under way, the actual voters may be ahead of this.
    pub members: BTreeMap<ReplicaId, NodeId>,
    pub change: Option<Change>,
    /// Replicas whose files must be destroyed. A tombstone is removed when its node confirms that.
    pub tombstones: BTreeMap<ReplicaId, NodeId>,
}

impl Placement {
    /// The nodes of its members, in ascending order.
    pub fn nodes(&self) -> Vec<NodeId> {
        let nodes: BTreeSet<NodeId> = self.members.values().copied().collect();
        nodes.into_iter().collect()
    }

    /// The members once the running change is finished.
    pub fn members_after(&self) -> BTreeMap<ReplicaId, NodeId> {
        let mut members = self.members.clone();
        if let Some(change) = &self.change {
            members.retain(|replica, _| !change.removed.contains_key(replica));
            members.extend(&change.added);
        }
        members
    }

    /// The replica that a node must have open: one that a change adds, or else a member. If both
    /// are on the node, the member is damaged and stays closed.
    pub fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        let added = self.change.iter().flat_map(|change| &change.added);
        added.chain(&self.members).find(|(_, on)| **on == node).map(|(replica, _)| *replica)
    }
}

/// One step of a group towards its target: it grows, shrinks, or replaces one replica.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Step {
    pub add: Vec<NodeId>,
    pub remove: Vec<NodeId>,
}

/// A new target, computed by the leader of the control group and adopted by [`Ring::retarget`].
///
/// The command contains the result, not the input. So nodes of different versions agree on the
/// target even if their planners differ, and applying the command is fast.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Plan {
    /// The epoch of the target that this plan replaces.
    pub base: u64,
    pub nodes: Vec<NodeSpec>,
    pub layout: Layout,
    /// Number of replicas that must be copied.
    pub copies: u32,
}

/// The size of the last change of target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct LastPlan {
    /// Number of replicas that had to be copied.
    pub copies: u32,
    /// Number of all replicas.
    pub replicas: u32,
}

/// The ring: which group has each partition, and which nodes have each group's replicas.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Ring {
    pub(super) groups: GroupCount,
    pub(super) replication: u8,
    /// The nodes that the target was made for.
    pub(super) nodes: BTreeMap<NodeId, NodeSpec>,
    pub(super) target: Layout,
    pub(super) target_epoch: u64,
    pub(super) epoch: u64,
    pub(super) placements: BTreeMap<GroupId, Placement>,
    pub(super) last_change: ChangeId,
    pub(super) last_plan: LastPlan,
    pub(super) paused: bool,
}

impl Ring {
    /// Creates a ring without nodes.
    ///
    /// # Errors
    /// [`RingError::Replication`] unless it is 1, 3 or 5.
    pub fn new(groups: GroupCount, replication: u8) -> Result<Self, RingError> {
        if !matches!(replication, 1 | 3 | 5) {
            return Err(RingError::Replication(replication));
        }
        Ok(Self {
            groups,
            replication,
            nodes: BTreeMap::new(),
            target: Layout::new(),
            target_epoch: 0,
            epoch: 0,
            placements: BTreeMap::new(),
            last_change: ChangeId(0),
            last_plan: LastPlan::default(),
            paused: false,
        })
    }

    pub fn groups(&self) -> GroupCount {
        self.groups
    }

    /// The configured replication. With few nodes, [`Ring::target_replicas`] is lower.
    pub fn replication(&self) -> u8 {
        self.replication
    }

    /// Number of replicas of each group in the target.
    pub fn target_replicas(&self) -> usize {
        self.target.first_key_value().map_or(0, |(_, nodes)| nodes.len())
    }

    /// Increases whenever the members of a group change.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Increases whenever the target changes.
    pub fn target_epoch(&self) -> u64 {
        self.target_epoch
    }

    pub fn target(&self) -> &Layout {
        &self.target
    }

    /// The nodes that the target was made for, ordered by id.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeSpec> {
        self.nodes.values()
    }

    pub fn is_paused(&self) -> bool {
        self.paused
    }

    pub fn last_plan(&self) -> LastPlan {
        self.last_plan
    }

    /// All groups in order. Empty until the ring has its first node.
    pub fn placements(&self) -> impl Iterator<Item = (GroupId, &Placement)> {
        self.placements.iter().map(|(group, placement)| (*group, placement))
    }

    pub fn placement(&self, group: GroupId) -> Option<&Placement> {
        self.placements.get(&group)
    }

    /// The replicas that a node must have open, with their groups.
    pub fn replicas_on(&self, node: NodeId) -> impl Iterator<Item = (GroupId, ReplicaId)> {
        self.placements().filter_map(move |(group, p)| p.replica_on(node).map(|replica| (group, replica)))
    }

    /// The replicas that a node must destroy, with their groups.
    pub fn tombstones_on(&self, node: NodeId) -> impl Iterator<Item = (GroupId, ReplicaId)> {
        self.placements().flat_map(move |(group, p)| {
            p.tombstones.iter().filter(move |(_, on)| **on == node).map(move |(replica, _)| (group, *replica))
        })
    }

    /// Whether a node holds a replica or should get one. While this is true, the node must not
    /// leave the fleet.
    pub fn needs(&self, node: NodeId) -> bool {
        self.replicas_on(node).next().is_some() || self.target.values().any(|nodes| nodes.contains(&node))
    }

    /// The nodes that have tombstones. The tombstones of nodes that have left the fleet can be
    /// [removed](Ring::forget_node).
    pub fn nodes_with_tombstones(&self) -> BTreeSet<NodeId> {
        self.placements.values().flat_map(|p| p.tombstones.values().copied()).collect()
    }

    /// The current nodes of each group.
    pub fn actual(&self) -> Layout {
        self.placements().map(|(group, p)| (group, p.nodes())).collect()
    }

    /// Whether every group has reached its target and no change is under way.
    pub fn is_settled(&self) -> bool {
        self.placements().all(|(group, p)| p.change.is_none() && p.nodes() == self.target[&group])
    }

    /// Computes a target for these nodes. The ring changes only when the plan is committed and
    /// passed to [`Ring::retarget`].
    ///
    /// # Errors
    /// Those of [`super::assign::assign`], and [`RingError::NotFounded`].
    pub fn plan(&self, nodes: &[NodeSpec]) -> Result<Plan, RingError> {
        if self.placements.is_empty() {
            return Err(RingError::NotFounded);
        }
        let result = assign_between(&self.actual(), &self.target, nodes, self.groups, self.replication)?;
        Ok(Plan {
            base: self.target_epoch,
            nodes: nodes.to_vec(),
            layout: result.layout,
            copies: result.copies,
        })
    }

    /// Whether a plan would change the target or the recorded nodes.
    pub fn is_news(&self, plan: &Plan) -> bool {
        plan.layout != self.target
            || plan.nodes.len() != self.nodes.len()
            || plan.nodes.iter().any(|spec| self.nodes.get(&spec.node) != Some(spec))
    }

    /// The next step of a group towards its target. `None` if the group has reached it, if a change
    /// is under way, or if the group has to wait for a node that should get a replica. That node
    /// may be dead, or may not have destroyed its old replica yet. Dead nodes are removed first.
    ///
    /// A group grows or shrinks before it replaces replicas, so that it reaches its full
    /// replication as soon as possible.
    pub fn step(&self, group: GroupId, dead: &BTreeSet<NodeId>) -> Option<Step> {
        let (placement, target) = (self.placements.get(&group)?, self.target.get(&group)?);
        let actual = placement.nodes();
        let mut leaving: Vec<NodeId> = actual.iter().filter(|node| !target.contains(node)).copied().collect();
        leaving.sort_by_key(|node| (!dead.contains(node), *node));
        let ready = |node: &&NodeId| {
            !actual.contains(node)
                && !dead.contains(node)
                && placement.tombstones.values().all(|on| on != *node)
        };
        let arriving = target.iter().filter(ready).copied();
        let (add, remove) = step_sizes(&actual, target)?;
        let step =
            Step { add: arriving.take(add).collect(), remove: leaving.into_iter().take(remove).collect() };
        (placement.change.is_none() && step.add.len() == add).then_some(step)
    }

    /// Whether the running change no longer leads towards the target, so that the group's leader
    /// should [abandon](Ring::abandon_change) it if it still can. That is so if the change
    /// - adds a replica on a node that is no longer in the target,
    /// - adds a replica that is damaged, or
    /// - only removes replicas, one of them on a node that is in the target again.
    pub fn is_outdated(&self, group: GroupId) -> bool {
        let Some(change) = self.placements.get(&group).and_then(|p| p.change.as_ref()) else { return false };
        let named = |node: &NodeId| self.target[&group].contains(node);
        change.spoiled
            || !change.added.values().all(named)
            || (change.added.is_empty() && change.removed.values().any(named))
    }

    /// Checks the module's invariants that concern a single state.
    pub fn check(&self) -> Result<(), String> {
        let wanted: Vec<GroupId> = if self.epoch == 0 { Vec::new() } else { self.groups.groups().collect() };
        ensure(self.placements.keys().copied().eq(wanted.iter().copied()), || {
            "the placements do not match the groups".into()
        })?;
        ensure(self.target.keys().copied().eq(wanted), || "the target does not match the groups".into())?;
        let (mut replicas, mut changes) = (BTreeSet::new(), BTreeSet::new());
        let mut epochs: BTreeMap<u64, GroupId> = BTreeMap::new();
        for (group, placement) in self.placements() {
            placement.check().map_err(|what| format!("group {group}: {what}"))?;
            let added = placement.change.iter().flat_map(|change| change.added.keys());
            for replica in placement.members.keys().chain(added).chain(placement.tombstones.keys()) {
                ensure(replicas.insert(*replica), || format!("replica {replica} is in two places"))?;
            }
            if let Some(change) = &placement.change {
                let fresh = change.id <= self.last_change && changes.insert(change.id);
                ensure(fresh, || format!("{} of group {group} was not allocated exactly once", change.id))?;
            }
            ensure(placement.epoch <= self.epoch, || {
                format!("the epoch of group {group} is above the ring's")
            })?;
            // All groups start at epoch 1. Each later epoch belongs to one change.
            if placement.epoch > 1 {
                let other = epochs.insert(placement.epoch, group);
                ensure(other.is_none(), || format!("groups {other:?} and {group} share an epoch"))?;
            }
            let target = &self.target[&group];
            let distinct = target.windows(2).all(|pair| pair[0] < pair[1]);
            let odd = target.len() == self.target_replicas() && target.len() % 2 == 1;
            ensure(distinct && odd, || format!("the target of group {group} is {target:?}"))?;
        }
        Ok(())
    }

    /// Checks the module's invariants between this state and a later one.
    pub fn check_successor(&self, later: &Ring) -> Result<(), String> {
        ensure(self.epoch <= later.epoch && self.target_epoch <= later.target_epoch, || {
            "epochs went back".into()
        })?;
        ensure(self.last_change <= later.last_change, || "change ids went back".into())?;
        let same_target = self.target_epoch < later.target_epoch || self.target == later.target;
        ensure(same_target, || format!("target epoch {} has two targets", self.target_epoch))?;
        let added = |p: &Placement| p.change.as_ref().map(|change| change.added.clone()).unwrap_or_default();
        for (group, before) in self.placements() {
            let after = &later.placements[&group];
            let same = before.epoch == after.epoch;
            ensure(before.epoch <= after.epoch, || format!("the epoch of group {group} went back"))?;
            ensure(!same || before.members == after.members, || {
                format!("group {group} has two sets of members in epoch {}", before.epoch)
            })?;
            let reused = before
                .tombstones
                .keys()
                .find(|r| after.members.contains_key(r) || added(after).contains_key(r));
            ensure(reused.is_none(), || {
                format!("group {group} uses replica {reused:?} again after its tombstone")
            })?;
        }
        Ok(())
    }
}

/// How many replicas the next step adds and removes. `None` if the group has reached its target.
/// Sizes stay odd: a group grows or shrinks to the target's size in one step, and replaces one
/// replica at a time.
pub(super) fn step_sizes(actual: &[NodeId], target: &[NodeId]) -> Option<(usize, usize)> {
    if target.len() > actual.len() {
        Some((target.len() - actual.len(), 0))
    } else if target.len() < actual.len() {
        Some((0, actual.len() - target.len()))
    } else {
        longshore_mutant::mutant!("move-two-replicas-at-once" => {
            if target.iter().filter(|node| !actual.contains(node)).count() > 1 {
                return Some((2, 2));
            }
        });
        (actual != target).then_some((1, 1))
    }
}

impl Placement {
    fn check(&self) -> Result<(), String> {
        let distinct = |members: &BTreeMap<ReplicaId, NodeId>| {
            members.len() % 2 == 1 && members.values().collect::<BTreeSet<_>>().len() == members.len()
        };
        ensure(distinct(&self.members), || format!("the members are {:?}", self.members))?;
        ensure(distinct(&self.members_after()), || {
            format!("the members after the change are {:?}", self.members_after())
        })?;
        let Some(change) = &self.change else { return Ok(()) };
        let sizes = (change.added.len(), change.removed.len());
        longshore_mutant::mutant!("move-two-replicas-at-once" => if sizes == (2, 2) { return Ok(()) });
        ensure(sizes == (1, 1) || (sizes.0 == 0) != (sizes.1 == 0), || {
            format!("{} adds and removes {sizes:?} replicas", change.id)
        })?;
        let known = change.removed.iter().all(|(replica, node)| self.members.get(replica) == Some(node));
        ensure(known, || format!("{} removes a replica that is not a member", change.id))?;
        // Only a damaged replica is replaced on its own node. No other node has two replicas.
        let kept = self.members.iter().filter(|(replica, _)| !change.removed.contains_key(replica));
        let mut held = kept.map(|(_, node)| node).chain(self.tombstones.values());
        let twice = held.any(|node| change.added.values().any(|on| on == node));
        ensure(!twice, || format!("{} adds a replica on a node that has one", change.id))
    }
}

fn ensure(holds: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what()) }
}
