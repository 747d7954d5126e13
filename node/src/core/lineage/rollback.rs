//! What happens when a leader notices that a node has lost entries which it had acknowledged.
//!
//! Peers learn the position of a node's log twice a second. If its disk is rolled back by less, the
//! claim of its next start looks correct. But the leaders of its groups remember what its replicas
//! have acknowledged.

use std::time::Duration;

use longshore_core::NodeId;
use longshore_core::lineage::Refusal;
use longshore_raft::transport::Lane;

use super::Lineage;
use super::claims::Refused;
use crate::wire::Kind;

/// Time limit of the message. The reply has no content.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

impl Lineage {
    /// Tells a node that its data was rolled back, so that it ends. The leader repeats this as long
    /// as the node takes part.
    pub(crate) fn report_rollback(&self, node: NodeId) {
        let Some(transport) = self.transport() else { return };
        tracing::warn!(%node, "a node has lost entries that it had acknowledged: its disk was rolled back");
        let message = vec![Kind::Outdated as u8].into();
        drop(transport.request(node, Lane::Control, message, REPORT_TIMEOUT));
    }

    /// Ends this process, because the peer `by` has proof that this data folder was rolled back.
    pub(crate) fn end_as_outdated(&self, by: NodeId) {
        self.refuse(Refused { by, why: Refusal::Older, seen_at: None });
    }
}
