//! The certificate authority for users. It is not the one for nodes: otherwise a node could act as
//! a user, and a user as a node.

use std::net::IpAddr;
use std::time::Duration;

use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::FleetId;
use longshore_model::control::AuthorityRecord;
use longshore_raft::transport::user_pki::{PkiError, ServerCertificate, UserAuthority, UserCertificate};

use crate::fleet::membership::new_user_authority;

fn internal(error: PkiError) -> ApiError {
    ApiError::new(ErrorCode::Internal, error.to_string())
}

/// Creates the authority of a fleet.
pub(in crate::service) fn create(fleet: FleetId) -> Result<AuthorityRecord, ApiError> {
    new_user_authority(fleet).map_err(internal)
}

fn restore(record: &AuthorityRecord) -> Result<UserAuthority, ApiError> {
    UserAuthority::from_pem(&record.certificate_pem, &record.key_pem).map_err(internal)
}

/// The authority, and a new certificate for the API of the node with this name and address.
pub(super) fn issue_server(
    record: &AuthorityRecord,
    name: &str,
    address: IpAddr,
) -> Result<(UserAuthority, ServerCertificate), ApiError> {
    let authority = restore(record)?;
    let certificate = authority.issue_server(&[name], &[address]).map_err(internal)?;
    Ok((authority, certificate))
}

/// The fingerprint of the authority's certificate. Access tokens contain it.
pub(in crate::service) fn fingerprint(record: &AuthorityRecord) -> Result<[u8; 32], ApiError> {
    restore(record).map(|authority| authority.fingerprint())
}

/// Signs the key of a signing request (PKCS #10 in PEM). Returns the certificate in PEM, and its
/// content. `number` distinguishes the user from earlier ones of the same name.
pub(super) fn sign(
    record: &AuthorityRecord,
    signing_request: &str,
    user: &str,
    number: u64,
    valid_for: Duration,
) -> Result<(String, UserCertificate), ApiError> {
    let signed = restore(record)?.sign(signing_request.as_bytes(), user, number, valid_for);
    signed.map_err(|error| match error {
        PkiError::SigningRequest(_) | PkiError::Malformed { .. } => {
            ApiError::new(ErrorCode::Invalid, error.to_string())
        }
        other => internal(other),
    })
}
