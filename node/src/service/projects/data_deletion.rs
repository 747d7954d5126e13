//! Tells where the data of a project is, and deletes it for `down --volumes`.
//!
//! Must never: delete a volume that the project's record or its session does not name.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::*;
use longshore_core::detector::PeerState;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::access::Permission;
use longshore_model::container::{folder_volume, volume_folder};
use longshore_model::operations::PolicyResult;
use longshore_model::projects::{DataItem, DataKind, Project, ProjectChange, cache_name};
use longshore_model::sessions::{Parting, Session, SessionError};

use super::{conflict, project_error};
use crate::containers::projects::Found;
use crate::fleet::membership::formats::until_agreed;
use crate::points::{Deletion, Fate};
use crate::ports::FolderState;
use crate::service::keys::router_error;
use crate::service::points::sessions::session_error;
use crate::service::{NodeApi, group_error};

const REPLACED: &str = "replaced data";
const MAY_BE_USERS: &str = "it may be yours or Compose's, and a new deploy would start on it";

/// A volume or folder that a project's record or its session names.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Candidate {
    /// For users. `None`: it has only a copy of their files.
    data: Option<String>,
    is_present: bool,
    /// The user has chosen its name on the engine.
    has_common_name: bool,
    kept_because: Option<String>,
}

/// By node, and name on the engine.
type Candidates = BTreeMap<(NodeId, String), Candidate>;

fn is_named(item: &DataItem) -> bool {
    matches!(item.kind, DataKind::Volume | DataKind::External)
}

fn why_to_keep(project: &Project, item: &DataItem) -> Option<&'static str> {
    let has_given_name = item.given == item.on_engine;
    match item.kind {
        DataKind::HostPath => Some("it is your own"),
        // The host removes only its link to the user's folder.
        DataKind::Folder(_) => None,
        // After a restore, a volume of the fleet has its present data.
        DataKind::External => Some("it is external"),
        _ if !has_given_name => None,
        _ if project.removal.is_handed_back => Some("it was handed back to Compose"),
        // It may have been external.
        DataKind::Volume if !item.is_used => Some("the last deploy has not used it"),
        DataKind::Volume | DataKind::Anonymous { .. } => None,
    }
}

fn candidates(project: &Project, session: &Session, keeps_folders: bool) -> Candidates {
    let items = project.data_items(session);
    let named = |volume: &str| items.iter().find(|it| is_named(it) && it.given == volume);
    let replaced = |volume: &str, kept_because: Option<&str>| Candidate {
        data: Some(REPLACED.to_owned()),
        is_present: false,
        has_common_name: named(volume).is_some(),
        kept_because: kept_because.map(str::to_owned),
    };

    // Later entries replace earlier ones.
    let mut all = Candidates::new();
    for service in project.last_services() {
        let sources = service.setup().data.sources.iter();
        for volume in sources.map(|source| folder_volume(project.name.as_str(), &source.path)) {
            let copy = Candidate { data: None, ..replaced(&volume, None) };
            all.extend(project.home.map(|home| ((home, volume), copy)));
        }
    }
    for item in items.iter().filter(|item| is_named(item)) {
        all.insert((item.node, item.given.clone()), replaced(&item.given, Some(MAY_BE_USERS)));
    }
    for generation in &session.generations.retained {
        for (given, volume) in &generation.volumes {
            let may_be_users = given == volume && volume_folder(volume).is_none();
            let why = may_be_users.then_some(MAY_BE_USERS);
            all.extend(generation.home.map(|home| ((home, volume.clone()), replaced(volume, why))));
        }
    }
    for old in &session.retained {
        let is_external = named(&old.volume).is_some_and(|it| it.kind == DataKind::External);
        let why = is_external.then_some("it is external");
        longshore_core::mutant!("delete-only-the-present-generation" => {
            all.remove(&(old.node, old.volume.clone()));
            continue;
        });
        all.insert((old.node, old.volume.clone()), replaced(&old.volume, why));
    }
    for item in &items {
        let present = Candidate {
            data: Some(item.to_string()),
            is_present: true,
            has_common_name: is_named(item) && item.given == item.on_engine,
            kept_because: why_to_keep(project, item).map(str::to_owned),
        };
        all.insert((item.node, item.on_engine.clone()), present);
    }
    if keeps_folders {
        all.retain(|(_, volume), it| it.is_present || volume_folder(volume).is_none());
        let why = format!(
            "Compose deletes no folder, but `longshore down --volumes --yes -p {}` does",
            project.name
        );
        let folders = all.iter_mut().filter(|((_, volume), _)| volume_folder(volume).is_some());
        folders.for_each(|(_, folder)| folder.kept_because = Some(why.clone()));
    }
    all
}

