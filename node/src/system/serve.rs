//! Runs a node on this machine.

use std::fs::OpenOptions;
use std::io::Write;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use longshore_api::command::{Announcer, signals};
use longshore_api::config::{FILE_NAME, FleetConfig, GatewaySockets, NodeConfig, settings_file};
use longshore_api::listener::{BindError, TcpApiListener, UnixApiListener};
use longshore_api::server::Access;
use longshore_core::neighbours::SMALL_FLEET;
use longshore_core::ring::schedule::ScheduleLimits;
use longshore_raft::consensus::config::Timings;
use longshore_storage::disk::RealDisk;
use longshore_storage::log::{Committer, spawn_committer};
use longshore_storage::tables::{SledTables, Tables};
use tokio_util::sync::CancellationToken;

use super::cache::{TcpCachePort, socket_for_proxy};
use super::collector::HttpCollector;
use super::gateway::UnixGatewayHost;
use super::host::ProcHost;
use super::lock::{DataDirLock, LockError};
use super::network::UdpNetwork;
use super::notify;
use super::programs::Program;
use super::projects::LocalHost;
use super::secure_api::TlsPort;
use super::volumes::LocalVolumes;
use crate::core::node_store::NodeStore;
use crate::docker::{BollardEngine, ContainerEngine};
use crate::logging::LogHandle;
use crate::node::{Event, Exit, Node, NodeError, Start};
use crate::ports::{
    ApiEndpoint, CachePort, GatewayHost, NodeOptions, OpenTables, PointTimings, Ports, StartedCommitter,
    VERSION,
};

/// Data bytes in a log segment. Large segments are created less often; a small one is rewritten
/// faster. Rewriting one of this size takes about a second.
const SEGMENT_BYTES: u32 = 64 << 20;

/// Subfolder of the data folder with the history of operations.
const HISTORY_DIR: &str = "history";
/// Subfolder of the data folder with the engine's inventory.
const INVENTORY_DIR: &str = "inventory";

/// Why a node cannot run on this machine.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Api(#[from] BindError),
    #[error("cannot {action}: {source}")]
    System { action: &'static str, source: std::io::Error },
}

impl ServeError {
    /// What the user can do.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Lock(LockError::InUse { .. }) => Some(
                "longshore already runs with this state directory; stop it, or choose another with --data-dir PATH".to_owned(),
            ),
            Self::Node(error) => error.hint(),
            _ => None,
        }
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Node(error) => error.exit_code(),
            _ => 1,
        }
    }
}

/// The name of the node that a data folder belongs to, if it can be read. For the log.
pub fn stored_name(data_dir: &Path) -> Option<String> {
    if !data_dir.is_dir() {
        return None;
    }
    let disk = RealDisk::open(data_dir).ok()?;
    NodeStore::new(Arc::new(disk)).load().ok().flatten().map(|node| node.name)
}

