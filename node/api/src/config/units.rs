//! Durations such as `500ms`, sizes such as `64MiB`, and limits for them.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use longshore_core::ring::GroupCount;

/// Parses `500ms`, `1h 30m`, `2days`, `1H`. `6M` is six months.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let parse = |text: &str| humantime::parse_duration(text.trim());
    parse(text).or_else(|_| parse(&text.to_ascii_lowercase())).map_err(|_| {
        format!("{text:?} is not a duration; write a number with a unit, such as 500ms, 10s or 1h")
    })
}

/// Formats a duration such as `1h30m`; parses back to the same value.
pub fn format_duration(duration: Duration) -> String {
    if duration.is_zero() {
        return "0s".to_owned();
    }
    humantime::format_duration(duration).to_string().replace(' ', "")
}

/// Parses a number of bytes: `1024`, `64KiB`, `1MB`, `1.5g`. As in IEC 80000-13, `MB` is decimal
/// and `MiB` is binary. As in Docker, `m` is binary.
pub fn parse_size(text: &str) -> Result<usize, String> {
    let wrong = || format!("{text:?} is not a size; write a number with a unit, such as 64KiB or 1MiB");
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let factor: usize = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kib" => 1 << 10,
        "m" | "mib" => 1 << 20,
        "g" | "gib" => 1 << 30,
        "t" | "tib" => 1 << 40,
        "p" | "pib" => 1 << 50,
        "kb" => 1000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        "pb" => 1_000_000_000_000_000,
        _ => return Err(wrong()),
    };
    if factor > 1 && number.contains('.') {
        let bytes = number.parse::<f64>().map_err(|_| wrong())? * factor as f64;
        return if bytes < usize::MAX as f64 { Ok(bytes as usize) } else { Err(wrong()) };
    }
    number.parse::<usize>().ok().and_then(|number| number.checked_mul(factor)).ok_or_else(wrong)
}

/// Parses a container's memory as `docker run` does: all units are binary (`512m`, `512MB`), and
/// numbers may have a fraction.
pub fn parse_memory(text: &str) -> Result<usize, String> {
    let wrong = || format!("{text:?} is not a size; write a number with a unit, such as 512m or 1.5g");
    let trimmed = text.trim();
    let digits = trimmed.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(trimmed.len());
    let (number, unit) = trimmed.split_at(digits);
    let number: f64 = number.parse().map_err(|_| wrong())?;
    let unit = unit.trim_start().to_ascii_lowercase();
    let power = match unit.strip_suffix("ib").or(unit.strip_suffix('b')).unwrap_or(&unit) {
        "" if unit != "ib" => 0,
        "k" => 1,
        "m" => 2,
        "g" => 3,
        "t" => 4,
        "p" => 5,
        _ => return Err(wrong()),
    };
    let bytes = number * 1024_f64.powi(power);
    if bytes < i64::MAX as f64 { Ok(bytes as usize) } else { Err(wrong()) }
}

/// Parses a duration, or whole seconds without a unit, as Docker's options do.
pub fn parse_seconds(text: &str) -> Result<Duration, String> {
    text.trim().parse().map(Duration::from_secs).or_else(|_| parse_duration(text))
}

/// Formats a size in the largest binary unit that gives a whole number; parses back to the same
/// value.
pub fn format_size(bytes: usize) -> String {
    for (unit, factor) in [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)] {
        if bytes >= factor && bytes.is_multiple_of(factor) {
            return format!("{}{unit}", bytes / factor);
        }
    }
    format!("{bytes}B")
}

/// A parser for durations from `least` to `most`, which are durations such as `10s`.
///
/// # Panics
/// If a limit is not a duration.
pub(super) fn duration(
    least: &'static str,
    most: &'static str,
) -> impl Fn(&str) -> Result<Duration, String> + 'static {
    let range = limits(least, most, parse_duration);
    move |text| within(text, parse_duration(text)?, &range, least, most)
}

/// A parser for sizes from `least` to `most`, which are sizes such as `64KiB`.
///
/// # Panics
/// If a limit is not a size, or does not fit into `N`.
pub(super) fn size<N: TryFrom<usize> + PartialOrd + 'static>(
    least: &'static str,
    most: &'static str,
) -> impl Fn(&str) -> Result<N, String> + 'static {
    let range = limits(least, most, parse_size);
    let fits = move |bytes| N::try_from(bytes).unwrap_or_else(|_| panic!("{most} is too large for the type"));
    fits(*range.end());
    move |text| within(text, parse_size(text)?, &range, least, most).map(fits)
}

/// A parser for whole numbers from `least` to `most`.
pub(super) fn count<N: FromStr + PartialOrd + Display + 'static>(
    least: N,
    most: N,
) -> impl Fn(&str) -> Result<N, String> + 'static {
    let range = least..=most;
    move |text| {
        let number = text.trim().parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| {
            format!("{text:?} is not a whole number between {} and {}", range.start(), range.end())
        })
    }
}

