//! The failure detector of a node: exchanges heartbeats with other nodes, and tells every group
//! when a peer fails, restarts or returns.
//!
//! Two nodes that watch each other exchange one heartbeat per 100 ms, whatever the number of
//! groups. The node with the lower id sends a request, the other one replies. The request proves
//! the sender alive, the reply the receiver. Both still notice a link that works in one direction
//! only. If requests or replies get lost, the requester hears nothing and suspects its peer. Its
//! next request says for how long it has heard nothing, and the peer then suspects it as well.
//!
//! In a large fleet, a node watches only some of the others, and some of these half as often
//! (`gossip.rs`).
//!
//! Must never: judge groups one by one, or wake up more often than the heartbeat and the next
//! deadline require.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::{
    Detector, DetectorConfig, HeartbeatInfo, HeartbeatOutcome, RARE_MS, Transition,
};
use longshore_core::ids::NodeId;
use longshore_core::rumours::Rumour;
use longshore_core::{Instant, Runtime};
use longshore_storage::LogStore;
use parking_lot::Mutex;

use super::changes::ChangeNotifier;
use super::gossip::Gossip;
use super::link;
use super::router::{PingHandler, Router};
use super::wire::{Message, Ping, Reply};
use crate::transport::{Lane, TransportRef};

pub use longshore_core::detector::PeerState;

/// Interval between two heartbeats of a pair.
const HEARTBEAT: Duration = Duration::from_millis(100);
/// After this much silence, the node with the higher id sends requests, too: the other one may no
/// longer watch it.
const ASK_BACK_MS: u64 = 200;
/// Time limit for a reply. Later heartbeats are in flight by then.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1000);
/// Time limit for a peer to confirm rumours. After that they are sent again.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two attempts to transfer leaderships away because of a slow disk.
const TRANSFER_PAUSE: Duration = Duration::from_secs(5);

/// What a monitor is started with.
pub struct MonitorOptions {
    pub node: NodeId,
    /// A random number for each start of the process.
    pub incarnation: u64,
    pub transport: TransportRef,
    pub router: Arc<Router>,
    /// The age of its oldest unsynced write is the measure of this node's disk health.
    pub log: Arc<dyn LogStore>,
    pub config: DetectorConfig,
}

impl fmt::Debug for MonitorOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MonitorOptions").field("node", &self.node).finish_non_exhaustive()
    }
}

/// The health of a peer, as seen by this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerHealth {
    pub node: NodeId,
    pub state: PeerState,
    /// Milliseconds since the peer was last heard. `None`: never.
    pub last_heard_ms: Option<u64>,
    pub slow_disk: bool,
    /// How far the peer's wall clock is ahead of this node's.
    pub clock_skew_ms: Option<i64>,
}

/// The running failure detector of one node.
pub struct Monitor {
    node: NodeId,
    transport: TransportRef,
    router: Arc<Router>,
    log: Arc<dyn LogStore>,
    config: DetectorConfig,
    /// Lock this before the state of `gossip`.
    detector: Mutex<Detector>,
    gossip: Gossip,
    started: Instant,
    /// Identifies this start of the process.
    incarnation: u64,
    /// Bumped when the peers or their states change.
    changes: ChangeNotifier,
    /// Bumped when the peers are replaced, or when the monitor is to stop.
    wakeups: ChangeNotifier,
    stop: Mutex<bool>,
}

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Monitor").field("node", &self.node).field("detector", &*self.detector.lock()).finish()
    }
}

impl Monitor {
    /// Starts the monitor and registers it with the router. [`Monitor::set_peers`] says whom to
    /// watch.
    pub fn start(options: MonitorOptions) -> Arc<Self> {
        let MonitorOptions { node, incarnation, transport, router, log, config } = options;
        let monitor = Arc::new(Self {
            node,
            transport,
            router,
            log,
            config,
            detector: Mutex::new(Detector::new(config, 0)),
            gossip: Gossip::new(node),
            started: Instant::now(),
            incarnation,
            changes: ChangeNotifier::default(),
            wakeups: ChangeNotifier::default(),
            stop: Mutex::new(false),
        });
        monitor.router.set_pings(Some(monitor.clone()));
        Runtime::run_loop("failure detector", monitor.clone().run());
        monitor
    }

    /// Replaces the other nodes of the fleet. This node itself is ignored.
    pub fn set_peers(&self, mut peers: BTreeSet<NodeId>) {
        peers.remove(&self.node);
        self.detector.lock().set_peers(self.now_ms(), &peers);
        self.gossip.invalidate();
        self.router.retain_suspects(&peers);
        self.wakeups.bump();
        self.changes.bump();
    }

    /// Names the nodes that share a group with this one. It then watches them and a few more, and
    /// hears of the others' deaths from these. `None`: it watches every peer, as releases before
    /// 0.7.0 do.
    pub fn set_partners(&self, partners: Option<BTreeSet<NodeId>>) {
        if self.gossip.set_partners(partners) {
            self.wakeups.bump();
        }
    }

