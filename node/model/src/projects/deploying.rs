//! Applies a deploy: checks it against the group's limits, and makes its services the project's
//! goal. The planner then changes the containers.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::FormatLevel;

use super::command::{Deployment, ProjectError, ProjectReply, current_run, invalid};
use super::history::{Cause, Provenance};
use super::record::{PINS_MAX, PROJECTS_MAX, Phase, Project, Trial, TrialKind};
use super::scaling::keep_replicas;
use super::service::{Pin, Service};
use super::table::{Projects, Surroundings};
use crate::operations::{CopyId, CopyState, KEPT_MAX, Occasion, Operations, SessionId};

/// Most bytes of a [`Pin`] as text, such as `folder ./data`.
const PIN_BYTES_MAX: usize = 1_024;

/// The addresses of a partition that services can get. The others end with 0 or 255, or belong to
/// the name server.
pub(super) fn usable_addresses() -> impl Iterator<Item = u16> {
    (1..=254).chain(257..=509)
}

impl Projects {
    /// Checks a deploy, makes its services the project's goal, and returns the revision. Works on a
    /// copy of the record, and stores it only if the deploy is accepted.
    pub(super) fn deploy(
        &mut self,
        around: &mut Surroundings<'_>,
        name: &SessionId,
        mut new: Deployment,
    ) -> ProjectReply {
        new.check(name)?;
        let mut project = self.draft_of(name);
        let provenance = new.provenance.take().unwrap_or_default();
        let runs = Vec::from_iter(around.operations.of_project(name));
        // `after` is the revision that the deploy was prepared for.
        let is_for_this_revision = project.revision == new.after;
        if !is_for_this_revision || !project.allows(&provenance.cause, &runs) {
            return Err(ProjectError::Outdated);
        }

        project.add_stores_and_scaling(around, &mut new.services);
        self.check_room(around.operations, &project, &new)?;
        let addresses = self.addresses_for(&project, &new.services)?;
        project.prepare_for(around, &new)?;

        // Nothing is refused from here on.
        let services = std::mem::take(&mut new.services);
        self.begin_deploy(&mut project, around, services, new.abandons_data, &provenance);
        project.locate_data(around, &mut new);

        // The standby must fetch the new images and files.
        project.mark_standby_unready();
        // A project with data stays on the host of that data, whatever host the deploy asks for.
        if project.pins().is_empty() {
            project.home = new.home.or(project.home);
        }
        project.origin = new.origin;
        project.addresses = addresses;
        project.secrets_revision = new.secrets_revision;

        let revision = project.revision;
        self.store(project);
        Ok(revision)
    }

    /// Makes `services` the goal, and puts the containers that stay on trial: they must pass the
    /// health gate too.
    fn begin_deploy(
        &mut self,
        project: &mut Project,
        around: &mut Surroundings<'_>,
        services: Vec<Service>,
        abandons_data: bool,
        provenance: &Provenance,
    ) {
        // The same deploy is under way already. It goes on, and keeps its revision.
        if project.phase == Phase::Deploying && project.services == services {
            project.edits += 1;
            return;
        }

        if around.level >= FormatLevel::V0_18 {
            self.begin_with_history(project, around, services, abandons_data, provenance);
        } else {
            project.begin(Phase::Deploying, services, around.occasion);
        }
        if around.level >= FormatLevel::V0_15 {
            // Marks the containers that have ended without doing their work, to start them again.
            project.review_copies(around.operations);
        }
        project.put_unchanged_on_trial(around.operations);
    }

    /// Makes `services` the goal, and adds the deploy to the project's history.
    pub(super) fn begin_with_history(
        &mut self,
        project: &mut Project,
        around: &Surroundings<'_>,
        services: Vec<Service>,
        abandons_data: bool,
        provenance: &Provenance,
    ) {
        let releases = self.releases.entry(project.name.clone()).or_default();
        let old_services = project.services.clone();

        // These steps need the old services, so they come before `begin` replaces them. They also
        // decide which stopped services stay stopped, and which `pre_start` hooks must run.
        project.begin_history(releases);
        project.keep_stopped(&services, &provenance.cause, around.operations);
        project.owe_hooks(&services, &provenance.cause, abandons_data);

        project.begin(Phase::Deploying, services, around.occasion);

        // A rollback does not repeat the work that was done in the deploy to which it returns.
        if let Cause::Rollback { to } = provenance.cause
            && let Some(release) = project.deploy_entry(to).and_then(|entry| releases.get(&entry.content))
        {
            project.count_as_completed(release);
        }
        // Updates the history, the state of automatic deploys, and the schedules of jobs.
        project.open_entry(&old_services, provenance);
        project.note_cause(provenance);
        project.note_jobs(&old_services, around.occasion.unix_ms);
    }

