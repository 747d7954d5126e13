//! Finds the groups that have lost their majority, and the replica from which each restarts. Pure.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::ring::{Placement, Ring};
use longshore_core::{GroupId, NodeId, ReplicaId};
use longshore_model::control::GroupSource;
use longshore_raft::consensus::restart::LogPosition;

use super::messages::{Survey, SurvivingReplica};

/// A group that has lost its majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LostGroup {
    pub(crate) source: GroupSource,
    /// Last entry of the replica from which it restarts.
    pub(crate) last: Option<LogPosition>,
}

/// The replica with the latest entry, and its node. If several are equal, each group takes another
/// node, so that the groups do not all restart on the same one.
pub(crate) fn best_replica(
    group: GroupId,
    surveys: &BTreeMap<NodeId, Survey>,
) -> Option<(NodeId, &SurvivingReplica)> {
    let spread = |node: NodeId| (node.0 + u64::from(group.0)) % (surveys.len() as u64 + 1);
    let all = surveys.iter().flat_map(|(node, survey)| survey.of(group).map(|replica| (*node, replica)));
    longshore_core::mutant!("recover-from-the-oldest-copy" => {
        return all.min_by_key(|(_, replica)| replica.last);
    });
    all.max_by_key(|(node, replica)| (replica.last, spread(*node), *node))
}

/// The groups of a ring that cannot commit anything without the lost nodes.
///
/// `surveys`: those of all survivors. `is_recent`: whether the ring's record is up to date. After a
/// loss of the control group it may lack the last changes. Then a group also restarts if its voters
/// differ from those on record.
pub(crate) fn lost_groups(
    ring: &Ring,
    is_lost: &dyn Fn(NodeId) -> bool,
    surveys: &BTreeMap<NodeId, Survey>,
    is_recent: bool,
) -> Vec<LostGroup> {
    let survivors: Vec<NodeId> = surveys.keys().copied().collect();
    let lost = |(group, placement): (GroupId, &Placement)| {
        let best = best_replica(group, surveys);
        if !is_stuck(group, placement, is_lost, surveys, is_recent) {
            return None;
        }
        let anywhere = || survivors[group.0 as usize % survivors.len()];
        let node = best.map_or_else(anywhere, |(node, _)| node);
        let source = GroupSource { group, node, copy: best.map(|(_, copy)| copy.replica) };
        Some(LostGroup { source, last: best.map(|(_, copy)| copy.last) })
    };
    ring.placements().filter_map(lost).collect()
}

fn is_stuck(
    group: GroupId,
    placement: &Placement,
    is_lost: &dyn Fn(NodeId) -> bool,
    surveys: &BTreeMap<NodeId, Survey>,
    is_recent: bool,
) -> bool {
    let has_majority = |members: &BTreeMap<ReplicaId, NodeId>| {
        members.values().filter(|node| !is_lost(**node)).count() * 2 > members.len()
    };
    let (now, after) = (&placement.members, placement.members_after());
    // The replica with the latest entry has the latest voters.
    let running = surveys.values().flat_map(|survey| survey.of(group)).filter(|copy| !copy.voters.is_empty());
    let Some(known) = running.max_by_key(|copy| copy.last) else { return !has_majority(now) };
    let voters: BTreeSet<&ReplicaId> = known.voters.iter().collect();
    let is = |members: &BTreeMap<ReplicaId, NodeId>| voters.iter().copied().eq(members.keys());
    let both: BTreeMap<ReplicaId, NodeId> = now.iter().chain(&after).map(|(r, n)| (*r, *n)).collect();
    if is(now) {
        !has_majority(now)
    } else if is(&after) {
        !has_majority(&after)
    } else if is(&both) {
        !has_majority(now) || !has_majority(&after)
    } else {
        !is_recent || !has_majority(now)
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::ring::{GroupCount, NodeSpec};

    use super::*;

    /// A ring of two groups on nodes 1 to 3, and surveys of `survivors`: pairs of node and last
    /// index.
    fn fleet(survivors: &[(u64, u64)]) -> (Ring, BTreeMap<NodeId, Survey>) {
        let mut ring = Ring::new(GroupCount::G2, 3).unwrap();
        let mut last = 0;
        let mut ids = || {
            last += 1;
            ReplicaId(last)
        };
        let nodes: Vec<NodeSpec> = (1..=3).map(|id| NodeSpec::new(NodeId(id), 1, None)).collect();
        ring.found(nodes[0].clone(), &mut ids).unwrap();
        ring.retarget(ring.plan(&nodes).unwrap()).unwrap();
        for group in [GroupId(1), GroupId(2)] {
            let step = ring.step(group, &BTreeSet::new()).unwrap();
            let id = ring.begin_change(group, &step, &mut ids).unwrap();
            let members = ring.placement(group).unwrap().members_after().into_keys().collect();
            ring.finish_change(group, id, &members).unwrap();
        }
        let survey = |(node, index): &(u64, u64)| {
            let replicas = ring.replicas_on(NodeId(*node)).map(|(group, replica)| SurvivingReplica {
                group,
                replica,
                last: LogPosition { term: 1, index: *index },
                voters: ring.placement(group).unwrap().members.keys().copied().collect(),
            });
            (NodeId(*node), Survey { replicas: replicas.collect(), ..Survey::default() })
        };
        let surveys = survivors.iter().map(survey).collect();
        (ring, surveys)
    }

    fn lost(ring: &Ring, surveys: &BTreeMap<NodeId, Survey>, is_recent: bool) -> Vec<(u32, u64, bool)> {
        let losses = lost_groups(ring, &|node| !surveys.contains_key(&node), surveys, is_recent);
        let line = |loss: &LostGroup| (loss.source.group.0, loss.source.node.0, loss.source.copy.is_some());
        losses.iter().map(line).collect()
    }

    #[test]
    fn groups_with_a_majority_are_left_alone() {
        let (ring, surveys) = fleet(&[(1, 5), (2, 9)]);
        assert_eq!(lost(&ring, &surveys, true), []);
        assert_eq!(lost(&ring, &surveys, false), []);
    }

    #[test]
    fn groups_restart_from_the_replica_with_the_latest_entry() {
        let (ring, mut surveys) = fleet(&[(3, 7)]);
        assert_eq!(lost(&ring, &surveys, true), [(1, 3, true), (2, 3, true)]);
        // An old replica on another node, which is no longer on record.
        let older = SurvivingReplica {
            group: GroupId(2),
            replica: ReplicaId(99),
            last: LogPosition { term: 2, index: 1 },
            voters: vec![],
        };
        surveys.insert(NodeId(4), Survey { replicas: vec![older], ..Survey::default() });
        assert_eq!(lost(&ring, &surveys, true), [(1, 3, true), (2, 4, true)], "a later term wins");
        let nothing = BTreeMap::from([(NodeId(4), Survey::default()), (NodeId(5), Survey::default())]);
        assert_eq!(lost(&ring, &nothing, true), [(1, 5, false), (2, 4, false)]);
    }

    #[test]
    fn group_with_unrecorded_voters_restarts_if_the_record_is_outdated() {
        let (ring, mut surveys) = fleet(&[(1, 5), (2, 5)]);
        for copy in surveys.values_mut().flat_map(|survey| &mut survey.replicas) {
            if copy.group == GroupId(1) {
                copy.voters = vec![ReplicaId(1), ReplicaId(77)];
            }
        }
        assert_eq!(lost(&ring, &surveys, true), []);
        assert_eq!(lost(&ring, &surveys, false).len(), 1);
    }
}
