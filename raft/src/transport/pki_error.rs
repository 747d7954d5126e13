//! Errors of keys and certificates.

use longshore_core::ids::FleetId;

/// Why a key, certificate or signing request cannot be used. Retrying with the same bytes never
/// helps.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PkiError {
    /// The file is damaged or of another kind.
    #[error("not a valid {what}: {detail}")]
    Malformed { what: &'static str, detail: String },
    #[error("invalid certificate signing request: {0}")]
    SigningRequest(String),
    #[error(
        "the private key does not match the certificate of {0}; both must come from the same state directory"
    )]
    KeyMismatch(String),
    #[error("the certificate of {0} was not signed by this fleet's CA; it belongs to another fleet")]
    ForeignAuthority(String),
    /// The certificate's name is not that of a node of this fleet.
    #[error("the certificate does not name a node of fleet {fleet}: {detail}")]
    Name { fleet: FleetId, detail: String },
    /// The certificate is not that of a user of this fleet.
    #[error("not the certificate of a user of fleet {fleet}: {detail}")]
    User { fleet: FleetId, detail: String },
}
