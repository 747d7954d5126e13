//! Plans what a deploy does with data outside named volumes. `host_checks` then asks the host.
//!
//! - A *spot* is an anonymous volume or a writable relative path.
//! - A *store* is a spot that has data. It ties the project to its host, like a named volume.
//! - A *source* is a folder that services mount, with an archive of the user's files for it.
//! - A folder is *in place* if containers use the user's own folder, and not the node's copy.

use std::path::Path;

use longshore_api::types::{ApiError, Checkout, DeployFolder, DeployRequest, FolderPlan};
use longshore_core::{FormatLevel, NodeId};
use longshore_model::container::{
    FolderSource, Spot, absolute_path, are_nested, volume_folder, written_path,
};
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, Copies, PINS_MAX, Project};
use longshore_model::sessions::Session;

use super::{conflict, invalid};
use crate::service::NodeApi;
use crate::service::operations::contexts::unsent;

/// What a deploy knows about the project's folders while it is prepared.
pub(super) struct DataPlan<'a> {
    pub(super) name: &'a SessionId,
    pub(super) request: &'a DeployRequest,
    /// The project before this deploy.
    pub(super) known: Option<&'a Project>,
    /// Has the names that a restore or a move has given to the project's volumes.
    pub(super) session: Option<Session>,
    /// The client's project folder is on this node's host.
    pub(super) is_client_local: bool,
    /// Tells the client which folders it must send.
    pub(super) folders: Vec<FolderPlan>,
    pub(super) notes: Vec<String>,
}

pub(super) fn sources_mut(services: &mut [model::Service]) -> impl Iterator<Item = &mut FolderSource> {
    let setups = services.iter_mut().filter_map(|service| service.container.service.as_deref_mut());
    setups.flat_map(|setup| &mut setup.data.sources)
}

/// Whether a folder is an absolute path on the project's host, and not a folder of the client.
pub(super) fn is_host_path(folder: &DeployFolder) -> bool {
    absolute_path(&folder.path).as_ref() == Some(&folder.local)
}

/// What to do about a file that both the user and a container on `node` have changed.
pub(super) fn conflict_hint(node: &str) -> String {
    format!(
        "save your version, replace it by the container's with `longshore cp CONTAINER:PATH FILE`, deploy, \
         and change it again; or give the mount `x-longshore: {{data: true}}`, which keeps what {node} has"
    )
}

/// Lets the services that a deploy leaves alone use the new files of folders that they share with
/// the requested services.
pub(super) fn share_sources(requested: &[model::Service], left_alone: &mut [model::Service]) {
    for source in sources_mut(left_alone) {
        let mut new_sources = requested.iter().flat_map(|service| &service.setup().data.sources);
        if let Some(new) = new_sources.find(|new| new.path == source.path) {
            source.clone_from(new);
        }
    }
}

/// Gives `source`, a folder with the user's files for it, to each service that mounts a path inside
/// that folder and has no source for that mount yet.
fn give_source(services: &mut [model::Service], source: &FolderSource) {
    for service in services {
        let Some(setup) = service.container.service.as_deref_mut() else { continue };
        let needs_it = setup
            .folders
            .iter()
            .any(|mount| setup.data.source_of(mount).is_none() && mount.is_within(&source.path));
        if needs_it {
            setup.data.sources.push(source.clone());
        }
    }
}

/// A note on what a writable folder means for a service with several containers. `None`: it has at
/// most one container, or no such folder.
fn note_on_shared_folder(service: &model::Service, all: &[model::Service]) -> Option<String> {
    if !matches!(service.copies, Copies::Replicas(2..) | Copies::Global) {
        return None;
    }
    // The note names a folder rather than a single file.
    let source = service.setup().data.sources.iter().min_by_key(|source| source.is_file)?;
    let name = &service.name;
    let folder = written_path(&source.path);
    Some(if service.is_spread(all) {
        format!("{name} has a copy of {folder} on each host; if it only reads it, add :ro")
    } else {
        format!("the containers of {name} share {folder}, so they stay on one host; with :ro they spread")
    })
}

