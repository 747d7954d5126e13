//! Asks the fleet for a project.

use longshore_api::client::{Client, ClientError};
use longshore_api::types::{ErrorCode, ProjectView};

/// The project as the fleet has it.
pub(super) async fn find(client: &Client, name: &str) -> Result<Option<ProjectView>, ClientError> {
    match client.inspect_project(name).await {
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => Ok(None),
        found => found.map(Some),
    }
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

pub(super) fn has_service(project: &ProjectView, name: &str) -> bool {
    project.services.iter().chain(&project.jobs).any(|service| service.name == name)
}
