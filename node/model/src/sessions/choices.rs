//! Chooses the holders of a point, and the point for a restore.

use longshore_core::NodeId;

use super::{Point, Session};
use crate::operations::SessionId;
use crate::operations::placement::lot;

/// Holders of a point, if the fleet has that many nodes.
pub const HOLDERS: usize = 2;
/// What must stay free on the disk of a restore, for the containers and their logs.
pub const SPARE_BYTES: u64 = 64 << 20;
/// Most nodes that are tried for one point.
const CANDIDATES_MAX: usize = 12;

/// A member, as far as it matters for holding points.
#[derive(Debug, Clone, Copy)]
pub struct HolderCandidate<'a> {
    pub node: NodeId,
    pub zone: Option<&'a str>,
    pub is_up: bool,
    pub is_draining: bool,
}

/// The members that could hold points of a session whose volumes are on `home`, the best first:
/// the `preferred` ones, then those in zones that have no copy yet. In a fleet of one or two, the
/// home itself comes last. So it can take and restore points while the other host is off.
pub fn rank_holders(
    mut left: Vec<HolderCandidate<'_>>,
    session: &SessionId,
    home: Option<NodeId>,
    preferred: &[NodeId],
) -> impl Iterator<Item = NodeId> {
    let mut zones = Vec::from_iter(left.iter().filter(|it| Some(it.node) == home).map(|it| it.zone));
    let lacks_others = left.len() <= HOLDERS;
    left.retain(|it| it.is_up && (lacks_others || Some(it.node) != home));
    (1..=CANDIDATES_MAX).map_while(move |number| {
        let rank = |it: &HolderCandidate<'_>| {
            let place = preferred.iter().position(|other| *other == it.node).unwrap_or(usize::MAX);
            let drawn = lot(&[session.as_str().as_bytes(), &it.node.0.to_le_bytes()]);
            // One of the holders is in another zone, also if the earlier ones were not.
            let is_last = number == HOLDERS && zones.iter().all(|zone| *zone == it.zone);
            (Some(it.node) == home, is_last, place, it.is_draining, zones.contains(&it.zone), drawn)
        };
        let best = left.swap_remove((0..left.len()).min_by_key(|at| rank(&left[*at]))?);
        zones.push(best.zone);
        Some(best.node)
    })
}

impl Session {
    /// The newest point that one of some nodes has. An import counts if there is no other.
    pub fn point_on(&self, counts: impl Fn(NodeId) -> bool) -> Option<&Point> {
        self.restorable().find(|point| point.complete().any(&counts))
    }

    /// The bytes that a restore finds in warm volumes on this node.
    pub fn warm_bytes(&self, node: NodeId) -> u64 {
        self.backup.warm.iter().filter(|it| it.node == node).flat_map(|it| &it.at).map(|at| at.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn home_holds_points_only_in_a_fleet_of_one_or_two() {
        // Whether each member is up; the first is the home.
        let cases: [(&[bool], &[u64]); 5] = [
            (&[true], &[1]),
            (&[true, true], &[2, 1]),
            (&[true, false], &[1]),
            (&[true, true, false], &[2]),
            (&[true, false, false], &[]),
        ];
        for (are_up, expected) in cases {
            let candidate = |(id, is_up): (u64, &bool)| HolderCandidate {
                node: NodeId(id),
                zone: None,
                is_up: *is_up,
                is_draining: false,
            };
            let members = (1..).zip(are_up).map(candidate).collect();
            let session = "shop".parse().unwrap();
            let ranked = rank_holders(members, &session, Some(NodeId(1)), &[NodeId(1)]);
            assert_eq!(Vec::from_iter(ranked.map(|node| node.0)), expected, "{are_up:?}");
        }
    }
}
