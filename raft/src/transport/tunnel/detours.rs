//! Watches the way to each peer, and leads its packets through a third proxy while it is broken.
//!
//! A detour is a stream to the third proxy, which joins it to a stream to the peer. Each frame is
//! one packet, so the third proxy cannot read the connections in them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::{NodeId, Runtime};

use super::diversions::PACKET_BYTES_MAX;
use super::stream::{Incoming, OPENING_BYTES_MAX, Reader, Stream, Writer};
use super::{DIAL_TIMEOUT, Peer, Tunnel};

const WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// After this many looks without an acknowledgement, that of a keep-alive packet is overdue.
const QUIET_LOOKS: u32 = 3;
/// A way is broken if none of this many probes is answered. The pause between them is at least
/// this, and at least a round trip.
const PROBES: u32 = 3;
const PROBE_PAUSE: Duration = Duration::from_millis(130);
/// A detour ends after this many tests in a row have found the direct way.
const HEALED_AFTER: u32 = 5;
/// Most proxies that are asked in one search for a detour.
const RELAYS_ASKED: usize = 3;
/// The pause after a search in vain doubles up to this. Mostly the peer's host is off.
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(4);
/// A proxy that starts or restarts is back sooner.
const REPORTED_AFTER: Duration = Duration::from_secs(3);

/// The first byte of an opening with a [`Request`]. No opening of the tunnel's user has it.
const MARK: u8 = 0;

/// Two releases exchange it, so variants must not change.
#[derive(Debug, Encode, Decode)]
enum Request {
    /// To the third proxy: where the detour leads.
    To(u64, SocketAddr),
    /// From the third proxy: where it comes from.
    From(u64, SocketAddr),
}

impl Request {
    fn opening(&self) -> Vec<u8> {
        bincode::encode_to_vec((MARK, self), bincode::config::standard()).unwrap_or_default()
    }

    fn of(opening: &[u8]) -> Option<Self> {
        let config = bincode::config::standard().with_limit::<OPENING_BYTES_MAX>();
        bincode::decode_from_slice(opening.strip_prefix(&[MARK])?, config).ok().map(|(request, _)| request)
    }
}

impl Tunnel {
    /// The peers that have not been reached directly for 3 s, each with whether a detour works.
    pub fn broken_ways(&self) -> BTreeMap<u64, bool> {
        let peers: Vec<Arc<Peer>> = self.directory.lock().peers.values().cloned().collect();
        let broken =
            peers.iter().filter(|peer| !peer.rests() && peer.reached.lock().elapsed() > REPORTED_AFTER);
        let has_detour = |peer: &Peer| self.socket.diversions.has(peer.address) && peer.is_responsive();
        broken.map(|peer| (peer.node.0, has_detour(peer))).collect()
    }

    /// Serves a stream whose opening the tunnel's user does not know, if it is part of a detour.
    pub async fn serve_detour(&self, incoming: Incoming, opening: &[u8]) -> Option<()> {
        let serve = async {
            match Request::of(opening)? {
                Request::To(node, address) => self.relay(incoming, NodeId(node), address).await,
                Request::From(node, seen_at) => {
                    // A connection that this proxy has dialled accepts only the dialled address.
                    let address = self.peer(node).map_or(seen_at, |peer| peer.address);
                    self.socket.diversions.carry(address, incoming.accept().await).await;
                    Some(())
                }
            }
        };
        self.retired.run_until_cancelled(serve).await?
    }

    async fn relay(&self, incoming: Incoming, node: NodeId, address: SocketAddr) -> Option<()> {
        // A detour inside another one could lead in a circle.
        if self.socket.diversions.has(address) {
            return None;
        }
        let (origin, seen_at) = incoming.origin();
        let opening = Request::From(origin.0, seen_at).opening();
        let open = async { self.dial(node, address).await.ok()?.open(&opening).await };
        let mut far = Runtime::timeout(DIAL_TIMEOUT, open).await.ok()??;
        let mut near = incoming.accept().await;
        tokio::select! {
            biased;
            ended = pass_on(&mut near.reader, &mut far.writer) => ended,
            ended = pass_on(&mut far.reader, &mut near.writer) => ended,
        }
    }

    /// A peer's process may have ended while its way was broken, so that its last packet was lost.
    /// New streams then get another connection; open ones keep theirs.
    pub(super) fn abandon_silent_links(&self) {
        let directory = self.directory.lock();
        let diverted = directory.peers.values().filter(|peer| self.socket.diversions.has(peer.address));
        diverted
            .filter_map(|peer| peer.usable_link())
            .filter(|link| link.is_silent())
            .for_each(|link| link.abandoned.cancel());
    }

