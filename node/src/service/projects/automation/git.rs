//! The rights and secrets with which a project follows a repository, and the deploy of a commit.

use longshore_api::types::*;
use longshore_model::access::Permission;
use longshore_model::operations::SessionId;
use longshore_model::projects::Repository;
use zeroize::Zeroizing;

use crate::core::Core;
use crate::core::credentials::open_project_secret;
use crate::service::NodeApi;
use crate::service::projects::invalid;
use crate::service::projects::secrets::secret_mount;

/// The commit that the fleet's own client deploys.
pub(in crate::service) struct FollowedCommit {
    pub(in crate::service) project: SessionId,
    pub(in crate::service) repository: Repository,
    pub(in crate::service) commit: String,
    /// The record refuses the deploy if its automation has changed since this version.
    pub(in crate::service) stamp: u64,
}

impl FollowedCommit {
    /// Completes a deploy request that was made from a checkout of the repository. Sets the
    /// repository as its origin, and clears its paths, which name only a temporary folder. Fails if
    /// `name`, the project in the compose files, is not the one that follows the repository.
    pub(in crate::service) fn complete(
        &self,
        name: &SessionId,
        request: &mut DeployRequest,
    ) -> Result<(), ApiError> {
        if *name != self.project {
            let message = format!("the files name the project {name}, and not {}", self.project);
            return Err(invalid(message).hint(format!("follow the repository with --project {name}")));
        }

        request.git =
            Some(GitCheckout { repository: Some(self.repository.place()), commit: self.commit.clone() });
        request.origin = self.repository.url.clone();
        request.checkout = None;
        request.compose.folder = Default::default();
        request.compose.files = Default::default();
        request.compose.env_files = Default::default();
        Ok(())
    }
}

/// The value of a fleet's secret, if the project may use it. `None` if no secret is named.
pub(in crate::service) fn open_secret(
    core: &Core,
    project: &SessionId,
    name: Option<&String>,
) -> Result<Option<Zeroizing<Vec<u8>>>, ApiError> {
    let Some(name) = name else { return Ok(None) };
    let secret = ServiceSecret { name: name.clone(), ..ServiceSecret::default() };
    core.group.with_state(|state| {
        // Nothing is mounted: this checks the project's access, and finds the encrypted value.
        let mount = secret_mount(state, project.as_str(), &secret)?;
        open_project_secret(state, name, &mount.sealed)
            .map(Some)
            .ok_or_else(|| invalid(format!("another fleet has encrypted the secret {name}")))
    })
}

impl NodeApi {
    /// Checks that the client may make the project follow a Git repository. Whichever node leads
    /// connects to the URL and reads the files, so the user needs the right to every host.
    pub(in crate::service) async fn permit_following(&self, name: &SessionId) -> Result<(), ApiError> {
        self.permit_in(Permission::Run, name).await?;
        let members =
            self.core.group.with_state(|state| Vec::from_iter(state.membership.members().map(|it| it.id)));
        self.permit_nodes(Permission::Host, Some(name.as_str()), members).await
    }
}
