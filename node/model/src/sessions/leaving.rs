//! When a session leaves its home by itself: by an automatic failover, or for a drain.

use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::*;
use crate::control::LeaseState;
use crate::messages::host_loss::NOT_NEEDED;
use crate::operations::{Kept, RunPlan};

/// Pause after a failover has failed, or was cancelled.
const RETRY_MS: u64 = 15_000;
/// Attempts at a mirror that loses nothing, before a failover takes a point.
const LOSSLESS_ATTEMPTS: usize = 3;
/// Pause after a move for a drain has failed.
const MOVE_RETRY_MS: u64 = 60_000;

/// What the leader of a session's group knows about the fleet besides the log. `what-if` implements
/// it with an imagined fleet.
pub trait FailoverView {
    /// The state of this epoch of the node's lease.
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
    /// Whether the node and its engine answer.
    fn is_at_work(&self, node: NodeId) -> bool;
    fn name_of(&self, node: NodeId) -> String;
    /// The format level that all nodes know.
    fn level(&self) -> FormatLevel;
}

/// The lease with which a session is armed, after the fleet has doubted or closed it.
struct FailingLease {
    epoch: u64,
    state: LeaseState,
}

/// The node of all these runs, if they have one.
pub fn common_home(runs: &[&Kept]) -> Option<NodeId> {
    let home = runs.first()?.copies[0].node;
    runs.iter().flat_map(|run| &run.copies).all(|copy| copy.node == home).then_some(home)
}

impl Session {
    /// The point that an automatic failover away from `home` would restore now.
    ///
    /// # Errors
    /// Why the session must stay on `home`.
    pub fn failover_point_from(
        &self,
        fleet: &impl FailoverView,
        runs: &[&Kept],
        home: NodeId,
        now: LogTime,
    ) -> Result<&Point, Stays> {
        let newest = self.newest().ok_or(Stays::NoPoint)?;
        let last_write = fleet.last_write(self, home, newest, now);
        self.failover_point(runs, now, last_write)
    }

    /// Whether a drain moves the session, whose stateful runs are `runs`. `moves_projects`: the
    /// drain is among [`moving_drains`](crate::control::ControlState::moving_drains).
    pub fn moves_in_a_drain(&self, runs: &[&Kept], moves_projects: bool) -> bool {
        let is_project = runs.iter().any(|run| run.service().is_some());
        self.policy.is_some() || (is_project && moves_projects)
    }

    /// The node to which the session goes while its home is drained, if it
    /// [moves](Self::moves_in_a_drain). `None`: no node fits, its runs have no common home, or a
    /// move has just failed.
    pub fn drain_target(&self, fleet: &impl FailoverView, runs: &[&Kept], now: LogTime) -> Option<NodeId> {
        let has_failed = |ended: &EndedJob| {
            ended.task == Task::Move && ended.error.is_some() && now.0 < ended.ended.0 + MOVE_RETRY_MS
        };
        let home = common_home(runs)?;
        if self.ended.iter().any(has_failed) {
            return None;
        }
        let plans = Vec::from_iter(runs.iter().map(|run| RunPlan::of(run)));
        let targets = fleet.targets_from(self, &plans, self.newest(), home);
        self.swap_target(runs, now).filter(|mirror| targets.contains(mirror)).or(targets.first().copied())
    }

    /// What the leader should propose now: to begin an automatic failover, to cancel a job that is
    /// in its way, or to call the failover off.
    pub fn failover_change(
        &self,
        fleet: &impl FailoverView,
        runs: &[&Kept],
        now: LogTime,
    ) -> Option<SessionChange> {
        let home = common_home(runs);
        let lease = home.and_then(|home| self.failing_lease(fleet, home));
        let awaits_newer_data = self.awaits_newer_data(fleet, home, now);

        // A failover is called off if the home is back, or if newer data is about to be saved. In
        // `Verify` it is too late: the session has already switched to the new host.
        if let Some(data_job @ DataJob { task: Task::AutoFailover { epoch }, .. }) = &self.job
            && data_job.step != Step::Verify
        {
            let is_needed = lease.is_some_and(|lease| lease.epoch == *epoch);
            // Only a failover that no operator has asked for (`is_bounded`) yields to newer data.
            // That may also be a mirror whose host has returned during the wait.
            let can_promote = || {
                let request = home.and_then(|home| self.failover_request(fleet, runs, home, *epoch, now));
                self.lossless_mirror(runs).is_some() && request.is_some_and(|request| request.is_promotion())
            };
            let is_overtaken =
                *data_job.is_bounded && (awaits_newer_data || (!data_job.is_promotion() && can_promote()));
            if is_needed && !is_overtaken {
                return None;
            }
            let why = if self.failover.is_some() { NOT_NEEDED } else { "automatic failover was turned off" };
            return Some(SessionChange::Cancel { job: data_job.id, why: why.to_owned() });
        }

        // A failover begins only if the home's lease is failing.
        let home = home?;
        let lease = lease?;
        let request = self.failover_request(fleet, runs, home, lease.epoch, now)?;
        let Some(data_job) = &self.job else {
            return if awaits_newer_data { None } else { Some(SessionChange::Begin(Box::new(request))) };
        };

        // A session has one job at a time, so a job that waits for the failed home must go first.
        // But a home that responds gets the time for its last point.
        let lease_has_ended = lease.state == LeaseState::Closed && !self.awaits_last_point();
        let is_stuck = data_job.node() == home && (lease_has_ended || fleet.has_failed(home));
        let why = format!("{} does not respond", fleet.name_of(home));
        is_stuck.then_some(SessionChange::Cancel { job: data_job.id, why })
    }

