//! When a session leaves its home by itself: by an automatic failover, or for a drain.

use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::*;
use crate::control::LeaseState;
use crate::operations::{Kept, RunPlan};

/// Pause after a failover has failed, or was cancelled.
const RETRY_MS: u64 = 15_000;
/// Why a failover is called off. It is no failure.
const NOT_NEEDED: &str = "not needed: the host has responded in time";
/// Pause after a move for a drain has failed.
const MOVE_RETRY_MS: u64 = 60_000;

/// What the leader of a session's group knows besides the log. A forecast imagines it.
pub trait Vantage {
    fn lease(&self, node: NodeId, epoch: u64) -> LeaseState;
    /// The latest time at which the containers on `home` can have written, if they fail over now.
    fn last_write(&self, session: &Session, home: NodeId, point: &Point, now: LogTime) -> LogTime;
    /// The hosts on which the session can come back without a waiver, the best first.
    fn targets_from(
        &self,
        session: &Session,
        runs: &[RunPlan],
        point: Option<&Point>,
        home: NodeId,
    ) -> Vec<NodeId>;
    fn has_failed(&self, node: NodeId) -> bool;
    fn name_of(&self, node: NodeId) -> String;
    fn level(&self) -> FormatLevel;
}

/// The node of all these runs, if they have one.
pub fn common_home(runs: &[&Kept]) -> Option<NodeId> {
    let home = runs.first()?.copies[0].node;
    runs.iter().flat_map(|run| &run.copies).all(|copy| copy.node == home).then_some(home)
}

impl Session {
    /// # Errors
    /// See [`Self::failover_point`].
    pub fn failover_point_from(
        &self,
        fleet: &impl Vantage,
        runs: &[&Kept],
        home: NodeId,
        now: LogTime,
    ) -> Result<&Point, Stays> {
        self.failover_point(
            runs,
            now,
            fleet.last_write(self, home, self.newest().ok_or(Stays::NoPoint)?, now),
        )
    }

    /// The node to which it moves while its home is drained.
    pub fn drain_target(&self, fleet: &impl Vantage, runs: &[&Kept], now: LogTime) -> Option<NodeId> {
        let has_failed =
            |it: &EndedJob| it.task == Task::Move && it.error.is_some() && now.0 < it.ended.0 + MOVE_RETRY_MS;
        let home =
            common_home(runs).filter(|_| self.policy.is_some() && !self.ended.iter().any(has_failed))?;
        let runs = Vec::from_iter(runs.iter().map(|run| RunPlan::of(run)));
        fleet.targets_from(self, &runs, self.newest(), home).first().copied()
    }

    /// What begins an automatic failover, makes way for it, or calls it off.
    pub fn failover_change(
        &self,
        fleet: &impl Vantage,
        runs: &[&Kept],
        now: LogTime,
    ) -> Option<SessionChange> {
        let home = common_home(runs);
        let lease = home.and_then(|home| self.epoch_at(home).map(|epoch| (epoch, fleet.lease(home, epoch))));
        let lease = lease.filter(|(_, state)| *state != LeaseState::Open);
        if let Some(job @ Job { task: Task::AutoFailover { epoch }, .. }) = &self.job {
            let is_needed = job.step == Step::Verify || lease.is_some_and(|(armed, _)| armed == *epoch);
            return (!is_needed).then(|| SessionChange::Cancel { job: job.id, why: NOT_NEEDED.to_owned() });
        }
        let (home, (epoch, state), point) =
            (home?, lease?, self.failover_point_from(fleet, runs, home?, now).ok()?);
        let (task, runs) = (Task::AutoFailover { epoch }, runs.iter().map(|run| RunPlan::of(run)));
        let runs: Vec<RunPlan> = runs.collect();
        let has_failed = |ended: &&EndedJob| ended.task == task && ended.error.as_deref() != Some(NOT_NEEDED);
        let failed: Vec<&EndedJob> = self.ended.iter().filter(has_failed).collect();
        let are_stopped = runs.iter().all(|run| run.stopped && !run.is_shelved());
        if are_stopped || failed.iter().any(|last| now.0 < last.ended.0 + RETRY_MS) {
            return None;
        }
        let targets = fleet.targets_from(self, &runs, Some(point), home);
        // The node that has not failed at it, or else the longest ago.
        let last_try = |node: &NodeId| failed.iter().rposition(|ended| ended.target == *node);
        let target = Some(targets.into_iter().min_by_key(last_try)?);
        let Some(job) = &self.job else {
            let (source, checked) = (Some(point.clone()), Some((Some(home), self.version)));
            let is_bounded = (fleet.level() >= FormatLevel::V0_16).into();
            let request = JobRequest { task, source, target, is_bounded, may_retarget: true, checked };
            return Some(SessionChange::Begin(Box::new(request)));
        };
        let is_dead = state == LeaseState::Closed || fleet.has_failed(home);
        let why = format!("{} does not respond", fleet.name_of(home));
        (is_dead && job.node() == home).then_some(SessionChange::Cancel { job: job.id, why })
    }
}
