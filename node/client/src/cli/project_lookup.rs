//! Asks the fleet for a project.

use longshore_api::client::{Client, ClientError};
use longshore_api::types::{ErrorCode, ProjectState, ProjectView};

pub(super) fn is_not_found(error: &ClientError) -> bool {
    matches!(error, ClientError::Api { error, .. } if error.code == ErrorCode::NotFound)
}

/// Turns "not found" into `None`. A node that is older than an endpoint gives that answer too.
pub(super) fn if_found<T>(reply: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match reply {
        Err(error) if is_not_found(&error) => Ok(None),
        reply => reply.map(Some),
    }
}

/// The project as the fleet has it, or `None` if the fleet has no project of this name.
pub(super) async fn find(client: &Client, name: &str) -> Result<Option<ProjectView>, ClientError> {
    if_found(client.inspect_project(name).await)
}

/// The project, for commands that only need its containers. Works without a majority.
pub(super) async fn last_known(client: &Client, name: &str) -> Result<ProjectView, ClientError> {
    match client.last_known_project(name).await {
        // Nodes before release 0.27.0 lack that endpoint.
        Err(ClientError::Api { error, .. }) if error.code != ErrorCode::NoQuorum => {
            client.inspect_project(name).await
        }
        answer => answer,
    }
}

/// Jobs count as services.
pub(super) fn has_service(project: &ProjectView, name: &str) -> bool {
    project.services.iter().chain(&project.jobs).any(|service| service.name == name)
}

/// Whether a deploy or its rollback is under way.
pub(super) fn is_rolling(project: &ProjectView) -> bool {
    matches!(project.state, ProjectState::Deploying | ProjectState::RollingBack)
}