    /// The state of a peer. A node that is not a peer counts as failed.
    pub fn state(&self, node: NodeId) -> PeerState {
        self.detector.lock().state(node)
    }

    /// Milliseconds since a peer was last heard; `None` if it never was. For a peer that others
    /// watch, this is 0 until they report its death.
    pub fn last_heard_ms(&self, node: NodeId) -> Option<u64> {
        self.detector.lock().heard_ms_ago(self.now_ms(), node)
    }

    /// How far a peer's wall clock is ahead of this node's, in milliseconds.
    pub fn clock_skew_ms(&self, node: NodeId) -> Option<i64> {
        self.detector.lock().skew_ms(node)
    }

    /// How far this node's wall clock is ahead of those that it watches: the median.
    pub fn ahead_ms(&self) -> Option<i64> {
        let detector = self.detector.lock();
        let mut ahead: Vec<i64> =
            detector.watched().filter_map(|peer| Some(detector.skew_ms(peer)?.wrapping_neg())).collect();
        ahead.sort_unstable();
        ahead.get(ahead.len() / 2).copied()
    }

    /// The living nodes that this one watches.
    pub fn heard(&self) -> Vec<NodeId> {
        let detector = self.detector.lock();
        detector.watched().filter(|peer| detector.state(*peer) == PeerState::Alive).collect()
    }

    /// How much longer than usual peers may be silent, because hosts are overloaded.
    pub fn grace(&self) -> Duration {
        Duration::from_millis(self.detector.lock().grace_ms())
    }

    /// Those to which it passes news of all others. `None` in a small fleet, in which everybody
    /// tells everybody.
    pub fn listeners(&self) -> Option<Vec<NodeId>> {
        self.gossip.is_on().then(|| self.heard())
    }

    /// All peers, ordered by id.
    pub fn peers(&self) -> Vec<PeerHealth> {
        let (detector, now) = (self.detector.lock(), self.now_ms());
        let health = |node| PeerHealth {
            node,
            state: detector.state(node),
            last_heard_ms: detector.heard_ms_ago(now, node),
            slow_disk: detector.has_slow_disk(node),
            clock_skew_ms: detector.skew_ms(node),
        };
        detector.peers().map(health).collect()
    }

    /// Increases when the state of a peer changes, and when the peers are replaced.
    pub fn version(&self) -> u64 {
        self.changes.version()
    }

    /// Waits until [`Monitor::version`] is above `seen` and returns it.
    pub async fn changed(&self, seen: u64) -> u64 {
        self.changes.after(seen).await
    }

    /// Stops heartbeats. Peers will suspect this node.
    pub fn stop(&self) {
        *self.stop.lock() = true;
        self.router.set_pings(None);
        self.wakeups.bump();
    }

