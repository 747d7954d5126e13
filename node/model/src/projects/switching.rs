//! Hands a project to the planner once a job has switched its volumes. Since release 0.26.0.
//!
//! | Job | The services that start |
//! |---|---|
//! | restore, copy, test | those that the job has staged from its point |
//! | undo | those that ran on these volumes |
//! | move, failover | the present ones |

use std::collections::BTreeMap;

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::{Deployment, ProjectError, ProjectInfo, ProjectReply};
use super::history::{Cause, Provenance};
use super::record::{Phase, Project};
use super::restoring::as_restored;
use super::saved::SavedProject;
use super::scaling::keep_replicas;
use super::service::{Pin, Service};
use super::startup::Startup;
use super::table::{Projects, Surroundings};
use crate::blocks::{BlockError, BlockReader, BlockWriter};
use crate::operations::{CopyId, Kept, Operations, SessionId, UpkeepChange};
use crate::sessions::{DataJob, JobId, Session, Step, Task};

/// Most retained generations whose services are kept, each with up to 512 KiB. An undo to an older
/// one fits the present services to its runs.
const REPLACED_MAX: usize = 32;

/// Why the group keeps a [`SavedProject`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, bincode::Encode, bincode::Decode)]
pub(super) enum Slot {
    /// This job is about to switch to it.
    Staged(JobId),
    /// It was replaced when the session had this number of switches.
    Replaced(u32),
}

/// By project. No inner map is empty.
pub(super) type SavedProjects = BTreeMap<SessionId, BTreeMap<Slot, SavedProject>>;

/// What a command that may switch finds before it.
pub(crate) struct BeforeSwitch {
    pub(crate) job: DataJob,
    switches: u32,
    present: Option<SavedProject>,
    wanted: Option<SavedProject>,
}

impl Projects {
    pub(super) fn stage(
        &mut self,
        around: &Surroundings<'_>,
        name: &SessionId,
        id: JobId,
        saved: SavedProject,
    ) -> ProjectReply {
        let job = around.sessions.get(name).and_then(|session| session.job.as_ref());
        job.filter(|job| job.id == id).ok_or(ProjectError::Outdated)?;
        self.check_saved(around.operations, name, &saved)?;

        self.saved.entry(name.clone()).or_default().insert(Slot::Staged(id), saved);
        Ok(self.get(name).map_or(0, |project| project.revision))
    }

    /// The checks and limits of a deploy.
    fn check_saved(
        &self,
        operations: &Operations,
        name: &SessionId,
        saved: &SavedProject,
    ) -> Result<(), ProjectError> {
        let new = Deployment { services: saved.services.clone(), ..Deployment::default() };
        let unknown = Project::named(name.clone());
        let project = self.get(name).unwrap_or(&unknown);

        new.check(name)?;
        self.check_room(operations, project, &new)?;
        self.addresses_for(project, &new.services).map(drop)
    }

    /// The project that the switch with this number, from 0, has replaced.
    pub fn replaced(&self, name: &SessionId, switch: u32) -> Option<&SavedProject> {
        self.saved.get(name)?.get(&Slot::Replaced(switch))
    }

    /// The same as a record, for the point of a retained generation.
    pub(super) fn replaced_info(&self, name: &SessionId, switch: u32, now: LogTime) -> Option<ProjectInfo> {
        let saved = self.replaced(name, switch)?;
        let mut project = Project::named(name.clone());
        project.phase = Phase::Deployed;
        project.services = saved.services_with_stores();
        project.origin.clone_from(&saved.origin);
        project.daily.repository.clone_from(&saved.repository);
        project.owner.0.clone_from(&saved.owner);
        project.take_progress(saved.clone(), now);

        Some(ProjectInfo {
            project: project.into(),
            runs: Vec::new(),
            holders: Default::default(),
            has_job: false,
            one_offs: Default::default(),
            is_held: false,
            now,
        })
    }

    /// # Errors
    /// If the project could not follow the switch. Nothing has changed then.
    pub(crate) fn before_switch(
        &self,
        operations: &Operations,
        session: &Session,
        job: &DataJob,
    ) -> Result<BeforeSwitch, ProjectError> {
        let name = &session.name;
        let project = self.get(name);
        let wanted = match job.task {
            _ if job.step != Step::Switch => None,
            Task::Undo => session.generations.chosen.and_then(|chosen| self.replaced(name, chosen.switch)),
            _ => self.saved.get(name).and_then(|slots| slots.get(&Slot::Staged(job.id))),
        };

        if let Some(wanted) = wanted {
            // An `up` or a `down` since the job began is the user's later word.
            if project.is_some_and(|project| project.began > job.began) {
                return Err(ProjectError::Outdated);
            }
            self.check_saved(operations, name, wanted)?;
        }

        let runs = Vec::from_iter(operations.of_project(name));
        Ok(BeforeSwitch {
            job: job.clone(),
            switches: session.switches,
            present: project.and_then(|project| SavedProject::of(project, &runs)),
            wanted: wanted.cloned(),
        })
    }

