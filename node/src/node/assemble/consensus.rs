//! Opens the log, connects to the other nodes, and opens the control group.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use longshore_core::detector::DetectorConfig;
use longshore_core::{FormatLevel, GroupId, Instant, NodeId, Runtime};
use longshore_model::control::ControlState;
use longshore_raft::consensus::compaction::Compactor;
use longshore_raft::consensus::formats::Formats;
use longshore_raft::consensus::group::{Group, GroupOptions};
use longshore_raft::consensus::monitor::{Monitor, MonitorOptions};
use longshore_raft::consensus::router::Router;
use longshore_raft::transport::TransportRef;
use longshore_raft::transport::pki::Authority;
use longshore_raft::transport::relay::{Outlook, Relay};
use longshore_storage::log::{Committer, Damage, SegmentedLog};
use longshore_storage::snapshot::SnapshotStore;
use longshore_storage::{Disk, LogStore, StreamId, StreamState};
use tokio_util::sync::CancellationToken;

use super::{Base, disk_floor};
use crate::containers::builds::Contexts;
use crate::containers::engines::{EngineRpcServer, ExpectedContainers};
use crate::containers::operations::Offers;
use crate::core::Core;
use crate::core::lineage::{Lineage, PeerGatekeeper};
use crate::core::node_store::{NodeStore, StoredNode};
use crate::core::observed_replica::{ObservedPeers, ObservedReplica};
use crate::core::policy::PolicyCache;
use crate::docker::ContainerEngine;
use crate::fleet::audit::AuditServer;
use crate::fleet::group_states::GroupStates;
use crate::fleet::history::History;
use crate::fleet::membership::admission::Admission;
use crate::fleet::presence::{Presence, ShutdownNotices};
use crate::fleet::recovery::{PendingRestart, Surveyor};
use crate::fleet::ring::{Replicas, ReplicasOptions};
use crate::host::inventory::Inventory;
use crate::host::load::Loads;
use crate::metrics::MetricsServer;
use crate::node::error::NodeError;
use crate::node::files::{SNAPSHOT_DIR, log_config};
use crate::node::founding::found;
use crate::node::intake::MessageHandler;
use crate::ports::{GatewayHost, HostProbe, Network, NodeOptions, Observer, OpenTables, StartedCommitter};
use crate::telemetry::counters::Counters;
use crate::telemetry::traces::Tracer;
use crate::wire::Responders;

/// The open data folder.
pub(super) struct Storage {
    log: Arc<dyn LogStore>,
    snapshots: Arc<SnapshotStore>,
    damaged: BTreeMap<StreamId, String>,
    peers: Vec<(NodeId, SocketAddr)>,
    recovery: Option<PendingRestart>,
    lineage: Arc<Lineage>,
    incarnation: u64,
    formats: Arc<Formats>,
}

