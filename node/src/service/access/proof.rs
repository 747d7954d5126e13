//! What clients present to prove who they are, and the users that this proves.

use longshore_api::identity::PeerCertificate;
use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::access_token::AccessToken;
use longshore_core::machine::LogTime;
use longshore_model::access::{Actor, CertificateSerial};
use longshore_model::control::{AccessControl, CredentialError};

/// What a client has shown to prove who it is. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Proof {
    /// The uid of the process at the other end of a unix socket.
    Uid(u32),
    /// A socket whose clients all act as one user. `uid`: that of the client.
    Socket {
        user: String,
        uid: u32,
    },
    Token {
        id: String,
        secret_hash: [u8; 32],
    },
    Certificate {
        serial: CertificateSerial,
        user: String,
        number: u64,
    },
}

impl Proof {
    /// # Errors
    /// If the token is malformed.
    pub(in crate::service) fn token(text: &str) -> Result<Self, ApiError> {
        let token = AccessToken::parse(text);
        let token = token.map_err(|error| ApiError::new(ErrorCode::Unauthenticated, error.to_string()))?;
        Ok(Self::Token { id: token.id.to_string(), secret_hash: token.secret_hash() })
    }

    pub(in crate::service) fn certificate(PeerCertificate { user, number, serial }: PeerCertificate) -> Self {
        Self::Certificate { serial: CertificateSerial(serial), user, number }
    }

    /// The user that it proves.
    ///
    /// # Errors
    /// If it is not valid, or no longer.
    pub(in crate::service) fn actor(
        &self,
        access: &AccessControl,
        now: LogTime,
    ) -> Result<Actor, CredentialError> {
        match self {
            Self::Uid(uid) => access.by_uid(*uid),
            Self::Socket { user, uid } => access.by_socket(user, *uid),
            Self::Token { id, secret_hash } => access.by_token(id, secret_hash, now),
            Self::Certificate { serial, user, number } => access.by_certificate(*serial, user, *number),
        }
    }
}

/// Whether a node's copy of the users may lack what makes the credential valid. What has expired or
/// was revoked never becomes valid again.
pub(super) fn may_be_new(error: CredentialError) -> bool {
    match error {
        CredentialError::UnknownToken
        | CredentialError::RemovedUser
        | CredentialError::SocketWithoutUser
        | CredentialError::UnknownUid(_) => true,
        CredentialError::ExpiredToken | CredentialError::RevokedCertificate | CredentialError::Rotating => {
            false
        }
    }
}

/// Converts an error for the client, with what to do.
pub(super) fn credential_error(error: CredentialError) -> ApiError {
    let (code, hint) = match error {
        CredentialError::UnknownToken | CredentialError::ExpiredToken => {
            (ErrorCode::Unauthenticated, "`longshore access token create USER` makes a new token".to_owned())
        }
        CredentialError::RevokedCertificate | CredentialError::RemovedUser | CredentialError::Rotating => (
            ErrorCode::Unauthenticated,
            "`longshore access cert create USER` makes a new certificate".to_owned(),
        ),
        CredentialError::SocketWithoutUser => (
            ErrorCode::Denied,
            "root can add the user: `longshore gateway ls` and `longshore access user add` on this host"
                .to_owned(),
        ),
        // A client cannot present another uid, so it is not asked for one.
        CredentialError::UnknownUid(uid) => (
            ErrorCode::Denied,
            format!("root can add you: `sudo longshore access user add NAME --uid {uid} --role ROLE`"),
        ),
    };
    ApiError::new(code, error.to_string()).hint(hint)
}

#[cfg(test)]
mod tests {
    use longshore_model::access::{Credential, Grant};
    use longshore_model::control::AccessChange;
    use zeroize::Zeroizing;

    use super::*;

    fn token() -> AccessToken {
        AccessToken::new([7; 32], [1, 2, 3, 4, 5], Zeroizing::new([9; 32]))
    }

    /// The user `ci` with a uid and a token, which expires at 100.
    fn access() -> AccessControl {
        let mut access = AccessControl::default();
        let grants = vec![Grant::of("developer")];
        let create = AccessChange::CreateToken {
            id: token().id.to_string(),
            user: "ci".into(),
            secret_hash: token().secret_hash(),
            grants: None,
            ttl_ms: 100,
        };
        for change in [AccessChange::AddUser { name: "ci".into(), uids: [1002].into(), grants }, create] {
            access.apply(change, LogTime(0), 0).unwrap();
        }
        access
    }

    fn proven(proof: &Proof, at: u64) -> Result<Credential, CredentialError> {
        match proof.actor(&access(), LogTime(at))? {
            Actor::User { name, credential } if name == "ci" => Ok(credential),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn each_credential_proves_its_user() {
        let by_token = Proof::token(&token().reveal()).unwrap();
        assert_eq!(proven(&by_token, 99), Ok(Credential::Token(token().id.to_string())));
        assert_eq!(proven(&by_token, 100), Err(CredentialError::ExpiredToken));
        let by_certificate =
            |number| Proof::certificate(PeerCertificate { user: "ci".into(), number, serial: [4; 16] });
        assert_eq!(proven(&by_certificate(1), 0), Ok(Credential::Certificate(CertificateSerial([4; 16]))));
        assert_eq!(proven(&by_certificate(2), 0), Err(CredentialError::RemovedUser));
        let by_socket = |user: &str| Proof::Socket { user: user.into(), uid: 7 };
        assert_eq!(proven(&by_socket("ci"), 0), Ok(Credential::Uid(7)));
        assert_eq!(proven(&by_socket("bob"), 0), Err(CredentialError::SocketWithoutUser));
        assert_eq!(proven(&Proof::Uid(1002), 0), Ok(Credential::Uid(1002)));
        assert_eq!(proven(&Proof::Uid(1003), 0), Err(CredentialError::UnknownUid(1003)));
    }

    #[test]
    fn token_with_another_secret_proves_nothing_and_is_not_shown() {
        assert_eq!(Proof::token("LSA1-x").unwrap_err().code, ErrorCode::Unauthenticated);
        let other = AccessToken::new([7; 32], [1, 2, 3, 4, 5], Zeroizing::new([8; 32])).reveal();
        let proof = Proof::token(&other).unwrap();
        assert_eq!(proven(&proof, 0), Err(CredentialError::UnknownToken));
        assert!(!format!("{proof:?}").contains(&*other));
    }

    #[test]
    fn refusals_say_what_to_do() {
        let unknown = credential_error(CredentialError::UnknownUid(1003));
        assert!(unknown.code == ErrorCode::Denied && unknown.hint.unwrap().contains("--uid 1003"));
        for error in [CredentialError::ExpiredToken, CredentialError::RevokedCertificate] {
            assert_eq!(credential_error(error).code, ErrorCode::Unauthenticated);
            assert!(!may_be_new(error));
        }
    }
}
