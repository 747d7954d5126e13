//! How current this node's copy of the users and their rights is.
//!
//! Reads are decided with the copy, so a node that is cut off would still serve users whose access
//! was revoked. It must not do so for long.

use std::time::Duration;

use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::{Instant, Runtime};
use parking_lot::Mutex;

use crate::service::NodeApi;

/// Greatest age of a copy that decides about reads.
const AGE_MAX: Duration = Duration::from_secs(10);
/// From this age on, a read also starts to confirm the copy. The next one then need not wait.
const REFRESH_AGE: Duration = Duration::from_secs(5);
/// How long a read waits until an outdated copy is confirmed. An election takes less.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

/// When this node last had proof that its copy was current. One per node.
#[derive(Debug, Default)]
pub(in crate::service) struct ControlContact(Mutex<LastProof>);

#[derive(Debug, Default)]
struct LastProof {
    at: Option<Instant>,
    /// When a read last began to confirm the copy in the background.
    asked: Option<Instant>,
}

/// What a read has to do before the copy may decide about it.
#[derive(Debug, PartialEq, Eq)]
enum CopyAge {
    Current,
    /// Confirm it in the background.
    Ageing,
    /// Wait until it is confirmed.
    Outdated,
}

impl ControlContact {
    /// The copy has everything that was committed before `asked`.
    pub(in crate::service) fn confirm(&self, asked: Instant) {
        let mut last = self.0.lock();
        last.at = last.at.max(Some(asked));
    }

    fn check(&self, now: Instant) -> CopyAge {
        let mut last = self.0.lock();
        let is_within = |time: Option<Instant>, age| time.is_some_and(|time| now < time + age);
        if !is_within(last.at, AGE_MAX) {
            return CopyAge::Outdated;
        }
        if is_within(last.at, REFRESH_AGE) || is_within(last.asked, CONFIRM_TIMEOUT) {
            return CopyAge::Current;
        }
        last.asked = Some(now);
        CopyAge::Ageing
    }
}

impl NodeApi {
    /// Fails if this node's copy of the users may be more than 10 s old, and the leader of the
    /// control group cannot confirm it.
    pub(super) async fn check_contact(&self) -> Result<(), ApiError> {
        match self.contact.check(Instant::now()) {
            CopyAge::Current => return Ok(()),
            CopyAge::Ageing => {
                let service = self.clone();
                // If it fails, a later read has to wait and gets the error.
                Runtime::run_task("confirm users", async move { drop(service.linearize().await) });
                return Ok(());
            }
            CopyAge::Outdated => {}
        }
        if matches!(Runtime::timeout(CONFIRM_TIMEOUT, self.linearize()).await, Ok(Ok(()))) {
            return Ok(());
        }
        let message = "this node has no contact with the leader of the control group, so it serves only root";
        Err(ApiError::new(ErrorCode::NoQuorum, message)
            .hint("use another node with --host, or `sudo longshore` on this one; see `longshore status`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_decides_for_ten_seconds_after_its_last_proof() {
        let contact = ControlContact::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(contact.check(start), CopyAge::Outdated, "nothing has confirmed it yet");
        contact.confirm(start);
        assert_eq!(contact.check(at(4)), CopyAge::Current);
        assert_eq!(contact.check(at(6)), CopyAge::Ageing);
        assert_eq!(contact.check(at(7)), CopyAge::Current, "the copy is being confirmed already");
        assert_eq!(contact.check(at(10)), CopyAge::Outdated);
        contact.confirm(at(9));
        contact.confirm(at(2));
        assert_eq!(contact.check(at(13)), CopyAge::Current, "an older proof changes nothing");
    }
}
