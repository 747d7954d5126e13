//! The lifetime of a node's process, from its ports to its exit, and how the service manager and
//! the operator react.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use longshore_api::config::{
    ApiLimits, HistoryConfig, MetricsConfig, ProfileConfig, RingConfig, TracesConfig, WorkLimits,
};
use longshore_api::listener::memory_listener;
use longshore_api::server::Access;
use longshore_core::machine::Role;
use longshore_core::neighbours::SMALL_FLEET;
use longshore_core::ring::Ring;
use longshore_core::token::JoinToken;
use longshore_core::{NodeId, ReplicaId};
use longshore_node::node::{Event, Exit, Node, NodeError, Start};
use longshore_node::ports::{
    ApiEndpoint, NodeOptions, Observer, PeersView, PointTimings, Ports, ReplicaView,
};
use longshore_raft::consensus::config::Timings;
use longshore_raft::transport::pki::Identity;
use tokio_util::sync::CancellationToken;

use super::World;
use super::cache::MemoryCachePort;
use super::host::{Host, Process};
use super::load::SimHost;
use crate::disk;
use crate::event;
use crate::network::network_port;
use crate::observation::{PlacementView, ReplicaStatus, RingView, Seen};
use crate::plan::{HostId, ImageLoad, UNUSED_RING};
use crate::random;
use crate::recorder::Recorder;
use crate::runtime::{self, Context};

/// Pause before the service manager restarts a failed process.
const RESTART_PAUSE: Duration = Duration::from_millis(1_000);
/// Time until an operator notices that a node is lost.
const OPERATOR_PAUSE: Duration = Duration::from_secs(5);
/// How long the fleet may need to notice that an accepted disk lacks an acknowledged entry.
const PROBATION: Duration = Duration::from_secs(5);
/// How long a process tries to join. Then it exits and is started again.
const JOIN_PATIENCE: Duration = Duration::from_secs(20);

/// Time until the fleet replaces the replicas of a dead node. Short enough to happen within a run;
/// a real fleet waits five minutes.
const DEATH_PAUSE: Duration = Duration::from_secs(20);

/// How a process ended.
#[derive(Debug)]
pub(super) enum ProcessExit {
    /// Killed by the simulator, which has handled the consequences.
    Killed,
    Exited(Result<Exit, NodeError>),
}

/// Short, so that packs are checked and deleted within a run.
const POINT_TIMINGS: PointTimings = PointTimings {
    grace: Duration::from_secs(20),
    survey_every: Duration::from_secs(5),
    check_every: Duration::from_secs(30),
    node_lease: Duration::from_secs(5),
    is_lease_explicit: true,
    engine_away_max: Duration::from_secs(8),
};

fn image_timings(load: ImageLoad) -> PointTimings {
    let grace = Duration::from_millis(load.grace_ms);
    PointTimings { grace, survey_every: grace / 4, check_every: grace * 2, ..POINT_TIMINGS }
}

impl World {
    /// Starts the host's node unless it is running. The data folder decides whether it founds,
    /// joins or continues.
    pub(crate) fn start(self: &Arc<Self>, id: HostId) {
        let Some((process, ports, options, how)) = self.prepare(id) else { return };
        let (context, incarnation) = (Arc::clone(&process.context), process.incarnation);
        self.recorder.see(Seen::Started { host: id, incarnation });
        let on_event = {
            let world = Arc::clone(self);
            Arc::new(move |event: Event| world.on_node_event(id, incarnation, event))
        };
        let node = Node::run(ports, options, how, on_event, process.shutdown.clone());
        let joined = runtime::spawn_in(&context, node);
        let world = Arc::clone(self);
        drop(runtime::spawn_in(&self.context, async move {
            let end = match joined.await {
                Ok(exit) => ProcessExit::Exited(exit),
                Err(_) => ProcessExit::Killed,
            };
            world.on_process_end(id, incarnation, end).await;
        }));
    }

