//! How a start of this node asks its peers for permission to take part.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures_util::StreamExt;
use futures_util::stream;
use longshore_core::lineage::{Claim, Refusal};
use longshore_core::{Instant, NodeId, Runtime};
use longshore_raft::transport::ClaimError;

use super::Lineage;
use crate::wire;

/// The shortest wait of a start for replies to its claims. A peer that replies later still decides
/// before the two connect. But if two copies of a folder start together and neither waits, each can
/// connect to another peer, and then both are refused.
const ENTRY_TIMEOUT_MIN: Duration = Duration::from_millis(150);
/// The wait for the first reply.
const FIRST_REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The other peers get this many times as long as the first reply took.
const SLOWEST_TO_FASTEST: u32 = 4;
/// Time limit of the claim at one peer.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of peers that are asked at the same time.
const CLAIMS_AT_A_TIME: usize = 32;
/// Pause before a start repeats its claim, while another copy of its folder is starting.
const RIVAL_PAUSE: Duration = Duration::from_millis(50);

/// A node's claim, as sent to its peers.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct ClaimRequest {
    pub(super) claim: Claim,
    /// Address of the claimant.
    pub(super) address: SocketAddr,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum ClaimReply {
    /// The claimant may connect.
    Agreed {
        /// Addresses of other nodes that the replying node has learned since it started.
        others: Vec<(NodeId, SocketAddr)>,
    },
    Refused {
        why: Refusal,
        /// Last known address of the node to which the data folder belongs.
        seen_at: Option<SocketAddr>,
    },
}

/// A peer's refusal of this start of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(super) by: NodeId,
    pub(super) why: Refusal,
    pub(super) seen_at: Option<SocketAddr>,
}

impl Refused {
    /// Whether the node is no longer in the fleet.
    pub(crate) fn is_removal(&self) -> bool {
        self.why == Refusal::Removed
    }

    /// What is wrong with the data folder of `node`, and what to do.
    pub(crate) fn describe(&self, node: &str) -> String {
        let advice = "to add this host to the fleet, rename the folder, which may have data of projects, and run `longshore join`";
        let at = |text: &str| self.seen_at.map(|at| format!("{text}{at}")).unwrap_or_default();
        match self.why {
            Refusal::Runs => {
                format!("this state directory is a copy of node {node}{}; {advice}", at(", which runs at "))
            }
            Refusal::Rival(_) => format!(
                "this state directory is a copy of node {node}{}; {advice}",
                at(", which is starting at ")
            ),
            Refusal::Copy => format!(
                "this state directory is a copy of node {node}, which has since run from another \
                 copy{}; {advice}",
                at(", last at ")
            ),
            Refusal::Removed => format!("node {node} was removed from the fleet; {advice}"),
            Refusal::Older | Refusal::Behind(_) => format!(
                "this state directory holds an older state of node {node}: writes that the node has \
                 acknowledged are missing here; {advice}"
            ),
        }
    }
}

impl Lineage {
    /// Claims this start at all known peers. It may take part if they agree or do not answer.
    ///
    /// # Errors
    /// If a peer refuses: this process must end.
    pub(crate) async fn claim_start(&self) -> Result<(), Refused> {
        let entered = self.claim_at_all_peers().await;
        match entered {
            Ok(()) => self.state.lock().accepted = true,
            Err(_) => self.withdraw().await,
        }
        entered
    }

    async fn claim_at_all_peers(&self) -> Result<(), Refused> {
        let began = Instant::now();
        let mut deadline = None;
        let claims = self.register.addresses().into_iter().map(|(node, at)| self.claim_once(Some(node), at));
        let mut answers = stream::iter(claims).buffer_unordered(CLAIMS_AT_A_TIME);
        let mut rivals = Vec::new();
        while let Ok(Some(answer)) =
            Runtime::timeout_at(deadline.unwrap_or(began + FIRST_REPLY_TIMEOUT), answers.next()).await
        {
            // `Ok(false)` can also be an error of the transport, which says nothing about speed.
            if answer != Ok(false) {
                deadline.get_or_insert(began + ENTRY_TIMEOUT_MIN.max(began.elapsed() * SLOWEST_TO_FASTEST));
            }
            match answer {
                Ok(_) => {}
                Err(Refused { by, why: Refusal::Rival(_), .. }) => rivals.push(by),
                Err(refused) => return Err(refused),
            }
        }
        drop(answers);
        for peer in rivals {
            self.claim(peer).await?;
        }
        Ok(())
    }

    /// Claims this start again at a peer that refused a connection, unless such a claim is running.
    pub(super) fn claim_again(self: &Arc<Self>, peer: NodeId) {
        if !self.claiming.lock().insert(peer) {
            return;
        }
        let lineage = Arc::clone(self);
        Runtime::run_task("claim", async move {
            if let Err(refused) = lineage.claim(peer).await {
                lineage.refuse(refused);
            }
            lineage.claiming.lock().remove(&peer);
        });
    }

