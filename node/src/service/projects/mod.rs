//! Projects and secrets, as clients deploy, see and remove them.
//!
//! `deploying` admits a deploy, and `deploy_draft` has its steps in order. Most other modules are
//! one of these steps, a command for a running project, or a view.
//!
//! A parameter `known` of the type `Project` is the project's record before the change.
//!
//! Must never: return or log the value of a secret or a variable.

mod activity;
pub(super) mod automation;
mod builds;
mod caches;
mod changes;
mod compose;
mod data_deletion;
mod data_notes;
mod data_plan;
mod deploy_checks;
mod deploy_draft;
mod deploy_limits;
mod deploying;
mod detached_folders;
mod fresh_volumes;
mod hand_back;
mod host_checks;
mod image_ownership;
mod images;
mod isolation;
mod jobs_and_hooks;
mod lifecycle;
mod listing;
mod mirror_checks;
mod moved_tags;
mod networks;
mod placement;
mod ports;
mod problems;
mod recoverability;
mod redeploying;
mod related;
mod restore_checks;
mod route_options;
mod saved_logs;
mod secrets;
mod services;
mod shared_networks;
mod store_views;
mod usage;
mod views;
mod web;

use longshore_api::service::ProjectService;
use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId};
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::operations::{PolicyResult, SessionId};
use longshore_model::projects::{
    self as model, Cause, DailyChange, HostState, Hosts, Project, ProjectChange, ProjectError, ProjectInfo,
    ProjectReply,
};
use longshore_model::sessions::SessionInfo;

pub(super) use self::automation::FollowedCommit;
use super::NodeApi;
use super::keys::router_error;
use super::operations::refused;
use super::views::list_names;

pub(super) fn invalid(error: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::Invalid, error.to_string())
}

fn conflict(message: String, hint: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::Conflict, message).hint(hint)
}

fn no_project(name: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("there is no project {name:?}")).hint("longshore ls")
}

fn list_of(names: &[String]) -> String {
    list_names(&Vec::from_iter(names.iter().map(String::as_str)))
}

/// Whether a host takes new work.
fn is_ready(hosts: &Hosts, node: NodeId) -> bool {
    hosts.state(node) == HostState::Ready
}

/// Whether a host or its engine does not respond.
fn is_away(hosts: &Hosts, node: NodeId) -> bool {
    matches!(hosts.state(node), HostState::Lost | HostState::Silent)
}

/// Stands for the policy's decision on a change that starts nothing, such as a stop. Such a change
/// also goes through while the audit log is full.
fn policy_for_stopping() -> PolicyResult {
    PolicyResult { may_lack_event: true, ..PolicyResult::default() }
}

/// What to do after a change whose outcome is unknown. A second one-off run, restart or rollback
/// would have an effect of its own, and other changes can be repeated.
fn retry_hint(name: &SessionId, change: &ProjectChange) -> String {
    match change {
        ProjectChange::Daily(change) if matches!(**change, DailyChange::Run { .. }) => {
            format!("see `longshore jobs {name}` before you try again")
        }
        // A deploy that is not from a file, such as a restart or a rollback.
        ProjectChange::Deploy(new)
            if new.provenance.as_ref().is_some_and(|from| from.cause != Cause::File) =>
        {
            format!("see `longshore history {name}` before you try again")
        }
        _ => "run the command again: that does no harm".to_owned(),
    }
}

pub(super) fn project_error(name: &SessionId, error: ProjectError) -> ApiError {
    match error {
        ProjectError::Unknown => no_project(name.as_str()),
        ProjectError::Outdated => {
            ApiError::new(ErrorCode::Busy, format!("other deploys keep changing {name}"))
        }
        ProjectError::Busy => ApiError::new(ErrorCode::Conflict, error.to_string())
            .hint(format!("longshore project inspect {name}")),
        ProjectError::Invalid(why) => invalid(why),
        ProjectError::Refused(refusal) => refused(*refusal),
    }
}

