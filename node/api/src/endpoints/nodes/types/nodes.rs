//! JSON types of nodes: their state, changes by an operator, leaving and removal.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::{EngineView, NodeRole, NodeState, SubOperationState};

/// Whether a node takes new work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeAvailability {
    Active,
    /// The node gets no new work. Its present work continues.
    Paused,
    /// The node gets no new work, and its present work ends or moves to other nodes. It leads no
    /// group if another node can, but keeps its data.
    Draining,
}

/// Whether a node takes new work, and who changed that last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AvailabilityView {
    pub state: NodeAvailability,
    /// The reason that the operator gave, if any.
    pub message: Option<String>,
    /// Name of the node that received the last change.
    pub by: Option<String>,
    /// Time of the last change.
    pub at_ms: Option<u64>,
}

/// The settings that a node announces itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AnnouncedView {
    pub zone: Option<String>,
    pub region: Option<String>,
    pub weight: u32,
}

/// The load and free resources of a node, as it last reported them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoadView {
    /// Recent utilisation of all processors together, in percent.
    pub cpu_busy_percent: u32,
    /// Memory of the host.
    pub memory_bytes: u64,
    /// Memory that is available without swapping.
    pub memory_free_bytes: u64,
    /// Size of the disk that stores the engine's images.
    pub disk_bytes: u64,
    /// Free space on that disk.
    pub disk_free_bytes: u64,
    /// Sub-operations that the node is running.
    pub running: u32,
    /// Smoothed response time of the engine; absent if it does not answer.
    pub engine_ms: Option<u32>,
    /// Number of image names on the engine, up to 1,024; absent if the node has not reported it.
    pub images: Option<u32>,
    /// Time since the report.
    pub age_ms: u64,
}

/// A node of the fleet.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NodeView {
    /// Such as `n3`.
    pub id: String,
    pub name: String,
    /// True for the answering node.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// Role in the control group.
    pub role: NodeRole,
    pub state: NodeState,
    /// Address that the node advertises to other nodes.
    pub address: String,
    /// Failure domain in force. Replicas are spread over zones.
    pub zone: Option<String>,
    /// Location in force, for information only.
    pub region: Option<String>,
    /// Weight in force: the node's share of the fleet's data, relative to other nodes.
    pub weight: u32,
    /// Zone, region and weight as the node announces them. An operator can override each.
    pub announced: AnnouncedView,
    pub availability: AvailabilityView,
    pub labels: BTreeMap<String, String>,
    pub engine: EngineView,
    /// Absent if the node has not reported its load for 30 s.
    #[serde(default)]
    pub load: Option<LoadView>,
    /// Version of the node's `longshore`.
    pub version: String,
    /// Milliseconds since the answering node last heard from this node; 0 for itself.
    pub last_seen_ms: Option<u64>,
    pub joined_at_ms: u64,
    /// This node's wall clock minus the answering node's, if measured.
    pub clock_skew_ms: Option<i64>,
    /// Id of the node's replica of the control group.
    pub replica: Option<String>,
}

/// The nodes of the fleet.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NodeList {
    pub nodes: Vec<NodeView>,
    /// True if there was no quorum, so that the list is a local copy that may be outdated.
    pub stale: bool,
}

/// A setting that a node announces and an operator can override.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeSetting {
    Weight,
    Zone,
    Region,
}

/// Changes to a node. Absent fields change nothing. Either all changes are applied or none.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeUpdate {
    /// Labels to add or replace.
    #[serde(default)]
    pub label_add: BTreeMap<String, String>,
    /// Keys of labels to remove.
    #[serde(default)]
    pub label_rm: Vec<String>,
    #[serde(default)]
    pub availability: Option<NodeAvailability>,
    /// The reason for the new availability: at most 256 bytes of printable characters. Only
    /// together with `availability`.
    #[serde(default)]
    pub message: Option<String>,
    /// Overrides the weight that the node announces.
    #[serde(default)]
    pub weight: Option<u32>,
    /// Overrides the zone that the node announces.
    #[serde(default)]
    pub zone: Option<String>,
    /// Overrides the region that the node announces.
    #[serde(default)]
    pub region: Option<String>,
    /// Settings whose override is removed, so that the announced value applies again.
    #[serde(default)]
    pub reset: Vec<NodeSetting>,
}

