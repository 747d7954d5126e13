//! The promises Once and Truth for scheduled jobs, automatic deploys and notifications.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::OneOffView;
use longshore_model::projects::RESULTS_MAX;

use super::Promise;
use super::picture::{HEALTHY_AFTER, Picture, Start, is_sound};
use crate::observation::Property;
use crate::observation::applications::{AppEvent, HOOK, REPORT};

/// A calm fleet looks at a repository within this time.
const ACTS_WITHIN_MS: u64 = 45_000;

/// Whether a project's record may have begun anew, so that the names of its containers repeat.
fn may_have_forgotten(picture: &Picture, project: &str) -> bool {
    picture.has_recovered || picture.projects[project].was_removed
}

/// Each due time has one entry, and each entry one start at most. Runs of a job do not overlap.
#[derive(Default)]
pub(super) struct DueTimes;

impl Promise for DueTimes {
    const NAME: &'static str = "once (due times)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "runs of jobs and hooks have started once, and no due time is lost";

    fn started(&mut self, picture: &Picture, new: &Start) -> Result<bool, String> {
        let (project, service) = &new.service;
        if ![REPORT, HOOK].contains(&service.as_str()) || may_have_forgotten(picture, project) {
            return Ok(false);
        }
        if picture.ran_since(0).any(|old| old.name == new.name) {
            return Err(format!("{} has started twice", new.name));
        }
        let is_known = |old: &&Start| {
            picture.held(old.host, (old.at.saturating_sub(HEALTHY_AFTER), picture.now), is_sound)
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
            if from + u64::from(earlier.times) != *to && !may_have_forgotten(picture, project) {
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
        let AppEvent::Listed { project, runs } = event else { return Ok(false) };
        let wrong =
            runs.iter().find(|run| !may_have_forgotten(picture, project) && !self.is_true(picture, run));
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
                let may_repeat = self.resumed.contains(project) || picture.has_recovered;
                let last = self
                    .last
                    .insert(project.clone(), commit.clone())
                    .filter(|last| last > commit || last == commit && !may_repeat);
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
    all: Vec<AppEvent>,
    announced: BTreeSet<(String, String)>,
}

impl Promise for Messages {
    const NAME: &'static str = "once (messages)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "messages have only had news";

    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        // A node without a majority sends its own, with the number 0.
        let AppEvent::Notified { number: number @ 1.., begun, ended } = event else { return Ok(false) };
        if picture.has_recovered || self.all.get(*number as usize - 1) == Some(event) {
            return Ok(false);
        }
        self.all.push(event.clone());
        if self.all.len() as u64 != *number {
            return Err(format!("message {} has the number {number}", self.all.len()));
        }
        self.announced.retain(|problem| !ended.contains(problem));
        let known = begun.iter().find(|problem| self.announced.contains(*problem));
        self.announced.extend(begun.iter().cloned());
        known.map_or(Ok(true), |(_, what)| Err(format!("message {number} says again: {what}")))
    }
}
