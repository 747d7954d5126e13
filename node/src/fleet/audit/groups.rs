//! The groups that have audit logs, and this node's replicas of them.
//!
//! A trait, so that tests need no consensus. Must never: wake a quiescent group to read its log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use longshore_core::machine::{LogTime, StateMachine};
use longshore_core::{FormatLevel, GroupId, NodeId, ReplicaId, Runtime};
use longshore_model::audit::{AuditChain, AuditCommand, AuditReply};
use longshore_model::control::{Command, ControlState, Reply};
use longshore_model::partition::{PartitionId, PartitionState};
use longshore_raft::consensus::group::Group;

use crate::core::Core;
use crate::fleet::ring::{PartitionRouter, Replicas};

/// How long a replica that is not at rest may take to catch up before a read.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a replica may take to apply an entry that others have applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The groups of the fleet.
pub(crate) trait AuditGroups: Send + Sync + 'static {
    fn me(&self) -> NodeId;
    /// The control group first.
    fn all(&self) -> Vec<GroupId>;
    /// This node's replicas.
    fn here(&self) -> Vec<Arc<dyn AuditReplica>>;
    fn get(&self, group: GroupId) -> Option<Arc<dyn AuditReplica>>;
    /// Whether [`Self::here`] lists all replicas that this node should have.
    fn is_complete(&self) -> bool;
    /// The nodes with a replica of the group: this node first, unreachable ones last.
    fn holders(&self, group: GroupId) -> Vec<NodeId>;
    /// All nodes of the fleet.
    fn members(&self) -> Vec<NodeId>;
    fn is_alive(&self, node: NodeId) -> bool;
    fn keep_ms(&self) -> u64;
}

/// A replica on this node.
#[async_trait]
pub(crate) trait AuditReplica: Send + Sync {
    fn group(&self) -> GroupId;
    fn id(&self) -> ReplicaId;
    /// Passes the log to `read`, as this replica has applied it. Keep `read` short.
    fn with_log(&self, read: &mut dyn FnMut(&AuditChain));
    /// When [`AuditCommand::Sweep`] has something to do.
    fn next_sweep(&self, keep_ms: u64) -> Option<LogTime>;
    fn log_time(&self) -> LogTime;
    /// The voters and their nodes. `None` while they change.
    fn voters(&self) -> Option<BTreeMap<ReplicaId, NodeId>>;
    fn is_leader(&self) -> bool;
    /// Index of the last applied log entry.
    fn applied(&self) -> u64;
    /// Waits a moment until the replica has everything that was committed before the call. A
    /// replica at rest has it already.
    async fn catch_up(&self);
    /// Waits until the replica has applied this entry. Returns false if it takes too long.
    async fn until_applied(&self, index: u64) -> bool;
    async fn propose(&self, command: AuditCommand) -> Result<AuditReply, String>;
}

impl dyn AuditReplica + '_ {
    /// What `read` returns for the log.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&AuditChain) -> T) -> T {
        let (mut read, mut result) = (Some(read), None);
        self.with_log(&mut |log| result = read.take().map(|read| read(log)));
        result.expect("the log is passed to the function once")
    }

    /// The ids of the voters. `None` while they change.
    pub(crate) fn voter_ids(&self) -> Option<BTreeSet<ReplicaId>> {
        self.voters().map(|voters| voters.into_keys().collect())
    }
}

/// A state machine that contains an audit log.
trait Audited: StateMachine {
    fn log(&self) -> &AuditChain;
    fn next_sweep(&self, keep_ms: u64) -> Option<LogTime>;
}

impl Audited for ControlState {
    fn log(&self) -> &AuditChain {
        &self.audit
    }

    fn next_sweep(&self, keep_ms: u64) -> Option<LogTime> {
        self.audit.next_sweep(keep_ms)
    }
}

impl Audited for PartitionState {
    fn log(&self) -> &AuditChain {
        self.audit()
    }

    fn next_sweep(&self, keep_ms: u64) -> Option<LogTime> {
        self.next_audit_sweep(keep_ms)
    }
}

/// The groups of the running node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct FleetGroups {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    router: PartitionRouter,
}

impl FleetGroups {
    pub(crate) fn new(core: Arc<Core>, replicas: Arc<Replicas>, router: PartitionRouter) -> Arc<Self> {
        Arc::new(Self { core, replicas, router })
    }

    fn open<M: Audited>(&self, id: GroupId, group: &Arc<Group<M>>) -> Arc<dyn AuditReplica> {
        Arc::new(OpenReplica { id, group: Arc::clone(group), fleet: self.clone() })
    }

