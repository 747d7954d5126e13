//! Sends a call again if the transport has lost it.
//!
//! The transport fails all unanswered requests when a peer is silent for 400 ms, and when a detour
//! begins. That suits consensus, which has other nodes to ask. A user's command has only this one.

use std::time::Duration;

use bytes::Bytes;
use longshore_core::{Instant, NodeId};
use longshore_raft::transport::{Lane, TransportError, TransportRef};

/// A suspicion, the detour that follows it, and the end of that detour each cost one.
const ATTEMPTS: u32 = 4;

/// Only for a call that may arrive twice. All attempts share `timeout`.
pub(crate) async fn send_until_answered(
    transport: &TransportRef,
    node: NodeId,
    lane: Lane,
    call: Bytes,
    timeout: Duration,
) -> Result<Bytes, TransportError> {
    let (began, mut attempts) = (Instant::now(), 1);
    loop {
        let left = timeout.saturating_sub(began.elapsed());
        let reply = transport.request(node, lane, call.clone(), left).await;
        let is_lost =
            matches!(reply, Err(TransportError::NoReply { .. } | TransportError::Unreachable { .. }));
        if !is_lost || attempts == ATTEMPTS || began.elapsed() >= timeout {
            return reply;
        }
        attempts += 1;
    }
}
