//! Routes requests for keys and operations from any node to the group that has their partition.
//!
//! A write goes through the group's log, exactly once. A read is linearizable: this node's own
//! replica answers after a barrier, or else the leader does. A request that is refused because this
//! node's ring record is outdated is repeated once the record has caught up.
//! Must never: answer from a replica without a barrier. Only hints may come from there: that
//! something has changed, or that the replica has it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use longshore_core::machine::GroupError;
use longshore_core::ring::GroupCount;
use longshore_core::{GroupId, Instant, NodeId, ReplicaId, Runtime};
use longshore_model::audit::{AuditCommand, AuditReply};
use longshore_model::keys::KeyError;
use longshore_model::operations::{
    Kept, Operation, OperationCommand, OperationId, OperationReply, Origin, SubmitError, Verdict,
};
use longshore_model::partition::{
    self, Answer, EngineRequest, Envelope, PartitionCommand, PartitionId, PartitionStatus, Query, Read,
    SessionOpening, VERDICTS_MAX, partition_of,
};
use longshore_model::policy::LimitReached;

use super::replicas::GroupHandle;
use super::{PartitionReplica, Replicas};
use crate::core::Core;
use crate::core::packing::UnpackError;

/// Number of attempts of one request whose epoch is outdated. The ring has changed each time.
const EPOCH_RETRIES: u32 = 5;
/// How long a request waits until this node's ring record reaches the epoch of the group.
const RING_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of groups that list their operations at the same time.
pub(super) const GROUPS_LISTED_AT_ONCE: usize = 4;

/// Why a request failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum PartitionRouterError {
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Unpack(#[from] UnpackError),
    #[error("{}", without_quorum(error, missing.as_deref()))]
    Group {
        error: GroupError,
        /// The missing members of the group, if they are the reason.
        missing: Option<String>,
    },
    /// This node has not received the ring's record yet, or lags far behind. Nothing was changed.
    #[error("this node has not received the ring's record yet")]
    NoRing,
    #[error("the ring kept changing and nothing was done; try again")]
    Unsettled,
    #[error("unexpected reply from group {group}: version mismatch or a bug")]
    Nonsense { group: GroupId },
}

/// Names the missing members first. The details of the replicas only help a closer look.
fn without_quorum(error: &GroupError, missing: Option<&str>) -> String {
    match (error, missing) {
        (GroupError::NoQuorum { group, detail }, Some(missing)) => {
            format!("group {group} has no quorum: {missing} ({detail})")
        }
        (_, Some(missing)) => format!("{error}; {missing}"),
        (_, None) => error.to_string(),
    }
}

impl From<GroupError> for PartitionRouterError {
    fn from(error: GroupError) -> Self {
        Self::Group { error, missing: None }
    }
}

/// Sends a request to the group that has its partition. A handle: cheap to clone.
#[derive(Clone)]
pub(crate) struct PartitionRouter {
    pub(super) core: Arc<Core>,
    pub(super) replicas: Arc<Replicas>,
}

/// The first partition of each group.
pub(super) fn first_of_each(groups: GroupCount) -> Vec<PartitionId> {
    let ranges = groups.groups().filter_map(|group| groups.partitions_of(group));
    ranges.map(|range| PartitionId(*range.start())).collect()
}

/// Where a request goes, according to this node's ring record.
struct PartitionRoute {
    group: GroupId,
    partition: PartitionId,
    epoch: u64,
}

/// What a reader wants to know.
#[derive(Debug, Clone, Copy)]
enum Interest {
    /// The present state.
    Now,
    /// The present state, and the next change as soon as it is committed.
    AndNext,
}

impl PartitionRouter {
    pub(crate) fn new(core: Arc<Core>, replicas: Arc<Replicas>) -> Self {
        Self { core, replicas }
    }

    /// The group that holds a key.
    pub(crate) fn group_of(&self, key: &[u8]) -> Result<GroupId, PartitionRouterError> {
        Ok(self.groups()?.group_of(partition_of(key)))
    }

    /// When a command that begins now is given up.
    pub(crate) fn usual_deadline(&self) -> Instant {
        Instant::now() + self.replicas.timings().propose_deadline
    }

    /// This node's replica of a group, if it has one. Its state may be old.
    pub(crate) fn replica(&self, group: GroupId) -> Option<PartitionReplica> {
        self.replicas.get(group)
    }

