//! Remembers what this node has placed in the last few seconds, while no log and no load report
//! shows it.
//!
//! Without it, further decisions at the same moment would see the chosen nodes as idle, and give
//! them all the other work as well. So a decision holds the lock, reads the recent placements, and
//! adds its own.
//!
//! An entry is removed when a log on this node has the operation, when the node has reported its
//! load since, when the submission failed, and after a few seconds in any case. The entries only
//! influence preferences.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, NodeId};
use longshore_model::operations::{OperationId, Part};
use parking_lot::{Mutex, MutexGuard};

/// Longest life of an entry. Work is offered at once, and nodes report it within two seconds.
const KEPT: Duration = Duration::from_secs(5);
/// A load report this long after the work was logged already includes the work.
const LOAD_REPORT_DELAY: Duration = Duration::from_secs(1);
/// Most entries. The oldest are dropped.
const ENTRIES_MAX: usize = 1_024;

#[derive(Debug)]
struct Entry {
    number: u64,
    placed: Instant,
    /// The operation in the log, and when it was logged.
    logged: Option<(OperationId, Instant)>,
    parts: BTreeMap<NodeId, u32>,
}

#[derive(Debug)]
struct State {
    entries: VecDeque<Entry>,
    last: u64,
}

/// The work that this node has just placed, and that no load report shows yet. One per node.
#[derive(Debug)]
pub(crate) struct RecentPlacements(Mutex<State>);

/// A decision in progress. Other decisions wait until it is dropped.
pub(crate) struct PlacementGuard<'a> {
    recent: &'a Arc<RecentPlacements>,
    state: MutexGuard<'a, State>,
}

/// A placement whose operation is not logged yet. It is forgotten if this is dropped before
/// `logged`.
#[derive(Debug)]
pub(crate) struct PendingPlacement {
    recent: Arc<RecentPlacements>,
    number: u64,
    is_logged: bool,
}

impl RecentPlacements {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(State { entries: VecDeque::new(), last: 0 })))
    }

    /// Begins a decision. `is_seen`: whether a log on this node has an operation. `reported_ago`:
    /// how long ago a node has last reported its load.
    pub(crate) fn decide(
        self: &Arc<Self>,
        is_seen: impl Fn(OperationId) -> bool,
        reported_ago: impl Fn(NodeId) -> Option<Duration>,
    ) -> PlacementGuard<'_> {
        let mut state = self.0.lock();
        let now = Instant::now();
        state.entries.retain_mut(|entry| {
            if let Some((operation, since)) = entry.logged {
                if is_seen(operation) {
                    return false;
                }
                let logged_ago = now - since;
                entry.parts.retain(|node, _| {
                    reported_ago(*node).is_none_or(|ago| ago + LOAD_REPORT_DELAY > logged_ago)
                });
            }
            now - entry.placed < KEPT && !entry.parts.is_empty()
        });
        PlacementGuard { recent: self, state }
    }
}

impl PlacementGuard<'_> {
    /// How many recent parts each node has that nothing else shows.
    pub(crate) fn placed(&self) -> BTreeMap<NodeId, u32> {
        let mut placed: BTreeMap<NodeId, u32> = BTreeMap::new();
        for (node, parts) in self.state.entries.iter().flat_map(|entry| &entry.parts) {
            let of = placed.entry(*node).or_default();
            *of = of.saturating_add(*parts);
        }
        placed
    }

    /// Number of this decision, unique on this node.
    pub(crate) fn number(&self) -> u64 {
        self.state.last + 1
    }

    /// Adds the placement of these parts.
    pub(crate) fn note(mut self, parts: &[Part]) -> PendingPlacement {
        let number = self.number();
        let mut of: BTreeMap<NodeId, u32> = BTreeMap::new();
        parts.iter().for_each(|part| *of.entry(part.node).or_default() += 1);
        let state = &mut *self.state;
        if state.entries.len() >= ENTRIES_MAX {
            state.entries.pop_front();
        }
        state.entries.push_back(Entry { number, placed: Instant::now(), logged: None, parts: of });
        state.last = number;
        PendingPlacement { recent: Arc::clone(self.recent), number, is_logged: false }
    }
}

