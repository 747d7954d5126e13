//! Finds the volumes that a deploy or a run begins anew, and pins their last backups.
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
pub(super) struct Beginning {
    /// The name that users gave it.
    volume: String,
    /// The rest of a sentence about the volume.
    what: String,
    last_point: Option<PointId>,
    /// The target to fetch that point from, if no member has it.
    target: Option<String>,
}

/// A volume that is about to be used again.
struct Candidate {
    volume: String,
    /// The node that had it last.
    was_on: Option<NodeId>,
    /// What the client has seen, if the volume is the client's own folder.
    seen: Option<Found>,
}

impl Beginning {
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
    let placed = known.into_iter().flat_map(|project| new.services.iter().flat_map(|it| project.data_of(it)));
    let pinned = placed.chain(new.found.iter().cloned()).map(|(_, node)| node).next();
    pinned.or(new.home).or(known.and_then(|project| project.home))
}

/// What the client has seen in those of its folders that a deploy uses in place.
fn seen_by_client(session: &Session, new: &Deployment, folders: &[DeployFolder]) -> BTreeMap<String, Found> {
    let mut seen = BTreeMap::new();
    for source in new.services.iter().flat_map(|service| &service.setup().data.sources) {
        let volume = folder_volume(session.name.as_str(), &source.path);
        let Some((_, path)) = &source.in_place else { continue };
        if source.is_absolute() || session.volumes.contains_key(&volume) {
            continue;
        }
        if let Some(folder) = folders.iter().find(|folder| folder.local == *path) {
            seen.insert(volume, if folder.is_empty { Found::Empty } else { Found::Filled });
        }
    }
    seen
}

fn candidates(
    info: &SessionInfo,
    known: Option<&Project>,
    new: &Deployment,
    folders: &[DeployFolder],
) -> Vec<Candidate> {
    let session = &info.session;
    let running = new.services.iter().filter(|service| service.needs_image());
    let mut volumes: BTreeSet<&str> = running.flat_map(|service| service.container.named_volumes()).collect();
    if known.is_none() {
        // Only the points still know the anonymous volumes and folders of a forgotten project.
        volumes.extend(session.covered.keys().map(String::as_str));
    }
    let is_deployed = known.is_some_and(|project| !project.services.is_empty());
    if is_deployed && !new.abandons_data {
        for in_use in info.volumes() {
            volumes.remove(session.given_name(&in_use));
        }
    }

    let seen = seen_by_client(session, new, folders);
    let candidate = |volume: &str| {
        let placed = known.and_then(|project| project.data.get(&Pin::of_volume(volume)).copied());
        let has_existed = placed.is_some() || session.last_point_with(volume).is_some();
        has_existed.then(|| Candidate {
            volume: volume.to_owned(),
            was_on: placed.or(session.home),
            seen: seen.get(volume).copied(),
        })
    };
    volumes.into_iter().filter_map(candidate).collect()
}

impl NodeApi {
    pub(super) async fn beginnings_of_deploy(
        &self,
        name: &SessionId,
        known: Option<&Project>,
        new: &Deployment,
        folders: &[DeployFolder],
    ) -> Result<Vec<Beginning>, ApiError> {
        let info = self.session(name, false).await?.unwrap_or_else(|| SessionInfo {
            session: Session::named(name.clone()),
            runs: Vec::new(),
            values: Values::new(),
            now: Default::default(),
        });
        let hosts = self.work.projects.hosts().states.keys().copied().collect::<Vec<_>>();
        let host = if let [only] = hosts[..] { Some(only) } else { host_of(new, known) };
        Ok(self.beginnings(&info.session, candidates(&info, known, new, folders), host).await)
    }

    /// Does for a plain run what a deploy does for a project. `status` tells the user.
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
        let Some(info) = self.session(name, false).await? else { return Ok(()) };
        let session = &info.session;
        let in_use = info.volumes();
        let candidates = volumes
            .into_iter()
            .filter(|volume| in_use.iter().all(|used| used != volume))
            .map(|volume| session.given_name(volume))
            .filter(|volume| session.last_point_with(volume).is_some())
            .map(|volume| Candidate { volume: volume.to_owned(), was_on: session.home, seen: None })
            .collect();
        let beginnings = self.beginnings(session, candidates, Some(host)).await;
        self.pin_last_points(name, beginnings).await
    }

    async fn beginnings(
        &self,
        session: &Session,
        candidates: Vec<Candidate>,
        host: Option<NodeId>,
    ) -> Vec<Beginning> {
        if candidates.is_empty() || !self.router.knows(FormatLevel::V0_26) {
            return Vec::new();
        }
        let names = candidates.iter().map(|it| session.engine_name(&it.volume).to_owned()).collect();
        let on_host = match host.filter(|host| self.work.points.responds(*host)) {
            Some(host) => self.work.projects.find_volumes(host, names).await.unwrap_or_default(),
            None => Vec::new(),
        };

        let mut beginnings = Vec::new();
        for (at, Candidate { volume, was_on, seen }) in candidates.into_iter().enumerate() {
            let found = seen.or(on_host.get(at).copied());
            let Some(what) = self.describe_beginning(was_on, host, found) else { continue };
            let last_point = self.last_point_with_files(session, &volume).await;
            // Without a backup, nothing shows that an empty volume has ever had data.
            let is_certain = found == Some(Found::Missing) || was_on != host;
            if last_point.is_some() || is_certain {
                let target = last_point.and_then(|id| self.only_target_of(session, id));
                beginnings.push(Beginning { volume, what, last_point, target });
            }
        }
        beginnings
    }

    async fn last_point_with_files(&self, session: &Session, volume: &str) -> Option<PointId> {
        let point = session.last_point_with(volume)?;
        let filled = self.work.points.filled_volumes(point).await;
        filled.is_none_or(|names| names.iter().any(|name| name == volume)).then_some(point.id)
    }

    /// After a rebuild, the points of a project that was down are only in its target.
    fn only_target_of(&self, session: &Session, id: PointId) -> Option<String> {
        if session.point(id)?.complete().any(|node| self.work.points.is_member(node)) {
            return None;
        }
        session.backup.copy.as_ref().map(|copy| copy.target.clone())
    }

    /// `None`: the volume goes on with its data.
    fn describe_beginning(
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

    /// Call it before the containers are on record, since their first point is due at once.
    pub(super) async fn pin_last_points(
        &self,
        name: &SessionId,
        beginnings: Vec<Beginning>,
    ) -> Result<(), ApiError> {
        for Beginning { volume, last_point, .. } in beginnings {
            let Some(point) = last_point else { continue };
            let change = BackupChange::KeepLast { point, volume, fate: VolumeFate::BeganAnew };
            self.change_session(name, &format!("pin {point}"), SessionChange::Backup(change)).await?;
        }
        Ok(())
    }
}
