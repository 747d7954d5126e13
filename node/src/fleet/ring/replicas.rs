//! This node's replicas of groups with partitions. It opens those that the ring's record assigns to
//! this node, and destroys those that the record tombstones.
//!
//! Invariants:
//!
//! - A replica is opened only while the record has it on this node, under the id that the record
//!   gives it.
//! - A damaged replica is never opened, since it must not vote again. The control group is asked
//!   for a replacement.
//! - A replica gets no more requests before it is shut down.
//! - Until it is shut down, it is not destroyed, and no other replica of its group is opened.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use longshore_core::detector::PeerState;
use longshore_core::machine::{GroupError, Member};
use longshore_core::ring::schedule::has_quorum;
use longshore_core::ring::{GroupCount, Placement};
use longshore_core::{GroupId, NodeId, ReplicaId, Runtime};
use longshore_model::control::{Command, GroupRestart, Reply, RingCommand};
use longshore_model::operations::OperationId;
use longshore_model::partition::{PartitionRange, PartitionState};
use longshore_raft::consensus::config::Timings;
use longshore_raft::consensus::group::{Group, GroupOptions};
use longshore_raft::consensus::remote::{RemoteGroup, RemoteOptions};
use longshore_raft::consensus::restart::{RestartOptions, Source};
use longshore_raft::consensus::router::Router;
use longshore_raft::consensus::snapshots::Snapshots;
use longshore_raft::transport::TransportRef;
use longshore_storage::snapshot::SnapshotStore;
use longshore_storage::{LogOp, LogStore, StorageError, StreamId};
use parking_lot::RwLock;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::PartitionReplica;
use super::closing::Closing;
use crate::core::Core;
use crate::core::observed_replica::ObservedReplica;
use crate::ports::Observer;

/// Number of replicas that are opened at the same time. A new one waits for the disk several times.
const OPENED_AT_ONCE: usize = 16;
/// Number of this node's damaged replicas that are replaced at the same time. The ring copies as
/// many replicas to one node.
const RENEWED_AT_ONCE: usize = 2;
/// How long running requests of a replica may take before it is shut down: as long as a proposal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for this node's replica to open: as long as a proposal.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a failed step is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What all replicas share.
pub(crate) struct ReplicasOptions {
    pub(crate) log: Arc<dyn LogStore>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) transport: TransportRef,
    pub(crate) router: Arc<Router>,
    pub(crate) timings: Timings,
    /// Streams whose acknowledged data is damaged, with a description of the damage.
    pub(crate) damaged: BTreeMap<StreamId, String>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
}

/// This node's open replicas of the ring's groups. One per node.
pub(crate) struct Replicas {
    core: Arc<Core>,
    options: ReplicasOptions,
    open: RwLock<BTreeMap<GroupId, PartitionReplica>>,
    closing: Closing<Group<PartitionState>>,
    /// Handles for groups without a replica on this node, created when they are first needed.
    remote: RwLock<BTreeMap<GroupId, Arc<RemoteGroup<PartitionState>>>>,
    failed: RwLock<BTreeMap<(GroupId, ReplicaId), Failure>>,
    /// Notified when a replica was opened or removed, or cannot be opened.
    pub(super) changed: Notify,
}

/// Why a replica cannot be opened.
#[derive(Debug, Clone)]
struct Failure {
    why: String,
    /// Its acknowledged data is damaged, so it is replaced. After any other failure, the next
    /// process tries again.
    damaged: bool,
}

/// How this node reaches a group.
pub(crate) enum GroupHandle {
    Here(PartitionReplica),
    Afar(Arc<RemoteGroup<PartitionState>>),
}

/// A replica that the record assigns to this node.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AssignedReplica {
    group: GroupId,
    replica: ReplicaId,
    /// It is the group's first replica, and creates the group.
    founds: bool,
    /// Nodes with the other members.
    hints: Vec<NodeId>,
    /// The group lost its majority, and restarts from this replica.
    restart: Option<GroupRestart>,
}

impl Replicas {
    pub(super) fn timings(&self) -> &Timings {
        &self.options.timings
    }

    pub(crate) fn new(core: Arc<Core>, options: ReplicasOptions) -> Arc<Self> {
        Arc::new(Self {
            core,
            options,
            open: RwLock::default(),
            closing: Closing::new(),
            remote: RwLock::default(),
            failed: RwLock::default(),
            changed: Notify::new(),
        })
    }

