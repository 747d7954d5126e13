//! The load of simulated hosts, drawn from the seed.
//!
//! Load only influences where nodes place work. So every run has busy and idle hosts, with full and
//! empty disks.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use longshore_node::ports::{ContainerUsage, HostProbe, HostSample};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::SmallRng;

use super::traffic::Traffic;

/// Memory and disk size of every simulated host. A random part of each is free.
const MEMORY_BYTES: u64 = 8 << 30;
const DISK_BYTES: u64 = 64 << 30;

/// Load of a host as measured by one process of its node.
#[derive(Debug)]
pub(super) struct SimHost {
    random: Mutex<SmallRng>,
    traffic: Arc<Traffic>,
    /// At least half of its memory and disk is free.
    has_room: bool,
}

impl SimHost {
    /// `random` is a stream of its own.
    pub(super) fn new(random: SmallRng, traffic: Arc<Traffic>) -> Self {
        Self { random: Mutex::new(random), traffic, has_room: false }
    }

    pub(super) fn with_room(self, has_room: bool) -> Self {
        Self { has_room, ..self }
    }
}

impl HostProbe for SimHost {
    fn sample(&self, _: &[PathBuf]) -> io::Result<HostSample> {
        let mut random = self.random.lock();
        let free = |all: u64| (if self.has_room { all / 2 } else { 0 })..=all;
        Ok(HostSample {
            cpu_busy: random.random_range(0..=1_000),
            memory_bytes: MEMORY_BYTES,
            memory_free_bytes: random.random_range(free(MEMORY_BYTES)),
            disk_bytes: DISK_BYTES,
            disk_free_bytes: random.random_range(free(DISK_BYTES)),
        })
    }

    fn container(&self, id: &str) -> Option<ContainerUsage> {
        self.traffic.usage(id)
    }
}

#[cfg(test)]
mod tests {
    use longshore_node::ports::probe_conforms;

    use super::*;
    use crate::random;

    #[test]
    fn probe_conforms_and_depends_only_on_the_seed() {
        probe_conforms(&SimHost::new(random::stream(1, "load"), Arc::default()), std::path::Path::new("/"));
        let samples = |seed| {
            let host = SimHost::new(random::stream(seed, "load"), Arc::default());
            (0..20).map(|_| host.sample(&[]).unwrap().cpu_busy).collect::<Vec<u16>>()
        };
        assert_eq!(samples(7), samples(7));
        assert_ne!(samples(7), samples(8));
    }
}
