//! The simulated world: hosts with disks, clocks and engines, the network between them, and the
//! processes of their nodes.
//!
//! The world owns everything behind the ports of a node, and injects the faults. Nodes run the
//! production code `Node::run`. The world observes them only through the API, the observer port and
//! their durable disks.

#[cfg(test)]
mod access_tests;
mod applications;
mod cache;
mod faults;
mod host;
mod images;
mod load;
mod mirrors;
mod points;
mod process;
mod rebuild;
mod recovery;
mod thief;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use longshore_api::types::{CopyStateView, NodeRole, NodeState, OperationQuery};
use longshore_node::ports::VERSION;
use parking_lot::Mutex;
use rand::rngs::SmallRng;

use self::host::Host;
pub(crate) use self::process::QUIET;
use self::traffic::Traffic;
use crate::disk::{self, HostDisk};
use crate::engine::outside::Servers;
use crate::engine::{HostEngine, ImageRegistry};
use crate::event;
use crate::mutants::{self, MutantError};
use crate::network::Fabric;
use crate::observation::Seen;
use crate::plan::applications::Order;
use crate::plan::{Fault, HostId, Plan, WEIGHT};
use crate::random;
use crate::recorder::Recorder;
use crate::runtime::{self, Context, HostClock};

/// Time limit for forming the fleet, in which there are no faults, besides [`JOIN_MS`].
const FORMATION_MS: u64 = 60_000;
/// Time limit for each host that joins.
const JOIN_MS: u64 = 1_000;
/// Most addresses that a host gets to join. The product accepts 64.
const SEEDS_MAX: usize = 50;
/// Interval between checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for a host's reply when checking whether the fleet has settled.
const SETTLED_TIMEOUT: Duration = Duration::from_secs(3);
/// Unfinished operations that may remain, since clients keep submitting new ones.
const ACTIVE_MAX: usize = 3;
/// Interval between reads of durable logs, one host at a time.
const DURABLE_INTERVAL: Duration = Duration::from_secs(15);

pub struct World {
    this: Weak<World>,
    pub(crate) plan: Plan,
    context: Arc<Context>,
    pub(crate) fabric: Arc<Fabric>,
    pub(crate) registry: Arc<ImageRegistry>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) traffic: Arc<Traffic>,
    hosts: Mutex<BTreeMap<HostId, Host>>,
    /// The founder's join token, or that of the operator who has rotated the keys.
    pub(crate) invitation: Mutex<Option<String>>,
    /// Time at which the fleet had formed. Times in a plan are relative to it.
    formed_ns: Mutex<Option<u64>>,
    /// Random stream for faults: what survives a power loss, which bits rot.
    random: Mutex<SmallRng>,
    conditions: Mutex<applications::Conditions>,
    image_watch: Mutex<images::ImageWatch>,
    /// The commands of the plan that the operator has not begun yet.
    pub(crate) orders: Mutex<Vec<(String, Order)>>,
    pub(crate) servers: Arc<Servers>,
    pub(crate) bucket: points::Bucket,
}

impl std::fmt::Debug for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("World").field("hosts", &*self.hosts.lock()).finish_non_exhaustive()
    }
}

fn new_engine(
    (id, shape): (HostId, &crate::plan::HostShape),
    registry: &Arc<ImageRegistry>,
    random: SmallRng,
    recorder: &Arc<Recorder>,
) -> Option<HostEngine> {
    let seen = Arc::clone(recorder);
    shape
        .engine
        .present
        .then(|| HostEngine::new(id, registry, &shape.engine, random, Arc::new(move |it| seen.see(it))))
}

