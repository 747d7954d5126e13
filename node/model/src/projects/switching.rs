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
use crate::operations::{CopyId, Kept, Operations, SessionId, UpkeepChange};
use crate::sessions::{DataJob, JobId, Session, Step, Task};

/// Most retained generations whose services are kept, each with up to 512 KiB. An undo to an older
/// one fits the present services to its runs.
const REPLACED_MAX: usize = 32;

/// Why the group keeps a [`SavedProject`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, bincode::Encode, bincode::Decode)]
pub(super) enum Slot {
    /// This job will deploy the project when it switches the volumes.
    Staged(JobId),
    /// An undo can bring the project back. It ran when the session had this number of switches.
    Replaced(u32),
}

/// By project. No inner map is empty.
pub(super) type SavedProjects = BTreeMap<SessionId, BTreeMap<Slot, SavedProject>>;

/// The state just before a command that may switch a project's volumes.
pub(crate) struct BeforeSwitch {
    pub(crate) job: DataJob,
    /// The job promotes a mirror that has been behind since this time.
    pub(crate) mirror_behind_since: Option<LogTime>,
    /// How often the session has switched so far.
    switches: u32,
    /// What runs now. `None`: the project is not deployed.
    present: Option<SavedProject>,
    /// What should run afterwards. `None`: the job brings no services.
    wanted: Option<SavedProject>,
}

impl Projects {
    /// Keeps the services that the data job `id` will deploy when it switches the project to the
    /// new volumes. Returns the project's revision, or 0 if it has no record yet.
    pub(super) fn stage(
        &mut self,
        around: &Surroundings<'_>,
        name: &SessionId,
        id: JobId,
        saved: SavedProject,
    ) -> ProjectReply {
        if around.data_job(name).is_none_or(|data_job| data_job.id != id) {
            return Err(ProjectError::Outdated);
        }
        self.check_saved(around.operations, name, &saved)?;

        self.saved.entry(name.clone()).or_default().insert(Slot::Staged(id), saved);
        Ok(self.get(name).map_or(0, |project| project.revision))
    }

    /// Applies the checks and limits of a deploy to saved services.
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

