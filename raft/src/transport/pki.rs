//! The fleet's certificate authority (CA), and the identities of nodes.
//!
//! An Ed25519 key and the node id in its certificate identify a node; its address does not. The CA
//! signs a key for a node id, and ignores everything else in a signing request, so that a joining
//! node cannot request additional rights.
//!
//! A peer that the node knows must have the key with which it joined, under any authority. So the
//! authority's key cannot pose as a member, and members stay connected while the authority changes.
//! The authority only vouches for nodes that this one has not heard of yet.
//!
//! This module owns all private keys of the transport. They are never printed, and are wiped from
//! memory on drop.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::Runtime;
use longshore_core::ids::{FleetId, NodeId};
use parking_lot::Mutex;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ED25519, SanType, SerialNumber, SubjectPublicKeyInfo,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;
use zeroize::{Zeroize, Zeroizing};

use super::name;
use super::pem;
pub use super::pki_error::PkiError;
use super::validity::ValidFrom;

/// Certificates are valid from two days before the fleet was created, so that a host whose clock is
/// a day behind can join at once. A host that is further behind gets an error, since it could not
/// use registries either.
pub(super) const BACKDATED: Duration = Duration::from_secs(2 * 24 * 3600);

/// Validity of a node's certificate. It is long, because removal from the fleet revokes a node's
/// access, not expiry.
const NODE_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Validity of the CA certificate.
pub(super) const AUTHORITY_VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);

/// Most bytes of a signing request. A real one is much smaller: it contains a key of 32 or 65 bytes
/// and a signature of about 70 bytes.
const SIGNING_REQUEST_MAX_BYTES: usize = 4 << 10;

/// The bytes before the 32-byte seed in a PKCS #8 v1 file with an Ed25519 key (RFC 8410, section
/// 7).
const PKCS8_ED25519_PREFIX: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

pub(super) fn malformed(what: &'static str, detail: impl fmt::Display) -> PkiError {
    PkiError::Malformed { what, detail: detail.to_string() }
}

/// An Ed25519 private key. It is never printed, and wiped from memory on drop.
pub struct NodeKey {
    pkcs8: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKey(redacted)")
    }
}

/// Wipes rcgen's key pair on drop, which rcgen does not do.
pub(super) struct Signer(pub(super) KeyPair);

impl Drop for Signer {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl NodeKey {
    /// Generates a key from [`Runtime::entropy`].
    pub fn generate() -> Self {
        let mut seed = Zeroizing::new([0u8; 32]);
        Runtime::entropy(&mut seed[..]);
        let mut pkcs8 = Zeroizing::new(Vec::with_capacity(PKCS8_ED25519_PREFIX.len() + seed.len()));
        pkcs8.extend_from_slice(&PKCS8_ED25519_PREFIX);
        pkcs8.extend_from_slice(&seed[..]);
        Self { pkcs8 }
    }

    /// Parses the output of [`NodeKey::to_pem`].
    pub fn from_pem(text: &[u8]) -> Result<Self, PkiError> {
        let pkcs8 = Zeroizing::new(pem::decode(text, pem::PRIVATE_KEY)?);
        let key = Self { pkcs8 };
        key.signer()?;
        Ok(key)
    }

    /// The key in PKCS #8 form as PEM.
    pub fn to_pem(&self) -> Zeroizing<String> {
        pem::encode(&self.pkcs8, pem::PRIVATE_KEY)
    }

    /// A PKCS #10 signing request for this key, in DER form. It only proves possession of the key.
    pub fn signing_request(&self) -> Result<Vec<u8>, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let request = params.serialize_request(&self.signer()?.0).map_err(|e| malformed("private key", e))?;
        Ok(request.der().to_vec())
    }

    /// The public key in raw form.
    pub fn public_key(&self) -> Result<[u8; 32], PkiError> {
        let signer = self.signer()?;
        signer
            .0
            .public_key_raw()
            .try_into()
            .map_err(|_| malformed("Ed25519 private key", "its public key is not 32 bytes"))
    }

    /// Derives a secret for `purpose` from this key. The secret is the same after every restart.
    pub(super) fn derive(&self, purpose: &str) -> [u8; 32] {
        blake3::derive_key(purpose, &self.pkcs8)
    }

