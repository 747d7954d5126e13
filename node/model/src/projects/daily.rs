//! The part of a project's record that is about the time between deploys. Since release 0.18.0.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

use super::automation::{Automation, AutomationChange, UpdatePolicy};
use super::command::{ProjectError, invalid};
use super::history::{Cause, DeployEntry};
use super::one_offs::{JobRules, OneOffs, Overrides};
use super::record::{Phase, Project};
use super::service::Service;
use super::table::Surroundings;
use crate::operations::{CopyId, Kept, Operations, UpkeepChange};

/// What a service does besides running.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Routine {
    /// It has no replicas, and only runs in one-off containers.
    pub job: Option<JobRules>,
    /// They count for the version.
    pub pre_start: Vec<Overrides>,
    /// The time limit of its one-off containers. `None`: the usual one.
    pub timeout_ms: Option<u64>,
    pub update: Option<UpdatePolicy>,
}

/// How far the `pre_start` of a version is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct HookProgress {
    pub passed: u32,
    /// When the last one has passed.
    pub at: LogTime,
}

/// As [`HookProgress::passed`]: all had passed, and a restore has brought back data from before
/// that. The user may have wanted to undo them, so only the next deploy of a file runs them again.
const UNDONE: u32 = u32::MAX;

/// See the module's docs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Daily {
    /// Oldest first.
    pub deploys: Vec<DeployEntry>,
    /// The Git remote and the path in it, of the last deploy from a file.
    pub repository: Option<String>,
    /// Services that should stop, or that a deploy must not start. A name goes once its runs say so.
    pub stopping: BTreeSet<String>,
    /// By version. One without an entry owes no hook.
    pub hooks: BTreeMap<u64, HookProgress>,
    pub one_offs: OneOffs,
    pub automation: Automation,
}

/// A change of a project that is no deploy.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum DailyChange {
    Stop(BTreeSet<String>),
    /// Also starts what these services need. For the record of this revision, like `Run`.
    Start {
        revision: u64,
        services: BTreeSet<String>,
    },
    /// The reply is the number of the one-off container.
    Run {
        revision: u64,
        service: String,
        overrides: Overrides,
    },
    Cancel(u64),
    Automation(AutomationChange),
}

impl Service {
    /// Whether it stands under `jobs`, and not under `services`.
    pub fn is_on_demand(&self) -> bool {
        self.routine.job.is_some()
    }
}

