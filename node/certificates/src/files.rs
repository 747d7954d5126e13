//! Reads chains and keys as people have them: in any order, in one file, with other text around.

use data_encoding::BASE64;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{ASN1Time, GeneralName, parse_x509_certificate};
use zeroize::Zeroizing;

use crate::port::{Checked, Secret};

const CHAIN_LENGTH_MAX: usize = 8;

fn trimmed(text: &str) -> Zeroizing<String> {
    let lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}').trim());
    // `cat` joins two lines if a file lacks its last line break.
    Zeroizing::new(Vec::from_iter(lines).join("\n").replace("----------", "-----\n-----"))
}

pub(crate) fn to_pem(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| BASE64.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

pub(crate) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(trimmed(text).as_bytes()).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| "the file has no whole certificate in PEM format".to_owned())
}

pub(crate) fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, String> {
    if text.contains("ENCRYPTED") {
        return Err(
            "the key has a passphrase; remove it with `openssl pkey -in FILE -out plain.pem`".to_owned()
        );
    }
    PrivateKeyDer::from_pem_slice(trimmed(text).as_bytes())
        .map_err(|_| "the key's file has no whole private key in PEM format".to_owned())
}

/// The certificate of the key comes first.
pub(crate) fn certified(chain: &str, key: &str) -> Result<CertifiedKey, String> {
    let mut chain = certificates(chain)?;
    if chain.len() > CHAIN_LENGTH_MAX {
        return Err(format!("a chain has {CHAIN_LENGTH_MAX} certificates at most"));
    }
    let key = rustls::crypto::ring::sign::any_supported_type(&private_key(key)?);
    let key = key.map_err(|_| "the key is none of RSA with 2,048 to 4,096 bits, P-256, P-384 and Ed25519")?;
    let is_own =
        |it: &CertificateDer<'static>| CertifiedKey::new(vec![it.clone()], key.clone()).keys_match().is_ok();
    let first = chain.iter().find(|it| is_own(it)).ok_or("the certificate does not match the key")?;

    // A renewal often keeps the key, and is appended to the old file.
    let subject = subject_and_end(first).map(|(subject, _)| subject);
    let is_version =
        |it: &CertificateDer<'static>| is_own(it) && subject_and_end(it).map(|it| it.0) == subject;
    let newest = chain.iter().rev().filter(|it| is_version(it)).max_by_key(|it| subject_and_end(it));
    let newest = newest.unwrap_or(first).clone();
    chain.retain(|it| *it == newest || !is_version(it));

    let own = chain.iter().position(|it| *it == newest).unwrap_or(0);
    chain[..=own].reverse();
    chain.dedup();
    Ok(CertifiedKey::new(chain, key))
}

fn subject_and_end(certificate: &CertificateDer<'_>) -> Option<(Vec<u8>, i64)> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    Some((parsed.subject().as_raw().to_vec(), parsed.validity().not_after.timestamp()))
}

pub(crate) fn check(chain: &str, key: &Secret) -> Result<Checked, String> {
    let (chain, key) = (certified(chain, &key.0)?.cert, private_key(&key.0)?);
    let (_, leaf) = parse_x509_certificate(&chain[0]).map_err(|_| "the certificate is damaged")?;
    let names =
        leaf.subject_alternative_name().ok().flatten().into_iter().flat_map(|it| &it.value.general_names);
    let names = names.filter_map(|it| {
        if let GeneralName::DNSName(name) = it { Some(name.to_ascii_lowercase()) } else { None }
    });
    let issuer = leaf
        .issuer()
        .iter_organization()
        .chain(leaf.issuer().iter_common_name())
        .find_map(|it| it.as_str().ok());
    let ms = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0) * 1_000;
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    Ok(Checked {
        chain: chain.iter().map(|it| to_pem("CERTIFICATE", it)).collect(),
        key: to_pem(label, key.secret_der()).into(),
        names: names.collect(),
        issuer: issuer.unwrap_or_default().chars().filter(|it| !it.is_control()).take(64).collect(),
        validity: ms(leaf.validity().not_before)..ms(leaf.validity().not_after),
    })
}