impl World {
    /// Creates hosts that are not started yet. Must be called within a run.
    pub fn new(plan: &Plan, recorder: Arc<Recorder>) -> Arc<Self> {
        let context = runtime::current();
        let zones = plan.fleet.hosts.iter().map(|host| host.zone.clone()).collect();
        let fabric = Fabric::new(plan.seed, plan.fleet.network.clone(), zones, Arc::clone(&context));
        let registry = ImageRegistry::new();
        // A drill rightly fails for an image that has lost all its names.
        let has_drills = plan.load.restores.is_some() || plan.load.points.is_some_and(|load| load.has_target);
        if plan.load.images.is_none() && !has_drills {
            registry.move_tags();
        }
        let observer = Arc::clone(&recorder);
        let servers = Arc::new(Servers::new(plan.seed, Arc::new(move |seen| observer.see(seen))));
        let hosts = (1..).zip(&plan.fleet.hosts).map(|(id, shape): (HostId, _)| {
            let clock =
                Arc::new(HostClock::new(u64::from(id) * 1_000_000_007, shape.drift_ppm, shape.wall_ahead_ms));
            let disk = HostDisk::new(id, shape.disk.sync, random::stream(plan.seed, &format!("disk h{id}")));
            let engine = new_engine(
                (id, shape),
                &registry,
                random::stream(plan.seed, &format!("engine h{id}")),
                &recorder,
            );
            let host = Host {
                id,
                shape: shape.clone(),
                clock,
                disk,
                engine,
                process: None,
                has_power: true,
                incarnation: 0,
                generation: 0,
                wanted: false,
                restarts: false,
                is_member: false,
                is_gone: false,
                is_dead: false,
                is_accepted: false,
                image: None,
                disk_source: None,
                version: plan.fleet.version.clone().unwrap_or_else(|| VERSION.to_owned()),
                weight: shape.weight.unwrap_or(WEIGHT),
            };
            (id, host)
        });
        let hosts = Mutex::new(hosts.collect());
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            plan: plan.clone(),
            context,
            fabric,
            registry,
            recorder,
            hosts,
            traffic: Arc::default(),
            invitation: Mutex::default(),
            formed_ns: Mutex::default(),
            conditions: Mutex::default(),
            image_watch: Mutex::default(),
            orders: Mutex::default(),
            servers,
            bucket: points::Bucket::new(),
            random: Mutex::new(random::stream(plan.seed, "faults")),
        })
    }

    fn this(&self) -> Arc<Self> {
        self.this.upgrade().expect("the world outlives its methods")
    }

    fn founder(&self) -> HostId {
        1
    }

    fn generation(&self, id: HostId) -> u32 {
        self.hosts.lock()[&id].generation
    }

    fn seeds(&self, joiner: HostId) -> Vec<String> {
        let hosts = 1..=self.plan.fleet.hosts.len() as HostId;
        let others = hosts.filter(|host| *host != joiner).take(SEEDS_MAX);
        others.map(|host| self.fabric.address_of(host).to_string()).collect()
    }

    /// The address that an operator sets in `[join] peers` after addresses have changed: that of
    /// the next host.
    fn next_host_address(&self, of: HostId) -> Vec<String> {
        let next = of % self.plan.fleet.hosts.len() as HostId + 1;
        vec![self.fabric.address_of(next).to_string()]
    }

    /// Forms the fleet from all hosts that are not late. Fails if the simulator has an error, or
    /// the product cannot even form a fleet.
    pub async fn form_fleet(self: &Arc<Self>) -> Result<(), String> {
        self.start(self.founder());
        self.wait_until("the first node to invite others", FORMATION_MS, |world| {
            world.invitation.lock().is_some()
        })
        .await?;
        let early: Vec<HostId> =
            (1..).zip(&self.plan.fleet.hosts).filter(|(_, shape)| !shape.late).map(|(id, _)| id).collect();
        early.iter().skip(1).for_each(|id| self.start(*id));
        let limit_ms = FORMATION_MS + JOIN_MS * early.len() as u64;
        let deadline = runtime::global_ns() + limit_ms * 1_000_000;
        while !self.is_formed(&early).await {
            if runtime::global_ns() >= deadline {
                return Err(format!("the fleet did not form within {limit_ms} ms"));
            }
            runtime::sleep_global(POLL_INTERVAL).await;
        }
        while !self.has_ring_settled().await {
            if runtime::global_ns() >= deadline {
                return Err(format!("the ring did not settle within {limit_ms} ms"));
            }
            runtime::sleep_global(POLL_INTERVAL).await;
        }
        *self.formed_ns.lock() = Some(runtime::global_ns());
        event!("formed");
        Ok(())
    }

    /// Whether all hosts in `early` are alive and the fleet has enough voters.
    async fn is_formed(&self, early: &[HostId]) -> bool {
        let Some(client) = self.client(self.founder()) else { return false };
        let Ok(list) = client.list_nodes().await else { return false };
        let alive = list.nodes.iter().filter(|node| node.state == NodeState::Alive).count();
        let is_voter = |role: NodeRole| matches!(role, NodeRole::Leader | NodeRole::Voter);
        let voters = list.nodes.iter().filter(|node| is_voter(node.role)).count();
        let wanted = match early.len() {
            0..=2 => 1,
            3..=4 => 3,
            _ => 5,
        };
        !list.stale && alive == early.len() && voters >= wanted
    }

    /// Plants the plan's mutant. Call it before any node starts. Mutants of the network start with
    /// [`tamper`](Self::tamper).
    pub fn plant(&self) -> Result<(), MutantError> {
        let disks: Vec<HostDisk> = self.hosts.lock().values().map(|host| host.disk.clone()).collect();
        mutants::plant(self.plan.mutant.as_deref(), &disks)
    }

    /// Starts to forge messages if the plan's mutant does that. Call it after the fleet has formed.
    pub fn tamper(&self) -> Result<(), MutantError> {
        mutants::tamper(self.plan.mutant.as_deref(), &self.fabric)
    }

    async fn wait_until(
        self: &Arc<Self>,
        what: &str,
        within_ms: u64,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let deadline = runtime::global_ns() + within_ms * 1_000_000;
        while !holds(self) {
            if runtime::global_ns() >= deadline {
                return Err(format!("timed out after {within_ms} ms: waited for {what}"));
            }
            runtime::sleep_global(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Executes all faults and waits for the end of the fault phase.
    pub async fn inject_faults(self: &Arc<Self>) {
        let end = runtime::global_ns() + self.plan.fault_ms * 1_000_000;
        let faults = self.plan.faults.clone();
        self.run_faults(&faults).await;
        let left = end.saturating_sub(runtime::global_ns());
        runtime::sleep_global(Duration::from_nanos(left)).await;
    }

    /// Ends all faults, except on hosts that stay broken.
    pub fn heal(self: &Arc<Self>) {
        let unhealed = &self.plan.unhealed;
        self.fabric.heal_except(unhealed);
        self.registry.set_down(false);
        self.recorder.see(Seen::Deaf { hosts: self.fabric.deaf() });
        let ids: Vec<HostId> =
            self.hosts.lock().keys().copied().filter(|id| !unhealed.contains(id)).collect();
        for id in ids {
            let (runs, engine) = {
                let mut hosts = self.hosts.lock();
                let host = hosts.get_mut(&id).expect("the ids are those of existing hosts");
                host.restarts = host.is_stopping();
                host.version = VERSION.to_owned();
                host.clock.set_drift(runtime::global_ns(), 0);
                host.disk.heal(host.shape.disk.sync);
                (host.process.is_some(), host.engine.clone())
            };
            if let Some(engine) = engine {
                engine.heal();
            }
            if runs {
                self.resume(id);
            } else {
                self.start(id);
            }
        }
        if self.plan.faults.iter().any(|scheduled| scheduled.fault == Fault::PauseRing) {
            let world = Arc::clone(self);
            drop(runtime::spawn_in(&self.context, async move { world.resume_ring().await }));
        }
        if self.plan.faults.iter().any(|scheduled| matches!(scheduled.fault, Fault::Drain { .. })) {
            let world = Arc::clone(self);
            drop(runtime::spawn_in(&self.context, async move { world.undrain_all().await }));
        }
        self.note_fault(None);
        self.recorder.see(Seen::Healed);
    }

    /// Hosts that must work after the faults.
    pub fn healthy(&self) -> Vec<HostId> {
        let hosts = self.hosts.lock();
        hosts.keys().copied().filter(|id| !self.plan.unhealed.contains(id)).collect()
    }

    pub(crate) fn host_count(&self) -> u32 {
        self.plan.fleet.hosts.len() as u32
    }

    /// Reports the durable logs of a host, if they are readable.
    pub(crate) fn show_durable(&self, id: HostId) {
        let disk = {
            let hosts = self.hosts.lock();
            if hosts[&id].disk_source.is_some() {
                return;
            }
            hosts[&id].disk.clone()
        };
        match disk::read_durable(&disk) {
            Ok(logs) => logs.into_iter().for_each(|log| self.recorder.see(Seen::Durable { host: id, log })),
            // The disk has rotted. The node reports this too.
            Err(error) => event!("durable host {id} unreadable: {error}"),
        }
    }

    /// Reports the durable logs of all hosts at the same moment.
    pub(crate) fn show_all_durable(&self) {
        (1..=self.host_count()).for_each(|id| self.show_durable(id));
    }

    /// Reports the durable logs of one host after another, forever.
    pub(crate) async fn watch_disks(self: Arc<Self>) {
        loop {
            for id in 1..=self.host_count() {
                runtime::sleep_global(DURABLE_INTERVAL).await;
                self.show_durable(id);
            }
        }
    }

    /// Whether every healthy host replies, knows the same leader, and serves reads.
    pub async fn has_settled(&self) -> bool {
        let mut leaders = BTreeSet::new();
        for id in self.healthy() {
            let Some(client) = self.client(id) else { return false };
            let client = client.with_reply_timeout(SETTLED_TIMEOUT);
            let Ok(status) = client.status().await else { return false };
            let Ok(list) = client.list_nodes().await else { return false };
            if list.stale {
                return false;
            }
            leaders.insert(status.leader);
        }
        leaders.len() == 1 && leaders.first().is_some_and(Option::is_some)
    }

    /// Whether all groups have reached their targets. True without a ring.
    pub async fn has_ring_settled(&self) -> bool {
        if self.plan.fleet.ring.is_none() {
            return true;
        }
        let Some(client) = self.healthy().first().and_then(|id| self.client(*id)) else { return false };
        let ring = client.with_reply_timeout(SETTLED_TIMEOUT).ring().await;
        ring.is_ok_and(|ring| ring.settled && !ring.stale && !ring.paused)
    }

    /// How long clients must still pause, if they must.
    pub(crate) fn pause_left(&self) -> Option<Duration> {
        let formed_ns = (*self.formed_ns.lock())?;
        let now_ns = runtime::global_ns();
        let calms = self.plan.load.calms.iter();
        let mut ends = calms
            .filter(|calm| formed_ns + calm.from_ms * 1_000_000 <= now_ns)
            .map(|calm| formed_ns + calm.to_ms * 1_000_000);
        ends.find(|end_ns| now_ns < *end_ns).map(|end_ns| Duration::from_nanos(end_ns - now_ns))
    }

    /// Whether at most a few operations are unfinished. Clients keep submitting new ones.
    pub async fn has_ended_operations(&self) -> bool {
        let load = &self.plan.load;
        if load.pulls == 0 && load.runs == 0 && load.users.is_none() {
            return true;
        }
        let Some(client) = self.healthy().first().and_then(|id| self.client(*id)) else { return false };
        let query = OperationQuery { active: true, ..OperationQuery::default() };
        client.list_operations(&query).await.is_ok_and(|active| active.len() <= ACTIVE_MAX)
    }

    /// Whether all wanted copies of kept runs are up, according to the fleet's record.
    pub async fn have_kept_runs_settled(&self) -> bool {
        let Some(client) = self.healthy().first().and_then(|id| self.client(*id)) else { return false };
        let Ok(runs) = client.with_reply_timeout(SETTLED_TIMEOUT).list_runs().await else { return false };
        let wanted = runs.iter().filter(|run| !run.stopped).flat_map(|run| &run.copies);
        wanted.into_iter().all(|copy| copy.state == CopyStateView::Up)
    }

    /// Counters of the network.
    pub fn network_counts(&self) -> BTreeMap<String, u64> {
        self.fabric.stats().counts().into_iter().collect()
    }

    /// Counters of all disks together.
    pub fn disk_counts(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for host in self.hosts.lock().values() {
            for (what, count) in host.disk.stats() {
                *counts.entry(what).or_default() += count;
            }
        }
        counts
    }
}
