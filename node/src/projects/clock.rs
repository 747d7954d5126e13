//! The time by which jobs and updates are due.
//!
//! The log never takes a due time twice. So a leader whose clock is a day ahead would run the next
//! job early, and then none for a day. It goes by the median of the hosts' clocks instead.

use std::time::Duration;

use longshore_core::{Instant, Runtime};

use super::Projects;

/// A smaller difference is drift, or an error of the measurement.
const JUMP_MS: u64 = 1_000;
/// The differences to the other hosts are measured again within this time.
const SETTLING: Duration = Duration::from_secs(15);
/// This many other clocks outvote a wrong one.
const OTHER_CLOCKS_MIN: usize = 2;

/// Notices jumps of this host's wall clock.
#[derive(Default)]
pub(super) struct ClockWatch {
    last: Option<Reading>,
    /// When the last jump was noticed.
    jumped: Option<Instant>,
}

/// The monotonic clock and the wall clock at one moment.
struct Reading {
    at: Instant,
    unix_ms: u64,
}

impl ClockWatch {
    /// The wall clock, or `None` if it has jumped recently. Call it every few seconds.
    pub(super) fn read(&mut self) -> Option<u64> {
        let now = Instant::now();
        let unix_ms = Runtime::unix_time_ms();
        if let Some(last) = self.last.replace(Reading { at: now, unix_ms }) {
            let expected_ms = last.unix_ms + (now - last.at).as_millis() as u64;
            if expected_ms.abs_diff(unix_ms) > JUMP_MS {
                self.jumped = Some(now);
            }
        }
        let has_settled = self.jumped.is_none_or(|jumped| now - jumped >= SETTLING);
        has_settled.then_some(unix_ms)
    }
}

impl Projects {
    /// The median of the hosts' wall clocks; of two clocks, the earlier one. `None`: it is not
    /// known at the moment.
    pub(crate) fn fleet_unix_ms(&self) -> Option<u64> {
        let core = &self.parts.core;
        let own_ms = self.clock.lock().read()?;
        let mut others = self.member_ids();
        others.retain(|node| *node != core.me);
        let alive = others.iter().filter(|node| core.is_alive(**node));
        let mut skews_ms = Vec::from_iter(alive.filter_map(|node| core.clock_skew_ms(*node)));

        // A node that has just started waits until it has measured enough clocks to outvote its
        // own.
        let has_enough_clocks = skews_ms.len() >= others.len().min(OTHER_CLOCKS_MIN);
        if !has_enough_clocks && core.started.elapsed() < SETTLING {
            return None;
        }

        let own_skew_ms = 0;
        skews_ms.push(own_skew_ms);
        skews_ms.sort_unstable();
        let median_ms = skews_ms[(skews_ms.len() - 1) / 2];
        // A small difference is drift or an error of the measurement, so the own clock will do.
        Some(if median_ms.unsigned_abs() > JUMP_MS {
            own_ms.saturating_add_signed(median_ms)
        } else {
            own_ms
        })
    }
}
