//! What the containers of a project have written outside named volumes, and the take-over of a
//! project from Compose. Since release 0.15.0.
//!
//! A *spot* is an anonymous volume or a writable relative path. Once a container has written to it,
//! it becomes a *store*, which counts as a named volume.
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

/// The name of a service, and a spot. Folders belong to the whole project, so their name is empty.
pub type ProjectSpot = (String, Spot);

/// What a project's record knows about its spots: anonymous volumes and writable relative paths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Stores {
    /// The spots with data, each with the name that its volume had before any restore.
    pub written: BTreeMap<ProjectSpot, String>,
    /// The spots whose data cannot pin the project: replicas have written to them, or a container
    /// on another host than that of the project's data.
    pub local: BTreeSet<ProjectSpot>,
    /// The spots that have data, or are meant for it: Redis first writes when it is stopped. An old
    /// and a new container must not use them at once.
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
    /// The spot is the user's own folder, and no copy of it.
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
    let owner = match spot {
        Spot::Volume(_) => service,
        Spot::Folder(_) => "",
    };
    (owner.to_owned(), spot.clone())
}

/// Whether the container of a service mounts this spot.
fn uses(container: &ContainerSpec, key: &ProjectSpot) -> bool {
    let (owner, spot) = key;
    let Some(setup) = &container.service else { return false };
    (owner.is_empty() || setup.service == *owner) && container.has_spot(spot)
}

impl SpotReport {
    fn is_within_limits(&self) -> bool {
        let (Spot::Volume(path) | Spot::Folder(path)) = &self.store.spot;
        [&self.service, path, &self.store.volume].iter().all(|text| text.len() <= TEXT_BYTES_MAX)
    }
}

impl Service {
    /// Whether all its containers would share the data at this spot (an anonymous volume or a
    /// relative folder). Each replica has its own anonymous volumes, and each host its own folders.
    fn can_store(&self, spot: &Spot) -> bool {
        match (self.copies, spot) {
            (Copies::Global, _) => false,
            (Copies::Replicas(count), Spot::Volume(_)) => count <= 1,
            (Copies::Replicas(_), Spot::Folder(_)) => true,
        }
    }
}

impl Stores {
    /// Sets a service's list of stores (the anonymous volumes and folders with data) to those that
    /// it mounts, and likewise its list of spots that only one container may use at a time.
    pub fn give_to(&self, service: &mut Service) {
        let mut stores = Vec::new();
        for (key, volume) in &self.written {
            let (_, spot) = key;
            if uses(&service.container, key) && service.can_store(spot) {
                stores.push(Store { spot: spot.clone(), volume: volume.clone() });
            }
        }
        let used = self.exclusive.iter().filter(|key| uses(&service.container, key));
        let exclusive = used.map(|(_, spot)| spot.clone()).collect();

        if let Some(setup) = &mut service.container.service {
            setup.data.stores = stores;
            setup.data.exclusive = exclusive;
        }
    }

    /// Records folders as stores, which count as named volumes, without waiting for a write: those
    /// that are data from the start, and those that a restore has replaced.
    pub fn declare(&mut self, services: &[Service], session: Option<&Session>) {
        for service in services.iter().filter(|service| service.copies != Copies::Global) {
            let setup = service.setup();
            for source in &setup.data.sources {
                let volume = folder_volume(&setup.project, &source.path);
                let is_restored = session.is_some_and(|session| session.volumes.contains_key(&volume));
                if !source.is_data && !is_restored {
                    continue;
                }

                let key = spot_of(&service.name, &Spot::Folder(source.path.clone()));
                self.written.entry(key).or_insert(volume);
                // In place: containers use the user's own folder, and not a copy of it.
                if source.in_place.is_some() {
                    self.began_in_place.insert(source.path.clone());
                }
            }
        }
    }

    /// The number of spots that count towards [`PINS_MAX`].
    pub(super) fn len(&self) -> usize {
        self.written.len().max(self.exclusive.len())
    }
}

impl Project {
    /// Whether its compose file marks this volume as `external`.
    pub fn declares_external(&self, volume: &str) -> bool {
        self.all_services().any(|service| is_external(&service.container, volume))
    }

    /// Whether a volume that the session `owner` has set aside to expire is an external one of this
    /// project. A volume that a data job has left half filled only has the same name.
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

    /// What the project's host does with the containers that Compose has created for this project.
    /// `None`: nothing yet.
    pub fn handover(&self) -> Option<Handover> {
        match (self.phase, self.stores.take_over) {
            // This deploy takes the project over from Compose.
            (Phase::Deploying, Some(_)) => Some(Handover::Stop),
            _ if self.services.is_empty() => Some(Handover::Return),
            // A rollback may still need them.
            (phase, _) if phase.is_rolling() => None,
            _ => Some(Handover::Remove),
        }
    }

    /// Describes, for users, the data of a service that ties it to no host, since each container or
    /// host has its own.
    pub fn local_data(&self, service: &Service) -> Vec<String> {
        let setup = service.setup();
        let is_local = |spot: &&Spot| {
            let key = spot_of(&service.name, spot);
            // A spot is an anonymous volume or a relative folder. Once written to, it is in
            // `written` if it ties the project to a host, and otherwise in `local`.
            let is_written = self.stores.local.contains(&key) || self.stores.written.contains_key(&key);
            let is_store = setup.data.volume_at(spot).is_some();
            is_written && !is_store && setup.writes_to(spot)
        };

        let mut local = Vec::from_iter(setup.data.exclusive.iter().filter(is_local).map(ToString::to_string));
        if service.copies == Copies::Global {
            // Loose volumes are named volumes that tie a container to no host.
            local.extend(setup.loose_volumes.iter().map(|volume| format!("the volume {volume}")));
        }
        local
    }