/// The given names of the data that stays, and that only the record lets a deploy find.
fn still_needed(project: &Project, session: &Session, all: &Candidates) -> Vec<String> {
    let is_needed = |item: &DataItem| {
        let candidate = all.get(&(item.node, item.on_engine.clone()));
        let is_hidden = item.given != item.on_engine || matches!(item.kind, DataKind::Folder(_));
        is_hidden && candidate.is_some_and(|it| it.kept_because.is_some())
    };
    project.data_items(session).into_iter().filter(is_needed).map(|item| item.given).collect()
}

/// Without its places.
fn data_of(project: &Project, session: &Session) -> ProjectData {
    let mut data = ProjectData::default();
    data.points = session.points.len() as u32;
    data.target = session.backup.copy.as_ref().map(|copy| copy.target.clone());
    data.is_handed_back = project.removal.is_handed_back;
    let cached = project.last_services().into_iter().filter(|service| service.cache.is_some());
    data.caches = cached.map(|service| cache_name(project.name.as_str(), &service.name)).collect();
    data
}

impl NodeApi {
    /// The records of a project, with the latest writes of its containers.
    async fn records_with_writes(&self, project: &Project) -> Result<(Project, Session), ApiError> {
        let name = &project.name;
        let mut project = project.clone();
        if !project.services.is_empty() {
            self.tend_project(name).await;
            project = self.project_named(name.as_str()).await?.project.into_inner();
        }
        let session = self.session(name, false).await?.map(|info| info.session);
        Ok((project, session.unwrap_or_else(|| Session::named(name.clone()))))
    }

    /// Like [`Self::to_change`], for a command that gives up the project's data.
    pub(super) async fn to_part_with(
        &self,
        name: &str,
        needs: &[Permission],
    ) -> Result<(Self, Project, Session), ApiError> {
        let (this, info) = self.to_change(name, needs).await?;
        until_agreed(&this.core, FormatLevel::V0_29).await.map_err(group_error)?;
        let (project, session) = this.records_with_writes(&info.project).await?;
        if session.is_switching() || session.job.is_some() && project.is_down() {
            return Err(session_error(&project.name, SessionError::Busy));
        }
        Ok((this, project, session))
    }

    pub(super) async fn part_with(&self, project: &Project, parting: Parting) -> Result<(), ApiError> {
        let change = ProjectChange::Part { removed: project.began, parting: Box::new(parting) };
        let policy = PolicyResult { may_lack_event: true, ..PolicyResult::default() };
        let replied = self.change_project(&project.name, change, policy).await?;
        replied.map(drop).map_err(|error| project_error(&project.name, error))
    }

    fn data_place(&self, data: String, node: NodeId, location: String) -> DataPlace {
        let mut place = DataPlace::default();
        place.data = data;
        place.node = self.node_name(node);
        place.location = location;
        place
    }

    pub(super) async fn locate_data(&self, name: &str) -> Result<ProjectData, ApiError> {
        let (project, session) = self.records_with_writes(&self.project_named(name).await?.project).await?;
        let mut data = data_of(&project, &session);
        for item in project.data_items(&session) {
            let mut place = self.data_place(item.to_string(), item.node, item.on_engine.clone());
            place.is_renamed = match item.kind {
                DataKind::Anonymous { .. } | DataKind::Folder(_) => true,
                _ => item.given != item.on_engine,
            };
            if matches!(item.kind, DataKind::Folder(_)) {
                place.location = format!("projects/{} in the node's data folder", item.on_engine);
                if self.work.points.responds(item.node)
                    && let Some(found) = self.work.projects.locate(item.node, item.on_engine).await
                {
                    place.is_renamed = found.state != FolderState::InPlace;
                    place.location = found.path;
                }
            }
            data.places.push(place);
        }
        Ok(data)
    }

    /// Keeps the volumes that other projects count on, also those without a container.
    async fn spare_for_others(&self, project: &Project, all: &mut Candidates) -> Result<(), ApiError> {
        let projects = self.router.projects().await.map_err(router_error)?;
        for ((node, volume), candidate) in all.iter_mut().filter(|(_, it)| it.kept_because.is_none()) {
            let mut others = projects.iter().filter(|it| it.project.name != project.name);
            let user = others.find(|it| it.project.claims(volume, *node));
            candidate.kept_because = user.map(|it| format!("the project {} uses it", it.project.name));
        }
        Ok(())
    }

