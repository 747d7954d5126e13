//! The TLS and QUIC settings of tunnels.

use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicServerConfig;
use rustls::crypto::CryptoProvider;

use super::socket::{ConnectionIds, ResetKey, SharedSocket};
use crate::transport::batching::{self, Turn};
use crate::transport::pki::Identity;
use crate::transport::quic::StartError;
use crate::transport::tls::{self, RuntimeProvider, TlsError};
use crate::transport::verifier::PeerVerifier;

const ALPN: &[u8] = b"longshore-tunnel/1";
/// The purpose of the key for stateless resets, with which a restarted proxy tells its peers.
const RESET_SECRET: &str = "longshore tunnel stateless reset";

/// Streams survive a network failure of this length, unless the node gives the peer up earlier.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The dialling side sends a packet after this much silence.
const KEEP_ALIVE: Duration = Duration::from_millis(500);
const INITIAL_RTT: Duration = Duration::from_millis(33);
/// Most unread bytes of one stream. A connection has no such limit, so that slow clients never
/// block the others.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Most bytes sent on a connection and not acknowledged.
const SEND_WINDOW_BYTES: u64 = 16 << 20;
pub(super) const STREAMS_AT_FIRST: u32 = 256;

/// Most connection attempts that wait to be accepted, and most bytes buffered for them.
const INCOMING_MAX: usize = 256;
const INCOMING_BYTES_MAX: u64 = 1 << 20;

pub(super) fn endpoint(
    identity: &Identity,
    socket: &Arc<SharedSocket>,
) -> Result<quinn::Endpoint, StartError> {
    let crypto = Arc::new(tls::default_crypto());
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &identity.key().derive(RESET_SECRET));
    let mut config = quinn::EndpointConfig::new(Arc::new(ResetKey(key, socket.clone())));
    let for_ids = socket.clone();
    config.cid_generator(move || Box::new(ConnectionIds(for_ids.clone())));
    let mut client = tls::client_config(identity, &crypto, &[ALPN])?;
    client.transport_config(transport(0, Some(KEEP_ALIVE)));
    let mut endpoint =
        batching::endpoint(config, Some(server(identity, crypto)?), socket.clone(), Turn::Last)?;
    endpoint.set_default_client_config(client);
    Ok(endpoint)
}

fn server(identity: &Identity, crypto: Arc<CryptoProvider>) -> Result<quinn::ServerConfig, TlsError> {
    let verifier = Arc::new(PeerVerifier::new(identity, &crypto));
    let presented = tls::Presented::new(identity, &crypto)?;
    let mut tls = rustls::ServerConfig::builder_with_details(crypto, Arc::new(RuntimeProvider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::new)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(presented);
    tls.alpn_protocols = vec![ALPN.to_vec()];
    // Sessions must not be resumed, so that a removed node has to show its certificate again.
    tls.send_tls13_tickets = 0;
    let tls = QuicServerConfig::try_from(tls).map_err(TlsError::new)?;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(tls));
    config
        .transport_config(transport(STREAMS_AT_FIRST, None))
        .max_incoming(INCOMING_MAX)
        .incoming_buffer_size_total(INCOMING_BYTES_MAX);
    Ok(config)
}

fn transport(streams: u32, keep_alive: Option<Duration>) -> Arc<quinn::TransportConfig> {
    let mut config = quinn::TransportConfig::default();
    config
        .max_idle_timeout(IDLE_TIMEOUT.try_into().ok())
        .keep_alive_interval(keep_alive)
        .initial_rtt(INITIAL_RTT)
        .max_concurrent_bidi_streams(streams.into())
        .max_concurrent_uni_streams(0u32.into())
        .datagram_receive_buffer_size(None)
        .stream_receive_window(STREAM_WINDOW_BYTES.into())
        .receive_window(quinn::VarInt::MAX)
        .send_window(SEND_WINDOW_BYTES);
    Arc::new(config)
}
