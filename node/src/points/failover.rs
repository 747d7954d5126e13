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
pub(super) fn is_copying(job: &Job) -> bool {
    matches!((&job.task, job.step), (Task::AutoFailover { .. }, Step::Validate | Step::Fill))
}

/// What this node knows around one session.
pub(super) struct NodeVantage<'a> {
    points: &'a Points,
    project: Option<&'a Project>,
}

impl Points {
    /// `project`: that of the session. Only the choice of a target needs it.
    pub(super) fn vantage<'a>(&'a self, project: Option<&'a Project>) -> NodeVantage<'a> {
        NodeVantage { points: self, project }
    }

    /// The epoch with which a session is armed at `home`, and what this node knows of it.
    pub(crate) fn lease_of(&self, session: &Session, home: NodeId) -> Option<(u64, LeaseState)> {
        let epoch = session.epoch_at(home)?;
        Some((epoch, self.vantage(None).lease(home, epoch)))
    }

    /// See [`Leases::closing_time`](crate::containers::leases::Leases::closing_time).
    pub(crate) fn closing_time(&self, node: NodeId) -> Duration {
        self.leases.closing_time(node)
    }

    /// See [`Leases::can_fail_over`](crate::containers::leases::Leases::can_fail_over).
    pub(crate) fn can_fail_over(&self) -> bool {
        self.leases.can_fail_over()
    }
}

impl Vantage for NodeVantage<'_> {
    fn lease(&self, node: NodeId, epoch: u64) -> LeaseState {
        self.points.core.group.with_state(|state| state.leases.state(node, epoch))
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

    fn name_of(&self, node: NodeId) -> String {
        self.points.name(node)
    }

    fn level(&self) -> FormatLevel {
        self.points.core.formats.agreed()
    }
}

impl Attempt {
    /// The home may have confirmed its lease once more, and have written for longer than expected.
    async fn check_loss(&self, home: NodeId) -> Result<(), Failure> {
        let SessionInfo { session, now, .. } = self.reread(false).await?;
        let (Some(auto), true) = (&session.failover, *self.job.is_bounded) else { return Ok(()) };
        let point = self.source_point()?;
        match auto.would_lose_too_much(point.taken, self.points.latest_write(&session, home, point, now)) {
            true => Err(Failure::lasting(format!("more than {} would be lost", in_words(auto.max_loss_ms)))),
            false => Ok(()),
        }
    }

    /// The job ends meanwhile if the home confirms its lease.
    pub(super) async fn until_fenced(&self) -> Result<Report, Failure> {
        let (Task::AutoFailover { epoch }, Some(home)) = (&self.job.task, self.job.home) else {
            return Err(Failure::lasting("the job has no lease to wait for"));
        };
        self.progress.begin(format!("waiting until the lease of {} has ended", self.points.name(home)), 0);
        let group = &self.points.core.group;
        loop {
            let seen = group.version();
            if group.with_state(|state| state.leases.state(home, *epoch)) == LeaseState::Closed {
                self.check_loss(home).await?;
                let (session, from) = (&self.info.session.name, self.points.name(home));
                tracing::warn!(%session, from, "taking over a session, since the lease of its node has ended");
                return Ok(Report::Done);
            }
            let _ = Runtime::timeout(LEASE_POLL, group.changed(seen)).await;
        }
    }
}
