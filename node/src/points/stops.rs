//! What a node does for the sessions with automatic failover before it stops.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use longshore_core::{FormatLevel, NodeId, Runtime};

use super::Points;
use super::calls::Call;
use super::failure::Failure;

/// The systemd unit allows the whole stop 60 s, and a shutdown must not seem to hang.
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for the mirrored images on this host.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

impl Points {
    /// Prepares this node's shutdown. Suspends automatic failover for the sessions that stay here,
    /// and tells the other nodes with leases not to count on it for the majority that a failover
    /// needs. Call it while the node still takes part in all groups.
    pub(crate) async fn prepare_stop(self: &Arc<Self>) {
        let me = self.core.me;
        let mut lease_holders = self.leases.other_holders();
        // Older nodes do not know this call.
        if !self.router.knows(FormatLevel::V0_27) {
            lease_holders.clear();
        }
        let telling =
            join_all(lease_holders.into_iter().map(|node| self.ask::<()>(node, Call::Stopping(me))));
        let suspending = async {
            Box::pin(self.leave_before_a_shutdown()).await;
            let suspended = Runtime::timeout(SUSPEND_TIMEOUT, self.leases.suspend_for_a_stop()).await;
            if matches!(suspended, Ok(Ok(()))) {
                let _ = Runtime::timeout(RELEASE_TIMEOUT, Box::pin(self.release_homes())).await;
            }
            suspended
        };

        let (suspended, _) = join(suspending, telling).await;
        if !matches!(suspended, Ok(Ok(()))) {
            tracing::warn!(
                "cannot suspend automatic failover, since no majority answers; if the other hosts return before \
                 this one, its projects fail over after their wait; `longshore project set NAME --failover manual` \
                 on one of those prevents that"
            );
        }
    }

    /// Disarms this node's sessions that would have no majority for a failover without `node`.
    pub(super) async fn expect_stop_of(self: &Arc<Self>, node: NodeId) -> Result<(), Failure> {
        self.leases.expect_stop_of(node).await?;
        self.expected.look();
        let _ = Runtime::timeout(RELEASE_TIMEOUT, Box::pin(self.release_homes())).await;
        Ok(())
    }
}
