//! Keeps projects apart: which ones may reach a service, and who owns a network or a volume.
//!
//! Before release 0.17.0 every project reached every service. Those services stay *open* to the
//! projects of that time until their file has `allow`.

use longshore_api::service::EngineService;
use longshore_api::types::{ApiError, DeployRequest, EngineQuery};
use longshore_core::Runtime;
use longshore_model::access::check_patterns;
use longshore_model::container::{Owner, Resource};
use longshore_model::ingress::check_subnets;
use longshore_model::messages::api::about_service;
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, Project, ProjectInfo, Walls};

use super::changes::words;
use super::{conflict, invalid};
use crate::fleet::ring::claims::project_claims;
use crate::service::{LISTING_TIMEOUT, NodeApi};

/// A service that more projects can reach than its networks and `allow` admit.
pub(in crate::service) struct OpenService {
    pub(in crate::service) what: String,
    /// The line to add to its file.
    pub(in crate::service) remedy: String,
}

/// Refuses an IP address in a service's `allow`, which lists projects. The user has probably meant
/// the `allow` of a route, and the domain would stay open to all clients.
fn refuse_addresses(allow: &[String]) -> Result<(), String> {
    match allow.iter().find(|entry| check_subnets(std::slice::from_ref(entry)).is_ok()) {
        Some(address) => Err(format!(
            "{address} is not a project; to admit only some clients, write `routes: [{{domain: NAME, allow: [{address}]}}]`"
        )),
        None => Ok(()),
    }
}

/// Gives each service the projects that may reach it. `services` must be in the order of the
/// request.
pub(super) fn set_allowed_projects(
    services: &mut [model::Service],
    request: &DeployRequest,
    known: Option<&Project>,
) -> Result<(), ApiError> {
    // A project counts as new unless it still has a service from before release 0.17.0, when every
    // project reached every service.
    let is_of_new_project =
        known.iter().flat_map(|project| &project.services).all(|old| old.walls.is_of_new_project);
    for (service, asked) in services.iter_mut().zip(&request.services) {
        let allow = asked.allow.clone().unwrap_or_default();
        refuse_addresses(&allow).and_then(|()| check_patterns(&allow)).map_err(|why| {
            invalid(about_service(&service.name, format!("x-longshore: in `allow`, {why}")))
        })?;

        // Other projects may rely on an open service, so only `allow` closes it.
        let before = known.and_then(|project| project.service(&service.name));
        let was_open = before.is_some_and(|old| !old.walls.is_closed);
        *service.walls = Walls { allow, is_closed: asked.allow.is_some() || !was_open, is_of_new_project };
    }
    Ok(())
}

fn name_is_taken(service: &model::Service, resource: Resource, name: &str, owner: &str) -> ApiError {
    let message =
        about_service(&service.name, format!("{resource}s: the {resource} {name} belongs to {owner}"));
    conflict(message, "give it another `name`, or share it with `external: true`")
}

/// Refuses a network or volume whose name a confined project has taken first, unless the file
/// declares it as external. The user of that project, who lacks the permission `host`, could
/// otherwise reach this project through it.
pub(super) fn refuse_taken_names(
    name: &SessionId,
    services: &[model::Service],
    all: &[ProjectInfo],
) -> Result<(), ApiError> {
    let projects = all.iter().map(|info| &*info.project);
    let (own, mut confined): (Vec<_>, Vec<_>) = projects.partition(|project| project.name == *name);
    confined.retain(|project| project.services.iter().any(|service| service.container.is_confined()));

    // `confine_services` checks the names of confined services.
    for service in services.iter().filter(|service| !service.container.is_confined()) {
        let compose = &service.setup().compose;
        let networks = compose.network_keys.keys().map(|network| (Resource::Network, network));
        let volumes = compose.volume_keys.keys().map(|volume| (Resource::Volume, volume));
        for (resource, used) in networks.chain(volumes) {
            // A name that this project has already stays allowed.
            let claims = |project: &&Project| project_claims(project, resource, used);
            if let Some(other) = confined.iter().copied().find(claims)
                && !own.iter().any(claims)
            {
                return Err(name_is_taken(service, resource, used, other.name.as_str()));
            }
        }
    }
    Ok(())
}

