//! Joining: a node without a certificate sends one request to the fleet and gets one reply.
//!
//! The joining node knows the fingerprint of the fleet's CA from its token. It sends nothing before
//! the server has shown a certificate signed by that CA. The server accepts one request per
//! connection, and limits its size and the number of concurrent joins.
//!
//! Must never: interpret a request. The [`super::JoinHandler`] decides on it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use longshore_core::Runtime;
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::sync::OwnedSemaphorePermit;

use super::BoxFuture;
use super::endpoint::Core;
use super::frame::reason_bytes;
use super::link::{CloseCode, close};
use super::name;
use super::pki::fingerprint;
use super::quic::QuicSocket;
use super::tls::{self, TlsError};
use super::validity::ValidFrom;

/// Most bytes of a join request or of its reply.
pub const JOIN_MAX_BYTES: usize = 64 << 10;

/// Time limit for receiving the request after a joining node has connected.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the fleet's decision. It allows for several elections and a write to the log.
pub const DECISION_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the server waits until the reply has been read.
const LINGER: Duration = Duration::from_secs(2);
/// Time limit for connecting to one address.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a joining node waits for the reply. Longer than [`DECISION_TIMEOUT`].
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Most addresses to try. A longer list is a mistake.
pub const ADDRESSES_MAX: usize = 64;

/// The first byte of a reply is [`GRANTED`] or [`REFUSED`].
pub(super) const GRANTED: u8 = 0;
pub(super) const REFUSED: u8 = 1;

/// Why joining failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The request was not sent. Retry later, or with other addresses.
    #[error("no node of the fleet could be reached: {}", list(.0))]
    Unreachable(Vec<(SocketAddr, String)>),
    /// The request was not sent. Either the token or the address is wrong.
    #[error(
        "the node at {address} belongs to another fleet than the join token \
         (the fingerprint of its CA is {}, not {}), or the fleet has rotated its keys; \
         `longshore token create` on one of its hosts makes a new token",
        hex(.found), hex(.expected)
    )]
    CaMismatch { address: SocketAddr, expected: [u8; 32], found: [u8; 32] },
    /// The request was not sent, because this host's clock is behind the fleet's certificates.
    #[error("{0}")]
    Clock(String),
    #[error("the fleet refused the join: {0}")]
    Refused(String),
    /// The request was sent but not answered, so the node may have joined. Retrying with the same
    /// key is safe only if the fleet recognises the key.
    #[error("no reply from {address}, so this node may or may not have joined: {reason}")]
    NoReply { address: SocketAddr, reason: String },
    /// The server does not follow this protocol, or the request exceeds a limit.
    #[error("{0}")]
    Protocol(String),
}

impl From<TlsError> for JoinError {
    fn from(error: TlsError) -> Self {
        Self::Protocol(error.to_string())
    }
}

fn list(failures: &[(SocketAddr, String)]) -> String {
    let each: Vec<String> = failures.iter().map(|(address, reason)| format!("{address}: {reason}")).collect();
    each.join("; ")
}

fn hex(fingerprint: &[u8; 32]) -> String {
    data_encoding::HEXLOWER.encode(&fingerprint[..8])
}

/// Sends a join request to the fleet whose CA certificate has the fingerprint `authority`. Tries
/// `addresses` in order until one accepts the request. `body` and the reply have at most
/// [`JOIN_MAX_BYTES`].
pub fn request(
    socket: QuicSocket,
    addresses: Vec<SocketAddr>,
    authority: [u8; 32],
    body: Bytes,
    crypto: Option<CryptoProvider>,
) -> BoxFuture<Result<Bytes, JoinError>> {
    Box::pin(try_each(socket, addresses, authority, body, crypto))
}

