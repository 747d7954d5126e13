//! The promises Once and Truth for scheduled jobs, automatic deploys and notifications.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::OneOffView;
use longshore_model::projects::RESULTS_MAX;

use super::Promise;
use super::picture::{HEALTHY_AFTER, Picture, Start, is_sound};
use crate::checkers::exemptions::FLEET;
use crate::observation::Property;
use crate::observation::applications::{AppEvent, HOOK, REPORT};
use crate::observation::exemptions::Reason;
use crate::runtime::EPOCH_UNIX_MS;

/// A calm fleet looks at a repository within this time.
const ACTS_WITHIN_MS: u64 = 45_000;
/// A full list of results keeps its last run and the unfinished ones, however old they are. So this
/// many of its first entries may have gaps between them.
const OLD_RESULTS_MAX: usize = 3;

/// Whether the project's record may have begun anew since this start, so that its name can repeat.
fn may_have_forgotten(picture: &Picture, start: &Start) -> bool {
    picture.was_removed(start) || picture.excuses_project(Reason::Recovery, start.project(), start.at)
}

/// Whether the project's record may have begun anew since a listed run was due. That run may have
/// had no container.
fn may_have_forgotten_after(picture: &Picture, project: &str, run: &OneOffView) -> bool {
    // The due time is by some host's wall clock. The clock that is furthest ahead gives the
    // earliest simulated time.
    let ahead_ms = picture.clocks_ahead.values().copied().max().unwrap_or(0);
    let due = run.due_at_ms.unwrap_or(0).saturating_sub(EPOCH_UNIX_MS.saturating_add_signed(ahead_ms));
    picture.excuses_project(Reason::Removal, project, due)
        || picture.excuses_project(Reason::Recovery, project, due)
}

/// A listed run of a scheduled job.
struct DueRun<'a> {
    run: &'a OneOffView,
    /// Its due time, counted in periods of the schedule.
    number: u64,
}

/// Each due time has one entry, and each entry one start at most. Runs of a job do not overlap.
#[derive(Default)]
pub(super) struct DueTimes;

impl Promise for DueTimes {
    const NAME: &'static str = "once (due times)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "runs of jobs and hooks have started once, and no due time is lost";

    /// Fails if the same run of a scheduled job or a hook starts twice, or if two runs overlap.
    fn started(&mut self, picture: &Picture, new: &Start) -> Result<bool, String> {
        // `REPORT` is the workload's scheduled job.
        if ![REPORT, HOOK].contains(&new.service_name()) {
            return Ok(false);
        }
        if picture.ran_since(0).any(|old| old.name == new.name && !may_have_forgotten(picture, old)) {
            return Err(format!("{} has started twice", new.name));
        }

        for old in picture.copies(&new.service) {
            // The fleet may have given up on a run whose host was in trouble.
            let since_before_its_start = picture.until_now(old.at.saturating_sub(HEALTHY_AFTER));
            // `held`: the host has been healthy and has reached a majority for all of that time.
            if picture.held(old.host, since_before_its_start, is_sound) && !may_have_forgotten(picture, old) {
                return Err(format!("{} has started beside {}", new.name, old.name));
            }
        }
        Ok(true)
    }

    /// Fails if a node's list of a scheduled job's runs skips or repeats a due time.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        let AppEvent::Listed { project, runs } = event else { return Ok(false) };
        let (_, period_ms) = picture.shape(project).routine.schedule();
        let due = Vec::from_iter(
            runs.iter().filter_map(|run| Some(DueRun { run, number: run.due_at_ms? / period_ms })),
        );

        // A full list has dropped entries, so there may be gaps between its first few.
        let skipped = if due.len() >= RESULTS_MAX { OLD_RESULTS_MAX } else { 0 };
        for (earlier, later) in due.iter().zip(due.iter().skip(1)).skip(skipped) {
            // An entry stands for `times` due times in a row. The next one must follow directly.
            let times = earlier.run.times;
            let is_seamless = earlier.number + u64::from(times) == later.number;
            if !is_seamless && !may_have_forgotten_after(picture, project, earlier.run) {
                return Err(format!(
                    "{} stands for {times} due times from number {}, but {} has number {}",
                    earlier.run.container, earlier.number, later.run.container, later.number
                ));
            }
        }
        Ok(false)
    }
}

/// What `jobs` says of a run is what its container has done.
#[derive(Default)]
pub(super) struct Results {
    /// By the container's name.
    exit_codes: BTreeMap<String, i64>,
}

impl Results {
    /// Whether the listed state of a scheduled job's or hook's run matches what its container has
    /// done. States other than these four are not judged.
    fn is_true(&self, picture: &Picture, run: &OneOffView) -> bool {
        let code = self.exit_codes.get(&run.container).copied();
        match run.state.as_str() {
            "exited" => code == run.exit_code,
            "skipped" | "missed" | "not started" => {
                code.is_none() && picture.running.values().all(|start| start.name != run.container)
            }
            _ => true,
        }
    }
}

impl Promise for Results {
    const NAME: &'static str = "truth (jobs)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "lists of results were true";

    fn ended(&mut self, _: &Picture, old: &Start, code: i64) -> Result<bool, String> {
        self.exit_codes.insert(old.name.clone(), code);
        Ok(false)
    }

