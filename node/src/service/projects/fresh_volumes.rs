//! Finds the volumes that a deploy or a run would start without their former data, and pins their
//! last backups so that these do not expire.
//!
//! A host refuses to start a running project without its data. So only volumes that no container
//! uses at present can begin anew, and an ordinary deploy queries no host.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::{ApiError, DeployFolder};
use longshore_core::{FormatLevel, NodeId};
use longshore_model::container::folder_volume;
use longshore_model::operations::{RunSpec, SessionId};
use longshore_model::projects::{Deployment, Pin, Project};
use longshore_model::sessions::*;

use crate::containers::projects::Found;
use crate::service::NodeApi;

/// A volume that starts without the data that it had.
pub(super) struct FreshVolume {
    /// The name that users gave it.
    volume: String,
    /// What happens to it, as the rest of a sentence that begins with its name.
    what: String,
    /// The last recovery point with its data.
    last_point: Option<PointId>,
    /// The backup target to fetch that point from, if no member has it.
    target: Option<String>,
}

/// A volume that has existed before, and is about to be used again.
struct Candidate {
    volume: String,
    /// The node that had it last.
    was_on: Option<NodeId>,
    /// What the client has seen in it, if the volume is the client's own folder.
    seen_by_client: Option<Found>,
}

impl FreshVolume {
    pub(super) fn note(&self) -> String {
        let note = format!("{} {}", volume_in_words(&self.volume), self.what);
        let from = self.target.as_ref().map(|target| format!(" --target {target}")).unwrap_or_default();
        match self.last_point {
            Some(id) => format!(
                "{note}; its last backup {id} is pinned, and `longshore point restore {id} --force{from}` brings it back"
            ),
            None => note,
        }
    }

    pub(super) fn pin(&self) -> Pin {
        Pin::of_volume(&self.volume)
    }
}

/// The host on which a deploy will use its volumes. `None`: the planner chooses one later.
fn host_of(new: &Deployment, known: Option<&Project>) -> Option<NodeId> {
    if new.abandons_data {
        return new.home;
    }
    let recorded =
        known.and_then(|project| new.services.iter().flat_map(|service| project.data_of(service)).next());
    // Data decides first: that on the project's record, then that which this deploy has found.
    let with_data = recorded.as_ref().or(new.found.first()).map(|(_, node)| *node);
    with_data.or(new.home).or(known.and_then(|project| project.home))
}

/// Whether the client has seen files in those of its own folders that the containers will mount
/// directly, by the volume names of these folders.
fn seen_by_client(session: &Session, new: &Deployment, folders: &[DeployFolder]) -> BTreeMap<String, Found> {
    let mut seen = BTreeMap::new();
    for source in new.services.iter().flat_map(|service| &service.setup().data.sources) {
        let volume = folder_volume(session.name.as_str(), &source.path);
        let Some((_, path)) = &source.in_place else { continue };
        // After a restore or a move, the containers no longer use the client's folder. An absolute
        // path is that of the host that runs the project, which may not be the client's.
        let is_replaced = session.volumes.contains_key(&volume);
        if source.is_absolute() || is_replaced {
            continue;
        }
        if let Some(folder) = folders.iter().find(|folder| folder.local == *path) {
            seen.insert(volume, if folder.is_empty { Found::Empty } else { Found::Filled });
        }
    }
    seen
}

/// The volumes of a deploy that have existed before, and so may start without their former data.
/// Those that a deployed project uses at present count only if the deploy abandons its data.
/// `known`: the project's record, if it has one.
fn candidates(
    info: &SessionInfo,
    known: Option<&Project>,
    new: &Deployment,
    folders: &[DeployFolder],
) -> Vec<Candidate> {
    let session = &info.session;
    // A service with no replicas starts no container, unless it is a job.
    let may_run = new.services.iter().filter(|service| service.needs_image());
    let mut volumes: BTreeSet<&str> = may_run.flat_map(|service| service.container.named_volumes()).collect();
    if known.is_none() {
        // Only the recovery points still know the anonymous volumes and folders of a forgotten
        // project. `covered` has the volumes of the newest point.
        volumes.extend(session.covered.keys().map(String::as_str));
    }
    let is_deployed = known.is_some_and(|project| !project.services.is_empty());
    if is_deployed && !new.abandons_data {
        // These keep their data: a host refuses to start a running project without it.
        for in_use in info.volumes() {
            volumes.remove(session.given_name(&in_use));
        }
    }

    let seen = seen_by_client(session, new, folders);
    let mut candidates = Vec::new();
    for volume in volumes {
        let recorded_host = known.and_then(|project| project.data.get(&Pin::of_volume(volume)).copied());
        let has_existed = recorded_host.is_some() || session.last_point_with(volume).is_some();
        if has_existed {
            candidates.push(Candidate {
                volume: volume.to_owned(),
                was_on: recorded_host.or(session.home),
                seen_by_client: seen.get(volume).copied(),
            });
        }
    }
    candidates
}

impl NodeApi {
    /// The volumes that the services of a deploy would start with, but without their former data.
    pub(super) async fn fresh_volumes_of_deploy(
        &self,
        name: &SessionId,
        known: Option<&Project>,
        new: &Deployment,
        folders: &[DeployFolder],
    ) -> Result<Vec<FreshVolume>, ApiError> {
        let info = self.session_without_values(name).await?.unwrap_or_else(|| SessionInfo {
            session: Session::named(name.clone()),
            runs: Vec::new(),
            values: Values::new(),
            now: Default::default(),
        });
        let hosts = self.work.projects.hosts().states.keys().copied().collect::<Vec<_>>();
        // In a fleet of one host, the host is known even before the project is placed.
        let host = if let [only] = hosts[..] { Some(only) } else { host_of(new, known) };
        Ok(self.find_fresh_volumes(&info.session, candidates(&info, known, new, folders), host).await)
    }

