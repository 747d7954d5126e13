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

/// Notices jumps of this host's wall clock.
#[derive(Default)]
pub(super) struct ClockWatch {
    last: Option<(Instant, u64)>,
    jumped: Option<Instant>,
}

impl ClockWatch {
    /// Call it every few seconds. `None`: it has just jumped.
    pub(super) fn read(&mut self) -> Option<u64> {
        let (now, unix_ms) = (Instant::now(), Runtime::unix_time_ms());
        let expected =
            self.last.replace((now, unix_ms)).map(|(at, then)| then + (now - at).as_millis() as u64);
        if expected.is_some_and(|ms| ms.abs_diff(unix_ms) > JUMP_MS) {
            self.jumped = Some(now);
        }
        self.jumped.is_none_or(|at| now - at >= SETTLING).then_some(unix_ms)
    }
}

impl Projects {
    /// Of two clocks, the earlier one counts. `None`: it is not known at the moment.
    pub(crate) fn fleet_unix_ms(&self) -> Option<u64> {
        let (core, own) = (&self.parts.core, self.clock.lock().read()?);
        let others = core.group.with_state(|state| {
            Vec::from_iter(state.membership.members().map(|it| it.id).filter(|it| *it != core.me))
        });
        let measured =
            others.iter().filter(|it| core.is_alive(**it)).filter_map(|it| core.clock_skew_ms(*it));
        let mut skews = Vec::from_iter(measured.chain([0]));
        if skews.len() <= others.len().min(2) && core.started.elapsed() < SETTLING {
            return None;
        }
        skews.sort_unstable();
        let median = skews[(skews.len() - 1) / 2];
        Some(if median.unsigned_abs() > JUMP_MS { own.saturating_add_signed(median) } else { own })
    }
}
