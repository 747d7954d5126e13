//! The dashboard's passes that this node has issued. They are only in its memory, so they need no
//! quorum, and end with the process.
//!
//! Must never: keep or log a secret.

use std::time::Duration;

use data_encoding::HEXLOWER;
use longshore_api::dashboard_pass::PassKind;
use longshore_api::types::{ApiError, DashboardPass, ErrorCode};
use longshore_core::{Instant, Runtime};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::proof::Proof;

/// Most passes of one kind for one user. A further one ends that user's oldest.
const OF_A_USER_MAX: usize = 16;
/// Most passes of all users. Root gets its own regardless, so that users cannot lock it out.
const PASSES_MAX: usize = 1_024;
const NEW_LINK: &str = "run `longshore ui` for a new link";

fn lifetime(kind: PassKind) -> Duration {
    match kind {
        // Long enough to open an SSH tunnel.
        PassKind::Link => Duration::from_mins(10),
        PassKind::Session => Duration::from_mins(12 * 60),
        PassKind::Download => Duration::from_mins(1),
    }
}

/// The client for whom a pass acts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Issuer {
    /// It is checked again with each request. `None`: root.
    pub(super) proof: Option<Proof>,
    /// Differs for a later user with the same name or uid.
    pub(super) label: String,
}

/// A pass, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pass {
    hash: [u8; 32],
    pub(super) kind: PassKind,
    pub(super) issuer: Issuer,
    /// The recovery point of a download.
    pub(super) point: Option<String>,
}

#[derive(Debug)]
struct Entry {
    pass: Pass,
    issued: Instant,
    /// It stays until it expires, so that its second use gets the true reason.
    is_spent: bool,
}

/// Oldest first. One per node.
#[derive(Debug, Default)]
pub(in crate::service) struct Passes(Mutex<Vec<Entry>>);

fn hash_of(secret: &str) -> [u8; 32] {
    *blake3::hash(secret.as_bytes()).as_bytes()
}

/// The error for a pass that this node does not know.
pub(super) fn ended(kind: PassKind) -> ApiError {
    let (message, hint) = match kind {
        PassKind::Link => ("this login link has expired, was used, or is for another node", NEW_LINK),
        PassKind::Session => ("your login has ended", NEW_LINK),
        PassKind::Download => ("this download has expired, or was used", "press Download again"),
    };
    ApiError::new(ErrorCode::Unauthenticated, message).hint(hint)
}

impl Passes {
    fn with_valid<T>(&self, work: impl FnOnce(&mut Vec<Entry>) -> T) -> T {
        let mut entries = self.0.lock();
        entries.retain(|entry| entry.issued.elapsed() < lifetime(entry.pass.kind));
        work(&mut entries)
    }

    pub(super) fn issue(
        &self,
        kind: PassKind,
        issuer: Issuer,
        point: Option<String>,
    ) -> Result<DashboardPass, ApiError> {
        let mut random = Zeroizing::new([0u8; 32]);
        Runtime::entropy(&mut random[..]);
        let mut issued = DashboardPass::default();
        issued.secret = format!("{}{}", kind.prefix(), HEXLOWER.encode(&random[..]));
        issued.expires_in_ms = lifetime(kind).as_millis() as u64;

        let pass = Pass { hash: hash_of(&issued.secret), kind, issuer, point };
        self.with_valid(|entries| {
            let is_alike =
                |entry: &Entry| entry.pass.kind == kind && entry.pass.issuer.label == pass.issuer.label;
            let has_most = entries.iter().filter(|entry| is_alike(entry)).count() >= OF_A_USER_MAX;
            if let Some(oldest) = entries.iter().position(is_alike).filter(|_| has_most) {
                entries.remove(oldest);
            } else if entries.len() >= PASSES_MAX && pass.issuer.proof.is_some() {
                let message =
                    format!("this node has {PASSES_MAX} logins of the dashboard, which is the limit");
                return Err(ApiError::new(ErrorCode::Busy, message).hint("log in with an access token"));
            }
            entries.push(Entry { pass, issued: Instant::now(), is_spent: false });
            Ok(issued)
        })
    }

    /// Only a session can be presented twice.
    pub(super) fn present(&self, kind: PassKind, secret: &str) -> Result<Pass, ApiError> {
        let hash = hash_of(secret);
        self.with_valid(|entries| {
            let entry =
                entries.iter_mut().find(|entry| entry.pass.hash == hash).ok_or_else(|| ended(kind))?;
            let was_spent = std::mem::replace(&mut entry.is_spent, kind != PassKind::Session);
            if !was_spent {
                return Ok(entry.pass.clone());
            }
            if kind == PassKind::Link {
                let message = "this login link was already used, and each link works only once";
                return Err(ApiError::new(ErrorCode::Unauthenticated, message).hint(NEW_LINK));
            }
            Err(ended(kind))
        })
    }

    pub(super) fn has(&self, pass: &Pass) -> bool {
        self.with_valid(|entries| entries.iter().any(|entry| entry.pass.hash == pass.hash))
    }

    pub(super) fn end(&self, pass: &Pass) {
        self.0.lock().retain(|entry| entry.pass.hash != pass.hash);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(uid: u32) -> Issuer {
        Issuer { proof: Some(Proof::Uid(uid)), label: format!("u{uid}#1") }
    }

    fn issue(passes: &Passes, kind: PassKind, uid: u32) -> String {
        passes.issue(kind, user(uid), None).unwrap().secret
    }

    #[tokio::test(start_paused = true)]
    async fn link_works_once_and_a_session_until_it_ends() {
        let passes = Passes::default();
        let link = issue(&passes, PassKind::Link, 1);
        assert_eq!(passes.present(PassKind::Link, &link).unwrap().issuer, user(1));
        assert!(passes.present(PassKind::Link, &link).unwrap_err().message.contains("already used"));

        let session = issue(&passes, PassKind::Session, 1);
        let pass = passes.present(PassKind::Session, &session).unwrap();
        assert!(passes.present(PassKind::Session, &session).is_ok());
        assert!(passes.present(PassKind::Link, &session.replace("LSS1", "LSL1")).is_err());
        assert!(!format!("{passes:?}").contains(&session));
        passes.end(&pass);
        assert!(!passes.has(&pass) && passes.present(PassKind::Session, &session).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn each_kind_expires() {
        let passes = Passes::default();
        for kind in [PassKind::Link, PassKind::Session, PassKind::Download] {
            let [early, late] = [(); 2].map(|()| issue(&passes, kind, 1));
            Runtime::sleep(lifetime(kind) - Duration::from_secs(1)).await;
            assert!(passes.present(kind, &early).is_ok(), "{kind:?}");
            Runtime::sleep(Duration::from_secs(2)).await;
            assert_eq!(passes.present(kind, &late).unwrap_err().message, ended(kind).message);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn store_is_bounded_and_no_user_ends_the_pass_of_another() {
        let passes = Passes::default();
        let first = issue(&passes, PassKind::Session, 0);
        for _ in 0..100 {
            issue(&passes, PassKind::Session, 1);
        }
        assert_eq!(passes.0.lock().len(), 1 + OF_A_USER_MAX);
        let accepted = (2..1_100).filter(|uid| passes.issue(PassKind::Session, user(*uid), None).is_ok());
        assert_eq!(accepted.count(), PASSES_MAX - 1 - OF_A_USER_MAX);
        assert!(passes.present(PassKind::Session, &first).is_ok());
        assert!(passes.issue(PassKind::Link, Issuer { proof: None, label: String::new() }, None).is_ok());
    }
}
