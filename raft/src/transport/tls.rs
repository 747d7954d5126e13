//! Settings for TLS 1.3 and QUIC: trusted certificates, limits, and sources of time and randomness.
//!
//! A peer must present a certificate for the dialled node id that `verifier` accepts. A joining
//! node has no certificate, and can use only the join protocol.
//!
//! Time and randomness come from [`Runtime`], so that simulations control them. The only exception
//! is the key exchange, for which simulations pass their own [`CryptoProvider`].

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use longshore_core::Runtime;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::ResolvesClientCert;
use rustls::crypto::{CryptoProvider, GetRandomFailed, SecureRandom};
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::time_provider::TimeProvider;

use super::lanes::STREAMS;
use super::pki::Identity;
use super::verifier::PeerVerifier;

/// The protocol between peers. ALPN selects the protocol of a connection, and an incompatible
/// change needs a new name. `longshore-ops/1` is reserved for operators' tools.
pub(super) const ALPN_RAFT: &[u8] = b"longshore-raft/2";
/// The version of release 0.1.0, whose greetings contain no data version.
pub(super) const ALPN_RAFT_1: &[u8] = b"longshore-raft/1";
pub(super) const ALPN_CLAIM: &[u8] = b"longshore-claim/1";
pub(super) const ALPN_JOIN: &[u8] = b"longshore-join/1";

/// A connection is closed after this much silence. This only frees the resources of a dead peer;
/// the failure detector notices its death much earlier.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// An idle connection sends a packet after this time, so that it survives while a slow reply is
/// pending. Nodes that exchange heartbeats never need it.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// The assumed round trip time before the first measurement. A lost first packet is sent again
/// after three times this.
const INITIAL_RTT: Duration = Duration::from_millis(33);

/// A receiver acknowledges packets after this many, or after [`ACK_DELAY`]. RFC 9000 recommends
/// every second packet and 25 ms. Most requests are answered sooner, and the reply carries the
/// acknowledgement; a separate packet would cost as much as the reply.
const ACK_EVERY_PACKETS: u32 = 10;
const ACK_DELAY: Duration = Duration::from_millis(5);

/// Most unread bytes that a peer may send on one stream. Allows 40 MB/s at a round trip time of
/// 50 ms.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;

/// Number of streams on which this node receives data: the peer's requests, and replies to its own.
const INBOUND_STREAMS: u32 = 2 * STREAMS as u32;

/// Large enough for the full windows of all streams, so that a lane with a slow receiver never
/// blocks the others.
pub(super) const RECEIVE_WINDOW_BYTES: u32 = INBOUND_STREAMS * STREAM_WINDOW_BYTES;

/// Most bytes sent and not acknowledged. Twice the receive window, since windows move before
/// acknowledgements arrive.
const SEND_WINDOW_BYTES: u64 = 2 * RECEIVE_WINDOW_BYTES as u64;

/// Most bytes buffered for a client that has not shown a certificate yet.
pub(super) const UNAUTHENTICATED_WINDOW_BYTES: u32 = 128 << 10;

/// Number of streams that such a client may open, for the greeting or the join request.
const UNAUTHENTICATED_STREAMS: u32 = 1;

/// Number of streams that a peer may open: the greeting and its lanes.
pub(super) const PEER_STREAMS: u32 = STREAMS as u32 + 1;

/// Most connection attempts waiting to be accepted; quinn refuses more. Attempts are accepted as
/// soon as they arrive.
const INCOMING_MAX: usize = 256;

/// Most bytes of early packets buffered for one connection attempt.
const INCOMING_BUFFER_BYTES: u64 = 16 << 10;
/// Most bytes of early packets buffered for all connection attempts.
const INCOMING_BUFFER_TOTAL_BYTES: u64 = 1 << 20;

/// Why a TLS configuration could not be created.
#[derive(Debug, Clone, thiserror::Error)]
#[error("TLS cannot be set up: {0}")]
pub struct TlsError(String);

impl TlsError {
    pub(super) fn new(e: impl fmt::Display) -> Self {
        Self(e.to_string())
    }
}

/// Makes rustls and quinn use the time and randomness of [`Runtime`].
#[derive(Debug)]
pub(super) struct RuntimeProvider;

impl SecureRandom for RuntimeProvider {
    fn fill(&self, buf: &mut [u8]) -> Result<(), GetRandomFailed> {
        Runtime::entropy(buf);
        Ok(())
    }
}

impl TimeProvider for RuntimeProvider {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(Runtime::unix_time_ms())))
    }
}

impl quinn::TimeSource for RuntimeProvider {
    fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(Runtime::unix_time_ms())
    }
}

/// Generates random connection ids.
struct ConnectionIds;

const CONNECTION_ID_BYTES: usize = 8;

impl quinn::ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> quinn::ConnectionId {
        random_connection_id::<CONNECTION_ID_BYTES>()
    }
    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }
    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

fn random_connection_id<const N: usize>() -> quinn::ConnectionId {
    let mut bytes = [0u8; N];
    Runtime::entropy(&mut bytes);
    quinn::ConnectionId::new(&bytes)
}

/// The algorithms of ring for TLS 1.3, with the randomness of [`Runtime`].
pub fn default_crypto() -> CryptoProvider {
    let mut provider = rustls::crypto::ring::default_provider();
    provider.cipher_suites.retain(|suite| suite.tls13().is_some());
    provider.secure_random = &RuntimeProvider;
    provider
}

