//! What the operator of recovery points can see and do outside the API.

use rand::rngs::SmallRng;

use super::World;
use crate::plan::HostId;

impl World {
    /// The host of a node, and its number of starts, if it is without power.
    pub(crate) fn without_power(&self, node: &str) -> Option<(HostId, u64)> {
        let hosts = self.hosts.lock();
        hosts
            .values()
            .find(|host| host.node_name() == node && !host.has_power)
            .map(|host| (host.id, host.incarnation))
    }

    /// Damages a random pack of a host, or all of them.
    pub(crate) fn rot_packs(&self, id: HostId, all: bool, random: &mut SmallRng) {
        self.hosts.lock()[&id].disk.rot_packs(all, random);
    }

    pub(crate) fn run_applications(&self) {
        self.hosts.lock().values().flat_map(|host| &host.engine).for_each(|engine| engine.run_applications());
    }
}
