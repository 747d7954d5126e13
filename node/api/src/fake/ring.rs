//! The fake fleet's ring: three nodes, 32 groups, and one running change.

use async_trait::async_trait;
use tokio::sync::mpsc;

use super::{FakeFleet, stream_of};
use crate::service::{ApiStream, RingService};
use crate::types::*;

pub(super) type RingWatcher = mpsc::UnboundedSender<Result<RingProgressView, ApiError>>;

pub(super) const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

/// Group `number` of 32. The nodes lead the groups in turn. g2 is moving; g3 has no quorum; the
/// replica of g4 cannot be opened.
pub(super) fn placement(number: u32) -> PlacementView {
    let leader = NAMES[(number as usize - 1) % 3].to_owned();
    let members: Vec<String> = NAMES.iter().map(|name| (*name).to_owned()).collect();
    let change = (number == 2).then(|| ChangeView {
        id: 41,
        from: vec!["gamma".into()],
        to: vec!["delta".into()],
        stage: ChangeStage::CatchingUp,
        waits_for: "delta to catch up, 120 entries behind".into(),
    });
    let stuck_without = if number == 3 { vec!["beta".into(), "gamma".into()] } else { vec![] };
    PlacementView {
        group: format!("g{number}"),
        partitions: PartitionsView { first: (number - 1) * 8, last: number * 8 - 1 },
        epoch: u64::from(number),
        target: members.clone(),
        members,
        leader: stuck_without.is_empty().then_some(leader),
        load: 0,
        change,
        stuck_without,
        failure: (number == 4).then(|| "it is damaged: block 3".to_owned()),
    }
}

pub fn ring(paused: bool) -> RingView {
    let node = |index: u32| RingNodeView {
        id: format!("n{}", index + 1),
        name: NAMES[index as usize].into(),
        state: if index == 2 { NodeState::Suspect } else { NodeState::Alive },
        weight: 1024,
        zone: (index == 1).then(|| "east".to_owned()),
        quota: Some(QuotaView { floor: 32, ceil: 32 }),
        replicas: 32,
        target: 32,
        leaders: 11 - u32::from(index == 2),
        arriving: 0,
        leaving: u32::from(index == 2),
        tombstones: 0,
    };
    let even = SpreadView { min: 32, max: 32, mean: 32.0, max_over_mean: 1.0 };
    RingView {
        group_count: 32,
        partition_count: 256,
        replication: 3,
        replicas: 3,
        epoch: 65,
        target_epoch: 2,
        paused,
        settled: false,
        balance: BalanceView {
            replicas: even,
            leaders: SpreadView { min: 10, max: 11, mean: 32.0 / 3.0, max_over_mean: 11.0 / (32.0 / 3.0) },
            nodes_outside_quota: 0,
            groups_by_zones: [(2, 32)].into(),
            pairs_in_one_zone: 32,
        },
        movement: MovementView {
            planned_copies: 64,
            planned_replicas: 96,
            copies_left: 1,
            groups_in_place: 31,
            changes_under_way: 1,
        },
        nodes: (0..3).map(node).collect(),
        groups: (1..=32).map(placement).collect(),
        stale: false,
    }
}

pub fn progress(copies_done: u32, copies_left: u32) -> RingProgressView {
    let change = placement(2).change.expect("g2 is moving");
    let settled = copies_left == 0;
    RingProgressView {
        epoch: 65 + u64::from(copies_done),
        target_epoch: 2,
        paused: false,
        settled,
        changes: if settled { vec![] } else { vec![RingChangeView { group: "g2".into(), change }] },
        copies_done,
        copies_left,
        copies_per_s: f64::from(copies_done) / 2.0,
        elapsed_ms: 2_000,
    }
}

impl FakeFleet {
    /// Sends a view to all watchers of the ring. If the ring has settled, ends the watches that do
    /// not continue forever.
    pub fn publish_ring(&self, view: &RingProgressView) {
        let mut state = self.state.lock();
        state.ring_watchers.retain(|(watcher, forever)| {
            watcher.send(Ok(view.clone())).is_ok() && (*forever || !view.settled)
        });
    }

    /// Ends all watches of the ring without an error, as a stopping node does.
    pub fn end_ring_watches(&self) {
        self.state.lock().ring_watchers.clear();
    }

    /// Number of open watches of the ring.
    pub fn ring_watchers(&self) -> usize {
        let mut state = self.state.lock();
        state.ring_watchers.retain(|(watcher, _)| !watcher.is_closed());
        state.ring_watchers.len()
    }
}

#[async_trait]
impl RingService for FakeFleet {
    async fn ring(&self) -> Result<RingView, ApiError> {
        self.enter("ring", "").await?;
        Ok(ring(self.state.lock().ring_paused))
    }

    async fn watch_ring(&self, query: RingWatchQuery) -> Result<ApiStream<RingProgressView>, ApiError> {
        self.enter("watch_ring", &query.forever.to_string()).await?;
        let (sender, receiver) = mpsc::unbounded_channel();
        let _ = sender.send(Ok(progress(0, 2)));
        self.state.lock().ring_watchers.push((sender, query.forever));
        Ok(stream_of(receiver))
    }
}