impl DataPlan<'_> {
    /// Whether the project has been deployed, and has not been removed since.
    pub(super) fn is_running(&self) -> bool {
        self.known.is_some_and(|project| !project.services.is_empty())
    }

    /// Whether a first deploy could use the user's folders in place, on this node's host.
    pub(super) fn prefers_this_host(&self) -> bool {
        self.is_client_local && !self.is_running() && self.client_folders().any(|folder| !folder.is_file)
    }

    pub(super) fn client_folders(&self) -> impl Iterator<Item = &DeployFolder> {
        self.request.folders.iter().filter(|folder| !is_host_path(folder))
    }

    /// Whether the first data at `path` was written into the user's own folder.
    pub(super) fn has_begun_in_place(&self, path: &str) -> bool {
        self.known.is_some_and(|project| project.stores.began_in_place.contains(path))
    }

    /// The source of the folder at `path` before this deploy.
    pub(super) fn previous_source(&self, path: &str) -> Option<&FolderSource> {
        let services = self.known.into_iter().flat_map(Project::all_services);
        services.flat_map(|service| &service.setup().data.sources).find(|source| source.path == path)
    }

    /// Tells each service which of its spots have data, so that these tie it to their host.
    pub(super) fn give_stores(&self, services: &mut [model::Service]) {
        let mut stores = self.known.map(|project| (*project.stores).clone()).unwrap_or_default();
        stores.declare(services, self.session.as_ref());
        for service in services {
            stores.give_to(service);
        }
    }

    /// Refuses a change after which a service still mounts a *spot* (an anonymous volume or a
    /// writable folder) with data, but would start without that data, as when it gets more
    /// containers.
    fn refuse_lost_stores(&self, services: &[model::Service]) -> Result<(), ApiError> {
        let Some(known) = self.known else { return Ok(()) };
        for new in services {
            let Some(old) = known.service(&new.name) else { continue };
            let is_lost =
                |spot: &&Spot| new.setup().data.volume_at(spot).is_none() && new.container.has_spot(spot);
            let Some(spot) = old.setup().data.stores.iter().map(|store| &store.spot).find(is_lost) else {
                continue;
            };

            let name = &new.name;
            let message = format!("service {name} has data in {spot}, which its other containers would lack");
            let hint = match spot {
                Spot::Volume(target) => format!(
                    "keep one container; or, if the data is disposable, give {name} \
                     `x-longshore: {{scratch: [{target}]}}`"
                ),
                Spot::Folder(_) => "remove `mode: global`, or the mount".to_owned(),
            };
            return Err(conflict(message, hint));
        }
        Ok(())
    }

    /// Refuses to mount `folder` in place of a folder inside it that has data. The host keeps that
    /// data apart, so the containers would no longer see it.
    fn refuse_hidden_store(&self, folder: &DeployFolder) -> Result<(), ApiError> {
        let Some(project) = self.known else { return Ok(()) };
        for (_, spot) in project.stores.written.keys() {
            let Spot::Folder(path) = spot else { continue };
            let is_still_mounted = self.request.folders.iter().any(|mounted| mounted.path == *path);
            if !is_still_mounted && Path::new(path).starts_with(&folder.path) {
                let outer = written_path(&folder.path);
                let message = format!("{outer} contains {spot}, which has data on the project's host");
                return Err(conflict(message, format!("keep the mount of {spot} too")));
            }
        }
        Ok(())
    }

    /// Refuses a host path inside or around one that a restore has replaced. The restored data is
    /// elsewhere, and the path itself still has what it had before.
    fn refuse_replaced_path(&self, folder: &DeployFolder) -> Result<(), ApiError> {
        // The session lists only the volumes that were replaced. A folder has a volume name too.
        let replaced_volumes = self.session.iter().flat_map(|session| session.volumes.keys());
        for volume in replaced_volumes {
            let Some((_, path)) = volume_folder(volume) else { continue };
            let Some(replaced) = absolute_path(path) else { continue };
            if is_host_path(folder) && are_nested(&replaced, &folder.local) {
                let message =
                    format!("a restore has replaced {replaced}, so {} would have older data", folder.local);
                return Err(conflict(message, format!("keep `backup: true` at {replaced}")));
            }
        }
        Ok(())
    }
}

