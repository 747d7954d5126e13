//! Closes unused connections in a large fleet, so that an idle proxy costs the same in any.
//!
//! Only a way that works may rest: a broken one keeps its detour, and stays reported.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use longshore_core::{NodeId, Runtime};

use super::{Directory, Peer, Tunnel};

/// A proxy with at most this many peers stays connected to all.
const FEW_PEERS: usize = 7;
/// One with more stays connected to this many, so that a port that was closed shows.
const STANDING_PEERS: usize = 3;
/// A connection rests after one to two times this without a stream.
const UNUSED: Duration = Duration::from_secs(5);
/// The peer and its dialler hold a link. Each other holder is a stream.
const IDLE_HOLDERS: usize = 2;

impl Directory {
    /// The peers whose connections never rest: those that follow `me`.
    pub(super) fn standing(&self, me: NodeId) -> impl Iterator<Item = &Arc<Peer>> {
        let count = if self.peers.len() > FEW_PEERS { STANDING_PEERS } else { FEW_PEERS };
        self.peers.range(me..).chain(self.peers.range(..me)).map(|(_, peer)| peer).take(count)
    }

    fn has_streams_to(&self, node: NodeId) -> bool {
        let leads_there = |link: &&Weak<super::Link>| {
            link.upgrade().is_some_and(|it| it.node == node && it.connection.side().is_client())
        };
        self.links.iter().filter(leads_there).map(Weak::strong_count).sum::<usize>() > IDLE_HOLDERS
    }
}

impl Tunnel {
    pub(super) async fn until_unused(&self, peer: &Peer) {
        loop {
            Runtime::sleep(UNUSED).await;
            let was_wanted = peer.wanted.notified().now_or_never().is_some();
            let works = peer.is_responsive() && !self.socket.diversions.has(peer.address);
            let directory = self.directory.lock();
            let stands = directory.standing(self.identity.node()).any(|it| it.node == peer.node);
            if works && !(was_wanted || stands || directory.has_streams_to(peer.node)) {
                return;
            }
        }
    }
}

impl Peer {
    /// Closes the connection, and waits until one is wanted.
    pub(super) async fn rest(&self) {
        self.is_resting.store(true, Ordering::SeqCst);
        *self.link.lock() = None;
        self.wanted.notified().await;
        *self.reached.lock() = Runtime::now();
        self.is_resting.store(false, Ordering::SeqCst);
    }

    pub(super) fn rests(&self) -> bool {
        self.is_resting.load(Ordering::SeqCst)
    }
}
