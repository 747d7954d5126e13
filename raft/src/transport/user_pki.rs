//! The certificate authority (CA) of a fleet's users, and the certificates of the HTTP API.
//!
//! It is not the CA of nodes (`pki`). With a single CA, a node could act as a user and a user as a
//! node (compare CVE-2018-16886). It signs certificates of users, which allow only client
//! authentication, and those of the API's servers, which allow only server authentication.
//!
//! All keys are P-256, because browsers do not support Ed25519. Times and serial numbers come from
//! [`Runtime`]. ring takes the random numbers for P-256 keys and signatures from the operating
//! system, so the simulator cannot use this module.
//!
//! Private keys are never printed, and are wiped from memory on drop.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use longshore_core::Runtime;
use longshore_core::ids::FleetId;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use zeroize::Zeroizing;

use super::name;
use super::pem;
use super::pki::{
    AUTHORITY_VALIDITY, BACKDATED, Signer, fingerprint, malformed, requested_key, set_validity,
};
pub use super::pki_error::PkiError;

/// Validity of a user's certificate, unless the user asks for another.
pub const USER_VALIDITY: Duration = Duration::from_secs(30 * 24 * 3600);

/// Longest validity of a user's certificate. Access tokens have the same limit.
pub const USER_VALIDITY_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

/// Validity of a server certificate. Together with [`BACKDATED`] it is below 398 days, the
/// strictest limit of a browser. A node that runs for longer has to replace it.
pub const SERVER_VALIDITY: Duration = Duration::from_secs(390 * 24 * 3600);

/// The serial number of a certificate.
pub type Serial = [u8; 16];

/// A P-256 private key. It is never printed, and wiped from memory on drop.
#[derive(Clone)]
pub struct EcdsaKey {
    pkcs8: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for EcdsaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EcdsaKey(redacted)")
    }
}

impl EcdsaKey {
    pub fn generate() -> Result<Self, PkiError> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map(Signer);
        let pair = pair.map_err(|e| malformed("P-256 private key", e))?;
        Ok(Self { pkcs8: Zeroizing::new(pair.0.serialized_der().to_vec()) })
    }

    /// Parses a key in PKCS #8 form, such as the output of [`EcdsaKey::to_pem`].
    pub fn from_pem(text: &[u8]) -> Result<Self, PkiError> {
        let key = Self { pkcs8: Zeroizing::new(pem::decode(text, pem::PRIVATE_KEY)?) };
        key.signer()?;
        Ok(key)
    }

    /// The key in PKCS #8 form as PEM.
    pub fn to_pem(&self) -> Zeroizing<String> {
        pem::encode(&self.pkcs8, pem::PRIVATE_KEY)
    }

    /// A PKCS #10 signing request for this key, as PEM. It only proves possession of the key.
    pub fn signing_request(&self) -> Result<String, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let request =
            params.serialize_request(&self.signer()?.0).map_err(|e| malformed("P-256 private key", e))?;
        Ok(pem::encode(request.der(), pem::SIGNING_REQUEST).to_string())
    }

    fn signer(&self) -> Result<Signer, PkiError> {
        let pkcs8 = PrivatePkcs8KeyDer::from(&self.pkcs8[..]);
        KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8, &PKCS_ECDSA_P256_SHA256)
            .map(Signer)
            .map_err(|e| malformed("P-256 private key", e))
    }
}

/// The authority of a fleet's users: its certificate and private key.
#[derive(Debug, Clone)]
pub struct UserAuthority {
    fleet: FleetId,
    certificate: CertificateDer<'static>,
    key: EcdsaKey,
}

/// The content of a user's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserCertificate {
    pub fleet: FleetId,
    pub user: String,
    /// The number that the user had when the certificate was signed. A later user of the same name
    /// has another one.
    pub number: u64,
    pub serial: Serial,
    /// Connections can outlast it, and only the handshake checks it.
    pub expires_unix_ms: u64,
}

/// The certificate that a node's API shows to clients, with its key.
#[derive(Debug, Clone)]
pub struct ServerCertificate {
    /// Includes the CA certificate, since clients with an access token know only its fingerprint.
    chain: Vec<CertificateDer<'static>>,
    key: EcdsaKey,
}

