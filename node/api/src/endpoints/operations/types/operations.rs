//! JSON types of operations: requests, their state and their results.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::types::{BuildRequest, BuildView, MissingNode, RunRequest};

/// How the work of an operation is assigned to nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// One node does all the work: the answering node, the node in `on`, or the best node that
    /// meets the requirements.
    Local,
    /// Several nodes each do all the work: every live node with an engine, the nodes in `on`, or
    /// `replicas` nodes.
    Replicated,
    /// Each image or container goes to one node, chosen by free capacity, or in turn with
    /// `in_turn`.
    Distributed,
}

/// The action of an operation. Images are references such as `nginx:1.27`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Action {
    /// Pulls images.
    Pull { images: Vec<String> },
    /// Pushes images to the registries in their names. The engine must have the images.
    Push { images: Vec<String> },
    /// Adds names to an image that the engine has.
    Tag { source: String, targets: Vec<String> },
    /// Builds an image on each chosen engine, from a build context that was sent to the answering
    /// node.
    Build(Box<BuildRequest>),
    /// Creates and starts containers: `replicas` of them, or one on each node with the replicated
    /// strategy.
    Run(Box<RunRequest>),
    /// Stops containers, by name or id.
    Stop {
        containers: Vec<String>,
        /// Seconds between the stop signal and SIGKILL; default: the container's own setting.
        #[serde(default)]
        grace_s: Option<u32>,
    },
    /// Starts stopped containers, by name or id.
    Start { containers: Vec<String> },
    /// Removes containers, by name or id.
    Rm {
        containers: Vec<String>,
        /// Also removes running containers.
        #[serde(default)]
        force: bool,
    },
    /// Asks an engine for its version, and changes nothing. Needs the permission `admin`. Only
    /// listings of the kind `probe` show it, and its record may go 15 s after its end.
    Probe {},
}

/// An operation to submit.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OperationRequest {
    pub action: Action,
    pub strategy: Strategy,
    /// Names or ids of nodes. Empty: the strategy chooses. Cannot be combined with requirements,
    /// `preferred_zone`, or `replicas` (except for containers).
    #[serde(default)]
    pub on: Vec<String>,
    /// Requires all of these labels: `disk=ssd`, or `disk` for any value.
    #[serde(default)]
    pub labels: Vec<String>,
    /// Requires one of these zones.
    #[serde(default)]
    pub zones: Vec<String>,
    /// Requires a host with at least this many processors.
    #[serde(default)]
    pub min_cpus: Option<u32>,
    /// Requires a host with at least this much memory.
    #[serde(default)]
    pub min_memory_bytes: Option<u64>,
    /// Requires at least this much free space on the disk that stores the engine's images.
    #[serde(default)]
    pub min_storage_bytes: Option<u64>,
    /// Requires a host of this architecture, such as `amd64`.
    #[serde(default)]
    pub arch: Option<String>,
    /// Requires an engine with all of these capabilities, such as `runtime:runc` or `gpu`.
    #[serde(default)]
    pub capabilities: Vec<String>,
    /// Prefers nodes in this zone. Others are used if these cannot do the work.
    #[serde(default)]
    pub preferred_zone: Option<String>,
    /// With the replicated strategy: the number of nodes, which are spread over zones. For `run`:
    /// the number of containers, with any strategy.
    #[serde(default)]
    pub replicas: Option<u32>,
    /// With the distributed strategy: assigns work to the nodes in turn, regardless of their free
    /// capacity.
    #[serde(default)]
    pub in_turn: bool,
    /// Time limit for the operation; default 30 minutes.
    #[serde(default)]
    pub timeout_ms: Option<u64>,
    /// Name of the session to which the operation belongs, chosen by the client. Without one, the
    /// operation gets a new session.
    #[serde(default)]
    pub session: Option<String>,
}

impl OperationRequest {
    /// A request without requirements, with the default timeout and a new session.
    pub fn new(action: Action, strategy: Strategy) -> Self {
        Self {
            action,
            strategy,
            on: Vec::new(),
            labels: Vec::new(),
            zones: Vec::new(),
            min_cpus: None,
            min_memory_bytes: None,
            min_storage_bytes: None,
            arch: None,
            capabilities: Vec::new(),
            preferred_zone: None,
            replicas: None,
            in_turn: false,
            timeout_ms: None,
            session: None,
        }
    }
}

