//! Removes expired keys in the groups that this node leads.
//!
//! Reads hide an expired key at once, so its removal can wait. A group is swept some seconds after
//! a key has expired, and then loses all expired keys at once. So a group at rest does not wake for
//! each key.
//! Must never: remove a key except through the group's log.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::machine::LogTime;
use longshore_core::{GroupId, Runtime};
use longshore_model::keys::limits::SWEEP_KEYS_MAX;
use longshore_model::partition::{Command, Reply};
use tokio_util::sync::CancellationToken;

use super::{PartitionReplica, Replicas};

/// Interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long an expired key may take up memory before the group wakes to remove it.
const SWEEP_DELAY_MS: u64 = 10_000;

/// The loop that removes expired keys. One per node.
pub(crate) struct Sweeper {
    replicas: Arc<Replicas>,
}

impl Sweeper {
    pub(crate) fn new(replicas: Arc<Replicas>) -> Self {
        Self { replicas }
    }

    pub(crate) async fn run(self, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(CHECK_INTERVAL) => {}
            }
            for (group, replica) in self.replicas.led() {
                if is_due(&replica) {
                    sweep(group, &replica).await;
                }
            }
        }
    }
}

fn is_due(replica: &PartitionReplica) -> bool {
    let expired = replica.with_state(|machine| machine.next_expiry());
    expired.is_some_and(|at| at.0.saturating_add(SWEEP_DELAY_MS) <= replica.log_time().0)
}

/// Sweeps until no expired key is left.
pub(crate) async fn sweep(group: GroupId, replica: &PartitionReplica) {
    loop {
        let now: LogTime = replica.log_time();
        match replica.propose(Command::Sweep { keys_max: SWEEP_KEYS_MAX }).await {
            Ok(Reply::Swept { next, .. }) if next.is_some_and(|next| next <= now) => {}
            Ok(_) => return,
            Err(error) => {
                tracing::debug!(%group, %error, "cannot remove expired keys; retrying later");
                return;
            }
        }
    }
}
