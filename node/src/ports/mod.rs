//! The ports of a node: the traits through which it reaches the outside world.

mod cache;
mod disks;
mod edge;
#[cfg(any(test, feature = "testing"))]
mod fake_disks;
#[cfg(any(test, feature = "testing"))]
mod fixed_host;
mod gateway;
mod host;
mod leases;
mod mail;
pub mod mirrors;
mod network;
mod observer;
mod options;
mod outside;
mod project_data;
mod projects;
#[cfg(any(test, feature = "testing"))]
mod projects_conformance;
mod secure_api;
mod traces;
mod volumes;

use std::fmt;
use std::sync::Arc;

use longshore_api::listener::Listener;
use longshore_api::server::Access;
use longshore_offsite::{Credentials, Location, Objects, TargetError};
use longshore_raft::transport::BoxFuture;
use longshore_storage::Disk;
use longshore_storage::log::Committer;
use longshore_storage::tables::{Opened, Tables, TablesResult};

pub use cache::{CachePort, NewInterpreter, OpenListener};
pub use disks::{DiskProbe, VolumesDisk};
pub use edge::{Edge, EdgeProgram, certificates};
#[cfg(any(test, feature = "testing"))]
pub use fake_disks::{FakeDisk, FakeDisks, disk_probe_conforms};
#[cfg(any(test, feature = "testing"))]
pub use fixed_host::{FixedHost, probe_conforms};
pub use gateway::{GatewayClient, GatewayHost, GatewayListener, Subnet};
pub use host::{ContainerUsage, HostFacts, HostProbe, HostSample, ProcessUsage, VolumeAccess};
pub use leases::{Fence, GuardReport, GuardedLease, LeaseOrder, LeaseTimes, SessionLease};
pub use mail::{Mail, MailAccount, MailError, MailSecurity};
pub use network::{Network, Seed};
pub use observer::{Observer, PeersView, ReplicaView};
pub use options::{NodeOptions, VERSION};
pub use outside::{CommitDeploy, GitAccess, GitError, GitHead, GitRemotes, WebReply, WebRequest, Webhooks};
pub use project_data::{DataHost, FolderState, Located};
pub(crate) use projects::Sequential;
pub use projects::{HostResult, InUse, LogStamp, Place, PortConnection, ProjectHost, proxy};
#[cfg(any(test, feature = "testing"))]
pub use projects_conformance::project_host_conforms;
pub use secure_api::{OnRefused, SecureApi};
pub use traces::{CollectorReply, TraceCollector};
pub use volumes::{Pause, PointTimings, VolumeError, VolumeHost, VolumeResult};

use crate::docker::ContainerEngine;

/// A committer that is being run, by threads or by a simulated disk's task. Awaiting it stops it,
/// and resolves once all accepted writes are durable.
pub type StartedCommitter = BoxFuture<()>;

/// Opens tables. It is called again if the tables turn out to be damaged. Blocks.
pub type OpenTables = Arc<dyn Fn() -> TablesResult<(Arc<dyn Tables>, Opened)> + Send + Sync>;

/// Returns the objects of a bucket or a folder. Sends no request.
pub type ConnectTarget =
    Arc<dyn Fn(&Location, Option<&Credentials>) -> Result<Arc<dyn Objects>, TargetError> + Send + Sync>;

/// A listener of the API, and what its clients may do.
pub struct ApiEndpoint {
    pub listener: Box<dyn Listener>,
    pub access: Access,
}

impl fmt::Debug for ApiEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ApiEndpoint({}, {:?})", self.listener.describe(), self.access)
    }
}

/// All ports of one node.
pub struct Ports {
    /// The node's data folder.
    pub disk: Arc<dyn Disk>,
    /// Runs the log's committer until the log is closed.
    pub drive: Box<dyn FnOnce(Committer) -> std::io::Result<StartedCommitter> + Send>,
    /// Tables for the history of operations.
    pub history: OpenTables,
    /// Tables for the inventory of the engine.
    pub inventory: OpenTables,
    pub network: Arc<dyn Network>,
    /// None with `--docker none`.
    pub engine: Option<Arc<dyn ContainerEngine>>,
    /// The volumes of that engine.
    pub volumes: Option<Arc<dyn VolumeHost>>,
    /// Networks, files and the proxy of projects.
    pub projects: Arc<dyn ProjectHost>,
    /// None without `[fence] command`.
    pub fence: Option<Arc<dyn Fence>>,
    /// Measures the load of the node's host.
    pub host: Arc<dyn HostProbe>,
    pub api_endpoints: Vec<ApiEndpoint>,
    /// None with `--api-tls none`, and in the simulator.
    pub secure_api: Option<Arc<dyn SecureApi>>,
    /// Empty with `--cache none` and `--cache-cluster none`, and in the simulator.
    pub cache: Vec<Arc<dyn CachePort>>,
    /// None in the simulator.
    pub project_caches: Option<OpenListener>,
    pub scripts: NewInterpreter,
    /// None if no sockets speak Docker's API, as without an engine.
    pub gateway: Option<Arc<dyn GatewayHost>>,
    /// None without `[traces] endpoint`.
    pub collector: Option<Arc<dyn TraceCollector>>,
    pub git: Arc<dyn GitRemotes>,
    pub webhooks: Arc<dyn Webhooks>,
    pub targets: ConnectTarget,
    pub certifier: Arc<dyn certificates::Certifier>,
    pub edge: Arc<dyn Edge>,
    /// None in production.
    pub observer: Option<Arc<dyn Observer>>,
}

impl fmt::Debug for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ports")
            .field("disk", &self.disk)
            .field("api_endpoints", &self.api_endpoints)
            .finish_non_exhaustive()
    }
}
