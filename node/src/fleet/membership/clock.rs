//! Warns when this host's clock is earlier than the start of the fleet's certificates. Then this
//! node can verify no peer.

use std::time::Duration;

use longshore_core::Runtime;
use longshore_raft::transport::validity::ValidFrom;
use tokio_util::sync::CancellationToken;

/// Interval of the checks. Somebody may set the clock back while the node runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Logs one warning each time the clock falls behind.
pub(crate) async fn watch_clock(valid_from: ValidFrom, stop: CancellationToken) {
    let mut was_behind = false;
    loop {
        let error = valid_from.clock_error();
        if let Some(error) = error.as_ref().filter(|_| !was_behind) {
            tracing::warn!("{error}; until then this node cannot reach the others");
        }
        was_behind = error.is_some();
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = Runtime::sleep(CHECK_INTERVAL) => {}
        }
    }
}