impl Storage {
    pub(super) async fn open(
        disk: &Arc<dyn Disk>,
        drive: impl FnOnce(Committer) -> std::io::Result<StartedCommitter>,
        options: &NodeOptions,
        node: &mut StoredNode,
        store: &NodeStore,
        formats: Arc<Formats>,
    ) -> Result<(Self, StartedCommitter), NodeError> {
        let incarnation = store.count_start()?;
        let (log, committer, report) =
            SegmentedLog::open(Arc::clone(disk), log_config(options.segment_bytes))?;
        let describe =
            |damage: &Damage| format!("{} at byte {} of {}", damage.detail, damage.offset, damage.file);
        let damaged: BTreeMap<StreamId, String> =
            report.damaged.iter().map(|(stream, damage)| (*stream, describe(damage))).collect();
        let stream = StreamId { group: GroupId::CONTROL.0, replica: node.replica.0 };
        if let Some(damage) = damaged.get(&stream) {
            return Err(NodeError::Damaged(damage.clone()));
        }
        tracing::info!(?report, "opened the log");
        let committer =
            drive(committer).map_err(|e| NodeError::Fatal(format!("cannot start the log's threads: {e}")))?;
        let snapshots = Arc::new(SnapshotStore::new(Arc::clone(disk), SNAPSHOT_DIR)?);
        let log: Arc<dyn LogStore> = Arc::new(log);
        let peers = initial_peers(node, store, &log.state(stream)?)?;
        let recovery = PendingRestart::prepare(store, node, &log, &snapshots, &formats).await?;
        let lineage =
            Lineage::begin(node.identity.node(), incarnation, options.advertise, Arc::clone(&log)).await?;
        Ok((Self { log, snapshots, damaged, peers, recovery, lineage, incarnation, formats }, committer))
    }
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

/// What a node needs to connect, besides its storage.
pub(super) struct Connection<'a, 'b> {
    pub(super) options: &'a NodeOptions,
    pub(super) node: &'b StoredNode,
    pub(super) store: &'b NodeStore,
    pub(super) network: &'b Arc<dyn Network>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) host: Arc<dyn HostProbe>,
    pub(super) history: OpenTables,
    /// With the tables of its inventory.
    pub(super) engine: Option<(Arc<dyn ContainerEngine>, OpenTables)>,
    pub(super) engine_host: Option<Arc<dyn GatewayHost>>,
    pub(super) observer: Option<Arc<dyn Observer>>,
}

impl<'a> Connection<'a, '_> {
    /// `founding`: the authority of a fleet that this node creates.
    pub(super) async fn open(
        mut self,
        mut storage: Storage,
        founding: Option<Authority>,
    ) -> Result<Base<'a>, NodeError> {
        let counters = Arc::new(Counters::default());
        let inventory =
            self.engine.take().map(|(engine, tables)| Inventory::new(engine, tables, Arc::clone(&counters)));
        let (intake, admission) = (self.intake(&storage, inventory.as_ref()), Admission::closed());
        let (transport, relay) = self.listen(&storage, &intake, &admission).await?;
        let core =
            self.open_core(&storage, &intake, (&transport, relay), inventory.as_ref(), counters).await?;
        if let Some(authority) = founding {
            found(&core, self.store, self.options, &authority, self.node.identity.key()).await?;
        }
        if let Some(recovery) = storage.recovery.take() {
            recovery
                .commit(&core, &intake.surveyor, self.store, &transport, &storage.log, &storage.snapshots)
                .await?;
        }
        intake.rpc_server.open(&core);
        admission.open(Arc::clone(&core));
        let compactor = Compactor::new(Arc::clone(&intake.router), Arc::clone(&storage.log));
        let replicas = Replicas::new(
            Arc::clone(&core),
            ReplicasOptions {
                log: storage.log,
                snapshots: storage.snapshots,
                transport: Arc::clone(&transport),
                router: Arc::clone(&intake.router),
                timings: self.options.partition_timings.clone(),
                damaged: storage.damaged,
                observer: self.observer.take(),
            },
        );
        intake.surveyor.open(&core, &replicas);
        intake.group_states.take_from(Arc::clone(&replicas));
        let (Self { options, disk, host, .. }, tasks) = (self, CancellationToken::new());
        Runtime::run_loop("compactor", compactor.run(tasks.clone()));
        let presence = Presence::new(Arc::clone(&core), Arc::clone(&intake.shutdown_notices));
        super::run_until_stopped("presence", &tasks, Arc::clone(&presence).watch());
        Ok(Base { options, core, presence, replicas, transport, intake, inventory, disk, host, tasks })
    }

    fn intake(&self, storage: &Storage, inventory: Option<&Arc<Inventory>>) -> Arc<MessageHandler> {
        let (me, limits) = (self.node.identity.node(), &self.options.work_limits);
        let floor = disk_floor(self.options);
        Arc::new(MessageHandler {
            router: Router::with_formats(me, Arc::clone(&storage.formats)),
            offers: Offers::new(me, Arc::clone(&storage.formats)),
            expected: ExpectedContainers::new(),
            rpc_server: EngineRpcServer::new(inventory.cloned()),
            history: History::new(Arc::clone(&self.history), self.options.history.keep),
            shutdown_notices: ShutdownNotices::new(),
            contexts: Contexts::open(
                Arc::clone(&self.disk),
                limits.build_context,
                limits.build_contexts,
                floor,
            ),
            loads: Loads::new(me, inventory.is_some()),
            lineage: Arc::clone(&storage.lineage),
            surveyor: Surveyor::new(Arc::clone(&storage.log), storage.snapshots.clone(), self.store.clone()),
            group_states: GroupStates::new(),
            audit: AuditServer::new(Arc::clone(&self.disk)),
            metrics: MetricsServer::new(),
            tracer: Arc::new(Tracer::new(self.node.identity.fleet(), &self.options.traces)),
            responders: Responders::default(),
        })
    }

    /// Starts the transport. Fails if peers say that the data folder is a copy.
    async fn listen(
        &self,
        storage: &Storage,
        intake: &Arc<MessageHandler>,
        admission: &Arc<Admission>,
    ) -> Result<(TransportRef, Arc<Relay>), NodeError> {
        let Storage { lineage, formats, peers, .. } = storage;
        let gatekeeper =
            Arc::new(PeerGatekeeper { lineage: Arc::clone(lineage), formats: Arc::clone(formats) });
        let relay = Relay::new(gatekeeper, intake.clone());
        let transport = self
            .network
            .start(&self.node.identity, relay.clone(), relay.clone(), admission.clone())
            .map_err(|detail| NodeError::Listen { address: self.options.advertise, detail })?;
        let transport = relay.over(transport);
        lineage.set_transport(&transport);
        let told = Arc::clone(lineage);
        intake.router.on_rollback(move |node| told.report_rollback(node));
        if let Err(refused) = lineage.claim_start().await {
            transport.close().await;
            return Err(NodeError::refused(&refused, &self.node.name, self.store)?);
        }
        // Peers that did not answer in time are needed too: they refuse the connection until this
        // start has made its claim there.
        transport.set_peers(lineage.update_members(peers, &[]), Vec::new());
        Ok((transport, relay))
    }

    fn start_monitor(
        &self,
        storage: &Storage,
        router: &Arc<Router>,
        transport: &TransportRef,
    ) -> Arc<Monitor> {
        let me = self.node.identity.node();
        let monitor = Monitor::start(MonitorOptions {
            node: me,
            incarnation: storage.lineage.incarnation(),
            transport: Arc::clone(transport),
            router: Arc::clone(router),
            log: Arc::clone(&storage.log),
            config: DetectorConfig::default(),
        });
        storage.lineage.set_monitor(&monitor);
        if storage.peers.len() >= self.options.small_fleet && storage.formats.agreed() >= FormatLevel::V0_7 {
            // Otherwise the node would connect to all others at once, and keep these connections.
            // The control group's state names its partners.
            monitor.set_partners(Some(BTreeSet::new()));
        }
        monitor.set_peers(storage.peers.iter().map(|(id, _)| *id).collect());
        if let Some(observer) = &self.observer {
            observer.on_identity(&self.node.identity);
            observer.on_peers(me, Arc::new(ObservedPeers(Arc::clone(&monitor))));
        }
        monitor
    }

    async fn open_core(
        &self,
        storage: &Storage,
        intake: &MessageHandler,
        (transport, relay): (&TransportRef, Arc<Relay>),
        inventory: Option<&Arc<Inventory>>,
        counters: Arc<Counters>,
    ) -> Result<Arc<Core>, NodeError> {
        let (identity, monitor) =
            (&self.node.identity, self.start_monitor(storage, &intake.router, transport));
        let (watcher, formats) = (Arc::downgrade(&monitor), Arc::clone(&storage.formats));
        relay.set_outlook(move || {
            let monitor = watcher.upgrade().filter(|_| formats.agreed() >= FormatLevel::V0_16);
            monitor
                .map(|monitor| Outlook { helpers: monitor.heard(), grace: monitor.grace() })
                .unwrap_or_default()
        });
        let group = Group::<ControlState>::open(GroupOptions {
            group: GroupId::CONTROL,
            replica: self.node.replica,
            node: identity.node(),
            machine: ControlState::default(),
            log: Arc::clone(&storage.log),
            snapshots: storage.snapshots.clone(),
            transport: Arc::clone(transport),
            router: Arc::clone(&intake.router),
            timings: self.options.timings.clone(),
            hints: storage.peers.iter().map(|(id, _)| *id).collect(),
        })
        .await?;
        if let Some(observer) = &self.observer {
            observer.on_replica(identity.node(), Arc::new(ObservedReplica(Arc::clone(&group))));
        }
        Ok(Arc::new(Core {
            fleet: identity.fleet(),
            me: identity.node(),
            incarnation: storage.incarnation,
            lineage: Arc::clone(&storage.lineage),
            group,
            monitor,
            relay,
            formats: Arc::clone(&storage.formats),
            engine: inventory.map(Inventory::engine),
            engine_host: self.engine_host.clone(),
            loads: Arc::clone(&intake.loads),
            removed: intake.router.removed(),
            started: Instant::now(),
            valid_from: identity.valid_from().map_err(|e| NodeError::Fatal(e.to_string()))?,
            policies: PolicyCache::default(),
            planning: Default::default(),
            packers: Default::default(),
            counters,
            faults: Arc::default(),
            tracer: Arc::clone(&intake.tracer),
        }))
    }
}
