//! Which failures may pass, and the pauses between attempts.

use std::time::{Duration, UNIX_EPOCH};

use hyper::{HeaderMap, header};
use longshore_core::backoff::next_pause;
use longshore_core::{Instant, Runtime};

const FIRST_PAUSE: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Whether the same request may succeed later, without an operator.
pub fn may_pass(status: u16) -> bool {
    matches!(status, 408 | 429 | 500 | 502..)
}

/// The pause that a reply asks for, in seconds or as a date.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let now = UNIX_EPOCH + Duration::from_millis(Runtime::unix_time_ms());
    httpdate::parse_http_date(text).ok()?.duration_since(now).ok()
}

/// The pauses between attempts. Each is twice the last, and up to a quarter more by chance.
#[derive(Debug)]
pub struct Backoff {
    next: Duration,
}

impl Backoff {
    pub fn new(first: Duration) -> Self {
        Self { next: first }
    }

    /// `asked`: the reply's `Retry-After`, which counts if it is longer.
    pub fn next_pause(&mut self, asked: Duration) -> Duration {
        let own = self.next + self.next * (Runtime::random_u64() % 64) as u32 / 256;
        self.next = next_pause(self.next, PAUSE_MAX);
        own.min(PAUSE_MAX).max(asked)
    }
}

/// The attempts at a request for which somebody waits.
#[derive(Debug)]
pub struct Retries {
    patience: Duration,
    backoff: Backoff,
    first_failure: Option<Instant>,
}

impl Retries {
    /// No attempt begins later than `patience` after the first failure.
    pub fn within(patience: Duration) -> Self {
        Self { patience, backoff: Backoff::new(FIRST_PAUSE), first_failure: None }
    }

    /// Call it after a failure that may pass. Waits, and returns whether to try again.
    pub async fn pause(&mut self) -> bool {
        let wait = self.backoff.next_pause(Duration::ZERO);
        if self.first_failure.get_or_insert_with(Runtime::now).elapsed() + wait > self.patience {
            return false;
        }
        Runtime::sleep(wait).await;
        true
    }
}
