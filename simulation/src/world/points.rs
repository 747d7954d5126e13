//! What the operator of recovery points can see and do outside the API.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use longshore_node::docker::BoxFuture;
use longshore_node::ports::{ConnectTarget, Fence};
use longshore_offsite::MemoryObjects;
use rand::rngs::SmallRng;

use super::World;
use crate::engine::HostEngine;
use crate::plan::{Fault, HostId};
use crate::runtime;
use crate::runtime::{EPOCH_UNIX_MS, global_ns};

/// What it takes to ask a host's power supply.
const FENCE_TIME: Duration = Duration::from_millis(300);

/// Only the plan turns hosts off. This finds out whether it has.
struct PowerSupply(Weak<World>);

impl Fence for PowerSupply {
    fn turn_off(&self, node: String, _: IpAddr) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            runtime::sleep_global(FENCE_TIME).await;
            let is_off = self.0.upgrade().is_some_and(|world| world.without_power(&node).is_some());
            is_off.then_some(()).ok_or_else(|| "it has power".to_owned())
        })
    }
}

/// The one target, whatever its URL.
pub(crate) struct Bucket {
    pub(crate) objects: MemoryObjects,
    /// How far all wall clocks were set forward.
    passed_ms: Arc<AtomicU64>,
}

impl Bucket {
    pub(super) fn new() -> Self {
        let passed_ms = Arc::new(AtomicU64::new(0));
        let passed = Arc::clone(&passed_ms);
        let clock = move || EPOCH_UNIX_MS + global_ns() / 1_000_000 + passed.load(Ordering::Relaxed);
        Self { objects: MemoryObjects::new().with_clock(clock), passed_ms }
    }

    pub(super) fn connector(&self) -> ConnectTarget {
        let objects = self.objects.clone();
        Arc::new(move |_, _| Ok(Arc::new(objects.clone())))
    }
}

impl World {
    /// Sets the wall clocks of all hosts and of the bucket forward.
    pub(crate) fn let_time_pass(&self, ms: u64) {
        self.bucket.passed_ms.fetch_add(ms, Ordering::Relaxed);
        self.hosts.lock().values().for_each(|host| host.clock.step_wall(ms as i64));
    }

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

    /// The names and sizes of the packs on a node's disk. `None`: that disk was wiped.
    pub(crate) fn packs_of(&self, node: &str) -> Option<Vec<(String, usize)>> {
        Some(self.hosts.lock().values().find(|host| host.node_name() == node)?.disk.packs())
    }

    /// The host that the plan takes out of the fleet, if any.
    pub(crate) fn departing(&self) -> Option<HostId> {
        self.plan.faults.iter().find_map(|scheduled| match scheduled.fault {
            Fault::Leave { host } | Fault::Remove { host } => Some(host),
            _ => None,
        })
    }

    pub(crate) fn engines(&self) -> Vec<HostEngine> {
        self.hosts.lock().values().filter_map(|host| host.engine.clone()).collect()
    }

    pub(super) fn fence(self: &Arc<Self>) -> Option<Arc<dyn Fence>> {
        self.plan
            .load
            .points
            .filter(|load| load.fences)
            .map(|_| Arc::new(PowerSupply(Arc::downgrade(self))) as _)
    }
}
