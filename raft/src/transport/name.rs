//! Reads and writes the names in certificates.
//!
//! A certificate has exactly one subject alternative name: `n<id>.<fleet>.longshore` for a node,
//! and `longshore://<fleet>/user/<name>/<number>` for a user. The subject of a CA certificate names
//! the fleet. Any other form is refused.
//!
//! Must never: trust a certificate. Callers must also verify the certificate's chain.

use longshore_core::ids::{FleetId, NodeId};
use rcgen::{DistinguishedName, DnType};
use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::{OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY, OID_SIG_ED25519};
use x509_parser::prelude::FromDer;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::pki_error::PkiError;

/// The server name that a joining node requests, since it does not know the name of any node.
pub(super) const ANY_NODE: &str = "join.longshore";
const SUFFIX: &str = ".longshore";
const AUTHORITY_PREFIX: &str = "longshore fleet ";
const USER_AUTHORITY_PREFIX: &str = "longshore users of fleet ";

/// Longest name of a user, in bytes. The fleet's own limit is lower.
const USER_BYTES_MAX: usize = 64;

/// Bytes of an uncompressed P-256 public key, and the first of them.
const P256_BYTES: usize = 65;
const P256_UNCOMPRESSED: u8 = 4;

/// The name in a node's certificate, which its peers expect when they dial it.
pub(super) fn dns_name(node: NodeId, fleet: FleetId) -> String {
    format!("{node}.{fleet}{SUFFIX}")
}

/// The name in the certificate of a user. Fails if `user` could be mistaken for another part of it.
pub(super) fn user_uri(user: &str, number: u64, fleet: FleetId) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.".contains(c);
    if user.is_empty() || user.len() > USER_BYTES_MAX || !user.chars().all(is_plain) {
        return Err(format!("{user:?} is not the name of a user"));
    }
    Ok(format!("longshore://{fleet}/user/{user}/{number}"))
}

/// A subject that consists of one common name.
pub(super) fn subject(common_name: impl Into<String>) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name.into());
    name
}

/// The subject of a fleet's CA certificate.
pub(super) fn authority(fleet: FleetId) -> DistinguishedName {
    subject(format!("{AUTHORITY_PREFIX}{fleet}"))
}

/// The subject of the certificate of the CA of a fleet's users.
pub(super) fn user_authority(fleet: FleetId) -> DistinguishedName {
    subject(format!("{USER_AUTHORITY_PREFIX}{fleet}"))
}

pub(super) fn parse<'a>(der: &'a [u8]) -> Result<X509Certificate<'a>, PkiError> {
    let malformed = |detail: String| PkiError::Malformed { what: "certificate", detail };
    let (rest, certificate) = X509Certificate::from_der(der).map_err(|e| malformed(e.to_string()))?;
    if !rest.is_empty() {
        return Err(malformed(format!("{} extra bytes at its end", rest.len())));
    }
    Ok(certificate)
}

/// The node that a certificate names. The certificate must have one alternative name, which belongs
/// to this fleet and has exactly the form of [`dns_name`].
pub fn node_id_of(certificate: &[u8], fleet: FleetId) -> Result<NodeId, PkiError> {
    let certificate = parse(certificate)?;
    let wrong = |detail: String| PkiError::Name { fleet, detail };
    let names = certificate
        .subject_alternative_name()
        .map_err(|e| wrong(e.to_string()))?
        .ok_or_else(|| wrong("it has no subject alternative name".into()))?;
    let [GeneralName::DNSName(name)] = names.value.general_names[..] else {
        return Err(wrong(format!(
            "it has {} subject alternative names instead of one DNS name",
            names.value.general_names.len()
        )));
    };
    parse_dns_name(name, fleet).map_err(wrong)
}

fn parse_dns_name(name: &str, fleet: FleetId) -> Result<NodeId, String> {
    let malformed = || format!("{name:?} does not have the form n<id>.<fleet>{SUFFIX}");
    let (node, of_fleet) = name.strip_suffix(SUFFIX).and_then(|n| n.split_once('.')).ok_or_else(malformed)?;
    let id: u64 = node.strip_prefix('n').and_then(|d| d.parse().ok()).ok_or_else(malformed)?;
    if of_fleet != fleet.to_string() {
        return Err(format!("{name:?} belongs to another fleet"));
    }
    // `parse` also accepts `+3` and `03`, but a node must have only one name.
    if id == 0 || dns_name(NodeId(id), fleet) != name {
        return Err(malformed());
    }
    Ok(NodeId(id))
}

