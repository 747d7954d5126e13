//! Measures the load of a group at its leader. Pure; other modules act on the result.

use std::time::Duration;

/// Smallest change of a group's load that is reported, in commands a second. Each report is an
/// entry in the control group's log.
const REPORT_CHANGE_MIN: u64 = 50;
/// The load must also change by the reported one divided by this.
const REPORT_CHANGE_DIVISOR: u64 = 2;
/// Time after which an old measurement has lost most of its weight.
const SMOOTHING_TIME: Duration = Duration::from_secs(5);

/// Measures commands a second, and not log entries: a busy group has many commands in each entry.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct CommandRate {
    applied: u64,
    per_second: f64,
}

impl CommandRate {
    /// Starts from the load that the previous leader reported, so that a group does not look idle
    /// after a change of leader.
    pub(super) fn new(applied: u64, reported: u64) -> Self {
        Self { applied, per_second: reported as f64 }
    }

    /// `applied`: number of commands applied so far. `after`: time since the previous call.
    pub(super) fn update(&mut self, applied: u64, after: Duration) {
        let after_s = after.as_secs_f64().max(0.001);
        let measured = applied.saturating_sub(self.applied) as f64 / after_s;
        let weight = (after_s / SMOOTHING_TIME.as_secs_f64()).min(1.0);
        self.per_second += (measured - self.per_second) * weight;
        self.applied = applied;
    }

    pub(super) fn per_second(&self) -> u64 {
        self.per_second.round() as u64
    }
}

/// Whether a load differs enough from the reported one to be reported.
pub(super) fn is_worth_reporting(reported: u64, now: u64) -> bool {
    let change = reported.abs_diff(now);
    change >= REPORT_CHANGE_MIN && change >= reported / REPORT_CHANGE_DIVISOR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_load_is_measured_and_decays() {
        let mut rate = CommandRate::new(1_000, 0);
        let second = Duration::from_secs(1);
        for i in 1..=30 {
            rate.update(1_000 + i * 400, second);
        }
        assert!((395..=400).contains(&rate.per_second()), "{rate:?}");
        rate.update(13_000, second);
        assert!(
            (300..=330).contains(&rate.per_second()),
            "one quiet second lowers it only a little: {rate:?}"
        );
        (0..40).for_each(|_| rate.update(13_000, second));
        assert_eq!(rate.per_second(), 0);
        rate.update(5_000, second);
        assert_eq!(rate.per_second(), 0, "a new replica starts with a lower count");
        assert_eq!(CommandRate::new(5_000, 120).per_second(), 120);
        rate.update(5_100, Duration::ZERO);
        assert!(rate.per_second.is_finite());
    }

    #[test]
    fn only_large_changes_are_reported() {
        let cases = [
            (0, 49, false),
            (0, 50, true),
            (100, 149, false),
            (100, 150, true),
            (100, 50, true),
            (100, 51, false),
        ];
        for (reported, now, expected) in
            cases.into_iter().chain([(1_000, 1_499, false), (1_000, 499, true), (60, 0, true)])
        {
            assert_eq!(is_worth_reporting(reported, now), expected, "{reported} {now}");
        }
    }
}