/// An unfinished sub-operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OpenPartView {
    /// Id of the operation.
    pub operation: String,
    /// Index of the sub-operation in the operation.
    pub index: u32,
    /// Kind of the operation, such as `pull`.
    pub kind: String,
    /// The image or container that the sub-operation works on.
    pub subject: String,
    pub state: SubOperationState,
}

/// The unfinished work of a node, from all groups. Each group answers for a slightly different
/// moment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NodeWorkView {
    /// Name of the node.
    pub node: String,
    pub state: NodeState,
    pub availability: NodeAvailability,
    /// Number of unfinished sub-operations.
    pub open: u32,
    /// The first unfinished sub-operations, sorted by operation; at most 100.
    pub parts: Vec<OpenPartView>,
    /// Copies of runs that stay on the node even if it is drained.
    #[serde(default)]
    pub staying: Vec<StayingCopyView>,
}

/// A copy of a run that cannot move to another node, because its named volumes are on this one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StayingCopyView {
    /// Name of the copy's container.
    pub container: String,
    /// Names of its volumes.
    pub volumes: Vec<String>,
}

impl std::fmt::Display for StayingCopyView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.container, volumes_in_words(&self.volumes))
    }
}

/// `volume "data"`, or `volumes "data", "logs"`.
pub fn volumes_in_words<T: AsRef<str>>(volumes: &[T]) -> String {
    let names: Vec<String> = volumes.iter().map(|name| format!("{:?}", name.as_ref())).collect();
    format!("{} {}", if names.len() == 1 { "volume" } else { "volumes" }, names.join(", "))
}

/// Default time that a leaving node waits for its unfinished work.
pub const LEAVE_DEADLINE_MS: u64 = 60_000;
/// Longest deadline for a leaving node: a day, which is also the time limit of an operation.
pub const LEAVE_DEADLINE_MAX_MS: u64 = 24 * 3_600_000;
/// How long a leaving node waits after its deadline until the fleet has changed the voters,
/// transferred leadership and copied the node's data.
pub const LEAVE_PATIENCE: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LeaveQuery {
    /// How long to wait for the node's unfinished work, in ms; default 60000. After
    /// that the node leaves, and the rest of its work fails.
    #[serde(default)]
    pub deadline_ms: Option<u64>,
    /// Leaves even if runs have volumes on this node. Their copies stay down for good.
    // Older nodes refuse the parameter, so it is sent only if it is set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// What happened when the node left the fleet.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LeaveView {
    /// Name of the node.
    pub node: String,
    /// Name of the new leader of the control group, if the node transferred its leadership.
    pub new_leader: Option<String>,
    /// Number of sub-operations that fail because the node left before they ended; absent if a
    /// group did not answer.
    pub unfinished: Option<u32>,
    /// The first of these sub-operations; at most 100.
    pub parts: Vec<OpenPartView>,
    /// Copies of runs that stay down for good, because their volumes are on the node.
    #[serde(default)]
    pub staying: Vec<StayingCopyView>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RemoveQuery {
    /// Removes the node even if it is alive, has the only copy of some data, or has volumes of
    /// runs.
    #[serde(default)]
    pub force: bool,
}

/// What the fleet loses with a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LossView {
    /// Groups that lose their majority for good. They serve no requests until
    /// `longshore recover apply` restarts them.
    pub groups: Vec<String>,
    /// Groups that serve no requests until nodes that are unreachable now return.
    pub groups_waiting: Vec<String>,
    /// Number of unfinished sub-operations on the node, which fail; absent if a group did not
    /// answer.
    pub parts: Option<u32>,
    /// Copies of runs that stay down for good, because their volumes are on the node. Also empty if
    /// a group did not answer.
    #[serde(default)]
    pub staying: Vec<StayingCopyView>,
}

/// What the removal of a node would cause now.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RemovalView {
    pub id: String,
    pub name: String,
    pub state: NodeState,
    pub loss: LossView,
}

/// A node that was removed.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RemovedView {
    #[serde(flatten)]
    pub node: NodeView,
    pub loss: LossView,
}
