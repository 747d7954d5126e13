//! JSON types of the ring and its groups. Nodes appear by name, groups as `g7`, replicas as `r12`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::types::{ApiError, ErrorCode, NodeState};

/// The ring, as the answering node knows it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RingView {
    /// Number of groups; fixed when the fleet is created.
    pub group_count: u32,
    /// Number of partitions, which the groups share.
    pub partition_count: u32,
    /// Configured number of replicas of each group.
    pub replication: u32,
    /// Present number of replicas of each group: lower than `replication` if there are too few
    /// nodes.
    pub replicas: u32,
    /// Increases whenever the members of a group change.
    pub epoch: u64,
    /// Increases with each new plan of where replicas should be.
    pub target_epoch: u64,
    /// True if no new changes begin. Running changes continue.
    pub paused: bool,
    /// True if all replicas are where they should be and no change is running.
    pub settled: bool,
    pub balance: BalanceView,
    pub movement: MovementView,
    pub nodes: Vec<RingNodeView>,
    pub groups: Vec<PlacementView>,
    /// True if there was no quorum, so that this is a local copy that may be outdated.
    pub stale: bool,
}

/// How evenly replicas and leaders are distributed over nodes and zones.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BalanceView {
    /// Replicas per node, over the nodes that may hold data.
    pub replicas: SpreadView,
    /// Led groups per node, over the nodes that may hold data.
    pub leaders: SpreadView,
    /// Number of nodes with more or fewer replicas than the quota that follows from their weight.
    pub nodes_outside_quota: u32,
    /// Maps a number of zones to the number of groups that are spread over that many.
    pub groups_by_zones: BTreeMap<u32, u32>,
    /// Number of pairs of replicas of the same group in the same zone. All nodes without a zone
    /// count as one zone.
    pub pairs_in_one_zone: u32,
}

/// Minimum, maximum and mean of a number per node.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SpreadView {
    pub min: u32,
    pub max: u32,
    pub mean: f64,
    /// Maximum divided by mean. For nodes of equal weight, 1 is perfect balance.
    pub max_over_mean: f64,
}

/// The last plan of the ring and its progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MovementView {
    /// Number of replicas that the last plan copies to another node.
    pub planned_copies: u32,
    /// Number of all replicas in the last plan.
    pub planned_replicas: u32,
    /// Number of replicas that still have to be copied.
    pub copies_left: u32,
    /// Number of groups whose replicas are where they should be.
    pub groups_in_place: u32,
    /// Number of groups whose members are changing.
    pub changes_under_way: u32,
}

/// The range of replicas that is an even share for a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuotaView {
    pub floor: u32,
    pub ceil: u32,
}

/// A node and its share of the ring.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RingNodeView {
    pub id: String,
    pub name: String,
    pub state: NodeState,
    /// Share of the data, relative to other nodes; by default the node's memory in MiB.
    pub weight: u32,
    pub zone: Option<String>,
    /// Absent if the node must not hold data: it is leaving, has left, has been dead for long, or
    /// has weight 0.
    pub quota: Option<QuotaView>,
    /// Number of replicas on the node that are members of their group.
    pub replicas: u32,
    /// Number of replicas that the node should have.
    pub target: u32,
    /// Number of groups that the node leads.
    pub leaders: u32,
    /// Number of replicas that are moving to the node.
    pub arriving: u32,
    /// Number of replicas that are moving away from the node.
    pub leaving: u32,
    /// Number of former replicas that the node still has to delete.
    pub tombstones: u32,
}

/// A range of partitions, including the first and the last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionsView {
    pub first: u32,
    pub last: u32,
}

/// The nodes of a group, and the state of its members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacementView {
    pub group: String,
    pub partitions: PartitionsView,
    /// The ring's epoch at the last change of the group's members.
    pub epoch: u64,
    /// Nodes that have a replica of the group.
    pub members: Vec<String>,
    /// Nodes that should have a replica of the group.
    pub target: Vec<String>,
    /// The node that leads the group, as leaders last reported it. A recent election may be
    /// missing.
    pub leader: Option<String>,
    /// Approximate number of commands per second, as the leader last reported it. It may be 0 if
    /// the leader gets fewer than 50.
    pub load: u64,
    /// The running change of the group's members, if any.
    pub change: Option<ChangeView>,
    /// If the group has no quorum: the members that cannot be reached. The group serves no requests
    /// until enough of them return.
    pub stuck_without: Vec<String>,
    /// Why the answering node cannot open its replica of the group, if so.
    pub failure: Option<String>,
}

