//! Runs on the leader of each group: sends the nodes their copies, until they have confirmed them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::PeerState;
use longshore_core::{FormatLevel, GroupId, NodeId, Runtime};
use longshore_model::codec;
use longshore_model::operations::SessionId;
use longshore_model::partition::{CatalogEntry, PartitionState, WorkVersion};
use parking_lot::Mutex;

use super::{CatalogNews, GroupAge};
use crate::fleet::ring::Replicas;
use crate::points::Points;

const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// In a fleet of this size, the loss of one host can empty a group, so all have every copy.
const SMALL_FLEET: usize = 2;

#[derive(Clone)]
struct HashedEntry {
    /// Of the entry without its age, which changes with every command of the group.
    hash: blake3::Hash,
    entry: Arc<CatalogEntry>,
}

/// The entries that one node should have.
type Share = BTreeMap<SessionId, HashedEntry>;
type Hashes = BTreeMap<SessionId, blake3::Hash>;

/// How far a node is with its share.
enum Delivery {
    Sending,
    Confirmed {
        hashes: Hashes,
        /// The last [`LedGroup::reading`] at which that was still its share.
        reading: u64,
    },
}

/// What the shares of a group follow from.
#[derive(Clone, Copy, PartialEq)]
struct ShareInputs {
    version: WorkVersion,
    members: usize,
}

/// One for each group that this node leads, for as long as it does.
#[derive(Default)]
struct LedGroup {
    inputs: Option<ShareInputs>,
    age: GroupAge,
    shares: BTreeMap<NodeId, Share>,
    /// Counts how often the shares were read from the group's state.
    reading: u64,
    /// The group has had an application. Otherwise no node can have a copy to remove.
    was_used: bool,
    deliveries: Arc<Mutex<BTreeMap<NodeId, Delivery>>>,
}

/// Keeps the catalogs of all nodes up to date with the groups that this node leads. One per node.
pub(crate) struct CatalogPublisher {
    points: Arc<Points>,
    replicas: Arc<Replicas>,
    led: BTreeMap<GroupId, LedGroup>,
}

impl LedGroup {
    /// Works out each node's share: the entries of the group's applications of which that node
    /// should have a copy.
    fn read(&mut self, state: &PartitionState, members: &[NodeId]) {
        self.age = state.age();
        self.shares.clear();
        // A new number tells `publish` that the shares may have changed.
        self.reading += 1;

        for name in state.applications() {
            let entry = state.catalog_entry(name);
            // In a small fleet, a group can lose its state with one host, so all nodes get every
            // entry. Otherwise only those that run the application, stand by or hold its points do.
            let nodes =
                if members.len() <= SMALL_FLEET { members.iter().copied().collect() } else { entry.nodes() };
            // The hash leaves out the entry's age, which changes with every command of the group.
            let bytes = codec::encode(&(&entry.session, &entry.project, &entry.runs)).unwrap_or_default();
            // `shortened` drops parts of an entry that is too large for one command.
            let hashed = HashedEntry { hash: blake3::hash(&bytes), entry: Arc::new(entry.shortened()) };
            for node in nodes {
                self.shares.entry(node).or_default().insert(name.clone(), hashed.clone());
            }
        }
        self.was_used |= !self.shares.is_empty() || state.projects().was_used();
    }

    /// The messages that bring a node's copies up to date with `share`, the entries that it should
    /// have. `confirmed` has the hashes of the entries that it has. `None`: those are unknown.
    fn news(&self, group: GroupId, share: &Share, confirmed: Option<&Hashes>) -> Vec<CatalogNews> {
        let mut news = Vec::new();
        for (name, HashedEntry { hash, entry }) in share {
            let is_known = confirmed.and_then(|hashes| hashes.get(name)) == Some(hash);
            if !is_known {
                news.push(CatalogNews::Entry(CatalogEntry::clone(entry)));
            }
        }

        let may_have_others =
            confirmed.is_none_or(|hashes| hashes.keys().any(|name| !share.contains_key(name)));
        if may_have_others {
            let names = BTreeSet::from_iter(share.keys().cloned());
            news.push(CatalogNews::Only { group, age: self.age, names });
        }
        news
    }
}

impl CatalogPublisher {
    pub(crate) fn new(points: Arc<Points>, replicas: Arc<Replicas>) -> Self {
        Self { points, replicas, led: BTreeMap::new() }
    }

    /// At each interval, sends all members the catalog entries that they lack, for each group that
    /// this node leads. Never returns.
    pub(crate) async fn run(mut self) {
        loop {
            Runtime::sleep(PASS_INTERVAL).await;
            let core = &self.points.core;
            let led = self.replicas.led();
            self.led.retain(|group, _| led.iter().any(|(other, _)| other == group));
            if led.is_empty() || core.formats.agreed() < FormatLevel::V0_16 {
                continue;
            }

            let members: Vec<NodeId> =
                core.group.with_state(|state| state.membership.members().map(|member| member.id).collect());
            for (group, replica) in led {
                let known = self.led.entry(group).or_default();
                let inputs = ShareInputs {
                    version: replica.with_state(PartitionState::work_version),
                    members: members.len(),
                };
                if known.inputs != Some(inputs) {
                    known.inputs = Some(inputs);
                    replica.with_state(|state| known.read(state, &members));
                }
                // If the group has never had an application, no node has a copy to get or remove.
                if known.was_used {
                    for node in &members {
                        publish(&self.points, group, known, *node);
                    }
                }
            }
        }
    }
}

/// Begins to send a node what it lacks of its share, the entries that it should have, and returns
/// at once. A node that does not answer gets everything again when it returns.
fn publish(points: &Arc<Points>, group: GroupId, led: &LedGroup, node: NodeId) {
    let mut deliveries = led.deliveries.lock();
    if matches!(deliveries.get(&node), Some(Delivery::Sending)) {
        return;
    }
    if points.core.peer_state(node) != PeerState::Alive {
        deliveries.remove(&node);
        return;
    }

    let no_share = Share::new();
    let share = led.shares.get(&node).unwrap_or(&no_share);
    if let Some(Delivery::Confirmed { hashes, reading }) = deliveries.get_mut(&node) {
        // The hashes need comparing only if the shares were worked out anew since.
        let is_up_to_date = *reading == led.reading
            || hashes.iter().eq(share.iter().map(|(name, hashed)| (name, &hashed.hash)));
        if is_up_to_date {
            *reading = led.reading;
            return;
        }
    }

    let news = match deliveries.insert(node, Delivery::Sending) {
        Some(Delivery::Confirmed { hashes, .. }) => led.news(group, share, Some(&hashes)),
        _ => led.news(group, share, None),
    };
    let hashes = share.iter().map(|(name, hashed)| (name.clone(), hashed.hash)).collect();
    let confirmed = Delivery::Confirmed { hashes, reading: led.reading };

    let points = Arc::clone(points);
    let deliveries = Arc::clone(&led.deliveries);
    Runtime::run_task("send copies of applications", async move {
        for message in news {
            if let Err(failure) = points.tell_news(node, Box::new(message)).await {
                tracing::debug!(%group, %failure, "cannot send the copy of an application; retrying");
                Runtime::sleep(PASS_INTERVAL).await;
                deliveries.lock().remove(&node);
                return;
            }
        }
        deliveries.lock().insert(node, confirmed);
    });
}
