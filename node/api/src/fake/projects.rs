//! The fake fleet's projects and secrets. It has none, and keeps none.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::{ApiStream, AutomationService, DailyService, ProjectService};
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
        self.state.lock().deploys.push(request.clone());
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

    async fn project_data(&self, name: String) -> Result<ProjectData, ApiError> {
        self.lacks("project_data", "project", &name).await
    }

    async fn delete_project_data(&self, name: String, _: DataDeletion) -> Result<ProjectData, ApiError> {
        self.lacks("delete_project_data", "project", &name).await
    }

    async fn hand_back(&self, name: String, _: HandBackRequest) -> Result<HandBackView, ApiError> {
        self.lacks("hand_back", "project", &name).await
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

impl FakeFleet {
    pub(super) async fn lacks<T>(&self, call: &'static str, what: &str, name: &str) -> Result<T, ApiError> {
        self.enter(call, name).await?;
        Err(missing(what, name))
    }
}

#[async_trait]
impl DailyService for FakeFleet {
    async fn project_activity(&self, name: String) -> Result<ActivityView, ApiError> {
        self.lacks("project_activity", "project", &name).await
    }

    async fn saved_logs(&self, name: String, _: SavedLogsQuery) -> Result<ApiStream<OutputView>, ApiError> {
        self.lacks("saved_logs", "project", &name).await
    }

    async fn restart_project(&self, name: String, _: ServiceChoice) -> Result<DeployView, ApiError> {
        self.lacks("restart_project", "project", &name).await
    }

    async fn roll_back(&self, name: String, _: RollbackRequest) -> Result<DeployView, ApiError> {
        self.lacks("roll_back", "project", &name).await
    }

    async fn stop_project(&self, name: String, _: ServiceChoice) -> Result<ProjectView, ApiError> {
        self.lacks("stop_project", "project", &name).await
    }

    async fn start_project(&self, name: String, _: ServiceChoice) -> Result<ProjectView, ApiError> {
        self.lacks("start_project", "project", &name).await
    }

    async fn run_one_off(&self, name: String, _: OneOffRequest) -> Result<OneOffView, ApiError> {
        self.lacks("run_one_off", "project", &name).await
    }

    async fn cancel_one_off(&self, name: String, _: OneOffChoice) -> Result<OneOffView, ApiError> {
        self.lacks("cancel_one_off", "project", &name).await
    }
}

#[async_trait]
impl AutomationService for FakeFleet {
    async fn project_images(&self, name: String) -> Result<Vec<ImageStatusView>, ApiError> {
        self.lacks("project_images", "project", &name).await
    }

    async fn update_project(&self, name: String, _: UpdateRequest) -> Result<Vec<ImageStatusView>, ApiError> {
        self.lacks("update_project", "project", &name).await
    }

    async fn follow_source(&self, name: String, _: FollowRequest) -> Result<ActivityView, ApiError> {
        self.lacks("follow_source", "project", &name).await
    }

    async fn unfollow_source(&self, name: String) -> Result<ActivityView, ApiError> {
        self.lacks("unfollow_source", "project", &name).await
    }

    async fn sync_source(&self, name: String) -> Result<ActivityView, ApiError> {
        self.lacks("sync_source", "project", &name).await
    }

    async fn resume_project(&self, name: String) -> Result<ActivityView, ApiError> {
        self.lacks("resume_project", "project", &name).await
    }
}
