//! Types for containers, images, volumes, events and process I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_model::added::Added;
use longshore_model::container::ContainerSpec;
use longshore_model::projects::Health;
use tokio::sync::mpsc;

/// A request to create a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewContainer {
    /// Unique within an engine. So a repeated attempt finds the container of the earlier one.
    pub name: String,
    pub spec: ContainerSpec,
    /// Labels that identify the owner, in addition to those of the spec.
    pub labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum ContainerState {
    /// Created but never started.
    Created,
    Running,
    Paused,
    Restarting,
    Exited {
        code: i64,
    },
    /// The engine is removing it, or failed to remove it.
    Dead,
}

impl ContainerState {
    /// Whether the container has processes.
    pub fn is_up(self) -> bool {
        matches!(self, Self::Running | Self::Paused | Self::Restarting)
    }
}

/// A container as the engine reports it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Container {
    /// 64 hexadecimal digits.
    pub id: String,
    /// Without the leading slash of the Docker API.
    pub name: String,
    /// The image name given at creation.
    pub image: String,
    pub state: ContainerState,
    /// All labels, including those of the image.
    pub labels: BTreeMap<String, String>,
    pub created_unix_s: u64,
    /// Published ports, such as `0.0.0.0:8080->80/tcp`; sorted.
    pub ports: Vec<String>,
    /// `healthy` or `unhealthy`; `None` without a health check or before its first result.
    pub health: Option<String>,
}

impl Container {
    /// Whether `keys` has its id or its name.
    pub fn is_among(&self, keys: &BTreeSet<String>) -> bool {
        keys.contains(&self.id) || keys.contains(&self.name)
    }

    /// Whether it runs, and is not unhealthy.
    pub fn is_well(&self) -> bool {
        self.state == ContainerState::Running && self.health.as_deref() != Some("unhealthy")
    }

    /// Whether [`crate::ContainerEngine::list_changed_containers`] lists it for these `keys`.
    pub fn may_have_changed(&self, keys: &BTreeSet<String>) -> bool {
        self.is_among(keys) || !self.is_well()
    }
}

/// An image as the engine lists it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ListedImage {
    /// `sha256:...`.
    pub id: String,
    /// Names with a tag or a registry digest, sorted. Empty for an image that lost its names.
    pub tags: Vec<String>,
    pub size_bytes: u64,
    pub created_unix_s: u64,
}

/// A volume as the engine lists it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ListedVolume {
    pub name: String,
    pub driver: String,
}

/// A container that has a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeUser {
    pub id: String,
    pub name: String,
    pub state: ContainerState,
    /// The image that it was created from, whatever its name stands for by now.
    pub image_id: String,
    /// Its main process on the host; 0 if it has none.
    pub pid: u32,
    pub may_write: bool,
}

/// A container with what it has mounted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MountUser {
    pub id: String,
    pub name: String,
    pub image_id: String,
    pub labels: BTreeMap<String, String>,
    pub is_up: bool,
    pub mounts: Vec<Mounted>,
    pub networks: Vec<String>,
}

/// A volume or a path of the host in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mounted {
    /// The name of the volume, or an absolute path.
    pub source: String,
    pub target: String,
    pub is_writable: bool,
}

impl MountUser {
    /// Empty if it has no such label.
    pub fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }
}

impl Mounted {
    /// Whether it is a path of the host.
    pub fn is_path(&self) -> bool {
        self.source.starts_with('/')
    }

    /// Whether it is this volume, this path, or a path below it.
    pub fn is_of(&self, source: &str) -> bool {
        std::path::Path::new(&self.source).starts_with(source)
    }
}

/// The subject of an engine event.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Changed {
    /// Anything may have changed: earlier events were not reported.
    Everything,
    /// The container with this id.
    Container(String),
    /// The image with this id or name. Another image may have lost that name.
    Image(String),
    /// The volume with this name.
    Volume(String),
}

/// Called for each event. The first one, once the subscription is active, is
/// [`Changed::Everything`]. Must not block.
pub type OnChanged = Arc<dyn Fn(Changed) + Send + Sync>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Stream {
    Stdout,
    Stderr,
}

/// A chunk of container output. Chunks do not end at line ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    pub stream: Stream,
    pub bytes: Bytes,
}

/// Receives output. A slow receiver slows down the engine; a dropped one ends the call.
pub type OutputSink = mpsc::Sender<Output>;

/// Selects a part of a container's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct LogQuery {
    /// Continue with new output as it is written.
    pub follow: bool,
    /// Only this many lines from the end.
    pub tail: Option<u32>,
    /// Only output since this time. Above 0: seconds since 1970. 0: all output. Below 0: this many
    /// seconds ago on the clock of the container's host; releases before 0.3.0 treat that as 0.
    pub since_unix_s: i64,
    /// Prefix each line with the time it was written (RFC 3339).
    pub timestamps: bool,
}

