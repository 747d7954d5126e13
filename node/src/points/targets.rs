//! Chooses the node to which a session moves, or on which a point is restored.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use longshore_core::NodeId;
use longshore_core::detector::PeerState;
use longshore_core::membership::NodeRecord;
use longshore_model::operations::RunPlan;
use longshore_model::operations::placement::{Candidate, eligible};
use longshore_model::sessions::{Point, Session};

use super::Points;
use crate::containers::operations::{candidate, unable};

impl Points {
    /// The nodes that meet the requirements of all runs, the best first: those with enough memory,
    /// then holders of the point, then the project's standby, then those in another zone than the node
    /// to `avoid`, then by free memory. Projects on one network rank them alike.
    ///
    /// # Errors
    /// Why there is none.
    pub(crate) fn targets(
        &self,
        runs: &[RunPlan],
        point: Option<&Point>,
        avoid: Option<NodeId>,
    ) -> Result<Vec<NodeId>, String> {
        self.ranked(runs, point, avoid, None)
    }

    /// The same, but the session's warm standby comes first among the holders.
    pub(crate) fn targets_of(
        &self,
        session: &Session,
        runs: &[RunPlan],
        point: Option<&Point>,
        avoid: Option<NodeId>,
    ) -> Result<Vec<NodeId>, String> {
        self.ranked(runs, point, avoid, session.backup.warm.as_ref().map(|warm| warm.node))
    }

    fn ranked(
        &self,
        runs: &[RunPlan],
        point: Option<&Point>,
        avoid: Option<NodeId>,
        warm: Option<NodeId>,
    ) -> Result<Vec<NodeId>, String> {
        let (mut candidates, zone): (Vec<Candidate>, _) = self.core.group.with_state(|state| {
            let describe = |node: &NodeRecord| {
                let is_alive = self.core.peer_state(node.id) == PeerState::Alive;
                let peer = if is_alive { PeerState::Alive } else { PeerState::Failed };
                Candidate {
                    unable: unable(peer, node, false),
                    ..candidate(&self.core, node, &BTreeMap::new(), &[])
                }
            };
            let zone = avoid.and_then(|node| state.membership.get(node)?.zone().map(str::to_owned));
            (state.membership.members().filter(|node| Some(node.id) != avoid).map(describe).collect(), zone)
        });
        if candidates.is_empty() {
            return Err("the fleet has no other node".to_owned());
        }
        for run in runs {
            let able =
                eligible(&candidates, &run.places.requirements).map_err(|error| error.to_string())?.all();
            candidates.retain(|candidate| able.contains(&candidate.node));
        }
        let needed =
            runs.iter().fold(0, |sum, run| run.spec.container.needed_memory_bytes().saturating_add(sum));
        let hosting = &self.lifecycle.hosting;
        let setup = runs.iter().find_map(|run| run.spec.container.service.as_ref());
        // Another holder has only the images of the services with data.
        let standby = setup.and_then(|setup| hosting.standby_of(&setup.project));
        candidates.sort_by_key(|candidate| {
            let holds = point.is_some_and(|point| point.complete().any(|node| node == candidate.node));
            (
                !candidate.has_memory(needed),
                !holds,
                Some(candidate.node) != warm,
                Some(candidate.node) != standby,
                zone.is_some() && candidate.zone == zone,
                Reverse(candidate.load.map(|load| load.memory_free_bytes)),
            )
        });
        let mut nodes: Vec<NodeId> = candidates.into_iter().map(|candidate| candidate.node).collect();
        if let Some(setup) = setup {
            let all = hosting.neighbours();
            all.iter().filter(|it| it.name == setup.project).for_each(|own| own.rank_hosts(&all, &mut nodes));
        }
        Ok(nodes)
    }
}
