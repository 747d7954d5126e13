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
use crate::operations::{CopyId, Kept, OperationId, Operations, UpkeepChange};

/// What a service does besides running.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Routine {
    /// The service is a job: it has no replicas, and only runs in one-off containers.
    pub job: Option<JobRules>,
    /// The hooks that must pass before a new version starts. They count for the version.
    pub pre_start: Vec<Overrides>,
    /// The time limit of its one-off containers. `None`: the usual one.
    pub timeout_ms: Option<u64>,
    pub update: Option<UpdatePolicy>,
}

/// How far the `pre_start` of a version is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct HookProgress {
    /// The number of hooks that have passed.
    pub passed: u32,
    /// When the last of them has passed.
    pub at: LogTime,
}

/// A value of [`HookProgress::passed`]: all hooks had passed, and a restore has brought back data
/// from before that. The user may have wanted to undo them, so only the next deploy of a file runs
/// them again.
const UNDONE: u32 = u32::MAX;

/// What a project's record keeps from one deploy to the next: its history, stopped services, hooks,
/// one-off containers and automatic deploys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Daily {
    /// The history, oldest first.
    pub deploys: Vec<DeployEntry>,
    /// The Git remote and the path in it, of the last deploy from a file.
    pub repository: Option<String>,
    /// The services that should stop, or that a deploy must not start. A name is removed once the
    /// service's runs are marked as stopped.
    pub stopping: BTreeSet<String>,
    /// How far the `pre_start` of each version is. A version without an entry owes no hook.
    pub hooks: BTreeMap<u64, HookProgress>,
    pub one_offs: OneOffs,
    pub automation: Automation,
}

