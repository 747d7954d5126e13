//! Shows replicas of both kinds of groups, and the failure detector, to the observer port.

use std::sync::Arc;

use longshore_core::NodeId;
use longshore_core::machine::{GroupStatus, StateMachine};
use longshore_core::ring::Ring;
use longshore_model::control::ControlState;
use longshore_model::partition::PartitionState;
use longshore_raft::consensus::group::Group;
use longshore_raft::consensus::monitor::{Monitor, PeerState};
use longshore_raft::transport::BoxFuture;

use crate::ports::{PeersView, ReplicaView};

pub(crate) struct ObservedPeers(pub(crate) Arc<Monitor>);

impl PeersView for ObservedPeers {
    fn silent(&self) -> Vec<NodeId> {
        let peers = self.0.peers().into_iter();
        peers.filter(|peer| peer.state != PeerState::Alive).map(|peer| peer.node).collect()
    }

    fn changed(&self, seen: u64) -> BoxFuture<u64> {
        let monitor = Arc::clone(&self.0);
        Box::pin(async move { monitor.changed(seen).await })
    }
}

/// Details that only one of the two kinds of groups has.
pub(crate) trait GroupDetails {
    fn as_control(&self) -> Option<&ControlState> {
        None
    }
    fn group_epoch(&self) -> Option<u64> {
        None
    }
}

impl GroupDetails for ControlState {
    fn as_control(&self) -> Option<&ControlState> {
        Some(self)
    }
}

impl GroupDetails for PartitionState {
    fn group_epoch(&self) -> Option<u64> {
        Some(self.epoch())
    }
}

/// A replica of the control group or of a group with partitions.
pub(crate) struct ObservedReplica<M: StateMachine>(pub(crate) Arc<Group<M>>);

impl<M: StateMachine + GroupDetails> ReplicaView for ObservedReplica<M> {
    fn status(&self) -> GroupStatus {
        self.0.status()
    }

    fn digest(&self) -> (Option<u64>, [u8; 32]) {
        self.0.digest()
    }

    fn changed(&self, seen: u64) -> BoxFuture<u64> {
        let group = Arc::clone(&self.0);
        Box::pin(async move { group.changed(seen).await })
    }

    fn ring(&self, known: Option<&Ring>) -> Option<Ring> {
        self.0.with_state(|state| {
            state.as_control()?.ring.as_ref().filter(|ring| known != Some(*ring)).cloned()
        })
    }

    fn with_control(&self, look: &mut dyn FnMut(&ControlState)) {
        self.0.with_state(|state| state.as_control().map(look));
    }

    fn epoch(&self) -> Option<u64> {
        self.0.with_state(|state| state.group_epoch())
    }
}
