//! Recovery after the loss of nodes: the operator's order, and the fleet's record of it.
//!
//! Nodes that are declared lost are removed. A group that has lost the majority of its replicas
//! restarts from one surviving copy. The record names that copy, its node creates the new replica,
//! and the ring then adds the other replicas. Must never: give up a surviving copy before the new
//! replica runs.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::Member;
use longshore_core::membership::{MemberStatus, NodeProfile, NodeRecord};
use longshore_core::ring::{GroupCount, Ring};
use longshore_core::{GroupId, NodeId, ReplicaId};

use super::led::GroupLeaders;
use super::reply::{Refusal, RefusalKind, Reply};
use super::ring;
use super::state::ControlState;

/// Most events on record.
const EVENTS_MAX: usize = 100;

/// An operator's order after the loss of nodes, computed from the copies that the survivors have.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RecoveryOrder {
    /// The fleet's generation after the recovery.
    pub generation: u64,
    /// Nodes that are permanently lost.
    pub lost: Vec<NodeId>,
    /// The new replica of the control group, if that group restarts too.
    pub control: Option<Member>,
    /// Groups of the ring that restart.
    pub groups: Vec<GroupSource>,
    /// See [`GroupRestart::after_index`].
    pub after_index: u64,
    /// Wall clock, for people only.
    pub unix_ms: u64,
}

/// From which copy a group restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct GroupSource {
    pub group: GroupId,
    pub node: NodeId,
    /// The best copy, on that node. `None`: no copy is left, and the group starts empty.
    pub copy: Option<ReplicaId>,
}

/// A group that must restart with one replica.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct GroupRestart {
    pub source: GroupSource,
    /// The new log starts after this index, which is above every index of the old group.
    pub after_index: u64,
    /// The old replicas. Their files stay until the new replica runs.
    pub before: BTreeMap<ReplicaId, NodeId>,
}

/// A recovery of the fleet, or its restoration from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RecoveryEvent {
    pub generation: u64,
    /// Wall clock, for people only.
    pub unix_ms: u64,
    /// Nodes that were removed.
    pub lost: Vec<NodeId>,
    /// Groups that restarted from a copy.
    pub restarted: u32,
    /// Groups that restarted empty, because no copy was left.
    pub emptied: u32,
    /// Whether the fleet was restored from a snapshot.
    pub restored: bool,
}

/// The fleet's record of recoveries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Recovery {
    /// Increases with each recovery or restoration.
    pub generation: u64,
    /// Groups that are still restarting, by the new replica, which does not run yet.
    pub restarts: BTreeMap<ReplicaId, GroupRestart>,
    /// The latest events, oldest first.
    pub events: Vec<RecoveryEvent>,
    /// Ranges of node ids (first, last) that a lost part of the fleet may have assigned. Nodes with
    /// these ids are refused, because no record of them is left.
    pub foreign: Vec<(NodeId, NodeId)>,
}

impl Recovery {
    /// Whether a group is still restarting. Until that is done, the old copies stay where they
    /// were, and no replica can be added beside them.
    pub fn is_starting(&self, group: GroupId) -> bool {
        self.restarts.values().any(|restart| restart.source.group == group)
    }

    pub(super) fn check_started(&self, group: GroupId) -> Result<(), Refusal> {
        if !self.is_starting(group) {
            return Ok(());
        }
        Err(Refusal::new(RefusalKind::Conflict, format!("group {group} is still starting anew")))
    }

    fn record_event(&mut self, event: RecoveryEvent) {
        self.generation = event.generation;
        self.events.push(event);
        let surplus = self.events.len().saturating_sub(EVENTS_MAX);
        self.events.drain(..surplus);
    }
}

/// The node that a snapshot is restored on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreTarget {
    pub key_hash: [u8; 32],
    pub profile: NodeProfile,
    pub after_index: u64,
    pub unix_ms: u64,
    /// The number of groups of the new fleet: at least that of the old one. `None`: the same.
    pub groups: Option<GroupCount>,
}

impl ControlState {
    pub(super) fn recover(&mut self, order: RecoveryOrder) -> Result<Reply, Refusal> {
        let RecoveryOrder { generation, lost, control, groups, after_index, unix_ms } = order;
        let conflict = |message: String| Refusal::new(RefusalKind::Conflict, message);
        if generation <= self.recovery.generation {
            let message = format!("the fleet is at generation {} already", self.recovery.generation);
            return Err(conflict(message));
        }
        let survives = |node: &NodeRecord| node.standing.is_member() && !lost.contains(&node.id);
        if !self.membership.all().any(survives) {
            return Err(conflict("no node of the fleet would be left".into()));
        }
        if let Some(Member { replica, node }) = control {
            self.skip_lost_ids();
            self.membership.replace_replica(node, replica)?;
        }
        let (emptied, all) = (groups.iter().filter(|source| source.copy.is_none()).count(), groups.len());
        for source in groups {
            self.restart(source, after_index)?;
        }
        self.remove_lost(&lost);
        let (restarted, emptied) = ((all - emptied) as u32, emptied as u32);
        self.recovery.record_event(RecoveryEvent {
            generation,
            unix_ms,
            lost,
            restarted,
            emptied,
            restored: false,
        });
        Ok(Reply::Done)
    }