/// The size of a pool of workers. `None`: auto.
pub(super) fn pool_size(text: &str) -> Result<Option<usize>, String> {
    match text.trim().eq_ignore_ascii_case("auto") {
        true => Ok(None),
        false => count(1, 256)(text).map(Some).map_err(|error| format!("{error}, or auto")),
    }
}

/// A parser for one of `numbers`. `make` must accept all of them.
pub(super) fn one_of<T, const N: usize>(
    numbers: [u32; N],
    make: impl Fn(u32) -> Option<T> + 'static,
) -> impl Fn(&str) -> Result<T, String> + 'static {
    move |text| {
        let number = text.trim().parse().ok().filter(|number| numbers.contains(number)).and_then(&make);
        number.ok_or_else(|| format!("{text:?} is not one of {}", numbers.map(|n| n.to_string()).join(", ")))
    }
}

/// The number of groups of a fleet.
pub fn parse_groups(text: &str) -> Result<GroupCount, String> {
    one_of(GroupCount::ALL.map(GroupCount::get), |number| GroupCount::new(number).ok())(text)
}

fn limits<T>(least: &str, most: &str, parse: fn(&str) -> Result<T, String>) -> RangeInclusive<T> {
    let limit = |text| parse(text).unwrap_or_else(|error| panic!("invalid limit: {error}"));
    limit(least)..=limit(most)
}

fn within<T: PartialOrd>(
    text: &str,
    value: T,
    range: &RangeInclusive<T>,
    least: &str,
    most: &str,
) -> Result<T, String> {
    let fits = range.contains(&value);
    fits.then_some(value).ok_or_else(|| format!("{text} is not between {least} and {most}"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_need_a_unit() {
        for (text, ms) in [
            ("500ms", Some(500)),
            ("10s", Some(10_000)),
            ("1m", Some(60_000)),
            ("1h 30m", Some(5_400_000)),
            ("1h30m", Some(5_400_000)),
            (" 2days ", Some(172_800_000)),
            ("1H", Some(3_600_000)),
            ("1M", Some(2_630_016_000)),
            ("15MIN", Some(900_000)),
            ("0s", Some(0)),
            ("10", None),
            ("-1s", None),
            ("1.5s", Some(1500)),
            ("", None),
            ("soon", None),
        ] {
            assert_eq!(parse_duration(text).ok().map(|d| d.as_millis()), ms, "{text:?}");
        }
    }

    #[test]
    fn sizes_are_numbers_with_an_optional_unit() {
        for (text, bytes) in [
            ("0", Some(0)),
            ("1024", Some(1024)),
            ("64KiB", Some(65536)),
            ("64 kib", Some(65536)),
            ("1MiB", Some(1 << 20)),
            ("1MB", Some(1_000_000)),
            ("2GiB", Some(2 << 30)),
            ("7B", Some(7)),
            ("", None),
            ("MiB", None),
            ("1.5MiB", Some(3 << 19)),
            ("512m", Some(512 << 20)),
            ("1.5G", Some(3 << 29)),
            ("1.5", None),
            ("1.2.3m", None),
            ("-1", None),
            ("1EB", None),
            ("99999999999999999999", None),
            ("99999999999999GiB", None),
        ] {
            assert_eq!(parse_size(text).ok(), bytes, "{text:?}");
        }
    }

    /// Cases for `docker run --memory` from the tests of docker/go-units.
    #[test]
    fn memory_is_parsed_as_docker_does() {
        for (text, bytes) in [
            ("32", Some(32)),
            ("32b", Some(32)),
            ("512m", Some(512 << 20)),
            ("512M", Some(512 << 20)),
            ("512MB", Some(512 << 20)),
            ("512 MiB", Some(512 << 20)),
            ("1.5g", Some(3 << 29)),
            ("32.5kB", Some(33_280)),
            ("1t", Some(1 << 40)),
            ("", None),
            ("m", None),
            ("-32", None),
            ("32bb", None),
            ("32mm", None),
            ("32ib", None),
            ("1.2.3m", None),
            ("99999999999p", None),
        ] {
            assert_eq!(parse_memory(text).ok(), bytes, "{text:?}");
        }
        for (text, s) in [("30", Some(30)), ("30s", Some(30)), ("1m", Some(60)), ("-1", None), ("soon", None)]
        {
            assert_eq!(parse_seconds(text).ok().map(|time| time.as_secs()), s, "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn formatted_values_parse_back(bytes in 0..=usize::MAX / 2, ms in 0..=10_u64.pow(12)) {
            prop_assert_eq!(parse_size(&format_size(bytes)), Ok(bytes));
            let duration = Duration::from_millis(ms);
            prop_assert_eq!(parse_duration(&format_duration(duration)), Ok(duration));
        }
    }
}
