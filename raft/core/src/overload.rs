//! Tells the failure detector when hosts are overloaded. Pure.
//!
//! A false suspicion costs elections, detours and repeated messages. On hosts that are short of
//! processors this work delays more heartbeats, and the fleet would never calm down.

use std::collections::VecDeque;

/// Hosts count as overloaded while this many heartbeats were late within [`WINDOW_MS`].
const LATE_MIN: usize = 12;
const WINDOW_MS: u64 = 10_000;
/// How much longer peers may then be silent. A longer silence counts as a real outage.
const GRACE_MS: u64 = 1_600;

/// The times of the last late heartbeats.
#[derive(Debug, Clone, Default)]
pub(crate) struct Overload(VecDeque<u64>);

impl Overload {
    /// A heartbeat has come `late_ms` after the usual time for a suspicion.
    pub(crate) fn note_late(&mut self, now_ms: u64, late_ms: u64) {
        if late_ms < GRACE_MS {
            self.0.push_front(now_ms);
            self.0.truncate(LATE_MIN);
        }
    }

    pub(crate) fn grace_ms(&self, now_ms: u64) -> u64 {
        if self.0.get(LATE_MIN - 1).is_some_and(|at| now_ms - at < WINDOW_MS) { GRACE_MS } else { 0 }
    }
}
