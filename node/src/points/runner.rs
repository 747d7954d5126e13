//! Does this node's steps of jobs: claims one in the log, works, and reports.
//!
//! Everything that a step needs is in the session's record. So after a crash, or if a report is
//! lost, the step is simply claimed and done again.

use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::operations::SessionId;
use longshore_model::sessions::*;

use super::Points;
use super::calls::{Duty, RunningDuty, SessionDuty};
use super::failure::Failure;
use super::progress::Progress;

/// How often progress is reported. The reply tells whether the job has gone on without this node.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Attempts at the report that ends a step. The work is done again if all fail.
const LAST_REPORT_ATTEMPTS: u32 = 5;

/// Why a job stops a session's containers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StopFor {
    /// They start again on the same volumes. Those that a user has paused stay as they are.
    Point,
    /// They must not run on these volumes again, so paused ones stop too.
    Switch,
}

/// Whether a job is an automatic failover that reads packs and writes volumes.
pub(super) fn is_copying_failover(job: &DataJob) -> bool {
    matches!((&job.task, job.step), (Task::AutoFailover { .. }, Step::Validate | Step::Fill))
}

/// One attempt at a step of a job, by this node.
pub(super) struct Attempt {
    pub(super) points: Arc<Points>,
    /// The session after the claim.
    pub(super) info: SessionInfo,
    pub(super) job: DataJob,
    pub(super) progress: Progress,
}

impl Points {
    /// Starts a background task for a duty of a session. If one is running, it repeats when it ends
    /// instead. So no two overlap, and no reminder is lost.
    pub(super) fn look(self: &Arc<Self>, session: SessionId, duty: Duty) {
        let key = SessionDuty { session, duty };
        match self.running_duties.lock().entry(key.clone()) {
            Entry::Occupied(mut running) => {
                running.get_mut().must_repeat = true;
                return;
            }
            Entry::Vacant(vacant) => {
                vacant.insert(RunningDuty { must_repeat: false });
            }
        }

        let this = Arc::clone(self);
        Runtime::run_task("work for a session", async move {
            loop {
                let work = this.do_duty(&key.session, duty);
                if let Some(Err(failure)) = this.stop.run_until_cancelled(work).await {
                    tracing::debug!(session = %key.session, ?duty, %failure, "cannot work for a session; retrying");
                }

                let mut running_duties = this.running_duties.lock();
                let must_repeat = running_duties.remove(&key).is_some_and(|running| running.must_repeat);
                if !must_repeat || this.stop.is_cancelled() {
                    return;
                }
                running_duties.insert(key.clone(), RunningDuty { must_repeat: false });
            }
        });
    }

    async fn do_duty(self: &Arc<Self>, name: &SessionId, duty: Duty) -> Result<(), Failure> {
        match duty {
            Duty::Job => Box::pin(self.do_steps(name)).await,
            Duty::Keep => Box::pin(self.keep(name)).await,
            Duty::Supply => Box::pin(self.supply(name)).await,
            Duty::OffsiteTask => Box::pin(self.do_offsite_task(name)).await,
            Duty::Warm => Box::pin(self.warm_up(name)).await,
            Duty::Mirror => Box::pin(self.tend_mirrors(name)).await,
            Duty::Cover => Box::pin(self.cover(name)).await,
        }
    }

    /// Claims and does the steps of the session's data job (a backup, restore, move or failover),
    /// until it has ended or its next step belongs to another node.
    async fn do_steps(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let mut has_worked = false;
        while let Some(SessionInfo { session: Session { job: Some(job), .. }, now, .. }) =
            self.session(name).await?
        {
            if job.node() != self.core.me {
                // The next node need not wait for the leader's reminder.
                if has_worked {
                    self.remind(job.node(), name, Duty::Job);
                }
                break;
            }
            if job.not_before > now {
                Runtime::sleep(REPORT_INTERVAL.min(Duration::from_millis(job.not_before.0 - now.0))).await;
                continue;
            }

            // Only the work that the fleet begins by itself has a limit.
            let _slot = match job.task {
                Task::Point { reason: PointReason::Policy, .. } => self.scheduled_slots.acquire().await.ok(),
                _ if is_copying_failover(&job) => self.failover_slots.acquire().await.ok(),
                _ => None,
            };

            // The job may have changed since the read above, and may again after the claim.
            let claimed = self.change(name, SessionChange::Claim { node: self.core.me }).await?;
            let Some(info) = self.session(name).await? else { break };
            let is_ours = |job: &DataJob| claimed == SessionReply::Claimed { job: job.id, token: job.token };
            let Some(job) = info.session.job.clone().filter(is_ours) else { continue };

            Attempt { points: Arc::clone(self), info, job, progress: Progress::new() }.run().await?;
            has_worked = true;
        }
        Ok(())
    }
}

