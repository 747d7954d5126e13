//! TLS for `https://HOST:PORT`: which servers the client trusts, and the certificate that it shows.
//!
//! The only file of this package that names rustls.

use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use longshore_core::Runtime;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, GetRandomFailed, SecureRandom, ring, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::time_provider::TimeProvider;
use tokio_rustls::rustls::{
    self, AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore,
    SignatureScheme,
};
use zeroize::Zeroizing;

/// The protocol of the API.
const ALPN_HTTP: &[u8] = b"http/1.1";

/// Some editors write it at the beginning of a file.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Why a certificate cannot be used, or a connection is not secure. For people, with what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(String);

/// Which servers the client trusts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trust {
    /// The nodes of one fleet: the BLAKE3 hash of the certificate (DER) of the authority of its
    /// users. Access tokens contain it. Nodes are trusted under any name and address, because this
    /// authority signs server certificates only for the API of its fleet. So clients can use
    /// forwarded ports and addresses that the node does not know.
    Fleet([u8; 32]),
    /// Servers with a certificate that an authority in this PEM file has signed, and that names the
    /// host.
    File(PathBuf),
}

/// The TLS settings of a client.
#[derive(Clone)]
pub struct TlsClient {
    connector: TlsConnector,
    trust: Trust,
    /// The folder of the client's own certificate.
    identity: Option<PathBuf>,
}

impl fmt::Debug for TlsClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TlsClient({:?}, {:?})", self.trust, self.identity)
    }
}

