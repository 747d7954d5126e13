//! What stays of a project after `down`: where its data is, and the services that used it. Since
//! release 0.29.0.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::{ProjectError, ProjectReply};
use super::record::{Phase, Project};
use super::saved::SavedProject;
use super::service::{Pin, Service};
use super::table::{Projects, Surroundings};
use crate::container::{Spot, folder_volume, volume_folder, written_path};
use crate::operations::{Operations, RunPlan, SessionId};
use crate::sessions::{Parting, Retained, Session, SessionInfo, is_external, rename_volume, unkept_run};

/// What the record of a project with data remembers after `down`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Removal {
    /// The project before `down`. It has no services if a release before 0.29.0 has removed it.
    pub project: SavedProject,
    /// The wall clock of its last deploy.
    pub deployed_ms: u64,
    /// Its data belongs to Compose, until the next deploy.
    pub is_handed_back: bool,
    /// `down --volumes` has left only some of its data.
    pub is_partly_deleted: bool,
}

/// The present generation of one volume or folder of a project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataItem {
    pub node: NodeId,
    /// The name that users gave it, as in [`Session::volumes`].
    pub given: String,
    pub on_engine: String,
    pub kind: DataKind,
    /// The last deploy has mounted it.
    pub is_used: bool,
}

/// How a compose file names a [`DataItem`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataKind {
    Volume,
    External,
    Anonymous {
        service: String,
        target: String,
    },
    /// With its path as the file has it.
    Folder(String),
    /// An absolute path that no recovery point has.
    HostPath,
}

impl std::fmt::Display for DataItem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.kind {
            DataKind::Volume | DataKind::External => write!(f, "volume {}", self.given),
            DataKind::Anonymous { service, target } => write!(f, "volume {target} of {service}"),
            DataKind::Folder(path) => write!(f, "folder {path}"),
            DataKind::HostPath => write!(f, "folder {}", self.given),
        }
    }
}

impl Project {
    /// The present services, or those that `down` has removed.
    pub fn last_services(&self) -> Vec<Service> {
        if self.services.is_empty() {
            self.removal.project.services_with_stores()
        } else {
            self.services.clone()
        }
    }

    /// The wall clock of the last deploy that was no removal.
    pub fn last_deploy_ms(&self) -> u64 {
        if self.removal.deployed_ms > 0 { self.removal.deployed_ms } else { self.unix_ms }
    }

    /// Whether `down` has ended, so that no container of the project is left.
    pub fn is_down(&self) -> bool {
        // The services keep their addresses until the last step of the removal.
        self.phase == Phase::Removed && self.addresses.is_empty()
    }

    /// All volumes and folders on record, including those that only earlier deploys have used.
    pub fn data_items(&self, session: &Session) -> Vec<DataItem> {
        let services = self.last_services();
        let used: BTreeSet<Pin> = services.iter().flat_map(Service::pins).collect();

        let mut items = Vec::new();
        for (pin, node) in &self.data {
            let is_used = used.contains(pin);
            let (given, kind) = match pin {
                Pin::Folder(path) if path.starts_with('/') => (path.clone(), DataKind::HostPath),
                Pin::Folder(path) => {
                    (folder_volume(self.name.as_str(), path), DataKind::Folder(written_path(path)))
                }
                Pin::Volume(name) => (name.clone(), self.kind_of_volume(name, &services, is_used)),
            };
            let on_engine = session.engine_name(&given).to_owned();
            items.push(DataItem { node: *node, given, on_engine, kind, is_used });
        }
        items
    }

    /// How the compose file names this volume. `is_used`: one of `services` mounts it.
    fn kind_of_volume(&self, name: &str, services: &[Service], is_used: bool) -> DataKind {
        if services.iter().any(|service| is_external(&service.container, name)) {
            return DataKind::External;
        }

        // A service's stores list its anonymous volumes with data. A used volume that is not among
        // them is mounted by name, even if it began as an anonymous one.
        let mut stores = services.iter().flat_map(|service| &service.setup().data.stores);
        if is_used && !stores.any(|store| store.volume == name) {
            return DataKind::Volume;
        }

        // The project's own list says for which service and path an anonymous volume was created.
        match self.stores.written.iter().find(|(_, volume)| *volume == name) {
            Some(((service, Spot::Volume(target)), _)) => {
                DataKind::Anonymous { service: service.clone(), target: target.clone() }
            }
            _ => DataKind::Volume,
        }
    }

    /// Whether this project's data is in a volume that the session `owner` has retained (set aside
    /// until it expires). That happens if the project has since taken the volume's name. `owner`
    /// may be the project's own session, or any other.
    pub fn has_taken(&self, owner: &Session, retained: &Retained) -> bool {
        let volume = &retained.volume;
        if self.data.get(&Pin::of_volume(volume)) != Some(&retained.node) {
            return false;
        }

        let is_another_volume = if self.name == owner.name {
            // A restore has given the project another volume in its place.
            owner.engine_name(volume) != volume.as_str()
        } else {
            // If the volume stands for a folder, it is not this project's: two projects can have a
            // folder with the same relative path.
            volume_folder(volume).is_some()
        };
        // A volume that a data job has left half filled only has the same name.
        !is_another_volume && !owner.has_abandoned(retained)
    }

    /// Whether the project's compose file names this volume, or the project has data in it on
    /// `node`.
    pub fn claims(&self, volume: &str, node: NodeId) -> bool {
        // External and loose volumes (those that tie to no host) may be missing from `data`.
        let names_volume = |service: &Service| {
            is_external(&service.container, volume)
                || service.setup().loose_volumes.iter().any(|loose| loose == volume)
        };
        self.data.get(&Pin::Volume(volume.to_owned())) == Some(&node)
            || self.last_services().iter().any(names_volume)
    }

