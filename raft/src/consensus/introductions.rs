//! Paces the first messages of a new leader to the learners of a large group.
//!
//! The leader has a connection to few of them. Hundreds of handshakes at once would delay its first
//! commits, and its heartbeats for so long that it could be suspected. So the learners take turns.
//! A learner that sends a request skips the queue: it is connected, and a client waits for it.
//!
//! Must never: delay a message to a voter.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::ids::NodeId;
use longshore_core::{Instant, Runtime};
use parking_lot::Mutex;

use super::changes::ChangeNotifier;

/// Time for the requests that have waited for the election, before the first turn.
const GRACE: Duration = Duration::from_millis(150);
/// Time between two turns. A handshake takes about a third of it, and 1,000 turns take 5 s.
const STEP: Duration = Duration::from_millis(5);

/// Spreads a new leader's first messages to many learners over time. One per replica.
#[derive(Debug, Default)]
pub(crate) struct Introductions {
    turns: Mutex<Turns>,
    /// Bumped when a turn is brought forward.
    changes: ChangeNotifier,
}

#[derive(Debug, Default)]
struct Turns {
    term: u64,
    by_node: BTreeMap<NodeId, Instant>,
    last: Option<Instant>,
}

impl Turns {
    fn of_term(&mut self, term: u64) -> &mut Self {
        if term != self.term {
            *self = Self { term, ..Self::default() };
        }
        self
    }
}

impl Introductions {
    /// Whether the leader of `term` must still wait before it sends to `node`. The first call in a
    /// term gives the node its turn: at once, unless it `is_paced`.
    pub(crate) fn must_wait(&self, term: u64, node: NodeId, is_paced: impl FnOnce() -> bool) -> bool {
        let (mut turns, now) = (self.turns.lock(), Instant::now());
        let Turns { by_node, last, .. } = turns.of_term(term);
        let next = || match is_paced() {
            true => *last.insert(last.map_or(now + GRACE, |last| now.max(last + STEP))),
            false => now,
        };
        now < *by_node.entry(node).or_insert_with(next)
    }

    /// `node` has sent a request to the leader of `term`.
    pub(crate) fn has_asked(&self, term: u64, node: NodeId) {
        let now = Instant::now();
        let before = self.turns.lock().of_term(term).by_node.insert(node, now);
        if before.is_some_and(|turn| now < turn) {
            self.changes.bump();
        }
    }

    /// Resolves when it is the turn of `node`.
    pub(crate) async fn until_turn(&self, node: NodeId) {
        loop {
            let seen = self.changes.version();
            let turn = self.turns.lock().by_node.get(&node).copied();
            let Some(turn) = turn.filter(|turn| Instant::now() < *turn) else { return };
            let _ = Runtime::timeout_at(turn, self.changes.after(seen)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn learners_take_turns_unless_they_ask() {
        let (introductions, begun) = (Introductions::default(), Instant::now());
        assert!(!introductions.must_wait(2, NodeId(1), || false), "a voter");
        assert!((2..=1_000).all(|node| introductions.must_wait(2, NodeId(node), || true)));
        let ask = async { introductions.has_asked(2, NodeId(900)) };
        futures_util::future::join(introductions.until_turn(NodeId(900)), ask).await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
        introductions.until_turn(NodeId(102)).await;
        assert_eq!(begun.elapsed(), GRACE + 100 * STEP);
        assert!(!introductions.must_wait(2, NodeId(102), || true));
        assert!(introductions.must_wait(2, NodeId(103), || true));
        assert!(introductions.must_wait(3, NodeId(2), || true), "each term begins anew");
    }
}