    /// Follows the record until stopped.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut seen = 0;
        loop {
            let done = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                done = self.reconcile() => done,
            };
            longshore_core::mutant!("panic-in-a-loop" => {
                assert!(self.core.started.elapsed() < Duration::from_secs(30), "planted");
            });
            let pause = if done { Duration::from_secs(3600) } else { RETRY_PAUSE };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                version = self.core.group.changed(seen) => seen = version,
                () = self.closing.until_one_is_drained() => {}
                () = Runtime::sleep(pause) => {}
            }
        }
    }

    /// Shuts all replicas down. What they acknowledged is durable.
    pub(crate) async fn shutdown(&self) {
        let mut all = self.closing.take_all();
        all.extend(std::mem::take(&mut *self.open.write()).into_values());
        futures_util::stream::iter(all)
            .for_each_concurrent(OPENED_AT_ONCE, |replica| async move { replica.shutdown().await })
            .await;
    }

    pub(crate) fn get(&self, group: GroupId) -> Option<PartitionReplica> {
        self.open.read().get(&group).cloned()
    }

    /// All open replicas, by group.
    pub(crate) fn all(&self) -> Vec<(GroupId, PartitionReplica)> {
        self.open.read().iter().map(|(group, replica)| (*group, Arc::clone(replica))).collect()
    }

    /// Replicas that lead their group, as far as they know.
    pub(crate) fn led(&self) -> Vec<(GroupId, PartitionReplica)> {
        self.all().into_iter().filter(|(_, replica)| replica.is_leader()).collect()
    }

    /// The names of kept runs with a record in one of the replicas.
    pub(crate) fn run_names(&self) -> BTreeMap<OperationId, String> {
        let of_group = |(_, replica): (GroupId, PartitionReplica)| {
            replica.with_state(|machine| {
                let kept = machine.operations().kept();
                kept.filter_map(|kept| Some((kept.run, kept.spec.name.clone()?))).collect::<Vec<_>>()
            })
        };
        self.all().into_iter().flat_map(of_group).collect()
    }

    /// An open replica that has stopped by itself, and why.
    pub(crate) fn stopped(&self) -> Option<(GroupId, String)> {
        self.all().into_iter().find_map(|(group, replica)| Some((group, replica.status().fatal?)))
    }

    /// Why this node's replica of a group could not be opened.
    pub(crate) fn failure(&self, group: GroupId) -> Option<String> {
        self.failed.read().iter().find(|((failed, _), _)| *failed == group).map(|(_, f)| f.why.clone())
    }

    /// How to reach a group. If this node is a member, waits until its replica is open. That may
    /// become the leader at once, and a remote handle only asks other nodes.
    pub(crate) async fn handle(&self, group: GroupId) -> GroupHandle {
        if let Some(here) = self.get(group) {
            return GroupHandle::Here(here);
        }
        let opened = async {
            loop {
                let mut changed = std::pin::pin!(self.changed.notified());
                // Before the check, or a change in between would be missed.
                changed.as_mut().enable();
                if !self.is_opening(group) {
                    return;
                }
                changed.await;
            }
        };
        // After a timeout, the caller gets the remote handle.
        let _opened = Runtime::timeout(OPEN_TIMEOUT, opened).await;
        self.handle_now(group)
    }

    /// Whether this node is a member of the group or will be its only one, and its replica is not
    /// open yet.
    fn is_opening(&self, group: GroupId) -> bool {
        let is_me = |node: &NodeId| *node == self.core.me;
        let may_lead = self.core.group.with_state(|state| {
            let placement = state.ring.as_ref().and_then(|ring| ring.placement(group));
            placement.is_some_and(|p| p.members.values().any(is_me) || p.members_after().values().all(is_me))
        });
        may_lead && self.get(group).is_none() && self.failure(group).is_none()
    }

    fn handle_now(&self, group: GroupId) -> GroupHandle {
        if let Some(here) = self.get(group) {
            return GroupHandle::Here(here);
        }
        let hints = self.hints(group);
        if let Some(remote) = self.remote.read().get(&group) {
            remote.set_hints(hints);
            return GroupHandle::Afar(Arc::clone(remote));
        }
        let made = || {
            Arc::new(RemoteGroup::new(RemoteOptions {
                group,
                node: self.core.me,
                transport: Arc::clone(&self.options.transport),
                router: Arc::clone(&self.options.router),
                timings: self.options.timings.clone(),
                hints,
            }))
        };
        GroupHandle::Afar(Arc::clone(self.remote.write().entry(group).or_insert_with(made)))
    }

    fn hints(&self, group: GroupId) -> Vec<NodeId> {
        self.core.group.with_state(|state| {
            let placement = state.ring.as_ref().and_then(|ring| ring.placement(group));
            placement.map(|p| p.members_after().into_values().collect()).unwrap_or_default()
        })
    }

    /// One pass. Returns false if something is left to do, even if the record does not change.
    async fn reconcile(&self) -> bool {
        let me = self.core.me;
        let record = self.core.group.with_state(|state| {
            let ring = state.ring.as_ref()?;
            let wanted = ring.replicas_on(me).map(|(group, replica)| {
                let placement = ring.placement(group).expect("it has a replica");
                let founds = placement.epoch == 1 && placement.members.keys().eq([&replica]);
                let hints = placement.members_after().into_values().filter(|node| *node != me).collect();
                let restart = state.recovery.restarts.get(&replica).cloned();
                AssignedReplica { group, replica, founds, hints, restart }
            });
            Some((ring.groups(), wanted.collect::<Vec<_>>(), ring.tombstones_on(me).collect::<Vec<_>>()))
        });
        let Some((groups, wanted, mut tombstones)) = record else { return true };
        self.retire(&wanted);
        while let Some(replica) = self.closing.take_drained() {
            replica.shutdown().await;
        }
        tombstones.retain(|(group, _)| !self.closing.contains(*group));

        let given: BTreeSet<_> = wanted.iter().map(|wanted| (wanted.group, wanted.replica)).collect();
        self.failed.write().retain(|replica, _| given.contains(replica));
        let opened = futures_util::stream::iter(wanted)
            .map(|wanted| self.open_assigned(groups, wanted))
            .buffer_unordered(OPENED_AT_ONCE)
            // Not `all`: it drops the others after a failure, and their replicas would stay open.
            .fold(true, async |all, done| all && done)
            .await;
        let restarted = self.report_restarts().await;
        let destroyed = self.destroy(&tombstones).await;
        let renewed = self.renew().await;
        opened && restarted && destroyed && renewed
    }

    /// Asks the control group to replace damaged replicas, a few at a time. Returns false if this
    /// must be repeated, even if the record does not change.
    async fn renew(&self) -> bool {
        let damaged: Vec<ReplicaId> =
            self.failed.read().iter().filter(|(_, f)| f.damaged).map(|((_, replica), _)| *replica).collect();
        if damaged.is_empty() {
            return true;
        }
        let me = self.core.me;
        // A group that cannot commit must not hold up the others. Nothing wakes this loop when it
        // can commit again.
        let mut waits = false;
        let due: Vec<ReplicaId> = self.core.group.with_state(|state| {
            let Some(ring) = &state.ring else { return Vec::new() };
            let is_whole = |p: &Placement| self.has_quorum_elsewhere(p);
            let comes_here = |p: &Placement| p.change.iter().any(|c| c.added.values().any(|on| *on == me));
            let under_way = ring.placements().filter(|(_, p)| comes_here(p) && is_whole(p)).count();
            let mut room = RENEWED_AT_ONCE.saturating_sub(under_way);
            let mut is_due = |replica: &ReplicaId| {
                let group = ring.renewal(me, *replica).ok();
                let Some(placement) = group.and_then(|group| ring.placement(group)) else { return false };
                // A change that adds the damaged replica only has to be abandoned.
                let takes_room = placement.change.is_none();
                if takes_room && !is_whole(placement) {
                    waits = true;
                    return false;
                }
                let due = !takes_room || room > 0;
                room -= usize::from(takes_room && due);
                due
            };
            damaged.into_iter().filter(|replica| is_due(replica)).collect()
        });
        for replica in due {
            let command = RingCommand::Renew { node: me, replica };
            match self.core.group.propose(Command::Ring(command)).await {
                // The missing change of the record wakes this loop when it arrives.
                Ok(Reply::Refused(refusal)) => {
                    tracing::info!(%replica, %refusal, "the control group refused an outdated ring command")
                }
                Ok(_) => tracing::info!(%replica, "replacing a damaged replica"),
                Err(error) => {
                    tracing::debug!(%error, "cannot report a damaged replica; retrying");
                    return false;
                }
            }
        }
        !waits
    }

    /// Whether a majority of the group's members is alive on other nodes.
    fn has_quorum_elsewhere(&self, placement: &Placement) -> bool {
        let nodes = placement.nodes();
        let is_lost =
            |node: &NodeId| *node == self.core.me || self.core.peer_state(*node) == PeerState::Failed;
        let lost = nodes.iter().copied().filter(is_lost).collect();
        has_quorum(&nodes, &lost)
    }

    /// Resolves when `replica` is no longer this node's replica of the group.
    pub(super) async fn until_gone(&self, group: GroupId, replica: ReplicaId) {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.get(group).is_none_or(|open| open.replica() != replica) {
                return;
            }
            changed.await;
        }
    }

    /// Begins to close the replicas that the record no longer assigns to this node.
    fn retire(&self, wanted: &[AssignedReplica]) {
        let keeps = |group: GroupId, replica: ReplicaId| {
            wanted.iter().any(|w| (w.group, w.replica) == (group, replica))
        };
        let retired: Vec<(GroupId, PartitionReplica)> = {
            let mut open = self.open.write();
            let (keep, retired): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(&mut *open)
                .into_iter()
                .partition(|(group, replica)| keeps(*group, replica.replica()));
            *open = keep;
            retired.into_iter().collect()
        };
        for (group, replica) in retired {
            tracing::info!(
                %group, replica = %replica.replica(),
                "closing a replica: the ring no longer assigns it to this node"
            );
            self.changed.notify_waiters();
            // Without a majority, the group cannot finish any request.
            let is_lost = wanted.iter().any(|w| w.group == group && w.restart.is_some());
            self.closing.add(group, replica, if is_lost { Duration::ZERO } else { DRAIN_TIMEOUT });
        }
    }

    /// Opens a replica, and creates its group if it is the first one. Returns false if this must be
    /// repeated.
    async fn open_assigned(&self, groups: GroupCount, wanted: AssignedReplica) -> bool {
        let AssignedReplica { group, replica, founds, hints, restart } = wanted;
        if let Some(open) = self.get(group) {
            open.set_hints(hints);
            return true;
        }
        if self.failed.read().contains_key(&(group, replica)) || self.closing.contains(group) {
            return true;
        }
        let opened = match self.open(groups, group, replica, hints, restart).await {
            Ok(opened) => opened,
            Err(failure) => {
                tracing::error!(
                    %group, %replica, why = %failure.why,
                    "cannot use this node's replica of a group"
                );
                self.failed.write().insert((group, replica), failure);
                self.changed.notify_waiters();
                return true;
            }
        };
        if founds
            && opened.is_new().await
            && let Err(error) = opened.bootstrap().await
        {
            tracing::warn!(%group, %error, "cannot create a group; retrying");
            opened.shutdown().await;
            return false;
        }
        self.open.write().insert(group, opened);
        self.remote.write().remove(&group);
        self.changed.notify_waiters();
        true
    }

    async fn open(
        &self,
        groups: GroupCount,
        group: GroupId,
        replica: ReplicaId,
        hints: Vec<NodeId>,
        restart: Option<GroupRestart>,
    ) -> Result<PartitionReplica, Failure> {
        let stream = StreamId { group: group.0, replica: replica.0 };
        if let Some(damage) = self.options.damaged.get(&stream) {
            return Err(Failure { why: format!("it is damaged: {damage}"), damaged: true });
        }
        let range = groups.partitions_of(group).and_then(PartitionRange::new);
        let nowhere = || Failure { why: format!("the ring has no group {group}"), damaged: false };
        let range = range.ok_or_else(nowhere)?;
        if let Some(restart) = restart {
            let restarted = self.restart(group, replica, range, restart).await;
            restarted.map_err(|error| Failure { why: error.to_string(), damaged: false })?;
        }
        let opened = Group::open_answering(GroupOptions {
            group,
            replica,
            node: self.core.me,
            machine: PartitionState::new(range),
            log: Arc::clone(&self.options.log),
            snapshots: self.options.snapshots.clone(),
            transport: Arc::clone(&self.options.transport),
            router: Arc::clone(&self.options.router),
            timings: self.options.timings.clone(),
            hints,
        });
        let opened = match opened.await {
            Ok(opened) => opened,
            Err(error) => {
                return Err(Failure { why: error.to_string(), damaged: self.is_damaged(stream).await });
            }
        };
        if let Some(observer) = &self.options.observer {
            observer.on_replica(self.core.me, Arc::new(ObservedReplica(opened.twin())));
        }
        Ok(opened)
    }

    /// Creates a replica from the best remaining one of a group that lost its majority.
    async fn restart(
        &self,
        group: GroupId,
        replica: ReplicaId,
        range: PartitionRange,
        restart: GroupRestart,
    ) -> Result<(), GroupError> {
        let GroupRestart { source, after_index, .. } = restart;
        tracing::warn!(%group, copy = ?source.copy, "restarting a group that lost its majority");
        let restart = RestartOptions {
            group,
            source: source.copy.map_or(Source::Nothing, Source::Replica),
            voter: Member { replica, node: self.core.me },
            after_index,
            machine: PartitionState::new(range),
            snapshots: self.options.snapshots.clone(),
            formats: Arc::clone(&self.core.formats),
        };
        restart.run(Arc::clone(&self.options.log)).await
    }

    /// Reports the restarted groups to the control group, so that their old replicas can be
    /// destroyed. Returns false if this must be repeated.
    async fn report_restarts(&self) -> bool {
        let me = self.core.me;
        let open: BTreeSet<ReplicaId> = self.all().iter().map(|(_, replica)| replica.replica()).collect();
        let replicas: Vec<ReplicaId> = self.core.group.with_state(|state| {
            let restarts = state.recovery.restarts.iter();
            let here = restarts.filter(|(replica, r)| r.source.node == me && open.contains(replica));
            here.map(|(replica, _)| *replica).collect()
        });
        if replicas.is_empty() {
            return true;
        }
        let said = self.core.group.propose(Command::Restarted { node: me, replicas }).await;
        if let Err(error) = &said {
            tracing::debug!(%error, "cannot report restarted groups; retrying");
        }
        said.is_ok()
    }

    /// Whether a replica's acknowledged data is permanently damaged, so that a retry is useless.
    async fn is_damaged(&self, stream: StreamId) -> bool {
        if matches!(self.options.log.state(stream), Err(StorageError::Damaged { .. })) {
            return true;
        }
        let snapshots = Arc::clone(&self.options.snapshots);
        let loaded = Runtime::blocking(move || Snapshots::load(&*snapshots, stream)).await;
        matches!(loaded, Ok(Err(StorageError::Damaged { .. })))
    }

    /// Destroys what is left of tombstoned replicas, and reports it. Returns false if this must be
    /// repeated.
    async fn destroy(&self, tombstones: &[(GroupId, ReplicaId)]) -> bool {
        if tombstones.is_empty() {
            return true;
        }
        let known: BTreeSet<StreamId> = self.options.log.streams().into_iter().collect();
        let mut destroyed = Vec::new();
        for (group, replica) in tombstones {
            let stream = StreamId { group: group.0, replica: replica.0 };
            let gone = match known.contains(&stream) {
                true => self.destroy_stream(stream).await,
                false => self.options.snapshots.remove(stream).map_err(|error| error.to_string()),
            };
            match gone {
                Ok(()) => destroyed.push(*replica),
                Err(error) => {
                    tracing::warn!(%group, %replica, %error, "cannot destroy a replica; retrying")
                }
            }
        }
        // An empty command would only wake this loop again.
        if destroyed.is_empty() {
            return false;
        }
        let all = destroyed.len() == tombstones.len();
        let command = RingCommand::Destroyed { node: self.core.me, replicas: destroyed };
        let said = self.core.group.propose(Command::Ring(command)).await;
        if let Err(error) = &said {
            tracing::debug!(%error, "cannot report destroyed replicas; retrying");
        }
        all && said.is_ok()
    }

    /// Removes the log first. A replica whose snapshot is gone, but whose log was purged up to it,
    /// could not be opened.
    async fn destroy_stream(&self, stream: StreamId) -> Result<(), String> {
        let (durable, wait) = oneshot::channel();
        let on_durable = Box::new(move |result| drop(durable.send(result)));
        self.options
            .log
            .submit(vec![LogOp::Tombstone { stream }], on_durable)
            .map_err(|error| error.to_string())?;
        match wait.await {
            Ok(result) => result.map_err(|error| error.to_string())?,
            Err(_) => return Err("the log is closed".into()),
        }
        self.options.snapshots.remove(stream).map_err(|error| error.to_string())
    }
}