    async fn fate_of(
        &self,
        project: &Project,
        (node, volume): (NodeId, &str),
        candidate: &Candidate,
        dry_run: bool,
    ) -> Result<Fate, ApiError> {
        let name = &project.name;
        if let Some(why) = candidate.kept_because.clone() {
            if volume_folder(volume).is_some()
                && self.work.points.responds(node)
                && let Some(found) = self.work.projects.locate(node, volume.to_owned()).await
            {
                let why = if found.state == FolderState::InPlace { "it is your own".to_owned() } else { why };
                return Ok(Fate::Kept { location: found.path, why });
            }
            let may_be_gone = !candidate.is_present && self.work.points.responds(node);
            let found = if may_be_gone {
                self.work.projects.find_volumes(node, vec![volume.into()]).await
            } else {
                None
            };
            let is_gone = found == Some(vec![Found::Missing]);
            return Ok(if is_gone { Fate::Missing } else { Fate::Kept { location: volume.to_owned(), why } });
        }
        let deletion = Deletion {
            project: name.clone(),
            removed: (!dry_run).then_some(project.began),
            volume: volume.to_owned(),
            has_common_name: candidate.has_common_name,
        };
        Box::pin(self.work.points.delete_at(node, deletion)).await.map_err(|failure| {
            conflict(
                format!("cannot delete {volume}: {failure}"),
                format!("longshore down --volumes -p {name}"),
            )
        })
    }

    pub(super) async fn delete_data(
        &self,
        name: &str,
        deletion: DataDeletion,
    ) -> Result<ProjectData, ApiError> {
        let dry_run = deletion.dry_run;
        let needs = [Permission::Stop, Permission::Restore];
        let (this, project, session) = Box::pin(self.to_part_with(name, &needs)).await?;
        if !dry_run && !project.is_down() {
            return Err(conflict(
                format!("{name} still has containers"),
                format!("longshore down --volumes -p {name}"),
            ));
        }
        let points = &this.work.points;
        let mut all = candidates(&project, &session, deletion.keeps_folders);
        all.retain(|(node, _), _| points.is_member(*node));
        let nodes = BTreeSet::from_iter(all.keys().map(|(node, _)| *node));
        this.permit_nodes(Permission::Restore, Some(name), nodes.clone()).await?;
        this.spare_for_others(&project, &mut all).await?;

        for node in nodes.iter().filter(|node| this.core.peer_state(**node) == PeerState::Suspect) {
            this.until_alive_or_failed(*node).await;
        }
        let away = Vec::from_iter(nodes.into_iter().filter(|node| !points.responds(*node)));
        let goes_later = |node: &NodeId, it: &Candidate| away.contains(node) && it.kept_because.is_none();
        if let Some(((node, _), _)) = all.iter().find(|((node, _), it)| it.is_present && goes_later(node, it))
        {
            let node = this.node_name(*node);
            return Err(conflict(
                format!("{node} has the data of {name}, and does not respond; nothing was deleted"),
                format!("repeat the command when {node} is back, or after `longshore node rm {node}`"),
            ));
        }

        if !dry_run {
            // The command may fail after its first deletion, and then never reaches the log.
            this.record_in(&project.name, "delete data").await;
        }

        let mut data = data_of(&project, &session);
        let mut kept = BTreeSet::new();
        let mut renamed = BTreeSet::new();
        for ((node, volume), candidate) in &all {
            let fate = if goes_later(node, candidate) {
                renamed.extend(candidate.has_common_name.then_some(volume));
                let why =
                    format!("{} does not respond, and deletes it when it is back", this.node_name(*node));
                Fate::Kept { location: volume.clone(), why }
            } else {
                let fate = this.fate_of(&project, (*node, volume), candidate, dry_run).await?;
                kept.extend(matches!(fate, Fate::Kept { .. }).then_some(volume));
                fate
            };
            let (location, kept_because) = match fate {
                Fate::Missing => continue,
                Fate::Deleted { location } => (location, None),
                Fate::Kept { location, why } => (location, Some(why)),
            };
            let Some(words) = candidate.data.clone() else { continue };
            let mut place = this.data_place(words, *node, location);
            place.kept_because = kept_because;
            data.places.push(place);
        }
        data.places.extend(this.unrecorded_data(&project));

        if !dry_run {
            Box::pin(this.keep_owner(&project, !kept.is_empty())).await?;
            let renamed = renamed.difference(&kept).map(|volume| (*volume).clone()).collect();
            let parting = Parting::Deleted { away, renamed, kept: still_needed(&project, &session, &all) };
            Box::pin(this.part_with(&project, parting)).await?;
        }
        Ok(data)
    }

    /// The data of which each host or container has its own, or which all hosts share.
    fn unrecorded_data(&self, project: &Project) -> Vec<DataPlace> {
        let mut all = BTreeSet::new();
        for service in project.last_services() {
            all.extend(project.local_data(&service));
            all.extend(service.setup().loose_volumes.iter().map(|volume| format!("the volume {volume}")));
        }
        let place = |data: String| {
            let mut place = DataPlace::default();
            place.data = data.trim_start_matches("the ").to_owned();
            place.kept_because = Some("it belongs to no single host".to_owned());
            place
        };
        all.into_iter().map(place).collect()
    }
}