    /// Refuses a new project if the group has too many.
    pub(super) fn check_count(&self, operations: &Operations, name: &SessionId) -> Result<(), ProjectError> {
        let most = operations.limit(PROJECTS_MAX);
        if !self.records.contains_key(name) && self.records.len() >= most {
            return Err(invalid(format!(
                "the project's group has {most} projects, its limit: choose another name"
            )));
        }
        Ok(())
    }

    /// Refuses a deploy that would exceed the limit on projects, on volumes and folders, or on
    /// runs.
    pub(super) fn check_room(
        &self,
        operations: &Operations,
        project: &Project,
        new: &Deployment,
    ) -> Result<(), ProjectError> {
        self.check_count(operations, &project.name)?;

        let mut pins: BTreeSet<Pin> = new.services.iter().flat_map(Service::pins).collect();
        // `found` has the volumes that already exist on some host.
        pins.extend(new.found.iter().map(|(pin, _)| pin.clone()));
        pins.extend(project.data.keys().cloned());
        let has_too_many = pins.len() > PINS_MAX || project.stores.len() > PINS_MAX;
        if has_too_many || pins.iter().any(|pin| pin.to_string().len() > PIN_BYTES_MAX) {
            return Err(invalid("a project can have 512 volumes and folders, with paths of 1,000 bytes"));
        }

        // Each new version of a service needs a run of its own.
        let has_run = |service: &Service| {
            operations.of_project(&project.name).any(|run| run.service_version() == Some(service.version()))
        };
        let new_runs = new.services.iter().filter(|service| !has_run(service)).count();
        if operations.kept().len() + new_runs > operations.limit(KEPT_MAX) {
            return Err(operations.full().into());
        }
        Ok(())
    }

    /// The addresses that services have in the partition of the project `name`.
    pub(super) fn used_addresses(&self, name: &SessionId) -> BTreeSet<u16> {
        let in_partition = self.all().filter(|project| project.name.partition() == name.partition());
        in_partition.flat_map(|project| project.addresses.values().copied()).collect()
    }

    /// The project's addresses, with a free one for each new service. A service keeps its address
    /// for as long as it exists.
    pub(super) fn addresses_for(
        &self,
        project: &Project,
        services: &[Service],
    ) -> Result<BTreeMap<String, u16>, ProjectError> {
        let used = self.used_addresses(&project.name);
        let mut free = usable_addresses().filter(|number| !used.contains(number));

        let mut addresses = project.addresses.clone();
        for service in services.iter().filter(|service| !project.addresses.contains_key(&service.name)) {
            let Some(number) = free.next() else {
                return Err(invalid(
                    "the project's partition has no address for another service: choose another name",
                ));
            };
            addresses.insert(service.name.clone(), number);
        }
        Ok(addresses)
    }
}

impl Project {
    /// Begins the next revision, in which `services` should run.
    pub(super) fn begin(&mut self, phase: Phase, services: Vec<Service>, occasion: Occasion) {
        self.phase = phase;
        self.services = services;
        self.revision += 1;
        self.edits += 1;
        self.began = occasion.now;
        self.changed = occasion.now;
        self.unix_ms = occasion.unix_ms;

        // These describe the revision before.
        self.failure = None;
        self.refusal = None;
        self.unready.clear();
        self.canaries.clear();
        self.removal = Default::default();
        self.forget_startup_failures();
    }

    /// Gives the services of a deploy their stores (anonymous volumes and folders with data) and
    /// their present number of replicas. A host may have reported a write since the deploy was
    /// prepared.
    fn add_stores_and_scaling(&mut self, around: &Surroundings<'_>, services: &mut [Service]) {
        self.stores.declare(services, around.sessions.get(&self.name));
        for service in services.iter_mut() {
            self.stores.give_to(service);
        }

        keep_replicas(Some(self), services);
        self.take_policies(services, around.occasion.id);
    }

