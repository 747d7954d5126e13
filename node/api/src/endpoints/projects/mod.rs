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

        /// Begins a deploy, which replaces any that is under way.
        ///
        /// The reply comes when the deploy is on record. It goes on without the client.
        PUT "/v1/projects/{project}", RUN;
        fn deploy(project: Path, request: Json<DeployRequest>) -> Json<DeployView>;

        /// Begins to remove the containers of a project, and returns it as it was. Its data stays.
        DELETE "/v1/projects/{project}", STOP;
        fn remove_project(project: Path, removal: Query<ProjectRemoval>) -> Json<ProjectView>,
            own_client(call_remove_project);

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
}

impl Client {
    /// Returns the project as it was, when its removal is on record.
    pub async fn remove_project(&self, name: &str, forget_data: bool) -> Result<ProjectView, ClientError> {
        self.call_remove_project(name, &ProjectRemoval { forget_data }).await
    }
}
