//! Allocates the ports of the fake's host. Pure.

use std::fmt;
use std::net::IpAddr;

use longshore_model::container::{PortMapping, Protocol};

use super::super::EngineError;
use super::containers::Containers;

/// Used for mappings without a host port.
const FREE_PORTS: std::ops::RangeInclusive<u16> = 32_768..=60_999;

/// A host port that a container uses.
#[derive(Debug, Clone, Copy)]
pub(super) struct PublishedPort {
    ip: Option<IpAddr>,
    host_port: u16,
    port: u16,
    protocol: Protocol,
}

impl PublishedPort {
    fn conflicts_with(&self, other: &Self) -> bool {
        let is_wildcard = |bound: &Self| bound.ip.is_none_or(|ip| ip.is_unspecified());
        let overlaps = is_wildcard(self) || is_wildcard(other) || self.ip == other.ip;
        overlaps && self.host_port == other.host_port && self.protocol == other.protocol
    }
}

impl fmt::Display for PublishedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            Some(IpAddr::V6(ip)) => write!(f, "[{ip}]")?,
            Some(IpAddr::V4(ip)) => write!(f, "{ip}")?,
            None => f.write_str("0.0.0.0")?,
        }
        let protocol = match self.protocol {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        };
        write!(f, ":{}->{}/{protocol}", self.host_port, self.port)
    }
}

impl Containers {
    /// Allocates the host ports of a container. Fails if one is in use.
    pub(super) fn bind(&self, name: &str) -> Result<Vec<PublishedPort>, EngineError> {
        let container = self.get(name)?;
        let network = container.request.spec.network.as_deref();
        if let Some(owner) = container.network_owner() {
            let detail = format!("cannot join network of a non running container: {owner}");
            return self.get(owner)?.state.is_up().then(Vec::new).ok_or(EngineError::Refused { detail });
        }
        if let Some(network) = network.filter(|network| !self.networks.contains(*network)) {
            return Err(EngineError::Refused { detail: format!("network {network} not found") });
        }
        if matches!(network, Some("host" | "none")) {
            return Ok(Vec::new());
        }
        let taken = |allocated: &[PublishedPort], wanted: &PublishedPort| {
            self.occupied.contains(&(wanted.host_port, wanted.protocol))
                || allocated.iter().any(|bound| bound.conflicts_with(wanted))
                || self
                    .by_name
                    .values()
                    .flat_map(|other| &other.bound)
                    .any(|bound| bound.conflicts_with(wanted))
        };
        let mut allocated = Vec::new();
        for PortMapping { ip, host_port, port, protocol } in container.request.spec.ports.iter().copied() {
            let at = |host_port| PublishedPort { ip, host_port, port, protocol };
            let bound = match host_port {
                Some(host_port) => Some(at(host_port)).filter(|wanted| !taken(&allocated, wanted)),
                None => FREE_PORTS.map(at).find(|wanted| !taken(&allocated, wanted)),
            };
            allocated.push(bound.ok_or_else(|| EngineError::PortTaken {
                container: name.to_owned(),
                detail: match host_port {
                    Some(port) => format!("Bind for {port} failed: port is already allocated"),
                    None => "all free ports are taken".to_owned(),
                },
            })?);
        }
        Ok(allocated)
    }
}