    /// Applies what a deploy says besides its services, while the record still has the old ones.
    fn prepare_for(&mut self, around: &mut Surroundings<'_>, new: &Deployment) -> Result<(), ProjectError> {
        let is_first_deploy = self.revision == 0;
        if new.abandons_data || is_first_deploy {
            self.stop_expecting_old_volumes(around);
        }
        // `patience` says when a project without data leaves a host that does not respond.
        if let Some(patience) = *new.patience {
            self.continuity.patience = patience;
        }
        if new.abandons_data {
            self.abandon_data(around)?;
        }
        if around.level >= FormatLevel::V0_17 {
            self.note_deployer(&new.services, around.operations);
        }
        Ok(())
    }

    /// Records where the data of a deploy is, and which paths its services need on a host.
    fn locate_data(&mut self, around: &mut Surroundings<'_>, new: &mut Deployment) {
        // The deploy replaces the containers that Compose runs on `node`.
        if let Some(node) = *new.take_over {
            self.stores.take_over = Some(node);
            // A failure then rolls back to no services at all, and Compose's containers can return.
            self.previous.get_or_insert_default();
        }

        // Makes the record, its services and its runs agree on the anonymous volumes and data
        // folders.
        self.share_stores(around.operations, around.sessions.get(&self.name));
        // A place on record counts for more than a volume of that name that the deploy has found.
        for (pin, node) in new.found.drain(..) {
            self.data.entry(pin).or_insert(node);
        }

        if around.level >= FormatLevel::V0_26 {
            // An explicit `backup: false` frees the project from a path's host. A writable host
            // path without the option is not backed up either, but still pins the project.
            self.unpin_disposable_paths();
            // Tells the existing runs which paths have `create_host_path: false`.
            self.share_required_paths(around.operations);
        }
        // The survey says what the project needs on its hosts, and which hosts have it.
        if let Some(survey) = new.survey.take() {
            self.set_survey(survey);
        }
    }

    /// Makes the user of the first deploy the project's owner, and gives the existing runs the
    /// limits of this deploy's user. That replaces no container, but applies to all later ones.
    fn note_deployer(&mut self, services: &[Service], operations: &mut Operations) {
        if self.revision == 0 {
            let owner = services.iter().find_map(|service| service.container.owner());
            *self.owner = owner.unwrap_or_default().to_owned();
        }

        for container in operations.containers_of_project(&self.name) {
            let version = container.service.as_ref().map(|setup| setup.version);
            if let Some(same) = services.iter().find(|service| Some(service.version()) == version) {
                container.confine_like(&same.container);
            }
        }
    }

    /// Lets the project begin without its earlier volumes: hosts do not report those as missing.
    pub(super) fn stop_expecting_old_volumes(&mut self, around: &Surroundings<'_>) {
        if around.level >= FormatLevel::V0_16 {
            self.continuity.begun = around.occasion.now;
        }
    }

    /// Makes the containers that a deploy does not replace pass the health gate too, so that the
    /// deploy succeeds only if they are healthy. Skips the services that it does not include.
    fn put_unchanged_on_trial(&mut self, operations: &Operations) {
        self.trials.retain(|_, trial| trial.kind != TrialKind::Unchanged);

        let mut unchanged: Vec<CopyId> = Vec::new();
        for service in self.services.iter().filter(|service| !service.is_left_alone()) {
            let current = current_run(self, service, operations.of_project(&self.name));
            let Some(run) = current.filter(|run| !run.stopped) else { continue };
            for (index, copy) in run.wanted() {
                if !matches!(copy.state, CopyState::Exited { .. }) {
                    unchanged.push(run.id_of_copy(index));
                }
            }
        }

        for copy in unchanged {
            // A container that is on trial for another reason keeps that trial.
            self.trials.entry(copy).or_insert(Trial::visible(TrialKind::Unchanged));
        }
    }

    /// Lets the project start without its data: gives up the containers with volumes, and those
    /// that have completed, since their work was in that data.
    fn abandon_data(&mut self, around: &mut Surroundings<'_>) -> Result<(), ProjectError> {
        if around.has_active_data_job(&self.name) {
            return Err(ProjectError::Busy);
        }

        let mut released: BTreeSet<CopyId> = BTreeSet::new();
        if around.level >= FormatLevel::V0_15 {
            // Lets the completed services run again, and returns their containers.
            released.extend(self.forget_jobs(around.operations));
        }
        for run in around.operations.of_project(&self.name).filter(|run| run.uses_volumes()) {
            released.extend(run.wanted_ids());
        }

        for copy in released {
            around.operations.release_copy(copy, around.occasion);
            self.trials.remove(&copy);
        }
        self.data.clear();
        Ok(())
    }
}