async fn try_each(
    socket: QuicSocket,
    addresses: Vec<SocketAddr>,
    authority: [u8; 32],
    body: Bytes,
    crypto: Option<CryptoProvider>,
) -> Result<Bytes, JoinError> {
    if body.len() > JOIN_MAX_BYTES {
        let len = body.len();
        return Err(JoinError::Protocol(format!(
            "a join request of {len} bytes is over the limit of {JOIN_MAX_BYTES} bytes"
        )));
    }
    if addresses.len() > ADDRESSES_MAX {
        return Err(JoinError::Protocol(format!(
            "{} addresses are over the limit of {ADDRESSES_MAX}",
            addresses.len()
        )));
    }
    let crypto = Arc::new(crypto.unwrap_or_else(tls::default_crypto));
    let mut secret = [0u8; 32];
    Runtime::entropy(&mut secret);
    let endpoint = socket
        .endpoint(tls::endpoint_config(&secret), None)
        .map_err(|e| JoinError::Protocol(format!("the UDP socket cannot be used: {e}")))?;
    let mut failures = Vec::new();
    let mut rejection = None;
    for address in addresses {
        let verifier = Arc::new(AuthorityVerifier::new(authority, crypto.clone()));
        let config = tls::joiner_config(verifier.clone(), &crypto)?;
        match ask(&endpoint, config, address, body.clone()).await {
            Ok(reply) => return finish(&endpoint, reply),
            Err(AttemptError::Unsent(reason)) => match verifier.rejection() {
                Some(CertificateRejection::Authority(found)) => {
                    rejection = Some(JoinError::CaMismatch { address, expected: authority, found });
                }
                Some(CertificateRejection::Clock(error)) => rejection = Some(JoinError::Clock(error)),
                None => failures.push((address, reason)),
            },
            Err(AttemptError::Unanswered(reason)) => return Err(JoinError::NoReply { address, reason }),
        }
    }
    Err(rejection.unwrap_or(JoinError::Unreachable(failures)))
}

fn finish(endpoint: &quinn::Endpoint, mut reply: Bytes) -> Result<Bytes, JoinError> {
    endpoint.close((CloseCode::Done as u32).into(), b"");
    if reply.is_empty() {
        return Err(JoinError::Protocol("the reply is empty".into()));
    }
    let rest = reply.split_off(1);
    match reply[0] {
        GRANTED => Ok(rest),
        REFUSED => Err(JoinError::Refused(String::from_utf8_lossy(&rest).into_owned())),
        other => Err(JoinError::Protocol(format!("the reply begins with the unknown byte {other}"))),
    }
}

/// Why an attempt with one address failed.
enum AttemptError {
    Unsent(String),
    Unanswered(String),
}

async fn ask(
    endpoint: &quinn::Endpoint,
    config: quinn::ClientConfig,
    address: SocketAddr,
    body: Bytes,
) -> Result<Bytes, AttemptError> {
    let unsent = |e: &dyn fmt::Display| AttemptError::Unsent(e.to_string());
    let connecting = endpoint.connect_with(config, address, name::ANY_NODE).map_err(|e| unsent(&e))?;
    let connection = match Runtime::timeout(CONNECT_TIMEOUT, connecting).await {
        Ok(connection) => connection.map_err(|e| unsent(&e))?,
        Err(_) => {
            return Err(AttemptError::Unsent(format!("no answer within {} s", CONNECT_TIMEOUT.as_secs())));
        }
    };
    let (mut send, mut recv) = connection.open_bi().await.map_err(|e| unsent(&e))?;
    let exchange = async {
        send.write_all(&body).await.map_err(|e| e.to_string())?;
        send.finish().map_err(|e| e.to_string())?;
        recv.read_to_end(JOIN_MAX_BYTES + 1).await.map_err(|e| e.to_string())
    };
    let reason = match Runtime::timeout(REPLY_TIMEOUT, exchange).await {
        Ok(Ok(reply)) => return Ok(reply.into()),
        Ok(Err(reason)) => reason,
        Err(_) => format!("timed out after {} s", REPLY_TIMEOUT.as_secs()),
    };
    match connection.close_reason() {
        // The server sends these codes only before it reads a request.
        Some(error) if matches!(CloseCode::of(&error), Some(CloseCode::Busy | CloseCode::Unauthorised)) => {
            Err(AttemptError::Unsent(error.to_string()))
        }
        _ => Err(AttemptError::Unanswered(reason)),
    }
}

/// Accepts the certificates of all nodes whose CA has the expected fingerprint.
struct AuthorityVerifier {
    expected: [u8; 32],
    crypto: Arc<CryptoProvider>,
    /// Why the last certificate was rejected, if there is a specific reason.
    rejection: Mutex<Option<CertificateRejection>>,
}

