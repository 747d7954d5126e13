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
use crate::ingress::Route;
use crate::operations::{Kept, SessionId};

/// The services of a project, and the work that its data has seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SavedProject {
    /// Without their stores, so they are as large as in a deploy.
    pub services: Vec<Service>,
    pub stores: Stores,
    /// The absolute paths that its services need.
    pub paths: BTreeMap<String, NeededPath>,
    /// The services that had done their work, and when.
    pub completed: BTreeMap<String, LogTime>,
    /// By service.
    pub hooks: BTreeMap<String, HookProgress>,
    /// The services that must not start.
    pub stopped: BTreeSet<String>,
    pub patience: Patience,
    /// These three count only if the project is not deployed.
    pub origin: String,
    pub repository: Option<String>,
    pub owner: String,
    /// See [`Project::listened`].
    pub listened: BTreeMap<String, Listened>,
    /// See [`Project::secrets_revision`].
    pub secrets_revision: u64,
}

impl SavedProject {
    /// `runs`: those of the project. `None`: it is not deployed.
    pub fn of(project: &Project, runs: &[&Kept]) -> Option<Self> {
        let mut saved = Self {
            services: project.services_of_its_data(runs).to_vec(),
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
            Stores::default().give_to(service);
        }
        (!saved.services.is_empty()).then_some(saved)
    }

    /// The services as they run.
    pub fn services_with_stores(&self) -> Vec<Service> {
        let mut services = self.services.clone();
        services.iter_mut().for_each(|service| self.stores.give_to(service));
        services
    }

    /// For the copy of a project, once its services have their own versions: they must listen where
    /// those of `original` did. A server may never come to listen without a service that is
    /// `left_out`, or without a network that the copy does not join, so it is excused.
    pub(crate) fn expect_listeners_of(&mut self, original: &Self, left_out: &BTreeSet<String>) {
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

    /// Takes today's host names and guards, which are no part of the data. Nothing changes if they
    /// need a service or a port that was added since, or do not fit these services.
    pub fn keep_routes_of(&mut self, present: &Self, name: &SessionId) {
        let routes = Vec::from_iter(present.services.iter().flat_map(|service| &service.web.routes));
        let gates = routes.iter().filter_map(|route| route.forward_auth.as_ref());
        let own_gates = gates.filter(|gate| gate.project == name.as_str()).map(|gate| &gate.service);
        let routed = present.services.iter().filter(|it| !it.web.routes.is_empty()).map(|it| &it.name);
        if routed.chain(own_gates).any(|needed| self.service(needed).is_none()) {
            return;
        }

        let mut deployment = Deployment { services: self.services.clone(), ..Deployment::default() };
        for service in &mut deployment.services {
            let Some(today) = present.service(&service.name) else {
                service.web.routes.retain(|old| !routes.iter().any(|route| is_same_place(route, old)));
                continue;
            };
            if may_listen_elsewhere(service, today) {
                return;
            }
            service.web.clone_from(&today.web);
        }
        if deployment.check(name).is_ok() {
            self.services = deployment.services;
        }
    }
}

fn is_same_place(a: &Route, b: &Route) -> bool {
    a.domain == b.domain && a.path == b.path
}

/// Whether a route of today leads to a port that the older version of its service may not have.
fn may_listen_elsewhere(then: &Service, today: &Service) -> bool {
    let ports = |service: &Service| {
        let served = service.web.routes.iter().filter(|route| route.redirect.is_none());
        BTreeSet::from_iter(served.map(|route| route.port))
    };
    let old_ports = ports(then);
    then.container != today.container && !old_ports.is_empty() && !ports(today).is_subset(&old_ports)
}

impl Project {
    /// During a deploy these are the last good services, until a new version can have changed the
    /// data. A user who returns to the time before a bad migration must not get it again.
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