impl TlsClient {
    /// Presents the certificate `cert.pem` with the key `key.pem` in the folder `identity`, if
    /// there is one. Reads the files at once.
    pub fn new(trust: Trust, identity: Option<&Path>) -> Result<Self, TlsError> {
        let failed = |error: rustls::Error| TlsError(format!("TLS cannot be set up: {error}"));
        let mut crypto = ring::default_provider();
        crypto.secure_random = &RuntimeProvider;
        let crypto = Arc::new(crypto);
        let config = ClientConfig::builder_with_details(crypto.clone(), Arc::new(RuntimeProvider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(failed)?;
        let config = match &trust {
            Trust::Fleet(authority) => config
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(FleetVerifier { authority: *authority, crypto })),
            Trust::File(path) => config.with_root_certificates(authorities(path)?),
        };
        let mut config = match identity {
            None => config.with_no_client_auth(),
            Some(folder) => {
                let (chain, key) = (certificates(&folder.join("cert.pem"))?, key(&folder.join("key.pem"))?);
                config.with_client_auth_cert(chain, key).map_err(|error| match error {
                    rustls::Error::InconsistentKeys(_) => TlsError(format!(
                        "cert.pem and key.pem in {} do not belong together",
                        folder.display()
                    )),
                    error => {
                        TlsError(format!("the certificate in {} cannot be used: {error}", folder.display()))
                    }
                })?
            }
        };
        config.alpn_protocols = vec![ALPN_HTTP.to_vec()];
        config.resumption = Resumption::disabled();
        let identity = identity.map(Path::to_owned);
        Ok(Self { connector: TlsConnector::from(Arc::new(config)), trust, identity })
    }

    /// Uses `ca.pem`, `cert.pem` and `key.pem` in a folder, as Docker does with `DOCKER_CERT_PATH`.
    pub fn from_folder(folder: &Path) -> Result<Self, TlsError> {
        Self::new(Trust::File(folder.join("ca.pem")), Some(folder))
    }

    /// Connects to `authority` (`host:port`). An error that contains a [`TlsError`] is permanent.
    pub(crate) async fn connect(&self, authority: &str) -> io::Result<TlsStream<TcpStream>> {
        let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(host)
            .map_err(|_| io::Error::other(TlsError(format!("{authority} does not name a host"))))?;
        let stream = TcpStream::connect(authority).await?;
        stream.set_nodelay(true)?;
        self.connector.connect(name, stream).await.map_err(|error| match rustls_error(&error) {
            Some(error) => io::Error::other(TlsError(self.explain(error))),
            None if error.kind() == io::ErrorKind::UnexpectedEof => {
                io::Error::new(error.kind(), "the server closed the connection during the TLS handshake")
            }
            None => error,
        })
    }

    /// The reason if `error` says that the server refused the handshake. A server checks the
    /// client's certificate only after the client considers the handshake complete, so that the
    /// refusal arrives instead of the first reply.
    pub(crate) fn refusal(&self, error: &(dyn Error + 'static)) -> Option<TlsError> {
        let mut next = Some(error);
        while let Some(error) = next {
            if let Some(rustls::Error::AlertReceived(alert)) = error.downcast_ref().and_then(rustls_error) {
                return is_about_certificate(*alert).then(|| TlsError(self.explain_alert(*alert)));
            }
            next = error.source();
        }
        None
    }

    fn explain(&self, error: &rustls::Error) -> String {
        match error {
            rustls::Error::InvalidCertificate(error) => self.explain_certificate(error),
            rustls::Error::AlertReceived(alert) => self.explain_alert(*alert),
            rustls::Error::InvalidMessage(_) => {
                "the server does not speak TLS; check the port, or write http:// instead of https://".into()
            }
            error => format!("the TLS handshake failed: {error}"),
        }
    }

    /// Explains why this client does not accept the server's certificate.
    fn explain_certificate(&self, error: &CertificateError) -> String {
        match error {
            CertificateError::NotValidYetContext { time, not_before } => format!(
                "this host's clock says {}, but the server's certificate is valid from {}; set the clock",
                date(*time),
                date(*not_before)
            ),
            CertificateError::ExpiredContext { time, not_after } => format!(
                "the server's certificate expired at {}, and this host's clock says {}; set the clock if it \
                 is wrong, or else restart the node",
                date(*not_after),
                date(*time)
            ),
            CertificateError::NotValidForNameContext { expected, presented } => {
                // webpki describes a name as `DnsName("ash")`.
                let name = |text: &String| {
                    let name = text.split_once('(').map_or(text.as_str(), |(_, name)| name);
                    name.trim_end_matches(')').trim_matches('"').to_owned()
                };
                let names: Vec<String> = presented.iter().map(name).collect();
                format!(
                    "the server's certificate is not for {}; use one of its names: {}",
                    expected.to_str(),
                    names.join(", ")
                )
            }
            CertificateError::UnknownIssuer | CertificateError::BadSignature => match &self.trust {
                Trust::Fleet(_) => "the server does not belong to the fleet of the access token; check the address and the \
                     token. After `longshore rotate`, make a new one on a host: `longshore access token create USER`".into(),
                Trust::File(path) => format!(
                    "the server's certificate was not signed by the authority in {}; check the address and \
                     the file. After `longshore rotate`, make new files on a host: `longshore access cert create USER`",
                    path.display()
                ),
            },
            error => format!("the server's certificate is invalid: {error}"),
        }
    }

    /// Explains why the server ended the handshake.
    fn explain_alert(&self, alert: AlertDescription) -> String {
        use AlertDescription as Alert;
        match (alert, &self.identity) {
            (Alert::CertificateExpired, Some(folder)) => format!(
                "the node refused the certificate in {}: it has expired, or a clock is wrong; create another \
                 with `longshore access cert create`",
                folder.display()
            ),
            (alert, Some(folder)) if is_about_certificate(alert) => format!(
                "the node refused the certificate in {}: it is not the certificate of a user of its fleet, \
                 or from before `longshore rotate`; create another with `longshore access cert create`",
                folder.display()
            ),
            (Alert::ProtocolVersion | Alert::HandshakeFailure, _) => {
                "the server does not support TLS 1.3; check the address".into()
            }
            (alert, _) => format!("the server refused the connection (TLS alert {alert:?})"),
        }
    }
}

/// Whether a server sends this alert because of the client's certificate.
fn is_about_certificate(alert: AlertDescription) -> bool {
    use AlertDescription as Alert;
    matches!(
        alert,
        Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::DecryptError
    )
}

/// The cause of a failed read, write or handshake, if it was TLS and not the network.
fn rustls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn date(time: UnixTime) -> humantime::Rfc3339Timestamp {
    humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs()))
}

