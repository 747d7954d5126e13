//! What the nodes of a large fleet tell each other about deaths. Pure: callers pass the time in
//! milliseconds.
//!
//! Nodes exchange heartbeats with their neighbours only (`neighbours`). If one of these falls
//! silent, they *accuse* it, and every node passes that on to its own neighbours. If the accused is
//! alive, it refutes that with a higher *life*, a number that only it raises. This is SWIM (Das et
//! al., DSN 2002), without its random probes.
//!
//! One link may break while both of its nodes live. So others believe a single accuser only after
//! [`ALONE_MS`], and several after [`TOGETHER_MS`]. By then the accused has refuted it.
//!
//! Invariants:
//! - the rumour with the higher life holds; accusers of the same life add up. So rumours may arrive
//!   late, repeatedly and in any order, and all nodes come to know the same;
//! - a node without a rumour is alive.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};

use crate::ids::NodeId;

/// How long a single accuser is not believed. A refutation takes a few round trips.
const ALONE_MS: u64 = 1000;
/// The same if there are more. After a partition, both of its sides accuse many who live.
const TOGETHER_MS: u64 = 50;
/// More accusers than this change nothing.
const ACCUSERS_MAX: usize = 2;
/// How long a refuted accuser waits, if it still hears nothing. This doubles each time: its link to
/// the accused is broken, and each accusation costs a message for every link of the fleet.
const PATIENCE_MIN_MS: u64 = 1000;
const PATIENCE_MAX_MS: u64 = 60_000;
/// Most nodes with rumours: far more than a fleet can have.
const KNOWN_MAX: usize = 8192;
/// Most rumours in one message; they take up to 25 bytes each.
pub const RUMOURS_MAX: usize = 1000;

/// What is known about a node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Rumour {
    pub node: NodeId,
    /// Raised by the node itself, to refute accusers.
    pub life: u64,
    /// Nodes that do not hear it. At most [`ACCUSERS_MAX`], in order.
    pub accusers: Vec<NodeId>,
}

#[derive(Debug, Clone)]
struct Known {
    rumour: Rumour,
    /// [`Rumours::version`] at the last change.
    changed: u64,
    /// Who told the last change. It needs not hear it.
    told_by: Option<NodeId>,
    /// When this node learned of the first accuser. Without accusers: of this life.
    accused_ms: u64,
}

/// This node's own accusations of a neighbour.
#[derive(Debug, Clone, Copy)]
struct Accusation {
    refuted: u32,
    /// Not repeated before this time.
    next_ms: u64,
}

/// The rumours that one node knows, and what its neighbours know of them.
#[derive(Debug, Clone)]
pub struct Rumours {
    me: NodeId,
    known: BTreeMap<NodeId, Known>,
    accusations: BTreeMap<NodeId, Accusation>,
    /// Increases with every change.
    version: u64,
    /// For each neighbour, the version up to which it was told everything.
    told: BTreeMap<NodeId, u64>,
}

impl Rumours {
    pub fn new(me: NodeId) -> Self {
        let (known, accusations, told) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { me, known, accusations, version: 0, told }
    }

    /// Forgets everything except the version: a neighbour may still confirm an old one.
    pub fn clear(&mut self) {
        self.known.clear();
        self.accusations.clear();
        self.told.clear();
    }

    /// Forgets nodes that have left the fleet. Keeps those whose ids are higher than all other
    /// `members`: they have joined, and this node does not know it yet.
    pub fn retain(&mut self, members: &BTreeSet<NodeId>) {
        // A new node knows its own id before those of the nodes that have joined earlier.
        let newest = members.iter().rfind(|node| **node != self.me);
        let is_kept = |node: &NodeId| members.contains(node) || Some(node) > newest;
        self.known.retain(|node, _| is_kept(node));
        self.accusations.retain(|node, _| is_kept(node));
        self.told.retain(|node, _| is_kept(node));
    }

