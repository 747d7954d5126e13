//! What a node measures and where it sends traces: the values of `[metrics]` and `[traces]`.

use std::fmt;

/// Whose processor time and memory the metrics show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerMetrics {
    None,
    /// The sum of each run's containers.
    Runs,
    /// Also each container. Large numbers of short-lived containers are expensive for Prometheus.
    All,
}

impl ContainerMetrics {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "none" => Ok(Self::None),
            "runs" => Ok(Self::Runs),
            "all" => Ok(Self::All),
            _ => Err(format!("{text:?} is not a choice; write runs, all or none")),
        }
    }
}

/// The path of traces below the endpoint of a collector, as OpenTelemetry specifies it.
const TRACES_PATH: &str = "/v1/traces";

/// Where a collector receives traces: OTLP over HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceEndpoint {
    /// `HOST:PORT`.
    pub authority: String,
    pub path: String,
}

impl TraceEndpoint {
    /// Parses the base address of a collector, such as `http://127.0.0.1:4318`.
    ///
    /// # Errors
    /// A sentence for the user.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let wrong = || format!("{text:?} is not the address of a collector; write http://HOST:PORT");
        if text.starts_with("https://") {
            return Err(format!(
                "{text:?}: traces are sent over http only; use a collector on this host, which can forward \
                 them over https"
            ));
        }
        let rest = text.strip_prefix("http://").ok_or_else(wrong)?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = authority.rsplit_once(':').ok_or_else(|| {
            format!("{text:?} has no port; collectors usually have 4318: http://{authority}:4318{path}")
        })?;
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~/[]:%".contains(c);
        if host.is_empty() || !rest.chars().all(is_plain) || port.parse::<u16>().is_err() {
            return Err(wrong());
        }
        let base = path.trim_end_matches('/');
        let base = base.strip_suffix(TRACES_PATH).unwrap_or(base);
        Ok(Self { authority: authority.to_owned(), path: format!("{base}{TRACES_PATH}") })
    }
}

impl fmt::Display for TraceEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}{}", self.authority, self.path)
    }
}

/// A share in parts of a million.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share(pub u32);

impl Share {
    pub const ALL: Self = Self(1_000_000);

    /// Parses `10%` or `0.1 %`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a share; write a number from 0 to 100 with a %, such as 10%");
        let number = text.trim().strip_suffix('%').ok_or_else(wrong)?;
        let percent: f64 = number.trim().parse().map_err(|_| wrong())?;
        if !(0.0..=100.0).contains(&percent) {
            return Err(wrong());
        }
        Ok(Self((percent * 10_000.0).round() as u32))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_is_the_base_address_of_a_collector() {
        for (text, expected) in [
            ("http://127.0.0.1:4318", "http://127.0.0.1:4318/v1/traces"),
            (" http://collector:4318/ ", "http://collector:4318/v1/traces"),
            ("http://[::1]:4318/otlp", "http://[::1]:4318/otlp/v1/traces"),
            ("http://c:4318/v1/traces", "http://c:4318/v1/traces"),
        ] {
            assert_eq!(TraceEndpoint::parse(text).unwrap().to_string(), expected);
        }
        for (text, expected) in [
            ("https://c:4318", "over http only"),
            ("http://collector", "http://collector:4318"),
            ("collector:4318", "write http://HOST:PORT"),
            ("http://:4318", "write http://HOST:PORT"),
            ("http://c:99999", "write http://HOST:PORT"),
            ("http://c:4318/a b", "write http://HOST:PORT"),
            ("http://user@c:4318", "write http://HOST:PORT"),
            ("", "write http://HOST:PORT"),
        ] {
            assert!(TraceEndpoint::parse(text).unwrap_err().contains(expected), "{text}");
        }
    }

    #[test]
    fn share_needs_a_percent_sign() {
        let parts = |text| Share::parse(text).ok().map(|share| share.0);
        assert_eq!(
            (parts("10%"), parts("0.1 %"), parts("100%"), parts("0%")),
            (Some(100_000), Some(1_000), Some(1_000_000), Some(0))
        );
        for bad in ["", "%", "10", "0.1", "101%", "-1%", "NaN%", "x%"] {
            assert_eq!(parts(bad), None, "{bad}");
        }
    }

    #[test]
    fn choices_are_case_insensitive() {
        assert_eq!(ContainerMetrics::parse("Runs"), Ok(ContainerMetrics::Runs));
        assert!(ContainerMetrics::parse("some").unwrap_err().contains("runs, all or none"));
    }
}
