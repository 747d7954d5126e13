//! Reports the position of this node's log to the nodes that share a group with it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{NodeId, Runtime};
use longshore_raft::transport::{Lane, TransportRef};
use tokio_util::sync::CancellationToken;

use super::peers::group_partners;
use crate::core::Core;

/// Interval of the reports. Peers detect an outdated data folder if it is older than this.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit of a report. The reply has no content.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until stopped. Sends nothing while the log does not change.
pub(crate) async fn report_positions(core: Arc<Core>, transport: TransportRef, stop: CancellationToken) {
    let mut reported = 0;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = Runtime::sleep(REPORT_INTERVAL) => {}
        }
        let Some(position_update) = core.lineage.position_update(&mut reported) else { continue };
        for peer in related_nodes(&core) {
            // A request takes its place in the lane when it is created. Nobody needs the reply.
            drop(transport.request(peer, Lane::Control, position_update.clone(), REPORT_TIMEOUT));
        }
    }
}

/// Voters of the control group, and all nodes that have a replica of one of this node's groups.
fn related_nodes(core: &Core) -> BTreeSet<NodeId> {
    let mut related_nodes = group_partners(core);
    related_nodes.extend(core.group.status().voters.iter().map(|voter| voter.node));
    related_nodes.remove(&core.me);
    related_nodes
}
