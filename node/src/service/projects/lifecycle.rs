//! The commands for a deployed project: stop, start, restart, roll back, and run one-off
//! containers.

use std::collections::BTreeSet;

use longshore_api::service::{ApiStream, DailyService, ProjectService};
use longshore_api::types::*;
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::audit::{EventKind, Subject};
use longshore_model::operations::PolicyResult;
use longshore_model::projects::{DailyChange, Overrides, Project, ProjectInfo, Service};

use super::data_notes::OnDataNotes;
use super::{check_settled, chosen, conflict, jobs_and_hooks};
use crate::service::NodeApi;

/// The names of the services to stop or start. Refuses while a deploy is under way.
fn settled_names(project: &Project, choice: &ServiceChoice) -> Result<BTreeSet<String>, ApiError> {
    check_settled(project)?;
    Ok(chosen(project, &choice.services)?.iter().map(|service| service.name.clone()).collect())
}

/// The settings in which a one-off container differs from its service's containers.
fn overrides_of(request: OneOffRequest) -> Result<Overrides, ApiError> {
    let OneOffRequest { service: _, command, entrypoint, env, user, working_dir, attach, input, terminal } =
        request;
    Ok(Overrides {
        command,
        entrypoint,
        env: jobs_and_hooks::variables(&env)?,
        user,
        working_dir,
        is_attached: attach,
        has_input: input,
        has_terminal: terminal,
        ..Overrides::default()
    })
}

#[service]
impl DailyService for NodeApi {
    async fn project_activity(&self, name: String) -> Result<ActivityView, ApiError> {
        Ok(self.activity_of(&self.project_named(&name).await?))
    }

    async fn project_rights(&self, name: String) -> Result<ProjectRights, ApiError> {
        let info = self.project_named(&name).await?;
        let may_run = self.is_allowed_in(Permission::Run, &info);

        let mut rights = ProjectRights::default();
        // A client without the permission `host` may not deploy over a service with host access.
        rights.may_deploy = may_run && self.may_take_over(&info.project);
        rights.may_run_jobs = rights.may_deploy && self.is_allowed_in(Permission::Exec, &info);
        rights.may_take_points = may_run;
        rights.may_read_logs = self.is_allowed_in(Permission::Logs, &info);
        rights.may_restore = self.is_allowed_in(Permission::Restore, &info);
        Ok(rights)
    }

    async fn project_usage(&self, name: String, query: UsageQuery) -> Result<ProjectUsage, ApiError> {
        self.gather_usage(&name, query.span).await
    }

    async fn saved_logs(
        &self,
        name: String,
        query: SavedLogsQuery,
    ) -> Result<ApiStream<OutputView>, ApiError> {
        self.gather_logs(name, query).await
    }

    async fn restart_project(&self, name: String, choice: ServiceChoice) -> Result<DeployView, ApiError> {
        let (this, info) = self.to_change(&name, &[Permission::Run]).await?;
        Box::pin(this.begin_restart(&info, &choice.services)).await
    }

    async fn roll_back(&self, name: String, request: RollbackRequest) -> Result<DeployView, ApiError> {
        let (this, info) = self.to_change(&name, &[Permission::Run]).await?;
        Ok(Box::pin(this.begin_rollback(&info, request.to, OnDataNotes::Proceed)).await?.deploy)
    }

    async fn attempt_rollback(
        &self,
        name: String,
        request: RollbackRequest,
    ) -> Result<DeployAttempt, ApiError> {
        let (this, info) = self.to_change(&name, &[Permission::Run]).await?;
        Box::pin(this.begin_rollback(&info, request.to, OnDataNotes::Stop)).await
    }

    async fn stop_project(&self, name: String, choice: ServiceChoice) -> Result<ProjectView, ApiError> {
        let (this, info) = self.to_change(&name, &[Permission::Stop]).await?;
        let services = settled_names(&info.project, &choice)?;
        this.change_daily(&info.project.name, DailyChange::Stop(services), None).await?;
        this.tell_hosts_of_one_offs(&info);
        this.inspect_project(name).await
    }

    async fn start_project(&self, name: String, choice: ServiceChoice) -> Result<ProjectView, ApiError> {
        let (this, ProjectInfo { project, .. }) = self.to_change(&name, &[Permission::Run]).await?;
        let services = project.with_needs(settled_names(&project, &choice)?);
        // The policy may have changed since these services were deployed.
        let policy = this.authorize_named(&project, &services).await?;
        let change = DailyChange::Start { revision: project.revision, services };
        this.change_daily(&project.name, change, Some(policy)).await?;
        this.inspect_project(name).await
    }

    async fn compare_folder(&self, name: String, query: FolderQuery) -> Result<DetachedFolderView, ApiError> {
        let (this, info) = self.to_change(&name, &[Permission::Run]).await?;
        this.compare_detached(&info.project, query).await
    }

