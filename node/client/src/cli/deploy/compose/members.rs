//! The containers of a project's services, and how they have ended.

use std::collections::BTreeSet;
use std::sync::Arc;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use longshore_model::messages::{container_state, deploy_failure};

/// A container of a project's service.
pub(super) struct Member {
    pub(super) service: Arc<ServiceView>,
    /// Its place among the containers of the service, from 1.
    pub(super) number: u32,
    pub(super) restarts: u32,
    /// As its engine shows it.
    pub(super) container: ContainerView,
}

impl Member {
    pub(super) fn is_up(&self) -> bool {
        use ContainerStateView::{Paused, Restarting, Running};
        matches!(self.container.state, Running | Paused | Restarting)
    }
}

/// The containers of these services of a project, each as its host's Docker lists it. Leaves out
/// those that no host lists.
pub(super) async fn members(
    client: &Client,
    view: &ProjectView,
    services: &[String],
) -> Result<Vec<Member>, ClientError> {
    let meant = Vec::from_iter(view.services.iter().filter(|service| services.contains(&service.name)));
    let containers = meant.iter().flat_map(|service| &service.containers);
    let mut nodes = BTreeSet::from_iter(containers.map(|container| container.node.as_str()));

    // A container that waits for a host has an empty node.
    nodes.remove("");
    if nodes.is_empty() {
        return Ok(Vec::new());
    }
    // `None` asks all nodes.
    let only_node = if nodes.len() == 1 { nodes.pop_first() } else { None };
    let mut listed = client.list_containers(only_node).await?.containers;

    let mut members = Vec::new();
    for service in meant {
        let shared = Arc::new(service.clone());
        for (number, expected) in (1..).zip(&service.containers) {
            // During an update, the new container has a suffix.
            let is_expected = |found: &mut ContainerView| {
                found.node == expected.node && found.name.trim_end_matches(".next") == expected.name
            };
            let restarts = expected.restarts.unwrap_or(0);
            for container in listed.extract_if(.., is_expected) {
                members.push(Member { service: Arc::clone(&shared), number, restarts, container });
            }
        }
    }
    Ok(members)
}

/// The code with which a container has exited by itself, unless it runs again.
pub(super) fn exit_code(container: &ServiceContainerView) -> Option<i64> {
    match container.state.as_str() {
        "completed" => Some(0),
        "restarting" => container.exit_code,
        state => container_state::exit_code(state),
    }
}

/// The code with which a service has exited in its last deploy.
pub(super) fn exit_of_service(view: &ProjectView, name: &str) -> Option<i64> {
    // A rollback removes the container that has failed, and only the deploy's reason still has the
    // code.
    if let Some(failure) = &view.failure
        && failure.service == name
        && let Some(code) = deploy_failure::exit_code(&failure.why)
    {
        return Some(code);
    }

    let service = view.services.iter().find(|service| service.name == name)?;
    service.containers.iter().filter(|container| container.current).find_map(exit_code)
}

/// Whether the last deploy has failed, but only after it had started all containers of these
/// `services`. Compose calls that a success, since it does not look at what becomes of them. False
/// for a deploy that has succeeded.
pub(super) fn failed_after_starting_all(view: &ProjectView, services: &[String]) -> bool {
    let has_started = |service: &ServiceView| {
        let started = service
            .containers
            .iter()
            .filter(|container| container.current && !container_state::is_down(&container.state));
        service.ready >= service.wanted || started.count() >= service.wanted as usize
    };
    let mut meant = view.services.iter().filter(|service| services.contains(&service.name));
    view.state == ProjectState::Incomplete && meant.all(has_started)
}
