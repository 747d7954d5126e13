//! Restarts the control group on this node, before the node starts anything else.
//!
//! Each step can be repeated: the order stays in the data folder until the fleet's record shows the
//! recovery.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream;
use longshore_core::machine::GroupError;
use longshore_core::{GroupId, Instant, NodeId, ReplicaId, Runtime};
use longshore_model::control::{Command, ControlState, Reply};
use longshore_raft::consensus::formats::Formats;
use longshore_raft::consensus::restart::{RestartOptions, Source};
use longshore_raft::transport::{Lane, TransportError, TransportRef};
use longshore_storage::snapshot::SnapshotStore;
use longshore_storage::{LogOp, LogStore, StreamId};

use super::messages::{RecoveryCall, RecoveryReply, Survey};
use super::plan::lost_groups;
use super::survey::Surveyor;
use crate::core::Core;
use crate::core::node_store::{NodeStore, NodeStoreError, StoredNode, StoredRecovery};
use crate::wire;

/// How long a node may take to list its replicas.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the restarted node waits for the surveys of the other survivors.
const SURVIVORS_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before survivors that did not answer are asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Number of nodes that are asked at the same time.
const NODES_AT_ONCE: usize = 64;

/// An operator's order to restart the control group, which this node is carrying out.
pub(crate) struct PendingRestart(StoredRecovery);

/// Why the control group could not restart. The next start of the node tries again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestartError {
    #[error(transparent)]
    Store(#[from] NodeStoreError),
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error("{0}")]
    Refused(String),
}

/// Surveys these nodes. `Err`: why a node gave no survey.
pub(crate) async fn survey_nodes(
    transport: &TransportRef,
    nodes: Vec<NodeId>,
) -> BTreeMap<NodeId, Result<Survey, TransportError>> {
    let ask = |node| async move {
        let call = wire::encode(&RecoveryCall::Survey);
        let sent = transport.request(node, Lane::Control, call, SURVEY_TIMEOUT).await;
        let refused = |reason| TransportError::Refused { to: node, reason };
        let survey = sent.and_then(|body| match wire::decode_reply(&body).map_err(refused)? {
            RecoveryReply::Survey(survey) => survey.check().map(|()| survey).map_err(refused),
            other => Err(refused(format!("unexpected reply: {other:?}"))),
        });
        (node, survey)
    };
    stream::iter(nodes).map(ask).buffer_unordered(NODES_AT_ONCE).collect().await
}

impl PendingRestart {
    /// Creates the new replica of the control group, if the data folder has an order for it. Puts
    /// the replica's id into `node`.
    ///
    /// # Errors
    /// If the old replica cannot be read, or the disk fails.
    pub(crate) async fn prepare(
        store: &NodeStore,
        node: &mut StoredNode,
        log: &Arc<dyn LogStore>,
        snapshots: &Arc<SnapshotStore>,
        formats: &Arc<Formats>,
    ) -> Result<Option<Self>, RestartError> {
        let Some(pending) = store.load_recovery()? else { return Ok(None) };
        let Some(voter) = pending.order.control else { return Ok(None) };
        let restart = RestartOptions {
            group: GroupId::CONTROL,
            source: Source::Replica(pending.before),
            voter,
            after_index: pending.order.after_index,
            machine: ControlState::default(),
            snapshots: Arc::clone(snapshots) as _,
            formats: Arc::clone(formats),
        };
        restart.run(Arc::clone(log)).await?;
        store.replace_replica(voter.replica)?;
        node.replica = voter.replica;
        Ok(Some(Self(pending)))
    }

    /// Commits the recovery to the new group's log: which nodes are lost, and which groups of the
    /// ring restart. Then deletes the order.
    pub(crate) async fn commit(
        self,
        core: &Core,
        surveyor: &Surveyor,
        store: &NodeStore,
        transport: &TransportRef,
        log: &Arc<dyn LogStore>,
        snapshots: &Arc<SnapshotStore>,
    ) -> Result<(), RestartError> {
        let Self(StoredRecovery { mut order, before }) = self;
        core.group.read_barrier().await?;
        // The new group uses the formats of this release, which all survivors know.
        store.raise_level(core.group.level())?;
        core.formats.agree(core.group.level());
        if core.group.with_state(|state| state.recovery.generation) < order.generation {
            let surveys = survivors(core, surveyor, transport, &order.lost).await;
            let is_lost = |node| order.lost.contains(&node);
            let losses = core.group.with_state(|state| {
                let ring = state.ring.as_ref();
                ring.map(|ring| lost_groups(ring, &is_lost, &surveys, false)).unwrap_or_default()
            });
            order.groups = losses.into_iter().map(|loss| loss.source).collect();
            tracing::warn!(lost = ?order.lost, groups = order.groups.len(), "recovering the fleet");
            match core.group.propose(Command::Recover(Box::new(order))).await? {
                Reply::Refused(refusal) => return Err(RestartError::Refused(refusal.message)),
                _ => tracing::info!("the control group has a majority again"),
            }
        }
        delete_old_replica(log, snapshots, before).await;
        Ok(store.forget_recovery()?)
    }
}

/// Surveys all survivors, this node included. One that does not answer in time still counts as
/// alive, but the recovery does not use its replicas.
async fn survivors(
    core: &Core,
    surveyor: &Surveyor,
    transport: &TransportRef,
    lost: &[NodeId],
) -> BTreeMap<NodeId, Survey> {
    let members: Vec<_> = core.group.with_state(|state| {
        let members =
            state.membership.members().filter(|node| !lost.contains(&node.id) && node.id != core.me);
        members.map(|node| (node.id, node.profile.address)).collect()
    });
    let mut missing: Vec<NodeId> = members.iter().map(|(node, _)| *node).collect();
    transport.set_peers(core.lineage.update_members(&members, lost), lost.to_vec());
    let mut surveys = BTreeMap::from([(core.me, surveyor.survey(core, None).await)]);
    let give_up = Instant::now() + SURVIVORS_TIMEOUT;
    loop {
        for (node, answer) in survey_nodes(transport, missing.clone()).await {
            if let Ok(survey) = answer {
                surveys.insert(node, survey);
            }
        }
        missing.retain(|node| !surveys.contains_key(node));
        if missing.is_empty() || Instant::now() >= give_up {
            break;
        }
        Runtime::sleep(RETRY_PAUSE).await;
    }
    if !missing.is_empty() {
        tracing::warn!(?missing, "some survivors do not answer; the recovery does not use their replicas");
    }
    surveys
}

/// Deletes the old replica of the control group. If this fails, it only takes space.
async fn delete_old_replica(log: &Arc<dyn LogStore>, snapshots: &Arc<SnapshotStore>, replica: ReplicaId) {
    let stream = StreamId { group: GroupId::CONTROL.0, replica: replica.0 };
    let dropped = log.submit(vec![LogOp::Tombstone { stream }], Box::new(drop));
    let snapshots = Arc::clone(snapshots);
    let removed = Runtime::blocking(move || snapshots.remove(stream)).await;
    if let (Err(error), _) | (_, Ok(Err(error))) = (dropped, removed) {
        tracing::warn!(%error, "cannot delete the old replica of the control group");
    }
}
