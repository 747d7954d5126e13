//! Assembles the parts of a node and starts them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use longshore_client::api;
use longshore_core::detector::DetectorConfig;
use longshore_core::{FormatLevel, GroupId, Instant, NodeId, Runtime};
use longshore_model::control::ControlState;
use longshore_raft::consensus::compaction::Compactor;
use longshore_raft::consensus::formats::Formats;
use longshore_raft::consensus::group::{Group, GroupOptions};
use longshore_raft::consensus::monitor::{Monitor, MonitorOptions};
use longshore_raft::consensus::router::Router;
use longshore_storage::log::SegmentedLog;
use longshore_storage::snapshot::SnapshotStore;
use longshore_storage::{LogStore, MinFreeSpace, StreamId, StreamState};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::error::NodeError;
use super::files::{SNAPSHOT_DIR, log_config};
use super::founding::found;
use super::intake::MessageHandler;
use super::run::Running;
use super::secure_api::{SecureApiServer, Served};
use super::start::Started;
use crate::audit::{AuditClient, AuditServer, FleetGroups, Saver};
use crate::builds::{BuildRunner, Contexts};
use crate::cache::{CachePeers, CacheRunner, CacheServer, Door, Evictor};
use crate::core::Core;
use crate::counters::Counters;
use crate::docker::{EngineListener, listen};
use crate::engines::{ContainerReconciler, EngineRpcServer, Engines, ExpectedContainers};
use crate::gateway::{Gateway, NodeGuard};
use crate::history::{History, HistoryClient};
use crate::images::Images;
use crate::inventory::Inventory;
use crate::leases::{LeaseWatch, Leases};
use crate::lineage::{Lineage, PeerGatekeeper};
use crate::load::{ImageWatch, Loads, Sampler};
use crate::membership::admission::Admission;
use crate::membership::{
    LoadBroadcaster, MembershipReconciler, ProfilePublisher, follow_level, follow_members, report_positions,
    watch_clock,
};
use crate::metrics::{MetricsClient, MetricsServer, Sources as MetricsSources};
use crate::node_store::{NodeStore, StoredNode};
use crate::observed_replica::{ObservedPeers, ObservedReplica};
use crate::operations::{AttemptTools, Dispatcher, Executor, Offers, Pools, Rescheduler, ShutdownNotices};
use crate::points::{PointPeers, Points, PointsOptions, Scheduler};
use crate::policy::PolicyCache;
use crate::ports::{ApiEndpoint, NodeOptions, Ports, Seed, StartedCommitter};
use crate::recovery::{PendingRestart, Surveyor};
use crate::ring::{
    LeaderBalancer, PartitionRouter, ReplicaMover, Replicas, ReplicasOptions, RingPlanner, Sweeper,
    raise_levels, tell_policy_revision,
};
use crate::scaling::{ScalePeers, Scaler, ScalerParts};
use crate::service::{LastHour, NodeGate, Service, ServiceDependencies};
use crate::traces::{Exporter, Resource, Tracer};
use crate::usage::UsageSampler;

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
    let me = node.identity.node();
    let (name, incarnation) = (node.name.clone(), store.count_start()?);
    let (log, committer, report) =
        SegmentedLog::open(Arc::clone(&ports.disk), log_config(options.segment_bytes))?;
    let describe = |damage: &longshore_storage::log::Damage| {
        format!("{} at byte {} of {}", damage.detail, damage.offset, damage.file)
    };
    let damaged: BTreeMap<StreamId, String> =
        report.damaged.iter().map(|(stream, damage)| (*stream, describe(damage))).collect();
    let stream = StreamId { group: GroupId::CONTROL.0, replica: node.replica.0 };
    if let Some(damage) = damaged.get(&stream) {
        return Err(NodeError::Damaged(damage.clone()));
    }
    tracing::info!(?report, "opened the log");
    let committer = (ports.drive)(committer)
        .map_err(|e| NodeError::Fatal(format!("cannot start the log's threads: {e}")))?;
    let snapshots = Arc::new(SnapshotStore::new(Arc::clone(&ports.disk), SNAPSHOT_DIR)?);
    let log_store: Arc<dyn LogStore> = Arc::new(log);
    let peers = initial_peers(&mut node, &store, &log_store.state(stream)?)?;
    let recovery = PendingRestart::prepare(&store, &mut node, &log_store, &snapshots, &formats).await?;
    let lineage = Lineage::begin(me, incarnation, options.advertise, Arc::clone(&log_store)).await?;

    let router = Router::with_formats(me, Arc::clone(&formats));
    let removed = router.removed();
    let offers = Offers::new(me, Arc::clone(&formats));
    let counters = Arc::new(Counters::default());
    let inventory = ports.engine.map(|engine| Inventory::new(engine, ports.inventory, Arc::clone(&counters)));
    let (expected, rpc_server) = (ExpectedContainers::new(), EngineRpcServer::new(inventory.clone()));
    let history = History::new(ports.history, options.history.keep);
    let shutdown_notices = ShutdownNotices::new();
    let (one, all) = (options.work_limits.build_context, options.work_limits.build_contexts);
    let floor = options.work_limits.disk_floor.map_or(MinFreeSpace::Usual, MinFreeSpace::Bytes);
    let contexts = Contexts::open(Arc::clone(&ports.disk), one, all, floor);
    let loads = Loads::new(me, inventory.is_some());
    let surveyor = Surveyor::new(Arc::clone(&log_store), snapshots.clone(), store.clone());
    let images = Images::new();
    let audit = AuditServer::new(Arc::clone(&ports.disk));
    let metrics_server = MetricsServer::new();
    let tracer = Arc::new(Tracer::new(node.identity.fleet(), &options.traces));
    let cache_peers = Arc::new(CachePeers::default());
    let point_peers = Arc::new(PointPeers::default());
    let scale_peers = Arc::new(ScalePeers::default());
    let message_handler = Arc::new(MessageHandler {
        router: Arc::clone(&router),
        offers: Arc::clone(&offers),
        shutdown_notices: Arc::clone(&shutdown_notices),
        expected: Arc::clone(&expected),
        rpc_server: Arc::clone(&rpc_server),
        history: Arc::clone(&history),
        contexts: Arc::clone(&contexts),
        loads: Arc::clone(&loads),
        lineage: Arc::clone(&lineage),
        surveyor: Arc::clone(&surveyor),
        images: Arc::clone(&images),
        audit: Arc::clone(&audit),
        metrics: Arc::clone(&metrics_server),
        tracer: Arc::clone(&tracer),
        cache: Arc::clone(&cache_peers),
        points: Arc::clone(&point_peers),
        scaling: Arc::clone(&scale_peers),
    });
    let admission = Admission::closed();
    let gatekeeper =
        Arc::new(PeerGatekeeper { lineage: Arc::clone(&lineage), formats: Arc::clone(&formats) });
    let transport = ports
        .network
        .start(&node.identity, gatekeeper, message_handler, admission.clone())
        .map_err(|detail| NodeError::Listen { address: options.advertise, detail })?;
    lineage.set_transport(&transport);
    let told = Arc::clone(&lineage);
    router.on_rollback(move |node| told.report_rollback(node));
    if let Err(refused) = lineage.claim_start().await {
        transport.close().await;
        return Err(NodeError::refused(&refused, &name, &store)?);
    }
    // Peers that did not answer in time are needed too: they refuse the connection until this start
    // has made its claim there.
    transport.set_peers(lineage.update_members(&peers, &[]), Vec::new());

    let monitor = Monitor::start(MonitorOptions {
        node: me,
        incarnation: lineage.incarnation(),
        transport: Arc::clone(&transport),
        router: Arc::clone(&router),
        log: Arc::clone(&log_store),
        config: DetectorConfig::default(),
    });
    lineage.set_monitor(&monitor);
    if peers.len() >= options.small_fleet && formats.agreed() >= FormatLevel::V0_7 {
        // Otherwise the node would connect to all others at once, and keep these connections. The
        // control group's state names its partners.
        monitor.set_partners(Some(BTreeSet::new()));
    }
    monitor.set_peers(peers.iter().map(|(id, _)| *id).collect());
    if let Some(observer) = &ports.observer {
        observer.on_peers(me, Arc::new(ObservedPeers(Arc::clone(&monitor))));
    }
    let group = Group::<ControlState>::open(GroupOptions {
        group: GroupId::CONTROL,
        replica: node.replica,
        node: me,
        machine: ControlState::default(),
        log: Arc::clone(&log_store),
        snapshots: snapshots.clone(),
        transport: Arc::clone(&transport),
        router: Arc::clone(&router),
        timings: options.timings.clone(),
        hints: peers.iter().map(|(id, _)| *id).collect(),
    })
    .await?;
    if let Some(observer) = &ports.observer {
        observer.on_replica(me, Arc::new(ObservedReplica(Arc::clone(&group))));
    }
    let core = Arc::new(Core {
        fleet: node.identity.fleet(),
        me,
        incarnation,
        lineage,
        group,
        monitor,
        formats: Arc::clone(&formats),
        engine: inventory.as_ref().map(Inventory::engine),
        engine_host: ports.gateway.clone(),
        loads: Arc::clone(&loads),
        removed,
        started: Instant::now(),
        valid_from: node.identity.valid_from().map_err(|e| NodeError::Fatal(e.to_string()))?,
        policies: PolicyCache::default(),
        packers: Default::default(),
        counters,
        tracer: Arc::clone(&tracer),
    });
    if let Some(authority) = founding {
        found(&core, &store, options, &authority, node.identity.key()).await?;
    }
    if let Some(recovery) = recovery {
        recovery.commit(&core, &surveyor, &store, &transport, &log_store, &snapshots).await?;
    }
    rpc_server.open(&core);
    admission.open(Arc::clone(&core));
    let compactor = Compactor::new(Arc::clone(&router), Arc::clone(&log_store));
    let consensus = Arc::clone(&router);
    let replicas = Replicas::new(
        Arc::clone(&core),
        ReplicasOptions {
            log: log_store,
            snapshots,
            transport: Arc::clone(&transport),
            router,
            timings: options.partition_timings.clone(),
            damaged,
            observer: ports.observer,
        },
    );

    surveyor.open(&core, &replicas);
    images.take_from(Arc::clone(&replicas));
    let (tasks, api_stop, left) =
        (CancellationToken::new(), CancellationToken::new(), Arc::new(Notify::new()));
    Runtime::run_loop("compactor", compactor.run(tasks.clone()));
    Runtime::run_worker("clock watch", watch_clock(core.valid_from, tasks.clone()));
    Runtime::run_loop(
        "members",
        follow_members(Arc::clone(&core), Arc::clone(&transport), options.small_fleet, tasks.clone()),
    );
    Runtime::run_worker(
        "address search",
        Arc::clone(&core.lineage).search_addresses(ports.network, seeds, tasks.clone()),
    );
    Runtime::run_loop(
        "positions",
        report_positions(Arc::clone(&core), Arc::clone(&transport), tasks.clone()),
    );
    Runtime::run_loop("format level", follow_level(Arc::clone(&core), store.clone(), tasks.clone()));
    Runtime::run_loop("group format levels", raise_levels(Arc::clone(&replicas), formats, tasks.clone()));
    Runtime::run_loop(
        "membership reconciler",
        MembershipReconciler::new(Arc::clone(&core), tasks.clone()).run(),
    );
    Runtime::run_loop(
        "policy revisions",
        tell_policy_revision(Arc::clone(&core), Arc::clone(&replicas), tasks.clone()),
    );
    let publisher = ProfilePublisher {
        core: Arc::clone(&core),
        address: options.advertise,
        zone: options.profile.zone.clone(),
        region: options.profile.region.clone(),
        weight: options.profile.weight,
        version: options.version.clone(),
        stop: tasks.clone(),
    };
    Runtime::run_loop("profile publisher", publisher.run());
    let last_hour = LastHour::new(Arc::clone(&core), Arc::clone(&replicas));
    Runtime::run_loop("figures of the last hour", Arc::clone(&last_hour).run(tasks.clone()));
    let (host, disk) = (ports.host, ports.disk);
    let sampler = Sampler {
        probe: Arc::clone(&host),
        disk: Arc::clone(&disk),
        floor,
        loads: Arc::clone(&loads),
        stop: tasks.clone(),
    };
    Runtime::run_loop("load sampler", sampler.run());
    Runtime::run_loop(
        "load broadcaster",
        LoadBroadcaster::new(Arc::clone(&core), Arc::clone(&transport), tasks.clone()).run(),
    );
    Runtime::run_loop("replicas", Arc::clone(&replicas).run(tasks.clone()));
    Runtime::run_loop(
        "replica mover",
        ReplicaMover::new(Arc::clone(&core), Arc::clone(&replicas)).run(tasks.clone()),
    );
    Runtime::run_loop(
        "ring planner",
        RingPlanner::new(Arc::clone(&core), options.ring.death_pause).run(tasks.clone()),
    );
    Runtime::run_loop("sweeper", Sweeper::new(Arc::clone(&replicas)).run(tasks.clone()));
    let cache_router = PartitionRouter::new(Arc::clone(&core), Arc::clone(&replicas));
    let cache = CacheRunner::open(
        Arc::clone(&core),
        cache_router,
        Arc::clone(&transport),
        Arc::clone(&disk),
        tasks.clone(),
    );
    let cache = cache
        .await
        .map_err(|error| NodeError::Fatal(format!("cannot read the writes without a quorum: {error}")))?;
    cache_peers.open(&cache);
    Runtime::run_loop("evictor", Evictor { runner: Arc::clone(&cache) }.run(tasks.clone()));
    run_until_stopped("cache upkeep", &tasks, Arc::clone(&cache).keep_up(!ports.cache.is_empty()));
    Runtime::run_loop(
        "leader balancer",
        LeaderBalancer::new(Arc::clone(&core), Arc::clone(&replicas)).run(tasks.clone()),
    );
    let partition_router = PartitionRouter::new(Arc::clone(&core), Arc::clone(&replicas));
    let groups = FleetGroups::new(Arc::clone(&core), Arc::clone(&replicas), partition_router.clone());
    audit.serve(Arc::clone(&groups) as _);
    let audit = AuditClient::new(groups, audit, Arc::clone(&transport));
    let saver = Saver::new(Arc::clone(&audit));
    Runtime::run_loop("audit saver", Arc::clone(&saver).run(tasks.clone()));
    let contexts_router = partition_router.clone();
    contexts.ask_needs_of(move || {
        let partition_router = contexts_router.clone();
        Box::pin(async move { partition_router.open_contexts(me).await.map_err(|error| error.to_string()) })
    });
    let usage = Arc::default();
    if let Some(inventory) = &inventory {
        Runtime::run_loop("inventory", Arc::clone(inventory).run(tasks.clone()));
        let named = Arc::clone(&replicas);
        let sampler = UsageSampler {
            inventory: Arc::clone(inventory),
            run_names: Box::new(move || named.run_names()),
            host: Arc::clone(&host),
            fleet: core.fleet.to_string(),
            what: options.metrics.containers,
            tally: Arc::clone(&usage),
            stop: tasks.clone(),
        };
        Runtime::run_loop("container usage", sampler.run());
        let images = ImageWatch { inventory: Arc::clone(inventory), loads, stop: tasks.clone() };
        Runtime::run_loop("image watch", images.run());
        let (inventory, expected, loads) =
            (Arc::clone(inventory), Arc::clone(&expected), Arc::clone(&core.loads));
        Runtime::run_loop("engine events", follow_engine(inventory, expected, loads, tasks.clone()));
    }
    let leases = Leases::new(
        Arc::clone(&core),
        partition_router.clone(),
        ports.volumes.clone(),
        options.point_timings,
    );
    if ports.volumes.is_some() {
        run_until_stopped("node lease", &tasks, Arc::clone(&leases).keep());
    }
    run_until_stopped("lease watch", &tasks, LeaseWatch::new(Arc::clone(&core), ports.fence).run());
    if let Some(container_reconciler) = ContainerReconciler::new(
        Arc::clone(&core),
        partition_router.clone(),
        Arc::clone(&expected),
        Arc::clone(&leases),
        tasks.clone(),
    ) {
        Runtime::run_loop("container reconciler", container_reconciler.run());
    }
    let points = Points::new(PointsOptions {
        core: Arc::clone(&core),
        router: partition_router.clone(),
        transport: Arc::clone(&transport),
        expected: Arc::clone(&expected),
        volumes: ports.volumes,
        leases: Arc::clone(&leases),
        disk: Arc::clone(&disk),
        floor,
        timings: options.point_timings,
        stop: tasks.clone(),
    });
    point_peers.open(&points);
    run_until_stopped("pack collector", &tasks, Arc::clone(&points).collect());
    run_until_stopped(
        "point scheduler",
        &tasks,
        Scheduler::new(Arc::clone(&points), Arc::clone(&replicas)).run(),
    );
    let scaler = Scaler::new(ScalerParts {
        core: Arc::clone(&core),
        replicas: Arc::clone(&replicas),
        transport: Arc::clone(&transport),
        expected: Arc::clone(&expected),
        history: Arc::clone(&history),
        host: Arc::clone(&host),
        disk: Arc::clone(&disk),
    });
    scale_peers.open(&scaler);
    run_until_stopped("scaler", &tasks, Arc::clone(&scaler).run());
    let pools = Pools::new(&options.work_limits);
    if let Some(engine) = core.engine.clone() {
        run_until_stopped("worker pools", &tasks, Arc::clone(&pools).follow(engine));
    }
    let builds = BuildRunner::new(Arc::clone(&core), Arc::clone(&contexts), Arc::clone(&transport));
    let executor = Executor::new(
        Arc::clone(&core),
        partition_router,
        Arc::clone(&offers),
        AttemptTools { expected: Arc::clone(&expected), builds, leases },
        Arc::clone(&pools),
        tasks.clone(),
    );
    Runtime::run_loop("executor", executor.run());
    Runtime::run_loop("build contexts", Arc::clone(&contexts).run(tasks.clone()));
    let rescheduler = Rescheduler::new(
        Arc::clone(&core),
        Arc::clone(&replicas),
        Arc::clone(&offers),
        Arc::clone(&shutdown_notices),
        Arc::clone(&expected),
        Arc::clone(&transport),
    );
    Runtime::run_loop("rescheduler", rescheduler.run(tasks.clone()));
    let dispatcher = Dispatcher::new(
        Arc::clone(&core),
        Arc::clone(&replicas),
        Arc::clone(&offers),
        Arc::clone(&transport),
    );
    Runtime::run_loop("dispatcher", dispatcher.run(tasks.clone()));
    Runtime::run_loop("history", Arc::clone(&history).run(Arc::clone(&replicas), tasks.clone()));
    let engines = Engines::new(me, rpc_server, Arc::clone(&transport));
    let histories = HistoryClient::new(me, Arc::clone(&history), Arc::clone(&transport));
    let to_peers = Arc::clone(&transport);
    let work = ServiceDependencies {
        offers,
        expected,
        engines,
        histories,
        contexts,
        transport: to_peers,
        surveyor: Arc::clone(&surveyor),
        disk_floor: floor,
        audit,
        saver,
        metrics: MetricsClient::new(me, Arc::clone(&metrics_server), Arc::clone(&transport)),
        last_hour,
        points,
        scaler: Arc::clone(&scaler),
        cache: Arc::clone(&cache),
    };
    let service = Arc::new(Service::new(Arc::clone(&core), Arc::clone(&replicas), work, Arc::clone(&left)));
    // Weak, because the service uses the history.
    let events = Arc::downgrade(&service);
    history.tell_ended(Box::new(move |group, ended| {
        if let Some(events) = events.upgrade() {
            events.note_ended(ended);
            events.trace_ended(group, ended);
        }
    }));
    if let Some(collector) = ports.collector {
        let resource = Resource { node: name, version: options.version.clone() };
        let exporter = Exporter { tracer, collector, resource, stop: tasks.clone() };
        Runtime::run_loop("trace exporter", exporter.run());
        Runtime::run_loop("traces of former leaders", Arc::clone(&service).take_over_traces(tasks.clone()));
    }
    Runtime::run_loop("events", Arc::clone(&service).note_events(tasks.clone()));
    metrics_server.serve(MetricsSources {
        core: Arc::clone(&core),
        replicas: Arc::clone(&replicas),
        router: consensus,
        transport: Arc::clone(&transport),
        disk,
        host,
        usage: (usage, options.metrics.containers),
        scaler,
        pools,
        health: Arc::downgrade(&service) as _,
    });
    let gate = Arc::new(NodeGate::new(Arc::clone(&service)));
    Runtime::run_loop("refused logins", gate.refused_logins().report(tasks.clone()));
    for ApiEndpoint { listener, access } in ports.doors {
        let (gate, node) = (Arc::clone(&gate), Arc::clone(&service));
        let limits = options.api_limits.clone();
        let serving = api::server::serve(listener, gate, node, access, limits, api_stop.clone());
        Runtime::run_loop("API", serving);
    }
    if let Some(port) = ports.secure_api {
        let (core, service, limits) = (Arc::clone(&core), Arc::clone(&service), options.api_limits.clone());
        let gate = Arc::clone(&gate);
        let server = SecureApiServer {
            core,
            service,
            gate,
            port,
            served: Served::Api(limits),
            stop: api_stop.clone(),
        };
        Runtime::run_loop("API over TLS", server.run());
    }
    let cache = CacheServer::new(cache, Arc::clone(&gate) as _);
    run_until_stopped("cache announcer", &api_stop, Arc::clone(&cache).announce());
    for port in ports.cache {
        let (cache, stop) = (Arc::clone(&cache), api_stop.clone());
        let Some(secure) = port.secure() else {
            Runtime::run_loop("cache", cache.run(port, stop));
            continue;
        };
        let served = Served::Cache(
            cache,
            Door { address: port.address(), is_cluster: port.is_cluster(), has_tls: true },
        );
        let (core, service, gate) = (Arc::clone(&core), Arc::clone(&service), Arc::clone(&gate));
        Runtime::run_loop(
            "cache over TLS",
            SecureApiServer { core, service, gate, port: secure, served, stop }.run(),
        );
    }
    if let Some(host) = ports.gateway {
        let (core, audit) = (Arc::clone(&core), service.audit_reporter());
        let router = PartitionRouter::new(Arc::clone(&core), Arc::clone(&replicas));
        let guard = NodeGuard { core, gate, audit, router };
        let gateway = Gateway::new(host, Arc::new(guard), options.api_limits.clone());
        Runtime::run_loop("gateway", gateway.run(api_stop.clone()));
    }
    Ok((
        Running {
            core,
            replicas,
            history,
            inventory,
            service,
            store,
            transport,
            tasks,
            api: api_stop,
            left,
            surveyor,
        },
        committer,
    ))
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

/// Addresses of the other members, for a node that has not received any of the fleet's record. Once
/// it has, the addresses from its join are obsolete: members may have left or moved.
fn initial_peers(
    node: &mut StoredNode,
    store: &NodeStore,
    record: &StreamState,
) -> Result<Vec<(NodeId, SocketAddr)>, NodeError> {
    let met = std::mem::take(&mut node.met);
    if record.last.is_none() && record.purged.is_none() {
        return Ok(met);
    }
    if !met.is_empty() {
        store.forget_join_addresses()?;
    }
    Ok(Vec::new())
}

/// Passes events of the engine to all parts that need them.
async fn follow_engine(
    inventory: Arc<Inventory>,
    expected: Arc<ExpectedContainers>,
    loads: Arc<Loads>,
    stop: CancellationToken,
) {
    let engine = inventory.engine();
    let listeners: Vec<EngineListener> = vec![
        Arc::new(move |heard| inventory.hear(heard)),
        Arc::new(move |heard| expected.hear(heard)),
        Arc::new(move |heard| loads.hear(heard)),
    ];
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = listen(engine, listeners) => {}
    }
}
