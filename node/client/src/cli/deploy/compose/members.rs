//! The containers of a project's services, and how they have ended.

use std::collections::BTreeSet;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use longshore_model::messages::{container_state, deploy_failure};

/// A container of a service, as its engine shows it.
pub(super) struct Member {
    pub(super) service: String,
    /// From 1.
    pub(super) number: u32,
    pub(super) restarts: u32,
    pub(super) container: ContainerView,
}

impl Member {
    pub(super) fn is_up(&self) -> bool {
        use ContainerStateView::{Paused, Restarting, Running};
        matches!(self.container.state, Running | Paused | Restarting)
    }
}

pub(super) async fn members(
    client: &Client,
    view: &ProjectView,
    services: &[String],
) -> Result<Vec<Member>, ClientError> {
    let meant = Vec::from_iter(view.services.iter().filter(|service| services.contains(&service.name)));
    let mut nodes = BTreeSet::new();
    for service in &meant {
        nodes.extend(service.containers.iter().map(|it| it.node.as_str()).filter(|node| !node.is_empty()));
    }
    if nodes.is_empty() {
        return Ok(Vec::new());
    }
    let only_node = nodes.first().copied().filter(|_| nodes.len() == 1);
    let mut listed = client.list_containers(only_node).await?.containers;

    let mut members = Vec::new();
    for service in meant {
        for (number, expected) in (1..).zip(&service.containers) {
            // During an update, the new container has a suffix.
            let is_it = |found: &mut ContainerView| {
                found.node == expected.node && found.name.trim_end_matches(".next") == expected.name
            };
            let restarts = expected.restarts.unwrap_or(0);
            let member = |container| Member { service: service.name.clone(), number, restarts, container };
            members.extend(listed.extract_if(.., is_it).map(member));
        }
    }
    Ok(members)
}

pub(super) fn is_rolling(view: &ProjectView) -> bool {
    matches!(view.state, ProjectState::Deploying | ProjectState::RollingBack)
}

/// The code with which a container has exited by itself, unless it runs again.
pub(super) fn exit_code(container: &ServiceContainerView) -> Option<i64> {
    match container.state.as_str() {
        "completed" => Some(0),
        "restarting" => container.exit_code,
        state => container_state::exit_code(state),
    }
}

/// The same for a service in its last deploy. A rollback removes the container that has failed, and
/// only the deploy's reason still has the code.
pub(super) fn exit_of_service(view: &ProjectView, name: &str) -> Option<i64> {
    let failure = view.failure.as_ref().filter(|failure| failure.service == name);
    let of_failure = failure.and_then(|failure| deploy_failure::exit_code(&failure.why));
    let service = view.services.iter().find(|service| service.name == name);
    let containers = service.into_iter().flat_map(|service| &service.containers);
    of_failure.or(containers.filter(|container| container.current).find_map(exit_code))
}

/// Whether Compose would call a failed deploy a success: it only starts containers, and does not
/// look at what becomes of them.
pub(super) fn has_started_all(view: &ProjectView, services: &[String]) -> bool {
    let has_started = |service: &ServiceView| {
        let started =
            service.containers.iter().filter(|it| it.current && !container_state::is_down(&it.state));
        service.ready >= service.wanted || started.count() >= service.wanted as usize
    };
    let mut meant = view.services.iter().filter(|service| services.contains(&service.name));
    view.state == ProjectState::Incomplete && meant.all(has_started)
}
