//! The last step of a restore or a move: waits until the application has passed the health gate.
//!
//! Must never: switch back from volumes that a container has written to.

use std::time::Duration;

use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::copies::Excuses;
use longshore_model::operations::Kept;
use longshore_model::projects::{Gate, Phase, ProjectInfo, judge_run};
use longshore_model::sessions::{Report, Task};

use super::failure::Failure;
use super::proof::Failures;
use super::runner::{Attempt, StopFor};

/// The pause between two looks is this part of the wait so far, within the following limits.
const PAUSE_DIVISOR: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// How long a job waits for the end of its deploy once all services are up. That also prepares the
/// standby, which may be slow or away.
const DEPLOY_END_MS: u64 = 30_000;
/// Most services that the progress names.
const NAMED_MAX: usize = 5;

impl Attempt {
    /// Restores the caches, and waits for the application on its new volumes. If it does not come
    /// up, a move or a failover may switch back to the old ones. A test is cleaned up either way.
    /// Other data jobs fail, and leave the new volumes in use.
    pub(super) async fn verify(&self) -> Result<Report, Failure> {
        // `holds_runs`: the data job keeps the containers stopped. In this step, only an earlier
        // attempt that was about to switch back can have left them so.
        let failure = if self.job.holds_runs {
            Some("the node was interrupted while it stopped the new containers".to_owned())
        } else if let Err(failure) = Box::pin(self.switch_caches()).await {
            Some(failure.text)
        } else {
            self.until_started().await?
        };

        if self.job.task == Task::Test {
            return self.end_test(failure).await;
        }
        let Some(why) = failure else { return Ok(Report::Done) };
        if Box::pin(self.can_switch_back()).await.unwrap_or(false) {
            return Ok(Report::SwitchBack {
                error: Some(format!("{why}; nothing was written, so it has switched back")),
            });
        }
        Err(Failure::lasting(format!("{why}; it stays on {}", self.points.name(self.job.target))))
    }

