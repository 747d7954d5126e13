//! A project as it was at one moment: what a restore or an undo deploys. Since release 0.26.0.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

use super::command::Deployment;
use super::daily::HookProgress;
use super::listening::Listened;
use super::record::{Phase, Project};
use super::restoring::Patience;
use super::service::Service;
use super::stores::Stores;
use super::survey::NeededPath;
use super::web::is_same_place;
use crate::operations::{Kept, SessionId};

/// The services of a project, and the jobs and hooks that have worked on its data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SavedProject {
    /// Without their stores, so that they stay within the size limit of a deploy.
    pub services: Vec<Service>,
    pub stores: Stores,
    /// The absolute paths that its services need.
    pub paths: BTreeMap<String, NeededPath>,
    /// The services that had done their work, and when.
    pub completed: BTreeMap<String, LogTime>,
    /// For each service: how far its `pre_start` was.
    pub hooks: BTreeMap<String, HookProgress>,
    /// The services that must not start.
    pub stopped: BTreeSet<String>,
    pub patience: Patience,
    /// A restore takes origin, repository and owner only if the project is not deployed.
    pub origin: String,
    pub repository: Option<String>,
    pub owner: String,
    /// For each service: the ports on which it has listened.
    pub listened: BTreeMap<String, Listened>,
    /// The revision of the fleet's secrets that its last deploy has tried.
    pub secrets_revision: u64,
}

impl SavedProject {
    /// Saves a project. `runs`: its runs. `None`: the project is not deployed.
    pub fn of(project: &Project, runs: &[&Kept]) -> Option<Self> {
        let mut saved = Self {
            services: project.services_of_its_data(runs).to_vec(),
            // A take-over from Docker Compose belongs to one deploy, so it is not saved.
            stores: Stores { take_over: None, ..project.stores.0.clone() },
            paths: project.survey.paths.clone(),
            patience: project.continuity.patience,
            origin: project.origin.clone(),
            repository: project.daily.repository.clone(),
            owner: project.owner.0.clone(),
            listened: project.listened.0.clone(),
            secrets_revision: project.secrets_revision,
            ..Self::default()
        };

        for service in &mut saved.services {
            let version = service.version();
            if project.completed.contains(&version) {
                let at = project.continuity.completed_at.get(&version);
                saved.completed.insert(service.name.clone(), at.copied().unwrap_or_default());
            }
            if let Some(progress) = project.daily.hooks.get(&version) {
                saved.hooks.insert(service.name.clone(), *progress);
            }
            if project.is_stopped(service, runs.iter().copied()) {
                saved.stopped.insert(service.name.clone());
            }
            // Empties the service's list of stores (anonymous volumes and folders with data).
            // `saved.stores` has them for all services.
            Stores::default().give_to(service);
        }
        if saved.services.is_empty() { None } else { Some(saved) }
    }

    /// The services as they run.
    pub fn services_with_stores(&self) -> Vec<Service> {
        let mut services = self.services.clone();
        for service in &mut services {
            self.stores.give_to(service);
        }
        services
    }

    /// For a copy of the project `original`: expects its services to listen on the ports on which
    /// the original ones did. `left_out`: the services that the copy does not start. Call it once
    /// the copy's services have their own versions.
    pub(crate) fn expect_listeners_of(&mut self, original: &Self, left_out: &BTreeSet<String>) {
        // Excused services need not listen. A server may never do so without a service that is
        // `left_out`, or without its network: the copy joins no external network, and keeps no
        // fixed subnet.
        let mut excused = BTreeSet::new();
        for service in &original.services {
            let mut networks = service.setup().networks.iter().map(|attachment| &attachment.network);
            let lacks_a_network = networks.any(|network| network.is_external || !network.subnets.is_empty());
            let lacks_a_service = service.needs.iter().any(|(needed, _)| excused.contains(needed));
            if lacks_a_network || lacks_a_service || left_out.contains(&service.name) {
                excused.insert(&service.name);
                excused.insert(&service.network_owner(&original.services).name);
            }
        }

        self.listened.retain(|name, _| !excused.contains(name));
        // Recorded ports count for one version of a service, so they get the version of the copy.
        for (before, service) in original.services.iter().zip(&self.services) {
            if let Some(listened) = self.listened.get_mut(&service.name)
                && listened.version == before.version()
            {
                listened.version = service.version();
            }
        }
    }

    /// The service with this name.
    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.name == name)
    }

    /// Gives the saved services the HTTP routes of the `present` project, since host names and
    /// access checks are no part of the data. Nothing changes if those routes need a service or a
    /// port that was added since, or do not pass the checks of a deploy.
    pub fn keep_routes_of(&mut self, present: &Self, name: &SessionId) {
        // Each service that has a route, or answers its `forward_auth`, must be among the saved.
        if present.services_for_routes(name).any(|needed| self.service(needed).is_none()) {
            return;
        }

        let routes = Vec::from_iter(present.services.iter().flat_map(|service| &service.web.routes));
        // The changes go to a draft, in the form that the checks of a deploy take.
        let mut deployment = Deployment { services: self.services.clone(), ..Deployment::default() };
        for service in &mut deployment.services {
            let Some(today) = present.service(&service.name) else {
                // The service was removed since. It keeps the routes that no other one has taken.
                service.web.routes.retain(|old| !routes.iter().any(|route| is_same_place(route, old)));
                continue;
            };
            // Today's route may lead to a port that the saved version does not have.
            if may_listen_elsewhere(service, today) {
                return;
            }
            service.web.clone_from(&today.web);
        }

        if deployment.check(name).is_ok() {
            self.services = deployment.services;
        }
    }

    /// The names of the project's services that have routes, or answer a route's `forward_auth`.
    fn services_for_routes(&self, project: &SessionId) -> impl Iterator<Item = &String> {
        let routed = self.services.iter().filter(|service| !service.web.routes.is_empty());
        let routes = self.services.iter().flat_map(|service| &service.web.routes);
        let checks = routes.filter_map(|route| route.forward_auth.as_ref());
        let own_checks = checks.filter(|check| check.project == project.as_str());
        routed.map(|service| &service.name).chain(own_checks.map(|check| &check.service))
    }
}

/// Whether a route of today leads to a port that the saved version of its service may not have.
fn may_listen_elsewhere(saved: &Service, today: &Service) -> bool {
    let saved_ports = saved.route_ports();
    let has_new_port = !saved_ports.is_empty() && !today.route_ports().is_subset(&saved_ports);
    saved.container != today.container && has_new_port
}

impl Project {
    /// The services that fit the project's data. During a deploy these are the last good ones,
    /// until a new version can have changed the data: a user who returns to the time before a bad
    /// migration must not get it again.
    fn services_of_its_data(&self, runs: &[&Kept]) -> &[Service] {
        let previous = self.previous.as_deref().unwrap_or_default();
        if self.phase != Phase::Deploying || previous.is_empty() {
            return &self.services;
        }

        let is_new = |version: u64| previous.iter().all(|old| old.version() != version);
        let has_new_run = runs.iter().filter_map(|run| run.service()).any(|setup| is_new(setup.version));
        let has_migrated = self.daily.hooks.iter().any(|(version, hook)| is_new(*version) && hook.passed > 0);
        if has_new_run || has_migrated { &self.services } else { previous }
    }
}
