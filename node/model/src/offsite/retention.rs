//! Which points stay: the newest one of each of the last few hours, days and months.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use chrono::{DateTime, Datelike};

const HOUR_MS: u64 = 3_600_000;

/// Only periods that have a point count, so an outage removes nothing. They are in UTC.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Retention {
    pub hourly: u16,
    pub daily: u16,
    pub monthly: u16,
}

/// Numbers the period that has a time.
type PeriodOf = fn(u64) -> u64;

fn month_of(unix_ms: u64) -> u64 {
    let time = i64::try_from(unix_ms).ok().and_then(DateTime::from_timestamp_millis);
    time.map_or(u64::MAX, |time| time.year() as u64 * 12 + u64::from(time.month0()))
}

impl Retention {
    /// For points in a target, and for the fleet's snapshots there.
    pub const OF_POINTS: Self = Self { hourly: 24, daily: 30, monthly: 12 };
    pub const OF_SNAPSHOTS: Self = Self { hourly: 24, daily: 30, monthly: 0 };

    /// The most that it keeps.
    pub fn total(self) -> u64 {
        u64::from(self.hourly) + u64::from(self.daily) + u64::from(self.monthly)
    }

    /// Those of these times that stay. One in the future stays, and takes the place of no other.
    pub fn keep(self, times: impl IntoIterator<Item = u64>, now_ms: u64) -> BTreeSet<u64> {
        let mut past = BTreeSet::from_iter(times);
        let mut kept = past.split_off(&now_ms.saturating_add(1));
        let rules: [(u16, PeriodOf); 3] = [
            (self.hourly, |ms| ms / HOUR_MS),
            (self.daily, |ms| ms / (24 * HOUR_MS)),
            (self.monthly, month_of),
        ];
        for (count, period_of) in rules {
            let mut newest = Vec::from_iter(past.iter().rev().copied());
            newest.dedup_by_key(|ms| period_of(*ms));
            kept.extend(newest.into_iter().take(count.into()));
        }
        kept
    }

    /// The same, and all of the last day: a copy from after a mistake must not displace the good
    /// one.
    pub fn keep_in_target(self, times: &[u64], now_ms: u64) -> BTreeSet<u64> {
        let mut kept = self.keep(times.iter().copied(), now_ms);
        kept.extend(times.iter().filter(|ms| now_ms.saturating_sub(**ms) < 24 * HOUR_MS));
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * HOUR_MS;

    fn at(text: &str) -> u64 {
        DateTime::parse_from_rfc3339(&format!("{text}:00Z")).unwrap().timestamp_millis() as u64
    }

    #[test]
    fn pruning_each_hour_for_400_days_leaves_exactly_the_newest_of_each_period() {
        let (first, mut stored) = (at("2026-01-01T00:30"), BTreeSet::new());
        for now in (0..400 * 24).map(|hour| first + hour * HOUR_MS) {
            stored.insert(now);
            stored = Retention::OF_POINTS.keep(stored, now);
        }
        let last = at("2027-02-04T23:30");
        let hours = (0..24).map(|back| last - back * HOUR_MS);
        let days = (0..30).map(|back| last - back * DAY_MS);
        let months =
            (4..=12).map(|month| format!("2026-{month:02}")).chain(["2027-01".into(), "2027-02".into()]);
        let months = months.map(|month| at(&format!("{month}-01T00:30")) - HOUR_MS);
        assert_eq!(stored, hours.chain(days).chain(months).collect());
    }

    #[test]
    fn target_keeps_all_copies_of_the_last_day() {
        let times = [at("2026-06-01T12:05"), at("2026-06-01T12:20")];
        let kept_at = |time| Vec::from_iter(Retention::OF_POINTS.keep_in_target(&times, at(time)));
        assert_eq!(kept_at("2026-06-02T12:04"), times);
        assert_eq!(kept_at("2026-06-02T12:06"), times[1..]);
    }

    #[test]
    fn neither_an_outage_nor_points_in_the_future_remove_anything() {
        let (retention, now) = (Retention { hourly: 2, daily: 0, monthly: 0 }, at("2026-06-01T12:00"));
        let (old, future) = ([now - 90 * DAY_MS, now - 80 * DAY_MS], [now + DAY_MS, now + 365 * DAY_MS]);
        let all = BTreeSet::from_iter(old.into_iter().chain(future));
        assert_eq!(retention.keep(all.clone(), now), all);
        assert!(!retention.keep(all.into_iter().chain([now]), now).contains(&old[0]));
    }
}
