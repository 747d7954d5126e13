//! The port through which simulations and tests watch a node's replicas.

use std::sync::Arc;

use longshore_core::NodeId;
use longshore_core::machine::GroupStatus;
use longshore_core::ring::Ring;
use longshore_model::control::ControlState;
use longshore_raft::transport::BoxFuture;
use longshore_raft::transport::pki::Identity;

/// One replica, as an observer sees it.
pub trait ReplicaView: Send + Sync {
    fn status(&self) -> GroupStatus;
    /// Index of the last applied entry, and a hash of the whole state at that index.
    fn digest(&self) -> (Option<u64>, [u8; 32]);
    /// Waits until the status or the state differs from version `seen`, which begins at 0. Returns
    /// the version to wait with next.
    fn changed(&self, seen: u64) -> BoxFuture<u64>;
    /// The ring's record as this replica has applied it, or `None` if it equals `known`. Only the
    /// control group has it.
    fn ring(&self, _known: Option<&Ring>) -> Option<Ring> {
        None
    }
    /// Shows the state, if this is a replica of the control group.
    fn with_control(&self, _look: &mut dyn FnMut(&ControlState)) {}
    /// The group's epoch as this replica has applied it. Only groups with partitions have one.
    fn epoch(&self) -> Option<u64> {
        None
    }
}

/// The other nodes, as one node sees them.
pub trait PeersView: Send + Sync {
    /// The nodes that it suspects, or considers failed.
    fn silent(&self) -> Vec<NodeId>;
    /// Waits until that may have changed since version `seen`, which begins at 0. Returns the
    /// version to wait with next.
    fn changed(&self, seen: u64) -> BoxFuture<u64>;
}

/// Gets all replicas of a node, for a simulation's checkers or a test. Must not block the node.
pub trait Observer: Send + Sync {
    /// Called once, before the node opens a replica.
    fn on_peers(&self, _node: NodeId, _peers: Arc<dyn PeersView>) {}
    /// The same. The identity follows the node's own.
    fn on_identity(&self, _identity: &Identity) {}
    /// Called once for each replica, after it is opened and before it serves requests.
    fn on_replica(&self, node: NodeId, replica: Arc<dyn ReplicaView>);
}
