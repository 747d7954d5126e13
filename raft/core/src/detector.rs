//! The failure detector: decides whether each peer is alive. Pure: callers pass the time in
//! milliseconds.
//!
//! Heartbeats decide about the peers that this node watches. Of the others it knows what others
//! report ([`Detector::set_reported_dead`]): they are suspected at once, and fail as late as if
//! this node had watched them.
//!
//! A peer is suspected after [`DetectorConfig::suspect_ms`] without a heartbeat, or when it reports
//! that it has not heard this node for that long. The second rule catches links that work in one
//! direction only. A peer has failed after [`DetectorConfig::failed_ms`] without a heartbeat.
//!
//! While many heartbeats come late, peers get more time (`overload.rs`).
//!
//! Invariants:
//! - a peer's state changes only in [`Detector::heard`] and [`Detector::tick`], and each change is
//!   returned once;
//! - if the clock goes back, it counts as standing still;
//! - a pause of this process (such as SIGSTOP) does not count against peers. That covers their
//!   silence during the pause, and heartbeats sent during it that say "I do not hear you".

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::ids::NodeId;
use crate::overload::Overload;

/// Number of clock samples for the median: 1.5 s at ten heartbeats a second.
const SKEW_SAMPLES: usize = 15;

/// Thresholds of the detector, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DetectorConfig {
    pub suspect_ms: u64,
    pub failed_ms: u64,
    /// A node has a slow disk if its oldest unsynced write is older than this.
    pub slow_disk_ms: u64,
    /// If the clock jumps by more than this between two calls, this process was paused and could
    /// not hear anybody.
    pub own_pause_ms: u64,
}

impl Default for DetectorConfig {
    fn default() -> Self {
        Self { suspect_ms: 400, failed_ms: 10_000, slow_disk_ms: 1000, own_pause_ms: 250 }
    }
}

/// The detector's opinion of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerState {
    Alive,
    Suspect,
    Failed,
}

/// How often this node exchanges heartbeats with a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Watch {
    /// Never: others report its death.
    Never,
    /// Half as often as with others. The peer is suspected [`RARE_MS`] later.
    Rare,
    Usual,
}

/// How much longer a peer under [`Watch::Rare`] may be silent: the usual interval of heartbeats.
pub const RARE_MS: u64 = 100;

/// What a heartbeat, or the reply to one, reports about its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HeartbeatInfo {
    /// A random id for each start of its process.
    pub incarnation: u64,
    /// Age of its oldest write that is not durable yet.
    pub unsynced_ms: u64,
    /// How long the sender had not heard this node when it sent the heartbeat.
    pub deaf_ms: u64,
    /// How far its wall clock is ahead of this node's. `None` if it was not measured.
    pub skew_ms: Option<i64>,
}

/// A change of a peer's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transition {
    pub node: NodeId,
    pub from: PeerState,
    pub to: PeerState,
}

/// What changed with a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HeartbeatOutcome {
    pub transition: Option<Transition>,
    /// The peer's process has restarted since its previous heartbeat.
    pub restarted: bool,
}

#[derive(Debug, Clone)]
struct Peer {
    state: PeerState,
    watch: Watch,
    /// Since when others have reported its death.
    reported_ms: Option<u64>,
    /// When it was last heard, or first watched.
    last_ms: u64,
    /// `None` until its first heartbeat.
    incarnation: Option<u64>,
    /// It reported that it has not heard this node for [`DetectorConfig::suspect_ms`].
    deaf: bool,
    slow_disk: bool,
    skews: VecDeque<i64>,
}

/// One node's view of all its peers.
#[derive(Debug, Clone)]
pub struct Detector {
    config: DetectorConfig,
    peers: BTreeMap<NodeId, Peer>,
    /// The latest time passed in; never decreases.
    now_ms: u64,
    /// When this process's last pause ended.
    awake_since_ms: u64,
    overload: Overload,
}

impl Detector {
    pub fn new(config: DetectorConfig, now_ms: u64) -> Self {
        assert!(config.suspect_ms < config.failed_ms, "a peer must be suspected before it has failed");
        Self { config, peers: BTreeMap::new(), now_ms, awake_since_ms: now_ms, overload: Overload::default() }
    }

