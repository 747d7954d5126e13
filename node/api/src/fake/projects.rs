//! The fake fleet's projects and secrets. It has none, and keeps none.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::ProjectService;
use crate::types::*;

fn missing(what: &str, name: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("there is no {what} {name:?}"))
}

#[async_trait]
impl ProjectService for FakeFleet {
    async fn list_projects(&self) -> Result<Vec<ProjectView>, ApiError> {
        self.enter("list_projects", "").await.map(|_| Vec::new())
    }

    async fn inspect_project(&self, name: String) -> Result<ProjectView, ApiError> {
        self.enter("inspect_project", &name).await?;
        Err(missing("project", &name))
    }

    async fn deploy(&self, project: String, request: DeployRequest) -> Result<DeployView, ApiError> {
        self.enter("deploy", &project).await?;
        let added = |it: ServiceRequest| ServiceChangeView {
            service: it.name,
            change: ServiceChange::Added,
            details: Vec::new(),
        };
        Ok(DeployView {
            project,
            revision: 0,
            changes: request.services.into_iter().map(added).collect(),
            notes: Vec::new(),
            folders: Vec::new(),
        })
    }

    async fn remove_project(&self, name: String, _: ProjectRemoval) -> Result<ProjectView, ApiError> {
        self.enter("remove_project", &name).await?;
        Err(missing("project", &name))
    }

    async fn list_secrets(&self) -> Result<Vec<SecretView>, ApiError> {
        self.enter("list_secrets", "").await.map(|_| Vec::new())
    }

    async fn set_secret(&self, name: String, new: NewSecret) -> Result<SecretView, ApiError> {
        self.enter("set_secret", &name).await?;
        Ok(SecretView {
            name,
            bytes: new.value.len() as u64 / 4 * 3,
            set_at_ms: 1_700_000_000_000,
            used_by: Vec::new(),
            projects: Vec::new(),
        })
    }

    async fn share_secret(&self, name: String, _: SecretSharing) -> Result<SecretView, ApiError> {
        self.enter("share_secret", &name).await?;
        Err(missing("secret", &name))
    }

    async fn remove_secret(&self, name: String) -> Result<SecretView, ApiError> {
        self.enter("remove_secret", &name).await?;
        Err(missing("secret", &name))
    }
}