impl Project {
    /// Whether a user has stopped a service. `runs`: those of the project.
    pub fn is_stopped<'a>(&self, service: &Service, runs: impl IntoIterator<Item = &'a Kept>) -> bool {
        let mut own = runs.into_iter().filter(|run| run.is_of(&service.name) && !run.is_shelved()).peekable();
        let keeps_running = !service.is_on_demand() && !self.is_job(&service.name);
        let are_stopped = own.peek().is_some() && own.all(|run| run.stopped && !self.is_done(run));
        self.daily.stopping.contains(&service.name) || keeps_running && are_stopped
    }

    /// Whether all containers of a run have exited with code 0.
    pub fn is_done(&self, run: &Kept) -> bool {
        run.wanted().all(|(_, copy)| self.is_completed(run, copy))
    }

    /// These services, and all that they depend on.
    pub fn with_needs(&self, mut names: BTreeSet<String>) -> BTreeSet<String> {
        for service in self.services.iter().rev() {
            if names.contains(&service.name) {
                names.extend(service.needs.iter().map(|(name, _)| name.clone()));
            }
        }
        names
    }

    /// The hook of `pre_start` that must pass next, from 0.
    pub fn owed_hook(&self, service: &Service) -> Option<u32> {
        let next = self.daily.hooks.get(&service.version())?.passed;
        ((next as usize) < service.routine.pre_start.len()).then_some(next)
    }

    /// The services that run on data from before their `pre_start`.
    pub fn ahead_of_their_data(&self) -> impl Iterator<Item = &Service> {
        let is_undone =
            |it: &&Service| self.daily.hooks.get(&it.version()).is_some_and(|it| it.passed == UNDONE);
        self.services.iter().filter(is_undone)
    }

    /// Follows a restore to a point of this time. `None`: the data from before the restore is back.
    pub(crate) fn set_hooks_back(&mut self, taken: Option<LogTime>) {
        let Self { daily, services, .. } = self;
        for service in services {
            let all = service.routine.pre_start.len() as u32;
            if let Some(progress) = daily.hooks.get_mut(&service.version()).filter(|it| it.passed >= all) {
                progress.passed = if taken.is_some_and(|taken| taken < progress.at) { UNDONE } else { all };
            }
        }
    }

    /// Returns the reply.
    pub(super) fn change_daily(
        &mut self,
        around: &mut Surroundings<'_>,
        change: DailyChange,
    ) -> Result<u64, ProjectError> {
        let mut reply = self.revision;
        match change {
            DailyChange::Start { revision, .. } | DailyChange::Run { revision, .. }
                if revision != self.revision =>
            {
                return Err(ProjectError::Outdated);
            }
            DailyChange::Stop(_) | DailyChange::Start { .. } if self.phase.is_rolling() => {
                return Err(invalid("a deploy of the project is under way"));
            }
            DailyChange::Stop(mut names) => {
                names.retain(|name| self.service(name).is_some());
                self.cancel_one_offs(around, |it| names.contains(&it.service));
                self.daily.stopping.extend(names);
            }
            DailyChange::Start { services, .. } => self.start(around, services)?,
            DailyChange::Run { service, overrides, .. } => {
                reply = self.ask_for_run(service, overrides, around.level)?
            }
            DailyChange::Cancel(number) => self.cancel_by_hand(around, number)?,
            DailyChange::Automation(change) => self.daily.automation.change(change)?,
        }
        self.edits += 1;
        Ok(reply)
    }

    pub(super) fn stop(&mut self, around: &mut Surroundings<'_>, name: &str) {
        let own: Vec<&Kept> =
            around.operations.of_project(&self.name).filter(|run| run.is_of(name)).collect();
        if self.service(name).is_some_and(|it| self.can_forget_stop(it, &own)) {
            self.daily.stopping.remove(name);
        }
        for run in Vec::from_iter(own.iter().filter(|run| !self.is_done(run)).map(|run| run.run)) {
            let (now, unix_ms) = (around.occasion.now, around.occasion.unix_ms);
            around.operations.change_upkeep(run, UpkeepChange::Stop, now, unix_ms).expect("the run is kept");
        }
    }

    /// Whether a stopped service stays down without its entry in [`Daily::stopping`].
    pub(super) fn can_forget_stop(&self, service: &Service, own: &[&Kept]) -> bool {
        let needs_none = self.has_completed(service, own.iter().copied()) || !service.has_replicas();
        !self.phase.is_rolling() && !service.is_on_demand() && (needs_none || !own.is_empty())
    }

    fn start(&mut self, around: &mut Surroundings<'_>, names: BTreeSet<String>) -> Result<(), ProjectError> {
        let (names, occasion) = (self.with_needs(names), around.occasion);
        let (mut current, mut outdated) = (Vec::new(), Vec::new());
        for service in self.services.iter().filter(|it| names.contains(&it.name) && !it.is_on_demand()) {
            let own = around.operations.of_project(&self.name).filter(|run| run.is_of(&service.name));
            for run in
                own.filter(|run| !self.is_job(&service.name) && (service.has_ports() || !self.is_done(run)))
            {
                // A deploy has passed it by while it was stopped.
                if run.stopped && run.service().is_some_and(|setup| setup.version != service.version()) {
                    outdated.extend(run.wanted().map(|(copy, _)| CopyId { run: run.run, copy: copy as u32 }));
                } else {
                    current.push(run.run);
                }
            }
        }
        if !outdated.is_empty() && around.has_job(&self.name) {
            return Err(ProjectError::Busy);
        }
        outdated.into_iter().for_each(|copy| around.operations.release_copy(copy, occasion));
        for run in current {
            let started =
                around.operations.change_upkeep(run, UpkeepChange::Start, occasion.now, occasion.unix_ms);
            started.expect("the run is kept");
        }
        self.daily.stopping.retain(|name| !names.contains(name));
        Ok(())
    }

    /// Call it before the record gets the services of a deploy, like [`Self::owe_hooks`].
    pub(super) fn keep_stopped(&mut self, new: &[Service], cause: &Cause, operations: &Operations) {
        let starts =
            |it: &Service| matches!(cause, Cause::File | Cause::Restart) && !it.setup().compose.is_left_alone;
        let stopped =
            new.iter().filter(|it| !starts(it) && self.is_stopped(it, operations.of_project(&self.name)));
        self.daily.stopping = stopped.map(|service| service.name.clone()).collect();
    }

    /// `is_afresh`: the project begins without its data.
    pub(super) fn owe_hooks(&mut self, new: &[Service], cause: &Cause, is_afresh: bool) {
        longshore_core::mutant!("migrate-at-a-restart" => if *cause == Cause::Restart {
            return self.owe_hooks(new, &Cause::File, is_afresh);
        });
        let mut hooks = std::mem::take(&mut self.daily.hooks);
        // Those of the last failed deploy stay, since it may be repeated.
        hooks.retain(|version, progress| {
            let is_recent = self.phase != Phase::Deployed && progress.at >= self.began;
            !is_afresh && (is_recent || self.all_services().chain(new).any(|it| it.version() == *version))
        });
        for service in new.iter().filter(|it| !it.routine.pre_start.is_empty()) {
            let (version, before) = (service.version(), self.service(&service.name).map(Service::version));
            let is_undone = hooks.get(&version).is_some_and(|it| it.passed == UNDONE);
            match cause {
                Cause::File | Cause::Git { .. } if is_undone && !service.setup().compose.is_left_alone => {
                    hooks.insert(version, HookProgress::default());
                }
                Cause::Rollback { .. } => drop(hooks.remove(&version)),
                Cause::Restart | Cause::Secret => {
                    hooks.extend(before.and_then(|it| hooks.get(&it).copied()).map(|it| (version, it)));
                }
                _ if before == Some(version) && !is_afresh => {}
                _ => drop(hooks.entry(version).or_default()),
            }
        }
        self.daily.hooks = hooks;
    }

    /// After a good deploy or a restore. A return to another version then runs its hooks again.
    pub(super) fn forget_other_hooks(&mut self) {
        let Self { daily, services, .. } = self;
        daily.hooks.retain(|version, _| services.iter().any(|service| service.version() == *version));
    }
}
