//! Claims: a new start of a node sends one request to a peer and gets one answer, on a separate
//! connection, before the two connect.
//!
//! Must never: interpret a claim. The [`super::Gatekeeper`] does that.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::Runtime;
use longshore_core::ids::NodeId;
use quinn::ConnectionError;

use super::endpoint::{Core, certified_node};
use super::frame::reason_bytes;
use super::gatekeeper::{CLAIM_MAX_BYTES, ClaimError};

use super::link::{CloseCode, close};
use super::name;

/// Time limit for the whole exchange on the answering node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the answering node waits until the answer has been read.
const LINGER: Duration = Duration::from_secs(1);

/// The first byte of an answer is [`ANSWERED`] or [`REFUSED`].
const ANSWERED: u8 = 0;
const REFUSED: u8 = 1;

/// The TLS alert `no_application_protocol` (RFC 7301) as a QUIC error code (RFC 9001, section 4.8).
const NO_PROTOCOL: u64 = 0x100 + 120;

/// Sends a claim to node `to` at `address`, or to any node of the fleet there.
pub(super) async fn ask(
    core: &Core,
    to: Option<NodeId>,
    address: SocketAddr,
    claim: Bytes,
) -> Result<(NodeId, Bytes), ClaimError> {
    let failed = |e: &dyn std::fmt::Display| ClaimError::Failed(format!("{address}: {e}"));
    let name = to.map_or_else(|| name::ANY_NODE.to_owned(), |node| name::dns_name(node, core.fleet));
    let connecting =
        core.endpoint.connect_with(core.claimant.clone(), address, &name).map_err(|e| failed(&e))?;
    let connection = connecting.await.map_err(|e| match &e {
        ConnectionError::ConnectionClosed(end) if u64::from(end.error_code) == NO_PROTOCOL => {
            ClaimError::Unknown
        }
        _ => failed(&e),
    })?;
    let answers = certified_node(&connection, core.fleet).filter(|node| to.is_none_or(|to| to == *node));
    let Some(node) = answers else {
        close(&connection, CloseCode::Unauthorised, "another node answered");
        return Err(failed(&"another node has this address"));
    };
    // A removed host still has its key, and its address may still be a seed.
    if core.directory.lock().removed.contains(&node) {
        close(&connection, CloseCode::Removed, "this node was removed from the fleet");
        return Err(failed(&"a removed node has this address"));
    }
    let broken = |e: &dyn std::fmt::Display| match connection.close_reason() {
        Some(error) if CloseCode::of(&error) == Some(CloseCode::Removed) => ClaimError::Removed(node),
        _ => failed(e),
    };
    let (mut send, mut recv) = connection.open_bi().await.map_err(|e| broken(&e))?;
    send.write_chunk(claim).await.map_err(|e| broken(&e))?;
    send.finish().map_err(|e| broken(&e))?;
    let mut answer: Bytes = recv.read_to_end(CLAIM_MAX_BYTES + 1).await.map_err(|e| broken(&e))?.into();
    close(&connection, CloseCode::Done, "");
    if answer.is_empty() {
        return Err(failed(&"the answer is empty"));
    }
    let body = answer.split_off(1);
    match answer[0] {
        ANSWERED => Ok((node, body)),
        _ => Err(failed(&String::from_utf8_lossy(&body))),
    }
}

/// Answers the claim of a node whose certificate was verified.
pub(super) async fn serve(core: &Core, from: NodeId, connection: quinn::Connection) {
    let exchange = async {
        let (mut send, mut recv) = connection.accept_bi().await.map_err(|e| e.to_string())?;
        let claim = recv.read_to_end(CLAIM_MAX_BYTES).await.map_err(|e| e.to_string())?;
        let mut reply = Vec::new();
        match core.gatekeeper.on_claim(from, claim.into()).await {
            Ok(answer) => {
                reply.push(ANSWERED);
                reply.extend_from_slice(&answer);
            }
            Err(reason) => {
                reply.push(REFUSED);
                reply.extend_from_slice(&reason_bytes(reason));
            }
        }
        send.write_chunk(reply.into()).await.map_err(|e| e.to_string())?;
        send.finish().map_err(|e| e.to_string())
    };
    match Runtime::timeout(ANSWER_TIMEOUT, exchange).await {
        // Closing the connection at once could discard the answer before it is read.
        Ok(Ok(())) => drop(Runtime::timeout(LINGER, connection.closed()).await),
        Ok(Err(reason)) => {
            tracing::debug!(%from, reason, "claim could not be answered");
            close(&connection, CloseCode::Violation, "the claim is missing or over the size limit");
        }
        Err(_) => close(&connection, CloseCode::Busy, "the claim took too long"),
    }
}