    /// Waits until the application has passed the health gate (`None`), or returns why it has
    /// failed. The gate has the time limits.
    async fn until_started(&self) -> Result<Option<String>, Failure> {
        let began = Instant::now();
        // The services that may fail in a test. The first `look` reads them, and the others reuse
        // them.
        let mut excuses = None;
        loop {
            match Box::pin(self.look(&mut excuses)).await {
                Ok(Gate::Passed) => return Ok(None),
                Ok(Gate::Failed(why)) => return Ok(Some(why)),
                Ok(Gate::Pending(why)) => {
                    let total_bytes = 0;
                    self.progress.begin(format!("waiting: {why}"), total_bytes);
                }
                // A group or an engine that does not answer says nothing about the containers.
                Err(failure) if failure.may_pass => {}
                Err(failure) => return Err(failure),
            }
            Runtime::sleep((began.elapsed() / PAUSE_DIVISOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    /// Checks once whether the application has passed the health gate. `excuses` caches the
    /// services that may fail in a test: the first call reads them from the point.
    async fn look(&self, excuses: &mut Option<Excuses>) -> Result<Gate, Failure> {
        let excuses = match excuses {
            Some(known) => known,
            None => excuses.insert(self.excuses().await?),
        };
        let mut excused = Failures::new();

        // The project's planner starts its services after a switch, and notes the results in
        // `startup`.
        let project = self.project_info().await?;
        if let Some(info) = &project
            && let Some(startup) = info.project.startup.as_ref()
        {
            if !info.project.services.is_empty() {
                let gate = judge_project(info, excuses);
                if gate != Gate::Passed {
                    return Ok(gate);
                }
                excused.extend(startup.failures.clone());
            } else if self.info.is_project() {
                return Ok(Gate::Failed("the project was taken down meanwhile".to_owned()));
            }
        }

        let gate = self.judge_other_runs(project.as_ref(), excuses, &mut excused).await?;
        if gate == Gate::Passed && self.job.task == Task::Test {
            self.note_excused(&excused, excuses).await?;
        }
        Ok(gate)
    }

    /// Applies the health gate to the runs that no project's planner watches, such as plain
    /// containers. A run in `excuses` may fail: its failure only goes into `excused`.
    async fn judge_other_runs(
        &self,
        project: Option<&ProjectInfo>,
        excuses: &Excuses,
        excused: &mut Failures,
    ) -> Result<Gate, Failure> {
        let info = self.reread().await?;
        let mut gate = Gate::Passed;
        for run in &info.runs {
            if run.stopped || !is_judged_by_the_job(run, project) {
                continue;
            }
            let name = run.name();
            let seen = self.points.lifecycle.hosting.look_at_run(run).await?;
            match judge_run(run, seen.as_ref(), info.now) {
                Gate::Passed => {}
                Gate::Pending(why) => gate = Gate::Pending(format!("{name} {why}")),
                Gate::Failed(why) if excuses.contains_key(&name) => {
                    excused.insert(name.clone(), format!("{name} {why}"));
                }
                Gate::Failed(why) => return Ok(Gate::Failed(format!("{name} {why}"))),
            }
        }
        Ok(gate)
    }

    async fn project_info(&self) -> Result<Option<ProjectInfo>, Failure> {
        if !self.points.router.knows(FormatLevel::V0_14) {
            return Ok(None);
        }
        Ok(self.points.router.project(&self.info.session.name).await?)
    }

    /// Returns the report that ends a test and removes its copy. `error`: why the test has failed.
    ///
    /// The log removes a project when its test ends. Plain containers are removed by a switch back
    /// to what the test's session had before: nothing.
    async fn end_test(&self, error: Option<String>) -> Result<Report, Failure> {
        if self.project_info().await?.is_some() {
            return error.map_or(Ok(Report::Done), |why| Err(Failure::lasting(why)));
        }
        let _stopped = self.stop_runs(StopFor::Switch).await?;
        Ok(Report::SwitchBack { error })
    }

    /// Whether a move or a failover may return to the old volumes. No container may be up on the
    /// new host, and the new volumes must still equal the point, which proves that no client has
    /// written. Stops the containers before it compares the files.
    async fn can_switch_back(&self) -> Result<bool, Failure> {
        // Planted bug: it switches back without any check, and loses the writes to the new volumes.
        longshore_core::mutant!("switch-back-after-writes" => return self.stop_runs(StopFor::Switch).await.map(|_| true));
        // After a promotion, no point could prove that nothing was written.
        let has_left_a_point =
            self.job.is_copying_move() || (self.job.task.is_failover() && !self.job.is_promotion());
        // Plain containers have no project, and so no unfinished or failed deploy.
        let is_deployed = self.project_info().await?.is_none_or(|info| info.project.phase == Phase::Deployed);
        // A run with volumes has one container, with the index 0.
        let is_nothing_up = self.reread().await?.runs.iter().all(|run| !run.is_up(0));
        if !has_left_a_point || !is_deployed || !is_nothing_up {
            return Ok(false);
        }

        let _stopped = self.stop_runs(StopFor::Switch).await?;
        Ok(self.points.unchanged_trees(self.source_point()?, &self.job.staged).await.is_some())
    }
}

/// Whether the job must judge a run itself. That holds for plain containers. It also holds for
/// services during an upgrade from a release before 0.26.0, whose planner records no `startup`.
fn is_judged_by_the_job(run: &Kept, project: Option<&ProjectInfo>) -> bool {
    let (Some(setup), Some(info)) = (run.service(), project) else { return true };
    info.project.startup.is_none() && info.project.service(&setup.service).is_some()
}

/// Whether a project has come up after a switch, according to its planner's record. Optional
/// services, and those in `excuses`, may fail.
fn judge_project(info: &ProjectInfo, excuses: &Excuses) -> Gate {
    let project = &info.project;
    if project.is_starting() {
        return Gate::Pending(describe_wait(info));
    }
    if project.phase.is_rolling() && info.now.0 < project.changed.0 + DEPLOY_END_MS {
        return Gate::Pending("the deploy is ending".to_owned());
    }

    let names = project.services.iter().map(|service| &service.name);
    let mut required = names.filter(|name| !project.is_optional(name) && !excuses.contains_key(*name));
    let failure = required.find_map(|name| project.startup_failure(name));
    failure.map_or(Gate::Passed, |why| Gate::Failed(why.to_owned()))
}

/// What a starting project waits for, as a sentence: the services that have yet to pass the health
/// gate.
fn describe_wait(info: &ProjectInfo) -> String {
    let awaits_gate = |run: &&Kept| info.project.trials.keys().any(|copy| copy.run == run.run);
    let setups = info.runs.iter().filter(awaits_gate).filter_map(Kept::service);
    match &Vec::from_iter(setups.map(|setup| setup.service.as_str()).take(NAMED_MAX))[..] {
        [] => format!("see `longshore ls {}`", info.project.name),
        names => format!("{} must pass the health gate", names.join(", ")),
    }
}