    /// Decides what runs on the new volumes, and begins its start.
    pub(crate) fn after_switch(
        &mut self,
        around: &mut Surroundings<'_>,
        session: &Session,
        before: BeforeSwitch,
    ) {
        let BeforeSwitch { job, switches, present, wanted } = before;
        let name = &session.name;
        // The volumes of a project that was down get the services that replace them.
        if let Some(present) = present.or_else(|| wanted.clone()) {
            self.saved.entry(name.clone()).or_default().insert(Slot::Replaced(switches), present);
        }

        let taken = job.source.as_ref().map(|point| point.taken);
        let goes_back_in_time = matches!(job.task, Task::Restore | Task::Undo);
        let wanted = match wanted {
            None if goes_back_in_time => self.fitted_to_runs(around.operations, session, taken),
            wanted => wanted,
        };
        if let Some(saved) = wanted {
            self.deploy_saved(around, name, saved, taken.unwrap_or(around.occasion.now));
        }

        let Some(project) = self.get_mut(name).filter(|project| !project.services.is_empty()) else { return };
        if let Some(home) = session.home {
            project.follow_volumes(around.operations, session, home);
        }
        *project.startup = Some(Startup { is_test: job.task == Task::Test, ..Startup::default() });
        project.changed = around.occasion.now;
    }

    /// For data whose project is not known: points and switches of earlier releases have only the
    /// runs with volumes.
    fn fitted_to_runs(
        &self,
        operations: &Operations,
        session: &Session,
        taken: Option<LogTime>,
    ) -> Option<SavedProject> {
        let mut project = self.get(&session.name)?.clone();
        let runs = Vec::from_iter(operations.of_project(&session.name));
        let restored = runs.iter().copied().filter(|run| !run.volumes().is_empty() && !run.is_shelved());

        project.set_hooks_back(taken);
        project.services = as_restored(&project.services, restored.clone(), session);
        project.previous = None;
        for setup in restored.filter(|run| run.stopped).filter_map(Kept::service) {
            if project.is_job(&setup.service) {
                project.completed.push(setup.version);
            }
        }
        SavedProject::of(&project, &runs)
    }

    /// Begins a deploy that has nothing to roll back to. `taken`: the time of its data.
    fn deploy_saved(
        &mut self,
        around: &mut Surroundings<'_>,
        name: &SessionId,
        saved: SavedProject,
        taken: LogTime,
    ) {
        let mut project = self.get(name).cloned().unwrap_or_else(|| Project::named(name.clone()));
        if project.services.is_empty() {
            project.take_identity(around, &saved);
        }

        let mut services = saved.services.clone();
        for setup in services.iter_mut().filter_map(|service| service.container.service.as_mut()) {
            setup.compose.is_left_alone = false;
        }
        keep_replicas(Some(&project), &mut services);
        project.take_policies(&services, around.occasion.id);
        // `before_switch` has found room for them.
        if let Ok(addresses) = self.addresses_for(&project, &services) {
            project.addresses = addresses;
        }

        let from = Provenance { cause: Cause::Restore, ..Provenance::default() };
        self.begin_with_history(&mut project, around, (services, false), &from);
        project.previous = None;
        project.standby.iter_mut().for_each(|standby| standby.is_ready = false);
        project.take_progress(saved, taken);
        project.clear_the_way(around);

        self.records.insert(name.clone(), project.into());
        self.was_used = true;
    }

    /// Drops the saved projects that no job and no undo can ask for.
    pub(crate) fn forget_saved(&mut self, name: &SessionId, session: Option<&Session>) {
        let Some(slots) = self.saved.get_mut(name) else { return };
        slots.retain(|slot, _| session.is_some_and(|session| slot.is_needed_by(session)));
        if slots.is_empty() {
            self.saved.remove(name);
        }
    }

    pub(crate) fn write_saved(&self, out: &mut BlockWriter) {
        out.record(&(self.saved.values().map(BTreeMap::len).sum::<usize>() as u32));
        for (name, slots) in &self.saved {
            slots.iter().for_each(|(slot, saved)| out.record(&(name, slot, saved)));
        }
    }

    pub(crate) fn read_saved(&mut self, from: &mut BlockReader<'_>) -> Result<(), BlockError> {
        let damaged =
            || BlockError::Invalid("the saved services of a project are truncated or damaged".to_owned());
        for _ in 0..from.record::<u32>()?.ok_or_else(damaged)? {
            let (name, slot, saved): (SessionId, Slot, SavedProject) = from.record()?.ok_or_else(damaged)?;
            if saved.services.iter().any(|service| service.container.service.is_none()) {
                return Err(damaged());
            }
            self.saved.entry(name).or_default().insert(slot, saved);
        }
        Ok(())
    }
}

