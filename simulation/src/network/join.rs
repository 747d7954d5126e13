//! Joining over the memory transport: first a hello that shows who is there, then a single request.
//!
//! As in production, a joiner sends the request only after the other side has shown the fleet's
//! authority. It can distinguish a request that was certainly not delivered from one that may have
//! been.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::Runtime;
use longshore_node::ports::Seed;
use longshore_raft::transport::join::{
    ADDRESSES_MAX, CONNECT_TIMEOUT, DECISION_TIMEOUT, JOIN_MAX_BYTES, JoinError, REPLY_TIMEOUT,
};
use longshore_raft::transport::{BoxFuture, JoinHandler};

use super::fabric::{Fabric, Outgoing};
use super::packet::{Answer, Failure, Kind, Payload, ReturnAddress};
use super::process::Process;
use crate::trace::Checksum;

/// Parses seeds as addresses. The simulation has no host names.
pub(super) fn resolve(seeds: &[Seed]) -> Result<Vec<SocketAddr>, JoinError> {
    let addresses: Vec<SocketAddr> = seeds.iter().filter_map(|seed| seed.parse().ok()).collect();
    if addresses.is_empty() {
        return Err(JoinError::Protocol(format!("no address to join at: {}", seeds.join("; "))));
    }
    if addresses.len() > ADDRESSES_MAX {
        return Err(JoinError::Protocol(format!("more than {ADDRESSES_MAX} addresses to join")));
    }
    Ok(addresses)
}

/// Why a join through one address failed.
enum JoinFailure {
    Unsent(String),
    Mismatch([u8; 32]),
    Unanswered(String),
    Refused(String),
}

/// Implements [`longshore_node::ports::Network::join`].
pub(super) async fn request(
    fabric: Arc<Fabric>,
    process: Arc<Process>,
    seeds: Vec<Seed>,
    authority: [u8; 32],
    body: Bytes,
) -> Result<Bytes, JoinError> {
    let len = body.len();
    if len > JOIN_MAX_BYTES {
        return Err(JoinError::Protocol(format!(
            "a join request of {len} bytes is over the limit of {JOIN_MAX_BYTES} bytes"
        )));
    }
    let from = fabric.ephemeral(process.host);
    let mut failures = Vec::new();
    let mut mismatch = None;
    for address in resolve(&seeds)? {
        match ask(&fabric, &process, from, address, authority, body.clone()).await {
            Ok(reply) => return Ok(reply),
            Err(JoinFailure::Unsent(reason)) => failures.push((address, reason)),
            Err(JoinFailure::Mismatch(found)) => {
                mismatch = Some(JoinError::CaMismatch { address, expected: authority, found });
            }
            Err(JoinFailure::Unanswered(reason)) => return Err(JoinError::NoReply { address, reason }),
            Err(JoinFailure::Refused(reason)) => return Err(JoinError::Refused(reason)),
        }
    }
    Err(mismatch.unwrap_or(JoinError::Unreachable(failures)))
}

async fn ask(
    fabric: &Fabric,
    process: &Arc<Process>,
    from: SocketAddr,
    address: SocketAddr,
    authority: [u8; 32],
    body: Bytes,
) -> Result<Bytes, JoinFailure> {
    // Only nodes listen.
    let host = fabric.host_at(address).filter(|host| fabric.address_of(*host) == address);
    let Some(host) = host else { return Err(JoinFailure::Unsent("nobody listens there".into())) };
    let draft = |kind, bytes: &[u8], payload| Outgoing {
        from: process.host,
        to: host,
        kind,
        lane: None,
        len: bytes.len(),
        digest: Checksum::of(bytes),
        payload,
    };
    let hello = exchange(process, CONNECT_TIMEOUT, |sender| {
        fabric.send(draft(Kind::JoinHello, &[], Payload::JoinHello { sender }));
    });
    let shown = match hello.await {
        Ok(Ok(shown)) => shown,
        Ok(Err(failure)) => return Err(JoinFailure::Unsent(format!("{failure:?}"))),
        Err(timeout) => return Err(JoinFailure::Unsent(timeout)),
    };
    if *shown != authority {
        let found = shown[..].try_into().expect("the fingerprint of an authority has 32 bytes");
        return Err(JoinFailure::Mismatch(found));
    }
    let asked = exchange(process, REPLY_TIMEOUT, |sender| {
        let payload = Payload::JoinRequest { body: body.clone(), from, sender };
        fabric.send(draft(Kind::JoinRequest, &body, payload));
    });
    match asked.await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(Failure::Refused(reason))) => Err(JoinFailure::Refused(reason)),
        Ok(Err(Failure::Busy(reason))) => Err(JoinFailure::Unsent(reason.into())),
        Ok(Err(failure)) => Err(JoinFailure::Unanswered(format!("{failure:?}"))),
        Err(timeout) => Err(JoinFailure::Unanswered(timeout)),
    }
}

/// Sends a message and waits for its answer.
pub(super) async fn exchange(
    process: &Arc<Process>,
    timeout: Duration,
    send: impl FnOnce(ReturnAddress),
) -> Result<Answer, String> {
    let (sender, answered) = process.expect_answer(None).expect("only requests on lanes are limited");
    let _forget = RequestGuard { process: process.clone(), request: sender.request };
    send(sender);
    match Runtime::timeout(timeout, answered).await {
        Ok(answer) => Ok(answer.unwrap_or(Err(Failure::NoReply("the process ended")))),
        Err(_) => Err(format!("nothing within {} s", timeout.as_secs())),
    }
}

/// Removes a pending request when dropped.
pub(super) struct RequestGuard {
    pub(super) process: Arc<Process>,
    pub(super) request: u64,
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.process.forget(self.request);
    }
}

/// Lets the fleet decide about a join request, within the time limit.
pub(super) fn decide(handler: Arc<dyn JoinHandler>, from: SocketAddr, body: Bytes) -> BoxFuture<Answer> {
    Box::pin(async move {
        match Runtime::timeout(DECISION_TIMEOUT, handler.on_join(from, body)).await {
            Ok(Ok(reply)) if reply.len() > JOIN_MAX_BYTES => {
                Err(Failure::NoReply("the reply is over the limit"))
            }
            Ok(decision) => decision.map_err(Failure::Refused),
            Err(_) => Err(Failure::NoReply("the fleet did not decide in time")),
        }
    })
}
