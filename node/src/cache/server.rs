//! Accepts clients of the cache, and knows those that are connected.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use longshore_api::identity::Peer;
use longshore_api::listener::{Accepted, ByteStream, Listener};
use longshore_core::{Instant, Runtime};
use longshore_model::control::ClusterAddress;
use longshore_redis::reply::Reply;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::about::{self, Section};
use super::connection::Connection;
use super::login::Logins;
use super::runner::Runner;
use super::scope::Scope;
use super::session_token::FleetStamp;
use super::slot_map::SlotMap;
use super::tenants::Tenant;
use crate::containers::projects::Hosting;
use crate::core::Core;
use crate::ports::CachePort;

/// Most connections, as in Redis.
const CLIENTS_MAX: usize = 10_000;
/// Pause before the port is tried again, and after a failed accept.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A connection ends after this long without progress if the client does not read its replies, or
/// does not log in. Otherwise it ends after a day without a request: its host may be gone.
const STALL_MAX: Duration = Duration::from_secs(60);
const IDLE_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The Redis server: its listeners and its connected clients. One per node.
pub(crate) struct CacheServer {
    core: Arc<Core>,
    pub(super) hosting: Arc<Hosting>,
    logins: Arc<dyn Logins>,
    runner: Arc<Runner>,
    /// The open port for clients of Redis Cluster.
    pub(super) cluster_door: Mutex<Option<ClusterAddress>>,
    pub(super) door_changed: Notify,
    clients: Mutex<BTreeMap<u64, Arc<ClientRecord>>>,
    next_id: AtomicU64,
    /// Requests of connections that have ended.
    past_requests: AtomicU64,
}

/// A port, and how its clients see the fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Door {
    pub(crate) address: SocketAddr,
    /// As a cluster, instead of as a single server.
    pub(crate) is_cluster: bool,
    /// Other hosts can reach it, so clients must use TLS and log in.
    pub(crate) has_tls: bool,
    /// Its clients are containers of projects.
    pub(crate) is_of_proxy: bool,
}

impl Door {
    fn cluster_address(self) -> Option<ClusterAddress> {
        self.is_cluster.then_some(ClusterAddress { address: self.address, has_tls: self.has_tls })
    }
}

/// A connected client, for lists.
#[derive(Debug)]
pub(super) struct ClientRecord {
    pub(super) id: u64,
    pub(super) ip: IpAddr,
    pub(super) door: Door,
    pub(super) tenant: Option<Tenant>,
    since: Instant,
    requests: AtomicU64,
    /// Rises before and after each write to the client, so it is odd during one.
    writes: AtomicU64,
    is_stranger: AtomicBool,
    name: Mutex<String>,
    /// The name and the version of the client's library.
    pub(super) library: Mutex<[String; 2]>,
}