    /// Whether a report of `node` about a spot (an anonymous volume or a relative folder) would
    /// change the record.
    pub fn is_news(&self, report: &SpotReport, node: NodeId, runs: &[Kept]) -> bool {
        let key = spot_of(&report.service, &report.store.spot);
        if self.stores.written.contains_key(&key) {
            return false;
        }
        // A write that is only expected adds the spot to `exclusive`, and nothing else.
        if !report.is_written {
            return !self.stores.exclusive.contains(&key);
        }
        // A write makes the spot a store if it can be one, and otherwise adds it to `local`.
        !self.stores.local.contains(&key) || self.can_store(&key, node, runs.iter())
    }

    /// Whether a spot (an anonymous volume or a relative folder) can tie the project to `node`: all
    /// containers that use it are there, and the project has no data elsewhere.
    fn can_store<'a>(&self, key: &ProjectSpot, node: NodeId, runs: impl Iterator<Item = &'a Kept>) -> bool {
        let (_, spot) = key;
        let is_user = |service: &&Service| uses(&service.container, key) && service.can_store(spot);
        let users = Vec::from_iter(self.services.iter().filter(is_user));
        if users.is_empty() {
            return false;
        }

        let runs_of_users = runs.filter(|run| users.iter().any(|user| run.is_of(&user.name)));
        let are_all_there = runs_of_users.flat_map(|run| run.wanted()).all(|(_, copy)| copy.node == node);
        are_all_there && self.pins().values().all(|place| *place == node)
    }

    /// Records the writes that `node` has seen, or expects, in the anonymous volumes and relative
    /// folders of its containers.
    pub(super) fn note_reports(
        &mut self,
        around: &mut Surroundings<'_>,
        node: NodeId,
        reports: Vec<SpotReport>,
    ) -> Result<(), ProjectError> {
        if around.has_active_data_job(&self.name) {
            return Err(ProjectError::Busy);
        }
        if self.stores.len() + reports.len() > PINS_MAX || !reports.iter().all(SpotReport::is_within_limits) {
            return Err(invalid("a project can have 512 volumes and folders, with paths of 1,000 bytes"));
        }

        for report in reports {
            self.note_report(around, node, report);
        }
        self.edits += 1;
        // A written spot may have become a store, which counts as a named volume. The services and
        // containers that mount it must list it too.
        self.share_stores(around.operations, around.sessions.get(&self.name));
        Ok(())
    }

    /// Records one report about a spot (an anonymous volume or a relative folder). The first write
    /// makes the spot a store if it can be one: it then counts as a named volume on `node`.
    fn note_report(&mut self, around: &Surroundings<'_>, node: NodeId, report: SpotReport) {
        let Store { spot, volume } = report.store;
        let key = spot_of(&report.service, &spot);
        // Written yet or not, an old and a new container must not use the spot at once.
        self.stores.exclusive.insert(key.clone());
        if !report.is_written || self.stores.written.contains_key(&key) {
            return;
        }
        if !self.can_store(&key, node, around.operations.of_project(&self.name)) {
            // The data stays local to its container or host, and ties the project to no host.
            self.stores.local.insert(key);
            return;
        }

        // In place: the container writes to the user's own folder, and not to a copy of it.
        if let Spot::Folder(path) = spot
            && report.is_in_place
        {
            self.stores.began_in_place.insert(path);
        }

        // The host knows the volume by its name on the engine, which a restore may have changed.
        let session = around.sessions.get(&self.name);
        let given = session.map_or(volume.as_str(), |session| session.given_name(&volume)).to_owned();
        self.data.insert(Pin::of_volume(&given), node);
        self.stores.local.remove(&key);
        self.stores.written.insert(key, given);
    }

    /// Lets record, services and runs agree on the stores: the anonymous volumes and folders with
    /// data. A restore may have brought runs with fewer stores, or with more.
    pub(crate) fn share_stores(&mut self, operations: &mut Operations, session: Option<&Session>) {
        self.take_stores_of_runs(operations, session);
        for service in self.services.iter_mut().chain(self.previous.iter_mut().flatten()) {
            self.stores.give_to(service);
        }
        for container in operations.containers_of_project(&self.name) {
            self.add_missing_stores(container, session);
        }
    }

    /// Adds the stores that only runs know to the record, under their names from before any
    /// restore.
    fn take_stores_of_runs(&mut self, operations: &Operations, session: Option<&Session>) {
        for setup in operations.of_project(&self.name).filter_map(|run| run.service()) {
            for Store { spot, volume } in &setup.data.stores {
                let given = session.map_or(volume.as_str(), |session| session.given_name(volume));
                self.stores.written.entry(spot_of(&setup.service, spot)).or_insert_with(|| given.to_owned());
            }
        }
    }

    /// Gives the container of a run those stores (anonymous volumes and folders with data) of its
    /// service that it mounts, but does not list.
    fn add_missing_stores(&self, container: &mut ContainerSpec, session: Option<&Session>) {
        let Some(setup) = &container.service else { return };
        let Some(service) = self.service(&setup.service) else { return };
        let mut missing = service.setup().data.stores.clone();
        missing
            .retain(|store| container.has_spot(&store.spot) && setup.data.volume_at(&store.spot).is_none());

        let Some(setup) = &mut container.service else { return };
        for Store { spot, volume: given } in missing {
            let on_engine = session.map_or(given.as_str(), |session| session.engine_name(&given));
            setup.data.stores.push(Store { spot, volume: on_engine.to_owned() });
        }
    }
}
