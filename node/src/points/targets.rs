//! Chooses the node to which a session moves, or on which a point is restored.

use std::collections::BTreeMap;

use longshore_core::NodeId;
use longshore_core::detector::PeerState;
use longshore_core::membership::NodeRecord;
use longshore_model::elsewhere::{Leanings, rank_targets};
use longshore_model::operations::RunPlan;
use longshore_model::operations::placement::Candidate;
use longshore_model::sessions::{Point, Session};

use super::Points;
use crate::containers::operations::{candidate, unable};

impl Points {
    /// See [`rank_targets`].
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
        let members = self.core.group.with_state(|state| {
            let describe = |node: &NodeRecord| {
                let is_alive = self.core.peer_state(node.id) == PeerState::Alive;
                let peer = if is_alive { PeerState::Alive } else { PeerState::Failed };
                Candidate {
                    unable: unable(peer, node, false),
                    ..candidate(&self.core, node, &BTreeMap::new(), &[])
                }
            };
            state.membership.members().map(describe).collect()
        });
        let (hosting, setup) =
            (&self.lifecycle.hosting, runs.iter().find_map(|run| run.spec.container.service.as_ref()));
        let standby = setup.and_then(|setup| hosting.standby_of(&setup.project));

        rank_targets(
            members,
            runs,
            Leanings { point, avoid, warm, standby, neighbours: hosting.neighbours().all() },
        )
    }
}
