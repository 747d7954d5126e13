//! The values of `logs --since`: a duration, or a time as Docker takes it.

use std::time::Duration;

use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, NaiveTime};
use longshore_api::config::units::parse_duration;
use longshore_core::Runtime;

/// How long ago that was.
pub(super) fn parse_since(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let Some(unix_s) = unix_time_s(text) else {
        return parse_duration(text).map_err(|why| format!("{why}; or a time, such as 2026-03-01T14:00:00Z"));
    };
    let then = Duration::from_secs(u64::try_from(unix_s).unwrap_or(0));
    Ok(Duration::from_millis(Runtime::unix_time_ms()).saturating_sub(then))
}

/// A time without a zone is a local one.
fn unix_time_s(text: &str) -> Option<i64> {
    // `0` is a duration too, and has that meaning.
    if let Some(seconds) = text.parse().ok().filter(|seconds| *seconds > 0) {
        return Some(seconds);
    }
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Some(time.timestamp());
    }
    let with_time = |format| NaiveDateTime::parse_from_str(text, format).ok();
    let midnight = || Some(text.parse::<NaiveDate>().ok()?.and_time(NaiveTime::MIN));
    let local =
        with_time("%Y-%m-%dT%H:%M:%S%.f").or_else(|| with_time("%Y-%m-%dT%H:%M")).or_else(midnight)?;
    Some(local.and_local_timezone(Local).earliest()?.timestamp())
}

/// At least 1, since nodes take 0 for all of a log.
pub(super) fn whole_seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_secs()).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn since_is_a_duration_or_a_time() {
        assert_eq!(parse_since("1h30m"), Ok(Duration::from_secs(5_400)));
        assert_eq!(unix_time_s("2023-11-14T23:13:20+01:00"), Some(1_700_000_000));
        assert_eq!(unix_time_s("1700000000"), Some(1_700_000_000));
        assert_eq!(unix_time_s("2023-11-14T00:01"), unix_time_s("2023-11-14").map(|it| it + 60));
        assert_eq!(parse_since("9999-01-01T00:00:00Z"), Ok(Duration::ZERO));
        assert!(parse_since("yesterday").unwrap_err().contains("2026-03-01"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 256, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn no_text_panics(text in "[+-]?[0-9]{1,20}(-[0-9]{2}-[0-9]{2})?(T[0-9:]{0,8})?[Zmé]?") {
            let _ = parse_since(&text).map(whole_seconds);
        }
    }
}
