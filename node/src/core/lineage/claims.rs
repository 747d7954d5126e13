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

/// How long a start waits for replies to its claims. A peer that replies later still decides before
/// the two connect. The wait covers the case that two copies of a folder start together.
const ENTRY_TIMEOUT: Duration = Duration::from_millis(150);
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
        let deadline = Instant::now() + ENTRY_TIMEOUT;
        let claims = self.register.addresses().into_iter().map(|(node, at)| self.claim_once(Some(node), at));
        let mut answers = stream::iter(claims).buffer_unordered(CLAIMS_AT_A_TIME);
        let mut rivals = Vec::new();
        while let Ok(Some(answer)) = Runtime::timeout_at(deadline, answers.next()).await {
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
