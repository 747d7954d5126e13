//! Keeps delivering the user's files to a *detached* folder.
//!
//! Containers can use the user's own folder in place. A restore or a move puts their data into
//! another folder, which detaches the user's. The client then sends the files that the user writes
//! later, or returns the data to the user's folder.

use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::access::Permission;
use longshore_model::container::{folder_volume, written_path};
use longshore_model::projects::Project;
use longshore_model::sessions::*;

use super::data_plan::conflict_hint;
use super::{conflict, invalid, list_of};
use crate::projects::SUBFOLDERS_MAX;
use crate::service::NodeApi;
use crate::service::points::sessions::session_error;

/// The folder that has replaced the user's own one, and that the containers use at present.
struct Replacement {
    session: Session,
    node: NodeId,
    /// Its name among the volumes of `node`.
    on_engine: String,
    record: Option<DetachedFolder>,
}

/// Stands for the client's host and project folder in records.
pub(super) fn origin_hash(origin: &str) -> [u8; 32] {
    blake3::hash(origin.as_bytes()).into()
}

/// A confined container never gets a folder of the host.
fn is_confined(project: &Project) -> bool {
    project.services.iter().any(|service| service.container.is_confined())
}

impl NodeApi {
    /// Finds the folder that a restore or a move has put in the place of the user's folder `path`,
    /// and checks that the client may use its host. Fails if there is no such folder.
    async fn replacement(&self, project: &Project, path: &str) -> Result<Replacement, ApiError> {
        let name = &project.name;
        let unknown =
            || ApiError::new(ErrorCode::NotFound, format!("{name} has not left the folder {path:?}"));
        // Only a folder whose first data was written into the user's own one can be detached.
        if !project.stores.began_in_place.contains(path) || !self.router.knows(FormatLevel::V0_26) {
            return Err(unknown());
        }

        let session = self.session_without_values(name).await?.ok_or_else(unknown)?.session;
        let given = folder_volume(name.as_str(), path);
        let on_engine = session.volumes.get(&given).ok_or_else(unknown)?.clone();
        let node = session.home.or(project.home).ok_or_else(unknown)?;
        self.permit_nodes(Permission::Run, Some(name.as_str()), vec![node]).await?;
        Ok(Replacement { record: session.folders.get(&given).cloned(), session, node, on_engine })
    }

    fn unusable_folder(&self, path: &str, node: NodeId, why: &str) -> ApiError {
        let message = format!("cannot update {} on {}: {why}", written_path(path), self.node_name(node));
        conflict(message, "nothing was deployed; see `longshore health`, and try again")
    }

    /// Tells the client which files it must send, and whether the data can return to its folder.
    /// That folder is *detached*: since a restore or a move, the containers use another one.
    pub(super) async fn compare_detached(
        &self,
        project: &Project,
        query: FolderQuery,
    ) -> Result<DetachedFolderView, ApiError> {
        if query.subfolders.len() > SUBFOLDERS_MAX {
            return Err(invalid("`subfolders` has at most 1,000 paths"));
        }
        let Replacement { session, node, on_engine, record } = self.replacement(project, &query.path).await?;
        let is_mirrored = session.image_with(node, &on_engine).is_some();
        let mut missing = Vec::new();
        if !query.subfolders.is_empty() {
            let found = self.work.projects.missing_subfolders(node, on_engine, query.subfolders).await;
            missing = found.map_err(|why| self.unusable_folder(&query.path, node, &why))?;
        }

        let may_use_host = !self.deployer(&project.name)?.is_confined() && !is_confined(project);
        // The data and the client's folder must both be on this node's host.
        let can_return = match &query.checkout {
            Some(Checkout { path, identity }) if node == self.core.me && may_use_host && !is_mirrored => {
                self.work.projects.sees(path, identity).await
            }
            _ => false,
        };

        // The host lacks what the user has changed in this checkout after this time.
        let updated_at_ms = record.as_ref().map(|record| record.news_after_ms(origin_hash(&query.origin)));
        let mut view = DetachedFolderView::new(updated_at_ms, missing, can_return);
        view.restored_to_ms = record.and_then(|record| *record.restored_to_ms);
        Ok(view)
    }

    /// Adds the user's newer files to the folder that the containers use. Refuses files that a
    /// container has changed too.
    pub(super) async fn update_detached(
        &self,
        project: &Project,
        files: FolderFiles,
    ) -> Result<(), ApiError> {
        let Replacement { session, node, on_engine, record } = self.replacement(project, &files.path).await?;
        // A restore or a move may be about to replace the folder again.
        if session.is_switching() {
            return Err(session_error(&project.name, SessionError::Busy));
        }

        if let Some(digest) = &files.archive {
            let archive = self.context_named(digest).await?;
            // When the containers left the user's folder. Only their changes after that time can
            // conflict. Without a record, all of them can.
            let detached_ms = record.map_or(0, |record| record.detached_ms);
            let conflicts = if files.dry_run {
                self.work.projects.compare_files(node, on_engine.clone(), archive, detached_ms).await
            } else {
                self.work.projects.add_files(node, on_engine.clone(), archive, detached_ms).await
            };
            let conflicts = conflicts.map_err(|why| self.unusable_folder(&files.path, node, &why))?;
            if !conflicts.is_empty() {
                let names = list_of(&conflicts);
                let message =
                    format!("both you and a container have changed {names} in {}", written_path(&files.path));
                return Err(conflict(message, conflict_hint(&self.node_name(node))));
            }
        }
        if files.dry_run {
            return Ok(());
        }

        let update = FolderUpdate { origin: origin_hash(&files.origin), scanned_ms: files.scanned_ms };
        let change = SessionChange::Folder { on_engine, change: FolderChange::Updated(update) };
        self.change_session(&project.name, "update folder", change).await.map(drop)
    }

    /// Lets the containers use the user's own folder again. The client has moved that folder's old
    /// files to `request.former`, and copied the data to `request.local`.
    pub(super) async fn return_detached(
        &self,
        project: &Project,
        request: FolderReturn,
    ) -> Result<(), ApiError> {
        let name = &project.name;
        self.permit_nodes(Permission::Host, Some(name.as_str()), vec![self.core.me]).await?;
        let Replacement { session, node, on_engine, record } =
            self.replacement(project, &request.path).await?;
        if session.image_with(node, &on_engine).is_some() {
            let message = format!("{} is in the mirrored image of {name}", written_path(&request.path));
            return Err(conflict(message, "first deploy the project without `mirror`"));
        }
        if !request.local.starts_with('/') || !request.former.starts_with('/') {
            return Err(invalid("`local` and `former` must be absolute paths"));
        }
        if node != self.core.me || is_confined(project) {
            let message = format!("{name} cannot use a folder of this host");
            return Err(conflict(message, format!("deploy it as an admin on {}", self.node_name(node))));
        }

        // The log comes first: the next restore or move must know that containers have written to
        // the user's folder.
        let change = SessionChange::Folder { on_engine: on_engine.clone(), change: FolderChange::Returning };
        self.change_session(name, "return folder", change).await?;

        // Only these volumes can point to the user's folder: the first one, and one that has
        // returned there before.
        let mut earlier = vec![folder_volume(name.as_str(), &request.path)];
        earlier.extend(record.and_then(|record| record.returned));
        let hosting = self.work.projects.hosting();
        let returned = hosting.return_folder(&on_engine, &request.local, &request.former, &earlier).await;
        returned.map_err(|error| self.unusable_folder(&request.path, node, &error.to_string()))
    }
}