    /// After `down`: the host with the volumes of the removed services. `None`: no recovery point
    /// can be taken, because the project is not removed, or its data is not all there, or Compose
    /// has it.
    pub fn home_while_down(&self) -> Option<NodeId> {
        if self.phase != Phase::Removed || self.removal.is_handed_back || self.removal.is_partly_deleted {
            return None;
        }
        let services = self.last_services();
        let mut volumes = services.iter().flat_map(|service| service.container.named_volumes());
        volumes.find_map(|volume| self.data.get(&Pin::of_volume(volume)).copied())
    }

    /// Rebuilds the record and the session as they were before `down`, so that a recovery point can
    /// be taken of the data that is left. `None`: [`Self::home_while_down`] finds no such data.
    pub fn before_removal(&self, info: &SessionInfo) -> Option<(Self, SessionInfo)> {
        let home = self.home_while_down()?;
        let saved = &self.removal.project;
        let mut project = Self { phase: Phase::Deployed, services: self.last_services(), ..self.clone() };
        project.removal = Default::default();
        // This brings back which jobs and hooks have completed.
        project.take_progress(saved.clone(), info.now);
        // A user may have stopped the services only to remove them.
        project.daily.stopping.clear();

        // A point is made of runs, and `down` has removed them. These only stand in for them.
        let is_at_home = |volume: &str| self.data.get(&Pin::of_volume(volume)) == Some(&home);
        let has_data = |service: &&Service| {
            service.uses_volumes() && service.container.named_volumes().into_iter().all(is_at_home)
        };
        let mut runs = Vec::new();
        for (position, service) in (0..).zip(project.services.iter().filter(has_data)) {
            let mut container = service.container.clone();
            for (given, on_engine) in &info.session.volumes {
                rename_volume(&mut container, given, on_engine);
            }
            let mut plan = RunPlan::stopped(&service.container_name, container, service.places.clone());
            // A restore of the point must not start a service that had no work left.
            plan.stopped = !service.has_replicas() || saved.completed.contains_key(&service.name);
            runs.push(unkept_run(&info.session, plan, home, position));
        }
        Some((project, SessionInfo { runs, ..info.clone() }))
    }

    /// What the record should remember if `down` removes the project at this moment: the project as
    /// it is deployed, and the time of that deploy. A project without data needs nothing.
    pub(super) fn removal_of(&self, operations: &Operations) -> Removal {
        if self.data.is_empty() {
            return Removal::default();
        }

        let runs = Vec::from_iter(operations.of_project(&self.name));
        match SavedProject::of(self, &runs) {
            Some(project) => Removal { project, deployed_ms: self.unix_ms, ..Removal::default() },
            // The project is not deployed. A second `down` keeps what the first one has saved.
            None => (**self.removal).clone(),
        }
    }

    /// Forgets the data that was deleted. `kept`: the rest, by the names that users gave it.
    fn keep_only(&mut self, kept: &[String]) {
        let pins = BTreeSet::from_iter(kept.iter().map(|given| Pin::of_volume(given)));
        self.data.retain(|pin, _| pins.contains(pin));
        self.stores.written.retain(|_, given| kept.contains(given));
        self.removal.is_partly_deleted = true;
    }

    /// Notes that these volumes on `node` were handed back to Compose. From here on the record
    /// looks as if the fleet had taken the project over from Compose on `node`, and removed it
    /// again.
    fn follow_hand_back(&mut self, node: NodeId, volumes: &[String]) {
        // Only the names that users gave matter here, so a blank session will do.
        let mut items = self.data_items(&Session::named(self.name.clone()));
        items.retain(|item| volumes.contains(&item.given));

        for DataItem { given, kind, .. } in items {
            if matches!(kind, DataKind::Anonymous { .. }) {
                // Compose may give its container a new anonymous volume, and a later take-over must
                // then use that one.
                self.data.remove(&Pin::of_volume(&given));
                self.stores.written.retain(|_, volume| *volume != given);
                continue;
            }
            self.data.insert(Pin::of_volume(&given), node);
            if let Some((_, path)) = volume_folder(&given) {
                // The data is in the user's own folder again.
                self.stores.began_in_place.insert(path.to_owned());
            }
        }
        self.home = Some(node);
        self.removal.is_handed_back = true;
    }
}

impl Projects {
    /// Notes that the data of a removed project was deleted, or handed back to Compose.
    ///
    /// `removed` is [`Project::began`] as the proposer has seen it. A later project of the same
    /// name has another time, so the command cannot reach its data.
    pub(super) fn give_up_data(
        &mut self,
        around: &Surroundings<'_>,
        name: &SessionId,
        removed: LogTime,
        parting: &Parting,
    ) -> ProjectReply {
        let project = self.known_mut(name)?;
        if !project.is_down() || project.began != removed {
            return Err(ProjectError::Outdated);
        }
        if around.data_job(name).is_some() {
            return Err(ProjectError::Busy);
        }

        project.edits += 1;
        let revision = project.revision;
        match parting {
            // A hand-back is only about to copy the data, so the data stays where it is on record.
            Parting::Begin { .. } => {}
            Parting::HandedBack { node, volumes, .. } => project.follow_hand_back(*node, volumes),
            Parting::Deleted { kept, .. } if kept.is_empty() => {
                self.records.remove(name);
            }
            Parting::Deleted { kept, .. } => project.keep_only(kept),
        }
        Ok(revision)
    }
}