impl CacheServer {
    pub(crate) fn new(runner: Arc<Runner>, logins: Arc<dyn Logins>, hosting: Arc<Hosting>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(&runner.core),
            hosting,
            logins,
            runner,
            cluster_door: Mutex::default(),
            door_changed: Notify::new(),
            clients: Mutex::default(),
            next_id: AtomicU64::new(1),
            past_requests: AtomicU64::new(0),
        })
    }

    /// Serves clients until `stop` is cancelled. Another program may have the port, which must not
    /// keep the node from starting: then it is tried again and again.
    pub(crate) async fn run(self: Arc<Self>, port: Arc<dyn CachePort>, stop: CancellationToken) {
        let door = Door {
            address: port.address(),
            is_cluster: port.is_cluster(),
            has_tls: false,
            is_of_proxy: false,
        };
        let option = if door.is_cluster { "--cache-cluster" } else { "--cache" };
        let mut is_reported = false;
        loop {
            match port.open().await {
                Ok(listener) => return self.accept(listener, door, stop).await,
                Err(error) if !is_reported => {
                    is_reported = true;
                    tracing::warn!(
                        address = %port.address(), %error,
                        "Redis clients cannot connect: choose another address with {option} IP:PORT, or {option} none"
                    );
                }
                Err(_) => {}
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(RETRY_PAUSE) => {}
            }
        }
    }

    /// Serves the clients of an open port until `stop` is cancelled.
    pub(crate) async fn accept(
        self: Arc<Self>,
        listener: Box<dyn Listener>,
        door: Door,
        stop: CancellationToken,
    ) {
        let set_cluster_door = |address| {
            if door.is_cluster {
                *self.cluster_door.lock() = address;
                self.door_changed.notify_waiters();
            }
        };
        set_cluster_door(door.cluster_address());
        self.accept_all(listener, door, stop).await;
        set_cluster_door(None);
    }

    async fn accept_all(
        self: &Arc<Self>,
        mut listener: Box<dyn Listener>,
        door: Door,
        stop: CancellationToken,
    ) {
        let slots = Arc::new(Semaphore::new(CLIENTS_MAX));
        let address = if door.is_of_proxy { listener.describe() } else { door.address.to_string() };
        tracing::info!(%address, tls = door.has_tls, "the cache is listening");
        loop {
            let accepted = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok(accepted) => {
                    let slot = slots.clone().try_acquire_owned().ok();
                    let serving = Arc::clone(self).serve(accepted, slot, door, stop.clone());
                    Runtime::run_task("cache connection", serving);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection to the cache");
                    Runtime::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Serves a connection. `slot`: `None` if there are too many.
    async fn serve(
        self: Arc<Self>,
        accepted: Accepted,
        slot: Option<OwnedSemaphorePermit>,
        door: Door,
        stop: CancellationToken,
    ) {
        if slot.is_none() && door.has_tls {
            return;
        }
        let Ok((mut stream, peer)) = accepted.await else { return };
        let mut tenant = None;
        if door.is_of_proxy {
            let Ok(greeted @ Some(_)) = Runtime::timeout(STALL_MAX, self.greet(&mut *stream)).await else {
                return;
            };
            tenant = greeted;
        }
        if slot.is_none() {
            // The client may be gone already.
            let _ = refuse(&mut *stream).await;
            return;
        }
        let ip = match peer {
            _ if let Some(tenant) = &tenant => tenant.ip,
            Peer::Plain(ip) | Peer::Tls { ip, .. } => ip,
            Peer::Owner | Peer::Process { .. } | Peer::Container { .. } => door.address.ip(),
        };
        let record = self.register(ip, door, tenant);
        let id = record.id;
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            ended = Connection::new(Arc::clone(&self), Arc::clone(&record), stream).run() => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "a connection to the cache ended");
                }
            }
            () = record.until_stalled() => tracing::debug!(%ip, "closed a stalled connection to the cache"),
        }
        if let Some(record) = self.clients.lock().remove(&id) {
            self.past_requests.fetch_add(record.requests.load(Ordering::Relaxed), Ordering::Relaxed);
        }
    }

    fn register(&self, ip: IpAddr, door: Door, tenant: Option<Tenant>) -> Arc<ClientRecord> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (requests, writes, is_stranger, name, library) = Default::default();
        let record = Arc::new(ClientRecord {
            id,
            ip,
            door,
            tenant,
            since: Instant::now(),
            requests,
            writes,
            is_stranger,
            name,
            library,
        });
        self.clients.lock().insert(id, Arc::clone(&record));
        record
    }

    pub(super) fn runner(&self) -> &Runner {
        &self.runner
    }

    pub(super) fn logins(&self) -> &dyn Logins {
        &*self.logins
    }

    /// The map that clients get at this port, if they see a cluster.
    pub(super) fn slot_map(&self, door: Door) -> Option<Arc<SlotMap>> {
        let (core, here) = (&self.core, door.cluster_address()?);
        core.group
            .with_state(|state| SlotMap::new(state, core.me, here, |node| core.peer_state(node)))
            .map(Arc::new)
    }

    /// Whether clients need an access token. On loopback they do once the fleet has users.
    pub(super) fn needs_login(&self, door: Door) -> bool {
        door.has_tls || self.core.group.with_state(|state| state.access.is_in_use())
    }

    /// One line for each client whose id is wanted. Projects see only their own.
    pub(super) fn list_clients(&self, asker: &ClientRecord, is_wanted: impl Fn(u64) -> bool) -> String {
        let clients = self.clients.lock();
        clients
            .values()
            .filter(|client| is_wanted(client.id) && client.project() == asker.project())
            .map(|client| client.describe() + "\n")
            .collect()
    }

    /// The sections of INFO.
    pub(super) fn facts(&self, door: Door, scope: &Scope) -> Vec<Section> {
        let (clients, present) = {
            let clients = self.clients.lock();
            let requests = clients.values().map(|client| client.requests.load(Ordering::Relaxed));
            (clients.len(), requests.sum::<u64>())
        };
        let requests = self.past_requests.load(Ordering::Relaxed) + present;
        let mut server = about::versions(door.is_cluster);
        server.extend([
            ("process_id", std::process::id().to_string()),
            ("run_id", self.run_id()),
            ("tcp_port", door.address.port().to_string()),
            ("uptime_in_seconds", self.core.started.elapsed().as_secs().to_string()),
        ]);
        let ((counts, [here, afar]), (accepted, waiting)) =
            (scope.usage.totals(), self.runner.local_writes.counts());
        let numbers = |all: &[(&'static str, u64)]| {
            all.iter().map(|(name, n)| (*name, n.to_string())).collect::<Vec<_>>()
        };
        let mut own = vec![("namespace", scope.namespace.to_string())];
        own.extend(numbers(&[
            ("reads_from_local_replica", here),
            ("reads_from_other_nodes", afar),
            ("writes_without_quorum", accepted),
            ("writes_waiting_for_quorum", waiting as u64),
        ]));
        let mut sections = vec![
            ("Server", server),
            (
                "Clients",
                vec![("connected_clients", clients.to_string()), ("maxclients", CLIENTS_MAX.to_string())],
            ),
            (
                "Stats",
                numbers(&[
                    ("total_commands_processed", requests),
                    ("keyspace_hits", counts.hits),
                    ("keyspace_misses", counts.misses),
                    ("evicted_keys", counts.evicted),
                ]),
            ),
            ("Longshore", own),
        ];
        sections.extend(about::fixed_sections(door.is_cluster));
        sections
    }

    /// Identifies the fleet in tokens of sessions.
    pub(super) fn fleet(&self) -> FleetStamp {
        let [a, b, c, d, ..] = *blake3::hash(self.core.fleet.to_string().as_bytes()).as_bytes();
        ([a, b, c, d], self.core.group.with_state(|state| state.recovery.generation))
    }

    /// 40 hexadecimal digits that identify this start of the node, as in Redis.
    fn run_id(&self) -> String {
        let hash = blake3::hash(
            format!("{}/{}/{}", self.core.fleet, self.core.me, self.core.incarnation).as_bytes(),
        );
        hash.to_hex()[..40].to_owned()
    }
}

