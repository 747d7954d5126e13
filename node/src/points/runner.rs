//! Does this node's steps of jobs: claims one in the log, works, and reports.
//!
//! Everything that a step needs is in the session's record. So after a crash, or if a report is
//! lost, the step is simply claimed and done again.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::operations::SessionId;
use longshore_model::sessions::*;

use super::Points;
use super::calls::Duty;
use super::failure::Failure;
use super::progress::Progress;

/// How often progress is reported. The reply tells whether the job has gone on without this node.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Attempts at the report that ends a step. The work is done again if all fail.
const LAST_REPORT_ATTEMPTS: u32 = 5;

/// One attempt at a step.
pub(super) struct Attempt {
    pub(super) points: Arc<Points>,
    /// The session after the claim.
    pub(super) info: SessionInfo,
    pub(super) job: DataJob,
    pub(super) progress: Progress,
}

impl Points {
    /// Starts a task for a duty, or makes the running one look again. So no two overlap.
    pub(super) fn look(self: &Arc<Self>, session: SessionId, duty: Duty) {
        let key = (session, duty);
        if *self.working.lock().entry(key.clone()).and_modify(|again| *again = true).or_insert(false) {
            return;
        }
        let this = Arc::clone(self);
        Runtime::run_task("work for a session", async move {
            loop {
                let work = async {
                    match duty {
                        Duty::Job => Box::pin(this.do_steps(&key.0)).await,
                        Duty::Keep => Box::pin(this.keep(&key.0)).await,
                        Duty::Supply => Box::pin(this.supply(&key.0)).await,
                        Duty::Chore => Box::pin(this.do_chore(&key.0)).await,
                        Duty::Warm => Box::pin(this.warm_up(&key.0)).await,
                        Duty::Cover => Box::pin(this.cover(&key.0)).await,
                    }
                };
                if let Some(Err(failure)) = this.stop.run_until_cancelled(work).await {
                    tracing::debug!(session = %key.0, ?duty, %failure, "cannot work for a session; retrying");
                }
                let mut working = this.working.lock();
                if working.remove(&key) != Some(true) || this.stop.is_cancelled() {
                    return;
                }
                working.insert(key.clone(), false);
            }
        });
    }

    /// Works until the job has ended, or its next step belongs to another node.
    async fn do_steps(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let mut has_worked = false;
        while let Some(SessionInfo { session: Session { job: Some(job), .. }, now, .. }) =
            self.session(name, false).await?
        {
            if job.node() != self.core.me {
                if has_worked {
                    self.remind(job.node(), name, Duty::Job);
                }
                break;
            }
            if job.not_before > now {
                Runtime::sleep(REPORT_INTERVAL.min(Duration::from_millis(job.not_before.0 - now.0))).await;
                continue;
            }
            let _turn = match job.task {
                Task::Point { reason: PointReason::Policy, .. } => self.scheduled.acquire().await.ok(),
                _ if super::failover::is_copying(&job) => self.failing_over.acquire().await.ok(),
                _ => None,
            };
            let claimed = self.change(name, SessionChange::Claim { node: self.core.me }).await?;
            let Some(info) = self.session(name, false).await? else { break };
            let is_ours = |job: &DataJob| claimed == SessionReply::Claimed { job: job.id, token: job.token };
            let Some(job) = info.session.job.clone().filter(is_ours) else { continue };
            Attempt { points: Arc::clone(self), info, job, progress: Progress::new() }.run().await?;
            has_worked = true;
        }
        Ok(())
    }
}

impl Attempt {
    async fn run(&self) -> Result<(), Failure> {
        let (points, job) = (&self.points, &self.job);
        let outcome = tokio::select! {
            biased;
            outcome = Box::pin(self.work()) => outcome,
            () = self.until_outdated() => return Ok(()),
        };
        let failure = match outcome {
            Ok(report) => self.report_at_last(report).await?.err().map(Failure::from),
            Err(failure) => Some(failure),
        };
        if let Some(failure) = failure {
            let (session, task) = (&self.info.session.name, job.task.name());
            tracing::warn!(%session, task, step = ?job.step, %failure, "a step of a job has failed");
            let Failure { text: error, may_pass } = failure.at(&points.name(points.core.me));
            // It is refused only if the job has gone on.
            let _ = self.report_at_last(Report::Failed { error, may_pass }).await?;
        }
        // Containers may have to start again, or to go.
        for node in job.home.into_iter().filter(|_| job.step != Step::Capture) {
            points.expected.tell(&points.transport, points.core.me, node, Vec::new());
        }
        Ok(())
    }

    /// Returns the report that ends the step.
    async fn work(&self) -> Result<Report, Failure> {
        match self.job.step {
            Step::Capture => self.capture().await,
            Step::Stop if self.job.task == Task::Move => self.capture().await,
            Step::Spread if let Task::Fetch(wanted) = &self.job.task => Box::pin(self.fetch(wanted)).await,
            Step::Spread if self.job.task == Task::Save => Box::pin(self.save_generation()).await,
            Step::Spread => self.spread(self.source_point()?).await,
            Step::Validate => self.validate().await,
            Step::Fill | Step::CatchUp => self.fill().await,
            Step::Stop => self.stop_runs(true).await.map(|_| Report::Done),
            Step::Fence => self.until_fenced().await,
            Step::Switch => self.switch().await,
            Step::Verify => self.verify().await,
        }
    }

    async fn send(&self, report: Report) -> Result<Result<SessionReply, SessionError>, Failure> {
        let change = SessionChange::Report { job: self.job.id, token: self.job.token, report };
        Ok(self.points.router.change_session(&self.info.session.name, change).await?)
    }

    pub(super) async fn report(&self, report: Report) -> Result<SessionReply, Failure> {
        Ok(self.send(report).await??)
    }

    /// A report that has taken effect raises the token, so repeating it changes nothing.
    async fn report_at_last(&self, report: Report) -> Result<Result<(), SessionError>, Failure> {
        let mut attempts = 1;
        loop {
            match self.send(report.clone()).await {
                Err(_) if attempts < LAST_REPORT_ATTEMPTS => attempts += 1,
                Ok(Ok(_) | Err(SessionError::Outdated)) => return Ok(Ok(())),
                other => return other.map(|replied| replied.map(drop)),
            }
            Runtime::sleep(REPORT_INTERVAL).await;
        }
    }

    async fn until_outdated(&self) {
        loop {
            Runtime::sleep(REPORT_INTERVAL).await;
            if let Ok(Err(_)) = self.send(Report::Progress(self.progress.report())).await {
                return;
            }
        }
    }

    /// The present record of the session.
    pub(super) async fn reread(&self, with_values: bool) -> Result<SessionInfo, Failure> {
        Ok(self.points.session(&self.info.session.name, with_values).await?.ok_or(SessionError::Unknown)?)
    }
}