    async fn update_folder(&self, name: String, files: FolderFiles) -> Result<ProjectView, ApiError> {
        let (this, info) = self.to_change(&name, &[Permission::Run]).await?;
        this.update_detached(&info.project, files).await?;
        this.inspect_project(name).await
    }

    async fn return_folder(&self, name: String, request: FolderReturn) -> Result<ProjectView, ApiError> {
        let (this, info) = self.to_change(&name, &[Permission::Run]).await?;
        this.return_detached(&info.project, request).await?;
        this.inspect_project(name).await
    }

    async fn run_one_off(&self, name: String, request: OneOffRequest) -> Result<OneOffView, ApiError> {
        // `to_change` checks the permissions. `this` is the API with the client's current rights.
        let (this, ProjectInfo { project, .. }) =
            self.to_change(&name, &[Permission::Run, Permission::Exec]).await?;
        let service = request.service.clone();
        // `chosen` refuses an unknown name, so it returns the one service with this name.
        let found = chosen(&project, std::slice::from_ref(&service))?[0];
        this.check_manual_run(found, &request)?;

        let overrides = overrides_of(request)?;
        let policy = this.authorize_named(&project, &[service.clone()].into()).await?;
        // The audit log has the command before it can run.
        let words = Vec::from_iter(overrides.entrypoint.iter().flatten().chain(&overrides.command).cloned());
        this.record_entry((EventKind::Exec, Subject::command(&found.container_name, &words))).await?;

        let change = DailyChange::Run { revision: project.revision, service, overrides };
        let number = this.change_daily(&project.name, change, Some(policy)).await?;

        // The run is on record, so the reply is no error even if the record cannot be read.
        let placeholder = OneOffView {
            number,
            service: found.name.clone(),
            trigger: "user".to_owned(),
            state: "waiting".to_owned(),
            ..OneOffView::default()
        };
        Ok(this.one_off_numbered(&name, number).await.unwrap_or(placeholder))
    }

    async fn cancel_one_off(&self, name: String, choice: OneOffChoice) -> Result<OneOffView, ApiError> {
        let (this, info) = self.to_change(&name, &[Permission::Stop]).await?;
        this.change_daily(&info.project.name, DailyChange::Cancel(choice.number), None).await?;
        this.tell_hosts_of_one_offs(&info);
        this.one_off_numbered(&name, choice.number).await
    }
}

impl NodeApi {
    /// Refuses a one-off run that the client's login or the job's triggers do not allow.
    fn check_manual_run(&self, service: &Service, request: &OneOffRequest) -> Result<(), ApiError> {
        let job = service.routine.job.as_ref();
        // The request overrides nothing, not even the command.
        let is_as_declared =
            *request == OneOffRequest { service: request.service.clone(), ..OneOffRequest::default() };

        // Any other run amounts to `exec`, which a login that a browser stores must not allow.
        let is_from_dashboard = self.caller.pass.is_some();
        if is_from_dashboard && !(is_as_declared && job.is_some()) {
            let message = "the dashboard's login runs only jobs, as their file declares them";
            return Err(ApiError::new(ErrorCode::Denied, message).hint("use `longshore compose run`"));
        }
        if job.is_some_and(|rules| rules.refuses_manual) {
            return Err(conflict(
                format!("the job {} has `manual: false`", request.service),
                "remove that from its `triggers`, and deploy",
            ));
        }
        Ok(())
    }

    /// Asks the present policy about the project's services with these names.
    async fn authorize_named(
        &self,
        project: &Project,
        names: &BTreeSet<String>,
    ) -> Result<PolicyResult, ApiError> {
        let services = project.services.iter().filter(|service| names.contains(&service.name));
        self.authorize_deployed(&project.name, services.cloned().collect()).await
    }

    async fn one_off_numbered(&self, name: &str, number: u64) -> Result<OneOffView, ApiError> {
        let info = self.project_named(name).await?;
        let unknown = || {
            ApiError::new(ErrorCode::NotFound, format!("{name} has no run {number}"))
                .hint(format!("longshore jobs {name}"))
        };
        Ok(self.one_off_view(info.project.daily.one_offs.get(number).ok_or_else(unknown)?, &info))
    }

    /// Notifies the hosts of the one-off containers in `before` of a change that may have cancelled
    /// some of them.
    pub(super) fn tell_hosts_of_one_offs(&self, before: &ProjectInfo) {
        for copy in before.one_offs.iter().flat_map(|run| &run.copies) {
            // This makes the host reconcile its containers. The empty list announces no new ones.
            self.work.expected.tell(&self.work.transport, self.core.me, copy.node, Vec::new());
        }
    }
}