    /// This node does not hear `node`. Call it as long as that is so.
    pub fn accuse(&mut self, now_ms: u64, node: NodeId) {
        let known = self.known.get(&node);
        let accusers = known.map_or(&[][..], |known| &known.rumour.accusers);
        if accusers.contains(&self.me) || accusers.len() >= ACCUSERS_MAX {
            return;
        }
        let accusation = self.accusations.entry(node).or_insert(Accusation { refuted: 0, next_ms: now_ms });
        if now_ms < accusation.next_ms {
            return;
        }
        accusation.next_ms = now_ms + (PATIENCE_MIN_MS << accusation.refuted.min(16)).min(PATIENCE_MAX_MS);
        accusation.refuted += 1;
        let life = known.map_or(0, |known| known.rumour.life);
        self.merge(now_ms, None, Rumour { node, life, accusers: vec![self.me] });
    }

    /// This node hears `node`.
    pub fn acquit(&mut self, node: NodeId) {
        self.accusations.remove(&node);
    }

    /// Takes in what `from` tells. Returns whether there is news to pass on.
    pub fn learn(&mut self, now_ms: u64, from: NodeId, rumours: Vec<Rumour>) -> bool {
        let before = self.version;
        for rumour in rumours.into_iter().take(RUMOURS_MAX) {
            self.repeat_if_missed(now_ms, &rumour);
            self.merge(now_ms, Some(from), rumour);
        }
        self.version > before
    }

    /// Sends a refutation again if a neighbour still spreads the accusation. Otherwise that
    /// neighbour would count the accused as dead for good.
    fn repeat_if_missed(&mut self, now_ms: u64, told: &Rumour) {
        let Some(known) = self.known.get_mut(&told.node) else { return };
        let is_refuted = told.life < known.rumour.life && !told.accusers.is_empty();
        if is_refuted && now_ms >= known.accused_ms + ALONE_MS {
            self.version += 1;
            (known.changed, known.told_by) = (self.version, None);
        }
    }

    fn merge(&mut self, now_ms: u64, told_by: Option<NodeId>, told: Rumour) {
        let Rumour { node, life, accusers } = told;
        let old = self.known.get(&node);
        if old.is_some_and(|old| old.rumour.life > life) || (old.is_none() && self.known.len() >= KNOWN_MAX) {
            return;
        }
        let old = old.filter(|old| old.rumour.life == life);
        let earlier = old.map_or(&[][..], |old| &old.rumour.accusers);
        let all: BTreeSet<NodeId> = earlier.iter().chain(&accusers).copied().collect();
        let all: Vec<NodeId> = all.into_iter().take(ACCUSERS_MAX).collect();
        if old.is_some() && all == earlier {
            return;
        }
        let accused_ms = old.filter(|_| !earlier.is_empty()).map_or(now_ms, |old| old.accused_ms);
        let is_refuted = node == self.me && !all.is_empty();
        let told_by = told_by.filter(|_| all == accusers && !is_refuted);
        let rumour = match is_refuted {
            true => Rumour { node, life: life.saturating_add(1), accusers: Vec::new() },
            false => Rumour { node, life, accusers: all },
        };
        self.version += 1;
        self.known.insert(node, Known { rumour, changed: self.version, told_by, accused_ms });
    }

    /// The nodes that count as dead for those that do not exchange heartbeats with them.
    pub fn dead(&self, now_ms: u64) -> BTreeSet<NodeId> {
        let is_dead =
            |known: &&Known| self.wait_ms(known).is_some_and(|wait_ms| now_ms >= known.accused_ms + wait_ms);
        self.known.values().filter(is_dead).map(|known| known.rumour.node).collect()
    }

    /// When [`Rumours::dead`] changes if nothing new is heard. `None`: never.
    pub fn next_deadline_ms(&self, now_ms: u64) -> Option<u64> {
        let times = self.known.values().filter_map(|known| Some(known.accused_ms + self.wait_ms(known)?));
        times.filter(|at| *at > now_ms).min()
    }

    /// How long its accusers are not believed. `None`: it has none.
    fn wait_ms(&self, known: &Known) -> Option<u64> {
        match known.rumour.accusers[..] {
            [] => None,
            [single] if single != self.me => Some(ALONE_MS),
            _ => Some(TOGETHER_MS),
        }
    }

