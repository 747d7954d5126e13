//! Tells systemd how the node is (sd_notify(3)). Without systemd, nothing happens.

use std::convert::Infallible;

use longshore_core::Runtime;
use sd_notify::{NotifyState, watchdog_enabled};

/// The node takes commands. It need not have reached a quorum: systemd would stop a node that waits
/// for the others, and with it a recovery.
pub(super) fn ready() {
    send(NotifyState::Ready);
}

/// Reports in time that the node's runtime still runs tasks. If a task blocks it, systemd restarts
/// the node after `WatchdogSec`.
pub(super) async fn feed_watchdog() -> Infallible {
    let Some(period) = watchdog_enabled() else { return std::future::pending().await };
    loop {
        send(NotifyState::Watchdog);
        Runtime::sleep(period / 3).await;
    }
}

fn send(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

/// Whether systemd runs this process as root. Then `systemd-run` can start programs outside its
/// sandbox.
pub(super) fn is_system_unit() -> bool {
    let is_main = std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid == std::process::id().to_string());
    (is_main || std::env::var_os("NOTIFY_SOCKET").is_some()) && rustix::process::geteuid().is_root()
}