impl LogQuery {
    /// The start time in seconds since 1970.
    pub(super) fn since(&self, now_unix_s: u64) -> u64 {
        match self.since_unix_s {
            0.. => self.since_unix_s.unsigned_abs(),
            ..0 => now_unix_s.saturating_sub(self.since_unix_s.unsigned_abs()),
        }
    }
}

/// A command to run in a running container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct ExecSpec {
    /// Not empty.
    pub command: Vec<String>,
    pub env: Vec<String>,
    /// It has all capabilities. Only hooks set it, on their own node.
    pub is_privileged: Added<bool, 2>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
}

/// A request to attach to a process.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Talk {
    pub process: Process,
    /// Initial size of the terminal; `None` for a command without one. The main process has a
    /// terminal only if the container was created with one.
    pub terminal: Option<TerminalSize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Process {
    /// An additional process in a running container.
    Command(ExecSpec),
    /// The container's main process. A container that was never started is started.
    Main,
    /// No process: the engine outputs a file or folder of the container as a tar.
    Read { path: String },
    /// No process: the engine unpacks the input, a tar, into a folder of the container.
    Write { folder: String },
}

/// Exit code if the file does not exist; the same as tar(1) uses.
pub const NO_SUCH_FILE: i64 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct TerminalSize {
    pub rows: u16,
    pub columns: u16,
}

/// Input for an attached process.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Input {
    /// Bytes for standard input.
    Bytes(Vec<u8>),
    /// Resizes the terminal.
    Size(TerminalSize),
    /// Detaches; the process continues.
    Leave,
}

/// The source of input. Dropping all senders closes standard input.
pub type InputSource = mpsc::Receiver<Input>;

/// Resource usage of a running container. Counters start when the container starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Usage {
    /// On the host's clock.
    pub sampled_unix_ms: u64,
    /// CPU time over all processors.
    pub cpu_ns: u64,
    /// Without the page cache.
    pub memory_bytes: u64,
    /// The memory limit.
    pub memory_bytes_max: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub processes: u64,
}

/// A container's health check, with the engine's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    /// With its shell, if it has one.
    pub command: Vec<String>,
    pub interval: Duration,
    pub timeout: Duration,
    pub start_period: Duration,
}

/// What a listing of containers does not tell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerDetails {
    /// Read together with the other fields. The state in a listing may be older.
    pub state: ContainerState,
    /// Where the host reaches it. `None`: it has no network, or does not run.
    pub address: Option<IpAddr>,
    /// `None`: it has no default route, or that does not lead to the host from `address`.
    pub way_back: Option<longshore_proxy::WayBack>,
    /// Where its network publishes ports without an address, if it has such a setting.
    pub default_ip: Option<IpAddr>,
    /// Its networks: the gateway, and the subnet in CIDR notation.
    pub bridges: Vec<(IpAddr, String)>,
    /// By network, while it runs: its address there, and its aliases and host name in lower case.
    pub endpoints: BTreeMap<String, (std::net::Ipv4Addr, Vec<String>)>,
    /// Since its last start. `None`: it does not run.
    pub running_ms: Option<u64>,
    /// Its last start on the engine's clock. `None`: it does not run.
    pub started_unix_ms: Option<u64>,
    /// The same, also after an exit. `None`: it has never started.
    pub last_start_unix_ms: Option<u64>,
    /// Its first process. `None`: it does not run.
    pub pid: Option<u32>,
    /// The file to which the engine appends its output. Only the log driver `json-file` names one.
    pub log_file: Option<String>,
    /// The containers whose network, processes or IPC it shares.
    pub joined: Vec<String>,
    pub health_check: Option<HealthCheck>,
    /// It has exited at least once.
    pub has_exited: bool,
    pub health: Health,
    /// `start_period` + `retries` x (`interval` + `timeout`).
    pub health_limit_ms: u64,
    /// What its last health check has printed, if that failed.
    pub health_output: String,
    /// `None`: its last health check has not failed. Otherwise about how long it has been
    /// unhealthy, which is 0 until enough checks have failed.
    pub unhealthy_ms: Option<u64>,
    /// TCP ports, sorted.
    pub exposed: Vec<u16>,
    /// For its TCP ports that the engine publishes on 127.0.0.1: the ports there.
    pub loopback_ports: BTreeMap<u16, u16>,
    /// The UDP ports of the host that the engine publishes for it.
    pub udp_ports: Vec<u16>,
    /// Its name servers, if it does not use those of the engine.
    pub name_servers: Vec<IpAddr>,
}