/// Runs a node until it is stopped, leaves the fleet, or fails. Prints messages for the user to
/// standard output.
pub async fn serve(
    config: NodeConfig,
    fleet: Option<FleetConfig>,
    start: Start,
    log: LogHandle,
) -> Result<Exit, ServeError> {
    let _lock = DataDirLock::acquire(&config.host.data_dir)?;
    let system = |action| move |source| ServeError::System { action, source };
    let shutdown = CancellationToken::new();
    stop_on_signals(shutdown.clone());
    config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));

    let (network, bound) = UdpNetwork::bind(config.host.listen).map_err(|e| NodeError::Listen {
        address: config.host.listen,
        detail: match e.kind() {
            std::io::ErrorKind::AddrInUse => "the port is already in use".to_owned(),
            _ => e.to_string(),
        },
    })?;
    let disk = RealDisk::open(&config.host.data_dir).map_err(system("open the state directory"))?;
    let mut api_endpoints = vec![ApiEndpoint {
        listener: Box::new(UnixApiListener::bind(&config.socket_path())?),
        access: Access::Full,
    }];
    if let Some(address) = config.host.api {
        let listener = TcpApiListener::bind(address).await?;
        let access = Access::ReadOnly { bound: listener.local_addr().ip() };
        api_endpoints.push(ApiEndpoint { listener: Box::new(listener), access });
    }
    match UnixApiListener::bind_shared(&config.shared_socket_path()) {
        Ok(listener) => {
            api_endpoints.push(ApiEndpoint { listener: Box::new(listener), access: Access::Full })
        }
        Err(error) => tracing::warn!(%error, "other users of this host cannot use the API"),
    }
    let engine_socket = match &config.host.docker {
        None => None,
        Some(socket) => {
            let sockets = GatewaySockets::of(&config.host.data_dir);
            Some(sockets.engine(socket).map_err(system("read the list of the gateway's sockets"))?)
        }
    };
    let engine = engine_socket.as_ref().map(|socket| {
        let engine: Arc<dyn ContainerEngine> =
            Arc::new(BollardEngine::new(socket).with_containerd_root(&config.host.containerd_root));
        engine
    });
    let ports = Ports {
        disk: Arc::new(disk),
        drive: Box::new(drive),
        history: tables_in(config.host.data_dir.join(HISTORY_DIR)),
        inventory: tables_in(config.host.data_dir.join(INVENTORY_DIR)),
        network: Arc::new(network),
        engine,
        volumes: engine_socket.as_ref().map(|socket| {
            Arc::new(LocalVolumes {
                engine: BollardEngine::new(socket),
                data_dir: config.host.data_dir.clone(),
            }) as _
        }),
        projects: Arc::new(LocalHost::new(
            &config.host.data_dir,
            engine_socket.as_ref().map(BollardEngine::new),
        )),
        fence: config.failover.fence.clone().map(|program| Arc::new(Program::new(program, "fence", 1)) as _),
        host: Arc::new(ProcHost::new(&config.host.data_dir)),
        api_endpoints,
        secure_api: config.host.api_tls.map(|address| Arc::new(TlsPort(address)) as _),
        cache: cache_ports(&config),
        project_caches: Some(socket_for_proxy(&config.host.data_dir)),
        scripts: || Box::new(longshore_redis::lua::Process::default()),
        gateway: engine_socket.as_ref().map(|engine| {
            Arc::new(UnixGatewayHost::new(&config.host.data_dir, engine)) as Arc<dyn GatewayHost>
        }),
        git: Arc::new(super::git::SystemGit::new(&config.host.data_dir)),
        webhooks: Arc::new(super::webhooks::HttpWebhooks),
        targets: Arc::new(longshore_offsite::connect),
        certifier: Arc::new(longshore_certificates::Acme::default()),
        edge: Arc::new(super::edge::HostEdge::new(&config.ingress, &config.proxy)),
        collector: config.traces.endpoint.clone().map(|endpoint| Arc::new(HttpCollector::new(endpoint)) as _),
        observer: None,
    };
    let mut options = node_options(&config, advertised(config.advertise, bound));
    options.default_backups = fleet.is_none_or(|fleet| fleet.default_backups);
    let first_start = !matches!(start, Start::Run { .. });
    let on_event = Arc::new(move |event| {
        if first_start && matches!(event, Event::Listening { .. }) {
            save_settings(&config);
        }
        let mut out = Announcer::stdout();
        let printed = match event {
            Event::Fleet(fleet) => out.fleet(fleet),
            Event::Listening { node, name, address } => {
                notify::ready();
                log.set_node_id(node);
                out.node(node, &name, address)
            }
            Event::Invitation { token, advertise } => out.invitation(&token, advertise),
            Event::Ignored(warning) => out.warning(&warning),
            Event::Ready => out.ready(),
        };
        // Ignore a closed standard output.
        drop(printed);
    });
    tokio::select! {
        biased;
        ended = Node::run(ports, options, start, on_event, shutdown) => Ok(ended?),
        never = notify::feed_watchdog() => match never {},
    }
}

fn cache_ports(config: &NodeConfig) -> Vec<Arc<dyn CachePort>> {
    let ports = [(config.host.cache, false), (config.host.cache_cluster, true)];
    let open = ports.into_iter().filter_map(|(address, is_cluster)| Some((address?, is_cluster)));
    open.map(|(address, is_cluster)| Arc::new(TcpCachePort { address, is_cluster }) as _).collect()
}

