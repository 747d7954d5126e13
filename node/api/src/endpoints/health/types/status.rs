//! The state of the answering node.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::Unprotected;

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
    #[serde(default)]
    pub offsite: crate::types::OffsiteStatus,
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

/// What tells one fleet from another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FleetIdentity {
    pub fleet: String,
}
