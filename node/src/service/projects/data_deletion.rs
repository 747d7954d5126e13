//! Tells where the data of a project is, and deletes it for `down --volumes`.
//!
//! Must never: delete a volume that the project's record or its session does not name.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::*;
use longshore_core::detector::PeerState;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::access::Permission;
use longshore_model::container::{folder_volume, volume_folder};
use longshore_model::projects::{DataItem, DataKind, Project, ProjectChange, cache_name};
use longshore_model::sessions::{Parting, Session, SessionError};

use super::{conflict, policy_for_stopping, project_error};
use crate::containers::projects::Found;
use crate::points::{Deletion, Fate};
use crate::ports::FolderState;
use crate::service::NodeApi;
use crate::service::keys::router_error;
use crate::service::points::sessions::session_error;

/// What users read for a volume that a restore or a move has replaced.
const REPLACED: &str = "replaced data";
const MAY_BELONG_TO_USER: &str = "it may be yours or Compose's, and a new deploy would start on it";

/// A volume or folder on one host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct HostVolume {
    node: NodeId,
    /// Its name on that node's engine.
    volume: String,
}

impl HostVolume {
    fn new(node: NodeId, volume: &str) -> Self {
        Self { node, volume: volume.to_owned() }
    }

    fn is_folder(&self) -> bool {
        volume_folder(&self.volume).is_some()
    }
}

/// A volume or folder that a project's record or its session names, and that may be deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Candidate {
    /// What it is, for users. `None`: it has only a copy of their files, and is not listed.
    description: Option<String>,
    /// It has the project's present data, and not data that a restore or a move has replaced.
    is_present: bool,
    /// The user has chosen its name on the engine, so others may have a volume of that name too.
    has_user_chosen_name: bool,
    /// `None`: it is to be deleted.
    kept_because: Option<String>,
}

type Candidates = BTreeMap<HostVolume, Candidate>;

/// What has become of the candidates.
#[derive(Default)]
struct DeletionReport {
    places: Vec<DataPlace>,
    /// The volumes and folders that stay for good.
    kept: BTreeSet<String>,
    /// The volumes with names of the user's choice that a host deletes once it is back. A later
    /// project must use other names for them.
    deleted_later: BTreeSet<String>,
}

/// A project whose data the client may delete or hand back.
pub(super) struct DataAccess {
    /// The API with the client's current rights.
    pub(super) api: NodeApi,
    pub(super) project: Project,
    pub(super) session: Session,
}

fn is_named_volume(item: &DataItem) -> bool {
    matches!(item.kind, DataKind::Volume | DataKind::External)
}

/// Why `down --volumes` must not delete a piece of the project's present data. `None`: it may.
fn why_to_keep(project: &Project, item: &DataItem) -> Option<&'static str> {
    // A restore or a move puts the data into a volume with another name than the user gave.
    let has_given_name = item.given == item.on_engine;
    match item.kind {
        DataKind::HostPath => Some("it is your own"),
        // The host removes only its link to the user's folder.
        DataKind::Folder(_) => None,
        // It also stays if a restore has put its present data into a volume of the fleet.
        DataKind::External => Some("it is external"),
        // Only the fleet knows the name of a volume that a restore or a move has made.
        _ if !has_given_name => None,
        _ if project.removal.is_handed_back => Some("it was handed back to Compose"),
        // An earlier compose file may have declared it as external.
        DataKind::Volume if !item.is_used => Some("the last deploy has not used it"),
        DataKind::Volume | DataKind::Anonymous { .. } => None,
    }
}

