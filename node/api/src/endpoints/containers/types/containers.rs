//! JSON types of containers, images and volumes on all engines, and of runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::run_options::RunOptions;

/// A container to run, with the options of `docker run`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RunRequest {
    /// A reference such as `nginx:1.27`. The image is pulled if the engine does not have it.
    pub image: String,
    /// Name of the container. If there are several, `.1`, `.2` and so on are appended.
    pub name: Option<String>,
    /// The command to run; empty: that of the image.
    pub command: Vec<String>,
    /// Overrides the entrypoint of the image.
    pub entrypoint: Option<Vec<String>>,
    /// Environment variables as `NAME=VALUE`. `NAME` alone removes a variable of the image.
    pub env: Vec<String>,
    /// Published ports as `[IP:][HOST_PORT:]PORT[/udp]`.
    pub ports: Vec<String>,
    /// Mounts as `[SOURCE:]TARGET[:ro]`, or with other modes of `docker run`.
    pub volumes: Vec<String>,
    /// Restart policy of the engine: `no`, `on-failure[:N]`, `always` or `unless-stopped`. Cannot
    /// be combined with `keep`.
    pub restart: Option<String>,
    /// Memory limit.
    pub memory_bytes: Option<u64>,
    /// CPU limit in thousandths of a processor.
    pub cpu_millis: Option<u32>,
    /// Labels of the container.
    pub labels: BTreeMap<String, String>,
    /// User, and optionally group, that runs the command.
    pub user: Option<String>,
    /// Working directory of the command.
    pub working_dir: Option<String>,
    /// Network of the container.
    pub network: Option<String>,
    /// Seconds between the stop signal and SIGKILL.
    pub stop_grace_s: Option<u32>,
    /// Further options of `docker run`, by name without dashes, with their values as typed:
    /// `{"cap-add": ["NET_ADMIN"], "init": ["true"]}`.
    pub options: RunOptions,
    /// Makes the fleet keep the containers running. It restarts a container that fails, and
    /// replaces one on another host if its host dies, unless the container has a named volume
    /// there.
    pub keep: bool,
}

/// State of a container, as Docker reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ContainerStateView {
    Created,
    Running,
    Paused,
    Restarting,
    Exited,
    Dead,
}

/// A container on an engine, whether Longshore created it or not.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ContainerView {
    /// Name of the node.
    pub node: String,
    /// Id of the container on its engine: 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    pub image: String,
    pub state: ContainerStateView,
    /// Exit code, if the container has exited.
    pub exit_code: Option<i64>,
    /// Result of the health check, if the container has one.
    pub health: Option<String>,
    /// Published ports, such as `0.0.0.0:8080->80/tcp`.
    pub ports: Vec<String>,
    pub created_at_ms: u64,
    /// Id of the operation that created the container, if this fleet did.
    pub operation: Option<String>,
    /// Id of the run to which the container belongs, if the fleet keeps it running.
    pub run: Option<String>,
    /// True if the fleet lost its record of `run` with nodes that had it. The container keeps
    /// running until an operator stops it.
    #[serde(default)]
    pub unclaimed: bool,
    /// The user who created the container, if the fleet knows.
    #[serde(default)]
    pub owner: Option<String>,
    /// The port in the container's label `longshore.metrics`, where Prometheus can read it.
    #[serde(default)]
    pub metrics_port: Option<u16>,
}

/// A node that did not answer or was skipped.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MissingNode {
    /// Name of the node.
    pub node: String,
    /// The reason.
    pub why: String,
}

/// A node whose engine does not answer. The list shows its last known state.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StaleNode {
    /// Name of the node.
    pub node: String,
    /// Time of the last known state.
    pub as_of_ms: u64,
    /// Why the engine does not answer.
    pub why: String,
}

/// Containers of the fleet.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ContainerList {
    pub containers: Vec<ContainerView>,
    /// Nodes whose entries may be outdated.
    #[serde(default)]
    pub stale: Vec<StaleNode>,
    /// Nodes whose entries are missing or incomplete.
    pub missing: Vec<MissingNode>,
}

/// An image on an engine.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ImageView {
    /// Name of the node.
    pub node: String,
    /// Id of the image on its engine. Engines that store images in containerd have other ids for
    /// the same images.
    pub id: String,
    /// Digest of the image in its registry, if it was pulled or pushed.
    #[serde(default)]
    pub digest: Option<String>,
    /// Names with a tag; without any, names with a digest. Empty for a dangling image.
    pub tags: Vec<String>,
    pub size_bytes: u64,
    pub created_at_ms: u64,
}

/// Images of the fleet.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ImageList {
    pub images: Vec<ImageView>,
    /// Nodes whose entries may be outdated.
    #[serde(default)]
    pub stale: Vec<StaleNode>,
    /// Nodes whose entries are missing or incomplete.
    pub missing: Vec<MissingNode>,
}

/// A volume on an engine.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct VolumeView {
    /// Name of the node.
    pub node: String,
    pub name: String,
    pub driver: String,
}

/// Volumes of the fleet.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct VolumeList {
    pub volumes: Vec<VolumeView>,
    /// Nodes whose entries may be outdated.
    #[serde(default)]
    pub stale: Vec<StaleNode>,
    /// Nodes whose entries are missing or incomplete.
    pub missing: Vec<MissingNode>,
}

/// Selects the engines to ask.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EngineQuery {
    /// Only this node, by name, id, or `self`.
    #[serde(default)]
    pub on: Option<String>,
}

/// State of a copy of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CopyStateView {
    Starting,
    Up,
    /// The copy was up, but its node or engine no longer answers.
    Unheard,
    /// The copy is being replaced or waits for its replacement.
    Down,
    /// The copy ended with exit code 0.
    Completed,
}

