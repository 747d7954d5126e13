//! Finds peers whose addresses have changed.
//!
//! The fleet's record has the address of every node, but it takes a majority to change it there. So
//! nodes also remember the address that each peer gave for itself. A claim contains the claimant's
//! address, and the reply has those of others. One peer that can be reached is enough to find all.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use longshore_core::backoff::next_pause;
use longshore_core::detector::PeerState;
use longshore_core::{NodeId, Runtime};
use tokio_util::sync::CancellationToken;

use super::Lineage;
use super::claims::Refused;
use crate::ports::{Network, Seed};

/// Delay before the first search for silent peers.
const SEARCH_PAUSE_MIN: Duration = Duration::from_secs(1);
/// Longest pause between two searches. The pause doubles each time, since most silent peers are
/// down and have not moved.
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(15);
/// Longest pause while no peer answers: an operator may be waiting for this node.
const SEARCH_PAUSE_MAX_ALONE: Duration = Duration::from_secs(4);

impl Lineage {
    /// Records the address of a peer, and passes it to the transport.
    pub(super) fn learn_address(&self, peer: NodeId, address: SocketAddr) {
        if self.register.update_address(peer, address) {
            self.found_address.store(true, Ordering::Relaxed);
            tracing::info!(%peer, %address, "the address of a peer changed");
        }
        // Even if it is not new here: the transport may still use the one in the fleet's record.
        if let Some(transport) = self.transport()
            && self.state.lock().accepted
        {
            transport.set_peers(vec![(peer, address)], Vec::new());
        }
    }

    /// Records what a peer knows of other nodes' addresses. Only silent nodes matter: all others
    /// are connected.
    pub(super) fn learn_addresses(&self, others: &[(NodeId, SocketAddr)]) {
        let silent = |node: &NodeId| self.monitor().is_none_or(|m| m.state(*node) != PeerState::Alive);
        for (node, address) in others.iter().filter(|(node, _)| *node != self.me && silent(node)) {
            self.learn_address(*node, *address);
        }
    }

    /// Last known address of a peer.
    pub(crate) fn address_of(&self, peer: NodeId) -> Option<SocketAddr> {
        self.register.address_of(peer)
    }

    /// Searches for the new addresses of silent peers, as long as there are any. It asks a peer
    /// that answers, and also the `seeds`, since the nodes that have found each other may know
    /// nothing of the others. Runs until stopped.
    pub(crate) async fn search_addresses(
        self: Arc<Self>,
        network: Arc<dyn Network>,
        seeds: Vec<Seed>,
        stop: CancellationToken,
    ) {
        let mut pause = SEARCH_PAUSE_MIN;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(pause) => {}
            }
            let (alive, silent): (Vec<_>, Vec<_>) =
                self.register.addresses().into_iter().partition(|(node, _)| {
                    self.monitor().is_some_and(|monitor| monitor.state(*node) == PeerState::Alive)
                });
            if silent.is_empty() {
                pause = SEARCH_PAUSE_MIN;
                continue;
            }
            let longest = if alive.is_empty() { SEARCH_PAUSE_MAX_ALONE } else { SEARCH_PAUSE_MAX };
            pause = next_pause(pause, longest);
            if let Err(refused) = self.ask_for_addresses(&alive, &*network, &seeds).await {
                return self.refuse(refused);
            }
            if self.found_address.swap(false, Ordering::Relaxed) {
                pause = SEARCH_PAUSE_MIN;
            }
        }
    }

    async fn ask_for_addresses(
        &self,
        alive: &[(NodeId, SocketAddr)],
        network: &dyn Network,
        seeds: &[Seed],
    ) -> Result<(), Refused> {
        if !alive.is_empty() {
            let (peer, address) = alive[(Runtime::random_u64() % alive.len() as u64) as usize];
            self.claim_once(Some(peer), address).await?;
        }
        for address in network.resolve(seeds.to_vec()).await {
            if address != self.address && self.claim_once(None, address).await? {
                return Ok(());
            }
        }
        Ok(())
    }
}
