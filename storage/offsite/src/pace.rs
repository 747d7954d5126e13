//! The speed of transfers: a limit on the rate, and an end for those that stall.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use longshore_core::Runtime;
use longshore_core::runtime::Instant;
use parking_lot::Mutex;

use crate::error::{ErrorKind, Result, TargetError};

/// A request ends after this time without progress.
pub(crate) const STALL: Duration = Duration::from_secs(60);
/// Progress is checked this often within the limit.
const CHECKS: u32 = 20;
/// Most bytes that are sent at once.
pub(crate) const PIECE_BYTES: usize = 64 << 10;
/// Timers fire late. An upload may catch up by this much.
const BURST: Duration = Duration::from_millis(50);

/// A limit on the rate of uploads. Clones share it.
#[derive(Debug, Clone)]
pub struct Pace {
    bytes_per_s: u64,
    busy_until: Arc<Mutex<Option<Instant>>>,
}

impl Pace {
    pub fn new(bytes_per_s: u64) -> Self {
        Self { bytes_per_s: bytes_per_s.max(1), busy_until: Arc::default() }
    }

    /// Small enough that waiting for a piece does not look like a stall.
    pub(crate) fn piece_bytes(&self) -> usize {
        (self.bytes_per_s / 8).clamp(1, PIECE_BYTES as u64) as usize
    }

    /// Resolves when `bytes` more may be sent.
    pub(crate) async fn admit(&self, bytes: usize) {
        let until = {
            let (mut busy_until, now) = (self.busy_until.lock(), Runtime::now());
            let from = busy_until.map_or(now, |until| until.max(now - BURST));
            *busy_until.insert(from + Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64))
        };
        if until > Runtime::now() {
            Runtime::sleep_until(until).await;
        }
    }
}

/// Tells a watcher that a request still moves.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress(Arc<AtomicBool>);

impl Progress {
    pub(crate) fn note(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Runs `work` until it has noted no progress for `limit`.
    pub(crate) async fn watch<T>(&self, limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
        let (mut work, mut idle) = (pin!(work), 0);
        while idle < CHECKS {
            if let Ok(result) = Runtime::timeout(limit / CHECKS, &mut work).await {
                return result;
            }
            idle = if self.0.swap(false, Ordering::Relaxed) { 0 } else { idle + 1 };
        }
        Err(stalled(limit))
    }
}

pub(crate) fn stalled(limit: Duration) -> TargetError {
    ErrorKind::Stalled.because(format!("the request made no progress for {limit:?}"))
}
