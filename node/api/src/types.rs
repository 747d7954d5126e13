//! JSON types of the HTTP API, version 1. Fields that end with `at_ms` are milliseconds since the
//! Unix epoch, by the clock of the node that answers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

mod access;
mod audit;
mod builds;
mod containers;
mod events;
mod health;
mod keys;
mod metrics;
mod namespaces;
mod nodes;
mod operations;
mod policy;
mod project_data;
mod projects;
mod recovery;
mod registries;
mod ring;
mod scaling;
mod sessions;
mod snapshot;
mod validation;

pub use access::*;
pub use audit::*;
pub use builds::*;
pub use containers::*;
pub use events::*;
pub use health::*;
pub use keys::*;
pub use metrics::*;
pub use namespaces::*;
pub use nodes::*;
pub use operations::*;
pub use policy::*;
pub use project_data::*;
pub use projects::*;
pub use recovery::*;
pub use registries::*;
pub use ring::*;
pub use scaling::*;
pub use sessions::*;
pub use snapshot::*;
pub use validation::*;

/// Kind of an error, with its HTTP status and the exit code of the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// The request is invalid; do not retry it unchanged. HTTP 400, exit 2.
    Invalid,
    /// The named object does not exist. HTTP 404, exit 1.
    NotFound,
    /// The request conflicts with the current state, for example because a name is taken or the
    /// quorum would be lost. HTTP 409, exit 1.
    Conflict,
    /// The caller may not do this. HTTP 403, exit 3.
    Denied,
    /// The fleet has no quorum. Nothing was changed; retry later. HTTP 503, exit 4.
    NoQuorum,
    /// The change may or may not be applied, but at most once. Check the state before you retry, or
    /// retry with the same idempotency key. HTTP 504, exit 1.
    OutcomeUnknown,
    /// A limit was reached. Nothing was changed; retry later. HTTP 429, exit 1.
    Busy,
    /// The request's body exceeds a limit. HTTP 413, exit 2.
    TooLarge,
    /// An unexpected error in the node. HTTP 500, exit 1.
    Internal,
    /// The token or certificate is not valid, or the request needs one. HTTP 401, exit 3.
    Unauthenticated,
}

/// The body of every error reply.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub code: ErrorCode,
    /// What failed and why, in one sentence.
    pub message: String,
    /// What to do about it, if known.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
    /// If the condition of a write failed: the key's current version. Absent if the key does not
    /// exist.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub current_version: Option<u64>,
}

impl ApiError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), hint: None, current_version: None }
    }
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

/// The state of the answering node and its view of the fleet.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StatusView {
    /// Version of the node's `longshore`.
    pub version: String,
    /// Id of the fleet.
    pub fleet: String,
    pub node_id: String,
    /// Name of the node.
    pub name: String,
    /// Address that the node advertises to other nodes.
    pub address: String,
    /// Role in the control group.
    pub role: NodeRole,
    /// Name of the control group's leader, if known.
    pub leader: Option<String>,
    /// Raft term of the control group.
    pub term: u64,
    /// Last log entry of the control group that the node has applied.
    pub applied_index: u64,
    /// Last log entry of the control group that the node knows to be committed.
    pub committed_index: u64,
    /// Digest of the control group's state. It is the same on all nodes with the same
    /// `applied_index`.
    #[serde(default)]
    pub digest: String,
    /// The release whose data formats the fleet writes. Nodes of older releases cannot take part.
    /// Nodes of 0.1.0 do not send this field.
    #[serde(default)]
    pub formats: String,
    /// Number of voters in the control group.
    pub voters: u32,
    pub nodes_alive: u32,
    pub nodes_total: u32,
    /// Running operations, counted in the groups of which this node has a replica.
    pub operations_running: u32,
    pub engine: EngineView,
    pub uptime_ms: u64,
    /// Largest measured difference between the wall clocks of this node and of a peer, if any.
    pub clock_skew_max_ms: Option<i64>,
    /// Problems that an operator must solve; one sentence each.
    pub warnings: Vec<String>,
    /// Sessions whose volumes could be lost, the most urgent first.
    #[serde(default)]
    pub unprotected: Vec<Unprotected>,
}

/// Health of the answering node.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HealthView {
    /// The process works.
    pub live: bool,
    /// The node can do its work.
    pub ready: bool,
    /// Why the node is not ready; one sentence each.
    pub reasons: Vec<String>,
}

/// Role of a node in the control group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    Leader,
    Voter,
    Learner,
    None,
}

/// State of a node, as the failure detector and the fleet's records have it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Alive,
    Suspect,
    Failed,
    Left,
}

/// The Docker Engine of a node, as the node last saw it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum EngineView {
    Ready {
        version: String,
        api_version: String,
        arch: String,
        /// Number of processors of the host.
        #[serde(default)]
        cpus: u32,
        /// Memory of the host.
        #[serde(default)]
        memory_bytes: u64,
        /// Capabilities that operations can require, such as `runtime:runc`.
        #[serde(default)]
        capabilities: Vec<String>,
    },
    Unavailable {
        reason: String,
    },
    /// The node runs with `--docker none`.
    NotConfigured,
    /// The node has not reported its engine yet.
    Unknown,
}

/// A join token to create.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenCreate {
    /// Lifetime of the token in milliseconds: at most 30 days; default 1 hour.
    #[serde(default)]
    pub ttl_ms: Option<u64>,
    /// Number of nodes that may join with the token; default 1; 0: no limit.
    #[serde(default)]
    pub uses: Option<u32>,
}

/// A new join token.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TokenCreated {
    /// The token with its secret. It is shown only here: the fleet stores a hash.
    pub token: String,
    pub info: TokenView,
    /// The command to run on the new host.
    pub join_command: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TokenState {
    Valid,
    Expired,
    UsedUp,
    Revoked,
}

/// A join token, without its secret.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    pub id: String,
    pub state: TokenState,
    /// Number of nodes that have joined with the token.
    pub uses: u32,
    /// Number of nodes that may join with the token; 0: no limit.
    pub uses_max: u32,
    /// Remaining lifetime; 0 if the token has expired.
    pub expires_in_ms: u64,
}

/// The last line of a watch that ended with an error.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct WatchEnd {
    pub error: ApiError,
}