    /// Replaces the set of peers. A new peer is watched, and counts as heard now, so that it has
    /// the full time to send its first heartbeat.
    pub fn set_peers(&mut self, now_ms: u64, peers: &BTreeSet<NodeId>) {
        let now = self.advance(now_ms);
        self.peers.retain(|node, _| peers.contains(node));
        for &node in peers {
            self.peers.entry(node).or_insert_with(|| Peer {
                state: PeerState::Alive,
                watch: Watch::Usual,
                reported_ms: None,
                last_ms: now,
                incarnation: None,
                deaf: false,
                slow_disk: false,
                skews: VecDeque::new(),
            });
        }
    }

    /// Says which peers this node exchanges heartbeats with. The state of a peer stays the same
    /// until there is news of it. Returns the peers that were not watched before.
    pub fn set_watched(&mut self, now_ms: u64, watch_of: impl Fn(NodeId) -> Watch) -> Vec<NodeId> {
        let now = self.advance(now_ms);
        let suspect_ms = self.config.suspect_ms;
        let mut added = Vec::new();
        for (&node, peer) in &mut self.peers {
            let watch = watch_of(node);
            match (std::mem::replace(&mut peer.watch, watch), watch) {
                (Watch::Never, Watch::Rare | Watch::Usual) => {
                    peer.last_ms = peer.reported_ms.map_or(now, |since| since.saturating_sub(suspect_ms));
                    // A restart before this is no news.
                    peer.incarnation = None;
                    added.push(node);
                }
                (Watch::Rare | Watch::Usual, Watch::Never) => {
                    let is_away = peer.state != PeerState::Alive;
                    peer.reported_ms = is_away.then_some(peer.last_ms + suspect_ms);
                    (peer.deaf, peer.slow_disk) = (false, false);
                    peer.skews.clear();
                }
                _ => {}
            }
        }
        added
    }

    /// Replaces the reports of others. They count for peers that this node does not watch.
    pub fn set_reported_dead(&mut self, now_ms: u64, dead: &BTreeSet<NodeId>) -> Vec<Transition> {
        let now = self.advance(now_ms);
        for (node, peer) in &mut self.peers {
            peer.reported_ms = dead.contains(node).then(|| peer.reported_ms.unwrap_or(now));
        }
        self.tick(now)
    }

    /// Records a heartbeat, or a reply to one, from `node`. Ignores nodes that are no peers. Of a
    /// peer that is not watched, it records only the incarnation.
    pub fn heard(&mut self, now_ms: u64, node: NodeId, heard: HeartbeatInfo) -> HeartbeatOutcome {
        let now = self.advance(now_ms);
        let (config, awake_ms) = (self.config, now - self.awake_since_ms);
        let Some(peer) = self.peers.get_mut(&node) else { return HeartbeatOutcome::default() };
        let before = peer.incarnation.replace(heard.incarnation);
        if peer.watch == Watch::Never {
            return HeartbeatOutcome::default();
        }
        if before == Some(heard.incarnation) {
            self.overload.note(now, peer.silent_ms(now, &config), config.suspect_ms);
        }
        let grace_ms = self.overload.grace_ms(now);
        peer.last_ms = now;
        // While this process was paused it sent nothing, so that time does not count.
        peer.deaf = heard.deaf_ms.min(awake_ms) >= peer.patience_ms(&config, grace_ms);
        peer.slow_disk = heard.unsynced_ms > config.slow_disk_ms;
        if let Some(skew) = heard.skew_ms {
            peer.skews.push_back(skew);
            if peer.skews.len() > SKEW_SAMPLES {
                peer.skews.pop_front();
            }
        }
        let restarted = before.is_some_and(|before| before != heard.incarnation);
        HeartbeatOutcome { transition: peer.judge(node, now, &config, grace_ms), restarted }
    }

    /// Re-evaluates all peers. Call it no later than [`Detector::next_deadline_ms`].
    pub fn tick(&mut self, now_ms: u64) -> Vec<Transition> {
        let now = self.advance(now_ms);
        let (config, grace_ms) = (self.config, self.overload.grace_ms(now));
        self.peers.iter_mut().filter_map(|(&node, peer)| peer.judge(node, now, &config, grace_ms)).collect()
    }

