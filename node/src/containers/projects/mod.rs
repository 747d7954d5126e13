//! What a node does on its own host for the containers of projects. See `docs/design/projects.md`.
//!
//! | Module | Job |
//! |---|---|
//! | [`setup`] | networks, files, secrets and images for a new container |
//! | [`preparation`] | images and files in advance, when a leader asks for them |
//! | [`compose`] | the labels, names and copied files that Docker Compose would give it |
//! | [`containers`] | what the engine shows of them |
//! | [`data`] | anonymous volumes, relative paths, and the take-over from Compose |
//! | [`health`] | early health checks, and which containers get connections |
//! | [`failed`] | which services lack a working container here |
//! | [`exits`] | how often containers were restarted, and which keep failing |
//! | [`logs`] | the last output of containers that are gone |
//! | [`namespaces`] | whether the owner of a shared namespace has restarted |
//! | [`table`] | the routes that leaders have sent |
//! | [`stable`] | the stable addresses of names, and where they lead |
//! | [`walls`] | which containers may reach which services |
//! | [`ingress`] | routes by host name, and their certificates |
//! | [`requests`] | the access log |
//! | [`routes`] | all of that together, for the proxy |
//! | [`remarks`] | what the proxy has found, in words |
//! | [`agent`] | keeps the proxy current, renames containers, and removes what is left |
//!
//! Must never: create or start a container of the fleet, or remove data.

mod agent;
mod compose;
mod containers;
mod data;
pub(crate) mod exits;
mod failed;
mod frozen;
mod health;
mod ingress;
mod logs;
mod namespaces;
mod options;
mod plain;
mod preparation;
mod remarks;
mod requests;
mod routes;
mod setup;
mod stable;

mod table;
mod walls;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use longshore_core::Instant;
use longshore_model::container::Restart;
use longshore_raft::transport::pki::Identity;
use longshore_storage::Disk;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

pub(crate) use self::frozen::FrozenContainers;
pub(crate) use longshore_model::container::PROJECT_LABEL;

pub(crate) use self::agent::ProxyState;
pub(crate) use self::data::{COMPOSE_PROJECT_LABEL, COMPOSE_SERVICE_LABEL, Found, Survey, VolumeOwner};
pub(crate) use self::failed::ServiceNames;
pub(crate) use self::ingress::{FrontState, RoutedName};
pub(crate) use self::logs::{ContainerLog, LogFilter, newest_within};
pub(crate) use self::namespaces::Namespaces;
pub(crate) use self::remarks::{PortRemark, RemarkKind};
pub(crate) use self::requests::{LoggedRequest, OldRequest, RequestFilter};
pub(crate) use self::table::GroupRoutes;
use crate::containers::builds::BuildRunner;
use crate::containers::images::Layers;
use crate::containers::mirrors::Copies;
use crate::core::Core;
use crate::docker::{Container, ContainerEngine, EngineError};
use crate::fleet::ring::PartitionRouter;
use crate::ports::{InUse, ProjectHost};

/// Labels of the containers of projects.
pub(crate) const SERVICE_LABEL: &str = "dev.longshore.service";
/// Has a value for a container that runs once.
const ONE_OFF_LABEL: &str = "dev.longshore.one-off";
const VERSION_LABEL: &str = "dev.longshore.version";
const RESTART_LABEL: &str = "dev.longshore.restart";
/// The proxy reaches this container on ports of the loopback address.
const LOOPBACK_LABEL: &str = "dev.longshore.loopback";
/// See [`SeenContainer::undelivered`](longshore_model::projects::SeenContainer::undelivered).
const UNDELIVERED_LABEL: &str = "dev.longshore.undelivered";
const RESTARTS: [(Restart, &str); 3] =
    [(Restart::No, "no"), (Restart::OnFailure, "on-failure"), (Restart::Always, "always")];

/// Images and archives that a host fetches in advance at a time.
const PREPARATIONS_MAX: usize = 3;

