//! Lists this node's replicas for a recovery, and accepts the order to restart the control group.

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use longshore_core::detector::PeerState;
use longshore_core::{GroupId, ReplicaId, Runtime};
use longshore_model::control::RecoveryOrder;
use longshore_raft::consensus::restart::last_position;
use longshore_raft::consensus::snapshots::Snapshots;
use longshore_raft::transport::Replier;
use longshore_storage::LogStore;
use tokio_util::sync::CancellationToken;

use super::messages::{RecoveryCall, RecoveryReply, Survey, SurvivingReplica};
use crate::core::Core;
use crate::core::node_store::{NodeStore, StoredRecovery};
use crate::fleet::ring::Replicas;
use crate::wire;

/// This node's side of a recovery from a lost majority. One per node.
pub(crate) struct Surveyor {
    log: Arc<dyn LogStore>,
    snapshots: Arc<dyn Snapshots>,
    store: NodeStore,
    parts: OnceLock<Parts>,
    /// Cancelled when the process must restart.
    restart: CancellationToken,
}

/// What is known only once the node runs. Weak, since the transport owns the handler of its
/// requests.
struct Parts {
    core: Weak<Core>,
    replicas: Weak<Replicas>,
}

impl Surveyor {
    pub(crate) fn new(log: Arc<dyn LogStore>, snapshots: Arc<dyn Snapshots>, store: NodeStore) -> Arc<Self> {
        let restart = CancellationToken::new();
        Arc::new(Self { log, snapshots, store, parts: OnceLock::new(), restart })
    }

    /// Starts to answer calls.
    pub(crate) fn open(&self, core: &Arc<Core>, replicas: &Arc<Replicas>) {
        let parts = Parts { core: Arc::downgrade(core), replicas: Arc::downgrade(replicas) };
        assert!(self.parts.set(parts).is_ok(), "it is called once");
    }

    /// Resolves when this process must restart.
    pub(crate) async fn restart(&self) {
        self.restart.cancelled().await;
    }

    /// Answers a call of another node. Returns at once.
    pub(crate) fn receive(self: &Arc<Self>, body: &Bytes, replier: Replier) {
        let call = match wire::decode::<RecoveryCall>(body) {
            Ok(call) => call,
            Err(error) => return replier.refuse(error),
        };
        let this = Arc::clone(self);
        Runtime::run_task("recovery call", async move {
            replier.reply(wire::encode_reply(&this.answer(call).await));
        });
    }

    pub(crate) async fn answer(&self, call: RecoveryCall) -> RecoveryReply {
        let Some((core, replicas)) = self.running() else {
            return RecoveryReply::Refused("this node is still starting".into());
        };
        match call {
            RecoveryCall::Survey => RecoveryReply::Survey(self.survey(&core, Some(&replicas)).await),
            RecoveryCall::Restart(order) => match self.take(&core, &order).await {
                Ok(()) => RecoveryReply::Restarting,
                Err(why) => RecoveryReply::Refused(why),
            },
        }
    }

    fn running(&self) -> Option<(Arc<Core>, Arc<Replicas>)> {
        let parts = self.parts.get()?;
        Some((parts.core.upgrade()?, parts.replicas.upgrade()?))
    }

    /// Lists all replicas on this node's disk. `running`: those that are running.
    pub(super) async fn survey(&self, core: &Core, running: Option<&Replicas>) -> Survey {
        let mut replicas = Vec::new();
        for stream in self.log.streams().into_iter().filter(|stream| stream.group != GroupId::LINEAGE.0) {
            let (group, replica) = (GroupId(stream.group), ReplicaId(stream.replica));
            let (log, snapshots) = (Arc::clone(&self.log), Arc::clone(&self.snapshots));
            let last = match last_position(log, snapshots, group, replica).await {
                Ok(Some(last)) => last,
                Ok(None) => continue,
                Err(error) => {
                    tracing::warn!(%group, %replica, %error, "cannot use a replica for a recovery");
                    continue;
                }
            };
            let status = match group {
                GroupId::CONTROL => Some(core.group.status()),
                _ => running.and_then(|running| running.get(group)).map(|open| open.status()),
            };
            let voters = status.filter(|status| status.replica == replica).map(|status| status.voters);
            let voters = voters.into_iter().flatten().map(|voter| voter.replica).collect();
            replicas.push(SurvivingReplica { group, replica, last, voters });
        }
        core.group.with_state(|state| {
            let others = state.membership.members().map(|node| node.id).filter(|id| *id != core.me);
            let hears = others.filter(|id| core.peer_state(*id) == PeerState::Alive).collect();
            let next_control = state.membership.replica_after_loss();
            Survey { generation: state.recovery.generation, next_control, hears, replicas }
        })
    }

    async fn take(&self, core: &Core, order: &RecoveryOrder) -> Result<(), String> {
        let generation = core.group.with_state(|state| state.recovery.generation);
        if order.generation <= generation {
            return Err(format!("the fleet is already at generation {generation}"));
        }
        if order.control.is_none_or(|control| control.node != core.me) {
            return Err("the order is for another node".into());
        }
        let stored = StoredRecovery { order: order.clone(), before: core.group.replica() };
        self.store.save_recovery(&stored).map_err(|error| error.to_string())?;
        tracing::warn!(lost = ?order.lost, "restarting the control group: an operator declared nodes lost");
        self.restart.cancel();
        Ok(())
    }
}
