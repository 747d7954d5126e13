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

use super::CatalogNews;
use crate::fleet::ring::Replicas;
use crate::points::Points;

const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// In a fleet of this size, the loss of one host can empty a group, so all have every copy.
const SMALL_FLEET: usize = 2;

/// The entries that a node should have, each with its hash.
type Share = BTreeMap<SessionId, (blake3::Hash, Arc<CatalogEntry>)>;

/// What a node has confirmed, and the last reading at which that was its share.
/// `None`: it is being sent.
type Confirmed = Option<(BTreeMap<SessionId, blake3::Hash>, u64)>;

/// One for each group that this node leads, for as long as it does.
#[derive(Default)]
struct Led {
    /// The version of the replica's state, and the number of members, that `shares` follow from.
    read_at: Option<(WorkVersion, usize)>,
    age: (u64, longshore_core::machine::LogTime),
    shares: BTreeMap<NodeId, Share>,
    /// Counts how often they were read.
    reading: u64,
    /// Only then a node may have a copy that it needs no more.
    was_used: bool,
    confirmed: Arc<Mutex<BTreeMap<NodeId, Confirmed>>>,
}

/// See the module's docs. One per node.
pub(crate) struct CatalogPublisher {
    points: Arc<Points>,
    replicas: Arc<Replicas>,
    led: BTreeMap<GroupId, Led>,
}

impl Led {
    fn read(&mut self, state: &PartitionState, members: &[NodeId]) {
        (self.age, self.shares) = (state.age(), BTreeMap::new());
        self.reading += 1;
        for name in state.applications() {
            let entry = state.catalog_entry(name);
            let nodes =
                if members.len() <= SMALL_FLEET { members.iter().copied().collect() } else { entry.nodes() };
            let bytes = codec::encode(&(&entry.session, &entry.project, &entry.runs)).unwrap_or_default();
            let hashed = (blake3::hash(&bytes), Arc::new(entry.shortened()));
            for node in nodes {
                self.shares.entry(node).or_default().insert(name.clone(), hashed.clone());
            }
        }
        self.was_used |= !self.shares.is_empty() || state.projects().was_used();
    }
}

impl CatalogPublisher {
    pub(crate) fn new(points: Arc<Points>, replicas: Arc<Replicas>) -> Self {
        Self { points, replicas, led: BTreeMap::new() }
    }

    /// Never returns.
    pub(crate) async fn run(mut self) {
        loop {
            Runtime::sleep(PASS_INTERVAL).await;
            let (core, led) = (&self.points.core, self.replicas.led());
            self.led.retain(|group, _| led.iter().any(|(other, _)| other == group));
            if led.is_empty() || core.formats.agreed() < FormatLevel::V0_16 {
                continue;
            }
            let members: Vec<NodeId> =
                core.group.with_state(|state| state.membership.members().map(|it| it.id).collect());
            for (group, replica) in led {
                let known = self.led.entry(group).or_default();
                let basis = (replica.with_state(PartitionState::work_version), members.len());
                if known.read_at.replace(basis) != Some(basis) {
                    replica.with_state(|state| known.read(state, &members));
                }
                for node in members.iter().filter(|_| known.was_used) {
                    publish(&self.points, group, known, *node);
                }
            }
        }
    }
}

/// Returns at once. A node that does not answer gets everything again when it returns.
fn publish(points: &Arc<Points>, group: GroupId, led: &Led, node: NodeId) {
    let (mut all, none) = (led.confirmed.lock(), Share::new());
    let share = led.shares.get(&node).unwrap_or(&none);
    let hashes = || share.values().map(|(hash, _)| *hash);
    let had = match all.get_mut(&node) {
        Some(None) => return,
        _ if points.core.peer_state(node) != PeerState::Alive => return drop(all.remove(&node)),
        Some(Some((_, reading))) if *reading == led.reading => return,
        Some(Some((had, reading))) if had.values().copied().eq(hashes()) && had.keys().eq(share.keys()) => {
            *reading = led.reading;
            return;
        }
        _ => all.insert(node, None).flatten().map(|(had, _)| had),
    };
    let sent = (share.keys().cloned().zip(hashes()).collect(), led.reading);
    let is_news = |name, hash| had.as_ref().and_then(|had| had.get(name)) != Some(hash);
    let changed = share.iter().filter(|(name, (hash, _))| is_news(*name, hash));
    let mut news: Vec<_> = changed.map(|(_, (_, entry))| CatalogNews::Entry((**entry).clone())).collect();
    if had.as_ref().is_none_or(|had| had.keys().any(|name| !share.contains_key(name))) {
        news.push(CatalogNews::Only {
            group,
            age: led.age,
            names: BTreeSet::from_iter(share.keys().cloned()),
        });
    }
    let (points, confirmed) = (Arc::clone(points), Arc::clone(&led.confirmed));

    Runtime::run_task("send copies of applications", async move {
        for news in news {
            if let Err(failure) = points.tell_news(node, Box::new(news)).await {
                tracing::debug!(%group, %failure, "cannot send the copy of an application; retrying");
                Runtime::sleep(PASS_INTERVAL).await;
                return drop(confirmed.lock().remove(&node));
            }
        }
        confirmed.lock().insert(node, Some(sent));
    });
}
