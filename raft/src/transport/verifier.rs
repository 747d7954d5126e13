//! Checks the certificates of peers, in handshakes of both directions and afterwards.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, Error, PeerIncompatible, RootCertStore, SignatureScheme,
};

use super::name::ANY_NODE;
use super::pki::Identity;

/// Decides by what the identity knows at the time of each handshake.
#[derive(Debug)]
pub(super) struct PeerVerifier {
    identity: Identity,
    algorithms: WebPkiSupportedAlgorithms,
    /// Joining nodes have no certificate.
    admits_joiners: bool,
}

impl PeerVerifier {
    pub(super) fn new(identity: &Identity, crypto: &CryptoProvider) -> Self {
        let algorithms = crypto.signature_verification_algorithms;
        Self { identity: identity.clone(), algorithms, admits_joiners: false }
    }

    pub(super) fn with_joiners(self) -> Self {
        Self { admits_joiners: true, ..self }
    }

    /// Every node is a server too, so both directions need the same kind of certificate.
    fn verify(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), Error> {
        match self.identity.knows(certificate) {
            Some(true) => Ok(()),
            Some(false) => Err(CertificateError::ApplicationVerificationFailure.into()),
            None => {
                let (mut roots, parsed) = (RootCertStore::empty(), ParsedCertificate::try_from(certificate)?);
                roots.add(self.identity.authority())?;
                verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, self.algorithms.all)
            }
        }
    }
}

pub(super) fn certificate_of(connection: &quinn::Connection) -> Option<CertificateDer<'static>> {
    connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?.into_iter().next()
}

/// Whether the peer of an established connection would still pass a handshake.
pub(super) fn is_accepted(connection: &quinn::Connection, identity: &Identity) -> bool {
    certificate_of(connection).is_some_and(|certificate| identity.accepts(&certificate))
}

/// The methods that both traits have.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls13RequiredForQuic.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, now)?;
        if name.to_str() != ANY_NODE {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for PeerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.admits_joiners
    }

    fn root_hint_subjects(&self) -> &[rustls::DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(certificate, now).map(|()| ClientCertVerified::assertion())
    }

    signatures!();
}
