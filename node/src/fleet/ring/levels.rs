//! Raises the format level of the groups that this node leads to the level of the control group.
//!
//! Each group changes its encoding at one entry of its own log, so its replicas stay equal.
//! Must never: raise a group before the control group says that every member knows the level.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_raft::consensus::formats::Formats;
use tokio_util::sync::CancellationToken;

use super::Replicas;

/// Interval of the checks. Commands that need a higher level do not wait for them.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until stopped.
pub(crate) async fn raise_levels(replicas: Arc<Replicas>, formats: Arc<Formats>, stop: CancellationToken) {
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = Runtime::sleep(CHECK_INTERVAL) => {}
        }
        let level = formats.agreed();
        for (group, replica) in replicas.led() {
            if replica.level() < level
                && let Err(error) = replica.raise(level).await
            {
                tracing::debug!(%group, %error, "cannot raise the format level of a group; retrying later");
            }
        }
    }
}
