//! Parses scalars. An error continues a sentence that begins with the value.

use std::net::IpAddr;
use std::time::Duration;

pub(crate) type Parsed<T> = Result<T, &'static str>;

pub(crate) fn boolean(text: &str) -> Parsed<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(true),
        "false" | "no" | "n" | "off" => Ok(false),
        _ => Err("is not a boolean; write true or false"),
    }
}

pub(crate) fn integer(text: &str) -> Parsed<i64> {
    text.trim().parse().map_err(|_| "is not a whole number; write one such as 100")
}

pub(crate) fn count(text: &str) -> Parsed<u32> {
    text.trim().parse().map_err(|_| "is not a count; write a whole number from 0")
}

pub(crate) fn ip(text: &str) -> Parsed<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    bare.parse().map_err(|_| "has no valid IP address; write one such as 127.0.0.1 or [::1]")
}

/// Thousandths of a processor. A limit is never rounded to 0, which means none.
pub(crate) fn cpu_millis(text: &str) -> Parsed<u32> {
    let cpus = text.trim().parse::<f64>().ok().filter(|cpus| (0.0..1e6).contains(cpus));
    let cpus = cpus.ok_or("is not a number of processors; write one such as 0.5")?;
    Ok(((cpus * 1e3).round() as u32).max(u32::from(cpus > 0.0)))
}

/// Splits after the decimal number at the start.
fn split_number(text: &str) -> Option<(f64, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    Some((text[..end].parse().ok()?, &text[end..]))
}

/// As in Docker, all units are binary: `1m`, `1mb` and `1MiB` are the same.
pub(crate) fn bytes(text: &str) -> Parsed<u64> {
    const WRONG: &str = "is not a size; write one such as 512m or 1.5g";
    let (number, unit) = split_number(text.trim()).ok_or(WRONG)?;
    let power = match unit.trim_start().to_ascii_lowercase().as_bytes() {
        [] | [b'b'] => 0,
        [prefix] | [prefix, b'b'] | [prefix, b'i', b'b'] => {
            1 + b"kmgtp".iter().position(|known| known == prefix).ok_or(WRONG)?
        }
        _ => return Err(WRONG),
    };
    let bytes = number * 1024_f64.powi(power as i32);
    if bytes < i64::MAX as f64 { Ok(bytes as u64) } else { Err(WRONG) }
}

/// Refuses a duration such as `15M`.
///
/// # Errors
/// The rest of a sentence that begins with the text.
pub fn refuse_capital_m(text: &str) -> Result<(), &'static str> {
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(
            "is not a duration here, since M could be minutes or months; write m for minutes, or months",
        );
    }
    Ok(())
}

/// Compose's syntax, or that of the command line, such as `30min` or `1h 30m`.
pub(crate) fn duration(text: &str) -> Parsed<Duration> {
    refuse_capital_m(text)?;
    go_duration(text).or_else(|wrong| {
        let parsed = humantime::parse_duration(&text.trim().to_ascii_lowercase()).ok();
        parsed.filter(|duration| i64::try_from(duration.as_nanos()).is_ok()).ok_or(wrong)
    })
}

/// Go's syntax, such as `1m30s` or `1.5s`, with days and weeks.
fn go_duration(text: &str) -> Parsed<Duration> {
    const WRONG: &str = "is not a duration; write one with units, such as 500ms, 10s, 1m30s or 30d";
    let (mut rest, mut nanoseconds) = (text.trim(), 0.0);
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    loop {
        let (number, after) = split_number(rest).ok_or(WRONG)?;
        let unit;
        (unit, rest) = after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
        nanoseconds += number
            * match unit {
                "ns" => 1.0,
                "us" | "µs" | "μs" => 1e3,
                "ms" => 1e6,
                "s" => 1e9,
                "m" => 60e9,
                "h" => 3_600e9,
                "d" => 86_400e9,
                "w" => 604_800e9,
                _ => return Err(WRONG),
            };
        if rest.is_empty() {
            let fits = nanoseconds < i64::MAX as f64;
            return fits.then(|| Duration::from_nanos(nanoseconds.round() as u64)).ok_or(WRONG);
        }
    }
}

pub(crate) fn milliseconds(text: &str) -> Parsed<u64> {
    duration(text).map(|duration| duration.as_nanos().div_ceil(1_000_000) as u64)
}

/// Permissions of a file. Without quotes and a leading zero, YAML makes the number decimal.
pub(crate) fn file_mode(text: &str, is_plain: bool) -> Parsed<u32> {
    let radix = if is_plain && !text.starts_with('0') { 10 } else { 8 };
    let mode = u32::from_str_radix(text.strip_prefix("0o").unwrap_or(text), radix).ok();
    mode.filter(|mode| *mode <= 0o7777).ok_or("is not a file mode; write one such as 0440")
}

/// Whether Compose accepts the text as the key of a service, network, volume, secret or config.
pub(crate) fn is_name(text: &str) -> bool {
    const BYTES_MAX: usize = 255;
    (1..=BYTES_MAX).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        && !matches!(text, "." | "..")
}
