//! What a replica takes for the log time between two entries.
//!
//! Log time stops while no replica of a majority counts it, so a new leader can be behind a replica
//! that was cut off. Keys would expire early if that replica kept its estimate, or passed it on.
//! So each estimate has the place in the log from which it stems, and a later place wins.

use longshore_core::Instant;
use longshore_core::machine::LogTime;

/// The log time at another replica, which has the entries up to `index`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TimeReport {
    OfLeader {
        now: LogTime,
        index: u64,
    },
    /// It may have just started, so it can only advance the estimate.
    OfVoter {
        now: LogTime,
        index: u64,
    },
}

/// A log time, when it was learned, and the last entry that it takes into account.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Estimate {
    time: LogTime,
    at: Instant,
    index: u64,
}

impl Estimate {
    pub(crate) fn new(time: LogTime, index: u64) -> Self {
        Self { time, at: Instant::now(), index }
    }

    pub(crate) fn now(&self) -> LogTime {
        LogTime(self.time.0 + self.at.elapsed().as_millis() as u64)
    }

    /// A newer stamp replaces the estimate, even if that sets it back: errors of a fast local clock
    /// must not add up. An older stamp comes from an entry that was applied late.
    pub(crate) fn take_stamp(&mut self, stamp: LogTime, index: u64) {
        if index > self.index || stamp > self.time {
            *self = Self::new(stamp, index);
        }
    }

    pub(crate) fn is_news(&self, report: TimeReport) -> bool {
        match report {
            TimeReport::OfLeader { index, .. } if index > self.index => true,
            TimeReport::OfLeader { now, index } | TimeReport::OfVoter { now, index } => {
                index >= self.index && now > self.now()
            }
        }
    }

    pub(crate) fn take_report(&mut self, report: TimeReport) {
        let (TimeReport::OfLeader { now, index } | TimeReport::OfVoter { now, index }) = report;
        if self.is_news(report) {
            *self = Self::new(now, index);
        }
    }
}
