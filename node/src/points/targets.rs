//! Chooses the node to which a session moves, or on which a point is restored.

use std::collections::BTreeMap;

use longshore_core::NodeId;
use longshore_core::detector::PeerState;
use longshore_core::membership::NodeRecord;
use longshore_model::comeback::{Comeback, Destination, Subject, Waiver, comeback};
use longshore_model::elsewhere::{Leanings, rank_targets};
use longshore_model::operations::RunPlan;
use longshore_model::operations::placement::Candidate;
use longshore_model::sessions::{Point, Session};
use longshore_volumes::Root;

use super::Points;
use super::failure::Failure;
use super::payload::{Application, Payload};
use crate::containers::operations::{candidate, unable};

impl Points {
    /// All members. Those that cannot take work at present are `unable`.
    pub(crate) fn fleet(&self) -> Vec<Candidate> {
        self.members(|node| self.core.peer_state(node) == PeerState::Alive)
    }

    /// Like [`Self::fleet`], for a user's command. That must not fail because a busy host is
    /// suspected for a moment.
    pub(crate) fn fleet_with_suspects(&self) -> Vec<Candidate> {
        self.members(|node| self.core.is_alive(node))
    }

    /// Like [`Self::fleet`], as if all members responded.
    pub(crate) fn fleet_at_its_best(&self) -> Vec<Candidate> {
        self.members(|_| true)
    }

    /// All members as candidates for placement. `unable` says why one cannot take work, if so.
    fn members(&self, is_alive: impl Fn(NodeId) -> bool) -> Vec<Candidate> {
        let describe = |node: &NodeRecord| {
            let peer = if is_alive(node.id) { PeerState::Alive } else { PeerState::Failed };
            Candidate {
                unable: unable(peer, node, false),
                ..candidate(&self.core, node, &BTreeMap::new(), &[])
            }
        };
        self.core.group.with_state(|state| state.membership.members().map(describe).collect())
    }

    /// The nodes of `fleet` that could run the session's `runs`, the best first: see
    /// [`rank_targets`]. Nodes that are suspected to be dead come last, and `avoid` is left out.
    ///
    /// # Errors
    /// Why there is none.
    pub(crate) fn ranked(
        &self,
        fleet: Vec<Candidate>,
        session: &Session,
        runs: &[RunPlan],
        point: Option<&Point>,
        avoid: Option<NodeId>,
    ) -> Result<Vec<NodeId>, String> {
        let hosting = &self.lifecycle.hosting;
        let setup = runs.iter().find_map(|run| run.spec.container.service.as_ref());
        // `standby` is the second host with the project's images. `warm` keeps volumes with the
        // newest point. `neighbours` lets projects that share a network prefer the same hosts.
        let standby = setup.and_then(|setup| hosting.standby_of(&setup.project));
        let warm = session.backup.warm.as_ref().map(|warm| warm.node);
        let neighbours = hosting.neighbours();
        let leanings = Leanings { point, avoid, warm, standby, neighbours: neighbours.all() };

        let mut nodes = rank_targets(fleet, runs, leanings)?;
        nodes.sort_by_cached_key(|node| self.core.peer_state(*node) != PeerState::Alive);
        Ok(nodes)
    }

    /// Finds out on which members other than `avoid` a session could be restored, and what it would
    /// lack there. The error says why no member can take it.
    pub(super) fn comeback_elsewhere(
        &self,
        subject: Subject<'_>,
        point: Option<&Point>,
        avoid: Option<NodeId>,
    ) -> Result<Comeback, String> {
        let homes = self.ranked(self.fleet(), subject.session, subject.runs, point, avoid)?;
        Ok(comeback(subject, Destination::OneOf { homes: &homes, fleet: &self.fleet() }))
    }

    /// The hosts to which the fleet may bring a session by itself, the best first.
    pub(super) fn targets_of(
        &self,
        subject: Subject<'_>,
        point: Option<&Point>,
        avoid: Option<NodeId>,
    ) -> Vec<NodeId> {
        self.comeback_elsewhere(subject, point, avoid).unwrap_or_default().homes(Waiver::None)
    }

    /// The best host on which a drill can start an isolated copy of a point. Fails if the point
    /// could not be restored on any.
    pub(super) async fn host_for_a_drill(&self, root: &Root, point: &Point) -> Result<NodeId, Failure> {
        let payload = Payload::of(root)?;
        let mut project = Application::of(root)?.and_then(|application| application.entry.project);
        let present = self.router.project(&payload.session).await?;
        // `survey.paths` says which hosts have the project's absolute paths. The deployed project
        // knows that better than the point's copy of it.
        if let (Some(project), Some(present)) = (&mut project, present) {
            project.survey.paths.extend(present.project.survey.paths.clone());
        }

        let runs = Vec::from_iter(payload.runs.into_iter().map(|run| run.plan));
        let subject =
            Subject { session: &Session::named(payload.session), project: project.as_ref(), runs: &runs };
        // What the session would lack on each host. `None`: no host is excluded, not even its own.
        let comeback = self.comeback_elsewhere(subject, Some(point), None).map_err(Failure::lasting)?;
        // A copy does without the writable host paths, which it leaves to its original.
        match comeback.homes(Waiver::WritablePaths).first() {
            Some(best) => Ok(*best),
            None => Err(Failure::lasting(comeback.refusal(Waiver::WritablePaths))),
        }
    }
}
