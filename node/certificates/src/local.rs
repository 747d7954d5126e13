//! Creates keys and requests, and signs for names that no public authority accepts.

use std::time::Duration;

use longshore_core::Runtime;
use rcgen::*;

use crate::port::Secret;

const DAY: Duration = Duration::from_hours(24);
const ROOT_DAYS: u32 = 20 * 365;
const LEAF_DAYS: u32 = 90;
/// For clients whose clocks are behind.
const BACKDATED: Duration = Duration::from_hours(1);

/// A certificate and its key.
pub(crate) type Pair = (String, Secret);

pub(crate) fn new_key() -> Result<Secret, Error> {
    Ok(KeyPair::generate()?.serialize_pem().into())
}

fn params(names: &[&str], subject: &str, days: u32) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(Vec::from_iter(names.iter().map(|it| (*it).to_owned())))?;
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(Runtime::unix_time_ms() / 1_000);
    params.distinguished_name.push(DnType::CommonName, subject);
    (params.not_before, params.not_after) = (now - BACKDATED, now + DAY * days);
    Ok(params)
}

fn self_signed(params: &CertificateParams) -> Result<Pair, Error> {
    let key = KeyPair::generate()?;
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem().into()))
}

/// For names without a certificate.
pub(crate) fn stand_in() -> Result<Pair, Error> {
    self_signed(&params(&["longshore.invalid"], "Longshore has no certificate for this name", ROOT_DAYS)?)
}

pub(crate) fn root(zones: &[&str]) -> Result<Pair, Error> {
    // A machine may trust the roots of several fleets.
    let mut params =
        params(&[], &format!("Longshore local {:08x}", Runtime::random_u64() as u32), ROOT_DAYS)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let all_addresses = [CidrSubnet::V4([0; 4], [0; 4]), CidrSubnet::V6([0; 16], [0; 16])];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: zones.iter().map(|zone| GeneralSubtree::DnsName((*zone).to_owned())).collect(),
        excluded_subtrees: all_addresses.map(GeneralSubtree::IpAddress).into(),
    });
    self_signed(&params)
}

pub(crate) fn leaf((root, root_key): (&str, &Secret), name: &str) -> Result<Pair, Error> {
    let (mut params, key) = (params(&[name], "Longshore local site", LEAF_DAYS)?, KeyPair::generate()?);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let issuer = Issuer::from_ca_cert_pem(root, KeyPair::from_pem(&root_key.0)?)?;
    Ok((params.signed_by(&key, &issuer)?.pem(), key.serialize_pem().into()))
}

/// As DER.
pub(crate) fn signing_request(name: &str, key: &Secret) -> Result<Vec<u8>, Error> {
    let mut params = CertificateParams::new([name.to_owned()])?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params.serialize_request(&KeyPair::from_pem(&key.0)?)?.der().to_vec())
}
