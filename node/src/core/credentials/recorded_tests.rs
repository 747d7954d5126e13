//! Checks that a password encrypted by release 0.1.0 can be decrypted.

use longshore_core::NodeId;

use super::*;

/// For the registry, the user and the authority below.
const SEALED: &str = "9cbce94d565aa851ec697dbd677a65d61a48a4d0ae8a71a7dfedf200af35e8a151b1";

#[test]
fn recorded_password_can_be_decrypted() {
    let authority = AuthorityRecord { certificate_pem: Vec::new(), key_pem: b"a".to_vec() };
    let sealed = data_encoding::HEXLOWER.decode(SEALED.as_bytes()).expect("the digits are hexadecimal");
    let record = CredentialRecord { username: "ci".into(), sealed, by: NodeId(1), unix_ms: 0 };
    let opened = open(&authority, "registry.example", &record);
    assert_eq!(opened.as_deref().map(String::as_str), Some("s3cret"));
}