    /// Changes the log of a group, from any node.
    async fn propose(&self, group: GroupId, command: AuditCommand) -> Result<AuditReply, String> {
        if self.core.formats.agreed() < FormatLevel::V0_5 {
            return Err("a node of the fleet does not know audit logs".to_owned());
        }
        if group == GroupId::CONTROL {
            return match self.core.group.propose(Command::Audit(command)).await {
                Ok(Reply::Audit(reply)) => Ok(reply),
                Ok(other) => Err(format!("unexpected reply: {other:?}")),
                Err(error) => Err(error.to_string()),
            };
        }
        let ring = self.core.group.with_state(|state| state.ring.as_ref().map(|ring| ring.groups()));
        let partitions = ring.and_then(|groups| groups.partitions_of(group));
        let first = partitions.ok_or_else(|| format!("the ring has no group {group}"))?;
        let changed = self.router.audit(PartitionId(*first.start()), command).await;
        changed.map(|(_, reply)| reply).map_err(|error| error.to_string())
    }
}

impl AuditGroups for FleetGroups {
    fn me(&self) -> NodeId {
        self.core.me
    }

    fn all(&self) -> Vec<GroupId> {
        let ring = self.core.group.with_state(|state| state.ring.as_ref().map(|ring| ring.groups()));
        std::iter::once(GroupId::CONTROL).chain(ring.into_iter().flat_map(|ring| ring.groups())).collect()
    }

    fn here(&self) -> Vec<Arc<dyn AuditReplica>> {
        let partitions = self.replicas.all();
        let partitions = partitions.iter().map(|(id, replica)| self.open(*id, replica));
        std::iter::once(self.open(GroupId::CONTROL, &self.core.group)).chain(partitions).collect()
    }

    fn get(&self, group: GroupId) -> Option<Arc<dyn AuditReplica>> {
        match group {
            GroupId::CONTROL => Some(self.open(group, &self.core.group)),
            _ => self.replicas.get(group).map(|replica| self.open(group, &replica)),
        }
    }

    fn is_complete(&self) -> bool {
        let assigned: Vec<GroupId> = self.core.group.with_state(|state| {
            let ring = state.ring.iter();
            ring.flat_map(|ring| ring.replicas_on(self.core.me).map(|(group, _)| group)).collect()
        });
        assigned.into_iter().all(|group| self.replicas.get(group).is_some())
    }

    fn holders(&self, group: GroupId) -> Vec<NodeId> {
        if group == GroupId::CONTROL {
            return self.members();
        }
        let mut nodes = self.core.group.with_state(|state| {
            let placement = state.ring.as_ref().and_then(|ring| ring.placement(group));
            placement.map(|placement| placement.nodes()).unwrap_or_default()
        });
        nodes.sort_by_key(|node| (*node != self.core.me, !self.core.is_alive(*node)));
        nodes
    }

    fn members(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> =
            self.core.group.with_state(|state| state.membership.members().map(|node| node.id).collect());
        nodes.sort_by_key(|node| (*node != self.core.me, !self.core.is_alive(*node)));
        nodes
    }

    fn is_alive(&self, node: NodeId) -> bool {
        self.core.is_alive(node)
    }

    fn keep_ms(&self) -> u64 {
        // A node that cannot read the policy must not delete events that it wants to keep.
        self.core.policy().map_or(u64::MAX, |policy| policy.rules.document().audit.keep_ms)
    }
}

struct OpenReplica<M: StateMachine> {
    id: GroupId,
    group: Arc<Group<M>>,
    fleet: FleetGroups,
}

#[async_trait]
impl<M: Audited> AuditReplica for OpenReplica<M> {
    fn group(&self) -> GroupId {
        self.id
    }

    fn id(&self) -> ReplicaId {
        self.group.replica()
    }

    fn with_log(&self, read: &mut dyn FnMut(&AuditChain)) {
        self.group.with_state(|state| read(state.log()));
    }

    fn next_sweep(&self, keep_ms: u64) -> Option<LogTime> {
        self.group.with_state(|state| state.next_sweep(keep_ms))
    }

    fn log_time(&self) -> LogTime {
        self.group.log_time()
    }

    fn voters(&self) -> Option<BTreeMap<ReplicaId, NodeId>> {
        let status = self.group.status();
        let voters = status.voters.into_iter().map(|member| (member.replica, member.node));
        (!status.joint).then(|| voters.collect())
    }

    fn is_leader(&self) -> bool {
        self.group.is_leader()
    }

    fn applied(&self) -> u64 {
        self.group.status().applied.unwrap_or(0)
    }

    async fn catch_up(&self) {
        if !self.group.is_quiescent() {
            // Without a quorum, the log as it is here must do.
            let _ = Runtime::timeout(CATCH_UP_TIMEOUT, self.group.read_barrier()).await;
        }
    }

    async fn until_applied(&self, index: u64) -> bool {
        let applied = async {
            let mut seen = 0;
            while self.applied() < index {
                seen = self.group.changed(seen).await;
            }
        };
        Runtime::timeout(APPLY_TIMEOUT, applied).await.is_ok()
    }

    async fn propose(&self, command: AuditCommand) -> Result<AuditReply, String> {
        self.fleet.propose(self.id, command).await
    }
}