/// The user and its number that a certificate names. The certificate must have one alternative
/// name, which belongs to this fleet and has exactly the form of [`user_uri`].
pub(super) fn user_of(certificate: &X509Certificate<'_>, fleet: FleetId) -> Result<(String, u64), String> {
    let names = certificate.subject_alternative_name().map_err(|e| e.to_string())?;
    let names = names.map_or(&[][..], |names| &names.value.general_names[..]);
    let [GeneralName::URI(uri)] = names else {
        return Err("it does not have exactly one URI as its subject alternative name".into());
    };
    parse_user_uri(uri, fleet)
}

fn parse_user_uri(uri: &str, fleet: FleetId) -> Result<(String, u64), String> {
    let malformed = || format!("{uri:?} does not have the form longshore://<fleet>/user/<name>/<number>");
    let path = uri.strip_prefix("longshore://").ok_or_else(malformed)?;
    let [of_fleet, "user", user, number] = path.split('/').collect::<Vec<_>>()[..] else {
        return Err(malformed());
    };
    let number: u64 = number.parse().map_err(|_| malformed())?;
    if of_fleet != fleet.to_string() {
        return Err(format!("{uri:?} belongs to another fleet"));
    }
    // `parse` also accepts `+3` and `03`, but a user must have only one name.
    if user_uri(user, number, fleet)? != uri {
        return Err(malformed());
    }
    Ok((user.to_owned(), number))
}

/// The fleet that a CA certificate names.
pub fn fleet_of(authority: &[u8]) -> Result<FleetId, PkiError> {
    fleet_after(AUTHORITY_PREFIX, "fleet CA certificate", authority)
}

/// The fleet that the certificate of a CA of users names.
pub(super) fn fleet_of_users(authority: &[u8]) -> Result<FleetId, PkiError> {
    fleet_after(USER_AUTHORITY_PREFIX, "certificate of a user CA", authority)
}

/// The fleet whose id follows `prefix` in the subject of a CA certificate.
fn fleet_after(prefix: &str, what: &'static str, authority: &[u8]) -> Result<FleetId, PkiError> {
    let certificate = parse(authority)?;
    let malformed = |detail: &str| PkiError::Malformed { what, detail: detail.into() };
    if !certificate.is_ca() {
        return Err(malformed("it is not a CA certificate"));
    }
    let mut names = certificate.subject().iter_common_name();
    let (Some(name), None) = (names.next(), names.next()) else {
        return Err(malformed("its subject does not have exactly one common name"));
    };
    let name = name.as_str().map_err(|_| malformed("its subject is not text"))?;
    let hex = name.strip_prefix(prefix).ok_or_else(|| malformed("its subject does not name a fleet"))?;
    let bytes = data_encoding::HEXLOWER.decode(hex.as_bytes()).ok().and_then(|b| b.try_into().ok());
    bytes.map(FleetId).ok_or_else(|| malformed("the fleet id in its subject is not 16 bytes in hex"))
}

/// Whether `certificate` was signed by `authority`. Ignores dates, which the TLS handshake checks.
pub(super) fn signed_by(certificate: &[u8], authority: &[u8]) -> Result<bool, PkiError> {
    let (certificate, authority) = (parse(certificate)?, parse(authority)?);
    Ok(certificate.issuer() == authority.subject()
        && certificate.verify_signature(Some(authority.public_key())).is_ok())
}

/// The start of a certificate's validity, in seconds since 1970.
pub(super) fn not_before(certificate: &[u8]) -> Result<i64, PkiError> {
    Ok(parse(certificate)?.validity().not_before.timestamp())
}

pub(super) fn not_after(certificate: &[u8]) -> Result<i64, PkiError> {
    Ok(parse(certificate)?.validity().not_after.timestamp())
}

pub(super) fn is_ed25519(info: &SubjectPublicKeyInfo<'_>) -> bool {
    info.algorithm.algorithm == OID_SIG_ED25519 && info.subject_public_key.data.len() == 32
}

