//! When the home dials its mirror, and how fast it compares.

use crate::local::ticks;

/// The pause after a link that has never streamed. Such a link has cost the application nothing.
const RETRY_TICKS: u32 = ticks(1_000);
/// Each link that streams and then fails can stall the application, so the pause doubles up to
/// this.
const BACKOFF_TICKS_MAX: u32 = ticks(30_000);
/// After this long in step, the next failure counts as the first.
const STABLE_TICKS: u32 = ticks(10_000);
/// Regions that are compared in a tick in which the application reads or writes: 40 MiB a second.
const BUSY_REGIONS_PER_TICK: u32 = 4;
/// So many regions of zeros count as one. Nearly all were never written, and cost the disk nothing.
const BLANK_REGIONS_PER_REGION: u32 = 16;

/// The pause before the next link.
#[derive(Debug, Default)]
pub(super) struct Redial {
    wait_ticks: u32,
    backoff_ticks: u32,
    stable_ticks: u32,
}

impl Redial {
    pub(super) fn is_due(&self) -> bool {
        self.wait_ticks == 0
    }

    pub(super) fn tick(&mut self, is_in_step: bool) {
        self.wait_ticks = self.wait_ticks.saturating_sub(1);
        self.stable_ticks = if is_in_step { self.stable_ticks.saturating_add(1) } else { 0 };
        if self.stable_ticks >= STABLE_TICKS {
            self.backoff_ticks = 0;
        }
    }

    /// Flushes wait for the mirror, so each tick gets an attempt.
    pub(super) fn hurry(&mut self) {
        self.wait_ticks = 1;
    }

    pub(super) fn retry(&mut self) {
        self.wait_ticks = RETRY_TICKS;
    }

    pub(super) fn back_off(&mut self) {
        self.backoff_ticks = (2 * self.backoff_ticks).clamp(RETRY_TICKS, BACKOFF_TICKS_MAX);
        self.wait_ticks = self.backoff_ticks;
    }
}

/// Limits the reads of a comparison while the application needs the disk.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    regions: u32,
    blank_regions: u32,
    is_busy: bool,
    was_busy: bool,
}

impl Throttle {
    pub(super) fn tick(&mut self) {
        *self = Self { was_busy: self.is_busy, ..Self::default() };
    }

    pub(super) fn note_request(&mut self) {
        self.is_busy = true;
    }

    pub(super) fn note_region(&mut self) {
        self.regions += 1;
    }

    pub(super) fn note_blank_region(&mut self) {
        self.blank_regions += 1;
    }

    pub(super) fn allows_comparing(&self) -> bool {
        let regions = self.regions + self.blank_regions / BLANK_REGIONS_PER_REGION;
        !(self.is_busy || self.was_busy) || regions < BUSY_REGIONS_PER_TICK
    }

    /// The routine check is in no hurry: 10 MiB a second.
    pub(super) fn allows_checking(&self) -> bool {
        self.regions == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_home_compares_unused_space_much_faster_than_data() {
        let regions_in_a_tick = |note: fn(&mut Throttle)| {
            let mut throttle = Throttle::default();
            throttle.note_request();
            std::iter::from_fn(|| throttle.allows_comparing().then(|| note(&mut throttle)))
                .take(1_000)
                .count()
        };
        assert_eq!(regions_in_a_tick(Throttle::note_region), 4);
        assert_eq!(regions_in_a_tick(Throttle::note_blank_region), 64);
    }
}