    fn prepare(self: &Arc<Self>, id: HostId) -> Option<(Process, Ports, NodeOptions, Start)> {
        let mut hosts = self.hosts.lock();
        let host = hosts.get_mut(&id).expect("the plan only names existing hosts");
        if host.is_running() || host.is_dead {
            return None;
        }
        host.wanted = true;
        if host.is_gone {
            host.empty();
            self.recorder.see(Seen::Wiped { host: id });
        }
        let how = match (host.is_member, self.invitation.lock().clone()) {
            (true, _) => Start::Run { seeds: self.next_host_address(id) },
            (false, None) if id == self.founder() => Start::Init,
            (false, None) => return None,
            (false, Some(token)) => Start::Join {
                token: JoinToken::parse(&token).expect("the fleet creates valid tokens"),
                seeds: self.seeds(id),
                patience: JOIN_PATIENCE,
            },
        };
        if !std::mem::replace(&mut host.has_power, true)
            && let Some(engine) = &host.engine
        {
            engine.up();
        }
        host.incarnation += 1;
        let name = format!("h{id}.{}", host.incarnation);
        let context = Context::new(&name, Arc::clone(&host.clock), random::stream(self.plan.seed, &name));
        let (listener, dialer) = memory_listener();
        let (cache, cache_dialer) = memory_listener();
        let has_clients = self.plan.load.cache.is_some() || self.plan.load.transactions.is_some();
        let cache = has_clients.then(|| Arc::new(MemoryCachePort(Some(cache).into())) as _);
        let process = Process {
            incarnation: host.incarnation,
            context: Arc::clone(&context),
            dialer,
            cache_dialer,
            shutdown: CancellationToken::new(),
        };
        host.process = Some(process.clone());
        let observer = Watcher {
            host: id,
            recorder: Arc::clone(&self.recorder),
            robbed: self.plan.load.rotates.then(OnceLock::new),
            world: Arc::downgrade(self),
        };
        let ports = context.enter(|| Ports {
            disk: Arc::new(host.disk.clone()),
            drive: Box::new(disk::drive(&host.disk)),
            history: disk::tables_of_a_process(),
            inventory: disk::tables_of_a_process(),
            network: network_port(self.plan.transport, &self.fabric, id),
            engine: host.engine.as_ref().map(|engine| engine.for_process(id, host.incarnation)),
            host: Arc::new(
                SimHost::new(
                    random::stream(self.plan.seed, &format!("load of {name}")),
                    Arc::clone(&self.traffic),
                )
                .with_room(self.plan.load.validates),
            ),
            api_endpoints: vec![ApiEndpoint { listener: Box::new(listener), access: Access::Full }],
            secure_api: None,
            cache: cache.into_iter().collect(),
            project_caches: None,
            scripts: || Box::new(longshore_redis::lua::Sandbox::default()),
            gateway: None,
            collector: None,
            git: self.servers.clone(),
            webhooks: self.servers.clone(),
            targets: self.bucket.connector(),
            certifier: self.internet_of(id),
            edge: self.internet_of(id),
            volumes: host.engine.clone().map(|engine| Arc::new(engine) as _),
            projects: crate::engine::projects::project_host(host.engine.clone(), self.probe_from(id)),
            fence: self.fence(),
            observer: Some(Arc::new(observer)),
        });
        let options = self.options_of(host);
        event!("start host {id} as {} ({})", options.profile.name, kind(&how));
        Some((process, ports, options, how))
    }

    pub(super) fn options_of(&self, host: &Host) -> NodeOptions {
        let timings = Timings {
            snapshot_every_entries: self.plan.fleet.snapshot_entries,
            keep_entries: self.plan.fleet.snapshot_entries / 10,
            ..Timings::control()
        };
        NodeOptions {
            version: host.version.clone(),
            default_backups: self.plan.load.protects,
            advertise: self.fabric.address_of(host.id),
            listen: self.fabric.address_of(host.id),
            profile: ProfileConfig {
                name: host.node_name(),
                zone: host.shape.zone.clone(),
                region: None,
                weight: host.weight,
                labels: Default::default(),
            },
            ring: RingConfig {
                groups: self.plan.fleet.groups(),
                replication: self.plan.fleet.ring.unwrap_or(UNUSED_RING).replication,
                death_pause: DEATH_PAUSE,
                ..RingConfig::default()
            },
            history: HistoryConfig::default(),
            metrics: MetricsConfig::default(),
            traces: TracesConfig::default(),
            proxy: longshore_api::config::ProxyConfig {
                balancers: Vec::new(),
                is_transparent: true,
                upstreams: Vec::new(),
            },
            api_limits: ApiLimits::default(),
            work_limits: WorkLimits {
                build_context: 1 << 20,
                build_contexts: 4 << 20,
                ..WorkLimits::default()
            },
            partition_timings: Timings {
                snapshot_every_entries: timings.snapshot_every_entries,
                keep_entries: timings.keep_entries,
                ..Timings::partition()
            },
            timings,
            small_fleet: if self.plan.fleet.gossips { 1 } else { SMALL_FLEET },
            segment_bytes: self.plan.fleet.segment_bytes,
            image_bytes: None,
            prunes_images: true,
            given: Default::default(),
            point_timings: match &self.plan.load.applications {
                Some(load) if load.has_real_timings => {
                    PointTimings { is_lease_explicit: !load.has_usual_wait, ..PointTimings::default() }
                }
                _ => self.plan.load.images.map_or(POINT_TIMINGS, image_timings),
            },
        }
    }

