//! Limits the connections that wait for a container, so that no service can take all places.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::table::Target;

/// A service gets another place only while it has fewer than are free. So one service can have half
/// of these, and some always stay free for the next one.
const PLACES: usize = 8192;

/// The names of a project and of its service.
type ServiceName = (String, String);

#[derive(Debug, Default)]
pub(crate) struct WaitingRoom(Mutex<Taken>);

#[derive(Debug, Default)]
struct Taken {
    total: usize,
    by_service: BTreeMap<ServiceName, usize>,
}

/// Counts as a waiting connection until it is dropped.
pub(crate) struct Place<'a> {
    room: &'a WaitingRoom,
    service: ServiceName,
}

impl WaitingRoom {
    /// `None`: the service has its share.
    pub(crate) fn enter(&self, target: &Target) -> Option<Place<'_>> {
        let service = (target.project.clone(), target.service.clone());
        let mut taken = self.0.lock();
        let own = taken.by_service.get(&service).copied().unwrap_or(0);
        if own >= PLACES - taken.total {
            return None;
        }

        taken.total += 1;
        taken.by_service.insert(service.clone(), own + 1);
        Some(Place { room: self, service })
    }

    /// How many connections wait, for all services together.
    pub(crate) fn count(&self) -> usize {
        self.0.lock().total
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut taken = self.room.0.lock();
        taken.total -= 1;
        match taken.by_service.get_mut(&self.service) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(taken.by_service.remove(&self.service)),
        }
    }
}
