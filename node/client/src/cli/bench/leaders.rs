//! Finds the node that leads a key's group, because it need not forward the request.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::ring::{GroupCount, PartitionId, partition_of};
use longshore_core::{GroupId, Runtime};
use parking_lot::Mutex;

use longshore_api::client::Client;
use longshore_api::types::{PlacementView, RingView};

/// How often the leaders are looked up, since the API reports no changes of them. Until then, nodes
/// forward requests.
const INTERVAL: Duration = Duration::from_secs(1);

/// The leaders among the nodes of a load test, which are numbered from 0.
#[derive(Debug)]
pub(super) struct Leaders {
    groups: GroupCount,
    /// The names of the nodes, in order.
    nodes: Vec<Option<String>>,
    led: Mutex<BTreeMap<GroupId, usize>>,
}

impl Leaders {
    /// Asks each node for its name. One that does not answer leads nothing.
    pub(super) async fn new(ring: &RingView, groups: GroupCount, clients: &[Client]) -> Self {
        let names = clients.iter().map(|client| async { Some(client.status().await.ok()?.name) });
        let nodes = futures_util::future::join_all(names).await;
        let leaders = Self { groups, nodes, led: Mutex::default() };
        leaders.update(ring);
        leaders
    }

    pub(super) fn group_of(&self, key: &[u8]) -> GroupId {
        self.groups.group_of(partition_of(key))
    }

    /// The node that leads the group of `key`. `None` if it is not among the given ones.
    pub(super) fn of(&self, key: &[u8]) -> Option<usize> {
        self.led.lock().get(&self.group_of(key)).copied()
    }

    /// Sends no requests to `node` until the leaders are looked up again, because one has failed.
    pub(super) fn avoid(&self, node: usize) {
        self.led.lock().retain(|_, leader| *leader != node);
    }

    /// Keeps the leaders up to date. Never returns.
    pub(super) async fn follow(&self, clients: &[Client]) {
        for client in clients.iter().cycle() {
            Runtime::sleep(INTERVAL).await;
            if let Ok(ring) = client.ring().await {
                self.update(&ring);
            }
        }
    }

    fn update(&self, ring: &RingView) {
        let number = |name: &String| self.nodes.iter().position(|node| node.as_ref() == Some(name));
        let led = |placement: &PlacementView| {
            let first = u8::try_from(placement.partitions.first).ok()?;
            let group = self.groups.group_of(PartitionId(first));
            Some((group, placement.leader.as_ref().and_then(number)?))
        };
        *self.led.lock() = ring.groups.iter().filter_map(led).collect();
    }
}
