//! The promises Once and Truth for scheduled jobs, automatic deploys and notifications.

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

/// Whether the project's record may have begun anew since this start, so that its name can repeat.
fn may_have_forgotten(picture: &Picture, start: &Start) -> bool {
    picture.was_removed(start) || picture.excuses_project(Reason::Recovery, &start.service.0, start.at)
}

/// The same for a listed run, which may have had no container.
fn may_have_forgotten_after(picture: &Picture, project: &str, run: &OneOffView) -> bool {
    let ahead = picture.clocks_ahead.values().copied().max().unwrap_or(0);
    let due = run.due_at_ms.unwrap_or(0).saturating_sub(EPOCH_UNIX_MS.saturating_add_signed(ahead));
    [Reason::Removal, Reason::Recovery]
        .into_iter()
        .any(|reason| picture.excuses_project(reason, project, due))
}

/// Each due time has one entry, and each entry one start at most. Runs of a job do not overlap.
#[derive(Default)]
pub(super) struct DueTimes;

impl Promise for DueTimes {
    const NAME: &'static str = "once (due times)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "runs of jobs and hooks have started once, and no due time is lost";

    fn started(&mut self, picture: &Picture, new: &Start) -> Result<bool, String> {
        if ![REPORT, HOOK].contains(&new.service.1.as_str()) {
            return Ok(false);
        }
        if picture.ran_since(0).any(|old| old.name == new.name && !may_have_forgotten(picture, old)) {
            return Err(format!("{} has started twice", new.name));
        }
        let is_known = |old: &&Start| {
            picture.held(old.host, (old.at.saturating_sub(HEALTHY_AFTER), picture.now), is_sound)
                && !may_have_forgotten(picture, old)
        };
        picture
            .copies(&new.service)
            .find(is_known)
            .map_or(Ok(true), |old| Err(format!("{} has started beside {}", new.name, old.name)))
    }

    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        let AppEvent::Listed { project, runs } = event else { return Ok(false) };
        let (_, period_ms) = picture.shape(project).routine.schedule();
        let due = Vec::from_iter(runs.iter().filter_map(|it| Some((it, it.due_at_ms? / period_ms))));
        // A full list keeps its last run, and those that are unfinished, however old they are.
        let whole = due.iter().skip(if due.len() >= RESULTS_MAX { 3 } else { 0 });
        for ((earlier, from), (later, to)) in whole.clone().zip(whole.skip(1)) {
            if from + u64::from(earlier.times) != *to && !may_have_forgotten_after(picture, project, earlier)
            {
                let (name, times) = (&earlier.container, earlier.times);
                return Err(format!(
                    "{name} stands for {times} due times from number {from}, but {} has number {to}",
                    later.container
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
    fn is_true(&self, picture: &Picture, run: &OneOffView) -> bool {
        let code = self.exit_codes.get(&run.container).copied();
        match run.state.as_str() {
            "exited" => code == run.exit_code,
            "skipped" | "missed" | "not started" => {
                code.is_none() && picture.running.values().all(|it| it.name != run.container)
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

    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        let AppEvent::Listed { runs, .. } = event else { return Ok(false) };
        let is_name_reused = |run: &OneOffView| {
            picture.ran_since(0).any(|old| old.name == run.container && may_have_forgotten(picture, old))
        };
        let wrong = runs.iter().find(|run| !self.is_true(picture, run) && !is_name_reused(run));
        wrong.map_or(Ok(!runs.is_empty()), |OneOffView { container, result, .. }| {
            Err(format!(
                "{container} is listed as {result:?}, but its exit code is {:?}",
                self.exit_codes.get(container)
            ))
        })
    }
}

/// Commits are deployed once, in their order, and soon.
#[derive(Default)]
pub(super) struct Commits {
    last: BTreeMap<String, String>,
    deployed_at: BTreeMap<String, u64>,
    /// The projects that may get their last commit again, after a deploy by hand.
    resumed: BTreeSet<String>,
    pushed: BTreeMap<String, u64>,
}

impl Promise for Commits {
    const NAME: &'static str = "once (commits)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "commits were deployed once";

    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            AppEvent::Pushed { project, is_awaited: false } => _ = self.resumed.insert(project.clone()),
            AppEvent::Pushed { project, .. } => _ = self.pushed.insert(project.clone(), picture.now),
            AppEvent::CommitDeployed { project, commit } => {
                self.pushed.remove(project);
                let last_at = self.deployed_at.insert(project.clone(), picture.now).unwrap_or(0);
                let is_resumed = self.resumed.contains(project);
                let may_repeat = || is_resumed || picture.excuses_project(Reason::Recovery, project, last_at);
                let last = self
                    .last
                    .insert(project.clone(), commit.clone())
                    .filter(|last| last > commit || last == commit && !may_repeat());
                return last
                    .map_or(Ok(true), |last| Err(format!("{project} has got commit {commit} after {last}")));
            }
            AppEvent::Tick { .. } if picture.is_calm_for(ACTS_WITHIN_MS) => {
                let is_late = |(project, at): &(&String, &u64)| {
                    picture.now > *at + ACTS_WITHIN_MS && picture.projects[*project].is_alone_since(**at)
                };
                if let Some((project, _)) = self.pushed.iter().find(is_late) {
                    return Err(format!("the last commit of {project} is not deployed"));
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
    /// By their numbers.
    all: BTreeMap<u64, AppEvent>,
    last_at: u64,
    /// With the time of the announcement.
    announced: BTreeMap<(String, String), u64>,
}

impl Promise for Messages {
    const NAME: &'static str = "once (messages)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "messages have only had news";

    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        // A node without a majority sends its own, with the number 0.
        let AppEvent::Notified { number: number @ 1.., begun, ended } = event else { return Ok(false) };
        if self.all.get(number) == Some(event) {
            return Ok(false);
        }
        let is_forgotten = |at: u64| picture.excuses_project(Reason::Recovery, FLEET, at);
        let expected = self.all.keys().next_back().map_or(1, |last| last + 1);
        if *number != expected && !is_forgotten(self.last_at) {
            return Err(format!("message {expected} has the number {number}"));
        }
        self.all.retain(|earlier, _| earlier < number);
        self.all.insert(*number, event.clone());
        self.last_at = picture.now;

        self.announced.retain(|problem, _| !ended.contains(problem));
        let known =
            begun.iter().find(|problem| self.announced.get(*problem).is_some_and(|at| !is_forgotten(*at)));
        self.announced.extend(begun.iter().map(|problem| (problem.clone(), picture.now)));
        known.map_or(Ok(true), |(_, what)| Err(format!("message {number} says again: {what}")))
    }
}