    /// Handles an event that a real node shows on its terminal.
    fn on_node_event(self: &Arc<Self>, id: HostId, incarnation: u64, event: Event) {
        event!(
            "event host {id} {}",
            match &event {
                Event::Fleet(_) => "fleet",
                Event::Listening { .. } => "listening",
                Event::Invitation { .. } => "invitation",
                Event::Ignored(_) => "ignored",
                Event::Ready => "ready",
            }
        );
        match event {
            Event::Invitation { token, .. } => *self.invitation.lock() = Some(token),
            Event::Listening { .. } => self.on_accepted(id, incarnation),
            Event::Fleet(_) | Event::Ignored(_) | Event::Ready => {}
        }
    }

    /// An accepted node opens its replicas before it listens. The checkers must know by then that a
    /// clone has taken the place of its original.
    fn on_replica_opened(&self, id: HostId) {
        let (source, incarnation) = {
            let hosts = self.hosts.lock();
            (hosts[&id].disk_source, hosts[&id].incarnation)
        };
        if source.is_some_and(|from| from != id) {
            self.on_accepted(id, incarnation);
        }
    }

    /// The fleet has accepted the process. If the disk is a copy and the original does not run,
    /// this host is the node from now on.
    fn on_accepted(&self, id: HostId, incarnation: u64) {
        let mut hosts = self.hosts.lock();
        let host = hosts.get_mut(&id).expect("the host exists");
        if host.process.as_ref().is_none_or(|process| process.incarnation != incarnation) {
            return;
        }
        (host.is_member, host.is_accepted) = (true, true);
        let Some(from) = host.disk_source else { return };
        if from == id {
            drop(hosts);
            return self.trust_disk_after_probation(id, incarnation);
        }
        host.disk_source = None;
        if !hosts[&from].is_accepted {
            hosts.get_mut(&from).expect("the host exists").disk_source = Some(id);
            drop(hosts);
            self.recorder.see(Seen::Moved { from, to: id });
        }
    }

    /// The fleet has accepted a disk that was set back by so little that no peer could know. It
    /// still has to notice if an acknowledged entry is missing. Until then, the disk proves
    /// nothing.
    fn trust_disk_after_probation(&self, id: HostId, incarnation: u64) {
        let world = self.this();
        drop(runtime::spawn_in(&self.context, async move {
            runtime::sleep_global(PROBATION).await;
            world.host_mut(id, |host| {
                if host.process.as_ref().is_some_and(|process| process.incarnation == incarnation) {
                    host.disk_source = None;
                }
            });
        }));
    }