/// The progress of a change of a group's members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeStage {
    /// Blocked: a node that the change needs cannot be reached, or the group has no quorum.
    Waiting,
    /// Running on other nodes. The answering node has no replica of the group and knows no details.
    UnderWay,
    /// The new replicas are joining the group as learners.
    Adding,
    /// The new replicas are receiving the data.
    CatchingUp,
    /// The voters are changing.
    ChangingVoters,
    /// The old replicas are being removed from the group; then the ring records the new members.
    Finishing,
}

/// A running change of a group's members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeView {
    pub id: u64,
    /// Nodes that lose a replica.
    pub from: Vec<String>,
    /// Nodes that get a replica.
    pub to: Vec<String>,
    pub stage: ChangeStage,
    /// What the change is waiting for, as text.
    pub waits_for: String,
}

/// The move of a replica from one node to another. Without `from` the group gains a replica;
/// without `to` it loses one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MoveView {
    pub group: String,
    pub from: Option<String>,
    pub to: Option<String>,
}

/// What adding and removing nodes would move. Nothing is changed.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RingPlanView {
    pub moves: Vec<MoveView>,
    /// Number of replicas to copy.
    pub copies: u32,
    /// Number of replicas to copy even without adding or removing these nodes.
    pub copies_anyway: u32,
    /// Replicas of each group now.
    pub replicas_before: u32,
    /// Replicas of each group afterwards.
    pub replicas_after: u32,
    pub nodes: Vec<PlanNodeView>,
    /// Replicas per node now.
    pub balance_before: SpreadView,
    /// Replicas per node afterwards.
    pub balance_after: SpreadView,
    /// See `pairs_in_one_zone` of the ring's balance; now.
    pub pairs_in_one_zone_before: u32,
    /// See `pairs_in_one_zone` of the ring's balance; afterwards.
    pub pairs_in_one_zone_after: u32,
}

/// Number of replicas on a node, now and afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlanNodeView {
    pub name: String,
    pub before: u32,
    pub after: u32,
}

/// A node to add in a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanNode {
    pub name: String,
    /// `None`: the mean weight of the ring's nodes.
    pub weight: Option<u32>,
    pub zone: Option<String>,
}

impl PlanNode {
    /// Parses `NAME[:WEIGHT[:ZONE]]`. An empty weight means the mean.
    ///
    /// # Errors
    /// [`ErrorCode::Invalid`] if the name, the weight or the zone is invalid.
    pub fn parse(text: &str) -> Result<Self, ApiError> {
        let wrong = |message: String| {
            ApiError::new(ErrorCode::Invalid, message).hint("write NAME, NAME:WEIGHT or NAME:WEIGHT:ZONE")
        };
        let mut parts = text.splitn(3, ':');
        let name = parts.next().unwrap_or("").to_owned();
        crate::config::names::check_node_name(&name).map_err(wrong)?;
        let weight = match parts.next().filter(|weight| !weight.is_empty()) {
            None => None,
            Some(weight) => Some(weight.parse().map_err(|_| {
                wrong(format!("{weight:?} is not a weight; use a whole number, usually MiB of memory"))
            })?),
        };
        let zone = parts.next().map(str::to_owned);
        zone.as_deref().map_or(Ok(()), crate::config::names::check_zone).map_err(wrong)?;
        Ok(Self { name, weight, zone })
    }
}

/// The nodes that a plan adds and removes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RingPlanQuery {
    pub add: Vec<PlanNode>,
    /// Names or ids of nodes.
    pub remove: Vec<String>,
}

/// Whether changes of the ring are paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RingPauseView {
    pub paused: bool,
    /// Number of running changes. A pause does not stop them.
    pub changes_under_way: u32,
}

