//! Assembles the parts of a node and starts them.

mod consensus;
mod listeners;
mod upkeep;
mod work;

use std::sync::Arc;

use longshore_core::Runtime;
use longshore_raft::consensus::formats::Formats;
use longshore_raft::transport::TransportRef;
use longshore_storage::{Disk, MinFreeSpace};
use tokio_util::sync::CancellationToken;

use self::consensus::{Connection, Storage};
use self::listeners::Listeners;
use super::error::NodeError;
use super::intake::MessageHandler;
use super::run::Running;
use super::start::Started;
use crate::core::Core;
use crate::core::node_store::NodeStore;
use crate::fleet::membership::{TrustKeeper, lead_rotations};
use crate::fleet::presence::Presence;
use crate::fleet::ring::{PartitionRouter, Replicas};
use crate::host::inventory::Inventory;
use crate::ports::{HostProbe, NodeOptions, Ports, Seed, StartedCommitter};
use crate::service::Exposure;

/// A node that takes part in consensus: what all its other parts are built on.
struct Base<'a> {
    options: &'a NodeOptions,
    core: Arc<Core>,
    presence: Arc<Presence>,
    replicas: Arc<Replicas>,
    transport: TransportRef,
    /// The parts that take messages of other nodes.
    intake: Arc<MessageHandler>,
    inventory: Option<Arc<Inventory>>,
    disk: Arc<dyn Disk>,
    host: Arc<dyn HostProbe>,
    /// Stops the node's own tasks.
    tasks: CancellationToken,
}

impl Base<'_> {
    fn router(&self) -> PartitionRouter {
        PartitionRouter::new(Arc::clone(&self.core), Arc::clone(&self.replicas))
    }
}

/// Starts all parts of a node, each one after those that it needs.
pub(super) async fn assemble(
    ports: Ports,
    options: &NodeOptions,
    started: Started,
    store: NodeStore,
    seeds: Vec<Seed>,
    formats: Arc<Formats>,
) -> Result<(Running, StartedCommitter), NodeError> {
    let Started { mut node, founding } = started;
    let (storage, committer) =
        Storage::open(&ports.disk, ports.drive, options, &mut node, &store, formats).await?;
    let exposure = Exposure {
        open_api: listeners::open_api(&ports.api_endpoints),
        local_api: listeners::local_api(&ports.api_endpoints),
        secure_api: ports.secure_api.as_ref().map(|port| port.address()),
        identity: node.identity.clone(),
    };
    let connection = Connection {
        options,
        node: &node,
        store: &store,
        network: &ports.network,
        disk: ports.disk,
        host: ports.host,
        history: ports.history,
        engine: ports.engine.map(|engine| (engine, ports.inventory)),
        engine_host: ports.gateway.clone(),
        observer: ports.observer,
    };
    let base = Box::pin(connection.open(storage, founding)).await?;

    base.keep_up_membership(ports.network, seeds, &store);

    run_until_stopped("rotation", &base.tasks, lead_rotations(Arc::clone(&base.core)));
    let last_hour = base.sample_load();
    base.keep_up_ring();
    let cache = base.open_cache(!ports.cache.is_empty(), ports.scripts).await?;
    let audit = base.open_audit();
    let hosting = base.start_hosting(ports.projects, node.identity.clone());
    let (core, transport, of_keeper) =
        (Arc::clone(&base.core), Arc::clone(&base.transport), Arc::clone(&hosting));
    let tell_proxy = Box::new(move || Box::pin(Arc::clone(&of_keeper).update_proxy()) as _);
    let keeper =
        TrustKeeper { core, identity: node.identity.clone(), store: store.clone(), transport, tell_proxy };
    run_until_stopped("certificates", &base.tasks, keeper.run());
    let work = base.start_work(
        Arc::clone(&hosting),
        ports.volumes,
        ports.fence,
        ports.targets,
        Arc::clone(&cache.wholes),
    );

    let api = CancellationToken::new();
    let left = CancellationToken::new();
    let outside =
        crate::service::Outside { webhooks: ports.webhooks, certifier: ports.certifier, edge: ports.edge };
    let dependencies =
        base.service_dependencies(&work, audit, last_hour, Arc::clone(&cache), exposure, outside);
    let service = base.start_service(dependencies, ports.git, left.clone(), ports.collector);
    let points = Arc::clone(&work.points);
    base.serve_metrics(work, &service);
    let listeners = Listeners::new(&base, &service, api.clone());
    listeners.open_api(ports.api_endpoints, ports.secure_api);
    listeners.open_cache(cache, Arc::clone(&hosting), ports.cache, ports.project_caches);
    listeners.open_gateway(ports.gateway);

    let Base { core, replicas, transport, intake, inventory, tasks, .. } = base;
    let (history, surveyor) = (Arc::clone(&intake.history), Arc::clone(&intake.surveyor));
    let running = Running {
        core,
        replicas,
        history,
        hosting,
        points,
        inventory,
        service,
        store,
        transport,
        tasks,
        api,
        left,
        surveyor,
    };
    Ok((running, committer))
}

fn disk_floor(options: &NodeOptions) -> MinFreeSpace {
    options.work_limits.disk_floor.map_or(MinFreeSpace::Usual, MinFreeSpace::Bytes)
}

/// Runs a loop that does not end by itself.
fn run_until_stopped(
    name: &'static str,
    stop: &CancellationToken,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let stop = stop.clone();
    Runtime::run_loop(name, async move {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = work => {}
        }
    });
}