impl ServerCertificate {
    pub(super) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.chain.clone()
    }

    pub(super) fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.key.pkcs8.to_vec()))
    }
}

impl UserAuthority {
    /// Creates an authority. All certificates and access tokens of users depend on it.
    pub fn create(fleet: FleetId) -> Result<Self, PkiError> {
        let key = EcdsaKey::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = name::user_authority(fleet);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.serial_number = Some(SerialNumber::from_slice(&random_serial()));
        validate_for(&mut params, AUTHORITY_VALIDITY);
        let certificate = params.self_signed(&key.signer()?.0).map_err(|e| malformed("authority", e))?;
        Ok(Self { fleet, certificate: certificate.into(), key })
    }

    /// Restores the authority from its certificate and key. Fails if they do not match, or if they
    /// are those of another authority, such as the one of nodes.
    pub fn from_pem(certificate: &[u8], key: &[u8]) -> Result<Self, PkiError> {
        let certificate = CertificateDer::from(pem::decode(certificate, pem::CERTIFICATE)?);
        let fleet = name::fleet_of_users(&certificate)?;
        let key = EcdsaKey::from_pem(key)?;
        let public_key = name::parse(&certificate)?.public_key().subject_public_key.data.to_vec();
        if public_key != key.signer()?.0.public_key_raw() {
            return Err(PkiError::KeyMismatch(format!("the authority of the users of fleet {fleet}")));
        }
        Ok(Self { fleet, certificate, key })
    }

    pub fn fleet(&self) -> FleetId {
        self.fleet
    }

    /// The CA certificate in DER form. It is public.
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    pub fn certificate_pem(&self) -> String {
        pem::encode(&self.certificate, pem::CERTIFICATE).to_string()
    }

    pub fn key_pem(&self) -> Zeroizing<String> {
        self.key.to_pem()
    }

    /// The BLAKE3 hash of the CA certificate in DER form. Access tokens contain it.
    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(&self.certificate)
    }

    /// Signs the key of a PKCS #10 request (PEM or DER) for a user. Returns the certificate as PEM,
    /// and its content. The request must contain a P-256 or Ed25519 key and be signed with it.
    /// Everything else in it is ignored.
    pub fn sign(
        &self,
        signing_request: &[u8],
        user: &str,
        number: u64,
        valid_for: Duration,
    ) -> Result<(String, UserCertificate), PkiError> {
        let refuse = |why: String| PkiError::SigningRequest(why);
        if valid_for > USER_VALIDITY_MAX {
            let days = |time: Duration| time.as_secs() / (24 * 3600);
            return Err(refuse(format!(
                "a certificate is valid for at most {} days, not {}",
                days(USER_VALIDITY_MAX),
                days(valid_for)
            )));
        }
        let request = pem::decode_unless_der(signing_request, pem::SIGNING_REQUEST)?;
        let public_key = requested_key(
            &request,
            |key| name::is_p256(key) || name::is_ed25519(key),
            "a P-256 or Ed25519 key",
        )?;
        let uri = name::user_uri(user, number, self.fleet).map_err(refuse)?;
        let uri = SanType::URI(uri.try_into().map_err(|e| malformed("user name", e))?);
        // The common name does not name the user, so that no program takes it for an identity.
        let subject = name::subject("longshore user");
        let purpose = ExtendedKeyUsagePurpose::ClientAuth;
        let certificate = self.issue(&public_key, subject, vec![uri], purpose, valid_for)?;
        let content = read_user_certificate(&certificate, &self.certificate)?;
        Ok((pem::encode(&certificate, pem::CERTIFICATE).to_string(), content))
    }

    /// Creates a key and a certificate for the API of a node, which clients reach under `names` and
    /// `addresses`, and as `localhost`. Skips names that no host can have: the node's name is free
    /// text.
    pub fn issue_server(&self, names: &[&str], addresses: &[IpAddr]) -> Result<ServerCertificate, PkiError> {
        let mut alternatives = Vec::new();
        for name in names.iter().chain(&["localhost"]).filter(|name| is_host_name(name)) {
            let name = name.to_ascii_lowercase().try_into().map_err(|e| malformed("host name", e))?;
            alternatives.push(SanType::DnsName(name));
        }
        let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
        let addresses = addresses.iter().chain(&loopback).map(IpAddr::to_canonical);
        alternatives.extend(addresses.filter(|ip| !ip.is_unspecified()).map(SanType::IpAddress));
        let mut unique: Vec<SanType> = Vec::new();
        for name in alternatives {
            if !unique.contains(&name) {
                unique.push(name);
            }
        }
        let key = EcdsaKey::generate()?;
        let subject = name::subject("longshore API");
        let purpose = ExtendedKeyUsagePurpose::ServerAuth;
        let certificate = self.issue(&key.signer()?.0, subject, unique, purpose, SERVER_VALIDITY)?;
        Ok(ServerCertificate { chain: vec![certificate, self.certificate.clone()], key })
    }

    fn issue(
        &self,
        public_key: &impl PublicKeyData,
        subject: DistinguishedName,
        names: Vec<SanType>,
        purpose: ExtendedKeyUsagePurpose,
        valid_for: Duration,
    ) -> Result<CertificateDer<'static>, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = subject;
        params.subject_alt_names = names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![purpose];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(SerialNumber::from_slice(&random_serial()));
        validate_for(&mut params, valid_for);
        let signer = self.key.signer()?;
        let issuer =
            Issuer::from_ca_cert_der(&self.certificate, &signer.0).map_err(|e| malformed("authority", e))?;
        let certificate = params.signed_by(public_key, &issuer).map_err(|e| malformed("authority", e))?;
        Ok(certificate.into())
    }
}

