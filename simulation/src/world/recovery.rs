//! The operator of a fleet that has lost a majority forever.

use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::ClientError;
use longshore_api::types::RecoverRequest;

use super::World;
use crate::event;
use crate::plan::{HostId, node_name};
use crate::runtime;

/// Pause between two attempts.
const RETRY: Duration = Duration::from_secs(2);
/// Number of attempts after which the operator gives up. The checkers then see a fleet that does
/// not serve.
const ATTEMPTS: u32 = 60;

impl World {
    /// Runs `longshore recover apply` until there is nothing left to recover.
    pub(super) async fn recover_until_done(self: &Arc<Self>, lost: &[HostId]) {
        let lost: Vec<String> = lost.iter().map(|host| node_name(*host, self.generation(*host))).collect();
        for attempt in 0..ATTEMPTS {
            let up: Vec<HostId> =
                self.hosts.lock().values().filter(|host| host.is_up()).map(|host| host.id).collect();
            if !up.is_empty() {
                let host = up[attempt as usize % up.len()];
                let done = self.recover(host, &lost).await;
                event!("recover through host {host}: {done:?}");
                self.recorder.count("operator", if done.is_ok() { "recovered" } else { "recovery refused" });
                if done == Ok(true) {
                    return;
                }
            }
            runtime::sleep_global(RETRY).await;
        }
    }

    /// Makes one attempt. Returns `true` if there is nothing left to recover.
    async fn recover(&self, host: HostId, lost: &[String]) -> Result<bool, String> {
        let Some(client) = self.client(host) else { return Err("it does not run".into()) };
        let plan = match client.plan_recovery().await {
            Ok(plan) => plan,
            Err(ClientError::Api { error, .. }) if error.message.contains("nothing to recover") => {
                return Ok(true);
            }
            Err(error) => return Err(error.to_string()),
        };
        // Do not give up a survivor that is only restarting.
        if let Some(other) = plan.missing.iter().find(|node| !lost.contains(&node.name)) {
            return Err(format!("{} does not answer, and will be back", other.name));
        }
        let request = RecoverRequest { lost: plan.missing.into_iter().map(|node| node.id).collect() };
        client.recover(&request).await.map(|_| false).map_err(|error| error.to_string())
    }
}