/// Why a certificate was rejected.
#[derive(Debug, Clone)]
enum CertificateRejection {
    /// It was signed by another CA, which has this fingerprint.
    Authority([u8; 32]),
    /// This host's clock is behind the start of its validity.
    Clock(String),
}

impl fmt::Debug for AuthorityVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuthorityVerifier")
    }
}

impl AuthorityVerifier {
    fn new(expected: [u8; 32], crypto: Arc<CryptoProvider>) -> Self {
        Self { expected, crypto, rejection: Mutex::new(None) }
    }

    fn rejection(&self) -> Option<CertificateRejection> {
        self.rejection.lock().clone()
    }
}

impl ServerCertVerifier for AuthorityVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(authority) = intermediates.iter().find(|c| fingerprint(c) == self.expected) else {
            let shown = intermediates.last().unwrap_or(end_entity);
            *self.rejection.lock() = Some(CertificateRejection::Authority(fingerprint(shown)));
            return Err(CertificateError::UnknownIssuer.into());
        };
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        let algorithms = self.crypto.signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(end_entity)?;
        if let Some(error) = ValidFrom::of(end_entity).ok().and_then(ValidFrom::clock_error) {
            *self.rejection.lock() = Some(CertificateRejection::Clock(error));
        }
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms)?;
        let bad_name = |_| rustls::Error::from(CertificateError::NotValidForName);
        let fleet = name::fleet_of(authority).map_err(bad_name)?;
        name::node_id_of(end_entity, fleet).map_err(bad_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.crypto.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.crypto.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.crypto.signature_verification_algorithms.supported_schemes()
    }
}

/// Serves one joining node. `_handshake` is held until the end, so that joining nodes count against
/// the limit of handshakes.
pub(super) async fn serve(core: &Core, connection: quinn::Connection, _handshake: OwnedSemaphorePermit) {
    let Some(handler) = &core.join else {
        return close(&connection, CloseCode::Unauthorised, "this node does not accept join requests");
    };
    let Ok(_permit) = core.joins.clone().try_acquire_owned() else {
        return close(&connection, CloseCode::Busy, "too many nodes are joining; try again");
    };
    let read = async {
        let (send, mut recv) = connection.accept_bi().await.map_err(|e| e.to_string())?;
        let body = recv.read_to_end(JOIN_MAX_BYTES).await.map_err(|e| e.to_string())?;
        Ok::<_, String>((send, Bytes::from(body)))
    };
    let (mut send, body) = match Runtime::timeout(REQUEST_TIMEOUT, read).await {
        Ok(Ok(request)) => request,
        Ok(Err(reason)) => {
            tracing::debug!(address = %connection.remote_address(), reason, "join request not received");
            return close(
                &connection,
                CloseCode::Violation,
                "the join request is missing or over the size limit",
            );
        }
        Err(_) => return close(&connection, CloseCode::Violation, "the join request did not arrive in time"),
    };
    let decided =
        Runtime::timeout(DECISION_TIMEOUT, handler.on_join(connection.remote_address(), body)).await;
    let mut reply = BytesMut::new();
    match decided {
        Ok(Ok(body)) if body.len() <= JOIN_MAX_BYTES => {
            reply.extend_from_slice(&[GRANTED]);
            reply.extend_from_slice(&body);
        }
        Ok(Err(reason)) => {
            reply.extend_from_slice(&[REFUSED]);
            reply.extend_from_slice(&reason_bytes(reason));
        }
        // The fleet has already decided, so report an unknown outcome and not a refusal.
        Ok(Ok(_)) => return close(&connection, CloseCode::Violation, "the reply is over the size limit"),
        Err(_) => return close(&connection, CloseCode::Shutdown, "the fleet did not decide in time"),
    }
    if send.write_chunk(reply.freeze()).await.is_ok() && send.finish().is_ok() {
        // Closing the connection at once could discard the reply before it is read.
        let _ = Runtime::timeout(LINGER, connection.closed()).await;
    }
}

#[cfg(test)]
#[path = "join_tests.rs"]
mod tests;
