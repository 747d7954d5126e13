//! The checks that deploys, rollbacks and restores share: the policy, ports and container names.

use std::collections::BTreeSet;

use longshore_api::types::{ApiError, ErrorCode};
use longshore_model::messages::api::about_service;
use longshore_model::operations::{OperationKind, PolicyResult, RunSpec, SessionId, Upkeep};
use longshore_model::projects::{self as model, ProjectInfo};

use super::builds::is_built_name;
use super::conflict;
use crate::service::NodeApi;

/// What the policy says about services that it allows.
#[derive(Default)]
pub(in crate::service) struct Authorization {
    pub(super) policy: PolicyResult,
    /// The services whose images need a digest.
    pub(super) must_pin: BTreeSet<String>,
}

/// Refuses a published port or a container name that two services want, in this project or in two.
pub(super) fn check_unique(
    name: &SessionId,
    services: &[model::Service],
    all: &[ProjectInfo],
) -> Result<(), ApiError> {
    let other_projects = all.iter().map(|info| &*info.project).filter(|project| project.name != *name);
    for project in other_projects {
        for other in &project.services {
            check_against(name, services, &project.name, other)?;
        }
    }
    services.iter().try_for_each(|other| check_against(name, services, name, other))
}

/// Refuses the first of `services` that wants a port or the container name of `other`.
fn check_against(
    name: &SessionId,
    services: &[model::Service],
    other_project: &SessionId,
    other: &model::Service,
) -> Result<(), ApiError> {
    let owner = format!("service {} of the project {other_project}", other.name);
    let is_taken = |port: &&model::Published| other.published.iter().any(|theirs| theirs.collides_with(port));

    // `other` may itself be one of `services`.
    for service in services.iter().filter(|service| !std::ptr::eq(*service, other)) {
        if let Some(taken) = service.published.iter().find(is_taken) {
            let message =
                about_service(&service.name, format!("port {} is published by {owner}", taken.port));
            let hint = format!(
                "every host serves a published port, so choose another one; or, for HTTP, replace `ports` of {} \
                 by `x-longshore: {{domain: {name}.example.com, port: {}}}`, since domains share the ports 80 and 443",
                service.name, taken.target
            );
            return Err(conflict(message, hint));
        }
        if service.container_name == other.container_name {
            let message = about_service(
                &service.name,
                format!("{owner} has the container name {}", other.container_name),
            );
            return Err(conflict(message, "give it another `container_name`"));
        }
    }
    Ok(())
}

/// Refuses a service that is named in `must_pin`, and whose image has no digest.
pub(super) fn check_pinned(services: &[model::Service], must_pin: &BTreeSet<String>) -> Result<(), ApiError> {
    let lacks_digest = |service: &&model::Service| {
        must_pin.contains(&service.name) && service.container.image.digest().is_none()
    };
    let Some(service) = services.iter().find(lacks_digest) else { return Ok(()) };

    // Callers also pass `pre_start` hooks, each as a service with a one-off container. No deploy
    // looks up the digest of a hook's image, so the user must write it.
    let why = if service.container.is_one_off() {
        "so write it in `pre_start`"
    } else {
        "and its registry does not tell it"
    };
    let message = format!("the policy wants the digest of {}, {why}", service.container.image);
    Err(ApiError::new(ErrorCode::Denied, message))
}

impl NodeApi {
    /// Asks the policy about the builds and the container of each service, and fails at the first
    /// refusal. Returns the last decision, and the services whose images need a digest.
    pub(in crate::service) async fn authorize_services(
        &self,
        name: &SessionId,
        services: &[model::Service],
    ) -> Result<Authorization, ApiError> {
        let may_build = self.core.policy().is_ok_and(|policy| policy.sessions().may_build(name.as_str()));
        // The image of a cache never runs, so the policy need not allow it. But the client's limits
        // come with the decision on an image, so a project that has only caches still asks.
        let has_only_caches = services.iter().all(|service| service.cache.is_some());

        let mut authorization = Authorization::default();
        for service in services {
            if service.cache.is_some() && !has_only_caches {
                continue;
            }
            for mut build in service.setup().builds().cloned().collect::<Vec<_>>() {
                if may_build {
                    // A project that may build needs no rule for the names of its own images.
                    build.tags.retain(|tag| !is_built_name(tag, name, services));
                }
                self.authorize(&OperationKind::Build(Box::new(build)), name).await?;
            }

            let run =
                RunSpec { container: service.container.clone(), name: None, copies: 1, upkeep: Upkeep::Keep };
            authorization.policy = self.authorize(&OperationKind::Run(Box::new(run)), name).await?;
            // `pins` lists the images of this one request that need a digest. The result covers all
            // services, so it leaves `pins` empty and names those services in `must_pin`.
            let wants_digest = !std::mem::take(&mut authorization.policy.pins).is_empty();
            let is_pulled = service.setup().build.is_none() && !has_only_caches;
            if wants_digest && is_pulled {
                authorization.must_pin.insert(service.name.clone());
            }
        }
        Ok(authorization)
    }
}