impl NodeApi {
    /// Asks the project's host to report the anonymous volumes and folders that containers have
    /// written to. Without that, the record may be some seconds behind. Ignores failures.
    pub(in crate::service) async fn tend_project(&self, name: &SessionId) {
        let Ok(Some(info)) = self.router.project(name).await else { return };
        let Some(home) = info.project.home else { return };
        let has_data_job = info.has_job;
        if self.core.is_alive(home) && !has_data_job && self.core.formats.agreed() >= FormatLevel::V0_15 {
            let stops_containers = false;
            Box::pin(self.work.projects.tend(home, name, stops_containers)).await;
        }
    }

    /// Gives the services the folders of the request, and tells them which of their mounts have
    /// data (their *stores*). `services` must be in the order of the request.
    pub(super) async fn plan_data<'a>(
        &self,
        name: &'a SessionId,
        request: &'a DeployRequest,
        known: Option<&'a Project>,
        services: &mut [model::Service],
    ) -> Result<DataPlan<'a>, ApiError> {
        if request.folders.len() > PINS_MAX {
            return Err(invalid("a project can have 512 volumes and folders"));
        }
        let session = self.session_without_values(name).await?.map(|info| info.session);
        let is_client_local = self.is_client_local(request).await;
        let mut plan = DataPlan {
            name,
            request,
            known,
            session,
            is_client_local,
            folders: Vec::new(),
            notes: Vec::new(),
        };

        // Inner folders come first, so that each mount gets the innermost folder that contains it.
        let mut folders: Vec<&DeployFolder> = request.folders.iter().collect();
        folders.sort_by_key(|folder| std::cmp::Reverse(&folder.path));
        for folder in folders {
            let source = self.read_source(&plan, folder).await?;
            give_source(services, &source);
        }
        for (service, asked) in services.iter_mut().zip(&request.services) {
            let Some(setup) = service.container.service.as_deref_mut() else { continue };
            // The disposable anonymous volumes, and the host paths with `backup: false`.
            setup.data.scratch.clone_from(&asked.scratch);
            setup.data.unsaved.clone_from(&asked.unsaved);
        }

        plan.give_stores(services);
        plan.refuse_lost_stores(services)?;
        for service in services.iter() {
            plan.notes.extend(note_on_shared_folder(service, services));
        }
        Ok(plan)
    }

    async fn is_client_local(&self, request: &DeployRequest) -> bool {
        let Some(Checkout { path, identity }) = &request.checkout else { return false };
        self.work.projects.sees(path, identity).await
    }

    /// Checks a folder of the request, and turns it into a source: what a host needs to fill and
    /// mount that folder. `check_host` completes the source.
    async fn read_source(
        &self,
        plan: &DataPlan<'_>,
        folder: &DeployFolder,
    ) -> Result<FolderSource, ApiError> {
        plan.refuse_hidden_store(folder)?;
        plan.refuse_replaced_path(folder)?;
        // An archive of the folder's files is stored like a build context, and named by its digest.
        let archive = match &folder.archive {
            // The client sends no archives for a dry run, so a placeholder stands for this one.
            Some(digest) if plan.request.dry_run => Some(unsent(digest, self.core.me)?),
            Some(digest) => Some(self.context_named(digest).await?),
            None => None,
        };

        // *Begun in place*: containers have written their first data into the user's own folder.
        // That folder has their old data, so it is no source of files any more. A Git commit has
        // only the user's files, so it may still add some.
        let has_begun_in_place = plan.has_begun_in_place(&folder.path);
        let has_files_of_commit = self.commit.is_some() && !folder.is_data && !folder.is_empty;
        let only_adds = has_begun_in_place && has_files_of_commit && self.router.knows(FormatLevel::V0_26);
        let is_data = folder.is_data || (has_begun_in_place && !only_adds);

        // The node and path at which containers could use the folder itself. `None`: they get a
        // copy.
        let in_place = if is_host_path(folder) {
            // The path is meant on whichever host runs the project, so it names no node.
            Some((NodeId(0), folder.local.clone()))
        } else if plan.is_client_local && folder.local.starts_with('/') {
            Some((self.core.me, folder.local.clone()))
        } else {
            None
        };
        Ok(FolderSource {
            path: folder.path.clone(),
            is_file: folder.is_file,
            is_data,
            archive,
            // Whether a change of the files replaces the containers.
            is_versioned: !folder.is_empty && !is_data,
            only_adds: only_adds.into(),
            in_place,
        })
    }
}