/// The settings of the endpoint. `secret` creates the stateless reset tokens that tell a peer that
/// its connection no longer exists. It is derived from the node's key, so that a restarted node can
/// tell its peers at once.
pub(super) fn endpoint_config(secret: &[u8; 32]) -> quinn::EndpointConfig {
    let reset_key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, secret);
    let mut config = quinn::EndpointConfig::new(Arc::new(reset_key));
    config.cid_generator(|| Box::new(ConnectionIds));
    let mut seed = [0u8; 32];
    Runtime::entropy(&mut seed);
    config.rng_seed(Some(seed));
    config
}

fn transport_config(streams: u32, receive_window: u32) -> Arc<quinn::TransportConfig> {
    let mut config = quinn::TransportConfig::default();
    let mut acks = quinn::AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(ACK_EVERY_PACKETS.into()).max_ack_delay(Some(ACK_DELAY));
    let idle = quinn::IdleTimeout::try_from(IDLE_TIMEOUT).expect("three seconds fit in QUIC's range");
    config
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .initial_rtt(INITIAL_RTT)
        .max_concurrent_bidi_streams(streams.into())
        .max_concurrent_uni_streams(0u32.into())
        .datagram_receive_buffer_size(None)
        .stream_receive_window(STREAM_WINDOW_BYTES.into())
        .receive_window(receive_window.into())
        .send_window(SEND_WINDOW_BYTES)
        .ack_frequency_config(Some(acks));
    Arc::new(config)
}

/// Presents the certificate that a node has at the time of each handshake.
#[derive(Debug)]
pub(super) struct Presented {
    identity: Identity,
    key: Arc<dyn SigningKey>,
}

impl Presented {
    pub(super) fn new(identity: &Identity, crypto: &CryptoProvider) -> Result<Arc<Self>, TlsError> {
        let key = crypto.key_provider.load_private_key(identity.key().to_rustls()).map_err(TlsError::new)?;
        Ok(Arc::new(Self { identity: identity.clone(), key }))
    }

    fn current(&self) -> Arc<CertifiedKey> {
        Arc::new(CertifiedKey::new(self.identity.chain().into(), Arc::clone(&self.key)))
    }
}

impl ResolvesServerCert for Presented {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ResolvesClientCert for Presented {
    fn resolve(&self, _: &[&[u8]], _: &[rustls::SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// The settings for incoming connections. The handshake verifies a client certificate if there is
/// one. Whether the client needs one is checked after the handshake, since joining nodes have none.
pub(super) fn server_config(
    identity: &Identity,
    crypto: &Arc<CryptoProvider>,
    token_secret: &[u8; 32],
) -> Result<quinn::ServerConfig, TlsError> {
    let verifier = Arc::new(PeerVerifier::new(identity, crypto).with_joiners());
    let mut tls = rustls::ServerConfig::builder_with_details(crypto.clone(), Arc::new(RuntimeProvider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::new)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Presented::new(identity, crypto)?);
    tls.alpn_protocols = [ALPN_RAFT, ALPN_RAFT_1, ALPN_CLAIM, ALPN_JOIN].map(<[u8]>::to_vec).into();
    // Sessions must not be resumed, so that a removed node has to show its certificate again.
    tls.send_tls13_tickets = 0;
    let tls = QuicServerConfig::try_from(tls).map_err(TlsError::new)?;
    let token_key = ring::hkdf::Salt::new(ring::hkdf::HKDF_SHA256, &[]).extract(token_secret);
    let mut config = quinn::ServerConfig::new(Arc::new(tls), Arc::new(token_key));
    config
        .transport_config(transport_config(UNAUTHENTICATED_STREAMS, UNAUTHENTICATED_WINDOW_BYTES))
        .time_source(Arc::new(RuntimeProvider))
        .max_incoming(INCOMING_MAX)
        .incoming_buffer_size(INCOMING_BUFFER_BYTES)
        .incoming_buffer_size_total(INCOMING_BUFFER_TOTAL_BYTES);
    Ok(config)
}

/// The settings for dialling peers. The connection uses the first of `protocols` that the peer
/// supports.
pub(super) fn client_config(
    identity: &Identity,
    crypto: &Arc<CryptoProvider>,
    protocols: &[&[u8]],
) -> Result<quinn::ClientConfig, TlsError> {
    let mut tls = rustls::ClientConfig::builder_with_details(crypto.clone(), Arc::new(RuntimeProvider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::new)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PeerVerifier::new(identity, crypto)))
        .with_client_cert_resolver(Presented::new(identity, crypto)?);
    tls.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    finish_client(tls, PEER_STREAMS)
}

/// The settings for joining. The client has no certificate, and verifies servers with `verifier`.
pub(super) fn joiner_config(
    verifier: Arc<dyn rustls::client::danger::ServerCertVerifier>,
    crypto: &Arc<CryptoProvider>,
) -> Result<quinn::ClientConfig, TlsError> {
    let mut tls = rustls::ClientConfig::builder_with_details(crypto.clone(), Arc::new(RuntimeProvider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::new)?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    tls.alpn_protocols = vec![ALPN_JOIN.to_vec()];
    finish_client(tls, 0)
}

fn finish_client(mut tls: rustls::ClientConfig, streams: u32) -> Result<quinn::ClientConfig, TlsError> {
    tls.resumption = rustls::client::Resumption::disabled();
    let tls = QuicClientConfig::try_from(tls).map_err(TlsError::new)?;
    let mut config = quinn::ClientConfig::new(Arc::new(tls));
    config.transport_config(transport_config(streams, RECEIVE_WINDOW_BYTES));
    config.initial_dst_cid_provider(Arc::new(random_connection_id::<20>));
    Ok(config)
}
