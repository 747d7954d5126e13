//! Projects and secrets.

pub(super) mod types;

use super::prelude::*;

endpoints! {
    /// Projects, and the secrets that their services use.
    trait ProjectService, tag "projects" {
        /// Lists the projects.
        GET "/v1/projects", READ;
        fn list_projects() -> Vec<ProjectView>;

        /// Returns a project with its containers, and what they wait for.
        GET "/v1/projects/{project}", READ;
        fn inspect_project(project: Path) -> Json<ProjectView>;

        /// Returns a project, also if its group has no quorum.
        ///
        /// It is then marked as `stale`, and has what this node last knew.
        GET "/v1/projects/{project}/last-known", READ;
        fn last_known_project(project: Path) -> Json<ProjectView>;

        /// Begins a deploy, which replaces any that is under way.
        ///
        /// The reply comes when the deploy is on record. It goes on without the client.
        PUT "/v1/projects/{project}", RUN;
        fn deploy(project: Path, request: Json<DeployRequest>) -> Json<DeployView>;

        /// Begins a deploy, unless it would leave data behind or return to older data.
        POST "/v1/projects/{project}/attempt", RUN;
        fn attempt_deploy(project: Path, request: Json<DeployRequest>) -> Json<DeployAttempt>;

        /// Begins a deploy with all options.
        POST "/v1/projects/{project}/deploys", RUN;
        fn order_deploy(project: Path, order: Json<DeployOrder>) -> Json<DeployAttempt>;

        /// Begins to remove the containers of a project, and returns it as it was. Its data stays.
        DELETE "/v1/projects/{project}", STOP;
        fn remove_project(project: Path, removal: Query<ProjectRemoval>) -> Json<ProjectView>,
            own_client(call_remove_project);

        /// Tells where the volumes and folders of a project are, also after its removal.
        GET "/v1/projects/{project}/data", READ;
        fn project_data(project: Path) -> Json<ProjectData>;

        /// Deletes the data of a removed project, and its record. Its recovery points stay. It also
        /// needs `stop`.
        POST "/v1/projects/{project}/data/delete", RESTORE;
        fn delete_project_data(project: Path, deletion: Json<DataDeletion>) -> Json<ProjectData>;

        /// Takes a step that returns a project's data to Docker Compose on this node's host. It also
        /// needs `stop` and `host`.
        POST "/v1/projects/{project}/hand-back", RESTORE;
        fn hand_back(project: Path, request: Json<HandBackRequest>) -> Json<HandBackView>;

        /// Lists the secrets, without their values.
        GET "/v1/secrets", READ;
        fn list_secrets() -> Vec<SecretView>;

        /// Sets a secret. A new value begins a rolling update of the services that follow it.
        PUT "/v1/secrets/{secret}", ADMIN;
        fn set_secret(secret: Path, new: Json<NewSecret>) -> Json<SecretView>;

        /// Says which projects may use a secret.
        PUT "/v1/secrets/{secret}/projects", ADMIN;
        fn share_secret(secret: Path, sharing: Json<SecretSharing>) -> Json<SecretView>;

        /// Removes a secret that no service uses.
        DELETE "/v1/secrets/{secret}", ADMIN;
        fn remove_secret(secret: Path) -> Json<SecretView>;
    }

    /// What users do with a project between its deploys.
    trait DailyService, tag "projects" {
        /// Returns the deploys of a project, its jobs with their results, and its automatic deploys.
        GET "/v1/projects/{project}/activity", READ;
        fn project_activity(project: Path) -> Json<ActivityView>;

        /// Returns what the client may do with a project.
        GET "/v1/projects/{project}/rights", READ;
        fn project_rights(project: Path) -> Json<ProjectRights>;

        /// Returns the processor time, memory and requests of a project in the last hour or day.
        GET "/v1/projects/{project}/usage", READ;
        fn project_usage(project: Path, query: Query<UsageQuery>) -> Json<ProjectUsage>;

        /// Returns the last output of a project's containers by time, also of those that are gone.
        GET "/v1/projects/{project}/logs", LOGS;
        fn saved_logs(project: Path, query: Query<SavedLogsQuery>) -> Watch<OutputView>;

        /// Begins a deploy that replaces containers by equal ones.
        POST "/v1/projects/{project}/restart", RUN;
        fn restart_project(project: Path, choice: Json<ServiceChoice>) -> Json<DeployView>;

        /// Begins a deploy of the services of an earlier one. Data stays.
        POST "/v1/projects/{project}/rollback", RUN;
        fn roll_back(project: Path, request: Json<RollbackRequest>) -> Json<DeployView>;

        /// Begins a rollback, unless it would leave data behind or return to older data.
        POST "/v1/projects/{project}/rollback/attempt", RUN;
        fn attempt_rollback(project: Path, request: Json<RollbackRequest>) -> Json<DeployAttempt>;

        /// Begins to stop services, each after those that depend on it.
        POST "/v1/projects/{project}/stop", STOP;
        fn stop_project(project: Path, choice: Json<ServiceChoice>) -> Json<ProjectView>;

        /// Begins to start services, and those that they depend on.
        POST "/v1/projects/{project}/start", RUN;
        fn start_project(project: Path, choice: Json<ServiceChoice>) -> Json<ProjectView>;

        /// Runs a job now, or a command in a new container of a service. It also needs `exec`.
        POST "/v1/projects/{project}/run", RUN;
        fn run_one_off(project: Path, request: Json<OneOffRequest>) -> Json<OneOffView>;

        /// Tells which changes a project lacks of a folder that it used in place before a move,
        /// a restore or a failover.
        POST "/v1/projects/{project}/folder/compare", RUN;
        fn compare_folder(project: Path, query: Json<FolderQuery>) -> Json<DetachedFolderView>;

        /// Writes changed files into the project's copy of such a folder.
        ///
        /// Nothing is written if a container has changed one of them too.
        POST "/v1/projects/{project}/folder/update", RUN;
        fn update_folder(project: Path, files: Json<FolderFiles>) -> Json<ProjectView>;

        /// Lets a stopped project use such a folder in place again. It also needs `host`.
        POST "/v1/projects/{project}/folder/return", RUN;
        fn return_folder(project: Path, request: Json<FolderReturn>) -> Json<ProjectView>;

        /// Ends a one-off container.
        POST "/v1/projects/{project}/cancel", STOP;
        fn cancel_one_off(project: Path, choice: Json<OneOffChoice>) -> Json<OneOffView>;
    }

    /// Deploys that the fleet begins: of newer images, and of the commits of a repository.
    trait AutomationService, tag "projects" {
        /// Asks the registries for the digests of a project's tags. Pulls nothing.
        GET "/v1/projects/{project}/images", RUN;
        fn project_images(project: Path) -> Vec<ImageStatusView>;

        /// Lets the fleet take a recovery point, and then deploy newer images. Returns those.
        POST "/v1/projects/{project}/update", RUN;
        fn update_project(project: Path, request: Json<UpdateRequest>) -> Vec<ImageStatusView>;

        /// Deploys each new commit of a repository, with the client's rights. It also needs `host`.
        PUT "/v1/projects/{project}/source", RUN;
        fn follow_source(project: Path, request: Json<FollowRequest>) -> Json<ActivityView>;

        /// Ends that, and returns the project as it was. What runs stays.
        DELETE "/v1/projects/{project}/source", RUN;
        fn unfollow_source(project: Path) -> Json<ActivityView>;

        /// Lets the fleet deploy the newest commit now, also if that has failed before.
        POST "/v1/projects/{project}/sync", RUN;
        fn sync_source(project: Path) -> Json<ActivityView>;

        /// Lets automatic deploys go on after a rollback, or a deploy by hand.
        POST "/v1/projects/{project}/resume", RUN;
        fn resume_project(project: Path) -> Json<ActivityView>;
    }
}

impl Client {
    /// Returns the project as it was, when its removal is on record.
    pub async fn remove_project(&self, name: &str, forget_data: bool) -> Result<ProjectView, ClientError> {
        self.call_remove_project(name, &ProjectRemoval { forget_data }).await
    }
}