#[service]
impl ProjectService for NodeApi {
    async fn list_projects(&self) -> Result<Vec<ProjectView>, ApiError> {
        self.all_project_views().await
    }

    async fn inspect_project(&self, name: String) -> Result<ProjectView, ApiError> {
        let info = self.project_named(&name).await?;
        self.project_views(vec![info]).await.pop().ok_or_else(|| no_project(&name))
    }

    async fn last_known_project(&self, name: String) -> Result<ProjectView, ApiError> {
        Box::pin(self.last_known_view(name)).await
    }

    async fn deploy(&self, name: String, request: DeployRequest) -> Result<DeployView, ApiError> {
        Ok(self.order_deploy(name, DeployOrder::new(request)).await?.deploy)
    }

    async fn attempt_deploy(&self, name: String, request: DeployRequest) -> Result<DeployAttempt, ApiError> {
        let mut order = DeployOrder::new(request);
        order.stops_at_data_notes = true;
        self.order_deploy(name, order).await
    }

    async fn order_deploy(&self, name: String, order: DeployOrder) -> Result<DeployAttempt, ApiError> {
        let confirmed = self.confirmed().await?;
        let this = confirmed.as_ref().unwrap_or(self);
        Box::pin(this.begin_deploy(&name, order)).await
    }

    async fn remove_project(&self, name: String, removal: ProjectRemoval) -> Result<ProjectView, ApiError> {
        // Starts over with the client's current rights, unless this API has them already.
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.remove_project(name, removal).await;
        }
        let name: SessionId = name.parse().map_err(|_| no_project(&name))?;
        self.permit_in(Permission::Stop, &name).await?;
        // The reply shows the project as it was before the removal.
        let before = self.inspect_project(name.to_string()).await?;
        let info = self.project_named(name.as_str()).await?;

        // The project's record may be deleted with its containers, so first record who owns the
        // data and images that stay behind.
        Box::pin(self.keep_owner(&info.project, removal.forget_data)).await?;
        Box::pin(self.claim_images_before_removal(&info.project)).await;

        let change = ProjectChange::Remove { forgets_data: removal.forget_data };
        let reply = self.change_project(&name, change, policy_for_stopping()).await?;
        reply.map_err(|error| project_error(&name, error))?;

        // The removal may have cancelled one-off containers, so their hosts reconcile at once.
        self.tell_hosts_of_one_offs(&info);
        // Other projects may take the project's domains from here on.
        self.release_names(name.as_str()).await;
        Ok(before)
    }

    async fn project_data(&self, name: String) -> Result<ProjectData, ApiError> {
        Box::pin(self.locate_data(&name)).await
    }

    async fn delete_project_data(
        &self,
        name: String,
        deletion: DataDeletion,
    ) -> Result<ProjectData, ApiError> {
        Box::pin(self.delete_data(&name, deletion)).await
    }

    async fn hand_back(&self, name: String, request: HandBackRequest) -> Result<HandBackView, ApiError> {
        Box::pin(self.take_hand_back_step(&name, request)).await
    }

    async fn list_secrets(&self) -> Result<Vec<SecretView>, ApiError> {
        self.linearize().await?;
        self.secret_views().await
    }

    async fn set_secret(&self, name: String, new: NewSecret) -> Result<SecretView, ApiError> {
        self.store_secret(name, &new.value).await
    }

    async fn share_secret(&self, name: String, sharing: SecretSharing) -> Result<SecretView, ApiError> {
        self.store_sharing(name, sharing.projects).await
    }

    async fn remove_secret(&self, name: String) -> Result<SecretView, ApiError> {
        self.delete_secret(name).await
    }
}

impl NodeApi {
    pub(super) async fn project_named(&self, name: &str) -> Result<ProjectInfo, ApiError> {
        let session: SessionId = name.parse().map_err(|_| no_project(name))?;
        self.router.project(&session).await.map_err(router_error)?.ok_or_else(|| no_project(name))
    }

