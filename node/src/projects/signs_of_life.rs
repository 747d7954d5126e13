//! Tells the death of a node's process from that of its host, whose proxy and containers go on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, NodeId, Runtime};

use super::{Outages, Projects};
use crate::containers::operations::NodeOutage;

/// How long projects stay on a host of which only the proxy answers. Nothing restarts their
/// containers meanwhile.
const PROCESS_AWAY_MAX: Duration = Duration::from_secs(45);
const ASK_INTERVAL: Duration = Duration::from_millis(400);
/// So one lost answer moves nothing.
const ANSWER_HOLDS: Duration = Duration::from_millis(1_500);

/// The silent nodes whose proxies are being asked, each with its last answer.
pub(super) type SignsOfLife = BTreeMap<NodeId, Option<Instant>>;

impl Projects {
    /// The nodes that cannot do their work. One whose proxy answers is silent, and not gone.
    pub(super) fn find_outages(&self) -> Outages {
        let (mut outages, signs) = (self.outages.lock().find(), self.signs.lock().clone());
        for (node, _) in signs.iter().filter(|(_, at)| at.is_some_and(|at| at.elapsed() < ANSWER_HOLDS)) {
            outages.entry(*node).and_modify(|outage| *outage = NodeOutage::Silent.min(*outage));
        }
        outages
    }

    fn is_worth_asking(&self, node: NodeId) -> bool {
        let core = &self.parts.core;
        let is_member = core
            .group
            .with_state(|state| state.membership.get(node).is_some_and(|it| it.standing.is_member()));
        let is_silent = core.peer_state(node) != longshore_core::detector::PeerState::Alive;
        is_member
            && is_silent
            && self.outages.lock().away_for(node).is_some_and(|time| time < PROCESS_AWAY_MAX)
    }

    /// Begins to ask the proxies of these members. Returns at once.
    pub(super) fn ask_proxies(self: &Arc<Self>, silent: &[NodeId]) {
        for node in silent.iter().copied().filter(|node| self.is_worth_asking(*node)) {
            if self.signs.lock().contains_key(&node) {
                continue;
            }
            self.signs.lock().insert(node, None);
            let this = Arc::clone(self);
            Runtime::run_task("ask the proxy of a silent node", async move {
                while this.is_worth_asking(node) {
                    if this.parts.hosting.proxy_answers(node).await {
                        this.signs.lock().insert(node, Some(Instant::now()));
                    }
                    Runtime::sleep(ASK_INTERVAL).await;
                }
                this.signs.lock().remove(&node);
            });
        }
    }
}
