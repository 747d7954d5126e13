//! Where a session goes that leaves its node, and the copy of a run outside a project.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use crate::operations::placement::{Candidate, PlacementError, Requirements, eligible, lot};
use crate::operations::{Kept, Operations, Part, RunPlan};
use crate::projects::{HostState, Neighbour};
use crate::sessions::Point;

/// What decides among the nodes that could run a session.
#[derive(Debug, Clone, Copy)]
pub struct Leanings<'a> {
    pub point: Option<&'a Point>,
    pub avoid: Option<NodeId>,
    pub warm: Option<NodeId>,
    /// That of its project. Another holder has only the images of the services with data.
    pub standby: Option<NodeId>,
    pub neighbours: &'a [Neighbour],
}

/// The members that take work, the best for these runs first: those with enough memory,
/// then holders of the point, then the standbys, then those in another zone than the node to avoid,
/// then by free memory. Projects on one network rank them alike.
/// [`comeback`](crate::comeback::comeback) says which of them can run the session.
///
/// # Errors
/// Why there is none.
pub fn rank_targets(
    mut members: Vec<Candidate>,
    runs: &[RunPlan],
    leanings: Leanings<'_>,
) -> Result<Vec<NodeId>, String> {
    let Leanings { point, avoid, warm, standby, neighbours } = leanings;
    let zone = members.extract_if(.., |it| Some(it.node) == avoid).next().and_then(|it| it.zone);
    if members.is_empty() {
        return Err("the fleet has no other node".to_owned());
    }
    eligible(&members, &Requirements::default()).map_err(|error| error.to_string())?;
    members.retain(|it| it.unable.is_none());
    let needed = runs.iter().fold(0, |sum, run| run.spec.container.needed_memory_bytes().saturating_add(sum));
    members.sort_by_key(|it| {
        (
            !it.has_memory(needed),
            !point.is_some_and(|point| point.complete().any(|node| node == it.node)),
            Some(it.node) != warm,
            Some(it.node) != standby,
            zone.is_some() && it.zone == zone,
            Reverse(it.load.map(|load| load.memory_free_bytes)),
        )
    });
    let mut nodes = Vec::from_iter(members.into_iter().map(|it| it.node));
    let project = runs.iter().find_map(|run| Some(&run.spec.container.service.as_ref()?.project));
    neighbours
        .iter()
        .filter(|it| Some(&it.name) == project)
        .for_each(|own| own.rank_hosts(neighbours, &mut nodes));
    Ok(nodes)
}

impl Operations {
    /// Whether a copy must be replaced: it is down and due, or its node is unavailable. A copy with
    /// an open part is not replaced, since that part moves. A copy with volumes on its node is only
    /// replaced there, once the node can do it.
    pub fn needs_replacement(&self, kept: &Kept, copy: usize, host: HostState, now: LogTime) -> bool {
        let is_up = kept.is_up(copy);
        let is_wanted = if is_up && host.must_be_left() {
            !kept.stopped
        } else {
            kept.is_due(copy, now) || kept.ails_again(copy)
        };
        // The controller of a project replaces its copies.
        let is_of_a_project = kept.service().is_some() || kept.is_one_off();
        is_wanted && !is_of_a_project && (!is_up && host.can_start() || !self.copy_stays(kept, copy))
    }

    /// The node for a copy that need not stay with its volumes.
    ///
    /// # Errors
    /// Why there is none.
    pub fn replacement(
        &self,
        (kept, copy): (&Kept, usize),
        mut members: Vec<Candidate>,
        is_gone: impl Fn(NodeId) -> bool,
    ) -> Result<Part, PlacementError> {
        let (old, places, mut there) = (&kept.copies[copy], &kept.places, BTreeMap::new());
        kept.others(copy)
            .filter(|node| !is_gone(*node))
            .for_each(|node| *there.entry(node).or_default() += 1);
        members.retain(|it| places.on.is_empty() || places.on.contains(&it.node));
        members.retain(|it| kept.host_port().is_none() || !there.contains_key(&it.node));
        // The same failure would happen there again, such as a full disk or a taken port. And the
        // node would be chosen again, since it has the fewest copies.
        let has_failed = self.has_failed(old.part) || kept.ails_again(copy);
        if has_failed && eligible(&members, &places.requirements)?.all() != [old.node] {
            members.retain(|it| it.node != old.node);
        }
        let drawn = lot(&[kept.run.to_string().as_bytes(), &(copy as u32).to_le_bytes()]);
        Ok(eligible(&members, &places.requirements)?.drawn_by(drawn).spread(1, &there).swap_remove(0))
    }
}