    /// The earliest time at which a peer's state changes if no heartbeat arrives.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let grace_ms = self.grace_ms();
        self.peers.values().filter_map(|peer| peer.next_change_ms(&self.config, grace_ms)).min()
    }

    /// How much longer than usual peers may be silent, because hosts are overloaded.
    pub fn grace_ms(&self) -> u64 {
        self.overload.grace_ms(self.now_ms)
    }

    /// The state of `node`. Nodes that are not watched count as failed.
    pub fn state(&self, node: NodeId) -> PeerState {
        self.peers.get(&node).map_or(PeerState::Failed, |peer| peer.state)
    }

    /// Milliseconds since `node` was last heard; `None` if it never was. For a peer that others
    /// watch, this is 0 until they report its death.
    pub fn heard_ms_ago(&self, now_ms: u64, node: NodeId) -> Option<u64> {
        let peer = self.peers.get(&node)?;
        (peer.watch == Watch::Never || peer.incarnation.is_some())
            .then(|| peer.silent_ms(now_ms, &self.config))
    }

    /// The peers that this node exchanges heartbeats with.
    pub fn watched(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.iter().filter(|(_, peer)| peer.watch != Watch::Never).map(|(node, _)| *node)
    }

    pub fn is_rare(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.watch == Watch::Rare)
    }

    /// Milliseconds since `node` was last heard, or first watched. This node's heartbeats report it
    /// as [`HeartbeatInfo::deaf_ms`].
    pub fn deaf_to_ms(&self, now_ms: u64, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| now_ms.saturating_sub(peer.last_ms))
    }

    pub fn has_slow_disk(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.slow_disk)
    }

    /// How far `node`'s wall clock is ahead of this node's: the median of recent samples.
    pub fn skew_ms(&self, node: NodeId) -> Option<i64> {
        let mut sorted: Vec<i64> = self.peers.get(&node)?.skews.iter().copied().collect();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied()
    }

    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.keys().copied()
    }

    /// Advances the clock. A gap above [`DetectorConfig::own_pause_ms`] is a pause of this process:
    /// all last-heard times are moved forward by it.
    fn advance(&mut self, now_ms: u64) -> u64 {
        let now = self.now_ms.max(now_ms);
        let gap = now - self.now_ms;
        if gap > self.config.own_pause_ms {
            for peer in self.peers.values_mut() {
                peer.last_ms = (peer.last_ms + gap).min(now);
                peer.reported_ms = peer.reported_ms.map(|since| (since + gap).min(now));
            }
            self.awake_since_ms = now;
        }
        self.now_ms = now;
        now
    }
}

impl Peer {
    /// The silence that makes it a suspect. Grace clears no suspect, and delays no report.
    fn patience_ms(&self, config: &DetectorConfig, grace_ms: u64) -> u64 {
        let gets_grace = self.state == PeerState::Alive && self.watch != Watch::Never;
        config.failed_ms.min(config.suspect_ms + if gets_grace { grace_ms } else { 0 })
    }

    fn judge(
        &mut self,
        node: NodeId,
        now: u64,
        config: &DetectorConfig,
        grace_ms: u64,
    ) -> Option<Transition> {
        let silent_ms = self.silent_ms(now, config);
        let to = if silent_ms >= config.failed_ms {
            PeerState::Failed
        } else if silent_ms >= self.patience_ms(config, grace_ms) || self.deaf {
            PeerState::Suspect
        } else {
            PeerState::Alive
        };
        let from = std::mem::replace(&mut self.state, to);
        (from != to).then_some(Transition { node, from, to })
    }

    /// Time since the last heartbeat that was due. For a peer that others watch, it is derived from
    /// their reports.
    fn silent_ms(&self, now: u64, config: &DetectorConfig) -> u64 {
        match self.watch {
            Watch::Usual => now.saturating_sub(self.last_ms),
            Watch::Rare => now.saturating_sub(self.last_ms + RARE_MS),
            Watch::Never => self.reported_ms.map_or(0, |since| now.saturating_sub(since) + config.suspect_ms),
        }
    }

