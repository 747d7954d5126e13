//! Parses and prints options in the syntax of `docker run`.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::{EnvVar, Mount, MountSource, PORTS_MAX, PortMapping, Protocol, RestartPolicy, SpecError};

impl PortMapping {
    /// Parses mappings and ranges. A few bytes can name thousands of ports, so it stops at the
    /// limit.
    pub fn all_of_each(texts: &[String]) -> Result<Vec<Self>, SpecError> {
        let mut all = Vec::new();
        for text in texts {
            all.extend(Self::all_of(text)?);
            if all.len() > PORTS_MAX {
                return Err(SpecError::TooManyPorts);
            }
        }
        Ok(all)
    }

    /// Parses one mapping, or a range (`8000-8010:8000-8010`) into one mapping for each port.
    pub fn all_of(text: &str) -> Result<Vec<Self>, SpecError> {
        let invalid = || SpecError::Port(text.to_owned());
        let (ports, protocol) = match text.rsplit_once('/') {
            None => (text, Protocol::Tcp),
            Some((ports, name)) if name.eq_ignore_ascii_case("tcp") => (ports, Protocol::Tcp),
            Some((ports, name)) if name.eq_ignore_ascii_case("udp") => (ports, Protocol::Udp),
            Some(_) => return Err(invalid()),
        };
        let (host, ports) = ports.rsplit_once(':').map_or((None, ports), |(host, port)| (Some(host), port));
        let (ip, host) = match host.and_then(|host| host.rsplit_once(':')) {
            Some((ip, host)) => {
                let ip = ip.strip_prefix('[').and_then(|ip| ip.strip_suffix(']')).unwrap_or(ip);
                (Some(ip.parse::<IpAddr>().map_err(|_| invalid())?), Some(host))
            }
            None => (None, host),
        };
        let ports = range(ports).filter(|ports| *ports.start() > 0).ok_or_else(invalid)?;
        let host_ports = match host {
            None | Some("" | "0") => None,
            Some(host) => Some(range(host).filter(|host| *host.start() > 0).ok_or_else(invalid)?),
        };
        if host_ports.as_ref().is_some_and(|host| host.len() != ports.len()) {
            return Err(invalid());
        }
        if ports.len() > PORTS_MAX {
            return Err(SpecError::TooManyPorts);
        }
        let first = host_ports.map(|host| *host.start());
        let mapping = |port: u16| Self {
            ip,
            host_port: first.map(|first| first + (port - ports.start())),
            port,
            protocol,
        };
        Ok(ports.clone().map(mapping).collect())
    }
}

impl PortMapping {
    /// Whether this host port is already in use by `published`, in the engine's notation
    /// `0.0.0.0:8080->80/tcp`.
    pub fn is_taken_by(&self, published: &str) -> bool {
        let parsed = published.split_once("->").and_then(|(host, inside)| {
            let (ip, port) = host.rsplit_once(':')?;
            let ip = ip.trim_matches(['[', ']']).parse::<IpAddr>().ok()?;
            Some((ip, port.parse::<u16>().ok()?, inside.rsplit_once('/')?.1))
        });
        let Some((ip, port, protocol)) = parsed else { return false };
        let is_all = |ip: &IpAddr| ip.is_unspecified();
        let ips_overlap = self.ip.is_none_or(|own| own == ip || is_all(&own)) || is_all(&ip);
        let own = if self.protocol == Protocol::Tcp { "tcp" } else { "udp" };
        self.host_port == Some(port) && protocol == own && ips_overlap
    }
}

/// Parses `8000-8010` or `80`.
fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (first <= last).then_some(first..=last)
}

impl FromStr for PortMapping {
    type Err = SpecError;

    /// Parses a single port. A range is an error.
    fn from_str(text: &str) -> Result<Self, SpecError> {
        match Self::all_of(text)?[..] {
            [one] => Ok(one),
            _ => Err(SpecError::Port(text.to_owned())),
        }
    }
}

impl fmt::Display for PortMapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            Some(IpAddr::V6(ip)) => write!(f, "[{ip}]:")?,
            Some(IpAddr::V4(ip)) => write!(f, "{ip}:")?,
            None => {}
        }
        match self.host_port {
            Some(port) => write!(f, "{port}:")?,
            None if self.ip.is_some() => f.write_str(":")?,
            None => {}
        }
        write!(f, "{}", self.port)?;
        match self.protocol {
            Protocol::Tcp => Ok(()),
            Protocol::Udp => f.write_str("/udp"),
        }
    }
}

impl FromStr for Mount {
    type Err = SpecError;

    fn from_str(text: &str) -> Result<Self, SpecError> {
        let invalid = || SpecError::Mount(text.to_owned());
        let (rest, read_only) = match text.rsplit_once(':') {
            Some((rest, "ro")) => (rest, true),
            Some((rest, "rw")) => (rest, false),
            _ => (text, false),
        };
        let (source, target) = match rest.split_once(':') {
            Some((source, target)) => (source, target),
            None => ("", rest),
        };
        let is_path = |path: &str| path.starts_with('/') && !path.contains([':', '\0']);
        // An engine refuses one-letter volume names, because they look like Windows drives.
        let is_volume = |name: &str| {
            let bytes = name.as_bytes();
            bytes.len() >= 2
                && bytes[0].is_ascii_alphanumeric()
                && bytes.iter().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(b))
        };
        if !is_path(target) || target == "/" {
            return Err(invalid());
        }
        let source = match source {
            "" if rest.contains(':') => return Err(invalid()),
            "" => MountSource::Anonymous,
            path if is_path(path) => MountSource::Host(path.to_owned()),
            name if is_volume(name) => MountSource::Volume(name.to_owned()),
            _ => return Err(invalid()),
        };
        Ok(Self { source, target: target.to_owned(), read_only })
    }
}

impl fmt::Display for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            MountSource::Host(source) | MountSource::Volume(source) => write!(f, "{source}:")?,
            MountSource::Anonymous => {}
        }
        f.write_str(&self.target)?;
        if self.read_only { f.write_str(":ro") } else { Ok(()) }
    }
}

impl FromStr for RestartPolicy {
    type Err = SpecError;

    fn from_str(text: &str) -> Result<Self, SpecError> {
        let invalid = || SpecError::Restart(text.to_owned());
        Ok(match text {
            "no" => Self::No,
            "always" => Self::Always,
            "unless-stopped" => Self::UnlessStopped,
            "on-failure" => Self::OnFailure { retries_max: 0 },
            _ => {
                let retries = text.strip_prefix("on-failure:").ok_or_else(invalid)?;
                Self::OnFailure { retries_max: retries.parse().map_err(|_| invalid())? }
            }
        })
    }
}

impl fmt::Display for RestartPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::No => f.write_str("no"),
            Self::OnFailure { retries_max: 0 } => f.write_str("on-failure"),
            Self::OnFailure { retries_max } => write!(f, "on-failure:{retries_max}"),
            Self::Always => f.write_str("always"),
            Self::UnlessStopped => f.write_str("unless-stopped"),
        }
    }
}

impl FromStr for EnvVar {
    type Err = SpecError;

    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text.split_once('=') {
            Some((name, value)) if !name.is_empty() && !text.contains('\0') => {
                Ok(Self { name: name.to_owned(), value: value.to_owned() })
            }
            _ => Err(SpecError::Env(text.to_owned())),
        }
    }
}

impl fmt::Display for EnvVar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}
