//! What the containers of a project have written outside named volumes, and the take-over of a
//! project from Compose. Since release 0.15.0.
//!
//! Only a host can see a write, so it reports one. The record then gives the store to the services
//! and to their runs, whose containers have it already and keep running.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use super::command::{ProjectError, invalid};
use super::record::{PINS_MAX, Phase, Project};
use super::service::{Copies, Pin, Service};
use super::table::Surroundings;
use crate::container::{ContainerSpec, Spot, Store, folder_volume};
use crate::operations::{Kept, Operations};
use crate::sessions::{Retained, Session, VolumePlaces, is_external};

/// Most bytes of a target, a path, or the name of a volume.
const TEXT_BYTES_MAX: usize = 1_000;

/// A spot of a project. Anonymous volumes belong to a service; the service of a folder is empty.
pub type ProjectSpot = (String, Spot);

/// A part of a project's record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Stores {
    /// With the names that their volumes had before any restore.
    pub written: BTreeMap<ProjectSpot, String>,
    /// Written to by replicas, or on another host than that of the project's data.
    pub local: BTreeSet<ProjectSpot>,
    /// All that are meant for data, or have some. Redis, for one, first writes when it is stopped.
    pub exclusive: BTreeSet<ProjectSpot>,
    /// The folders whose data began in the user's own folder. That is no source of files any more.
    pub began_in_place: BTreeSet<String>,
    /// The host on which this deploy replaces the containers of Compose.
    pub take_over: Option<NodeId>,
}

/// A host's report that a container has written to a spot, or is likely to.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SpotReport {
    pub service: String,
    pub store: Store,
    pub is_written: bool,
    /// It is the user's own folder.
    pub is_in_place: bool,
}

/// What becomes of the containers of Compose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handover {
    Stop,
    /// Nothing of the project is left, so they run again.
    Return,
    Remove,
}

/// The key of a service's spot in [`Stores`].
pub fn spot_of(service: &str, spot: &Spot) -> ProjectSpot {
    (if matches!(spot, Spot::Volume(_)) { service } else { "" }.to_owned(), spot.clone())
}

fn uses(container: &ContainerSpec, (service, spot): &ProjectSpot) -> bool {
    let is_its = |own: &str| service.is_empty() || own == service;
    container.service.as_ref().is_some_and(|setup| is_its(&setup.service)) && container.has_spot(spot)
}

impl Service {
    /// Whether all its containers would use one store at this spot.
    fn can_store(&self, spot: &Spot) -> bool {
        match (self.copies, spot) {
            (Copies::Global, _) => false,
            (Copies::Replicas(count), Spot::Volume(_)) => count <= 1,
            (Copies::Replicas(_), Spot::Folder(_)) => true,
        }
    }
}

impl Stores {
    /// Gives a service its stores, and takes those away that it does not mount any more.
    pub fn give_to(&self, service: &mut Service) {
        let is_used = |key: &&ProjectSpot| uses(&service.container, key);
        let stored = self.written.iter().filter(|(key, _)| is_used(key) && service.can_store(&key.1));
        let stores = stored.map(|((_, spot), volume)| Store { spot: spot.clone(), volume: volume.clone() });
        let stores = stores.collect();
        let exclusive = self.exclusive.iter().filter(is_used).map(|(_, spot)| spot.clone()).collect();
        if let Some(setup) = &mut service.container.service {
            (setup.data.stores, setup.data.exclusive) = (stores, exclusive);
        }
    }

