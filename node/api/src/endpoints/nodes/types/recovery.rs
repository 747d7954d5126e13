//! JSON types of recovery after a majority of nodes is lost.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::PartitionsView;

/// What a recovery would do now, according to all nodes that answer.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RecoveryPlanView {
    /// Nodes that do not answer. A recovery removes them for good.
    pub missing: Vec<MissingMember>,
    pub nodes_total: u32,
    /// The replica from which the control group would restart; absent if it has its majority.
    pub control: Option<BestCopyView>,
    /// Number of groups of the ring.
    pub groups_total: u32,
    /// Groups of the ring that have lost their majority.
    pub groups: Vec<LostGroupView>,
}

/// A node that does not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MissingMember {
    pub id: String,
    pub name: String,
    /// Milliseconds since the answering node last heard from the node; absent if it has not since
    /// its own start.
    pub last_seen_ms: Option<u64>,
}

/// The replica of a group that has the newest log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BestCopyView {
    /// Name of its node.
    pub node: String,
    /// Term of its last log entry.
    pub term: u64,
    /// Index of its last log entry.
    pub index: u64,
}

/// A group that has lost its majority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LostGroupView {
    pub group: String,
    pub partitions: PartitionsView,
    /// Names of the nodes that had a replica.
    pub members: Vec<String>,
    /// The replica from which the group would restart. Absent if none is left: the group would
    /// restart empty.
    pub copy: Option<BestCopyView>,
}

/// The nodes to declare lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoverRequest {
    /// Ids of the nodes that are lost for good. They must be exactly the missing nodes of the plan.
    pub lost: Vec<String>,
}

/// Past recoveries, and the progress of a running one.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RecoveryView {
    /// Increases with each recovery, and when the fleet is restored from a snapshot.
    pub generation: u64,
    /// Whether the control group has a quorum.
    pub has_quorum: bool,
    /// Groups that are restarting.
    pub groups_starting: Vec<String>,
    /// Nodes still give the restarted groups the projects and recovery points that those have lost.
    #[serde(default)]
    pub reviving: bool,
    /// Past recoveries, oldest first.
    pub events: Vec<RecoveryEventView>,
}

/// A past recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryEventView {
    pub generation: u64,
    pub at_ms: u64,
    /// Names of the nodes that were removed.
    pub lost: Vec<String>,
    /// Number of groups that restarted from a remaining replica.
    pub groups_restarted: u32,
    /// Number of groups that restarted empty, because no replica was left.
    pub groups_emptied: u32,
    /// True if the fleet was restored from a snapshot.
    pub restored: bool,
}

/// The reply when a recovery has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryStartedView {
    /// The fleet's generation after the recovery.
    pub generation: u64,
    /// The node whose process restarts, to restart the control group; absent if the group has its
    /// majority.
    pub restarting: Option<String>,
}