/// A change of a project that is no deploy.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum DailyChange {
    Stop(BTreeSet<String>),
    /// Also starts what these services need. It is refused, like `Run`, if the project has another
    /// revision by now.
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
    /// Cancels the one-off container with this number.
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
        if self.daily.stopping.contains(&service.name) {
            return true;
        }
        // The runs of a job are stopped without a user too. A job stands under `jobs` (on demand),
        // or is a service whose completion others wait for.
        if service.is_on_demand() || self.is_job(&service.name) {
            return false;
        }

        // Nor has a user stopped a *shelved* run, which has made way for a hook, or a run that has
        // done its work.
        let mut own = runs.into_iter().filter(|run| run.is_of(&service.name) && !run.is_shelved()).peekable();
        own.peek().is_some() && own.all(|run| run.stopped && !self.is_done(run))
    }

    /// Whether all containers of a run have exited with code 0.
    pub fn is_done(&self, run: &Kept) -> bool {
        run.wanted().all(|(_, copy)| self.is_completed(run, copy))
    }

    /// These services, and all that they depend on.
    pub fn with_needs(&self, mut names: BTreeSet<String>) -> BTreeSet<String> {
        // A service comes after those that it needs, so one pass from the end finds all.
        for service in self.services.iter().rev() {
            if names.contains(&service.name) {
                names.extend(service.needs.iter().map(|(name, _)| name.clone()));
            }
        }
        names
    }

    /// The index of the `pre_start` hook that must pass next. `None`: the service's version has no
    /// hook left to run.
    pub fn owed_hook(&self, service: &Service) -> Option<u32> {
        let next = self.daily.hooks.get(&service.version())?.passed;
        ((next as usize) < service.routine.pre_start.len()).then_some(next)
    }

    /// The services that run on data from before their `pre_start`.
    pub fn ahead_of_their_data(&self) -> impl Iterator<Item = &Service> {
        self.services.iter().filter(|service| {
            self.daily.hooks.get(&service.version()).is_some_and(|progress| progress.passed == UNDONE)
        })
    }

    /// Marks the `pre_start` hooks as undone that have passed after the restored point was `taken`.
    /// `None`: the data from before the restore is back, so they count as passed again.
    pub(crate) fn set_hooks_back(&mut self, taken: Option<LogTime>) {
        for service in &self.services {
            let Some(progress) = self.daily.hooks.get_mut(&service.version()) else { continue };
            let hook_count = service.routine.pre_start.len() as u32;
            // Skip a service whose hooks have yet to pass. One that is marked `UNDONE` is judged
            // anew, since `UNDONE` is above any count.
            if progress.passed < hook_count {
                continue;
            }
            let is_data_older = taken.is_some_and(|taken| taken < progress.at);
            progress.passed = if is_data_older { UNDONE } else { hook_count };
        }
    }

    /// Applies a change that is no deploy. Returns the number of the new one-off container for
    /// `Run`, and otherwise the revision.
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
                self.cancel_one_offs(around, |one_off| names.contains(&one_off.service));
                // The planner stops them in order: dependants first.
                self.daily.stopping.extend(names);
            }
            DailyChange::Start { services, .. } => self.start(around, services)?,
            DailyChange::Run { service, overrides, .. } => {
                reply = self.ask_for_run(service, overrides, around.level)?
            }
            DailyChange::Cancel(number) => self.cancel_by_hand(around, number)?,
            DailyChange::Automation(change) => self.daily.automation.change(change)?,
        }
        // Steps that were planned before this change are refused from here on.
        self.edits += 1;
        Ok(reply)
    }

    /// Stops the runs of the service `name`, except those that have done their work.
    pub(super) fn stop(&mut self, around: &mut Surroundings<'_>, name: &str) {
        let own_runs = Vec::from_iter(around.operations.of_project(&self.name).filter(|run| run.is_of(name)));
        // The entry in `stopping` keeps the service down. Drop it if the service stays down without
        // it, usually because its runs are marked as stopped below.
        if self.service(name).is_some_and(|service| self.can_forget_stop(service, &own_runs)) {
            self.daily.stopping.remove(name);
        }

        let unfinished = Vec::from_iter(own_runs.iter().filter(|run| !self.is_done(run)).map(|run| run.run));
        for run in unfinished {
            around.change_upkeep(run, UpkeepChange::Stop);
        }
    }

    /// Whether a stopped service stays down without its entry in [`Daily::stopping`]: it has runs
    /// that remember the stop, or it needs no container anyway.
    pub(super) fn can_forget_stop(&self, service: &Service, own_runs: &[&Kept]) -> bool {
        let needs_no_container =
            self.has_completed(service, own_runs.iter().copied()) || !service.has_replicas();
        !self.phase.is_rolling() && !service.is_on_demand() && (needs_no_container || !own_runs.is_empty())
    }

    /// Starts these stopped services, and all that they depend on.
    fn start(&mut self, around: &mut Surroundings<'_>, names: BTreeSet<String>) -> Result<(), ProjectError> {
        let names = self.with_needs(names);
        let mut current_runs: Vec<OperationId> = Vec::new();
        let mut outdated_copies: Vec<CopyId> = Vec::new();
        for service in self.services.iter().filter(|service| names.contains(&service.name)) {
            for run in around.operations.of_project(&self.name).filter(|run| self.can_start(service, run)) {
                // A deploy has changed the service while it was stopped, so this run has the old
                // version. Once it is released, the planner adds the new one.
                if run.stopped && run.service_version() != Some(service.version()) {
                    outdated_copies.extend(run.wanted_ids());
                } else {
                    current_runs.push(run.run);
                }
            }
        }
        if !outdated_copies.is_empty() && around.has_active_data_job(&self.name) {
            return Err(ProjectError::Busy);
        }

        for copy in outdated_copies {
            around.operations.release_copy(copy, around.occasion);
        }
        for run in current_runs {
            around.change_upkeep(run, UpkeepChange::Start);
        }
        self.daily.stopping.retain(|name| !names.contains(name));
        Ok(())
    }

    /// Whether `start` of a service applies to this run. It repeats no job, and no finished work;
    /// but a server that has exited with code 0 was only stopped.
    fn can_start(&self, service: &Service, run: &Kept) -> bool {
        let is_job = service.is_on_demand() || self.is_job(&service.name);
        run.is_of(&service.name) && !is_job && (service.has_ports() || !self.is_done(run))
    }

    /// Lets stopped services stay stopped during a deploy, unless a user's `up` or `restart`
    /// includes them. Call it before the record gets the services `new`.
    pub(super) fn keep_stopped(&mut self, new: &[Service], cause: &Cause, operations: &Operations) {
        let starts_services = matches!(cause, Cause::File | Cause::Restart);
        let stays_stopped = |service: &&Service| {
            let is_started = starts_services && !service.is_left_alone();
            !is_started && self.is_stopped(service, operations.of_project(&self.name))
        };
        self.daily.stopping = new.iter().filter(stays_stopped).map(|service| service.name.clone()).collect();
    }

    /// Decides which `pre_start` hooks a deploy must run. In [`Daily::hooks`], a version with a
    /// default entry runs all its hooks, and one without an entry runs none. Call it before the
    /// record gets the services `new`. `abandons_data`: the project starts anew without its data,
    /// so the hooks that have passed no longer count.
    pub(super) fn owe_hooks(&mut self, new: &[Service], cause: &Cause, abandons_data: bool) {
        // Planted bug: a restart runs the hooks again.
        longshore_core::mutant!("migrate-at-a-restart" => if *cause == Cause::Restart {
            return self.owe_hooks(new, &Cause::File, abandons_data);
        });
        let mut hooks = if abandons_data { BTreeMap::new() } else { self.hooks_to_remember(new) };

        for service in new.iter().filter(|service| !service.routine.pre_start.is_empty()) {
            let version = service.version();
            let old_version = self.service(&service.name).map(Service::version);
            let is_undone = hooks.get(&version).is_some_and(|progress| progress.passed == UNDONE);
            match cause {
                // A restore has undone the hooks, and a deploy of the file asks for them again.
                Cause::File | Cause::Git { .. } if is_undone && !service.is_left_alone() => {
                    hooks.insert(version, HookProgress::default());
                }
                // An old migration must not run on new data.
                Cause::Rollback { .. } => {
                    hooks.remove(&version);
                }
                // The program is the same, so the new version is as far as the old one.
                Cause::Restart | Cause::Secret => {
                    if let Some(progress) = old_version.and_then(|old| hooks.get(&old).copied()) {
                        hooks.insert(version, progress);
                    }
                }
                // Same version, same data: nothing more is to run.
                _ if old_version == Some(version) && !abandons_data => {}
                _ => {
                    hooks.entry(version).or_default();
                }
            }
        }
        self.daily.hooks = hooks;
    }

    /// The progress of the hooks that still matter when a deploy of the services `new` begins.
    fn hooks_to_remember(&self, new: &[Service]) -> BTreeMap<u64, HookProgress> {
        let mut hooks = self.daily.hooks.clone();
        hooks.retain(|version, progress| {
            // A user may repeat a deploy that has failed. Its hooks that passed must not run again.
            let is_of_failed_deploy = self.phase != Phase::Deployed && progress.at >= self.began;
            is_of_failed_deploy || self.all_services().chain(new).any(|service| service.version() == *version)
        });
        hooks
    }

    /// Call it after a good deploy or a restore. A later deploy of another version then runs that
    /// version's hooks again.
    pub(super) fn forget_other_hooks(&mut self) {
        let Self { daily, services, .. } = self;
        daily.hooks.retain(|version, _| services.iter().any(|service| service.version() == *version));
    }
}