    /// Applies a command to the operations of a partition.
    pub(crate) async fn operate(
        &self,
        partition: PartitionId,
        command: OperationCommand,
    ) -> Result<OperationReply, PartitionRouterError> {
        match self.request(partition, PartitionCommand::Operation(command)).await? {
            (_, partition::Reply::Operation(reply)) => Ok(reply),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// Registers an open session of a user in the group of the user's own session.
    pub(crate) async fn open_session(
        &self,
        own: PartitionId,
        opening: SessionOpening,
    ) -> Result<Result<(), LimitReached>, PartitionRouterError> {
        match self.request(own, PartitionCommand::OpenSession(Box::new(opening))).await? {
            (_, partition::Reply::SessionOpened(opened)) => Ok(opened),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// Counts and records a request that an engine is about to get from a user.
    pub(crate) async fn engine_request(
        &self,
        request: EngineRequest,
    ) -> Result<Result<(), SubmitError>, PartitionRouterError> {
        let own = request.session.partition();
        match self.request(own, PartitionCommand::EngineRequest(Box::new(request))).await? {
            (_, partition::Reply::EngineRequest(accepted)) => Ok(accepted),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// Applies a command to the audit log of the group that holds a partition.
    pub(crate) async fn audit(
        &self,
        partition: PartitionId,
        command: AuditCommand,
    ) -> Result<(GroupId, AuditReply), PartitionRouterError> {
        match self.request(partition, PartitionCommand::Audit(command)).await? {
            (group, partition::Reply::Audit(reply)) => Ok((group, reply)),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    pub(crate) async fn operation(&self, id: OperationId) -> Result<Option<Operation>, PartitionRouterError> {
        self.operation_by(id, Interest::Now).await
    }

    /// Like [`Self::operation`], for a caller that then waits for [`Self::next_change`]. The group
    /// sends it the next changes at once.
    pub(crate) async fn operation_and_follow(
        &self,
        id: OperationId,
    ) -> Result<Option<Operation>, PartitionRouterError> {
        self.operation_by(id, Interest::AndNext).await
    }

    async fn operation_by(
        &self,
        id: OperationId,
        interest: Interest,
    ) -> Result<Option<Operation>, PartitionRouterError> {
        match self.read_by(id.partition, Read::Operation(id), interest).await? {
            (_, Answer::Operation(operation)) => Ok(operation.map(|operation| *operation)),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// This node's replica of the partition's group, if it has one.
    pub(super) fn local_replica(&self, partition: PartitionId) -> Option<PartitionReplica> {
        self.replicas.get(self.groups().ok()?.group_of(partition))
    }

    /// Whether this node's replica of the group has the operation. Then its open parts are already
    /// counted there.
    pub(crate) fn is_known_here(&self, id: OperationId) -> bool {
        let holds =
            |replica: PartitionReplica| replica.with_state(|machine| machine.operations().get(id).is_some());
        self.local_replica(id.partition).is_some_and(holds)
    }

    /// Whether this node's replica of the group has another state of the operation than `known`,
    /// which it then replaces. Also true without such a replica: then only [`Self::operation`] can
    /// tell.
    pub(crate) fn update_from_local(&self, id: OperationId, known: &mut Option<Operation>) -> bool {
        let Some(replica) = self.local_replica(id.partition) else { return true };
        replica.with_state(|machine| {
            let now = machine.operations().get(id);
            let differs = now != known.as_ref();
            if differs {
                *known = now.cloned();
            }
            differs
        })
    }

    /// What should become of containers on a node, in the order of `origins`. The records of all of
    /// them are in one partition.
    pub(crate) async fn verdicts(
        &self,
        partition: PartitionId,
        node: NodeId,
        origins: Vec<Origin>,
    ) -> Result<Vec<Verdict>, PartitionRouterError> {
        let mut all = Vec::with_capacity(origins.len());
        for some in origins.chunks(VERDICTS_MAX) {
            match self.read(partition, Read::Verdicts { node, origins: some.to_vec() }).await? {
                (_, Answer::Verdicts(verdicts)) if verdicts.len() == some.len() => all.extend(verdicts),
                (group, _) => return Err(PartitionRouterError::Nonsense { group }),
            }
        }
        Ok(all)
    }

    /// Runs that the fleet keeps up, oldest first.
    pub(crate) async fn kept(&self) -> Result<Vec<Kept>, PartitionRouterError> {
        let partitions = first_of_each(self.groups()?).into_iter();
        let all = partitions.map(|partition| self.kept_at(partition));
        let mut all = futures_util::stream::iter(all).buffered(GROUPS_LISTED_AT_ONCE);
        let mut kept: Vec<Kept> = Vec::new();
        while let Some(some) = all.next().await {
            kept.extend(some?);
        }
        Ok(kept)
    }

    pub(crate) async fn kept_at(&self, partition: PartitionId) -> Result<Vec<Kept>, PartitionRouterError> {
        self.all_runs(partition, |after| Read::Kept { after }).await
    }

    /// Reads runs page by page. `page_after` makes the read for the runs after a given one.
    pub(super) async fn all_runs(
        &self,
        partition: PartitionId,
        page_after: impl Fn(Option<OperationId>) -> Read,
    ) -> Result<Vec<Kept>, PartitionRouterError> {
        let mut all: Vec<Kept> = Vec::new();
        loop {
            let after = all.last().map(|kept| kept.run);
            match self.read(partition, page_after(after)).await? {
                (_, Answer::Kept(page)) if page.is_empty() => return Ok(all),
                (_, Answer::Kept(page)) => all.extend(page),
                (group, _) => return Err(PartitionRouterError::Nonsense { group }),
            }
        }
    }

    /// Resolves when this node's replica of the partition's group has applied something after
    /// version `seen`, and after `patience` at the latest. Returns the version to pass next.
    pub(crate) async fn next_change(&self, partition: PartitionId, seen: u64, patience: Duration) -> u64 {
        match self.local_replica(partition) {
            Some(replica) => Runtime::timeout(patience, replica.changed(seen)).await.unwrap_or(seen),
            None => {
                Runtime::sleep(patience).await;
                seen
            }
        }
    }

    pub(super) async fn request(
        &self,
        partition: PartitionId,
        command: PartitionCommand,
    ) -> Result<(GroupId, partition::Reply), PartitionRouterError> {
        self.request_until(partition, command, None).await
    }

    /// `deadline`: when to give up, instead of after the group's usual time.
    pub(super) async fn request_until(
        &self,
        partition: PartitionId,
        command: PartitionCommand,
        deadline: Option<Instant>,
    ) -> Result<(GroupId, partition::Reply), PartitionRouterError> {
        for _ in 0..EPOCH_RETRIES {
            let route = self.route(partition)?;
            let request = Envelope { epoch: route.epoch, partition, command: command.clone() };
            let request = partition::Command::Request(request);
            let reply = match self.replicas.handle(route.group).await {
                GroupHandle::Here(replica) => replica.propose_until(request, deadline).await,
                GroupHandle::Afar(group) => group.propose_until(request, deadline).await,
            };
            match reply.map_err(|error| self.explain(route.group, error))? {
                partition::Reply::WrongEpoch { current } => self.wait_for_epoch(route.group, current).await?,
                reply => return Ok((route.group, reply)),
            }
        }
        Err(PartitionRouterError::Unsettled)
    }

    /// Status of one group and its keys.
    pub(crate) async fn status(&self, group: GroupId) -> Result<PartitionStatus, PartitionRouterError> {
        let partitions = self.groups()?.partitions_of(group).ok_or(PartitionRouterError::NoRing)?;
        match self.read(PartitionId(*partitions.start()), Read::Status).await? {
            (_, Answer::Status(status)) => Ok(*status),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// Asks the leader of a group to transfer leadership to one of its replicas.
    pub(crate) async fn transfer(&self, group: GroupId, to: ReplicaId) -> Result<(), PartitionRouterError> {
        let handed = match self.replicas.handle(group).await {
            GroupHandle::Here(replica) => replica.transfer_leader_from_afar(to).await,
            GroupHandle::Afar(remote) => remote.transfer_leader_from_afar(to).await,
        };
        handed.map_err(|error| self.explain(group, error))
    }

    /// Asks all groups at the same time, or only the group of one partition.
    pub(super) async fn each_group(
        &self,
        only: Option<PartitionId>,
        read: impl Fn(GroupId) -> Read,
    ) -> Result<Vec<(GroupId, Answer)>, PartitionRouterError> {
        let groups = self.groups()?;
        let partitions: Vec<PartitionId> = match only {
            Some(partition) => vec![partition],
            None => first_of_each(groups),
        };
        let asked =
            partitions.into_iter().map(|partition| self.read(partition, read(groups.group_of(partition))));
        futures_util::future::try_join_all(asked).await
    }

    pub(super) async fn read(
        &self,
        partition: PartitionId,
        read: Read,
    ) -> Result<(GroupId, Answer), PartitionRouterError> {
        self.read_by(partition, read, Interest::Now).await
    }

    async fn read_by(
        &self,
        partition: PartitionId,
        read: Read,
        interest: Interest,
    ) -> Result<(GroupId, Answer), PartitionRouterError> {
        for _ in 0..EPOCH_RETRIES {
            let route = self.route(partition)?;
            let query = Query { epoch: route.epoch, partition: route.partition, read: read.clone() };
            let answer = match self.replicas.handle(route.group).await {
                GroupHandle::Here(replica) => {
                    let asked = async {
                        match interest {
                            Interest::Now => replica.query(query).await,
                            Interest::AndNext => replica.query_and_follow(query).await,
                        }
                    };
                    // A replica that is no longer in the group would wait forever.
                    tokio::select! {
                        biased;
                        answer = asked => answer,
                        () = self.replicas.until_gone(route.group, replica.replica()) => continue,
                    }
                }
                GroupHandle::Afar(group) => group.query(query).await,
            };
            match answer.map_err(|error| self.explain(route.group, error))? {
                Answer::WrongEpoch { current } => self.wait_for_epoch(route.group, current).await?,
                answer => return Ok((route.group, answer)),
            }
        }
        Err(PartitionRouterError::Unsettled)
    }

    pub(crate) fn groups(&self) -> Result<GroupCount, PartitionRouterError> {
        let groups = self.core.group.with_state(|state| state.ring.as_ref().map(|ring| ring.groups()));
        groups.ok_or(PartitionRouterError::NoRing)
    }

    fn route(&self, partition: PartitionId) -> Result<PartitionRoute, PartitionRouterError> {
        self.core.group.with_state(|state| {
            let ring = state.ring.as_ref().ok_or(PartitionRouterError::NoRing)?;
            let group = ring.groups().group_of(partition);
            let epoch = ring.placement(group).ok_or(PartitionRouterError::NoRing)?.epoch;
            longshore_core::mutant!("serve-under-an-old-epoch" => {
                return Ok(PartitionRoute { group, partition, epoch: u64::MAX })
            });
            Ok(PartitionRoute { group, partition, epoch })
        })
    }

    /// Waits until this node's ring record has this epoch of the group.
    async fn wait_for_epoch(&self, group: GroupId, epoch: u64) -> Result<(), PartitionRouterError> {
        let reached = async {
            let mut seen = 0;
            loop {
                let known = self.core.group.with_state(|state| {
                    let placement = state.ring.as_ref().and_then(|ring| ring.placement(group));
                    placement.map_or(0, |placement| placement.epoch)
                });
                if known >= epoch {
                    return;
                }
                seen = self.core.group.changed(seen).await;
            }
        };
        Runtime::timeout(RING_TIMEOUT, reached).await.map_err(|_| PartitionRouterError::Unsettled)
    }

    /// Adds the missing members to an error.
    pub(crate) fn explain(&self, group: GroupId, error: GroupError) -> PartitionRouterError {
        let missing = match &error {
            GroupError::NoQuorum { .. }
            | GroupError::NotLeader { .. }
            | GroupError::OutcomeUnknown { .. } => self.missing(group),
            _ => None,
        };
        PartitionRouterError::Group { error, missing }
    }

    fn missing(&self, group: GroupId) -> Option<String> {
        let members: Vec<_> = self.core.group.with_state(|state| {
            let placement = state.ring.as_ref()?.placement(group)?;
            let name = |node| {
                state.membership.get(node).map_or_else(|| node.to_string(), |n| n.profile.name.clone())
            };
            Some(placement.members.values().map(|node| (*node, name(*node))).collect())
        })?;
        let total = members.len();
        let dead: Vec<String> = members
            .into_iter()
            .filter(|(node, _)| !self.core.is_alive(*node))
            .map(|(_, name)| name)
            .collect();
        (!dead.is_empty())
            .then(|| format!("{} of {total} replicas missing, on {}", dead.len(), dead.join(", ")))
    }
}