/// All volumes and folders that a project has, or had before a restore or a move.
fn candidates(project: &Project, session: &Session) -> Candidates {
    let items = project.data_items(session);
    let named = |volume: &str| items.iter().find(|item| is_named_volume(item) && item.given == volume);
    let replaced = |volume: &str, kept_because: Option<&str>| Candidate {
        description: Some(REPLACED.to_owned()),
        is_present: false,
        has_user_chosen_name: named(volume).is_some(),
        kept_because: kept_because.map(str::to_owned),
    };

    // The order matters: each loop knows more about a volume, and overwrites the earlier entries.
    let mut all = Candidates::new();

    // The host's copies of the user's files.
    if let Some(home) = project.home {
        for service in project.last_services() {
            for source in &service.setup().data.sources {
                let volume = folder_volume(project.name.as_str(), &source.path);
                let copy = Candidate { description: None, ..replaced(&volume, None) };
                all.insert(HostVolume::new(home, &volume), copy);
            }
        }
    }

    // The volumes with the names of the compose file, even if the data is in other ones today.
    for item in items.iter().filter(|item| is_named_volume(item)) {
        all.insert(HostVolume::new(item.node, &item.given), replaced(&item.given, Some(MAY_BELONG_TO_USER)));
    }

    // The sets of volumes that an undo could return to.
    for generation in &session.generations.retained {
        let Some(home) = generation.home else { continue };
        for (given, volume) in &generation.volumes {
            // The fleet did not choose this name, so the volume may have existed before the
            // project.
            let may_belong_to_user = given == volume && volume_folder(volume).is_none();
            all.insert(
                HostVolume::new(home, volume),
                replaced(volume, may_belong_to_user.then_some(MAY_BELONG_TO_USER)),
            );
        }
    }

    // The replaced volumes that would expire anyway.
    for old in &session.retained {
        let is_external = named(&old.volume).is_some_and(|item| item.kind == DataKind::External);
        let why = is_external.then_some("it is external");
        // Planted bug: the volumes that a restore or a move has replaced are not deleted.
        longshore_core::mutant!("delete-only-the-present-generation" => {
            all.remove(&HostVolume::new(old.node, &old.volume));
            continue;
        });
        all.insert(HostVolume::new(old.node, &old.volume), replaced(&old.volume, why));
    }

    // The present data.
    for item in &items {
        let present = Candidate {
            description: Some(item.to_string()),
            is_present: true,
            has_user_chosen_name: is_named_volume(item) && item.given == item.on_engine,
            kept_because: why_to_keep(project, item).map(str::to_owned),
        };
        all.insert(HostVolume::new(item.node, &item.on_engine), present);
    }
    all
}

/// Keeps all folders, as `docker compose down --volumes` does. Only those with present data stay
/// among the candidates, so that the user hears of them.
fn spare_folders(project: &Project, all: &mut Candidates) {
    all.retain(|place, candidate| candidate.is_present || !place.is_folder());
    let why =
        format!("Compose deletes no folder, but `longshore down --volumes --yes -p {}` does", project.name);
    for (place, candidate) in all {
        if place.is_folder() {
            candidate.kept_because = Some(why.clone());
        }
    }
}

/// The data that stays, and that a later deploy finds only through the project's record. Returns
/// the names that users gave it.
fn still_needed(project: &Project, session: &Session, all: &Candidates) -> Vec<String> {
    let is_needed = |item: &DataItem| {
        let candidate = all.get(&HostVolume::new(item.node, &item.on_engine));
        let stays = candidate.is_some_and(|candidate| candidate.kept_because.is_some());
        // The compose file alone leads neither to a renamed volume nor to a host's folder.
        let is_hidden = item.given != item.on_engine || matches!(item.kind, DataKind::Folder(_));
        stays && is_hidden
    };
    project.data_items(session).into_iter().filter(is_needed).map(|item| item.given).collect()
}

/// Whether a candidate is to be deleted, but its host is among those that are `away`.
fn is_deleted_later(place: &HostVolume, candidate: &Candidate, away: &[NodeId]) -> bool {
    away.contains(&place.node) && candidate.kept_because.is_none()
}

/// The backups and caches of a project. The caller adds its volumes and folders.
fn data_summary(project: &Project, session: &Session) -> ProjectData {
    let mut data = ProjectData::default();
    data.points = session.points.len() as u32;
    data.target = session.backup.copy.as_ref().map(|copy| copy.target.clone());
    data.is_handed_back = project.removal.is_handed_back;
    let cached = project.last_services().into_iter().filter(|service| service.cache.is_some());
    data.caches = cached.map(|service| cache_name(project.name.as_str(), &service.name)).collect();
    data
}

impl NodeApi {
    /// The records of a project and of its session, which has its backups and volume names. First
    /// the host reports which folders and anonymous volumes the containers have written to.
    async fn records_with_writes(&self, project: &Project) -> Result<(Project, Session), ApiError> {
        let name = &project.name;
        let mut project = project.clone();
        if !project.services.is_empty() {
            self.tend_project(name).await;
            project = self.project_named(name.as_str()).await?.project.into_inner();
        }
        let session = self.session_without_values(name).await?.map(|info| info.session);
        Ok((project, session.unwrap_or_else(|| Session::named(name.clone()))))
    }

    /// Checks that the client has the permissions `needs` to delete the project's data or hand it
    /// back to Compose. Refuses while a restore or another data job could still use that data.
    pub(super) async fn to_give_up_data(
        &self,
        name: &str,
        needs: &[Permission],
    ) -> Result<DataAccess, ApiError> {
        let (api, info) = self.to_change(name, needs).await?;
        api.require_format(FormatLevel::V0_29).await?;
        let (project, session) = api.records_with_writes(&info.project).await?;
        // Any data job but a backup may replace the volumes. A backup counts only once the project
        // is down: until then, the callers only show a plan or refuse.
        if session.is_switching() || (session.job.is_some() && project.is_down()) {
            return Err(session_error(&project.name, SessionError::Busy));
        }
        Ok(DataAccess { api, project, session })
    }

