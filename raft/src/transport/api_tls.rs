//! Accepts connections to the HTTP API over TLS 1.3.
//!
//! Clients may present a certificate, which the handshake verifies. Those without one identify
//! themselves with an access token, or not at all. Browsers can connect: the server's key is P-256,
//! and it lists the authority of users in its request for a certificate, so that a browser asks
//! only people who have one.
//!
//! Must never: decide what a client may do.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use parking_lot::RwLock;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::BoxFuture;
use super::tls::{RuntimeProvider, TlsError, default_crypto};
use super::user_pki::{ServerCertificate, UserAuthority, UserCertificate, read_user_certificate};

/// Time limit for the handshake. It allows many round trips on any network.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the server waits after a failed handshake until the client has read the reason.
const LINGER: Duration = Duration::from_secs(1);

/// The protocol of the API. Browsers also offer `h2`, which the server does not speak.
const ALPN_HTTP: &[u8] = b"http/1.1";

/// The reply to a request without TLS, in the form of the API's errors.
const USE_HTTPS: &str = "HTTP/1.1 400 Bad Request\r\n\
    content-type: application/json\r\n\
    connection: close\r\n\
    \r\n\
    {\"code\":\"invalid\",\"message\":\"this port serves only https; begin the address with https://\"}\n";

/// An encrypted connection to a client.
pub type ApiStream = tokio_rustls::server::TlsStream<TcpStream>;

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The client presented a certificate that is not valid for a user of this fleet.
    #[error("invalid client certificate: {0}")]
    Certificate(String),
    #[error("the client sent plain HTTP instead of TLS")]
    PlainHttp,
    #[error("the client did not complete the TLS handshake within {} s", HANDSHAKE_TIMEOUT.as_secs())]
    Timeout,
    /// The client broke off, or does not support TLS 1.3 or HTTP/1.1.
    #[error("the TLS handshake failed: {0}")]
    Failed(String),
}

/// Accepts the API's connections.
pub struct ApiAcceptor {
    /// With the CA of users.
    config: RwLock<(CertificateDer<'static>, Arc<rustls::ServerConfig>)>,
    /// The reply to a request without TLS.
    refusal: &'static str,
}

impl fmt::Debug for ApiAcceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApiAcceptor")
    }
}

impl ApiAcceptor {
    /// For a port whose clients speak Redis's protocol.
    #[must_use]
    pub fn for_redis(self) -> Self {
        Self { refusal: "-ERR this port needs TLS\r\n", ..self }
    }

    /// Accepts clients with certificates of `authority`, and clients without a certificate.
    pub fn new(authority: &UserAuthority, server: &ServerCertificate) -> Result<Self, TlsError> {
        let authority = CertificateDer::from(authority.certificate().to_vec());
        let config = server_config(&authority, server)?;
        Ok(Self { refusal: USE_HTTPS, config: RwLock::new((authority, config)) })
    }

    /// Uses this authority and another server certificate for new connections.
    pub fn replace(&self, authority: &UserAuthority, server: &ServerCertificate) -> Result<(), TlsError> {
        *self.config.write() = Self::new(authority, server)?.config.into_inner();
        Ok(())
    }

    /// The fingerprint of the present authority.
    pub fn authority(&self) -> [u8; 32] {
        super::pki::fingerprint(&self.config.read().0)
    }

    /// Performs the handshake, and returns the encrypted stream and the client's certificate if it
    /// has presented one. Takes up to [`HANDSHAKE_TIMEOUT`], so each connection needs its own task.
    pub fn accept(
        &self,
        stream: TcpStream,
    ) -> BoxFuture<Result<(ApiStream, Option<UserCertificate>), HandshakeError>> {
        let (authority, config) = self.config.read().clone();
        let (acceptor, refusal) = (TlsAcceptor::from(config), self.refusal);
        Box::pin(async move {
            let handshake = Runtime::timeout(HANDSHAKE_TIMEOUT, handshake(acceptor, stream, refusal));
            let stream = match handshake.await {
                Ok(Ok(stream)) => stream,
                Ok(Err((error, stream))) => {
                    linger(stream).await;
                    return Err(error);
                }
                Err(_) => return Err(HandshakeError::Timeout),
            };
            let Some([certificate, ..]) = stream.get_ref().1.peer_certificates() else {
                return Ok((stream, None));
            };
            let user = read_user_certificate(certificate, &authority);
            let user = user.map_err(|e| HandshakeError::Certificate(e.to_string()))?;
            Ok((stream, Some(user)))
        })
    }
}

fn server_config(
    authority: &CertificateDer<'static>,
    server: &ServerCertificate,
) -> Result<Arc<rustls::ServerConfig>, TlsError> {
    let crypto = Arc::new(default_crypto());
    let mut roots = RootCertStore::empty();
    roots.add(authority.clone()).map_err(TlsError::new)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto.clone())
        .allow_unauthenticated()
        .build()
        .map_err(TlsError::new)?;
    let mut config = rustls::ServerConfig::builder_with_details(crypto, Arc::new(RuntimeProvider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::new)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(server.chain(), server.key())
        .map_err(TlsError::new)?;
    config.alpn_protocols = vec![ALPN_HTTP.to_vec()];
    // Sessions must not be resumed, so that a client has to show its certificate again.
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Returns the TCP stream with the error, for [`linger`].
async fn handshake(
    acceptor: TlsAcceptor,
    mut stream: TcpStream,
    refusal: &str,
) -> Result<ApiStream, (HandshakeError, TcpStream)> {
    let mut first = [0];
    match stream.peek(&mut first).await {
        // A TLS client begins with the byte 22, and clients of HTTP and Redis with text.
        Ok(_) if first[0].is_ascii_graphic() => {
            // The client may be gone.
            let _ = stream.write_all(refusal.as_bytes()).await;
            return Err((HandshakeError::PlainHttp, stream));
        }
        Ok(_) => {}
        Err(error) => return Err((HandshakeError::Failed(error.to_string()), stream)),
    }
    let accepted = acceptor.accept(stream).into_fallible().await;
    accepted.map_err(|(error, stream)| (explain(&error), stream))
}

fn explain(error: &io::Error) -> HandshakeError {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(why)) => HandshakeError::Certificate(why.to_string()),
        _ => HandshakeError::Failed(error.to_string()),
    }
}

/// Waits until the client has closed the connection. If the server closed it before it has read all
/// data, the client's host could discard the alert or reply that tells what is wrong.
async fn linger(mut stream: TcpStream) {
    let drain = async {
        stream.shutdown().await?;
        let mut discarded = [0; 4096];
        while stream.read(&mut discarded).await? > 0 {}
        io::Result::Ok(())
    };
    // The connection has failed already, so that an error changes nothing.
    let _ = Runtime::timeout(LINGER, drain).await;
}

#[cfg(test)]
#[path = "api_tls_tests.rs"]
mod tests;
