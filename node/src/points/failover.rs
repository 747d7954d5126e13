//! Automatic failover as a job: what this node knows when it begins or ends one, and how
//! its target waits for the end of the old home's lease.

use std::time::Duration;

use longshore_core::FormatLevel;
use longshore_core::detector::PeerState;
use longshore_core::machine::LogTime;
use longshore_core::{NodeId, Runtime};
use longshore_model::comeback::Subject;
use longshore_model::control::LeaseState;
use longshore_model::operations::RunPlan;
use longshore_model::projects::Project;
use longshore_model::sessions::*;

use super::Points;
use super::failure::Failure;
use super::runner::Attempt;
use super::uncovered::in_words;

/// How often the target looks at the lease if the control state does not change.
const LEASE_POLL: Duration = Duration::from_secs(1);

/// Whether a job is an automatic failover that reads packs and writes volumes.
pub(super) fn is_copying(job: &DataJob) -> bool {
    matches!((&job.task, job.step), (Task::AutoFailover { .. }, Step::Validate | Step::Fill))
}

/// What this node knows around one session.
pub(super) struct NodeFailoverView<'a> {
    points: &'a Points,
    project: Option<&'a Project>,
}

impl Points {
    /// `project`: that of the session. Only the choice of a target needs it.
    pub(super) fn failover_view<'a>(&'a self, project: Option<&'a Project>) -> NodeFailoverView<'a> {
        NodeFailoverView { points: self, project }
    }

    /// The epoch with which a session is armed at `home`, and what this node knows of it.
    pub(crate) fn lease_of(&self, session: &Session, home: NodeId) -> Option<(u64, LeaseState)> {
        let epoch = session.epoch_at(home)?;
        Some((epoch, self.failover_view(None).lease(home, epoch)))
    }

    /// See [`Leases::can_fail_over`](crate::containers::leases::Leases::can_fail_over).
    pub(crate) fn can_fail_over(&self) -> bool {
        self.leases.can_fail_over()
    }
}

impl FailoverView for NodeFailoverView<'_> {
    fn lease(&self, node: NodeId, epoch: u64) -> LeaseState {
        self.points.leases.state_of(node, epoch)
    }

    fn last_write(&self, session: &Session, home: NodeId, point: &Point, now: LogTime) -> LogTime {
        self.points.latest_write(session, home, point, now)
    }

    fn targets_from(
        &self,
        session: &Session,
        runs: &[RunPlan],
        point: Option<&Point>,
        home: NodeId,
    ) -> Vec<NodeId> {
        self.points.targets_of(Subject { session, project: self.project, runs }, point, Some(home))
    }

    fn has_failed(&self, node: NodeId) -> bool {
        self.points.core.peer_state(node) == PeerState::Failed
    }

    fn is_at_work(&self, node: NodeId) -> bool {
        self.points.is_member(node) && self.points.presence.is_at_work_for(node, Duration::ZERO)
    }

    fn name_of(&self, node: NodeId) -> String {
        self.points.name(node)
    }

    fn level(&self) -> FormatLevel {
        self.points.core.formats.agreed()
    }
}

impl Attempt {
    /// The home may have confirmed its lease once more, and have written for longer than expected.
    fn check_loss(&self, info: SessionInfo, home: NodeId) -> Result<(), Failure> {
        let SessionInfo { session, now, .. } = info;
        let (Some(auto), true) = (&session.failover, *self.job.is_bounded) else { return Ok(()) };
        let point = self.source_point()?;
        let last_write = self.points.latest_write(&session, home, point, now);
        if auto.would_lose_too_much(point.taken, last_write) && !session.is_wholly_saved() {
            return Err(Failure::lasting(format!("more than {} would be lost", in_words(auto.max_loss_ms))));
        }
        Ok(())
    }

    /// The job ends meanwhile if the home confirms its lease.
    pub(super) async fn until_fenced(&self) -> Result<Report, Failure> {
        let (Task::AutoFailover { epoch }, Some(home)) = (&self.job.task, self.job.home) else {
            return Err(Failure::lasting("the job has no lease to wait for"));
        };
        let from = self.points.name(home);
        self.progress.begin(format!("waiting for {from} to return"), 0);
        let group = &self.points.core.group;
        loop {
            let seen = group.version();
            let mut pause = LEASE_POLL;
            if is_idle_epoch(*epoch) || self.points.leases.state_of(home, *epoch) == LeaseState::Closed {
                // An operator may have changed the wait, or ended it.
                let info = self.reread(false).await?;
                let term = self.points.leases.term_of(&info.session, home);
                let wait_ms = if *self.job.is_bounded { term.wait_ms } else { term.stop_ms() };
                let is_current = info.session.epoch_at(home) == Some(*epoch);
                match self.points.leases.rest_of_wait(home, *epoch, wait_ms).filter(|_| is_current) {
                    Some(Duration::ZERO) => {
                        self.check_loss(info, home)?;
                        let session = &self.info.session.name;
                        tracing::warn!(%session, from, "taking over a session, since its containers have stopped");
                        return Ok(Report::Done);
                    }
                    rest => pause = pause.min(rest.unwrap_or(LEASE_POLL)),
                }
            }
            let _ = Runtime::timeout(pause, group.changed(seen)).await;
        }
    }
}