    fn next_change_ms(&self, config: &DetectorConfig, grace_ms: u64) -> Option<u64> {
        let last_ms = match self.watch {
            Watch::Usual => self.last_ms,
            Watch::Rare => self.last_ms + RARE_MS,
            Watch::Never => self.reported_ms?.saturating_sub(config.suspect_ms),
        };
        match self.state {
            PeerState::Alive => Some(last_ms.saturating_add(self.patience_ms(config, grace_ms))),
            PeerState::Suspect => Some(last_ms.saturating_add(config.failed_ms)),
            PeerState::Failed => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn watching(peers: &[NodeId]) -> Detector {
        let mut detector = Detector::new(DetectorConfig::default(), 1000);
        detector.set_peers(1000, &peers.iter().copied().collect());
        detector
    }

    /// Ticks every 100 ms from (exclusive) to (inclusive), as the monitor does.
    fn run(detector: &mut Detector, from_ms: u64, to_ms: u64) -> Vec<(u64, NodeId, PeerState)> {
        let ticks = (from_ms..=to_ms).step_by(100).skip(1);
        ticks.flat_map(|now| detector.tick(now).into_iter().map(move |t| (now, t.node, t.to))).collect()
    }

    #[test]
    fn silent_peer_is_suspected_then_failed_until_heard_again() {
        let mut d = watching(&[A, B]);
        d.heard(1100, A, HeartbeatInfo::default());
        assert_eq!(d.next_deadline_ms(), Some(1400), "B was never heard");
        assert_eq!(run(&mut d, 1100, 1600), [(1400, B, PeerState::Suspect), (1500, A, PeerState::Suspect)]);
        let back = d.heard(1650, A, HeartbeatInfo::default());
        let alive = Transition { node: A, from: PeerState::Suspect, to: PeerState::Alive };
        assert_eq!(back, HeartbeatOutcome { transition: Some(alive), restarted: false });
        assert_eq!(run(&mut d, 1600, 2000), []);
        for now in (2000..12_000).step_by(100) {
            d.heard(now, A, HeartbeatInfo::default());
        }
        assert_eq!(d.state(A), PeerState::Alive);
        assert_eq!(run(&mut d, 11_900, 12_000), [(12_000, B, PeerState::Failed)], "silent for 11 s");
        assert_eq!(d.heard_ms_ago(12_000, A), Some(100));
        assert_eq!(d.heard_ms_ago(12_000, B), None);
        assert_eq!(d.state(NodeId(9)), PeerState::Failed, "not watched");
    }

    #[test]
    fn peer_that_does_not_hear_this_node_is_suspected() {
        let mut d = watching(&[A]);
        let mut hear =
            |now, deaf_ms| d.heard(now, A, HeartbeatInfo { deaf_ms, ..HeartbeatInfo::default() }).transition;
        for now in (1100..2000).step_by(100) {
            assert_eq!(hear(now, 399), None);
        }
        assert_eq!(hear(2000, 400).map(|t| t.to), Some(PeerState::Suspect));
        assert_eq!(hear(2100, 20).map(|t| t.to), Some(PeerState::Alive));
    }

    #[test]
    fn heartbeats_received_late_after_own_pause_raise_no_suspicion() {
        let mut d = watching(&[A]);
        for now in (1100..=2000).step_by(100) {
            d.heard(now, A, HeartbeatInfo::default());
        }
        // This process was stopped (SIGSTOP) for two seconds. It then reads the heartbeats that
        // queued up in the socket, which say that their sender does not hear this node.
        for (now, deaf_ms) in [(4000, 400), (4000, 900), (4001, 1900), (4200, 2200), (4399, 2399)] {
            let outcome = d.heard(now, A, HeartbeatInfo { deaf_ms, ..HeartbeatInfo::default() });
            assert_eq!(outcome, HeartbeatOutcome::default(), "at {now}, not heard for {deaf_ms}");
        }
        // This process has run for `suspect_ms` again, and the peer still does not hear it: the
        // link is broken.
        let outcome = d.heard(4400, A, HeartbeatInfo { deaf_ms: 2400, ..HeartbeatInfo::default() });
        assert_eq!(outcome.transition.map(|t| t.to), Some(PeerState::Suspect));
    }

    #[test]
    fn silence_before_this_process_started_does_not_count() {
        let mut d = watching(&[A]);
        assert_eq!(
            d.heard(1100, A, HeartbeatInfo { deaf_ms: 5000, ..HeartbeatInfo::default() }),
            HeartbeatOutcome::default()
        );
        assert_eq!(
            d.heard(1200, A, HeartbeatInfo { deaf_ms: 60, ..HeartbeatInfo::default() }),
            HeartbeatOutcome::default()
        );
    }

    #[test]
    fn restart_is_reported_once() {
        let mut d = watching(&[A]);
        let mut restarted = |now, incarnation| {
            d.heard(now, A, HeartbeatInfo { incarnation, ..HeartbeatInfo::default() }).restarted
        };
        assert!(!restarted(1100, 5), "the first incarnation heard");
        assert!(!restarted(1200, 5));
        assert!(restarted(1300, 6));
        assert!(!restarted(1400, 6));
    }

    #[test]
    fn own_pause_does_not_count_against_peers() {
        let mut d = watching(&[A]);
        d.heard(1100, A, HeartbeatInfo::default());
        // This process was stopped (SIGSTOP) for a minute.
        assert_eq!(d.tick(61_100), []);
        assert_eq!(run(&mut d, 61_100, 61_600), [(61_500, A, PeerState::Suspect)]);
    }

    #[test]
    fn clock_going_back_counts_as_standing_still() {
        let mut d = watching(&[A]);
        d.heard(1200, A, HeartbeatInfo::default());
        assert_eq!(d.tick(500), []);
        assert_eq!(d.heard(600, A, HeartbeatInfo::default()), HeartbeatOutcome::default());
        assert_eq!(d.heard_ms_ago(0, A), Some(0));
        assert_eq!(run(&mut d, 1200, 1600), [(1600, A, PeerState::Suspect)]);
    }

    #[test]
    fn slow_disk_and_median_clock_skew_are_reported() {
        let mut d = watching(&[A]);
        for skew in [5, 3_600_000, 7, -4, 6] {
            d.heard(
                1100,
                A,
                HeartbeatInfo { unsynced_ms: 1001, skew_ms: Some(skew), ..HeartbeatInfo::default() },
            );
        }
        assert_eq!(d.skew_ms(A), Some(6), "the median ignores the outlier");
        assert!(d.has_slow_disk(A));
        d.heard(1200, A, HeartbeatInfo { unsynced_ms: 1000, ..HeartbeatInfo::default() });
        assert!(!d.has_slow_disk(A));
        assert_eq!(d.skew_ms(B), None);
    }

    #[test]
    fn reports_decide_about_peers_that_others_watch() {
        let mut d = watching(&[A, B]);
        let only_a = |node| if node == A { Watch::Usual } else { Watch::Never };
        d.set_watched(1000, only_a);
        let alive = |d: &mut Detector, from, to| {
            for now in (from..to).step_by(100) {
                d.heard(now, A, HeartbeatInfo::default());
                assert_eq!(d.tick(now), [], "at {now}");
            }
        };
        alive(&mut d, 1000, 5000);
        assert_eq!(d.heard_ms_ago(5000, B), Some(0));
        let complaint = HeartbeatInfo { deaf_ms: 4000, ..HeartbeatInfo::default() };
        assert_eq!(d.heard(5000, B, complaint), HeartbeatOutcome::default(), "nothing is sent to it");
        let suspect = vec![Transition { node: B, from: PeerState::Alive, to: PeerState::Suspect }];
        assert_eq!(d.set_reported_dead(5000, &BTreeSet::from([A, B])), suspect, "A is heard");
        assert_eq!(d.heard_ms_ago(5100, B), Some(500));
        alive(&mut d, 5100, 14_600);
        let failed = vec![Transition { node: B, from: PeerState::Suspect, to: PeerState::Failed }];
        assert_eq!(d.set_reported_dead(14_600, &BTreeSet::from([B])), failed, "after 10 s of silence");
        // It stays dead when this node begins to watch it, until it is heard.
        d.set_watched(14_700, |_| Watch::Usual);
        assert_eq!((d.tick(14_700), d.state(B)), (vec![], PeerState::Failed));
        d.heard(14_800, B, HeartbeatInfo::default());
        assert_eq!(d.state(B), PeerState::Alive);
        d.set_watched(14_800, only_a);
        assert_eq!((d.set_reported_dead(14_800, &BTreeSet::new()), d.state(B)), (vec![], PeerState::Alive));
    }

    #[test]
    fn peer_with_rare_heartbeats_may_be_silent_for_longer() {
        let mut d = watching(&[A, B]);
        d.set_watched(1000, |node| if node == A { Watch::Usual } else { Watch::Rare });
        assert_eq!(run(&mut d, 1000, 1600), [(1400, A, PeerState::Suspect), (1500, B, PeerState::Suspect)]);
        assert_eq!((d.is_rare(A), d.is_rare(B)), (false, true));
    }

    #[test]
    fn removed_peer_is_forgotten() {
        let mut d = watching(&[A, B]);
        d.set_peers(1100, &BTreeSet::from([B]));
        assert_eq!(d.heard(1200, A, HeartbeatInfo::default()), HeartbeatOutcome::default());
        assert_eq!(run(&mut d, 1200, 1500), [(1400, B, PeerState::Suspect)]);
    }

    proptest! {
        /// For any sequence of calls, the returned transitions add up to the states of the peers.
        #[test]
        fn every_state_change_is_reported(
            steps in proptest::collection::vec(
                (any::<bool>(), 0u64..2000, 0u64..3, any::<i64>()),
                1..200,
            ),
        ) {
            let mut d = watching(&[A, B]);
            let mut known = BTreeMap::from([(A, PeerState::Alive), (B, PeerState::Alive)]);
            for (hear, now, node, number) in steps {
                let heard = HeartbeatInfo {
                    incarnation: 1,
                    unsynced_ms: number as u64,
                    deaf_ms: number as u64 % 1000,
                    skew_ms: Some(number),
                };
                let changes = if hear {
                    d.heard(now, NodeId(node), heard).transition.into_iter().collect()
                } else {
                    d.tick(now)
                };
                for change in changes {
                    prop_assert_eq!(known.insert(change.node, change.to), Some(change.from));
                }
                for (&node, &state) in &known {
                    prop_assert_eq!(d.state(node), state);
                }
            }
        }
    }

    /// Four peers send a heartbeat at this interval, for 15 s. Returns when they were suspected.
    fn suspicions(detector: &mut Detector, every_ms: u64) -> Vec<u64> {
        let (start, peers, mut times) = (detector.now_ms, (1..=4).map(NodeId), Vec::new());
        detector.set_peers(start, &peers.clone().collect());
        for ms in (0..15_000_u64).step_by(100) {
            times.extend(
                detector.tick(start + ms).iter().filter(|it| it.to == PeerState::Suspect).map(|_| ms),
            );
            for peer in peers.clone().filter(|_| ms.is_multiple_of(every_ms)) {
                detector.heard(start + ms, peer, HeartbeatInfo::default());
            }
        }
        times
    }

    #[test]
    fn peers_get_more_time_only_while_many_heartbeats_are_late() {
        let mut detector = Detector::new(DetectorConfig::default(), 0);
        assert_eq!(suspicions(&mut detector, 1_000).last(), Some(&2_400), "three rounds of false alarms");
        assert_eq!(suspicions(&mut detector.clone(), u64::MAX), [2_000; 4], "a death still shows");
        for every_ms in [100, 100, 1_000, 100, 100, 100, 100] {
            assert!(suspicions(&mut detector, every_ms).is_empty(), "a second wave, then a calm minute");
        }
        assert_eq!(suspicions(&mut detector, u64::MAX), [400; 4]);
    }

    #[test]
    fn load_that_rises_slowly_raises_no_false_alarm() {
        let mut detector = Detector::new(DetectorConfig::default(), 0);
        for every_ms in [100, 300, 1_000] {
            assert!(suspicions(&mut detector, every_ms).is_empty(), "{every_ms}");
        }
    }
}