/// Reads a PEM file, and passes its content to `parse`.
fn read<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, TlsError> {
    let text = std::fs::read(path).map(Zeroizing::new);
    let text = text.map_err(|error| TlsError(format!("cannot read {}: {error}", path.display())))?;
    parse(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&text))
        .map_err(|why| TlsError(format!("{} {why}", path.display())))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read(path, |text| {
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
        let found = found.map_err(|error| format!("is damaged: {error}"))?;
        if found.is_empty() { Err("contains no PEM certificate".into()) } else { Ok(found) }
    })
}

fn authorities(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        let added = roots.add(certificate);
        added.map_err(|error| TlsError(format!("{} is damaged: {error}", path.display())))?;
    }
    Ok(roots)
}

fn key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    read(path, |text| {
        PrivateKeyDer::from_pem_slice(text)
            .map_err(|_| "contains no PEM private key; if it is encrypted, decrypt it first".into())
    })
}

/// Makes rustls use the time and randomness of [`Runtime`].
#[derive(Debug)]
struct RuntimeProvider;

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

/// Implements [`Trust::Fleet`].
#[derive(Debug)]
struct FleetVerifier {
    authority: [u8; 32],
    crypto: Arc<CryptoProvider>,
}

impl ServerCertVerifier for FleetVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let authority = intermediates.iter().find(|shown| *blake3::hash(shown).as_bytes() == self.authority);
        let mut roots = RootCertStore::empty();
        roots.add(authority.ok_or(CertificateError::UnknownIssuer)?.clone())?;
        let algorithms = self.crypto.signature_verification_algorithms.all;
        let certificate = ParsedCertificate::try_from(end_entity)?;
        // Also checks that it is a certificate for servers: the authority signs those of users,
        // too.
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.crypto.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.crypto.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.crypto.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_in_errors_tell_a_wrong_clock_from_an_old_certificate() {
        let client = TlsClient::new(Trust::Fleet([0; 32]), None).unwrap();
        let at = |unix_s| UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
        let explain = |error: CertificateError| client.explain(&error.into());
        let early = CertificateError::NotValidYetContext { time: at(0), not_before: at(1_797_408_000) };
        assert_eq!(
            explain(early),
            "this host's clock says 1970-01-01T00:00:00Z, but the server's certificate is valid from \
             2026-12-16T08:00:00Z; set the clock"
        );
        let late = CertificateError::ExpiredContext { time: at(1_797_408_060), not_after: at(1_797_408_000) };
        let late = explain(late);
        assert!(
            late.contains("expired at 2026-12-16T08:00:00Z, and this host's clock says 2026-12-16T08:01")
        );
    }

    #[test]
    fn unusable_files_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ca.pem");
        let error = |identity| {
            let trust = if identity { Trust::Fleet([0; 32]) } else { Trust::File(path.clone()) };
            TlsClient::new(trust, identity.then_some(folder.path())).unwrap_err().to_string()
        };
        assert!(error(false).contains("ca.pem: No such file"), "{}", error(false));
        assert!(error(true).contains("cert.pem: No such file"), "{}", error(true));
        for (text, expected) in [
            ("", "ca.pem contains no PEM certificate"),
            ("-----BEGIN CERTIFICATE-----\nAAAA\n", "ca.pem is damaged"),
            ("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "ca.pem is damaged"),
        ] {
            std::fs::write(&path, text).unwrap();
            assert!(error(false).contains(expected), "{text:?}: {}", error(false));
        }
    }
}
