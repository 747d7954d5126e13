//! What an operator sees of runs that are scaled.

use serde::Serialize;

/// The run that follows its use of processors, the one whose load is reported, and the one that is
/// scaled by hand.
pub const MEASURED: &str = "measured";
pub const REPORTED: &str = "reported";
pub const BY_HAND: &str = "by-hand";
/// The policy of the first two. Loads are in thousandths of a processor, and a copy has one.
pub const COPIES_MIN: u16 = 2;
pub const COPIES_MAX: u16 = 9;
pub const LOAD_PER_COPY: u64 = 700;
pub const DOWN_AFTER_MS: u64 = 60_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum ScaleEvent {
    /// A change in the log. `least_load`: the lowest true load at any time at which it may have
    /// been decided.
    Changed { run: String, from: u16, to: u16, log_time_ms: u64, least_load: u64 },
    /// After the faults, once all agree or time is up. `running`: containers on all engines.
    Ended { run: String, copies: u16, running: u16, needed: u16 },
}