pub(super) fn is_p256(info: &SubjectPublicKeyInfo<'_>) -> bool {
    let curve = info.algorithm.parameters.as_ref().and_then(|curve| curve.as_oid().ok());
    let key = &info.subject_public_key.data;
    info.algorithm.algorithm == OID_KEY_TYPE_EC_PUBLIC_KEY
        && curve == Some(OID_EC_P256)
        && key.len() == P256_BYTES
        && key[0] == P256_UNCOMPRESSED
}

/// The raw Ed25519 public key in a certificate.
pub(super) fn public_key_of(certificate: &[u8]) -> Result<[u8; 32], PkiError> {
    let certificate = parse(certificate)?;
    let info = certificate.public_key();
    let malformed =
        || PkiError::Malformed { what: "certificate", detail: "its key is not an Ed25519 key".into() };
    if !is_ed25519(info) {
        return Err(malformed());
    }
    info.subject_public_key.data.as_ref().try_into().map_err(|_| malformed())
}

/// The subject of a certificate, for error messages.
pub(super) fn describe(certificate: &CertificateDer<'_>) -> String {
    parse(certificate).map_or_else(|_| "an unreadable subject".into(), |c| c.subject().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_form_of_a_node_name_is_accepted() {
        let fleet = FleetId([0xab; 16]);
        let hex = fleet.to_string();
        let other = FleetId([1; 16]).to_string();
        assert_eq!(parse_dns_name(&dns_name(NodeId(3), fleet), fleet), Ok(NodeId(3)));
        assert_eq!(parse_dns_name(&dns_name(NodeId(u64::MAX), fleet), fleet), Ok(NodeId(u64::MAX)));
        let refused = [
            String::new(),
            "longshore".into(),
            format!("3.{hex}.longshore"),
            format!("n.{hex}.longshore"),
            format!("n0.{hex}.longshore"),
            format!("n03.{hex}.longshore"),
            format!("n+3.{hex}.longshore"),
            format!("n-3.{hex}.longshore"),
            format!("N3.{hex}.longshore"),
            format!("n3.{}.longshore", hex.to_uppercase()),
            format!("n3.{hex}.longshore."),
            format!("n3.{hex}"),
            format!("n3.x.{hex}.longshore"),
            format!("n18446744073709551616.{hex}.longshore"),
            format!("n3.{other}.longshore"),
            format!("*.{hex}.longshore"),
        ];
        for name in refused {
            assert!(parse_dns_name(&name, fleet).is_err(), "{name:?} was accepted");
        }
    }

    #[test]
    fn only_the_exact_form_of_a_user_name_is_accepted() {
        let fleet = FleetId([0xab; 16]);
        let hex = fleet.to_string();
        let other = FleetId([1; 16]).to_string();
        for (user, number) in [("alice", 1), ("0.a-b_c", u64::MAX)] {
            let uri = user_uri(user, number, fleet).unwrap();
            assert_eq!(parse_user_uri(&uri, fleet), Ok((user.to_owned(), number)));
        }
        for user in ["", "Alice", "a/b", "a b", "a%62", "ü", "a\0", &"x".repeat(65)] {
            assert!(user_uri(user, 1, fleet).is_err(), "{user:?} was accepted");
        }
        let refused = [
            String::new(),
            dns_name(NodeId(3), fleet),
            format!("longshore://{hex}/user/alice"),
            format!("longshore://{hex}/user/alice/"),
            format!("longshore://{hex}/user/alice/1/"),
            format!("longshore://{hex}/user/alice/01"),
            format!("longshore://{hex}/user/alice/+1"),
            format!("longshore://{hex}/user/alice/-1"),
            format!("longshore://{hex}/user/alice/18446744073709551616"),
            format!("longshore://{hex}/user//1"),
            format!("longshore://{hex}/user/Alice/1"),
            format!("longshore://{hex}/user/a/b/1"),
            format!("longshore://{hex}/node/alice/1"),
            format!("longshore://{hex}/user/alice/1?x"),
            format!("LONGSHORE://{hex}/user/alice/1"),
            format!("longshore://{}/user/alice/1", hex.to_uppercase()),
            format!("longshore://{other}/user/alice/1"),
        ];
        for uri in refused {
            assert!(parse_user_uri(&uri, fleet).is_err(), "{uri:?} was accepted");
        }
    }
}