    /// The project as it was before the switch of volumes with this number, as a record without
    /// runs. A recovery point of the replaced volumes needs it. `None`: its services were not
    /// saved, or have been dropped since.
    pub(super) fn replaced_info(&self, name: &SessionId, switch: u32, now: LogTime) -> Option<ProjectInfo> {
        let saved = self.replaced(name, switch)?;
        let mut project = Project::named(name.clone());
        project.phase = Phase::Deployed;
        // Stores are the anonymous volumes and folders to which a service has written data.
        project.services = saved.services_with_stores();
        project.origin.clone_from(&saved.origin);
        project.daily.repository.clone_from(&saved.repository);
        *project.owner = saved.owner.clone();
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

    /// Notes which services run before a data job switches the project's volumes, and which should
    /// run afterwards.
    ///
    /// # Errors
    /// If the project could not follow the switch. Nothing has changed then.
    pub(crate) fn before_switch(
        &self,
        operations: &Operations,
        session: &Session,
        data_job: &DataJob,
    ) -> Result<BeforeSwitch, ProjectError> {
        let name = &session.name;
        let project = self.get(name);
        let wanted = match data_job.task {
            // In any other step, the data job takes back its own switch, and brings no services.
            _ if data_job.step != Step::Switch => None,
            // `chosen` is the set of earlier volumes to which the undo returns.
            Task::Undo => session.generations.chosen.and_then(|chosen| self.replaced(name, chosen.switch)),
            _ => self.saved.get(name).and_then(|slots| slots.get(&Slot::Staged(data_job.id))),
        };

        if let Some(wanted) = wanted {
            // The user has run `up` or `down` since the data job began, and the later command wins.
            if project.is_some_and(|project| project.began > data_job.began) {
                return Err(ProjectError::Outdated);
            }
            self.check_saved(operations, name, wanted)?;
        }

        let runs = Vec::from_iter(operations.of_project(name));
        let image = session.present_image(&Vec::from_iter(operations.stateful(name)));
        let stale_image = image.filter(|image| data_job.is_promotion() && !image.record.in_sync);
        Ok(BeforeSwitch {
            job: data_job.clone(),
            mirror_behind_since: stale_image.map(|image| image.since),
            switches: session.switches,
            present: project.and_then(|project| SavedProject::of(project, &runs)),
            wanted: wanted.cloned(),
        })
    }

    /// After a data job has switched the project's volumes: decides which services run on the new
    /// ones, and lets the planner start them.
    pub(crate) fn after_switch(
        &mut self,
        around: &mut Surroundings<'_>,
        session: &Session,
        before: BeforeSwitch,
    ) {
        let BeforeSwitch { job: data_job, switches, present, mut wanted, .. } = before;
        let name = &session.name;

        // Save the services that ran on the old volumes, for an undo of this switch. If the project
        // was down, save the incoming services instead.
        if let Some(present) = present.or_else(|| wanted.clone()) {
            self.saved.entry(name.clone()).or_default().insert(Slot::Replaced(switches), present);
        }

        let taken = data_job.source.as_ref().map(|point| point.taken);
        let goes_back_in_time = matches!(data_job.task, Task::Restore | Task::Undo);
        // No services were saved with this data, so its runs must tell which versions fit it.
        if wanted.is_none() && goes_back_in_time {
            wanted = self.fitted_to_runs(around.operations, session, taken);
        }
        if let Some(saved) = wanted {
            self.deploy_saved(around, name, saved, taken.unwrap_or(around.occasion.now));
        }

        let Some(project) = self.get_mut(name).filter(|project| !project.services.is_empty()) else { return };
        if let Some(home) = session.home {
            project.follow_volumes(around.operations, session, home);
        }
        // Begin to track which services become healthy on the new volumes.
        *project.startup = Some(Startup { is_test: data_job.task == Task::Test, ..Startup::default() });
        project.changed = around.occasion.now;
    }

    /// The present services, each with the container settings of its restored run. Recovery points
    /// and switches from before release 0.26.0 have only those runs, and no services. `taken`: the
    /// point's time, if there is a point. Returns `None` if the project is not deployed.
    fn fitted_to_runs(
        &self,
        operations: &Operations,
        session: &Session,
        taken: Option<LogTime>,
    ) -> Option<SavedProject> {
        let mut project = self.get(&session.name)?.clone();
        let runs = Vec::from_iter(operations.of_project(&session.name));
        // A shelved run is only a placeholder that keeps a service's volumes while a hook runs.
        let restored = runs.iter().copied().filter(|run| run.uses_volumes() && !run.is_shelved());

        // The `pre_start` hooks that have passed since the point was taken must run again.
        project.set_hooks_back(taken);
        project.services = as_restored(&project.services, restored.clone(), session);
        // Otherwise `SavedProject::of` could save the services of the last good deploy instead.
        project.previous = None;

        // A service that others wait for, and whose run was stopped in the point, had done its work
        // on that data.
        for setup in restored.filter(|run| run.stopped).filter_map(Kept::service) {
            if project.is_job(&setup.service) {
                project.completed.push(setup.version);
            }
        }
        SavedProject::of(&project, &runs)
    }

    /// Begins a deploy of saved services on their restored data. It has nothing to roll back to.
    /// `taken`: the time of that data.
    fn deploy_saved(
        &mut self,
        around: &mut Surroundings<'_>,
        name: &SessionId,
        saved: SavedProject,
        taken: LogTime,
    ) {
        let mut project = self.draft_of(name);
        if project.services.is_empty() {
            // The project is not deployed, so it gets the saved origin and repository.
            project.take_identity(around, &saved);
        }

        let mut services = saved.services.clone();
        // This deploy includes all services, even those that the saved deploy had left out.
        for setup in services.iter_mut().filter_map(|service| service.container.service.as_mut()) {
            setup.compose.is_left_alone = false;
        }
        // Autoscaled services keep their number of replicas, and get their scaling policies.
        keep_replicas(Some(&project), &mut services);
        project.take_policies(&services, around.occasion.id);
        // `before_switch` has checked that there are enough addresses for staged or saved services.
        if let Ok(addresses) = self.addresses_for(&project, &services) {
            project.addresses = addresses;
        }

        let provenance = Provenance { cause: Cause::Restore, ..Provenance::default() };
        let abandons_data = false;
        self.begin_with_history(&mut project, around, services, abandons_data, &provenance);
        project.previous = None;
        // The standby host has yet to fetch the files and images of these services.
        project.mark_standby_unready();
        project.take_progress(saved, taken);
        project.end_work_on_replaced_data(around);
        project.start_restored_runs(around);

        self.store(project);
    }

    /// Drops the saved projects that no data job and no undo can ask for.
    pub(crate) fn forget_saved(&mut self, name: &SessionId, session: Option<&Session>) {
        let Some(slots) = self.saved.get_mut(name) else { return };
        slots.retain(|slot, _| session.is_some_and(|session| slot.is_needed_by(session)));
        if slots.is_empty() {
            self.saved.remove(name);
        }
    }
}

impl Slot {
    /// Whether the data job that has staged this project is under way, or an undo can still return
    /// to it. A retained generation is a set of replaced volumes that has not expired.
    fn is_needed_by(self, session: &Session) -> bool {
        match self {
            Self::Staged(id) => session.job.as_ref().is_some_and(|data_job| data_job.id == id),
            Self::Replaced(switch) => {
                let mut newest = session.generations.retained.iter().rev().take(REPLACED_MAX);
                newest.any(|generation| generation.switch == switch)
            }
        }
    }
}

impl Project {
    /// Takes the saved origin and owner, so that the next `up` from the project's folder counts as
    /// an update.
    fn take_identity(&mut self, around: &Surroundings<'_>, saved: &SavedProject) {
        self.origin.clone_from(&saved.origin);
        self.daily.repository.clone_from(&saved.repository);
        if self.revision == 0 {
            *self.owner = saved.owner.clone();
            self.continuity.begun = around.occasion.now;
        }
    }

