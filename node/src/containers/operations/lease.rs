//! A lease as its holder sees it: a moment at which the work must have stopped.
//!
//! The holder counts from *before* it sent its claim. The log counts from when it granted the
//! claim, which is later. So the holder's lease always ends first.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_model::operations::{LEASE_MS, Progress, SubOperationId};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::docker::{OnProgress, PullProgress};

/// Length of a lease.
pub(super) const LEASE: Duration = Duration::from_millis(LEASE_MS);

/// Pause before the log is asked again after it has not answered.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// The lease of a running attempt.
#[derive(Debug)]
pub(super) struct HeldLease {
    pub(super) key: SubOperationId,
    pub(super) token: u32,
    inner: Mutex<Inner>,
    /// Id of the container that the attempt has created, if any.
    made: Mutex<Option<String>>,
    /// Cancelled when the log says that this attempt no longer has the lease.
    lost: CancellationToken,
}

#[derive(Debug)]
struct Inner {
    ends: Instant,
    progress: Progress,
    reported: Option<(Progress, Instant)>,
    /// When another node said that the work was withdrawn.
    doubted: Option<Instant>,
}

impl HeldLease {
    /// A lease that was granted to a claim sent at `asked`.
    pub(super) fn new(key: SubOperationId, token: u32, asked: Instant) -> Self {
        let inner =
            Inner { ends: asked + LEASE, progress: Progress::default(), reported: None, doubted: None };
        Self { key, token, inner: Mutex::new(inner), made: Mutex::default(), lost: CancellationToken::new() }
    }

    pub(super) fn set_progress(&self, progress: Progress) {
        self.inner.lock().progress = progress;
    }

    pub(super) fn progress(&self) -> Progress {
        self.inner.lock().progress
    }

    /// The progress to report now, if it has changed since the last report or if the lease needs
    /// renewal.
    pub(super) fn due_report(&self, now: Instant) -> Option<Progress> {
        let inner = self.inner.lock();
        let renew_after = LEASE / 3;
        let due = match &inner.reported {
            _ if inner.doubted.is_some() => true,
            None => true,
            Some((progress, at)) => *progress != inner.progress || now - *at >= renew_after,
        };
        due.then_some(inner.progress)
    }

    /// The log accepted a report that was sent at `sent`.
    pub(super) fn renewed(&self, progress: Progress, sent: Instant) {
        let mut inner = self.inner.lock();
        inner.reported = Some((progress, sent));
        // A report that was sent before the doubt does not resolve it.
        inner.doubted = inner.doubted.filter(|at| sent < *at);
        inner.ends = inner.ends.max(sent + LEASE);
    }

    /// Whether another node has said that the work was withdrawn, and the log has not denied it.
    pub(super) fn is_recalled(&self) -> bool {
        self.inner.lock().doubted.is_some()
    }

    /// Makes a report due at once, to ask the log whether the lease is still held.
    pub(super) fn doubt(&self) {
        self.inner.lock().doubted = Some(Instant::now());
    }

    pub(super) fn set_made(&self, container: String) {
        *self.made.lock() = Some(container);
    }

    pub(super) fn made(&self) -> Option<String> {
        self.made.lock().clone()
    }

    pub(super) fn lose(&self) {
        self.lost.cancel();
    }

    /// Resolves when the lease is lost or has ended. Cancel safe.
    pub(super) async fn over(&self) {
        loop {
            let ends = self.inner.lock().ends;
            if Instant::now() >= ends {
                return;
            }
            tokio::select! {
                biased;
                () = self.lost.cancelled() => return,
                () = Runtime::sleep_until(ends) => {}
            }
        }
    }
}

/// Stores the progress that the engine shows, for the next report.
pub(super) fn on_progress(lease: &Arc<HeldLease>) -> OnProgress {
    let lease = Arc::clone(lease);
    Arc::new(move |p: PullProgress| {
        lease.set_progress(Progress {
            layers_done: p.layers_done,
            layers_total: p.layers_total,
            current_bytes: p.current_bytes,
            total_bytes: p.total_bytes,
        });
    })
}
