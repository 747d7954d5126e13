//! Keeps each point on enough nodes, and has those nodes check and remove what they store.

use std::collections::BTreeSet;

use longshore_core::NodeId;
use longshore_model::sessions::*;

use super::{Nodes, Pass, Scheduler};
use crate::points::calls::Duty;

/// One change, and the points of a session that need it.
struct PointsChange {
    change: PointChange,
    points: Vec<PointId>,
}

impl Scheduler {
    /// Reminds the nodes that have to check their copy of a point, or to remove a replaced volume
    /// that has expired.
    pub(super) fn remind_keepers(&self, session: &Session, pass: Pass<'_>) {
        let holders = session.points.iter().flat_map(|point| &point.holders);
        let with_checks =
            holders.filter(|holder| self.points.is_due(holder, pass.now)).map(|holder| holder.node);
        let expired = session.retained.iter().filter(|old| old.until.is_some_and(|until| until <= pass.now));

        let due: BTreeSet<NodeId> = with_checks.chain(expired.map(|old| old.node)).collect();
        for node in due {
            if pass.nodes.members.contains(&node) && !self.is_silent(node) {
                self.points.remind(node, &session.name, Duty::Keep);
            }
        }
    }

    /// The changes that add or remove holders: the nodes that store the session's points. Points
    /// that need the same change share one command.
    pub(super) fn holder_changes(&self, session: &Session, nodes: &Nodes) -> Vec<SessionChange> {
        let mut changes: Vec<PointsChange> = Vec::new();
        let mut candidates = None;
        for point in &session.points {
            let Some(change) = self.holder_change(session, point, nodes, &mut candidates) else { continue };
            match changes.iter_mut().find(|known| known.change == change) {
                Some(known) => known.points.push(point.id),
                None => changes.push(PointsChange { change, points: vec![point.id] }),
            }
        }
        changes
            .into_iter()
            .map(|PointsChange { change, points }| SessionChange::Points { points, change })
            .collect()
    }

    /// The next change to the nodes that store one point: dismisses a needless one, or recruits one
    /// if there are too few. `candidates` caches the ranking of possible nodes for the session's
    /// other points.
    fn holder_change(
        &self,
        session: &Session,
        point: &Point,
        nodes: &Nodes,
        candidates: &mut Option<Vec<NodeId>>,
    ) -> Option<PointChange> {
        if let Some(node) = spare_holder(point, nodes) {
            return Some(PointChange::Dismiss(node));
        }

        let can_hold = |holder: &&Holder| {
            let is_stuck =
                holder.state == HolderState::Copying && self.lacks_room(holder.node, session, point);
            nodes.is_reliable(holder.node) && !is_stuck
        };
        let has_enough = point.holders.iter().filter(can_hold).count() >= HOLDERS;
        // Lost and stuck holders stay on the list while others are recruited, so it has a limit.
        let is_list_full = point.holders.len() > HOLDERS + 1;
        let has_source = point.complete().any(|node| !self.is_silent(node));
        if has_enough || is_list_full || !has_source {
            return None;
        }

        // The holders of the newest point are preferred, since points share packs.
        let candidates = candidates.get_or_insert_with(|| {
            let preferred: Vec<NodeId> =
                session.newest().iter().flat_map(|newest| newest.complete()).collect();
            self.points.holder_candidates(&session.name, session.home, &preferred)
        });
        let is_suitable =
            |node: &NodeId| point.holder(*node).is_none() && !self.lacks_room(*node, session, point);
        candidates.iter().copied().find(is_suitable).map(PointChange::Recruit)
    }

    /// Whether a node is known to have no room for a point.
    fn lacks_room(&self, node: NodeId, session: &Session, point: &Point) -> bool {
        let Some(load) = self.points.core.loads.of(node).map(|seen| seen.load) else { return false };
        let is_disk_known = load.disk_bytes > 0;

        // Default backups may take only a part of a new holder's disk.
        let has_budget = session.has_default_schedule() && point.holder(node).is_none();
        let room = if has_budget {
            // What the node already stores of these volumes counts as room too.
            let held = session.newest().filter(|newest| newest.holder(node).is_some());
            default_budget(load.disk_free_bytes, held.map_or(0, |newest| newest.bytes))
        } else {
            load.disk_free_bytes
        };
        is_disk_known && room < point.bytes
    }
}

/// A node to remove from those that store a point: one that has left the fleet, or, once enough
/// reliable nodes have the point, one that is lost or still copying. Until then a lost node stays
/// on record, since it may come back.
fn spare_holder(point: &Point, nodes: &Nodes) -> Option<NodeId> {
    let is_safe = point.complete().filter(|node| nodes.is_reliable(*node)).count() >= HOLDERS;
    let spare = point.holders.iter().find(|holder| {
        let has_left = !nodes.members.contains(&holder.node);
        let is_useless = !nodes.is_reliable(holder.node) || holder.state == HolderState::Copying;
        has_left || (is_safe && is_useless)
    });
    spare.map(|holder| holder.node)
}