    /// The record of a project's backups and volumes, without the values that users store in it.
    async fn session_without_values(&self, name: &SessionId) -> Result<Option<SessionInfo>, ApiError> {
        let with_values = false;
        self.session(name, with_values).await
    }

    /// Proposes a change to the project's Raft group. If the group refuses the change, the result
    /// is `Ok` with the refusal in the reply. `policy`: what the access policy has decided about
    /// the request, including the client's limits.
    async fn change_project(
        &self,
        name: &SessionId,
        change: ProjectChange,
        policy: PolicyResult,
    ) -> Result<ProjectReply, ApiError> {
        let hint = retry_hint(name, &change);
        let by = self.requester(policy);
        // Counts the project against the user's limits, if the user has any.
        self.open_session(name, &by).await?;
        if let ProjectChange::Deploy(new) = &change {
            // A service that the fleet's cache answers for needs its namespace first.
            Box::pin(self.reserve_caches(name, &new.services)).await?;
        }

        self.router.change_project(name, change, by).await.map_err(|error| {
            // Names the nodes with full disks, if they may be the cause.
            let error = self.with_full_disks(router_error(error));
            if error.code == ErrorCode::OutcomeUnknown { error.hint(hint) } else { error }
        })
    }

    /// Checks that the client has these permissions for a project. Returns the API with the
    /// client's current rights, through which the change must go, and the project.
    pub(super) async fn to_change(
        &self,
        name: &str,
        needs: &[Permission],
    ) -> Result<(Self, ProjectInfo), ApiError> {
        // `None`: this API has the current rights already.
        let this = self.confirmed().await?.unwrap_or_else(|| self.clone());
        let session: SessionId = name.parse().map_err(|_| no_project(name))?;
        for need in needs {
            this.permit_in(*need, &session).await?;
        }

        this.require_format(FormatLevel::V0_18).await?;
        let info = this.project_named(name).await?;
        if needs.contains(&Permission::Run) {
            // Catch up with the control log, so that the check uses the current policy.
            this.linearize().await?;
            // A confined client, whose containers may not reach the host, is refused if an admin
            // has deployed a service with host access in this project.
            if this.deployer(&session)?.is_confined() {
                this.permit_takeover(&info.project).await?;
            }
        }
        Ok((this, info))
    }

    /// Proposes a change between deploys, such as a stop or a one-off run. `policy` is `None` if
    /// the change starts nothing. Returns the number of a new one-off run, or else the project's
    /// revision.
    async fn change_daily(
        &self,
        name: &SessionId,
        change: DailyChange,
        policy: Option<PolicyResult>,
    ) -> Result<u64, ApiError> {
        let policy = policy.unwrap_or_else(policy_for_stopping);
        self.change_project(name, ProjectChange::Daily(Box::new(change)), policy)
            .await?
            .map_err(|error| project_error(name, error))
    }
}

/// The services and jobs with these names. No names mean all.
fn chosen<'a>(project: &'a Project, names: &[String]) -> Result<Vec<&'a model::Service>, ApiError> {
    let name = &project.name;
    if project.services.is_empty() {
        return Err(conflict(format!("{name} has no services"), "deploy it with `longshore up`"));
    }
    if let Some(unknown) = names.iter().find(|service| project.service(service).is_none()) {
        let known = Vec::from_iter(project.services.iter().map(|service| service.name.as_str())).join(", ");
        return Err(ApiError::new(ErrorCode::NotFound, format!("{name} has no service {unknown:?}"))
            .hint(format!("it has {known}")));
    }
    Ok(project.services.iter().filter(|service| names.is_empty() || names.contains(&service.name)).collect())
}

/// Refuses a change while a deploy or its rollback is under way.
fn check_settled(project: &Project) -> Result<(), ApiError> {
    let Project { name, revision, phase, .. } = project;
    if phase.is_rolling() {
        return Err(conflict(
            format!("deploy {revision} of {name} is under way"),
            format!("`longshore ls {name}` shows what it waits for"),
        ));
    }
    Ok(())
}