/// Replies to a client above the limit in Redis's words.
async fn refuse(stream: &mut dyn ByteStream) -> std::io::Result<()> {
    let mut out = BytesMut::new();
    Reply::error("max number of clients reached").write(false, &mut out);
    stream.write_all(&out).await?;
    stream.shutdown().await
}

impl ClientRecord {
    fn project(&self) -> Option<&str> {
        self.tenant.as_ref().map(|it| it.project.as_str())
    }

    pub(super) fn count(&self, requests: u64) {
        self.requests.fetch_add(requests, Ordering::Relaxed);
    }

    pub(super) fn set_writing(&self, is_writing: bool) {
        let before = self.writes.fetch_add(1, Ordering::Relaxed);
        debug_assert_eq!(before.is_multiple_of(2), is_writing);
    }

    /// Whether the client has to log in first.
    pub(super) fn set_stranger(&self, is_stranger: bool) {
        self.is_stranger.store(is_stranger, Ordering::Relaxed);
    }

    /// Resolves when the connection has made no progress for too long.
    async fn until_stalled(&self) {
        let (mut seen, mut idle) = (0, Duration::ZERO);
        loop {
            Runtime::sleep(STALL_MAX).await;
            let writes = self.writes.load(Ordering::Relaxed);
            idle = if std::mem::replace(&mut seen, writes) == writes {
                idle + STALL_MAX
            } else {
                Duration::ZERO
            };
            let is_suspect = !writes.is_multiple_of(2) || self.is_stranger.load(Ordering::Relaxed);
            if idle >= if is_suspect { STALL_MAX } else { IDLE_MAX } {
                return;
            }
        }
    }

    pub(super) fn name(&self) -> String {
        self.name.lock().clone()
    }

    pub(super) fn set_name(&self, name: String) {
        *self.name.lock() = name;
    }

    /// As in `CLIENT LIST`.
    pub(super) fn describe(&self) -> String {
        let (age, requests) = (self.since.elapsed().as_secs(), self.requests.load(Ordering::Relaxed));
        let (Self { id, ip, .. }, name, [library, version]) =
            (self, self.name(), self.library.lock().clone());
        format!(
            "id={id} addr={ip} name={name} age={age} db=0 lib-name={library} lib-ver={version} tot-cmds={requests}"
        )
    }
}