impl PendingPlacement {
    /// Records that the operation is in a log.
    pub(crate) fn logged(mut self, operation: OperationId) {
        self.is_logged = true;
        let mut state = self.recent.0.lock();
        if let Some(entry) = state.entries.iter_mut().find(|entry| entry.number == self.number) {
            entry.logged = Some((operation, Instant::now()));
        }
    }
}

impl Drop for PendingPlacement {
    fn drop(&mut self) {
        if !self.is_logged {
            self.recent.0.lock().entries.retain(|entry| entry.number != self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use longshore_model::partition::PartitionId;
    use tokio::time::advance;

    use super::*;

    fn parts(nodes: &[u64]) -> Vec<Part> {
        let part = |node: &u64| Part { node: NodeId(*node), work: 0, why: None };
        nodes.iter().map(part).collect()
    }

    fn id(index: u64) -> OperationId {
        OperationId { index, position: 0, partition: PartitionId(1) }
    }

    fn placed(recent: &Arc<RecentPlacements>) -> Vec<(u64, u32)> {
        let placed = recent.decide(|_| false, |_| None).placed();
        placed.into_iter().map(|(node, parts)| (node.0, parts)).collect()
    }

    fn note(recent: &Arc<RecentPlacements>, nodes: &[u64]) -> PendingPlacement {
        recent.decide(|_| false, |_| None).note(&parts(nodes))
    }

    #[tokio::test(start_paused = true)]
    async fn placement_counts_until_it_is_visible_elsewhere() {
        let recent = RecentPlacements::new();
        let first = note(&recent, &[1, 1, 2]);
        let second = note(&recent, &[2]);
        assert_eq!(placed(&recent), [(1, 2), (2, 2)]);
        drop(second);
        assert_eq!(placed(&recent), [(1, 2), (2, 1)], "it was never logged");
        first.logged(id(1));
        assert_eq!(placed(&recent), [(1, 2), (2, 1)]);
        // Node 2 reports its load, and no log here has the operation. An earlier report does not
        // count.
        advance(Duration::from_millis(1_500)).await;
        let reported_ago = |ago: u64| move |node| (node == NodeId(2)).then_some(Duration::from_millis(ago));
        assert_eq!(recent.decide(|_| false, reported_ago(600)).placed().len(), 2);
        assert_eq!(recent.decide(|_| false, reported_ago(500)).placed(), [(NodeId(1), 2)].into());
        // A log on this node shows all parts.
        assert_eq!(recent.decide(|operation| operation == id(2), |_| None).placed().len(), 1);
        assert_eq!(recent.decide(|operation| operation == id(1), |_| None).placed().len(), 0);
        assert!(placed(&recent).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn placements_expire_and_are_limited() {
        let recent = RecentPlacements::new();
        let ticket = note(&recent, &[1]);
        advance(KEPT - Duration::from_millis(1)).await;
        assert_eq!(placed(&recent), [(1, 1)]);
        advance(Duration::from_millis(1)).await;
        assert!(placed(&recent).is_empty());
        ticket.logged(id(1));
        let mut numbers = Vec::new();
        let tickets: Vec<PendingPlacement> = (0..2 * ENTRIES_MAX)
            .map(|_| {
                let deciding = recent.decide(|_| false, |_| None);
                numbers.push(deciding.number());
                deciding.note(&parts(&[3]))
            })
            .collect();
        assert!(numbers.is_sorted_by(|one, next| one < next));
        assert_eq!(placed(&recent), [(3, ENTRIES_MAX as u32)]);
        drop(tickets);
        assert!(placed(&recent).is_empty());
    }
}