    /// Takes over all of a saved project besides its services, above all which jobs and hooks have
    /// worked on its data. The record must have the saved services already. `taken`: the data's
    /// time.
    pub(super) fn take_progress(&mut self, saved: SavedProject, taken: LogTime) {
        // The jobs and hooks that have worked on this data do not run again. All others do.
        self.completed.clear();
        self.continuity.completed_at.clear();
        self.daily.hooks.clear();
        for service in &self.services {
            // No time may be later than `taken`: an imported point can have the times of another
            // log.
            if let Some(at) = saved.completed.get(&service.name) {
                self.completed.push(service.version());
                self.continuity.completed_at.insert(service.version(), taken.min(*at));
            }
            if let Some(mut hook) = saved.hooks.get(&service.name).copied() {
                hook.at = taken.min(hook.at);
                self.daily.hooks.insert(service.version(), hook);
            }
        }

        // `stores` tells which anonymous volumes and folders hold data.
        self.stores.written.extend(saved.stores.written);
        self.stores.exclusive.extend(saved.stores.exclusive);
        self.stores.began_in_place.extend(saved.stores.began_in_place);
        // The ports on which each service has listened.
        *self.listened = saved.listened;
        for (path, needed) in saved.paths {
            self.survey.paths.entry(path).or_insert(needed);
        }
        self.daily.stopping = saved.stopped;
        self.continuity.patience = saved.patience;
        // A database knows its old password, so a newer value of a secret must not replace it.
        self.secrets_revision = self.secrets_revision.max(saved.secrets_revision);
    }

    /// Ends the containers that may hold state of the replaced data. The switch itself has replaced
    /// those with volumes.
    fn end_work_on_replaced_data(&mut self, around: &mut Surroundings<'_>) {
        self.trials.clear();
        self.cancel_one_offs(around, |_| true);
        self.release_runs(around, |_, run| !run.uses_volumes());
    }

    /// Starts the restored runs that are stopped but should run, such as those that had crashed.
    fn start_restored_runs(&self, around: &mut Surroundings<'_>) {
        let should_run = |service: &Service| {
            // A server that has exited with 0 is not done: `can_complete` is false for it.
            let is_done = self.completed.contains(&service.version()) && self.can_complete(service);
            !is_done && !service.is_on_demand() && !self.daily.stopping.contains(&service.name)
        };
        let is_due = |run: &&Kept| run.stopped && self.service_of(run).is_some_and(should_run);

        let due = Vec::from_iter(around.operations.of_project(&self.name).filter(is_due).map(|run| run.run));
        for run in due {
            around.change_upkeep(run, UpkeepChange::Start);
        }
    }

    /// After a failover to data from before a migration: releases the containers whose `pre_start`
    /// must run again. Otherwise the planner would recreate them before it has.
    pub(crate) fn release_unmigrated(&mut self, around: &mut Surroundings<'_>) {
        self.release_runs(around, |project, run| {
            let Some(service) = project.service_of(run) else { return false };
            let is_at_home = !service.is_spread(&project.services);
            is_at_home && !run.uses_volumes() && project.owed_hook(service).is_some()
        });
    }

    /// Releases all copies of the chosen runs, which must have no volumes.
    fn release_runs(&mut self, around: &mut Surroundings<'_>, is_chosen: impl Fn(&Self, &Kept) -> bool) {
        let runs = around.operations.of_project(&self.name).filter(|run| is_chosen(self, run));
        let copies: Vec<CopyId> = runs.flat_map(|run| run.wanted_ids()).collect();
        for copy in copies {
            // Only a run with volumes can be refused.
            let _ = self.release(around, copy);
        }
    }

    /// The service of a run, if the run has the version that should run.
    fn service_of(&self, run: &Kept) -> Option<&Service> {
        let setup = run.service()?;
        self.service(&setup.service).filter(|service| service.version() == setup.version)
    }

    /// Records `home` as the host of the restored volumes. The planner may replace their runs at
    /// once, and then only the record tells where they are.
    fn follow_volumes(&mut self, operations: &Operations, session: &Session, home: NodeId) {
        for volume in operations.of_project(&self.name).flat_map(Kept::volumes) {
            self.data.insert(Pin::of_volume(session.given_name(volume)), home);
        }
        self.set_home(home);
    }
}
