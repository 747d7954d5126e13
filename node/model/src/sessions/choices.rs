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

/// How well a member suits as the next holder. Less is better, and earlier fields weigh more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_home: bool,
    /// It would be the last holder, and in the same zone as the home and all other holders.
    leaves_all_in_one_zone: bool,
    /// Its position among the preferred nodes.
    preference: usize,
    is_draining: bool,
    zone_has_data: bool,
    /// A hash of session and node, which spreads the sessions over equally good nodes.
    lot: u64,
}

/// The members that could hold points of a session whose volumes are on `home`, the best first:
/// the `preferred` ones, then those in zones that have no copy yet. In a fleet of one or two, the
/// home itself comes last. So it can take and restore points while the other host is off.
pub fn rank_holders(
    mut candidates: Vec<HolderCandidate<'_>>,
    session: &SessionId,
    home: Option<NodeId>,
    preferred: &[NodeId],
) -> impl Iterator<Item = NodeId> {
    let is_home = move |candidate: &HolderCandidate<'_>| Some(candidate.node) == home;
    let mut zones_with_data =
        Vec::from_iter(candidates.iter().filter(|candidate| is_home(candidate)).map(|home| home.zone));
    // Only a fleet this small has too few other nodes.
    let home_may_hold = candidates.len() <= HOLDERS;
    candidates.retain(|candidate| candidate.is_up && (home_may_hold || !is_home(candidate)));

    // Each choice adds a zone, so the remaining candidates are ranked anew for the next one.
    (1..=CANDIDATES_MAX).map_while(move |number| {
        let rank = |candidate: &HolderCandidate<'_>| Rank {
            is_home: is_home(candidate),
            leaves_all_in_one_zone: number == HOLDERS
                && zones_with_data.iter().all(|zone| *zone == candidate.zone),
            preference: preferred.iter().position(|node| *node == candidate.node).unwrap_or(usize::MAX),
            is_draining: candidate.is_draining,
            zone_has_data: zones_with_data.contains(&candidate.zone),
            lot: lot(&[session.as_str().as_bytes(), &candidate.node.0.to_le_bytes()]),
        };
        let best_index = (0..candidates.len()).min_by_key(|index| rank(&candidates[*index]))?;
        let best = candidates.swap_remove(best_index);
        zones_with_data.push(best.zone);
        Some(best.node)
    })
}

impl Session {
    /// The newest intact point with a complete holder that `counts`. An import is chosen only if
    /// there is no other point.
    pub fn point_on(&self, counts: impl Fn(NodeId) -> bool) -> Option<&Point> {
        self.restorable().find(|point| point.complete().any(&counts))
    }

    /// The bytes that a restore finds in warm volumes on this node.
    pub fn warm_bytes(&self, node: NodeId) -> u64 {
        match &self.backup.warm {
            Some(warm) if warm.node == node => warm.at.as_ref().map_or(0, |point| point.bytes),
            _ => 0,
        }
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