    /// Handles the end of a process. Does nothing if it was killed, since `kill` has handled that.
    /// A process that exited by itself may be started again.
    async fn on_process_end(self: &Arc<Self>, id: HostId, incarnation: u64, end: ProcessExit) {
        let ProcessExit::Exited(exit) = end else { return };
        let how = match &exit {
            Ok(exit) => format!("{exit:?}"),
            Err(error) => error.to_string(),
        };
        event!("end host {id} incarnation {incarnation}: {how}");
        {
            let mut hosts = self.hosts.lock();
            let host = hosts.get_mut(&id).expect("the host exists");
            let is_this = host.process.as_ref().is_some_and(|process| process.incarnation == incarnation);
            if !is_this {
                return;
            }
            let process = host.process.take().expect("the process was just compared");
            process.context.kill();
            host.is_accepted = false;
            host.disk.process_died();
            match &exit {
                Ok(Exit::Left) | Err(NodeError::Gone { .. } | NodeError::Damaged(_) | NodeError::Copy(_)) => {
                    host.is_gone = true;
                }
                // The log or a snapshot is unusable, so an operator would replace the node.
                Err(NodeError::Storage(error)) if self.is_lost(error) => host.is_gone = true,
                // The process was killed between its certificate and its first reply. An operator
                // follows the advice in the error.
                Err(NodeError::AlreadyMember { .. }) => host.is_member = true,
                // The process may have been admitted, but got no certificate. The next start finds
                // out.
                _ => {}
            }
            if matches!(exit, Ok(Exit::Stopped | Exit::Left)) {
                host.wanted = matches!(exit, Ok(Exit::Stopped)) && std::mem::take(&mut host.restarts);
            }
        }
        self.fabric.process_died(id);
        if let Err(NodeError::Task(what)) = &exit {
            self.recorder.see(Seen::TaskFailed { host: id, what: what.clone() });
        }
        self.recorder.count(
            "ends",
            match &exit {
                Ok(Exit::Stopped) => "stopped",
                Ok(Exit::Left) => "left",
                Ok(Exit::Restart) => "restarted to recover",
                Err(NodeError::Gone { .. }) => "removed",
                Err(NodeError::Damaged(_)) => "damaged",
                Err(NodeError::Copy(_)) => "refused as a copy",
                Err(_) => "failed",
            },
        );
        self.recorder.see(Seen::Ended { host: id, incarnation, power_loss: false, how });
        self.show_durable(id);
        self.restart_or_replace(id, &exit).await;
    }

    fn is_lost(&self, error: &longshore_storage::StorageError) -> bool {
        matches!(error, longshore_storage::StorageError::Damaged { .. })
    }

    /// Restarts a failed process, as a service manager does, or replaces a lost node, as an
    /// operator does.
    async fn restart_or_replace(self: &Arc<Self>, id: HostId, exit: &Result<Exit, NodeError>) {
        let Err(error) = exit else { return self.start_if_wanted(id) };
        let is_gone = self.hosts.lock()[&id].is_gone;
        if !is_gone {
            runtime::sleep_global(RESTART_PAUSE).await;
            return self.start_if_wanted(id);
        }
        if !matches!(error, NodeError::Gone { .. }) {
            runtime::sleep_global(OPERATOR_PAUSE).await;
            self.remove_until_done(id).await;
        }
        runtime::sleep_global(OPERATOR_PAUSE).await;
        self.start_if_wanted(id);
    }

    pub(super) fn start_if_wanted(self: &Arc<Self>, id: HostId) {
        if self.hosts.lock()[&id].wanted {
            self.start(id);
        }
    }
}

fn kind(how: &Start) -> &'static str {
    match how {
        Start::Init => "init",
        Start::Join { .. } => "join",
        Start::Run { .. } => "run",
    }
}

/// The state is hashed at multiples of this index, since hashing a large state is slow. It is also
/// hashed after nothing was applied for [`QUIET`], when all replicas should be at the same index.
const HASHED_EVERY: u64 = 16;
pub(crate) const QUIET: Duration = Duration::from_millis(250);

/// Reports every change of a node's replicas to the checkers.
#[derive(Debug)]
struct Watcher {
    host: HostId,
    /// The identity, if a thief tries keys on it.
    robbed: Option<OnceLock<Identity>>,
    world: Weak<World>,
    recorder: Arc<Recorder>,
}

impl Observer for Watcher {
    fn on_peers(&self, node: NodeId, peers: Arc<dyn PeersView>) {
        let (host, recorder) = (self.host, Arc::clone(&self.recorder));
        drop(runtime::spawn_in(&runtime::current(), async move {
            let (mut seen, mut last) = (0, None);
            loop {
                let silent: BTreeSet<u64> = peers.silent().into_iter().map(|node| node.0).collect();
                if last.as_ref() != Some(&silent) {
                    recorder.see(Seen::Peers { host, node: node.0, silent: silent.clone() });
                    last = Some(silent);
                }
                seen = peers.changed(seen).await;
            }
        }));
    }

