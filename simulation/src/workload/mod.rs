//! The simulated clients. They write and read registers, run operations of all kinds, list things,
//! create and revoke join tokens, and switch between nodes. In some runs, others are users.
//!
//! Clients use the production HTTP client, as the command line does. They check nothing themselves:
//! the recorder gets all their calls and the replies.

pub(crate) mod applications;
mod audit;
mod cache;
mod calls;
mod client;
pub(crate) mod images;
pub(crate) mod mirrored;
mod mutes;
mod owners;
mod points;
mod projects;
mod protection;
mod resp;
pub(crate) mod restores;
mod rotation;
mod runs;
mod scaling;
mod transactions;
mod users;
mod uses;
mod validation;

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_core::runtime::JoinHandle;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use self::cache::CacheClient;
pub use self::cache::create_namespaces;
use self::client::{Keys, SimClient};
pub use self::points::{rebuild_fleet, start_applications};
pub use self::scaling::start_scaled_runs;
pub use self::users::{Logins, introduce_users};
use crate::plan::CLIENTS_MAX;
use crate::random;
use crate::runtime::{self, Context, HostClock};
use crate::world::{QUIET, World};

/// Counters of groups that have served a probe since the faults ended, and whose probe key has
/// expired.
const PROBED: &str = "probed";
const EXPIRED: &str = "expired";

/// The running clients.
#[derive(Debug)]
pub struct Workload {
    stop: CancellationToken,
    clients: Vec<JoinHandle<()>>,
    pub(crate) served: Arc<AnsweredCalls>,
}

/// Number of answered calls by kind. Cleared when the faults end, to see whether the fleet serves
/// again.
#[derive(Debug, Default)]
pub(crate) struct AnsweredCalls(Mutex<BTreeMap<&'static str, u64>>);

impl AnsweredCalls {
    pub(crate) fn add(&self, kind: &'static str) {
        *self.0.lock().entry(kind).or_default() += 1;
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(crate) fn total(&self, kind: &str) -> u64 {
        self.0.lock().get(kind).copied().unwrap_or(0)
    }
}

impl Workload {
    /// Starts the clients of the plan. `logins`: those of the users, if there are any.
    pub fn start(world: &Arc<World>, logins: Option<&Arc<Logins>>) -> Self {
        let (stop, served) = (CancellationToken::new(), Arc::new(AnsweredCalls::default()));
        let mut workload = Self { stop, clients: Vec::new(), served };
        for id in 1..=world.plan.load.clients {
            workload.add(world, id, format!("c{id}"), |client, stop| client.run(stop));
        }
        let users = world.plan.load.users.as_ref().map_or(0, |users| users.clients);
        for (number, logins) in (1..=users).zip(logins.into_iter().cycle()) {
            let (id, name) = (CLIENTS_MAX + number, format!("u{number}"));
            workload.add(world, id, name, |client, stop| client.act_as_users(Arc::clone(logins), stop));
        }
        if let Some(logins) = logins {
            let changes = |client: SimClient, stop| client.change_rights(Arc::clone(logins), stop);
            workload.add(world, CLIENTS_MAX, "u0".to_owned(), changes);
        }
        if let Some(load) = world.plan.load.cache {
            for name in (1..=load.clients).map(|number| format!("r{number}")) {
                let client = CacheClient::new(world, &name);
                workload.add(world, 0, name, |_, stop| client.run(load, stop));
            }
        }
        if let Some(load) = world.plan.load.transactions {
            for name in (1..=load.clients).map(|number| format!("t{number}")) {
                let client = transactions::ChainClient::new(world, &name);
                workload.add(world, 0, name, |_, stop| client.run(load, stop));
            }
        }
        if let Some(load) = world.plan.load.points {
            workload.add(world, 0, "o1".to_owned(), |_, stop| {
                points::Operator::run(Arc::clone(world), load, stop)
            });
        }
        if !world.plan.load.demands.is_empty() {
            workload
                .add(world, 0, "o2".to_owned(), |_, stop| scaling::Operator::run(Arc::clone(world), stop));
        }
        for number in (1..=2).filter(|_| world.plan.load.validates) {
            workload.add(world, 0, format!("v{number}"), |_, stop| {
                validation::run(Arc::clone(world), number, stop)
            });
        }
        if world.plan.load.rotates {
            workload.add(world, 0, "k1".to_owned(), |_, stop| rotation::run(Arc::clone(world), stop));
        }
        if world.plan.load.has_owners {
            workload.add(world, 0, "w1".to_owned(), |_, stop| owners::run(Arc::clone(world), stop));
        }
        if world.plan.load.protects {
            workload.add(world, 0, "b1".to_owned(), |_, stop| protection::run(Arc::clone(world), stop));
        }
        if world.plan.load.deploys {
            workload.add(world, 0, "d1".to_owned(), |_, stop| projects::run(Arc::clone(world), stop));
        }
        workload
    }

    /// Starts a client with its own random stream.
    fn add<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        world: &Arc<World>,
        id: u32,
        name: String,
        work: impl FnOnce(SimClient, CancellationToken) -> F,
    ) {
        let clock = Arc::new(HostClock::new(0, 0, 0));
        let context = Context::new(&name, clock, random::stream(world.plan.seed, &name));
        let client = SimClient::new(id, Arc::clone(world), Keys::of(&world.plan), Arc::clone(&self.served));
        self.clients.push(runtime::spawn_in(&context, work(client, self.stop.clone())));
    }

    /// After the faults: starts one more client per group of the ring, to see whether the group
    /// serves.
    pub fn start_probes(&mut self, world: &Arc<World>) {
        let groups = world.plan.fleet.ring.map_or(0, |ring| ring.groups);
        for group in 1..=groups {
            let id = world.plan.load.clients + group;
            self.add(world, id, format!("p{group}"), |client, stop| client.probe(group, stop));
        }
    }

    /// Whether all groups have answered their probes.
    pub fn have_probes_succeeded(&self, world: &World) -> bool {
        let groups = u64::from(world.plan.fleet.ring.map_or(0, |ring| ring.groups));
        self.served.total(PROBED) >= groups && self.served.total(EXPIRED) >= groups
    }

    /// Stops the clients after their current call.
    pub async fn finish(self) {
        self.stop.cancel();
        for client in self.clients {
            // Clients are never killed.
            let _ = client.await;
        }
    }
}

/// Reads all registers and lists all operations through each healthy host.
pub async fn read_everything(world: &Arc<World>) {
    let keys = Keys::of(&world.plan);
    let mut client = SimClient::new(0, Arc::clone(world), keys, Arc::default());
    for host in world.healthy() {
        client.read_everything_at(host).await;
    }
    cache::read_everything(world).await;
    transactions::read_everywhere(world).await;
    points::read_everything(world).await;
    if let Some(host) = world.healthy().first().filter(|_| world.plan.load.users.is_some()) {
        client.export_events_at(*host).await;
    }
    // Replicas report their state after `QUIET` without a change, and one may have just caught up.
    runtime::sleep_global(2 * QUIET).await;
    world.show_all_durable();
}