/// The open services of a project that a service outside their networks can still reach. A service
/// is *open* if it dates from before release 0.17.0, and has not had `allow` since.
pub(super) fn still_open(
    name: &SessionId,
    services: &[model::Service],
    all: &[ProjectInfo],
) -> Vec<OpenService> {
    let others = all.iter().filter(|info| info.project.name != *name).flat_map(|info| &info.project.services);
    // Only services of projects from before release 0.17.0 reach an open service.
    let older: Vec<&model::Service> = others
        .chain(services)
        .filter(|service| !service.walls.is_of_new_project && service.networks().next().is_some())
        .collect();

    let mut open = Vec::new();
    for service in services.iter().filter(|service| !service.walls.is_closed) {
        let mut outsiders = older.clone();
        outsiders.retain(|other| !other.networks().any(|theirs| service.networks().any(|own| own == theirs)));
        if outsiders.is_empty() {
            continue;
        }

        let users = projects_that_name(name, service, &outsiders).join(", ");
        let service = &service.name;
        open.push(OpenService {
            what: format!("{name}/{service} is open to all projects from before release 0.17"),
            remedy: format!(
                "give {service} `x-longshore: {{allow: [{users}]}}` with the projects that use {service}.{name}.internal"
            ),
        });
    }
    open
}

/// The projects of those `clients` that have a host name of `service` in a variable or command.
fn projects_that_name(
    project: &SessionId,
    service: &model::Service,
    clients: &[&model::Service],
) -> Vec<String> {
    let aliases = service.setup().networks.iter().flat_map(|attachment| &attachment.aliases);
    let host_names: Vec<String> = aliases.map(|alias| format!("{alias}.{project}")).collect();
    let is_host_name = |word: &str| host_names.iter().any(|name| name == word.trim_end_matches(".internal"));

    let users = clients.iter().filter(|client| words(client).any(is_host_name));
    let mut projects: Vec<String> = users.map(|client| client.setup().project.clone()).collect();
    projects.dedup();
    projects
}

impl NodeApi {
    /// Refuses a volume that is new to the project, and that another user has created outside any
    /// project. That user could go on reading it.
    pub(super) async fn refuse_foreign_volumes(
        &self,
        services: &[model::Service],
        request: &DeployRequest,
        known: Option<&Project>,
    ) -> Result<(), ApiError> {
        // A service is *confined* if its user lacks the permission `host`. `confine_services`
        // checks the names of those.
        let mut new_volumes = Vec::new();
        for service in services.iter().filter(|service| !service.container.is_confined()) {
            for name in service.setup().compose.volume_keys.keys() {
                if known.is_none_or(|project| !project_claims(project, Resource::Volume, name)) {
                    new_volumes.push((service, name));
                }
            }
        }
        // A fleet that does not use access control has no other users.
        if new_volumes.is_empty() || !self.core.group.with_state(|state| state.access.is_in_use()) {
            return Ok(());
        }

        let existing = self.list_volumes(EngineQuery::default()).await?.volumes;
        let me = self.owner_label();
        for (service, name) in new_volumes {
            for Owner { session, user } in self.labelled_owners(&existing, name).await.into_iter().flatten() {
                // Compose may have made it through the gateway, in a user's own session, `~NAME`.
                let may_be_of_compose = request.take_over && session.starts_with('~');
                let is_for_this_project = session == service.setup().project || may_be_of_compose;
                let is_of_other_user = user.is_some_and(|user| !user.is_empty() && user != me);
                if is_of_other_user && !is_for_this_project {
                    return Err(name_is_taken(service, Resource::Volume, name, &session));
                }
            }
        }
        Ok(())
    }

    /// [`still_open`] for all projects. Empty if a group does not answer: `doctor` reports that
    /// itself.
    pub(in crate::service) async fn open_services(&self) -> Vec<OpenService> {
        if !self.work.projects.hosting().has_open_services() {
            return Vec::new();
        }
        let Ok(Ok(all)) = Runtime::timeout(LISTING_TIMEOUT, self.router.projects()).await else {
            return Vec::new();
        };
        all.iter().flat_map(|info| still_open(&info.project.name, &info.project.services, &all)).collect()
    }
}