    pub(super) fn to_rustls(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.pkcs8.to_vec()))
    }

    fn signer(&self) -> Result<Signer, PkiError> {
        KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(&self.pkcs8[..]), &PKCS_ED25519)
            .map(Signer)
            .map_err(|e| malformed("Ed25519 private key", e))
    }
}

impl Clone for NodeKey {
    fn clone(&self) -> Self {
        Self { pkcs8: self.pkcs8.clone() }
    }
}

/// The fleet's certificate authority: its certificate and private key.
#[derive(Debug, Clone)]
pub struct Authority {
    fleet: FleetId,
    certificate: CertificateDer<'static>,
    key: NodeKey,
}

impl Authority {
    /// Creates the authority of a new fleet.
    pub fn create(fleet: FleetId) -> Result<Self, PkiError> {
        Self::valid_from(fleet, Duration::from_millis(Runtime::unix_time_ms()).saturating_sub(BACKDATED))
    }

    /// Creates the authority that replaces this one. It is valid from the same time, so a wrong
    /// clock on this host does no harm.
    pub fn successor(&self) -> Result<Self, PkiError> {
        Self::valid_from(self.fleet, Duration::from_secs(ValidFrom::of(&self.certificate)?.unix_s()))
    }

    fn valid_from(fleet: FleetId, from: Duration) -> Result<Self, PkiError> {
        let key = NodeKey::generate();
        let mut params = CertificateParams::default();
        params.distinguished_name = name::authority(fleet);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.serial_number = Some(serial(NodeId(0)));
        let now = Duration::from_millis(Runtime::unix_time_ms());
        set_validity(&mut params, from, now.max(from) + AUTHORITY_VALIDITY);
        let certificate = params.self_signed(&key.signer()?.0).map_err(|e| malformed("authority", e))?;
        Ok(Self { fleet, certificate: certificate.into(), key })
    }

    /// Restores the authority from its certificate and key. Fails if they do not match.
    pub fn from_pem(certificate: &[u8], key: &[u8]) -> Result<Self, PkiError> {
        let certificate = CertificateDer::from(pem::decode(certificate, pem::CERTIFICATE)?);
        let key = NodeKey::from_pem(key)?;
        let fleet = name::fleet_of(&certificate)?;
        if name::public_key_of(&certificate)? != key.public_key()? {
            return Err(PkiError::KeyMismatch(format!("the authority of fleet {fleet}")));
        }
        Ok(Self { fleet, certificate, key })
    }

    pub fn fleet(&self) -> FleetId {
        self.fleet
    }

    /// The CA certificate in DER form. It is public, and every node trusts it.
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    pub fn certificate_pem(&self) -> String {
        pem::encode(&self.certificate, pem::CERTIFICATE).to_string()
    }

    pub fn key_pem(&self) -> Zeroizing<String> {
        self.key.to_pem()
    }

    /// The fingerprint of the CA certificate. Join tokens contain it.
    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(&self.certificate)
    }

    /// Signs the key of a PKCS #10 request (DER) for node `node`, and returns the certificate
    /// (DER). The request must contain an Ed25519 key and be signed with it. Everything else in it
    /// is ignored.
    pub fn sign(&self, signing_request: &[u8], node: NodeId) -> Result<Vec<u8>, PkiError> {
        let public_key = requested_key(signing_request, name::is_ed25519, "an Ed25519 key")?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let dns = name::dns_name(node, self.fleet);
        params.distinguished_name.push(DnType::CommonName, dns.as_str());
        let dns = dns.try_into().map_err(|e| malformed("node name", e))?;
        params.subject_alt_names = vec![SanType::DnsName(dns)];
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(serial(node));
        // Use the start of the CA certificate's validity, so that the clock of the signing node
        // does not matter.
        let from = Duration::from_secs(ValidFrom::of(&self.certificate)?.unix_s());
        set_validity(&mut params, from, Duration::from_millis(Runtime::unix_time_ms()) + NODE_VALIDITY);
        let signer = self.key.signer()?;
        let issuer =
            Issuer::from_ca_cert_der(&self.certificate, &signer.0).map_err(|e| malformed("authority", e))?;
        let certificate =
            params.signed_by(&public_key, &issuer).map_err(|e| malformed("signing request", e))?;
        Ok(certificate.der().to_vec())
    }

    /// Creates an identity with a new key. For the first node of a fleet, and for tests.
    pub fn issue(&self, node: NodeId) -> Result<Identity, PkiError> {
        let key = NodeKey::generate();
        let certificate = self.sign(&key.signing_request()?, node)?;
        Identity::new(key, certificate, self.certificate.to_vec())
    }
}

