//! Keeps the name of a removed project for its owner, while anything is left that a new project of
//! that name could read.

use longshore_api::types::ApiError;
use longshore_core::FormatLevel;
use longshore_model::access::{Permission, Target};
use longshore_model::control::{Command, ControlState, OwnerCommand};
use longshore_model::operations::SessionId;
use longshore_model::projects::Project;
use longshore_model::sessions::SessionInfo;

use crate::fleet::membership::formats::until_agreed;
use crate::service::NodeApi;

fn caches_of(state: &ControlState, project: &str) -> Vec<String> {
    let own = state.wholes.iter().filter(|(_, record)| record.project.as_deref() == Some(project));
    own.map(|(namespace, _)| namespace.clone()).collect()
}

/// A secret with a wider pattern is meant for new projects too.
fn secret_shared_with(state: &ControlState, project: &str) -> Option<String> {
    let mut all = state.secret_projects.iter();
    all.find(|(_, patterns)| patterns.iter().any(|it| it == project)).map(|(secret, _)| secret.clone())
}

/// A schedule alone tells nothing about the project's data.
fn left_in_session(SessionInfo { session, values, .. }: &SessionInfo) -> Option<&'static str> {
    if !session.points.is_empty() || session.job.is_some() {
        Some("recovery points")
    } else if !session.retained.is_empty() || !session.volumes.is_empty() {
        Some("restored or replaced volumes")
    } else if !values.is_empty() {
        Some("values in its session")
    } else {
        None
    }
}

impl NodeApi {
    pub(super) async fn knows_owners(&self) -> bool {
        until_agreed(&self.core, FormatLevel::V0_28).await.is_ok()
    }

    pub(super) async fn change_owners(&self, command: OwnerCommand) -> Result<(), ApiError> {
        self.propose(Command::Owner(Box::new(command))).await.map(drop)
    }

    /// Must precede the removal of a project, whose record may go with its containers.
    pub(in crate::service) async fn keep_owner(
        &self,
        project: &Project,
        forgets_data: bool,
    ) -> Result<(), ApiError> {
        match self.record_owner(project, forgets_data).await {
            // `down` must work on a full disk. Data keeps its record then, but keys get no owner.
            Err(error) if !forgets_data && self.full_disks().is_some() => {
                tracing::warn!(project = %project.name, %error, "cannot record the owner of a project");
                Ok(())
            }
            recorded => recorded,
        }
    }

    async fn record_owner(&self, project: &Project, forgets_data: bool) -> Result<(), ApiError> {
        if !self.knows_owners().await {
            return Ok(());
        }
        let name = project.name.as_str();
        let session = self.session(&project.name, false).await?.map(|info| info.session);

        // A host keeps its copy of a folder, also if no container has written to it.
        let has_folders = project.all_services().any(|service| !service.setup().folders.is_empty());
        let has_offsite_copy = session.as_ref().is_some_and(|it| it.backup.copy.is_some());
        let loses_track_of_data = forgets_data && !project.data.is_empty();
        let has_unlisted_data = has_folders || has_offsite_copy || loses_track_of_data;
        let is_named_in_state = self.core.group.with_state(|state| {
            state.owners.removed_project(name).is_some()
                || !caches_of(state, name).is_empty()
                || secret_shared_with(state, name).is_some()
        });

        let may_leave_something = has_unlisted_data || is_named_in_state || session.is_some();
        if !may_leave_something {
            return Ok(());
        }
        let user = project.owner.0.clone();
        self.change_owners(OwnerCommand::KeepName { project: name.to_owned(), user, has_unlisted_data }).await
    }

    /// Checks that the client may use a name that no project has at present.
    pub(super) async fn permit_leftovers(
        &self,
        permission: Permission,
        name: &SessionId,
    ) -> Result<(), ApiError> {
        let may_use_that_of = |owner: &str| {
            let target = Target { session: Some(name.as_str()), node: None, owner: Some(owner) };
            self.caller.rights.check(permission, target)
        };
        if may_use_that_of("").is_ok() || !self.knows_owners().await {
            return Ok(());
        }

        // The owner was on record before the project's record went.
        self.linearize().await?;
        let owner = self.core.group.with_state(|state| {
            let removed = state.owners.removed_project(name.as_str())?;
            Some(state.access.owner(&removed.user).to_owned())
        });
        let Err(denial) = may_use_that_of(owner.as_deref().unwrap_or_default()) else { return Ok(()) };

        let mut left = self.keys_left(name).await?;
        if left.is_none() && owner.is_some() {
            left = self.more_left(name).await?;
        }
        let Some(left) = left else {
            // Otherwise the client's own points in this session would count for the former owner.
            if owner.is_some() {
                self.change_owners(OwnerCommand::ReleaseName { project: name.to_string() }).await?;
            }
            return Ok(());
        };

        let owner = owner.filter(|it| !it.is_empty()).unwrap_or_else(|| "another user".to_owned());
        let why = format!("the name {name} belongs to {owner}, whose removed project has left {left}");
        let error = self.deny(&denial, why, Some(name.as_str())).await;
        Err(error.hint("choose another name with --project or --session"))
    }

    /// These bind a name also if its owner is not on record, as after a `down` before 0.28.0.
    async fn keys_left(&self, name: &SessionId) -> Result<Option<String>, ApiError> {
        for namespace in self.core.group.with_state(|state| caches_of(state, name.as_str())) {
            let (keys, _) = self.namespace_size(&namespace).await?;
            if keys > 0 {
                return Ok(Some(format!("keys in the cache {namespace}")));
            }
        }
        Ok(None)
    }

    async fn more_left(&self, name: &SessionId) -> Result<Option<String>, ApiError> {
        if self.core.group.with_state(|state| state.owners.has_unlisted_data(name.as_str())) {
            return Ok(Some("data on a host or in a target".to_owned()));
        }
        if let Some(secret) = self.core.group.with_state(|state| secret_shared_with(state, name.as_str())) {
            return Ok(Some(format!("its share of the secret {secret}")));
        }
        let session = self.session(name, true).await?;
        Ok(session.as_ref().and_then(left_in_session).map(str::to_owned))
    }
}
