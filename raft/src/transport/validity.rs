//! The time from which a certificate is valid, and the error on a host whose clock is behind it.

use longshore_core::Runtime;
use x509_parser::time::ASN1Time;

use super::name;
use super::pki_error::PkiError;

const MONTH_S: u64 = 28 * 24 * 3600;

/// Seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValidFrom(i64);

impl ValidFrom {
    /// What to do about a [`Self::clock_lag`].
    pub const CLOCK_REMEDY: &str = "set the clock";

    pub(super) fn of(certificate: &[u8]) -> Result<Self, PkiError> {
        name::not_before(certificate).map(Self)
    }

    pub(super) fn unix_s(self) -> u64 {
        self.0.max(0) as u64
    }

    /// An error for people if this host's clock is behind the certificate. `None` if it is not.
    pub fn clock_error(self) -> Option<String> {
        self.error_at((Runtime::unix_time_ms() / 1_000) as i64)
    }

    /// The same error without its remedy.
    pub fn clock_lag(self) -> Option<String> {
        self.lag_at((Runtime::unix_time_ms() / 1_000) as i64)
    }

    fn error_at(self, now: i64) -> Option<String> {
        self.lag_at(now).map(|lag| format!("{lag}; {}", Self::CLOCK_REMEDY))
    }

    fn lag_at(self, now: i64) -> Option<String> {
        if now >= self.0 {
            return None;
        }
        let (now, from) = dates(now, self.0);
        Some(format!("this host's clock says {now}, but the fleet's certificate is valid from {from}"))
    }
}

/// Formats two times in the shortest form that shows their difference: day and month if possible.
fn dates(a: i64, b: i64) -> (String, String) {
    let date = |unix_s: i64, precise: bool| {
        let Ok(time) = ASN1Time::from_timestamp(unix_s) else { return format!("{unix_s} s after 1970") };
        let time = time.to_datetime();
        let day = format!("{} {}", time.day(), time.month());
        if !precise {
            return day;
        }
        format!("{day} {} {:02}:{:02} UTC", time.year(), time.hour(), time.minute())
    };
    let precise = a.abs_diff(b) > MONTH_S || date(a, false) == date(b, false);
    (date(a, precise), date(b, precise))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 16 December 2026, 08:00 UTC.
    const FROM: ValidFrom = ValidFrom(1_797_408_000);

    #[test]
    fn clock_error_shows_both_dates() {
        let error = |now: i64| FROM.error_at(now);
        assert_eq!((error(FROM.0), error(FROM.0 + 1)), (None, None));
        let cases = [
            (FROM.0 - 24 * 3600, "says 15 December, but the fleet's certificate is valid from 16 December;"),
            (
                FROM.0 - 3600,
                "says 16 December 2026 07:00 UTC, but the fleet's certificate is valid from \
                 16 December 2026 08:00 UTC;",
            ),
            (
                0,
                "says 1 January 1970 00:00 UTC, but the fleet's certificate is valid from \
                 16 December 2026 08:00 UTC;",
            ),
        ];
        for (now, expect) in cases {
            let error = error(now).unwrap();
            assert!(error.starts_with("this host's clock") && error.contains(expect), "{error}");
        }
    }
}
