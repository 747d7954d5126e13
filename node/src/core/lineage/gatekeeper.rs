//! Decides which start of a peer may connect.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::detector::PeerState;
use longshore_core::lineage::{Claim, Refusal, Start};
use longshore_core::{DataVersion, FormatLevel, NodeId};
use longshore_raft::consensus::formats::Formats;
use longshore_raft::transport::{BoxFuture, Gatekeeper};

use super::Lineage;
use super::claims::{ClaimReply, ClaimRequest};
use super::register::ClaimFailure;
use crate::wire;

/// How long to wait for a sign of life from a peer that counts as alive. The failure detector
/// suspects a node after the same silence.
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(400);

/// Tells the transport which processes may connect.
pub(crate) struct PeerGatekeeper {
    pub(crate) lineage: Arc<Lineage>,
    pub(crate) formats: Arc<Formats>,
}

impl Gatekeeper for PeerGatekeeper {
    fn shown(&self) -> Option<DataVersion> {
        let accepted = self.lineage.state.lock().accepted;
        accepted.then(|| self.lineage.version())
    }

    fn lets_in(&self, peer: NodeId, shown: Option<DataVersion>) -> bool {
        match shown {
            Some(shown) => self.lineage.register.connect(peer, shown),
            // Only release 0.1.0 shows no version. It skips entries that it cannot decode.
            None => self.formats.agreed() == FormatLevel::V0_1,
        }
    }

    fn on_turned_away(&self, by: NodeId) {
        self.lineage.claim_again(by);
    }

    fn on_claim(&self, from: NodeId, claim: Bytes) -> BoxFuture<Result<Bytes, String>> {
        let lineage = Arc::clone(&self.lineage);
        Box::pin(async move {
            let ClaimRequest { claim, address } = wire::decode_reply(&claim)?;
            let start = claim.start().ok_or("the list of starts in the claim is invalid")?;
            let reply = match lineage.decide(from, &claim, start, address).await {
                Ok(()) => {
                    lineage.learn_address(from, address);
                    let mut others = lineage.register.confirmed_addresses();
                    others.retain(|(node, _)| *node != from);
                    ClaimReply::Agreed { others }
                }
                Err(ClaimFailure::Refused(why)) => {
                    let seen_at = lineage.register.address_of(from);
                    // Mostly a heartbeat has overtaken the claim. Only the claimant can tell.
                    if !matches!(why, Refusal::Behind(_)) {
                        tracing::warn!(
                            node = %from, %address, ?why,
                            "refused a node: its state directory is copied or outdated"
                        );
                    }
                    ClaimReply::Refused { why, seen_at }
                }
                Err(ClaimFailure::Storage(error)) => return Err(error.to_string()),
            };
            Ok(wire::encode_reply(&reply))
        })
    }
}

impl Lineage {
    /// Agrees durably to a start of a peer, unless another process of that peer is running.
    async fn decide(
        &self,
        node: NodeId,
        claim: &Claim,
        start: Start,
        address: SocketAddr,
    ) -> Result<(), ClaimFailure> {
        let verdict = self.register.judge(node, claim);
        let is_same = self.register.is_current(node, start);
        if !matches!(verdict, Err(Refusal::Older | Refusal::Behind(_)))
            && !is_same
            && self.is_running_elsewhere(node, start).await
        {
            return Err(ClaimFailure::Refused(Refusal::Runs));
        }
        verdict.map_err(ClaimFailure::Refused)?;
        self.register.claim(node, claim, start, address).await
    }

    /// Whether a process of this peer other than `start` is alive.
    async fn is_running_elsewhere(&self, node: NodeId, start: Start) -> bool {
        let Some(monitor) = self.monitor() else { return false };
        if monitor.state(node) != PeerState::Alive {
            return false;
        }
        monitor
            .incarnation_of(node, LIVENESS_TIMEOUT)
            .await
            .is_some_and(|incarnation| incarnation != start.id)
    }
}