    /// `None`: the session is not armed on `home`, or its lease is open.
    fn failing_lease(&self, fleet: &impl FailoverView, home: NodeId) -> Option<FailingLease> {
        let epoch = self.epoch_at(home)?;
        let state = fleet.lease(home, epoch);
        if state == LeaseState::Open { None } else { Some(FailingLease { epoch, state }) }
    }

    /// Whether a host is about to save writes that the newest point lacks.
    fn awaits_newer_data(&self, fleet: &impl FailoverView, home: Option<NodeId>, now: LogTime) -> bool {
        let is_on_home = self.awaits_last_point() && home.is_some_and(|home| !fleet.has_failed(home));
        is_on_home
            || self.unsaved(now).any(|entry| self.continues_newest(entry) && fleet.is_at_work(entry.node))
    }

    /// The request for an automatic failover away from `home`, whose lease with the number `epoch`
    /// is failing. `None`: no failover may begin at present.
    fn failover_request(
        &self,
        fleet: &impl FailoverView,
        runs: &[&Kept],
        home: NodeId,
        epoch: u64,
        now: LogTime,
    ) -> Option<JobRequest> {
        let newest = self.failover_point_from(fleet, runs, home, now).ok();
        // Writes that an earlier failover has set aside may be newer than the newest point.
        let point = newest.map(|newest| self.newest_saved().unwrap_or_else(|| newest.clone()));
        // A mirror that may lack the last writes needs the same allowance as a point.
        let mirror = match point {
            Some(_) => self.whole_image(runs).and_then(MirroredImage::mirror_in_sync),
            None => Some(self.lossless_mirror(runs)?),
        };
        let attempts_max = if self.lossless_mirror(runs).is_some() { LOSSLESS_ATTEMPTS } else { 1 };
        let task = Task::AutoFailover { epoch };
        let runs = Vec::from_iter(runs.iter().map(|run| RunPlan::of(run)));

        // A failover that was called off as not needed does not count as a failure.
        let has_failed = |ended: &&EndedJob| ended.task == task && ended.error.as_deref() != Some(NOT_NEEDED);
        let failed: Vec<&EndedJob> = self.ended.iter().filter(has_failed).collect();
        // A stopped session needs no failover. A *shelved* run does not count as stopped: its
        // container only makes way for a hook.
        let are_stopped = runs.iter().all(|run| run.stopped && !run.is_shelved());
        let must_pause = failed.iter().any(|data_job| now.0 < data_job.ended.0 + RETRY_MS);
        if are_stopped || must_pause {
            return None;
        }

        // The mirror has later writes than any point. If its jobs fail, the next one takes the
        // point, if there is one.
        let attempts_at = |node: NodeId| failed.iter().filter(|ended| ended.target == node).count();
        let may_try = |node: NodeId| point.is_none() || attempts_at(node) < attempts_max;
        let targets = fleet.targets_from(self, &runs, point.as_ref(), home);
        let mirror = mirror.filter(|node| targets.contains(node) && may_try(*node));
        // Prefer a target on which this failover has not failed (`None` sorts first), or else has
        // failed the longest ago.
        let last_try = |node: &NodeId| failed.iter().rposition(|ended| ended.target == *node);
        let source = if mirror.is_some() { None } else { Some(point?) };
        let target = mirror.or_else(|| targets.into_iter().min_by_key(last_try))?;
        Some(JobRequest {
            task,
            source,
            target: Some(target),
            // `--max-loss` applies. Releases before 0.16.0 lack this field.
            is_bounded: (fleet.level() >= FormatLevel::V0_16).into(),
            may_retarget: true,
            // The log refuses the request if the home or the version has changed by then.
            checked: Some((Some(home), self.version)),
        })
    }
}
