//! Reports this node's load to all others, at a limited rate. The reports bypass the log. In a
//! large fleet, they pass from neighbour to neighbour.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, NodeId, Runtime};
use longshore_raft::transport::{Lane, TransportRef};
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::host::load::messages::{Message, Stamp, WANTS_IMAGES, WantedImages};
use crate::host::load::pace::{self, MOST, Report};
use crate::wire;

/// Time limit of a report. Nobody waits for the reply, and the next report comes anyway.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval at which reports of others are passed on. After ten steps they are still young enough
/// to count.
const RELAY_INTERVAL: Duration = Duration::from_secs(1);

/// The nodes that were alive at the last report, each with its incarnation at that time. A node
/// that has restarted since has lost the report.
#[derive(Debug, Default)]
struct InformedNodes(BTreeMap<NodeId, Option<u64>>);

impl InformedNodes {
    /// Whether one of `others` has not got the last report.
    fn lacks(&self, others: &BTreeMap<NodeId, Option<u64>>) -> bool {
        others.iter().any(|(node, start)| self.0.get(node) != Some(start))
    }
}

/// The loop that tells the other nodes this node's load. One per node.
pub(crate) struct LoadBroadcaster {
    core: Arc<Core>,
    transport: TransportRef,
    stop: CancellationToken,
    last_report: Option<(Report, Instant)>,
    informed: InformedNodes,
    /// What each neighbour was told of all reports, with the neighbour's incarnation at that time.
    told: BTreeMap<NodeId, (Option<u64>, u64)>,
    number: u64,
}

impl LoadBroadcaster {
    pub(crate) fn new(core: Arc<Core>, transport: TransportRef, stop: CancellationToken) -> Self {
        let (informed, told) = (InformedNodes::default(), BTreeMap::new());
        Self { core, transport, stop, last_report: None, informed, told, number: 0 }
    }

    pub(crate) async fn run(mut self) {
        let mut wait = MOST;
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = self.core.loads.stirred() => {}
                () = Runtime::sleep(wait) => {}
            }
            wait = match self.core.monitor.listeners() {
                None => self.report_if_due(),
                Some(neighbours) => self.relay(&neighbours),
            };
        }
    }

    /// Sends a report if one is due. Returns how long to wait if the load does not change before.
    fn report_if_due(&mut self) -> Duration {
        let Some(report) = self.core.loads.own_report() else { return MOST };
        let others = self.others();
        let wait = self.time_until_due(&report, self.informed.lacks(&others));
        if !wait.is_zero() {
            return wait;
        }
        others.keys().for_each(|node| self.send_report(*node, &report));
        self.number += 1;
        (self.last_report, self.informed) = (Some((report, Instant::now())), InformedNodes(others));
        MOST
    }

    /// Tells the neighbours what is new, this node's own report included. Returns how long to wait.
    fn relay(&mut self, neighbours: &[NodeId]) -> Duration {
        self.forget_departed();
        let report = self.core.loads.own_report();
        if let Some(report) = report.filter(|report| self.time_until_due(report, false).is_zero()) {
            self.core.loads.publish(self.stamp(), &report, self.core.monitor.ahead_ms());
            self.number += 1;
            self.last_report = Some((report, Instant::now()));
        }
        self.told.retain(|node, _| neighbours.contains(node));
        for &node in neighbours {
            let start = self.core.loads.start_of(node);
            let (_, version) =
                self.told.get(&node).copied().filter(|(was, _)| *was == start).unwrap_or_default();
            let (reports, next) = self.core.loads.news_for(node, version);
            self.told.insert(node, (start, next));
            if !reports.is_empty() {
                self.send_relayed(node, Message::Relayed(reports));
            }
        }
        RELAY_INTERVAL
    }

    fn send_relayed(&self, node: NodeId, reports: Message) {
        let sent = self.transport.request(node, Lane::Control, wire::encode(&reports), SEND_TIMEOUT);
        let (core, transport) = (Arc::clone(&self.core), Arc::clone(&self.transport));
        Runtime::run_task("load reports", async move {
            // Lost reports are followed by others.
            let Ok(reply) = sent.await else { return };
            let Ok(WantedImages(nodes)) = wire::decode_reply(&reply) else { return };
            for images in core.loads.images_of(&nodes) {
                drop(transport.request(node, Lane::Control, wire::encode(&images), SEND_TIMEOUT).await);
            }
        });
    }

    fn time_until_due(&self, report: &Report, has_new_node: bool) -> Duration {
        let last = self.last_report.as_ref().map(|(last, at)| (last, at.elapsed()));
        pace::wait(last, report, has_new_node)
    }

    fn stamp(&self) -> Stamp {
        Stamp { incarnation: self.core.incarnation, number: self.number }
    }

    /// Forgets the reports of nodes that have left the fleet. Returns its members.
    fn forget_departed(&self) -> BTreeSet<NodeId> {
        let members: BTreeSet<NodeId> =
            self.core.group.with_state(|state| state.membership.members().map(|node| node.id).collect());
        self.core.loads.retain(|node| members.contains(&node));
        members
    }

    /// Members that have not failed, each with the incarnation of its last report.
    fn others(&self) -> BTreeMap<NodeId, Option<u64>> {
        let core = &self.core;
        let others =
            self.forget_departed().into_iter().filter(|node| *node != core.me && core.is_alive(*node));
        others.map(|node| (node, core.loads.start_of(node))).collect()
    }

    fn send_report(&self, node: NodeId, report: &Report) {
        let stamp = self.stamp();
        let message = Message::Load { stamp, load: report.load, images: report.images };
        let sent = self.transport.request(node, Lane::Control, wire::encode(&message), SEND_TIMEOUT);
        let (core, transport) = (Arc::clone(&self.core), Arc::clone(&self.transport));
        Runtime::run_task("load report", async move {
            let sending = async {
                if sent.await?[..] == [WANTS_IMAGES] {
                    let names = core.loads.own_images().to_vec();
                    let images = wire::encode(&Message::Images { stamp, names });
                    transport.request(node, Lane::Control, images, SEND_TIMEOUT).await?;
                }
                Ok::<(), longshore_raft::transport::TransportError>(())
            };
            if let Err(error) = sending.await {
                tracing::trace!(%node, %error, "cannot report the load to a node; the next report follows");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarted_nodes_need_a_new_report() {
        let others =
            |of: &[(u64, Option<u64>)]| of.iter().map(|(node, start)| (NodeId(*node), *start)).collect();
        let informed = InformedNodes(others(&[(2, Some(1)), (3, None)]));
        for (now, lacks) in [
            (&[(2, Some(1)), (3, None)][..], false),
            (&[(2, Some(1))], false),
            (&[(2, Some(2)), (3, None)], true),
            (&[(2, Some(1)), (3, Some(7))], true),
            (&[(2, Some(1)), (4, None)], true),
        ] {
            assert_eq!(informed.lacks(&others(now)), lacks, "{now:?}");
        }
    }
}