    /// Pings a peer and returns the incarnation that replies. `None`: no reply within `timeout`.
    pub async fn incarnation_of(&self, node: NodeId, timeout: Duration) -> Option<u64> {
        let ping = self.ping(node);
        match link::ask(&self.transport, node, Lane::Heartbeat, &Message::Ping(ping), timeout).await {
            Ok(Reply::Pong { incarnation, .. }) => Some(incarnation),
            _ => None,
        }
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    async fn run(self: Arc<Self>) {
        let mut next_heartbeat = Instant::now();
        let (mut next_transfer, mut round) = (next_heartbeat, 0);
        loop {
            let wakeups = self.wakeups.version();
            if *self.stop.lock() {
                return;
            }
            let now = Instant::now();
            let transitions = self.detector.lock().tick(self.now_ms());
            self.apply_transitions(transitions);
            let reported = self.gossip.update(self.now_ms(), &mut self.detector.lock());
            self.apply_transitions(reported);
            self.tell_rumours();
            if now >= next_heartbeat {
                self.send_heartbeats(round);
                round += 1;
                // Heartbeats that were missed during a pause are not sent later.
                next_heartbeat = now + HEARTBEAT;
            }
            if now >= next_transfer && self.log.oldest_unsynced_ms() > self.config.slow_disk_ms {
                self.transfer_leadership();
                next_transfer = now + TRANSFER_PAUSE;
            }
            let (deadline, alone) = {
                let detector = self.detector.lock();
                (detector.next_deadline_ms(), detector.peers().next().is_none())
            };
            let rumoured = self.gossip.next_deadline_ms(self.now_ms());
            let deadline = deadline.into_iter().chain(rumoured).min();
            let wake = match deadline {
                Some(deadline) => next_heartbeat.min(self.started + Duration::from_millis(deadline)),
                // There are no peers, so there is nothing to do until they are replaced.
                None if alone => next_heartbeat + Duration::from_secs(3600),
                None => next_heartbeat,
            };
            tokio::select! {
                biased;
                _ = self.wakeups.after(wakeups) => {}
                () = Runtime::sleep_until(wake) => {}
            }
        }
    }

    fn ping(&self, peer: NodeId) -> Ping {
        let (detector, now) = (self.detector.lock(), self.now_ms());
        Ping {
            incarnation: self.incarnation,
            unsynced_ms: self.log.oldest_unsynced_ms(),
            unix_ms: Runtime::unix_time_ms(),
            deaf_ms: detector.deaf_to_ms(now, peer),
            skew_ms: detector.skew_ms(peer),
        }
    }

    /// Sends a heartbeat to every watched peer with a higher id. The others send theirs to this
    /// node.
    fn send_heartbeats(self: &Arc<Self>, round: u64) {
        let peers: Vec<NodeId> = {
            let (detector, now) = (self.detector.lock(), self.now_ms());
            let is_asked = |peer: &NodeId| {
                let (is_rare, silent_ms) = (detector.is_rare(*peer), detector.deaf_to_ms(now, *peer));
                let is_turn = !is_rare || (round + peer.0).is_multiple_of(2);
                let ask_back_ms = if is_rare { ASK_BACK_MS + RARE_MS } else { ASK_BACK_MS };
                (*peer > self.node && is_turn) || silent_ms >= ask_back_ms
            };
            detector.watched().filter(is_asked).collect()
        };
        for peer in peers {
            let ping = self.ping(peer);
            let sent = (Instant::now(), ping.unix_ms);
            let answer =
                link::ask(&self.transport, peer, Lane::Heartbeat, &Message::Ping(ping), ANSWER_TIMEOUT);
            let monitor = self.clone();
            Runtime::run_task("heartbeat", async move {
                if let Ok(Reply::Pong { incarnation, unsynced_ms, unix_ms }) = answer.await {
                    monitor.router.measures.round_trips.observe(sent.0.elapsed());
                    let half_way = sent.1 + sent.0.elapsed().as_millis() as u64 / 2;
                    let skew_ms = Some(unix_ms.wrapping_sub(half_way) as i64);
                    let heard = HeartbeatInfo { incarnation, unsynced_ms, deaf_ms: 0, skew_ms };
                    monitor.on_heartbeat(peer, heard);
                }
            });
        }
    }

    /// Passes news of other nodes on to the watched peers.
    fn tell_rumours(self: &Arc<Self>) {
        for peer in self.listeners().unwrap_or_default() {
            let Some((rumours, version)) = self.gossip.news_for(peer) else { continue };
            let message = Message::Rumours(rumours);
            let answer = link::ask(&self.transport, peer, Lane::Heartbeat, &message, CONFIRM_TIMEOUT);
            let monitor = self.clone();
            Runtime::run_task("rumours", async move {
                let has_heard = matches!(answer.await, Ok(Reply::Heard));
                monitor.gossip.was_told(peer, version, has_heard);
                if has_heard {
                    // More may have been heard meanwhile.
                    monitor.wakeups.bump();
                }
            });
        }
    }

    fn on_heartbeat(&self, node: NodeId, heard: HeartbeatInfo) {
        let HeartbeatOutcome { transition, restarted } =
            self.detector.lock().heard(self.now_ms(), node, heard);
        self.apply_transitions(transition);
        if restarted {
            tracing::info!(peer = %node, "a peer restarted");
            self.gossip.has_returned(node);
            self.router.on_restarted(node);
        }
    }

    /// Tells the groups about new states of peers.
    fn apply_transitions(&self, transitions: impl IntoIterator<Item = Transition>) {
        for Transition { node, from, to } in transitions {
            tracing::info!(peer = %node, ?from, ?to, "the state of a peer changed");
            let suspect = to != PeerState::Alive;
            if suspect && from == PeerState::Alive {
                // First, so that the groups send the cancelled requests to another node.
                self.router.set_suspect(node, true);
                self.transport.cancel_pending(node);
            } else if !suspect {
                self.gossip.has_returned(node);
                self.router.set_suspect(node, false);
            }
            self.gossip.invalidate();
            self.changes.bump();
        }
    }

    /// This node's disk is slow: transfers leaderships to peers with faster disks, if there are
    /// any.
    fn transfer_leadership(&self) {
        let unfit: BTreeSet<NodeId> = self
            .peers()
            .into_iter()
            .filter(|peer| peer.state != PeerState::Alive || peer.slow_disk)
            .map(|peer| peer.node)
            .collect();
        self.router.transfer_leadership(&|node| unfit.contains(&node));
    }
}

impl PingHandler for Monitor {
    fn on_ping(&self, from: NodeId, ping: Ping) -> Reply {
        let unix_ms = Runtime::unix_time_ms();
        let heard = HeartbeatInfo {
            incarnation: ping.incarnation,
            unsynced_ms: ping.unsynced_ms,
            deaf_ms: ping.deaf_ms,
            // The requester knows the round trip. This node sees only one direction, so it uses the
            // requester's measurement.
            skew_ms: ping.skew_ms.map(|ours_ahead| ours_ahead.wrapping_neg()),
        };
        self.on_heartbeat(from, heard);
        Reply::Pong { incarnation: self.incarnation, unsynced_ms: self.log.oldest_unsynced_ms(), unix_ms }
    }

    fn on_rumours(&self, from: NodeId, rumours: Vec<Rumour>) -> Reply {
        if self.gossip.learn(self.now_ms(), from, rumours) {
            self.wakeups.bump();
        }
        Reply::Heard
    }
}