    /// Records that a removed project's data is deleted, or is handed back to Compose.
    pub(super) async fn record_parting(&self, project: &Project, parting: Parting) -> Result<(), ApiError> {
        // The time of the removal keeps this from reaching a later project of the same name.
        let change = ProjectChange::Part { removed: project.began, parting: Box::new(parting) };
        let reply = self.change_project(&project.name, change, policy_for_stopping()).await?;
        reply.map(drop).map_err(|error| project_error(&project.name, error))
    }

    fn data_place(&self, data: String, node: NodeId, location: String) -> DataPlace {
        let mut place = DataPlace::default();
        place.data = data;
        place.node = self.node_name(node);
        place.location = location;
        place
    }

    /// Tells where each volume and folder of a project is.
    pub(super) async fn locate_data(&self, name: &str) -> Result<ProjectData, ApiError> {
        // The host first reports what the containers have written to, so that new data is listed.
        let (project, session) = self.records_with_writes(&self.project_named(name).await?.project).await?;
        let mut data = data_summary(&project, &session);
        for item in project.data_items(&session) {
            let mut place = self.data_place(item.to_string(), item.node, item.on_engine.clone());
            // Whether the data is elsewhere than the compose file suggests. For a folder, the
            // host's answer below decides.
            place.is_renamed = match item.kind {
                DataKind::Anonymous { .. } | DataKind::Folder(_) => true,
                _ => item.given != item.on_engine,
            };
            if matches!(item.kind, DataKind::Folder(_)) {
                // Only the host knows the path. This text stays if it does not answer.
                place.location = format!("projects/{} in the node's state directory", item.on_engine);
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
        for (place, candidate) in all {
            if candidate.kept_because.is_some() {
                continue;
            }
            let mut others =
                projects.iter().map(|info| &info.project).filter(|other| other.name != project.name);
            let user = others.find(|other| other.claims(&place.volume, place.node));
            candidate.kept_because = user.map(|other| format!("the project {} uses it", other.name));
        }
        Ok(())
    }

    /// Deletes the data of a removed project, and reports what stays.
    pub(super) async fn delete_data(
        &self,
        name: &str,
        request: DataDeletion,
    ) -> Result<ProjectData, ApiError> {
        let needs = [Permission::Stop, Permission::Restore];
        let DataAccess { api, project, session } = Box::pin(self.to_give_up_data(name, &needs)).await?;
        if !request.dry_run && !project.is_down() {
            return Err(conflict(
                format!("{name} still has containers"),
                format!("longshore down --volumes -p {name}"),
            ));
        }

        let mut all = candidates(&project, &session);
        if request.keeps_folders {
            spare_folders(&project, &mut all);
        }
        // A node that has left the fleet cannot be asked to delete anything.
        all.retain(|place, _| api.work.points.is_member(place.node));
        let nodes = BTreeSet::from_iter(all.keys().map(|place| place.node));
        api.permit_nodes(Permission::Restore, Some(name), nodes.clone()).await?;
        api.spare_for_others(&project, &mut all).await?;

        let away = api.hosts_away(nodes).await;
        api.refuse_unreachable_data(name, &all, &away)?;

        if !request.dry_run {
            // Write the audit event first. A command that fails after its first deletion never
            // reaches the Raft log, so the event cannot wait for that.
            api.record_in(&project.name, "delete data").await;
        }
        let report = Box::pin(api.delete_candidates(&project, &all, &away, &request)).await?;

        let mut data = data_summary(&project, &session);
        data.places.extend(report.places);
        data.places.extend(api.unrecorded_data(&project));

        if !request.dry_run {
            let leaves_data = !report.kept.is_empty();
            // The project's name stays reserved for its owner if something is left under it.
            Box::pin(api.keep_owner(&project, leaves_data)).await?;
            // `renamed`: the volumes for which a later project gets new names, since an absent host
            // will still delete those with the old names. `kept`: the data that stays on record.
            let renamed = report.deleted_later.difference(&report.kept).cloned().collect();
            let parting = Parting::Deleted { away, renamed, kept: still_needed(&project, &session, &all) };
            Box::pin(api.record_parting(&project, parting)).await?;
        }
        Ok(data)
    }

    /// Those of `nodes` that do not respond. Waits for the verdict on each one that is suspect.
    async fn hosts_away(&self, nodes: BTreeSet<NodeId>) -> Vec<NodeId> {
        for node in &nodes {
            if self.core.peer_state(*node) == PeerState::Suspect {
                self.until_alive_or_failed(*node).await;
            }
        }
        nodes.into_iter().filter(|node| !self.work.points.responds(*node)).collect()
    }

    /// Fails if a host that is `away` has present data that should be deleted. Volumes that a
    /// restore or a move has replaced are no obstacle: their host deletes them when it is back.
    fn refuse_unreachable_data(&self, name: &str, all: &Candidates, away: &[NodeId]) -> Result<(), ApiError> {
        for (place, candidate) in all {
            if candidate.is_present && is_deleted_later(place, candidate, away) {
                let node = self.node_name(place.node);
                return Err(conflict(
                    format!("{node} has the data of {name}, and does not respond; nothing was deleted"),
                    format!("repeat the command when {node} is back, or after `longshore node rm {node}`"),
                ));
            }
        }
        Ok(())
    }

    /// Deletes the candidates that have no reason to stay, one after the other, and reports what
    /// has become of each. Those on the hosts that are `away` are deleted when these are back.
    async fn delete_candidates(
        &self,
        project: &Project,
        all: &Candidates,
        away: &[NodeId],
        request: &DataDeletion,
    ) -> Result<DeletionReport, ApiError> {
        let mut report = DeletionReport::default();
        for (place, candidate) in all {
            let fate = if is_deleted_later(place, candidate, away) {
                if candidate.has_user_chosen_name {
                    report.deleted_later.insert(place.volume.clone());
                }
                let why = format!(
                    "{} does not respond, and deletes it when it is back",
                    self.node_name(place.node)
                );
                Fate::Kept { location: place.volume.clone(), why }
            } else {
                let fate = match candidate.kept_because.clone() {
                    Some(why) => self.locate_kept(place, candidate, why).await,
                    None => self.delete_candidate(project, place, candidate, request).await?,
                };
                if matches!(fate, Fate::Kept { .. }) {
                    report.kept.insert(place.volume.clone());
                }
                fate
            };

            let (location, kept_because) = match fate {
                Fate::Missing => continue,
                Fate::Deleted { location } => (location, None),
                Fate::Kept { location, why } => (location, Some(why)),
            };
            // A host's copy of the user's files has no description, and is not listed.
            let Some(description) = candidate.description.clone() else { continue };
            let mut shown = self.data_place(description, place.node, location);
            shown.kept_because = kept_because;
            report.places.push(shown);
        }
        Ok(report)
    }

    /// Asks the host for the location of a candidate that is not deleted, for the reason `why`.
    /// Returns `Fate::Missing` for a replaced volume that no longer exists.
    async fn locate_kept(&self, place: &HostVolume, candidate: &Candidate, why: String) -> Fate {
        let HostVolume { node, volume } = place;
        if place.is_folder()
            && self.work.points.responds(*node)
            && let Some(found) = self.work.projects.locate(*node, volume.clone()).await
        {
            // `InPlace`: the host uses the user's own folder, and not a copy of it.
            let why = if found.state == FolderState::InPlace { "it is your own".to_owned() } else { why };
            return Fate::Kept { location: found.path, why };
        }

        // The record may name a replaced volume that no longer exists.
        if !candidate.is_present && self.work.points.responds(*node) {
            let found = self.work.projects.find_volumes(*node, vec![volume.clone()]).await;
            if found == Some(vec![Found::Missing]) {
                return Fate::Missing;
            }
        }
        Fate::Kept { location: volume.clone(), why }
    }

    /// Asks the host to delete a candidate. The host checks the record itself, and may still keep
    /// it.
    async fn delete_candidate(
        &self,
        project: &Project,
        place: &HostVolume,
        candidate: &Candidate,
        request: &DataDeletion,
    ) -> Result<Fate, ApiError> {
        let deletion = Deletion {
            project: project.name.clone(),
            // For a removed project, `began` is the time of its removal. Without that time, the
            // host only tells what it would do.
            removed: if request.dry_run { None } else { Some(project.began) },
            volume: place.volume.clone(),
            has_common_name: candidate.has_user_chosen_name,
        };
        Box::pin(self.work.points.delete_at(place.node, deletion)).await.map_err(|failure| {
            conflict(
                format!("cannot delete {}: {failure}", place.volume),
                format!("longshore down --volumes -p {}", project.name),
            )
        })
    }

    /// The data that the record ties to no host, and that therefore stays: each host or container
    /// has its own, or all hosts share it.
    fn unrecorded_data(&self, project: &Project) -> Vec<DataPlace> {
        let mut all = BTreeSet::new();
        for service in project.last_services() {
            let per_container_or_host = project.local_data(&service);
            all.extend(per_container_or_host);
            all.extend(service.setup().loose_volumes.iter().map(|volume| format!("the volume {volume}")));
        }
        let place = |description: String| {
            let mut place = DataPlace::default();
            place.data = description.trim_start_matches("the ").to_owned();
            place.kept_because = Some("it belongs to no single host".to_owned());
            place
        };
        all.into_iter().map(place).collect()
    }
}