    /// Claims this start at a peer. If another copy of the folder is starting, the one with the
    /// lower id ends, and the other repeats its claim.
    async fn claim(&self, peer: NodeId) -> Result<(), Refused> {
        loop {
            let Some(address) = self.register.address_of(peer) else { return Ok(()) };
            match self.claim_once(Some(peer), address).await {
                Err(Refused { why: Refusal::Rival(rival), .. }) if rival.id < self.start().id => {
                    Runtime::sleep(RIVAL_PAUSE).await;
                }
                other => return other.map(drop),
            }
        }
    }

    /// Claims this start at an address, and returns whether a node there agreed. No reply is no
    /// refusal: the peer decides when the two connect.
    pub(super) async fn claim_once(
        &self,
        peer: Option<NodeId>,
        address: SocketAddr,
    ) -> Result<bool, Refused> {
        let Some(transport) = self.transport() else { return Ok(false) };
        let claim = Claim { lives: self.starts.clone(), position: self.log.position() };
        let request = wire::encode_reply(&ClaimRequest { claim, address: self.address });
        let (peer, reply) = match transport.claim(peer, address, request, CLAIM_TIMEOUT).await {
            Ok(answer) => answer,
            Err(ClaimError::Unknown) => return Ok(false),
            // Believe only a known node. An unknown one may belong to a fleet that was restored
            // from a snapshot of this one, where all nodes of this fleet count as removed.
            Err(ClaimError::Removed(by)) if self.register.address_of(by).is_some() => {
                return Err(Refused { by, why: Refusal::Removed, seen_at: None });
            }
            Err(error) => {
                tracing::debug!(?peer, %error, "no reply to a claim");
                return Ok(false);
            }
        };
        match wire::decode_reply(&reply) {
            Ok(ClaimReply::Agreed { others }) => {
                self.learn_address(peer, address);
                self.learn_addresses(&others);
                Ok(true)
            }
            // The peer knows of a later write than the claim had. This process has made it since.
            Ok(ClaimReply::Refused { why: Refusal::Behind(position), .. })
                if self.log.position() >= position =>
            {
                Ok(false)
            }
            Ok(ClaimReply::Refused { why, seen_at }) => Err(Refused { by: peer, why, seen_at }),
            Err(error) => {
                tracing::warn!(%peer, %error, "cannot decode the reply to a claim");
                Ok(false)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use longshore_core::lineage::Start;
    use longshore_raft::transport::{BoxFuture, Lane, Transport, TransportError, TransportRef};
    use longshore_storage::log::MemLog;

    use super::*;

    const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7400);

    /// Node 2 agrees, and node 3 knows a rival that wins. Each replies after its delay.
    struct SlowPeers([Duration; 2]);

    impl Transport for SlowPeers {
        fn claim(
            &self,
            to: Option<NodeId>,
            _: SocketAddr,
            _: Bytes,
            _: Duration,
        ) -> BoxFuture<Result<(NodeId, Bytes), ClaimError>> {
            let peer = to.unwrap();
            let rival = Refusal::Rival(Start { number: 1, id: u64::MAX });
            let (delay, reply) = match peer {
                NodeId(2) => (self.0[0], ClaimReply::Agreed { others: Vec::new() }),
                _ => (self.0[1], ClaimReply::Refused { why: rival, seen_at: None }),
            };
            Box::pin(async move {
                Runtime::sleep(delay).await;
                Ok((peer, wire::encode_reply(&reply)))
            })
        }

        fn request(
            &self,
            _: NodeId,
            _: Lane,
            _: Bytes,
            _: Duration,
        ) -> BoxFuture<Result<Bytes, TransportError>> {
            unreachable!("a start only claims")
        }

        fn cancel_pending(&self, _: NodeId) {}

        fn set_peers(&self, _: Vec<(NodeId, SocketAddr)>, _: Vec<NodeId>) {}

        fn local_addr(&self) -> SocketAddr {
            ADDRESS
        }

        fn close(&self) -> BoxFuture<()> {
            Box::pin(async {})
        }
    }

    /// Whether the start hears of its rival, and for how many milliseconds it waits.
    async fn start_with(delays_ms: [u64; 2]) -> (bool, u128) {
        let lineage = Lineage::begin(NodeId(1), 1, ADDRESS, Arc::new(MemLog::new())).await.unwrap();
        lineage.update_members(&[(NodeId(2), ADDRESS), (NodeId(3), ADDRESS)], &[]);
        let transport: TransportRef = Arc::new(SlowPeers(delays_ms.map(Duration::from_millis)));
        lineage.set_transport(&transport);
        let began = Instant::now();
        (lineage.claim_start().await.is_err(), began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn start_on_a_busy_machine_hears_of_its_rival() {
        assert!(start_with([300, 700]).await.0);
    }

    #[tokio::test(start_paused = true)]
    async fn start_waits_only_briefly_for_dead_peers() {
        assert_eq!(start_with([10, 60_000]).await, (false, 150));
        assert_eq!(start_with([60_000, 60_000]).await, (false, 1_000));
    }
}