/// The result of a new plan.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RebalanceView {
    /// False if the new plan is the same as the present one.
    pub changed: bool,
    /// Epoch of the plan that is in force.
    pub target_epoch: u64,
    /// Number of replicas that still have to be copied.
    pub copies: u32,
    /// The moves that the plan still requires.
    pub moves: Vec<MoveView>,
    /// True if the ring is paused: the moves begin after `longshore ring resume`.
    pub paused: bool,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RingWatchQuery {
    /// Continues the watch after the ring has settled.
    #[serde(default)]
    pub forever: bool,
}

/// The running changes of the ring and their progress.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RingProgressView {
    pub epoch: u64,
    pub target_epoch: u64,
    pub paused: bool,
    pub settled: bool,
    pub changes: Vec<RingChangeView>,
    /// Number of replicas copied since the watch began.
    pub copies_done: u32,
    /// Number of replicas that still have to be copied.
    pub copies_left: u32,
    /// Replicas copied per second, averaged since the watch began.
    pub copies_per_s: f64,
    /// Time since the watch began.
    pub elapsed_ms: u64,
}

/// A group whose members are changing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RingChangeView {
    pub group: String,
    #[serde(flatten)]
    pub change: ChangeView,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct GroupQuery {
    /// Also asks every group for its number of keys and bytes. This wakes idle groups.
    #[serde(default)]
    pub keys: bool,
}

/// The groups of the ring.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct GroupList {
    pub groups: Vec<GroupView>,
    /// True if the control group had no quorum, so that the placements are a local copy that may be
    /// outdated.
    pub stale: bool,
}

/// A group, and the answering node's replica of it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct GroupView {
    #[serde(flatten)]
    pub placement: PlacementView,
    /// Absent if the answering node has no open replica of the group.
    pub replica: Option<ReplicaView>,
    /// Absent if not requested, or if the group does not answer.
    pub keys: Option<GroupKeysView>,
}

/// Raft role of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaRole {
    Leader,
    Follower,
    Candidate,
    Learner,
    Stopped,
}

/// The answering node's replica of a group. An index of its log is absent while there is no such
/// entry.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ReplicaView {
    pub id: String,
    pub role: ReplicaRole,
    pub term: u64,
    pub last_index: Option<u64>,
    pub committed_index: Option<u64>,
    pub applied_index: Option<u64>,
    pub snapshot_index: Option<u64>,
    pub purged_index: Option<u64>,
    /// Digest of the replica's state, if a single group was requested. It is the same on all
    /// replicas with the same `applied_index`.
    #[serde(default)]
    pub digest: Option<String>,
    /// The release whose data formats the group writes. Nodes of 0.1.0 do not send this field.
    #[serde(default)]
    pub formats: String,
    /// Nodes with a voting replica, as this replica knows them.
    pub voters: Vec<String>,
    /// Nodes with a learning replica, as this replica knows them.
    pub learners: Vec<String>,
    /// True if the group is idle: it sends no heartbeats until the next request.
    pub at_rest: bool,
    /// The error that stopped the replica, if any.
    pub fatal: Option<String>,
}

/// The keys of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupKeysView {
    /// Number of keys.
    pub keys: u64,
    /// Memory for keys and values, including overhead.
    pub bytes: u64,
    /// Number of writes since the group was created.
    pub writes: u64,
    /// Number of keys with a time to live.
    pub expiring: u64,
}

/// The new leader for a group.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Name or id of a node that has a voting replica of the group.
    pub to: String,
}

/// A transfer of a group's leadership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransferView {
    pub group: String,
    /// Name of the previous leader, if known.
    pub from: Option<String>,
    /// Name of the new leader.
    pub to: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_a_plan_need_a_valid_name_weight_and_zone() {
        let node = |name: &str, weight, zone: Option<&str>| {
            Some(PlanNode { name: name.into(), weight, zone: zone.map(str::to_owned) })
        };
        for (text, expected) in [
            ("web-4", node("web-4", None, None)),
            ("web-4:", node("web-4", None, None)),
            ("web-4:2048", node("web-4", Some(2048), None)),
            ("web-4:2048:east", node("web-4", Some(2048), Some("east"))),
            ("web-4::east", node("web-4", None, Some("east"))),
            ("", None),
            ("n4", None),
            ("web-4:much", None),
            ("web-4:-1", None),
            ("web-4:1:", None),
            ("web-4:1:a:b", None),
        ] {
            assert_eq!(PlanNode::parse(text).ok(), expected, "{text:?}");
        }
    }
}
