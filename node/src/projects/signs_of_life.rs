//! Tells the death of a node's process from that of its host, whose proxy and containers go on.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{NodeId, Runtime};

use super::Projects;
use crate::fleet::presence::thresholds::PROCESS_AWAY_MAX;

const ASK_INTERVAL: Duration = Duration::from_millis(400);

impl Projects {
    /// Whether an answer of the node's proxy would still keep the fleet from giving up on its host.
    fn is_worth_asking(&self, node: NodeId) -> bool {
        self.is_member(node)
            && self.parts.presence.silent_for(node).is_some_and(|time| time < PROCESS_AWAY_MAX)
    }

    /// Starts a task for each of these silent members that keeps asking its proxy, unless one runs
    /// already. An answer shows that only the node's process is away, and its host lives.
    pub(super) fn ask_proxies(self: &Arc<Self>, silent: &[NodeId]) {
        for node in silent.iter().copied().filter(|node| self.is_worth_asking(*node)) {
            let is_new = self.asked_proxies.lock().insert(node);
            if !is_new {
                continue;
            }

            let this = Arc::clone(self);
            Runtime::run_task("ask the proxy of a silent node", async move {
                while this.is_worth_asking(node) {
                    if this.parts.hosting.proxy_answers(node).await {
                        this.parts.presence.note_proxy_answer(node);
                    }
                    Runtime::sleep(ASK_INTERVAL).await;
                }
                this.asked_proxies.lock().remove(&node);
            });
        }
    }
}