    /// What to tell `neighbour` now, and the version to confirm with [`Rumours::has_heard`]. `None`
    /// if it knows everything.
    pub fn news_for(&self, neighbour: NodeId) -> Option<(Vec<Rumour>, u64)> {
        let told = self.told.get(&neighbour).copied().unwrap_or(0);
        let mut news: Vec<&Known> = self
            .known
            .values()
            .filter(|known| known.changed > told && known.told_by != Some(neighbour))
            .collect();
        news.sort_unstable_by_key(|known| known.changed);
        let upto = news.get(RUMOURS_MAX).map_or(self.version, |next| next.changed - 1);
        news.truncate(RUMOURS_MAX);
        let rumours: Vec<Rumour> = news.into_iter().map(|known| known.rumour.clone()).collect();
        (!rumours.is_empty()).then_some((rumours, upto))
    }

    /// `neighbour` was told everything up to `version`.
    pub fn has_heard(&mut self, neighbour: NodeId, version: u64) {
        let told = self.told.entry(neighbour).or_default();
        *told = version.max(*told);
    }

    /// `neighbour` was away, or has restarted, and has to be told everything.
    pub fn tell_again(&mut self, neighbour: NodeId) {
        self.told.remove(&neighbour);
        for known in self.known.values_mut().filter(|known| known.told_by == Some(neighbour)) {
            known.told_by = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ME: NodeId = NodeId(1);
    const X: NodeId = NodeId(9);

    fn rumour(life: u64, accusers: &[u64]) -> Rumour {
        Rumour { node: X, life, accusers: accusers.iter().copied().map(NodeId).collect() }
    }

    #[test]
    fn single_accuser_is_believed_after_a_second_and_several_at_once() {
        let mut r = Rumours::new(ME);
        assert!(r.learn(1000, NodeId(2), vec![rumour(0, &[2])]));
        assert!(!r.learn(1500, NodeId(3), vec![rumour(0, &[2])]), "it is known");
        assert_eq!((r.dead(1999), r.dead(2000)), (BTreeSet::new(), BTreeSet::from([X])));
        assert!(r.learn(1500, NodeId(3), vec![rumour(0, &[3])]));
        assert_eq!(r.dead(1500), BTreeSet::from([X]));
        assert!(!r.learn(1500, NodeId(3), vec![rumour(0, &[4])]), "two are enough");
    }

    #[test]
    fn accused_refutes_and_old_accusations_no_longer_count() {
        let mut x = Rumours::new(X);
        assert!(x.learn(0, NodeId(2), vec![rumour(4, &[2, 3])]));
        let (news, _) = x.news_for(NodeId(2)).expect("the accuser hears it, too");
        assert_eq!(news, [rumour(5, &[])]);
        let mut r = Rumours::new(ME);
        r.learn(0, NodeId(2), vec![rumour(4, &[2, 3])]);
        assert_eq!(r.dead(5000).len(), 1);
        r.learn(5000, NodeId(3), news);
        r.learn(5000, NodeId(3), vec![rumour(4, &[2, 3])]);
        assert_eq!(r.dead(50_000).len(), 0);
    }

    #[test]
    fn refuted_accuser_waits_longer_each_time() {
        let mut r = Rumours::new(ME);
        let mut accused_ms = Vec::new();
        for now in (0..200_000).step_by(100) {
            r.accuse(now, X);
            if r.known[&X].rumour.accusers == [ME] {
                accused_ms.push(now);
                let life = r.known[&X].rumour.life + 1;
                r.learn(now, NodeId(2), vec![rumour(life, &[])]);
            }
        }
        assert_eq!(accused_ms, [0, 1000, 3000, 7000, 15_000, 31_000, 63_000, 123_000, 183_000]);
        r.acquit(X);
        r.accuse(200_000, X);
        assert_eq!(r.dead(200_100).len(), 1, "its own accusation counts at once");
    }

    #[test]
    fn neighbours_are_told_once_and_never_what_they_said() {
        let (a, b) = (NodeId(2), NodeId(3));
        let mut r = Rumours::new(ME);
        r.learn(0, a, vec![rumour(0, &[2])]);
        assert_eq!(r.news_for(a), None);
        let (news, version) = r.news_for(b).unwrap();
        assert_eq!(news, [rumour(0, &[2])]);
        assert_eq!(r.news_for(b), Some((news.clone(), version)), "no answer yet");
        r.has_heard(b, version);
        assert_eq!(r.news_for(b), None);
        r.tell_again(b);
        r.tell_again(a);
        assert_eq!((r.news_for(a), r.news_for(b)), (Some((news.clone(), version)), Some((news, version))));
    }

    #[test]
    fn late_confirmation_hides_no_news() {
        let mut r = Rumours::new(ME);
        r.learn(0, NodeId(2), vec![rumour(0, &[2]), rumour(1, &[2])]);
        let (_, version) = r.news_for(NodeId(3)).unwrap();
        r.clear();
        r.has_heard(NodeId(3), version);
        r.learn(0, NodeId(2), vec![rumour(0, &[2])]);
        assert!(r.news_for(NodeId(3)).is_some());
    }

    #[test]
    fn many_rumours_take_several_messages() {
        let mut r = Rumours::new(ME);
        let about = |node: u64| Rumour { node: NodeId(node), life: 1, accusers: vec![] };
        for first in [10, 1010, 2010] {
            r.learn(0, NodeId(2), (first..first + 1000).map(about).collect());
        }
        let mut heard = BTreeSet::new();
        while let Some((news, version)) = r.news_for(NodeId(3)) {
            assert!(news.len() <= RUMOURS_MAX);
            heard.extend(news.into_iter().map(|rumour| rumour.node));
            r.has_heard(NodeId(3), version);
        }
        assert_eq!(heard.len(), 3000);
    }

    #[test]
    fn nodes_that_left_are_forgotten_and_unknown_new_ones_are_not() {
        let mut r = Rumours::new(ME);
        let about = |node: u64| Rumour { node: NodeId(node), life: 1, accusers: vec![] };
        r.learn(0, NodeId(2), vec![about(2), about(4), about(7)]);
        r.retain(&BTreeSet::from([ME, NodeId(2), NodeId(5)]));
        assert_eq!(r.known.keys().map(|node| node.0).collect::<Vec<_>>(), [2, 7]);
    }

    #[test]
    fn new_node_keeps_the_news_of_earlier_ones_that_it_does_not_know_yet() {
        let mut r = Rumours::new(NodeId(14));
        r.learn(0, NodeId(2), vec![rumour(0, &[2, 3])]);
        r.retain(&BTreeSet::from([2, 3, 14].map(NodeId)));
        assert_eq!(r.dead(5000), BTreeSet::from([X]));
    }

    #[test]
    fn neighbour_that_has_missed_a_refutation_is_told_again() {
        let (mut r, late) = (Rumours::new(ME), NodeId(3));
        r.learn(0, NodeId(2), vec![rumour(1, &[])]);
        r.has_heard(late, r.news_for(late).unwrap().1);
        assert!(!r.learn(5, late, vec![rumour(0, &[4])]), "the two messages have crossed");
        assert!(r.learn(5000, late, vec![rumour(0, &[4])]));
        assert_eq!(r.news_for(late).unwrap().0, [rumour(1, &[])]);
    }

    proptest! {
        /// In whatever order and how often two nodes hear the same rumours, they know the same.
        #[test]
        fn order_does_not_matter(
            heard in prop::collection::vec((2u64..6, 0u64..4, prop::collection::btree_set(2u64..6, 0..3)), 1..30),
            order in any::<u64>(),
        ) {
            let rumours = |seed: u64| {
                let mut all: Vec<(u64, Rumour)> = heard.iter().enumerate().map(|(index, (node, life, accusers))| {
                    let accusers = accusers.iter().copied().map(NodeId).collect();
                    let mixed = (index as u64).wrapping_mul(seed | 1).rotate_left(17).wrapping_mul(seed | 1);
                    (mixed, Rumour { node: NodeId(*node), life: *life, accusers })
                }).collect();
                all.sort_by_key(|(mixed, _)| *mixed);
                all.into_iter().map(|(_, rumour)| rumour).collect::<Vec<_>>()
            };
            let (mut a, mut b) = (Rumours::new(ME), Rumours::new(ME));
            a.learn(0, NodeId(2), rumours(0));
            b.learn(0, NodeId(2), rumours(order));
            b.learn(0, NodeId(2), rumours(order >> 7));
            let known = |r: &Rumours| r.known.values().map(|known| known.rumour.clone()).collect::<Vec<_>>();
            prop_assert_eq!(known(&a), known(&b));
        }
    }
}
