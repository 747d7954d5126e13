//! Looks at the repository that a project follows, and deploys its newest commit.

use std::sync::Arc;
use std::time::Duration;

use longshore_api::server::{Access, serve};
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::access::Permission;
use longshore_model::operations::SessionId;
use longshore_model::projects::{AutomationChange, GitSource, Project, Repository, SourceState};
use tokio_util::sync::CancellationToken;
use zeroize::Zeroizing;

use super::{clipped, sentence};
use crate::core::credentials::open_project_secret;
use crate::ports::{CommitDeploy, GitAccess, GitError};
use crate::service::NodeApi;
use crate::service::projects::invalid;
use crate::service::projects::secrets::secret_mount;

const LOOK_TIMEOUT: Duration = Duration::from_secs(25);
/// For the fetch, and for packing the files.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(600);

/// The commit that the fleet's own client deploys.
pub(in crate::service) struct FollowedCommit {
    project: SessionId,
    repository: Repository,
    commit: String,
    pub(in crate::service) stamp: u64,
}

impl FollowedCommit {
    /// Replaces what that client says of its folder, which is about to go.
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
        (request.origin, request.checkout) = (self.repository.url.clone(), None);
        (request.compose.folder, request.compose.files, request.compose.env_files) = Default::default();
        Ok(())
    }
}

impl From<ApiError> for GitError {
    fn from(error: ApiError) -> Self {
        Self::Passing(sentence(error))
    }
}

impl NodeApi {
    /// The node connects to the URL, and reads the files, on any host that leads.
    pub(super) async fn permit_following(&self, name: &SessionId) -> Result<(), ApiError> {
        self.permit_in(Permission::Run, name).await?;
        let members =
            self.core.group.with_state(|state| Vec::from_iter(state.membership.members().map(|it| it.id)));
        self.permit_nodes(Permission::Host, Some(name.as_str()), members).await
    }

    /// The value of a fleet's secret that the project may use.
    pub(super) fn open_secret(
        &self,
        project: &SessionId,
        name: Option<&String>,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, ApiError> {
        let Some(name) = name else { return Ok(None) };
        self.core.group.with_state(|state| {
            let mount = secret_mount(
                state,
                project.as_str(),
                &ServiceSecret { name: name.clone(), ..ServiceSecret::default() },
            )?;
            open_project_secret(state, name, &mount.sealed)
                .map(Some)
                .ok_or_else(|| invalid(format!("another fleet has encrypted the secret {name}")))
        })
    }

    /// Returns whether a new commit has failed for a reason that may pass.
    pub(super) async fn look_at_repository(&self, project: &Project) -> Result<bool, ApiError> {
        let Some(git) = &project.daily.automation.git else { return Ok(false) };
        let (mut stamp, mut state) =
            (project.daily.automation.stamp, SourceState { failure: None, ..git.state.clone() });
        let mut commit_has_failed = false;
        match self.deploy_head(&project.name, git, (&mut stamp, &mut state)).await {
            Ok(true) => return Ok(false),
            Ok(false) => {}
            Err(GitError::Lasting(why)) => state.refusal = Some(clipped(why)),
            Err(GitError::Passing(why)) => {
                commit_has_failed = state.commit != git.state.commit;
                state.commit.clone_from(&git.state.commit);
                state.failure = Some(clipped(format!("on {}, {why}", self.node_name(self.core.me))));
            }
        }

        if state != git.state || git.is_asked {
            let looked = AutomationChange::Looked { stamp, state, is_final: true };
            self.note_automation(&project.name, looked).await?;
        }
        Ok(commit_has_failed)
    }

    /// Returns whether a deploy has begun.
    async fn deploy_head(
        &self,
        name: &SessionId,
        git: &GitSource,
        (stamp, state): (&mut u64, &mut SourceState),
    ) -> Result<bool, GitError> {
        let late =
            |limit: Duration| GitError::Passing(format!("Git has not ended within {} s", limit.as_secs()));
        let (user, remotes, repository) =
            (self.acting_for(&git.by).await?, &self.work.outside.git, git.repository.clone());
        user.permit_following(name).await?;
        let key = self.open_secret(name, repository.key_secret.as_ref())?;
        let mut access =
            GitAccess { repository: repository.clone(), key, known_hosts: state.known_hosts.clone() };
        let head = Runtime::timeout(LOOK_TIMEOUT, remotes.head(&access))
            .await
            .map_err(|_| late(LOOK_TIMEOUT))?
            .map_err(GitError::Passing)?;
        if head.known_hosts != state.known_hosts {
            (state.known_hosts, access.known_hosts) = (head.known_hosts.clone(), head.known_hosts);
            self.note_automation(
                name,
                AutomationChange::Looked { stamp: *stamp, state: state.clone(), is_final: false },
            )
            .await?;
            *stamp += 1;
        }
        if state.commit.replace(head.commit.clone()).as_ref() == Some(&head.commit) {
            return Ok(false);
        }
        let variables = self.open_secret(name, repository.env_secret.as_ref())?;
        let commit =
            FollowedCommit { project: name.clone(), repository, commit: head.commit.clone(), stamp: *stamp };
        let (user, done) =
            (Arc::new(Self { commit: Some(Arc::new(commit)), ..user }), CancellationToken::new());
        let _closes = done.clone().drop_guard();
        let serve = Box::new(move |listener| {
            Runtime::run_task(
                "API for a commit",
                serve(listener, user.clone(), user, Access::Full, Default::default(), done),
            );
        });
        let deploy = remotes.deploy(
            &access,
            CommitDeploy { project: name.to_string(), commit: head.commit, variables, serve },
        );
        Runtime::timeout(DEPLOY_TIMEOUT, deploy).await.map_err(|_| late(DEPLOY_TIMEOUT))?.map(|()| true)
    }
}
