//! What the operator of a mirrored project can see and do outside the API.

use std::sync::Arc;

use super::World;
use crate::engine::{HostEngine, mirrors};
use crate::plan::HostId;

impl World {
    /// Gives all hosts the means to mirror, and drives their copies forever.
    pub(crate) async fn run_mirrors(self: &Arc<Self>) {
        let clocks = Vec::from_iter(self.hosts.lock().values().map(|host| Arc::clone(&host.clock)));
        let fabric = Arc::clone(&self.fabric);
        let reaches = move |from, to| fabric.reached_from(from, fabric.address_of(to)).is_some();
        mirrors::run(self.engines().into_iter().zip(clocks).collect(), Box::new(reaches)).await;
    }

    pub(crate) fn engine(&self, id: HostId) -> HostEngine {
        self.hosts.lock()[&id].engine.clone().expect("the plan gives each host an engine")
    }

    /// Kills a host's node until [`Self::revive`]. Its containers and its copies go on.
    pub(crate) fn kill_node(self: &Arc<Self>, id: HostId) {
        self.host_mut(id, |host| host.is_dead = true);
        self.kill(id, false);
    }

    pub(crate) fn revive(self: &Arc<Self>, id: HostId) {
        self.host_mut(id, |host| host.is_dead = false);
        self.start(id);
    }

    /// The names of the notes that a host's node has of its copies.
    pub(crate) fn notes_of_copies(&self, id: HostId) -> Vec<String> {
        self.hosts.lock()[&id].disk.names_in("mirror-notes")
    }
}
