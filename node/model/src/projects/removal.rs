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

/// A part of the record of a removed project with data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Removal {
    /// Without services if an earlier release has removed the project.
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
        self.phase == Phase::Removed && self.addresses.is_empty()
    }

    /// All data on record, also what earlier deploys have left behind.
    pub fn data_items(&self, session: &Session) -> Vec<DataItem> {
        let services = self.last_services();
        let used: BTreeSet<Pin> = services.iter().flat_map(Service::pins).collect();
        let item = |(pin, node): (&Pin, &NodeId)| {
            let is_used = used.contains(pin);
            let (given, kind) = match pin {
                Pin::Folder(path) if path.starts_with('/') => (path.clone(), DataKind::HostPath),
                Pin::Folder(path) => {
                    (folder_volume(self.name.as_str(), path), DataKind::Folder(written_path(path)))
                }
                Pin::Volume(name) => (name.clone(), self.kind_of_volume(name, &services, is_used)),
            };
            DataItem { node: *node, on_engine: session.engine_name(&given).to_owned(), given, kind, is_used }
        };
        self.data.iter().map(item).collect()
    }

    fn kind_of_volume(&self, name: &str, services: &[Service], is_used: bool) -> DataKind {
        if services.iter().any(|service| is_external(&service.container, name)) {
            return DataKind::External;
        }
        // A user may mount a former anonymous volume by its name.
        let is_store = services.iter().flat_map(|it| &it.setup().data.stores).any(|it| it.volume == name);
        match self.stores.written.iter().find(|(_, volume)| *volume == name) {
            Some(((service, Spot::Volume(target)), _)) if is_store || !is_used => {
                DataKind::Anonymous { service: service.clone(), target: target.clone() }
            }
            _ => DataKind::Volume,
        }
    }

    /// Whether this project counts on a volume that `owner` has retained, as after it has taken the
    /// name. One that a job has left half filled only has the same name.
    pub fn has_taken(&self, owner: &Session, retained: &Retained) -> bool {
        let is_own = self.name == owner.name;
        let is_replaced = is_own && owner.engine_name(&retained.volume) != retained.volume;
        let is_foreign_folder = !is_own && volume_folder(&retained.volume).is_some();
        let is_there = self.data.get(&Pin::of_volume(&retained.volume)) == Some(&retained.node);
        is_there && !is_replaced && !is_foreign_folder && !owner.has_abandoned(retained)
    }

    /// Whether its compose file has this volume, or its data on `node` is in it.
    pub fn claims(&self, volume: &str, node: NodeId) -> bool {
        let names_it = |service: &Service| {
            is_external(&service.container, volume)
                || service.setup().loose_volumes.iter().any(|it| it == volume)
        };
        self.data.get(&Pin::Volume(volume.to_owned())) == Some(&node)
            || self.last_services().iter().any(names_it)
    }

    /// The host with the data that the removed services have used, if a point of it can be taken.
    pub fn home_while_down(&self) -> Option<NodeId> {
        if self.phase != Phase::Removed || self.removal.is_handed_back || self.removal.is_partly_deleted {
            return None;
        }
        let services = self.last_services();
        let mut volumes = services.iter().flat_map(|service| service.container.named_volumes());
        volumes.find_map(|volume| self.data.get(&Pin::of_volume(volume)).copied())
    }

    /// The record and the session as they were before `down`, for a point of the data that is left.
    pub fn before_removal(&self, info: &SessionInfo) -> Option<(Self, SessionInfo)> {
        let home = self.home_while_down()?;
        let saved = &self.removal.project;
        let mut project = Self { phase: Phase::Deployed, services: self.last_services(), ..self.clone() };
        project.removal = Default::default();
        project.take_progress(saved.clone(), info.now);
        // A user may have stopped the services only to remove them.
        project.daily.stopping.clear();

        let has_data = |service: &&Service| {
            let volumes = service.container.named_volumes();
            !volumes.is_empty() && volumes.iter().all(|it| self.data.get(&Pin::of_volume(it)) == Some(&home))
        };
        let run = |(service, position): (&Service, u32)| {
            let mut container = service.container.clone();
            for (given, on_engine) in &info.session.volumes {
                rename_volume(&mut container, given, on_engine);
            }
            let mut plan = RunPlan::stopped(&service.container_name, container, service.places.clone());
            plan.stopped = !service.has_replicas() || saved.completed.contains_key(&service.name);
            unkept_run(&info.session, plan, home, position)
        };
        let runs = project.services.iter().filter(has_data).zip(0..).map(run).collect();
        Some((project, SessionInfo { runs, ..info.clone() }))
    }

    /// What its removal keeps.
    pub(super) fn removal_of(&self, operations: &Operations) -> Removal {
        let runs = Vec::from_iter(operations.of_project(&self.name));
        match SavedProject::of(self, &runs) {
            _ if self.data.is_empty() => Removal::default(),
            Some(project) => Removal { project, deployed_ms: self.unix_ms, ..Removal::default() },
            None => (**self.removal).clone(),
        }
    }

    /// Forgets the data that was deleted.
    fn keep_only(&mut self, kept: &[String]) {
        let pins = BTreeSet::from_iter(kept.iter().map(|given| Pin::of_volume(given)));
        self.data.retain(|pin, _| pins.contains(pin));
        self.stores.written.retain(|_, given| kept.contains(given));
        self.removal.is_partly_deleted = true;
    }

    /// From here on it is like a project that was taken over on `node`, and removed again.
    fn follow_hand_back(&mut self, node: NodeId, volumes: &[String]) {
        let items = self.data_items(&Session::named(self.name.clone()));
        for DataItem { given, kind, .. } in items.into_iter().filter(|it| volumes.contains(&it.given)) {
            if matches!(kind, DataKind::Anonymous { .. }) {
                // Compose may give its container another one, which a take-over must then prefer.
                self.data.remove(&Pin::of_volume(&given));
                self.stores.written.retain(|_, volume| *volume != given);
                continue;
            }
            self.data.insert(Pin::of_volume(&given), node);
            self.stores.began_in_place.extend(volume_folder(&given).map(|(_, path)| path.to_owned()));
        }
        self.home = Some(node);
        self.removal.is_handed_back = true;
    }
}

impl Projects {
    /// `removed`: [`Project::began`] as the proposer has seen it. A later project of the same name
    /// has another one.
    pub(super) fn give_up_data(
        &mut self,
        around: &Surroundings<'_>,
        name: &SessionId,
        removed: LogTime,
        parting: &Parting,
    ) -> ProjectReply {
        let project = self.get_mut(name).ok_or(ProjectError::Unknown)?;
        if !project.is_down() || project.began != removed {
            return Err(ProjectError::Outdated);
        }
        if around.sessions.get(name).is_some_and(|session| session.job.is_some()) {
            return Err(ProjectError::Busy);
        }
        project.edits += 1;
        let revision = project.revision;
        match parting {
            Parting::Begin { .. } => {}
            Parting::HandedBack { node, volumes, .. } => project.follow_hand_back(*node, volumes),
            Parting::Deleted { kept, .. } if kept.is_empty() => drop(self.records.remove(name)),
            Parting::Deleted { kept, .. } => project.keep_only(kept),
        }
        Ok(revision)
    }
}
