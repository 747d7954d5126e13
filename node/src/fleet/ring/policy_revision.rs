//! Tells the groups that this node leads which revision the policy has. They then refuse operations
//! that an older revision has allowed, but that were on their way when the policy changed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::{FormatLevel, Runtime};
use longshore_model::partition::Command;
use tokio_util::sync::CancellationToken;

use super::Replicas;
use crate::core::Core;

/// Interval of the checks, because this node can become the leader of a group at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until stopped.
pub(crate) async fn tell_policy_revision(core: Arc<Core>, replicas: Arc<Replicas>, stop: CancellationToken) {
    let mut seen = 0;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = Runtime::timeout(CHECK_INTERVAL, core.group.changed(seen)) => {
                seen = changed.unwrap_or(seen);
            }
        }
        let revision = core.group.with_state(|state| state.policy.revision());
        if revision == 0 || core.formats.agreed() < FormatLevel::V0_5 {
            continue;
        }
        let untold = replicas.led().into_iter().filter(|(_, replica)| {
            replica.level() >= FormatLevel::V0_5
                && replica.with_state(|machine| machine.policy_revision()) < revision
        });
        let told = untold.map(|(group, replica)| async move {
            if let Err(error) = replica.propose(Command::SetPolicyRevision { revision }).await {
                tracing::debug!(%group, %error, "cannot tell a group the policy's revision; retrying");
            }
        });
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = join_all(told) => {}
        }
    }
}