    /// Pins the last backups of the volumes that a plain run, outside a project, would start
    /// without their data. `longshore status` tells the user.
    pub(in crate::service) async fn pin_before_run(
        &self,
        name: &SessionId,
        run: &RunSpec,
        host: NodeId,
    ) -> Result<(), ApiError> {
        let volumes = run.container.named_volumes();
        if volumes.is_empty() || !self.router.knows(FormatLevel::V0_26) {
            return Ok(());
        }
        let Some(info) = self.session_without_values(name).await? else { return Ok(()) };
        let session = &info.session;

        let in_use = info.volumes();
        let mut candidates = Vec::new();
        for on_engine in volumes {
            let is_unused = in_use.iter().all(|used| used != on_engine);
            let volume = session.given_name(on_engine);
            if is_unused && session.last_point_with(volume).is_some() {
                candidates.push(Candidate {
                    volume: volume.to_owned(),
                    was_on: session.home,
                    seen_by_client: None,
                });
            }
        }

        let fresh = self.find_fresh_volumes(session, candidates, Some(host)).await;
        self.pin_last_points(name, &fresh).await
    }

    /// Asks `host` about the candidates, and returns those that would start there without their
    /// former data. `host` is `None` if it is not chosen yet.
    async fn find_fresh_volumes(
        &self,
        session: &Session,
        candidates: Vec<Candidate>,
        host: Option<NodeId>,
    ) -> Vec<FreshVolume> {
        if candidates.is_empty() || !self.router.knows(FormatLevel::V0_26) {
            return Vec::new();
        }
        let names =
            candidates.iter().map(|candidate| session.engine_name(&candidate.volume).to_owned()).collect();
        let on_host = match host.filter(|host| self.work.points.responds(*host)) {
            Some(host) => self.work.projects.find_volumes(host, names).await.unwrap_or_default(),
            None => Vec::new(),
        };

        let mut fresh = Vec::new();
        for (at, Candidate { volume, was_on, seen_by_client }) in candidates.into_iter().enumerate() {
            // `None`: neither the client nor the host could tell what is in the volume.
            let found = seen_by_client.or(on_host.get(at).copied());
            let Some(what) = self.describe_fresh_start(was_on, host, found) else { continue };
            let last_point = self.last_point_with_files(session, &volume).await;
            // Without a backup, nothing shows that an empty volume has ever had data.
            let is_certain = found == Some(Found::Missing) || was_on != host;
            if last_point.is_some() || is_certain {
                // The backup target to fetch the point from, if no member of the fleet has it.
                let target = last_point.and_then(|id| self.only_target_of(session, id));
                fresh.push(FreshVolume { volume, what, last_point, target });
            }
        }
        fresh
    }

    /// The last recovery point with `volume`, unless the volume is known to be empty in it.
    async fn last_point_with_files(&self, session: &Session, volume: &str) -> Option<PointId> {
        let point = session.last_point_with(volume)?;
        let filled = self.work.points.filled_volumes(point).await;
        filled.is_none_or(|names| names.iter().any(|name| name == volume)).then_some(point.id)
    }

    /// The backup target from which a recovery point must be fetched. `None`: a member of the fleet
    /// has the point, or there is no target. After a rebuild of the fleet, the points of a project
    /// that was down are only at the target.
    fn only_target_of(&self, session: &Session, id: PointId) -> Option<String> {
        if session.point(id)?.complete().any(|node| self.work.points.is_member(node)) {
            return None;
        }
        session.backup.copy.as_ref().map(|copy| copy.target.clone())
    }

    /// Says why a volume that `was_on` one node starts without its data on `host`. `found` is what
    /// it contains there, or `None` if that is unknown. Returns `None` if the volume keeps its
    /// data.
    fn describe_fresh_start(
        &self,
        was_on: Option<NodeId>,
        host: Option<NodeId>,
        found: Option<Found>,
    ) -> Option<String> {
        let elsewhere = was_on.filter(|node| Some(*node) != host).map(|node| self.node_name(node));
        let host = host.map_or_else(|| "its new host".to_owned(), |node| self.node_name(node));
        match (elsewhere, found) {
            (Some(former), Some(Found::Filled)) => Some(format!(
                "begins anew with what {host} has, which may be older than its data on {former}"
            )),
            (Some(former), _) => Some(format!("begins anew on {host}: its data was on {former}")),
            (None, Some(Found::Missing)) => Some(format!("begins anew: {host} no longer has it")),
            (None, Some(Found::Empty)) => Some(format!("begins anew: it is empty on {host}")),
            (None, None) => Some(format!("may begin anew: {host} cannot tell whether it still has it")),
            (None, Some(Found::Filled | Found::Unreadable)) => None,
        }
    }

    /// Pins the last backup of each volume, so that it does not expire. Call it before the new
    /// containers are on record, since their first recovery point is due at once.
    pub(super) async fn pin_last_points(
        &self,
        name: &SessionId,
        fresh_volumes: &[FreshVolume],
    ) -> Result<(), ApiError> {
        for fresh in fresh_volumes {
            let Some(point) = fresh.last_point else { continue };
            let volume = fresh.volume.clone();
            let change = BackupChange::KeepLast { point, volume, fate: VolumeFate::BeganAnew };
            self.change_session(name, &format!("pin {point}"), SessionChange::Backup(change)).await?;
        }
        Ok(())
    }
}