impl Slot {
    fn is_needed_by(self, session: &Session) -> bool {
        match self {
            Self::Staged(id) => session.job.as_ref().is_some_and(|job| job.id == id),
            Self::Replaced(switch) => {
                session.generations.retained.iter().rev().take(REPLACED_MAX).any(|it| it.switch == switch)
            }
        }
    }
}

impl Project {
    /// Lets the next `up` from the project's folder count as an update.
    fn take_identity(&mut self, around: &Surroundings<'_>, saved: &SavedProject) {
        self.origin.clone_from(&saved.origin);
        self.daily.repository.clone_from(&saved.repository);
        if self.revision == 0 {
            self.owner.0.clone_from(&saved.owner);
            self.continuity.begun = around.occasion.now;
        }
    }

    /// Jobs and hooks that the data has seen do not run again. All others do.
    pub(super) fn take_progress(&mut self, saved: SavedProject, taken: LogTime) {
        self.completed.clear();
        self.continuity.completed_at.clear();
        self.daily.hooks.clear();
        for service in &self.services {
            // The times of an imported point may be those of another log.
            if let Some(at) = saved.completed.get(&service.name) {
                self.completed.push(service.version());
                self.continuity.completed_at.insert(service.version(), taken.min(*at));
            }
            if let Some(mut hook) = saved.hooks.get(&service.name).copied() {
                hook.at = taken.min(hook.at);
                self.daily.hooks.insert(service.version(), hook);
            }
        }

        self.stores.written.extend(saved.stores.written);
        self.stores.exclusive.extend(saved.stores.exclusive);
        self.stores.began_in_place.extend(saved.stores.began_in_place);
        *self.listened = saved.listened;
        for (path, needed) in saved.paths {
            self.survey.paths.entry(path).or_insert(needed);
        }
        self.daily.stopping = saved.stopped;
        self.continuity.patience = saved.patience;
        // A database knows its old password, so a newer value of a secret must not replace it.
        self.secrets_revision = self.secrets_revision.max(saved.secrets_revision);
    }

    /// Ends the containers that have worked with the replaced data, and makes the restored ones
    /// due, also if they had crashed.
    fn clear_the_way(&mut self, around: &mut Surroundings<'_>) {
        self.trials.clear();
        self.cancel_one_offs(around, |_| true);
        self.release_runs(around, |_, run| run.volumes().is_empty());

        let should_run = |service: &Service| {
            let is_done = self.completed.contains(&service.version()) && self.can_complete(service);
            !is_done && !service.is_on_demand() && !self.daily.stopping.contains(&service.name)
        };
        let is_due = |run: &&Kept| run.stopped && self.service_of(run).is_some_and(should_run);
        let due = Vec::from_iter(around.operations.of_project(&self.name).filter(is_due).map(|run| run.run));
        for run in due {
            let occasion = around.occasion;
            let started =
                around.operations.change_upkeep(run, UpkeepChange::Start, occasion.now, occasion.unix_ms);
            started.expect("the run is kept");
        }
    }

    /// After a failover to data from before a migration. Upkeep would start these services before
    /// their `pre_start` has run again.
    pub(crate) fn release_unmigrated(&mut self, around: &mut Surroundings<'_>) {
        self.release_runs(around, |project, run| {
            let Some(service) = project.service_of(run) else { return false };
            let is_at_home = !service.is_spread(&project.services);
            is_at_home && run.volumes().is_empty() && project.owed_hook(service).is_some()
        });
    }

    fn release_runs(&mut self, around: &mut Surroundings<'_>, is_meant: impl Fn(&Self, &Kept) -> bool) {
        let runs = around.operations.of_project(&self.name).filter(|run| is_meant(self, run));
        let copies =
            runs.flat_map(|run| run.wanted().map(|(copy, _)| CopyId { run: run.run, copy: copy as u32 }));
        for copy in Vec::from_iter(copies) {
            // Only a run with volumes can be refused.
            let _ = self.release(around, copy);
        }
    }

    /// The service whose present version a run has.
    fn service_of(&self, run: &Kept) -> Option<&Service> {
        let setup = run.service()?;
        self.service(&setup.service).filter(|service| service.version() == setup.version)
    }

    /// The planner may replace the restored runs at once, so the record must know their host.
    fn follow_volumes(&mut self, operations: &Operations, session: &Session, home: NodeId) {
        for volume in operations.of_project(&self.name).flat_map(Kept::volumes) {
            self.data.insert(Pin::of_volume(session.given_name(volume)), home);
        }
        self.home = Some(home);
        self.standby.take_if(|standby| standby.node == home);
    }
}