/// Checks a signing request (PKCS #10, DER), and returns its raw Ed25519 public key.
pub fn requested_public_key(signing_request: &[u8]) -> Result<[u8; 32], PkiError> {
    let key = requested_key(signing_request, name::is_ed25519, "an Ed25519 key")?;
    let wrong = |_| PkiError::SigningRequest("its key is not 32 bytes".into());
    rcgen::PublicKeyData::der_bytes(&key).try_into().map_err(wrong)
}

/// Checks a signing request, and returns its key. `kinds` describes the keys that `is_allowed`
/// accepts.
pub(super) fn requested_key(
    der: &[u8],
    is_allowed: fn(&x509_parser::x509::SubjectPublicKeyInfo<'_>) -> bool,
    kinds: &str,
) -> Result<SubjectPublicKeyInfo, PkiError> {
    let refuse = |why: String| PkiError::SigningRequest(why);
    if der.len() > SIGNING_REQUEST_MAX_BYTES {
        return Err(refuse(format!(
            "{} bytes are over the limit of {SIGNING_REQUEST_MAX_BYTES} bytes",
            der.len()
        )));
    }
    let (rest, request) = X509CertificationRequest::from_der(der).map_err(|e| refuse(e.to_string()))?;
    if !rest.is_empty() {
        return Err(refuse(format!("{} extra bytes at its end", rest.len())));
    }
    let info = &request.certification_request_info.subject_pki;
    if !is_allowed(info) {
        return Err(refuse(format!("its key is not {kinds}")));
    }
    request.verify_signature().map_err(|_| refuse("it is not signed with the key in it".into()))?;
    SubjectPublicKeyInfo::from_der(info.raw).map_err(|e| refuse(e.to_string()))
}

/// The BLAKE3 hash of a CA certificate in DER form.
pub fn fingerprint(authority: &[u8]) -> [u8; 32] {
    *blake3::hash(authority).as_bytes()
}

fn serial(node: NodeId) -> SerialNumber {
    // RFC 5280, section 4.1.2.2: positive, and at most 20 octets.
    let mut bytes = [0u8; 17];
    bytes[0] = 1;
    bytes[1..9].copy_from_slice(&node.0.to_be_bytes());
    Runtime::entropy(&mut bytes[9..]);
    SerialNumber::from_slice(&bytes)
}

/// `from` and `until` count from 1970.
pub(super) fn set_validity(params: &mut CertificateParams, from: Duration, until: Duration) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + from;
    params.not_after = epoch + until;
}

/// The nodes that a node knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Roster {
    /// The BLAKE3 hashes of their public keys.
    pub keys: BTreeMap<NodeId, [u8; 32]>,
    /// All others are refused, because the authority's key may be stolen.
    pub is_closed: bool,
}

#[derive(Debug, Clone)]
struct Current {
    certificate: CertificateDer<'static>,
    authority: CertificateDer<'static>,
    roster: Roster,
}

/// A node's key and certificates, with which peers authenticate each other.
#[derive(Debug, Clone)]
pub struct Identity {
    fleet: FleetId,
    node: NodeId,
    key: NodeKey,
    /// Shared by all clones, so that a renewal reaches the transport.
    current: Arc<Mutex<Current>>,
}

impl Identity {
    /// Creates an identity from a key, the node's certificate and the CA certificate (both DER).
    /// The certificates contain the fleet and the node id. Fails if the parts do not match.
    pub fn new(key: NodeKey, certificate: Vec<u8>, authority: Vec<u8>) -> Result<Self, PkiError> {
        let authority = CertificateDer::from(authority);
        let certificate = CertificateDer::from(certificate);
        let fleet = name::fleet_of(&authority)?;
        if !name::signed_by(&certificate, &authority)? {
            return Err(PkiError::ForeignAuthority(name::describe(&certificate)));
        }
        let node = name::node_id_of(&certificate, fleet)?;
        if name::public_key_of(&certificate)? != key.public_key()? {
            return Err(PkiError::KeyMismatch(node.to_string()));
        }
        let current = Current { certificate, authority, roster: Roster::default() };
        Ok(Self { fleet, node, key, current: Arc::new(Mutex::new(current)) })
    }

