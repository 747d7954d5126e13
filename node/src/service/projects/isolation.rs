//! Who may reach the services of a deploy, and which older services are still open to all.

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

/// `allow` of a route lists clients. Beside `domain` an address would pass for a project, and leave
/// the name open to all.
fn refuse_addresses(allow: &[String]) -> Result<(), String> {
    let address = allow.iter().find(|it| check_subnets(std::slice::from_ref(it)).is_ok());
    address.map_or(Ok(()), |it| {
        Err(format!("{it} is not a project; to admit only some clients, write `routes: [{{domain: NAME, allow: [{it}]}}]`"))
    })
}

/// A service from before release 0.17.0 stays open until its file has `allow`.
pub(super) fn set(
    services: &mut [model::Service],
    request: &DeployRequest,
    known: Option<&Project>,
) -> Result<(), ApiError> {
    let is_of_new_project = known.iter().flat_map(|it| &it.services).all(|it| it.walls.is_of_new_project);
    for (service, asked) in services.iter_mut().zip(&request.services) {
        let allow = asked.allow.clone().unwrap_or_default();
        refuse_addresses(&allow).and_then(|()| check_patterns(&allow)).map_err(|why| {
            invalid(about_service(&service.name, format!("x-longshore: in `allow`, {why}")))
        })?;
        let was_open = known.and_then(|it| it.service(&service.name)).is_some_and(|it| !it.walls.is_closed);
        *service.walls = Walls { allow, is_closed: asked.allow.is_some() || !was_open, is_of_new_project };
    }
    Ok(())
}

fn taken(service: &model::Service, resource: Resource, name: &str, owner: &str) -> ApiError {
    let message =
        about_service(&service.name, format!("{resource}s: the {resource} {name} belongs to {owner}"));
    conflict(message, "give it another `name`, or share it with `external: true`")
}

/// Refuses names that a confined project has taken first, unless the file means to share them.
pub(super) fn check_names(
    name: &SessionId,
    services: &[model::Service],
    all: &[ProjectInfo],
) -> Result<(), ApiError> {
    let (own, others): (Vec<_>, Vec<_>) =
        all.iter().map(|info| &*info.project).partition(|it| it.name == *name);
    let confined = Vec::from_iter(
        others.into_iter().filter(|it| it.services.iter().any(|it| it.container.is_confined())),
    );
    for service in services.iter().filter(|it| !it.container.is_confined()) {
        let compose = &service.setup().compose;
        let networks = compose.network_keys.keys().map(|it| (Resource::Network, it));
        for (resource, used) in networks.chain(compose.volume_keys.keys().map(|it| (Resource::Volume, it))) {
            let claims = |project: &&Project| project_claims(project, resource, used);
            if let Some(other) = confined.iter().copied().find(claims).filter(|_| !own.iter().any(claims)) {
                return Err(taken(service, resource, used, other.name.as_str()));
            }
        }
    }
    Ok(())
}

/// For each service that is open to more than its networks: that fact, and the line to add.
pub(super) fn still_open(
    name: &SessionId,
    services: &[model::Service],
    all: &[ProjectInfo],
) -> Vec<(String, String)> {
    let others = all.iter().filter(|info| info.project.name != *name).flat_map(|info| &info.project.services);
    let older: Vec<_> = others
        .chain(services)
        .filter(|it| !it.walls.is_of_new_project && it.networks().next().is_some())
        .collect();
    let finding = |service: &model::Service| {
        let is_apart =
            |it: &&&model::Service| !it.networks().any(|own| service.networks().any(|it| it == own));
        older.iter().find(is_apart)?;
        let aliases = service.setup().networks.iter().flat_map(|it| &it.aliases);
        let names: Vec<String> = aliases.map(|alias| format!("{alias}.{name}")).collect();
        let names_it = |it: &&&model::Service| {
            words(it).any(|word| names.iter().any(|it| it == word.trim_end_matches(".internal")))
        };
        let mut users: Vec<&str> =
            older.iter().filter(is_apart).filter(names_it).map(|it| &*it.setup().project).collect();
        users.dedup();
        let service = &service.name;
        Some((
            format!("{name}/{service} is open to all projects from before release 0.17"),
            format!(
                "give {service} `x-longshore: {{allow: [{}]}}` with the projects that use {service}.{name}.internal",
                users.join(", ")
            ),
        ))
    };
    services.iter().filter(|it| !it.walls.is_closed).filter_map(finding).collect()
}

impl NodeApi {
    /// [`check_names`] for volumes that another user has made outside a project, and could go on
    /// reading.
    pub(super) async fn check_new_volumes(
        &self,
        services: &[model::Service],
        request: &DeployRequest,
        known: Option<&Project>,
    ) -> Result<(), ApiError> {
        let unconfined = services.iter().filter(|it| !it.container.is_confined());
        let mut new = Vec::from_iter(
            unconfined.flat_map(|it| it.setup().compose.volume_keys.keys().map(move |name| (it, name))),
        );
        new.retain(|(_, name)| known.is_none_or(|it| !project_claims(it, Resource::Volume, name)));
        if new.is_empty() || !self.core.group.with_state(|state| state.access.is_in_use()) {
            return Ok(());
        }
        let (volumes, me) = (self.list_volumes(EngineQuery::default()).await?.volumes, self.owner_label());
        for (service, name) in new {
            for Owner { session, user } in self.labelled_owners(&volumes, name).await.into_iter().flatten() {
                // Compose may have made it through the gateway.
                let is_meant =
                    session == service.setup().project || request.take_over && session.starts_with('~');
                if !is_meant && user.is_some_and(|user| !user.is_empty() && user != me) {
                    return Err(taken(service, Resource::Volume, name, &session));
                }
            }
        }
        Ok(())
    }

    /// [`still_open`] for all projects. Empty if a group does not answer, which is a finding
    /// itself.
    pub(in crate::service) async fn open_services(&self) -> Vec<(String, String)> {
        if !self.work.projects.hosting().has_open_services() {
            return Vec::new();
        }
        let Ok(Ok(all)) = Runtime::timeout(LISTING_TIMEOUT, self.router.projects()).await else {
            return Vec::new();
        };
        all.iter().flat_map(|info| still_open(&info.project.name, &info.project.services, &all)).collect()
    }
}