    /// Adds the folders that are data from the start, or that a recovery point has replaced.
    pub fn declare(&mut self, services: &[Service], session: Option<&Session>) {
        for setup in services.iter().filter(|it| it.copies != Copies::Global).map(Service::setup) {
            for source in &setup.data.sources {
                let volume = folder_volume(&setup.project, &source.path);
                if source.is_data || session.is_some_and(|it| it.volumes.contains_key(&volume)) {
                    self.written.entry(spot_of("", &Spot::Folder(source.path.clone()))).or_insert(volume);
                    self.began_in_place.extend(source.in_place.as_ref().map(|_| source.path.clone()));
                }
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.written.len().max(self.exclusive.len())
    }
}

impl Project {
    /// Whether its compose file marks this volume as `external`.
    pub fn declares_external(&self, volume: &str) -> bool {
        self.all_services().any(|service| is_external(&service.container, volume))
    }

    /// Whether a volume that `owner` has retained is an external one of this project. A volume that
    /// a job has left half filled only has the same name.
    pub fn needs_external(&self, owner: &Session, retained: &Retained) -> bool {
        let is_there = self.data.get(&Pin::of_volume(&retained.volume)) == Some(&retained.node);
        self.declares_external(&retained.volume) && (is_there || !owner.has_abandoned(retained))
    }

    /// [`Self::data`], by the names of volumes.
    pub(crate) fn volume_places(&self) -> VolumePlaces {
        let volume_of = |pin: &Pin| match pin {
            Pin::Volume(name) => name.clone(),
            Pin::Folder(path) => folder_volume(self.name.as_str(), path),
        };
        self.data.iter().map(|(pin, node)| (volume_of(pin), *node)).collect()
    }

    /// What its host does with the containers of Compose. `None`: it waits.
    pub fn handover(&self) -> Option<Handover> {
        match (self.phase, self.stores.take_over) {
            (Phase::Deploying, Some(_)) => Some(Handover::Stop),
            _ if self.services.is_empty() => Some(Handover::Return),
            (phase, _) => (!phase.is_rolling()).then_some(Handover::Remove),
        }
    }

    /// The data of a service of which each container or host has its own, in words.
    pub fn local_data(&self, service: &Service) -> Vec<String> {
        let setup = service.setup();
        let is_local = |spot: &&Spot| {
            let key = spot_of(&service.name, spot);
            let is_written = self.stores.local.contains(&key) || self.stores.written.contains_key(&key);
            is_written && setup.data.volume_at(spot).is_none() && setup.writes_to(spot)
        };
        let local = setup.data.exclusive.iter().filter(is_local).map(ToString::to_string);
        let own = setup.loose_volumes.iter().filter(|_| service.copies == Copies::Global);
        local.chain(own.map(|volume| format!("the volume {volume}"))).collect()
    }

    /// Whether a report of `node` would change the record.
    pub fn is_news(&self, report: &SpotReport, node: NodeId, runs: &[Kept]) -> bool {
        let (key, stores) = (spot_of(&report.service, &report.store.spot), &self.stores);
        match report.is_written {
            _ if stores.written.contains_key(&key) => false,
            true => !stores.local.contains(&key) || self.can_store(&key, node, runs.iter()),
            false => !stores.exclusive.contains(&key),
        }
    }

    /// Whether a spot can tie the project to `node`: all that uses it is there, and no other data is
    /// elsewhere.
    fn can_store<'a>(&self, key: &ProjectSpot, node: NodeId, runs: impl Iterator<Item = &'a Kept>) -> bool {
        let users = || self.services.iter().filter(|it| uses(&it.container, key) && it.can_store(&key.1));
        let is_user = |name: &str| users().any(|it| it.name == name);
        let mut copies = runs
            .filter(|run| run.service().is_some_and(|setup| is_user(&setup.service)))
            .flat_map(|run| run.wanted());
        users().next().is_some()
            && copies.all(|(_, copy)| copy.node == node)
            && self.pins().values().all(|place| *place == node)
    }

    pub(super) fn note_reports(
        &mut self,
        around: &mut Surroundings<'_>,
        node: NodeId,
        reports: Vec<SpotReport>,
    ) -> Result<(), ProjectError> {
        let session = around.sessions.get(&self.name);
        if around.has_job(&self.name) {
            return Err(ProjectError::Busy);
        }
        let is_short = |SpotReport { service, store: Store { spot, volume }, .. }: &SpotReport| {
            let (Spot::Volume(text) | Spot::Folder(text)) = spot;
            [service, text, volume].iter().all(|it| it.len() <= TEXT_BYTES_MAX)
        };
        if self.stores.len() + reports.len() > PINS_MAX || !reports.iter().all(is_short) {
            return Err(invalid("a project can have 512 volumes and folders, with paths of 1,000 bytes"));
        }
        for SpotReport { service, store: Store { spot, volume }, is_written, is_in_place } in reports {
            let key = spot_of(&service, &spot);
            self.stores.exclusive.insert(key.clone());
            if !is_written || self.stores.written.contains_key(&key) {
                continue;
            }
            if !self.can_store(&key, node, around.operations.of_project(&self.name)) {
                self.stores.local.insert(key);
                continue;
            }
            let given = session.map_or(&*volume, |session| session.given_name(&volume)).to_owned();
            if let (Spot::Folder(path), true) = (spot, is_in_place) {
                self.stores.began_in_place.insert(path);
            }
            self.data.insert(Pin::of_volume(&given), node);
            self.stores.local.remove(&key);
            self.stores.written.insert(key, given);
        }
        self.edits += 1;
        self.share_stores(around.operations, session);
        Ok(())
    }

    /// Lets record, services and runs agree on the stores. A restore may have brought runs with
    /// fewer stores, or with more.
    pub(crate) fn share_stores(&mut self, operations: &mut Operations, session: Option<&Session>) {
        for setup in operations.of_project(&self.name).filter_map(|run| run.service()) {
            for Store { spot, volume } in &setup.data.stores {
                let given = session.map_or(&**volume, |session| session.given_name(volume));
                self.stores.written.entry(spot_of(&setup.service, spot)).or_insert_with(|| given.to_owned());
            }
        }
        let Self { services, previous, stores, name, .. } = self;
        services.iter_mut().chain(previous.iter_mut().flatten()).for_each(|it| stores.give_to(it));
        for container in operations.containers_of_project(name) {
            let service = container.service.as_ref().map(|setup| &setup.service);
            let service = services.iter().find(|it| Some(&it.name) == service);
            let mut lacking = service.map(|it| it.setup().data.stores.clone()).unwrap_or_default();
            lacking.retain(|store| container.has_spot(&store.spot));
            let Some(setup) = &mut container.service else { continue };
            lacking.retain(|store| setup.data.volume_at(&store.spot).is_none());
            for Store { spot, volume } in lacking {
                let volume = session.and_then(|it| it.volumes.get(&volume)).cloned().unwrap_or(volume);
                setup.data.stores.push(Store { spot, volume });
            }
        }
    }
}