    /// Like [`Identity::new`], but from PEM.
    pub fn from_pem(key: &[u8], certificate: &[u8], authority: &[u8]) -> Result<Self, PkiError> {
        Self::new(
            NodeKey::from_pem(key)?,
            pem::decode(certificate, pem::CERTIFICATE)?,
            pem::decode(authority, pem::CERTIFICATE)?,
        )
    }

    pub fn fleet(&self) -> FleetId {
        self.fleet
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The start of the validity of this node's certificate. A host whose clock is behind it
    /// considers the certificates of its peers invalid.
    pub fn valid_from(&self) -> Result<ValidFrom, PkiError> {
        ValidFrom::of(&self.certificate())
    }

    /// The end of the validity of this node's certificate, in seconds since 1970.
    pub fn valid_until_s(&self) -> Result<u64, PkiError> {
        name::not_after(&self.certificate()).map(|unix_s| unix_s.max(0) as u64)
    }

    /// The same for the CA certificate.
    pub fn authority_valid_until_s(&self) -> Result<u64, PkiError> {
        name::not_after(&self.authority()).map(|unix_s| unix_s.max(0) as u64)
    }

    /// Whether less than half of its validity is left. So a host can be off for years.
    pub fn needs_renewal(&self) -> bool {
        let soon_s = Runtime::unix_time_ms() / 1_000 + NODE_VALIDITY.as_secs() / 2;
        self.valid_until_s().is_ok_and(|end_s| end_s < soon_s)
    }

    /// Another identity with the same key, and a new certificate of this authority.
    pub fn signed_by(&self, authority: &Authority) -> Result<Self, PkiError> {
        let certificate = authority.sign(&self.key.signing_request()?, self.node)?;
        Self::new(self.key.clone(), certificate, authority.certificate.to_vec())
    }

    /// Takes over the certificates of `other`, which has the same key. They and the roster count
    /// for new connections of all clones.
    pub fn update(&self, other: &Self, roster: Roster) {
        let [certificate, authority] = other.chain();
        *self.current.lock() = Current { certificate, authority, roster };
    }

    pub fn roster(&self) -> Roster {
        self.current.lock().roster.clone()
    }

    /// Whether the owner of a certificate may be connected. `None`: the authority decides.
    pub(super) fn knows(&self, certificate: &[u8]) -> Option<bool> {
        longshore_core::mutant!("trust-the-authority-alone" => return None);
        let node = name::node_id_of(certificate, self.fleet).ok();
        let key = name::public_key_of(certificate).ok().map(|key| *blake3::hash(&key).as_bytes());
        let roster = &self.current.lock().roster;
        match node.and_then(|node| roster.keys.get(&node)) {
            Some(known) => Some(key == Some(*known)),
            None => roster.is_closed.then_some(false),
        }
    }

    /// Whether the owner of a certificate (DER) may be connected. Only a handshake checks its
    /// dates.
    pub fn accepts(&self, certificate: &[u8]) -> bool {
        self.knows(certificate)
            .unwrap_or_else(|| name::signed_by(certificate, &self.authority()).unwrap_or(false))
    }

    /// In DER form.
    pub fn certificate(&self) -> Vec<u8> {
        self.current.lock().certificate.to_vec()
    }

    pub fn key(&self) -> &NodeKey {
        &self.key
    }

    pub fn certificate_pem(&self) -> String {
        pem::encode(&self.certificate(), pem::CERTIFICATE).to_string()
    }

    pub fn authority_pem(&self) -> String {
        pem::encode(&self.authority(), pem::CERTIFICATE).to_string()
    }

    pub fn authority_fingerprint(&self) -> [u8; 32] {
        fingerprint(&self.authority())
    }

    pub(super) fn authority(&self) -> CertificateDer<'static> {
        self.current.lock().authority.clone()
    }

    /// The certificate chain that this node presents. It includes the CA certificate, since joining
    /// nodes know only its fingerprint.
    pub(super) fn chain(&self) -> [CertificateDer<'static>; 2] {
        let current = self.current.lock();
        [current.certificate.clone(), current.authority.clone()]
    }
}

#[cfg(test)]
#[path = "pki_tests.rs"]
mod tests;
