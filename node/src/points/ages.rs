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

    /// How long log time has stood still since a point was taken. `taken` is the point's log time,
    /// and `unix_ms` its wall clock time.
    pub(crate) fn stalled_ms(&self, session: &Session, taken: LogTime, unix_ms: u64, now: LogTime) -> u64 {
        let log_age_ms = now.0.saturating_sub(taken.0);
        let stalled_ms = self.wall_age_ms(session, unix_ms).saturating_sub(log_age_ms);
        if stalled_ms > TOLERANCE_MS { stalled_ms } else { 0 }
    }

    /// The age of a point, or of its copy in a target: its age in log time, plus the time that log
    /// time has stood still. `taken` is its log time, and `unix_ms` its wall clock time.
    pub(crate) fn age_ms(&self, session: &Session, taken: LogTime, unix_ms: u64, now: LogTime) -> u64 {
        if taken == LogTime(0) {
            // The point is from a log that was lost.
            return self.wall_age_ms(session, unix_ms);
        }
        now.0.saturating_sub(taken.0) + self.stalled_ms(session, taken, unix_ms, now)
    }

    /// How long before the point of `unix_ms` the writes begin that its restore would lose.
    ///
    /// That is usually 0. But each restore, move, failover or undo replaces the session's volumes
    /// with another set, a *generation*. If the point is of a replaced generation, the loss begins
    /// where that one and the present one diverged.
    pub(crate) fn loss_before_ms(session: &Session, unix_ms: u64) -> u64 {
        let existing_at_the_point = session.generations.retained.iter().filter(|generation| {
            let had_begun = generation.start.as_ref().is_none_or(|start| start.unix_ms <= unix_ms);
            let was_replaced_later = generation.replaced_ms >= Some(unix_ms);
            had_begun && was_replaced_later
        });
        let diverged_ms =
            existing_at_the_point.filter_map(|generation| session.diverged_ms(generation)).min();
        unix_ms.saturating_sub(diverged_ms.unwrap_or(unix_ms))
    }

    /// Whether the next scheduled point is due by the true age of the newest one, which includes
    /// the time that log time has stood still. False if the last attempt has failed.
    pub(super) fn is_overdue(&self, session: &Session, every_ms: u64, now: LogTime) -> bool {
        let Some(last) = &session.last_attempt else { return false };
        let Some(newest) = session.own_points().next() else { return false };
        // A clock that jumps must not cause one point after another.
        let has_rested = last.error.is_none() && now.0 >= last.began.0 + EVERY_MIN_MS;
        has_rested && self.age_ms(session, newest.taken, newest.unix_ms, now) >= every_ms
    }
}