    fn on_identity(&self, identity: &Identity) {
        if let Some(robbed) = &self.robbed {
            robbed.get_or_init(|| identity.clone());
        }
    }

    fn on_replica(&self, node: NodeId, replica: Arc<dyn ReplicaView>) {
        let Some(world) = self.world.upgrade() else { return };
        world.on_replica_opened(self.host);
        if world.plan.load.images.is_some() && replica.status().group.0 == 0 {
            drop(runtime::spawn_in(
                &runtime::current(),
                world.watch_records(self.host, node, Arc::clone(&replica)),
            ));
        }
        if let Some(identity) = self.robbed.as_ref().and_then(OnceLock::get)
            && replica.status().group.0 == 0
        {
            let thief =
                super::thief::watch(identity.clone(), Arc::clone(&replica), Arc::clone(&self.recorder));
            drop(runtime::spawn_in(&runtime::current(), thief));
        }
        let (host, recorder) = (self.host, Arc::clone(&self.recorder));
        drop(runtime::spawn_in(&runtime::current(), async move {
            let group = replica.status().group.0;
            let (mut seen, mut last, mut hashed, mut known) = (0, None, None, None);
            loop {
                let applied = last.as_ref().and_then(|status: &ReplicaStatus| status.applied);
                let is_dirty = applied.is_some() && applied != hashed;
                let changed = tokio::select! {
                    biased;
                    version = replica.changed(seen) => {
                        seen = version;
                        true
                    }
                    () = runtime::sleep_global(QUIET), if is_dirty => false,
                };
                if changed {
                    let status = status_of(&*replica, node);
                    if let Some(ring) = replica.ring(known.as_ref()) {
                        recorder.see(Seen::Ring { host, ring: view_of(&ring) });
                        known = Some(ring);
                    }
                    if last.as_ref() != Some(&status) {
                        recorder.see(Seen::Status { host, status: status.clone() });
                        last = Some(status);
                    }
                    // If the whole node stops, its end is reported instead.
                    if group != 0 && replica.status().role == Role::Stopped {
                        let replica = replica.status().replica.0;
                        return recorder.see(Seen::Closed { host, group, replica });
                    }
                }
                let applied = last.as_ref().and_then(|status| status.applied);
                let is_due = applied.is_some_and(|applied| !changed || applied.is_multiple_of(HASHED_EVERY));
                if is_due && applied != hashed {
                    let (Some(applied), hash) = replica.digest() else { continue };
                    hashed = Some(applied);
                    let hash = hash[..16].try_into().expect("the hash has 32 bytes");
                    let replica = replica.status().replica.0;
                    recorder.see(Seen::State { host, group, replica, applied, hash });
                }
            }
        }));
    }
}

fn status_of(replica: &dyn ReplicaView, node: NodeId) -> ReplicaStatus {
    let status = replica.status();
    ReplicaStatus {
        group: status.group.0,
        node: node.0,
        replica: status.replica.0,
        term: status.term,
        leader: status.leader.map(|leader| leader.replica.0),
        is_leader: status.role == Role::Leader,
        last_log: status.last_log,
        committed: status.committed,
        applied: status.applied,
        voters: status.voters.iter().map(|member| member.replica.0).collect(),
        epoch: replica.epoch(),
    }
}

fn view_of(ring: &Ring) -> RingView {
    let ids = |replicas: &BTreeMap<ReplicaId, NodeId>| -> BTreeMap<u64, u64> {
        replicas.iter().map(|(replica, node)| (replica.0, node.0)).collect()
    };
    let groups = ring.placements().map(|(group, placement)| {
        let change = placement.change.as_ref();
        let view = PlacementView {
            epoch: placement.epoch,
            members: ids(&placement.members),
            added: change.map(|change| ids(&change.added)).unwrap_or_default(),
            removed: change.map(|change| ids(&change.removed)).unwrap_or_default(),
            tombstones: ids(&placement.tombstones),
            target: ring.target().get(&group).into_iter().flatten().map(|node| node.0).collect(),
        };
        (group.0, view)
    });
    RingView {
        replication: ring.replication(),
        epoch: ring.epoch(),
        target_epoch: ring.target_epoch(),
        groups: groups.collect(),
    }
}