    /// Skips all ids that a lost part of the fleet may have assigned.
    fn skip_lost_ids(&mut self) {
        self.recovery.foreign.push(self.membership.skip_lost_ids());
        if let Some(ring) = &mut self.ring {
            ring.skip_lost_epochs();
        }
    }

    fn restart(&mut self, source: GroupSource, after_index: u64) -> Result<(), Refusal> {
        let Some(ring) = &mut self.ring else { return Ok(()) };
        let new = self.membership.allocate_replica();
        let mut before = ring.restart(source.group, source.node, new)?;
        // An earlier restart of this group may be unfinished. This one replaces it.
        self.recovery.restarts.retain(|_, earlier| {
            let is_same_group = earlier.source.group == source.group;
            if is_same_group {
                before.append(&mut earlier.before);
            }
            !is_same_group
        });
        self.led.forget(source.group);
        self.recovery.restarts.insert(new, GroupRestart { source, after_index, before });
        Ok(())
    }

    /// Removes lost nodes without the check whether they can be spared.
    fn remove_lost(&mut self, lost: &[NodeId]) {
        for node in lost {
            // The node may have left in the meantime.
            let _gone = self.membership.set_standing(*node, MemberStatus::Removed);
            if let Some(ring) = &mut self.ring {
                ring.forget_node(*node);
            }
        }
        self.membership.make_one_available();
    }

    /// `node` runs these replicas of restarted groups, so the old copies can be destroyed.
    pub(super) fn finish_restarts(&mut self, node: NodeId, replicas: &[ReplicaId]) {
        let Some(ring) = &mut self.ring else { return };
        for replica in replicas {
            let restart = self.recovery.restarts.get(replica);
            if restart.is_none_or(|restart| restart.source.node != node) {
                continue;
            }
            let Some(done) = self.recovery.restarts.remove(replica) else { continue };
            let mut before = done.before;
            before.retain(|_, on| self.membership.get(*on).is_some_and(|node| node.standing.is_member()));
            ring.bury(done.source.group, before);
        }
    }

    /// Turns a saved state into a new fleet of one node, on which all groups restart.
    ///
    /// Fails if the state belongs to no fleet, or if the node's name is invalid.
    pub fn restore_on(&mut self, target: RestoreTarget) -> Result<NodeRecord, String> {
        let RestoreTarget { key_hash, profile, after_index, unix_ms, groups } = target;
        let Some(ring) = &self.ring else { return Err("the saved state belongs to no fleet".into()) };
        let (old, replication) = (ring.groups(), ring.replication());
        let lost: Vec<NodeId> = self.membership.members().map(|node| node.id).collect();
        for node in &lost {
            self.membership.set_standing(*node, MemberStatus::Removed).map_err(|e| e.to_string())?;
        }
        self.skip_lost_ids();
        self.targets.restore(std::array::from_fn(|at| key_hash[at]));
        if self.policy.revision() > 0 {
            self.policy.skip_lost_revisions(unix_ms);
        }
        let node = self.membership.admit(key_hash, profile, unix_ms).map_err(|e| e.to_string())?.clone();
        self.recovery.restarts.clear();
        let restarted = match groups.filter(|groups| *groups != old) {
            Some(groups) => self.place_in_new_ring(groups, replication, node.id)?,
            None => self.restart_all(old, &lost, node.id, after_index)?,
        };
        let generation = self.recovery.generation + 1;
        self.recovery.record_event(RecoveryEvent {
            generation,
            unix_ms,
            lost,
            restarted,
            emptied: 0,
            restored: true,
        });
        Ok(node)
    }

    /// Restarts all groups of the ring on this node, and returns their number.
    fn restart_all(
        &mut self,
        groups: GroupCount,
        lost: &[NodeId],
        node: NodeId,
        after_index: u64,
    ) -> Result<u32, String> {
        for group in groups.groups() {
            let source = GroupSource { group, node, copy: None };
            self.restart(source, after_index).map_err(|refusal| refusal.message)?;
        }
        if let Some(ring) = &mut self.ring {
            for node in lost {
                ring.forget_node(*node);
            }
        }
        Ok(std::mem::take(&mut self.recovery.restarts).len() as u32)
    }

    /// Places the partitions in a ring with another number of groups, which it returns.
    fn place_in_new_ring(
        &mut self,
        groups: GroupCount,
        replication: u8,
        node: NodeId,
    ) -> Result<u32, String> {
        let mut ring = Ring::new(groups, replication).map_err(|error| error.to_string())?;
        ring::place_on_first_node(&mut ring, node, &mut self.membership);
        self.ring = Some(ring);
        self.led = GroupLeaders::default();
        Ok(groups.get())
    }
}

#[cfg(test)]
#[path = "recovery_tests.rs"]
mod tests;
