//! The record of a certificate authority.

use bincode::{Decode, Encode};

/// The certificate authority of a fleet. Every member has a copy. The key is secret: `Debug` hides
/// it.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct AuthorityRecord {
    pub certificate_pem: Vec<u8>,
    pub key_pem: Vec<u8>,
}

impl std::fmt::Debug for AuthorityRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AuthorityRecord(..)")
    }
}