impl Attempt {
    /// Does the step and reports its outcome. Stops early if the job goes on without this attempt.
    async fn run(&self) -> Result<(), Failure> {
        let Self { points, job, .. } = self;
        let outcome = tokio::select! {
            biased;
            outcome = Box::pin(self.work()) => outcome,
            () = self.until_outdated() => return Ok(()),
        };

        // The step also fails if the log refuses its report.
        let failure = match outcome {
            Ok(report) => self.send_final_report(report).await?.err().map(Failure::from),
            Err(failure) => Some(failure),
        };
        if let Some(failure) = failure {
            let session = &self.info.session.name;
            let task = job.task.name();
            tracing::warn!(%session, task, step = ?job.step, %failure, "a step of a job has failed");
            let own_name = points.name(points.core.me);
            let Failure { text: error, may_pass } = failure.at(&own_name);
            // The log refuses this report only if the job has gone on.
            let _ = self.send_final_report(Report::Failed { error, may_pass }).await?;
        } else if job.step == Step::Verify {
            points.count_failover(job);
        }

        // A switch changes the roles of the session's mirrored images.
        if job.step == Step::Switch && !self.info.session.mirroring.images.is_empty() {
            points.look(self.info.session.name.clone(), Duty::Mirror);
        }
        // Wake the container reconciler on the node with the session's volumes. It may have to
        // start containers again, or to remove them.
        if job.step != Step::Capture
            && let Some(home) = job.home
        {
            let containers_to_expect = Vec::new();
            points.expected.tell(&points.transport, points.core.me, home, containers_to_expect);
        }
        Ok(())
    }

    /// Does the data job's present step, and returns the report that ends it.
    async fn work(&self) -> Result<Report, Failure> {
        match self.job.step {
            Step::Capture => self.capture().await,
            // A move stops the containers as a part of taking its last point.
            Step::Stop if self.job.is_copying_move() => self.capture().await,
            // These two first have to get the point that they spread to its holders.
            Step::Spread if let Task::Fetch(wanted) = &self.job.task => Box::pin(self.fetch(wanted)).await,
            Step::Spread if self.job.task == Task::Save => Box::pin(self.save_generation()).await,
            Step::Spread => self.spread(self.source_point()?).await,
            Step::Validate => self.validate().await,
            Step::Fill if self.job.is_promotion() => Box::pin(self.name_promoted_volumes()).await,
            Step::Fill | Step::CatchUp => self.fill().await,
            Step::Stop => {
                let _stopped = self.stop_runs(StopFor::Switch).await?;
                if self.job.is_promotion() {
                    Box::pin(self.sync_before_promotion()).await?;
                }
                Ok(Report::Done)
            }
            Step::Fence => self.until_fenced().await,
            Step::Switch if self.job.is_promotion() => Box::pin(self.promote()).await,
            Step::Switch => self.switch().await,
            Step::Verify => self.verify().await,
        }
    }

    /// The outer error: the group has not answered. The inner one: its log has refused the report.
    async fn send(&self, report: Report) -> Result<Result<SessionReply, SessionError>, Failure> {
        let change = SessionChange::Report { job: self.job.id, token: self.job.token, report };
        Ok(self.points.router.change_session(&self.info.session.name, change).await?)
    }

    pub(super) async fn report(&self, report: Report) -> Result<SessionReply, Failure> {
        Ok(self.send(report).await??)
    }

    /// Sends the report that ends the step, with retries. The outer error: the group has not
    /// answered. The inner one: its log has refused the report.
    ///
    /// A report that has taken effect ends this attempt, so its repetition is refused as outdated.
    /// That counts as success.
    async fn send_final_report(&self, report: Report) -> Result<Result<(), SessionError>, Failure> {
        let mut attempts = 1;
        loop {
            match self.send(report.clone()).await {
                Ok(Ok(_) | Err(SessionError::Outdated)) => return Ok(Ok(())),
                Ok(Err(refusal)) => return Ok(Err(refusal)),
                Err(_) if attempts < LAST_REPORT_ATTEMPTS => attempts += 1,
                Err(failure) => return Err(failure),
            }
            Runtime::sleep(REPORT_INTERVAL).await;
        }
    }

    /// Reports the progress until the log refuses that: the job has then ended, or has a newer
    /// claim.
    async fn until_outdated(&self) {
        loop {
            Runtime::sleep(REPORT_INTERVAL).await;
            if let Ok(Err(_)) = self.send(Report::Progress(self.progress.report())).await {
                return;
            }
        }
    }

    /// The present record of the session, without the values of its state.
    pub(super) async fn reread(&self) -> Result<SessionInfo, Failure> {
        Ok(self.points.session(&self.info.session.name).await?.ok_or(SessionError::Unknown)?)
    }

    pub(super) async fn reread_with_values(&self) -> Result<SessionInfo, Failure> {
        Ok(self.points.session_with_values(&self.info.session.name).await?.ok_or(SessionError::Unknown)?)
    }
}