/// Reads the certificate (PEM or DER) that a client has presented. Checks that `authority`, a CA of
/// users in DER form, has signed it for a user. Does not check its dates, as the handshake does.
pub fn read_user_certificate(certificate: &[u8], authority: &[u8]) -> Result<UserCertificate, PkiError> {
    let fleet = name::fleet_of_users(authority)?;
    let wrong = |detail: String| PkiError::User { fleet, detail };
    let der = pem::decode_unless_der(certificate, pem::CERTIFICATE)?;
    let certificate = name::parse(&der)?;
    if !name::signed_by(&der, authority)? {
        return Err(wrong(format!("it was signed by another authority ({})", certificate.issuer())));
    }
    let purposes = certificate.extended_key_usage().map_err(|e| wrong(e.to_string()))?;
    if !purposes.is_some_and(|purposes| purposes.value.client_auth && !purposes.value.server_auth) {
        return Err(wrong("it is not for client authentication".into()));
    }
    let (user, number) = name::user_of(&certificate, fleet).map_err(wrong)?;
    let serial = Serial::try_from(certificate.raw_serial())
        .map_err(|_| wrong("its serial number does not have 16 bytes".into()))?;
    let expires = certificate.validity().not_after.timestamp();
    let expires_unix_ms = u64::try_from(expires).unwrap_or(0).saturating_mul(1000);
    Ok(UserCertificate { fleet, user, number, serial, expires_unix_ms })
}

/// A random serial number. Its first bits are `01`, because X.509 omits leading zero bytes, and
/// adds one before a leading 1 bit.
fn random_serial() -> Serial {
    let mut serial = Serial::default();
    Runtime::entropy(&mut serial);
    serial[0] = serial[0] & 0x3f | 0x40;
    serial
}

/// Makes the certificate valid from [`BACKDATED`] ago, since the clocks of hosts differ.
fn validate_for(params: &mut CertificateParams, valid_for: Duration) {
    let now = Duration::from_millis(Runtime::unix_time_ms());
    set_validity(params, now.saturating_sub(BACKDATED), now + valid_for);
}

/// Whether `name` can be the name of a host (RFC 1123). Underscores occur in practice.
fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        (1..=63).contains(&label.len())
            && label.chars().all(plain)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    name.len() <= 253 && name.split('.').all(is_label) && name.parse::<IpAddr>().is_err()
}

#[cfg(test)]
#[path = "user_pki_tests.rs"]
mod tests;