    /// Never returns. A way that works costs no packets besides those that keep it alive.
    pub(super) async fn watch(&self, peer: &Peer) {
        let (mut acknowledged, mut quiet_looks) = (None, 0);
        let (mut searches, mut pause) = (0, WATCH_INTERVAL);
        loop {
            // All peers are checked at the same moments, so the process wakes only once.
            let past = self.started.elapsed().as_micros() % WATCH_INTERVAL.as_micros();
            Runtime::sleep(WATCH_INTERVAL - Duration::from_micros(past as u64)).await;
            // Other packets also arrive if only the way there is broken.
            let now = peer.usable_link().map(|link| link.connection.stats().frame_rx.acks);
            quiet_looks =
                if now.is_some() && now != acknowledged { 0 } else { QUIET_LOOKS.min(quiet_looks + 1) };
            acknowledged = now;
            let is_in_doubt = quiet_looks == QUIET_LOOKS || self.socket.diversions.has(peer.address);
            if !is_in_doubt || self.answers_directly(peer).await {
                if quiet_looks == 0 || (is_in_doubt && now.is_some()) {
                    *peer.reached.lock() = Runtime::now();
                }
                pause = WATCH_INTERVAL;
            } else if !self.socket.diversions.has(peer.address) {
                searches += 1;
                match self.find_detour(peer, searches).await {
                    Some(stream) => {
                        self.take_detour(peer, stream).await;
                        pause = WATCH_INTERVAL;
                    }
                    None => {
                        let _ = Runtime::timeout(pause, peer.connected.notified()).await;
                        pause = SEARCH_PAUSE_MAX.min(pause * 2);
                    }
                }
            }
        }
    }

    async fn answers_directly(&self, peer: &Peer) -> bool {
        let pause = peer.usable_link().map_or(PROBE_PAUSE, |link| link.connection.rtt().max(PROBE_PAUSE));
        self.probe(peer.address, pause).await
    }

    /// Whether a proxy at `address` answers now. It need not be a peer.
    pub async fn answers(&self, address: SocketAddr) -> bool {
        self.probe(address, PROBE_PAUSE).await
    }

    async fn probe(&self, address: SocketAddr, pause: Duration) -> bool {
        let (packet, mut answered) = self.socket.probes.create();
        for _ in 0..PROBES {
            self.socket.send_directly(address, &packet);
            if Runtime::timeout(pause, &mut answered).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Asks some of the peers that answer directly. Each `turn` begins with another one.
    async fn find_detour(&self, to: &Peer, turn: usize) -> Option<Stream> {
        let mut relays: Vec<Arc<Peer>> = self.directory.lock().peers.values().cloned().collect();
        relays
            .retain(|it| it.node != to.node && it.is_responsive() && !self.socket.diversions.has(it.address));
        let opening = Request::To(to.node.0, to.address).opening();
        let asked =
            relays.iter().cycle().skip(turn % relays.len().max(1)).take(relays.len().min(RELAYS_ASKED));
        for relay in asked {
            let opened = Runtime::timeout(DIAL_TIMEOUT * 2, self.open(relay.node.0, &opening)).await;
            if let Ok(Some(stream)) = opened {
                tracing::info!(peer = %to.node, relay = %relay.node, "a proxy is reached through another one");
                return Some(stream);
            }
        }
        None
    }

    async fn take_detour(&self, peer: &Peer, stream: Stream) {
        let healed = async {
            let mut in_a_row = 0;
            while in_a_row < HEALED_AFTER {
                Runtime::sleep(WATCH_INTERVAL).await;
                in_a_row = if self.answers_directly(peer).await { in_a_row + 1 } else { 0 };
            }
        };
        tokio::select! {
            biased;
            () = self.socket.diversions.carry(peer.address, stream) => {}
            () = healed => *peer.reached.lock() = Runtime::now(),
        }
    }
}

async fn pass_on(from: &mut Reader, to: &mut Writer) -> Option<()> {
    loop {
        to.write(from.frame(PACKET_BYTES_MAX).await.ok()?).await.ok()?;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn requests_keep_their_bytes() {
        let address = SocketAddr::from(([192, 0, 2, 1], 80));
        assert_eq!(Request::To(7, address).opening(), [0, 0, 7, 0, 192, 0, 2, 1, 80]);
        assert_eq!(Request::From(7, address).opening(), [0, 1, 7, 0, 192, 0, 2, 1, 80]);
    }

    proptest! {
        #[test]
        fn only_marked_openings_are_requests(bytes in prop::collection::vec(prop_oneof![0..2_u8, any::<u8>()], 0..40)) {
            prop_assert!(Request::of(&bytes).is_none() || bytes[0] == MARK);
        }
    }
}
