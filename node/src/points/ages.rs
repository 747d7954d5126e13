//! The true age of a point.
//!
//! Log time stands still while a group has no quorum, but containers go on writing. So the wall
//! clock counts if it shows more.

use longshore_core::Runtime;
use longshore_core::machine::LogTime;
use longshore_model::sessions::{EVERY_MIN_MS, Session};

use super::Points;

/// A smaller difference between the two clocks is an error of measurement.
const TOLERANCE_MS: u64 = 2_000;

impl Points {
    /// The time since `unix_ms` on the clock of the session's host, which dates its points.
    pub(super) fn wall_age_ms(&self, session: &Session, unix_ms: u64) -> u64 {
        let ahead_ms = session.home.and_then(|home| self.core.clock_skew_ms(home)).unwrap_or(0);
        Runtime::unix_time_ms().saturating_add_signed(ahead_ms).saturating_sub(unix_ms)
    }

    /// How long log time has stood still since a point with these two times.
    pub(crate) fn stalled_ms(&self, session: &Session, taken: LogTime, unix_ms: u64, now: LogTime) -> u64 {
        let stalled_ms = self.wall_age_ms(session, unix_ms).saturating_sub(now.0.saturating_sub(taken.0));
        if stalled_ms > TOLERANCE_MS { stalled_ms } else { 0 }
    }

    /// The age of a point, or of its copy in a target.
    pub(crate) fn age_ms(&self, session: &Session, taken: LogTime, unix_ms: u64, now: LogTime) -> u64 {
        if taken == LogTime(0) {
            // The point is from a log that was lost.
            return self.wall_age_ms(session, unix_ms);
        }
        now.0.saturating_sub(taken.0) + self.stalled_ms(session, taken, unix_ms, now)
    }

    /// How much older than a point the oldest write may be that a return to it loses. After an
    /// undo, the newest point can be of a generation that never had the present one's writes.
    pub(crate) fn loss_before_ms(session: &Session, unix_ms: u64) -> u64 {
        let replaced_since = session.generations.retained.iter().filter(|it| it.replaced_ms >= Some(unix_ms));
        let existed =
            replaced_since.filter(|it| it.start.as_ref().is_none_or(|start| start.unix_ms <= unix_ms));
        let diverged_ms = existed.filter_map(|generation| session.diverged_ms(generation)).min();
        unix_ms.saturating_sub(diverged_ms.unwrap_or(unix_ms))
    }

    /// Whether a point has become due while log time stood still.
    pub(super) fn is_overdue(&self, session: &Session, every_ms: u64, now: LogTime) -> bool {
        let Some((last, newest)) = session.last_attempt.as_ref().zip(session.own_points().next()) else {
            return false;
        };
        // A clock that jumps must not cause one point after another.
        let has_rested = last.error.is_none() && now.0 >= last.began.0 + EVERY_MIN_MS;
        has_rested && self.age_ms(session, newest.taken, newest.unix_ms, now) >= every_ms
    }
}
