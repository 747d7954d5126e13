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

/// Gives the model's failover rules what this node knows of leases and of other nodes.
pub(super) struct NodeFailoverView<'a> {
    points: &'a Points,
    project: Option<&'a Project>,
}

impl Points {
    /// `project`: that of the session. Only the choice of a target needs it.
    pub(super) fn failover_view<'a>(&'a self, project: Option<&'a Project>) -> NodeFailoverView<'a> {
        NodeFailoverView { points: self, project }
    }

    /// The epoch of the lease under which `home` runs a session, and the state of that epoch as
    /// this node knows it. `None`: the session is not armed for automatic failover there.
    pub(crate) fn lease_of(&self, session: &Session, home: NodeId) -> Option<(u64, LeaseState)> {
        let epoch = session.epoch_at(home)?;
        Some((epoch, self.failover_view(None).lease(home, epoch)))
    }

    /// Whether the fleet has enough hosts and replicas for automatic failover.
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
    /// Checks `--max-loss` again just before the switch. The old host, `home`, may have extended
    /// its lease since the job began, so its containers may have written for longer than expected.
    fn check_loss(&self, info: SessionInfo, home: NodeId) -> Result<(), Failure> {
        let SessionInfo { session, runs, now, .. } = info;
        let Some(failover) = &session.failover else { return Ok(()) };
        // `--max-loss` does not apply once an operator has asked for the failover.
        let is_by_operator = !*self.job.is_bounded;
        // The containers have stopped, so a later record changes nothing about this.
        let is_lossless =
            self.job.is_promotion() && session.lossless_mirror(&Vec::from_iter(&runs)).is_some();
        if is_by_operator || is_lossless {
            return Ok(());
        }
        if self.job.is_promotion() && failover.allows_no_loss() {
            return Err(Failure::lasting("the mirror has fallen behind"));
        }

        // A mirror is promoted only if it is newer than the newest point.
        let point = if self.job.is_promotion() { session.newest() } else { Some(self.source_point()?) };
        let point = point.ok_or_else(|| Failure::lasting("the session has no point"))?;
        let last_write = self.points.latest_write(&session, home, point, now);
        // An old point loses nothing if no container has written since.
        if failover.would_lose_too_much(point.taken, last_write) && !session.is_wholly_saved() {
            return Err(Failure::lasting(format!(
                "more than {} would be lost",
                in_words(failover.max_loss_ms)
            )));
        }
        Ok(())
    }

    /// Waits until the containers on the session's old host, its home, have certainly stopped, and
    /// the session's wait before a failover is over. They may run only during the epoch of the
    /// home's lease. If the home confirms its lease meanwhile, the job ends, and that cancels this
    /// step.
    pub(super) async fn until_fenced(&self) -> Result<Report, Failure> {
        let (Task::AutoFailover { epoch }, Some(home)) = (&self.job.task, self.job.home) else {
            return Err(Failure::lasting("the job has no lease to wait for"));
        };
        let from = self.points.name(home);
        self.progress.begin(format!("waiting for {from} to return"), 0);

        let control = &self.points.core.group;
        loop {
            let seen = control.version();
            let mut pause = LEASE_POLL;
            // No container runs in an idle epoch.
            let has_stopped =
                is_idle_epoch(*epoch) || self.points.leases.state_of(home, *epoch) == LeaseState::Closed;
            if has_stopped {
                // An operator may have changed the wait, or ended it.
                let info = self.reread().await?;
                match self.rest_of_wait(&info.session, home, *epoch) {
                    Some(Duration::ZERO) => {
                        self.check_loss(info, home)?;
                        let session = &self.info.session.name;
                        tracing::warn!(%session, from, "taking over a session, since its containers have stopped");
                        return Ok(Report::Done);
                    }
                    Some(rest) => pause = pause.min(rest),
                    // The end of this epoch is not known yet, or the session has another epoch by
                    // now. Look again after the usual pause.
                    None => {}
                }
            }
            let _ = Runtime::timeout(pause, control.changed(seen)).await;
        }
    }

    /// How long the failover must still wait. `None`: this `epoch` of the home's lease has not
    /// ended yet, or the home runs the session under another epoch.
    fn rest_of_wait(&self, session: &Session, home: NodeId, epoch: u64) -> Option<Duration> {
        let term = self.points.leases.term_of(session, home);
        // A failover that an operator has asked for waits only until the containers have stopped.
        let wait_ms = if *self.job.is_bounded { term.wait_ms } else { term.stop_ms() };
        let rest = self.points.leases.rest_of_wait(home, epoch, wait_ms)?;

        let is_current_epoch = session.epoch_at(home) == Some(epoch);
        is_current_epoch.then_some(rest)
    }
}