/// The options from the configuration, for a node with the address `advertise`.
pub(super) fn node_options(config: &NodeConfig, advertise: SocketAddr) -> NodeOptions {
    NodeOptions {
        version: version(),
        advertise,
        listen: advertised(config.host.listen, advertise),
        profile: config.profile.clone(),
        ring: config.ring.clone(),
        history: config.history.clone(),
        metrics: config.metrics.clone(),
        traces: config.traces.clone(),
        proxy: config.proxy.clone(),
        api_limits: config.api_limits.clone(),
        work_limits: config.work_limits.clone(),
        image_bytes: config.images.bytes,
        prunes_images: config.images.prunes,
        default_backups: false,
        timings: Timings::control(),
        partition_timings: Timings {
            snapshot_bytes_per_s: NonZeroU64::new(
                config.ring.copy_rate / ScheduleLimits::default().node_out as u64,
            ),
            ..Timings::partition()
        },
        point_timings: PointTimings {
            node_lease: config.failover.node_lease,
            is_lease_explicit: config.given.contains("failover.node_lease"),
            ..PointTimings::default()
        },
        small_fleet: SMALL_FLEET,
        segment_bytes: SEGMENT_BYTES,
        given: config.given.clone(),
    }
}

/// The release that this node reports, which tells the others which formats it supports. Upgrade
/// tests override it, to run this program as an earlier release.
fn version() -> String {
    // `scripts/package` looks for this name. With `cfg!`, an unoptimised binary would contain it.
    #[cfg(feature = "testing")]
    if let Ok(version) = std::env::var("TEST_LONGSHORE_VERSION") {
        return version;
    }
    VERSION.to_owned()
}

fn tables_in(folder: PathBuf) -> OpenTables {
    Arc::new(move || {
        let (tables, opened) = SledTables::open(&folder)?;
        Ok((Arc::new(tables) as Arc<dyn Tables>, opened))
    })
}

/// Saves the settings that the node was started with, so that `longshore serve` needs no flags.
/// Never overwrites an existing file.
pub(super) fn save_settings(config: &NodeConfig) {
    let path = config.host.data_dir.join(FILE_NAME);
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(&path);
    match file.and_then(|mut file| file.write_all(settings_file(&config.keep).as_bytes())) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
            tracing::warn!(%error, path = %path.display(), "cannot save the settings; pass the same flags to `longshore serve`");
        }
        _ => {}
    }
}

fn advertised(wanted: SocketAddr, bound: SocketAddr) -> SocketAddr {
    let port = if wanted.port() == 0 { bound.port() } else { wanted.port() };
    SocketAddr::new(wanted.ip(), port)
}

/// Starts the threads of the committer. The returned future stops them, and resolves when
/// everything they received is durable.
pub(super) fn drive(committer: Committer) -> std::io::Result<StartedCommitter> {
    let threads = spawn_committer(committer)?;
    Ok(Box::pin(async move {
        #[expect(clippy::disallowed_methods, reason = "real threads exist outside the simulated world only")]
        let ended = tokio::task::spawn_blocking(move || threads.close()).await;
        if let Err(error) = ended {
            tracing::error!(%error, "the threads of the Raft log failed");
        }
    }))
}

/// The first signal stops the node gracefully; a second one ends the process at once.
fn stop_on_signals(shutdown: CancellationToken) {
    #[expect(clippy::disallowed_methods, reason = "signals exist outside the simulated world only")]
    drop(tokio::spawn(async move {
        loop {
            match signals::stop_requested().await {
                Ok(_) if shutdown.is_cancelled() => std::process::exit(130),
                Ok(signal) => tracing::info!(signal, "stopping; a second signal ends the process at once"),
                Err(error) => {
                    tracing::warn!(%error, "cannot watch for signals; only kill -9 will stop this process");
                    return;
                }
            }
            shutdown.cancel();
        }
    }));
}
