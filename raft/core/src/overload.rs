//! Tells the failure detector when hosts are overloaded. Pure.
//!
//! A false suspicion costs elections, detours and repeated messages. On hosts that are short of
//! processors this work delays more heartbeats, and the fleet would never calm down.

use std::collections::VecDeque;

/// Hosts count as overloaded once this many heartbeats were late within [`WINDOW_MS`].
const LATE_MIN: usize = 12;
const WINDOW_MS: u64 = 10_000;
/// They do so until fewer were late within this time. Load comes in waves, such as the listings of
/// containers every 30 s.
const CALM_MS: u64 = 60_000;
/// How much longer peers may then be silent. A longer silence counts as a real outage.
const GRACE_MS: u64 = 1_600;

#[derive(Debug, Clone, Default)]
pub(crate) struct Overload {
    /// The times of the last late heartbeats, newest first.
    late: VecDeque<u64>,
    until_ms: u64,
}

impl Overload {
    /// A heartbeat has ended a silence. It is late a little before the time for a suspicion, so a
    /// load that rises slowly raises no false alarm.
    pub(crate) fn note(&mut self, now_ms: u64, silent_ms: u64, suspect_ms: u64) {
        if !(suspect_ms * 3 / 4..suspect_ms + GRACE_MS).contains(&silent_ms) {
            return;
        }
        self.late.push_front(now_ms);
        self.late.truncate(LATE_MIN);
        let Some(oldest_ms) = self.late.get(LATE_MIN - 1) else { return };
        if now_ms < self.until_ms || now_ms - oldest_ms < WINDOW_MS {
            self.until_ms = oldest_ms + CALM_MS;
        }
    }

    pub(crate) fn grace_ms(&self, now_ms: u64) -> u64 {
        if now_ms < self.until_ms { GRACE_MS } else { 0 }
    }
}