    /// Fails if a node lists a wrong result for a run of a scheduled job or a hook.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        let AppEvent::Listed { runs, .. } = event else { return Ok(false) };
        // A project that has lost its record can use a container's name again. The exit code on
        // record may then belong to the earlier container.
        let is_name_reused = |run: &OneOffView| {
            picture.ran_since(0).any(|old| old.name == run.container && may_have_forgotten(picture, old))
        };
        for run in runs {
            if !self.is_true(picture, run) && !is_name_reused(run) {
                let OneOffView { container, result, .. } = run;
                let code = self.exit_codes.get(container);
                return Err(format!("{container} is listed as {result:?}, but its exit code is {code:?}"));
            }
        }
        Ok(!runs.is_empty())
    }
}

/// Commits are deployed once, in their order, and soon.
#[derive(Default)]
pub(super) struct Commits {
    /// By project.
    last: BTreeMap<String, DeployedCommit>,
    /// The projects that may get their last commit again, after a deploy by hand.
    resumed: BTreeSet<String>,
    /// By project: when a commit was pushed that is not deployed yet.
    pushed: BTreeMap<String, u64>,
}

struct DeployedCommit {
    /// The workload's commits sort in the order in which they were made.
    commit: String,
    at: u64,
}

impl Commits {
    /// Notes a deploy. Fails if its commit is older than the last one, or repeats it without a
    /// reason.
    fn deployed(&mut self, picture: &Picture, project: &str, commit: &str) -> Result<(), String> {
        self.pushed.remove(project);
        let new = DeployedCommit { commit: commit.to_owned(), at: picture.now };
        let Some(last) = self.last.insert(project.to_owned(), new) else { return Ok(()) };

        let is_allowed = match commit.cmp(last.commit.as_str()) {
            // The workload's commits sort in the order in which they were made.
            Ordering::Greater => true,
            Ordering::Equal => {
                self.resumed.contains(project) || picture.excuses_project(Reason::Recovery, project, last.at)
            }
            Ordering::Less => false,
        };
        if !is_allowed {
            return Err(format!("{project} has got commit {commit} after {}", last.commit));
        }
        Ok(())
    }
}

impl Promise for Commits {
    const NAME: &'static str = "once (commits)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "commits were deployed once";

    /// Fails if a pushed commit is deployed out of order, twice without a reason, or too late.
    /// Returns whether the event was a deploy, which the report counts.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            // Automatic deploys are held up. The operator resumes them, which may repeat a commit.
            AppEvent::Pushed { project, is_awaited: false } => {
                self.resumed.insert(project.clone());
            }
            // Nothing delays automatic deploys, so this commit must be deployed soon.
            AppEvent::Pushed { project, is_awaited: true } => {
                self.pushed.insert(project.clone(), picture.now);
            }
            AppEvent::CommitDeployed { project, commit } => {
                self.deployed(picture, project, commit)?;
                return Ok(true);
            }
            AppEvent::Tick { .. } if picture.is_calm_for(ACTS_WITHIN_MS) => {
                for (project, pushed) in &self.pushed {
                    let is_late = picture.now > pushed + ACTS_WITHIN_MS;
                    // The push counts as a command. Any other command may have delayed the deploy.
                    if is_late && picture.projects[project].is_alone_since(*pushed) {
                        return Err(format!("the last commit of {project} is not deployed"));
                    }
                }
            }
            _ => {}
        }
        Ok(false)
    }
}

/// A problem is announced once until it is over. A message that comes again is the same one.
#[derive(Default)]
pub(super) struct Messages {
    /// The messages so far, by their numbers.
    all: BTreeMap<u64, AppEvent>,
    /// When the last message has arrived.
    last_at: u64,
    /// When each problem was announced that is not over, by its code and its text.
    announced: BTreeMap<(String, String), u64>,
}

impl Promise for Messages {
    const NAME: &'static str = "once (messages)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "messages have only had news";

    /// Fails if a notification has the wrong number, or repeats a problem that is not over.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        // A node without a majority sends messages of its own, with the number 0. They are skipped.
        let AppEvent::Notified { number: number @ 1.., begun, ended } = event else { return Ok(false) };
        // The same message may be delivered again.
        if self.all.get(number) == Some(event) {
            return Ok(false);
        }

        // After a recovery the fleet may have forgotten messages, and so use their numbers again.
        let is_forgotten = |at: u64| picture.excuses_project(Reason::Recovery, FLEET, at);
        let expected = self.all.keys().next_back().map_or(1, |last| last + 1);
        if *number != expected && !is_forgotten(self.last_at) {
            return Err(format!("message {expected} has the number {number}"));
        }
        self.all.retain(|earlier, _| earlier < number);
        self.all.insert(*number, event.clone());
        self.last_at = picture.now;

        self.announced.retain(|problem, _| !ended.contains(problem));
        let repeated =
            begun.iter().find(|problem| self.announced.get(*problem).is_some_and(|at| !is_forgotten(*at)));
        self.announced.extend(begun.iter().map(|problem| (problem.clone(), picture.now)));
        if let Some((_, text)) = repeated {
            return Err(format!("message {number} says again: {text}"));
        }
        Ok(true)
    }
}