/// State of an operation, which follows from its sub-operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    Planned,
    Running,
    Succeeded,
    /// Some sub-operations succeeded and some failed. Exit 5.
    Partial,
    Failed,
    /// Cancelled before all sub-operations had ended. The results of those that had ended remain.
    Cancelled,
}

impl OperationState {
    pub const ALL: [Self; 6] =
        [Self::Planned, Self::Running, Self::Succeeded, Self::Partial, Self::Failed, Self::Cancelled];

    /// The name in JSON and in queries.
    pub fn name(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Partial => "partial",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }

    pub fn is_terminal(self) -> bool {
        !matches!(self, Self::Planned | Self::Running)
    }
}

/// State of a sub-operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SubOperationState {
    /// Waiting for its node to start it.
    Assigned,
    Running,
    Succeeded,
    Failed,
    Cancelled,
}

/// The part of an operation that concerns one image or container on one node.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SubOperationView {
    pub index: u32,
    /// Name of the node.
    pub node: String,
    /// The image or container that the sub-operation works on.
    pub subject: String,
    /// Why the fleet chose this node; absent if the request named it.
    pub why: Option<String>,
    pub state: SubOperationState,
    /// Number of times the sub-operation was started.
    pub attempts: u32,
    /// Number of finished layers; for a build, of finished steps of the Dockerfile.
    pub layers_done: u32,
    /// Number of all layers; for a build, of all steps of the Dockerfile.
    pub layers_total: u32,
    /// Bytes transferred so far.
    pub current_bytes: u64,
    /// Bytes to transfer.
    pub total_bytes: u64,
    /// After success: the digest or id of the image, or the id of the container.
    pub result: Option<String>,
    /// Why the sub-operation, or its last attempt, failed.
    pub error: Option<String>,
    pub started_at_ms: Option<u64>,
    pub ended_at_ms: Option<u64>,
}

/// An operation and its progress.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct OperationView {
    pub id: String,
    pub session: String,
    /// Kind of the action, such as `pull`.
    pub kind: String,
    pub state: OperationState,
    pub strategy: Strategy,
    pub images: Vec<String>,
    /// Names of the containers that the operation creates, starts, stops or removes.
    #[serde(default)]
    pub containers: Vec<String>,
    /// For a build: its context and options.
    #[serde(default)]
    pub build: Option<BuildView>,
    /// Name of the node that received the request.
    pub submitted_by: String,
    /// Who submitted it, such as `alice` or `root on birch`. Absent if a release before 0.5.0
    /// recorded it.
    #[serde(default)]
    pub client: Option<String>,
    pub submitted_at_ms: u64,
    /// Id of the operation of which this one retries the unsuccessful sub-operations.
    pub retry_of: Option<String>,
    /// Name of the node that received the request to cancel.
    pub cancelled_by: Option<String>,
    /// Who cancelled it.
    #[serde(default)]
    pub cancelled_by_client: Option<String>,
    pub ended_at_ms: Option<u64>,
    /// For an operation on all nodes: nodes that were skipped, because they could not be reached or
    /// had not reported their resources yet.
    #[serde(default)]
    pub left_out: Vec<MissingNode>,
    pub sub_operations: Vec<SubOperationView>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct OperationQuery {
    /// Maximum number of operations; default 100, at most 1000.
    #[serde(default)]
    pub limit: Option<u32>,
    /// Only unfinished operations.
    #[serde(default)]
    pub active: bool,
    /// Only operations of this session.
    #[serde(default)]
    pub session: Option<String>,
    /// Only operations of this kind, such as `pull`.
    #[serde(default)]
    pub kind: Option<String>,
    /// Only operations in this state, such as `failed`.
    #[serde(default)]
    pub state: Option<OperationState>,
    /// Only operations submitted at or after this time, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub since_ms: Option<u64>,
}