/// A copy of a run: one of its containers.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CopyView {
    /// Number of the copy, from 1.
    pub copy: u32,
    /// Name of the node. Empty for a further copy that has none yet.
    pub node: String,
    pub state: CopyStateView,
    /// Name of the copy's container.
    pub container: String,
    /// Id of the container on its engine, once the copy is up.
    pub container_id: Option<String>,
    /// Id of the operation that creates the container.
    pub operation: String,
    /// Why the copy is down or its state unknown.
    pub why: Option<String>,
    /// Name of the node that must return before the copy can start, because its volumes are there.
    #[serde(default)]
    pub waits_for: Option<String>,
}

/// A run: one or more equal containers that the fleet keeps running.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RunView {
    /// Id of the operation that created the run.
    pub id: String,
    pub name: Option<String>,
    pub image: String,
    /// True if the run was stopped on request.
    pub stopped: bool,
    pub copies: Vec<CopyView>,
}

/// A change to a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RunChange {
    Stop,
    Start,
    /// Deletes the run and removes its containers; those on unreachable hosts when the hosts
    /// return.
    Remove,
}

/// A request to change a run.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RunChangeRequest {
    pub change: RunChange,
}

/// Selects the log output to return.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LogsQuery {
    /// Continues with new output.
    #[serde(default)]
    pub follow: bool,
    /// Only the last N lines of each container.
    #[serde(default)]
    pub tail: Option<u32>,
    /// Only output written at or after this time, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub since_ms: Option<u64>,
    /// Only output of the last N seconds, by the clock of the container's host. Cannot be combined
    /// with `since_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_s: Option<u32>,
    /// Begins each line with the time at which it was written.
    #[serde(default)]
    pub timestamps: bool,
    /// Only containers on this node.
    #[serde(default)]
    pub on: Option<String>,
}

/// A command to run in a running container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ExecRequest {
    pub command: Vec<String>,
    /// Environment variables as `NAME=VALUE`.
    pub env: Vec<String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    /// Only a container on this node.
    pub on: Option<String>,
}

/// A signal for a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct SignalRequest {
    /// A name such as `SIGHUP` or `HUP`, or a number.
    pub signal: String,
    /// Only a container on this node.
    pub on: Option<String>,
}

impl SignalRequest {
    pub fn new(signal: String, on: Option<String>) -> Self {
        Self { signal, on }
    }
}

/// The stream to which output was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OutputStream {
    Stdout,
    Stderr,
}

/// Output of a container or of a command in it, or the end of that output.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum OutputView {
    /// A piece of output.
    Piece {
        node: String,
        container: String,
        stream: OutputStream,
        /// Raw bytes in base64. A piece can begin and end within a line.
        data: String,
    },
    /// The command has ended.
    Exit { code: i64 },
    /// The output of this container ended early. Output of other containers may follow.
    Lost { node: String, container: String, why: String },
}

/// The first line of the request body when a client attaches to a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AttachRequest {
    /// The command to run. If its `command` is empty, the client attaches to the container's main
    /// process, which is started if it has never run.
    pub exec: ExecRequest,
    /// Gives the command a terminal of this initial size. The main process has a terminal only if
    /// the container was created with one.
    pub terminal: Option<TerminalSizeView>,
    /// Copies files instead of running a process: the input or output is a tar. The exit code is 2
    /// if the path does not exist.
    pub files: Option<FilesView>,
}

/// The first line of the request body when a client connects to a port of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ForwardRequest {
    /// The TCP port in the container.
    pub port: u16,
    /// Only containers on this node.
    #[serde(default)]
    pub on: Option<String>,
    /// Checks only that the container runs, and that the client may connect. The reply is empty.
    #[serde(default)]
    pub dry_run: bool,
}

impl ForwardRequest {
    pub fn new(port: u16) -> Self {
        Self { port, on: None, dry_run: false }
    }
}

/// Files to copy from or to a container, which need not be running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FilesView {
    /// Sends a file, or a folder with its contents.
    Read { path: String },
    /// Unpacks the input into this folder.
    Write { folder: String },
}

/// Size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TerminalSizeView {
    pub rows: u16,
    pub columns: u16,
}

/// Each further line of the request body when a client is attached to a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", tag = "kind", deny_unknown_fields)]
pub enum InputView {
    /// Standard input of the process.
    Data {
        /// Raw bytes in base64.
        data: String,
    },
    /// The new size of the terminal.
    Size(TerminalSizeView),
    /// Detaches the client. The process continues.
    Leave,
}

/// Resources that a running container uses. Counters begin at its start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UsageView {
    /// Name of the node.
    pub node: String,
    /// Name of the container.
    pub container: String,
    /// Id of the container on its engine.
    pub id: String,
    /// Time of the sample, by the clock of the container's host.
    pub sampled_at_ms: u64,
    /// CPU time over all processors, in nanoseconds. The difference of two samples gives the CPU
    /// usage.
    pub cpu_ns: u64,
    /// Memory in use, without the page cache.
    pub memory_bytes: u64,
    /// Memory limit.
    pub memory_bytes_max: u64,
    /// Bytes received from the network.
    pub received_bytes: u64,
    /// Bytes sent to the network.
    pub sent_bytes: u64,
    /// Bytes read from disks.
    pub read_bytes: u64,
    /// Bytes written to disks.
    pub written_bytes: u64,
    /// Number of processes.
    pub processes: u64,
}

/// Resource usage of the fleet's running containers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct UsageList {
    pub containers: Vec<UsageView>,
    /// Nodes whose entries are missing or incomplete.
    pub missing: Vec<MissingNode>,
}
