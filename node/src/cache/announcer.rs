//! Tells the fleet where this node serves clients of Redis Cluster, if those of other nodes can
//! reach it there.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, Runtime};
use longshore_model::control::{CacheCommand, Command};

use super::server::CacheServer;
use super::slot_map::as_announced;

/// Interval of the checks besides those when a port opens or closes.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long after a start the earlier address stays although no port is open.
const GRACE: Duration = Duration::from_secs(10);

impl CacheServer {
    /// Never returns.
    pub(crate) async fn announce(self: Arc<Self>) {
        let core = &self.runner().core;
        core.formats.until(FormatLevel::V0_9).await;
        loop {
            let (door_changed, port) = (self.door_changed.notified(), *self.cluster_door.lock());
            let (address, known) = core.group.with_state(|state| {
                // If the nodes talk over loopback, they are on one machine.
                let is_local =
                    state.membership.get(core.me).is_some_and(|me| me.profile.address.ip().is_loopback());
                let port = port.filter(|port| port.has_tls || is_local);
                (
                    port.map(|port| as_announced(state, core.me, port)),
                    state.cache.addresses().get(&core.me).copied(),
                )
            });
            if address != known && (address.is_some() || core.started.elapsed() > GRACE) {
                let command = Command::Cache(Box::new(CacheCommand::Announce { node: core.me, address }));
                if let Err(error) = core.group.propose(command).await {
                    tracing::debug!(%error, "cannot publish the address of the cache; retrying");
                }
            }
            let _ = Runtime::timeout(INTERVAL, door_changed).await;
        }
    }
}