/// The parts of the node that hosting uses.
pub(crate) struct HostingParts {
    pub(crate) core: Arc<Core>,
    pub(crate) router: PartitionRouter,
    pub(crate) builds: Arc<BuildRunner>,
    pub(crate) layers: Arc<Layers>,
    pub(crate) host: Arc<dyn ProjectHost>,
    pub(crate) disk: Arc<dyn Disk>,
    /// Lets the container reconciler look.
    pub(crate) reconcile: Box<dyn Fn() + Send + Sync>,
    /// Where peers reach this node.
    pub(crate) address: std::net::SocketAddr,
    /// Where it listens for them. That differs behind NAT.
    pub(crate) listen: std::net::SocketAddr,
    pub(crate) identity: Identity,
    pub(crate) proxy: longshore_api::config::ProxyConfig,
}

/// Prepares this host for the containers of projects, and gives its proxy their routes. One per
/// node.
pub(crate) struct Hosting {
    parts: HostingParts,
    pub(crate) copies: Copies,
    table: table::Table,
    local: containers::Local,
    data: data::DataState,
    checks: health::Checks,
    exits: exits::Exits,
    pub(crate) frozen: Arc<FrozenContainers>,
    front: ingress::Front,
    logs: logs::Logs,
    failures: Mutex<failed::Failures>,
    /// Containers that get no connections, because they are about to be stopped.
    withdrawn: Mutex<BTreeSet<String>>,
    /// Held while the proxy gets routes, so that older ones cannot follow newer ones.
    routing: tokio::sync::Mutex<()>,
    /// As of the proxy's last answer.
    proxy: Mutex<ProxyState>,
    routes: routes::LastRoutes,
    broken_ways: Mutex<remarks::BrokenWays>,
    /// Held while something is set up, and exclusively while something is removed.
    changing: tokio::sync::RwLock<()>,
    /// What containers have needed a moment ago, by project. They may not exist yet.
    recently_used: Mutex<BTreeMap<String, (Instant, InUse)>>,
    promised: Mutex<stable::Promised>,
    /// The engine has listed its containers since the node has started.
    has_listed: std::sync::atomic::AtomicBool,
    preparations: Mutex<preparation::Preparations>,
    preparing: Semaphore,
    wake: Notify,
}

impl Hosting {
    pub(crate) fn new(parts: HostingParts) -> Arc<Self> {
        Arc::new(Self {
            copies: Copies::new(Arc::clone(&parts.host), Arc::clone(&parts.disk)),
            parts,
            table: Default::default(),
            local: Default::default(),
            data: Default::default(),
            checks: Default::default(),
            exits: Default::default(),
            frozen: Arc::default(),
            front: Default::default(),
            logs: Default::default(),
            failures: Mutex::default(),
            withdrawn: Mutex::default(),
            routing: Default::default(),
            proxy: Mutex::default(),
            routes: Default::default(),
            broken_ways: Mutex::default(),
            changing: Default::default(),
            recently_used: Mutex::default(),
            promised: Mutex::default(),
            has_listed: false.into(),
            preparations: Mutex::default(),
            preparing: Semaphore::new(PREPARATIONS_MAX),
            wake: Notify::new(),
        })
    }

    pub(crate) fn layers(&self) -> &Arc<Layers> {
        &self.parts.layers
    }

    fn engine(&self) -> Result<&Arc<dyn ContainerEngine>, EngineError> {
        self.parts.core.engine.as_ref().ok_or(EngineError::Disabled)
    }
}

/// Which exits of a copy the fleet answers with a restart.
pub(crate) fn restart_of(container: &Container) -> Restart {
    let label = container.labels.get(RESTART_LABEL);
    RESTARTS
        .iter()
        .find(|(_, word)| label.is_some_and(|it| it == word))
        .map_or(Restart::OnFailure, |(restart, _)| *restart)
}

/// Whether a container is a job's, a hook's, or that of `run`.
pub(crate) fn is_one_off(container: &Container) -> bool {
    container.labels.get(ONE_OFF_LABEL).is_some_and(|it| !it.is_empty())
}
