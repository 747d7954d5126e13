//! Decides when this node sends its next load report. Pure.

use std::time::Duration;

use longshore_model::operations::load::{Load, is_news};

/// Shortest interval between two reports.
pub(super) const LEAST: Duration = Duration::from_secs(2);
/// Longest interval between two reports. It ends the effect of a lost report.
pub(crate) const MOST: Duration = Duration::from_secs(10);
/// Older reports are ignored. By then two reports are lost and the third is late.
pub(super) const MAX_AGE: Duration = Duration::from_secs(30);

/// The content of a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) load: Load,
    /// Hash of the image list.
    pub(crate) images: u64,
}

/// How long to wait before the next report; zero if it is due. `last` is the last report with its
/// age. `has_new_node` tells that a current node did not get that report.
pub(crate) fn wait(last: Option<(&Report, Duration)>, now: &Report, has_new_node: bool) -> Duration {
    let Some((last, age)) = last else { return Duration::ZERO };
    let is_news = has_new_node || last.images != now.images || is_news(&last.load, &now.load);
    (if is_news { LEAST } else { MOST }).saturating_sub(age)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::host::load) fn report(running: u32, images: u64) -> Report {
        let load = Load {
            cpu_busy: 100,
            memory_bytes: 8 << 30,
            memory_free_bytes: 4 << 30,
            disk_bytes: 1 << 40,
            disk_free_bytes: 1 << 39,
            running,
            engine_ms: None,
        };
        Report { load, images }
    }

    #[test]
    fn changes_are_reported_after_two_seconds_and_others_after_ten() {
        let (quiet, busy, pulled) = (report(0, 1), report(1, 1), report(0, 2));
        let s = Duration::from_secs;
        assert_eq!(wait(None, &quiet, false), s(0));
        let cases = [
            (&quiet, false, 0, 10),
            (&quiet, false, 9, 1),
            (&quiet, false, 10, 0),
            (&quiet, true, 0, 2),
            (&busy, false, 0, 2),
            (&busy, false, 1, 1),
            (&busy, false, 2, 0),
            (&pulled, false, 1, 1),
            (&pulled, false, 60, 0),
        ];
        for (now, has_new_node, age, waits) in cases {
            assert_eq!(wait(Some((&quiet, s(age))), now, has_new_node), s(waits), "{now:?} {age}");
        }
    }

    /// Over ten minutes of changing load, there is a report at least every ten seconds and never
    /// two within two seconds.
    #[test]
    fn report_intervals_stay_within_limits() {
        let step = Duration::from_millis(250);
        let (mut last, mut times): (Option<(Report, Duration)>, Vec<Duration>) = (None, Vec::new());
        for tick in 0..2_400u32 {
            let now = step * tick;
            // The load changes in every other minute.
            let report = report(if (tick / 240) % 2 == 0 { tick % 7 } else { 0 }, 1);
            if wait(last.as_ref().map(|(report, at)| (report, now - *at)), &report, false).is_zero() {
                last = Some((report, now));
                times.push(now);
            }
        }
        let gaps: Vec<Duration> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert!(gaps.iter().all(|gap| (LEAST..=MOST).contains(gap)), "{gaps:?}");
        assert!(gaps.contains(&LEAST) && gaps.contains(&MOST), "{gaps:?}");
    }
}
