//! Automatic failover as a job: when the leader of a session's group begins and ends it, and how
//! its target waits for the end of the old home's lease.

use std::time::Duration;

use longshore_core::FormatLevel;
use longshore_core::detector::PeerState;
use longshore_core::machine::LogTime;
use longshore_core::{NodeId, Runtime};
use longshore_model::control::LeaseState;
use longshore_model::operations::{Kept, RunPlan};

use longshore_model::sessions::*;

use super::Points;
use super::failure::Failure;
use super::runner::Attempt;
use super::uncovered::in_words;

/// Pause after a failover has failed, or was cancelled.
const RETRY_MS: u64 = 15_000;
/// Why a failover is called off. It is no failure.
const NOT_NEEDED: &str = "not needed: the host has responded in time";
/// How often the target looks at the lease if the control state does not change.
const LEASE_POLL: Duration = Duration::from_secs(1);

/// Whether a job is an automatic failover that reads packs and writes volumes.
pub(super) fn is_copying(job: &Job) -> bool {
    matches!((&job.task, job.step), (Task::AutoFailover { .. }, Step::Validate | Step::Fill))
}

/// The node of all these runs, if they have one.
pub(super) fn home_of(runs: &[&Kept]) -> Option<NodeId> {
    let home = runs.first()?.copies[0].node;
    runs.iter().flat_map(|run| &run.copies).all(|copy| copy.node == home).then_some(home)
}

impl Points {
    /// The epoch with which a session is armed at `home`, and what this node knows of it.
    pub(crate) fn lease_of(&self, session: &Session, home: NodeId) -> Option<(u64, LeaseState)> {
        let epoch = session.epoch_at(home)?;
        Some((epoch, self.core.group.with_state(|state| state.leases.state(home, epoch))))
    }

    /// See [`Leases::can_fail_over`](crate::containers::leases::Leases::can_fail_over).
    pub(crate) fn can_fail_over(&self) -> bool {
        self.leases.can_fail_over()
    }

    /// What begins an automatic failover, makes way for it, or calls it off.
    pub(super) fn failover_change(
        &self,
        session: &Session,
        runs: &[&Kept],
        now: LogTime,
    ) -> Option<SessionChange> {
        let home = home_of(runs);
        let lease = home.and_then(|home| self.lease_of(session, home));
        let lease = lease.filter(|(_, state)| *state != LeaseState::Open);
        if let Some(job @ Job { task: Task::AutoFailover { epoch }, .. }) = &session.job {
            let is_needed = job.step == Step::Verify || lease.is_some_and(|(armed, _)| armed == *epoch);
            return (!is_needed).then(|| SessionChange::Cancel { job: job.id, why: NOT_NEEDED.to_owned() });
        }
        let (home, (epoch, state), point) =
            (home?, lease?, self.failover_point(session, runs, home?, now).ok()?);
        let (task, runs) = (Task::AutoFailover { epoch }, runs.iter().map(|run| RunPlan::of(run)));
        let runs: Vec<RunPlan> = runs.collect();
        let has_failed = |ended: &&EndedJob| ended.task == task && ended.error.as_deref() != Some(NOT_NEEDED);
        let failed: Vec<&EndedJob> = session.ended.iter().filter(has_failed).collect();
        let are_stopped = runs.iter().all(|run| run.stopped && !run.is_shelved());
        if are_stopped || failed.iter().any(|last| now.0 < last.ended.0 + RETRY_MS) {
            return None;
        }
        let targets = self.targets_of(session, &runs, Some(point), Some(home)).ok()?;
        // The node that has not failed at it, or else the longest ago.
        let last_try = |node: &NodeId| failed.iter().rposition(|ended| ended.target == *node);
        let target = Some(targets.into_iter().min_by_key(last_try)?);
        let Some(job) = &session.job else {
            let (source, checked) = (Some(point.clone()), Some((Some(home), session.version)));
            let is_bounded = (self.core.formats.agreed() >= FormatLevel::V0_16).into();
            let request = JobRequest { task, source, target, is_bounded, may_retarget: true, checked };
            return Some(SessionChange::Begin(Box::new(request)));
        };
        let is_dead = state == LeaseState::Closed || self.core.peer_state(home) == PeerState::Failed;
        let why = format!("{} does not respond", self.name(home));
        (is_dead && job.node() == home).then_some(SessionChange::Cancel { job: job.id, why })
    }
}

impl Attempt {
    /// The home may have confirmed its lease once more, and have written for longer than expected.
    async fn check_loss(&self, home: NodeId) -> Result<(), Failure> {
        let SessionInfo { session, now, .. } = self.reread(false).await?;
        let (Some(auto), true) = (&session.failover, *self.job.is_bounded) else { return Ok(()) };
        let point = self.source_point()?;
        match auto.would_lose_too_much(point.taken, self.points.last_write(&session, home, point, now)) {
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
