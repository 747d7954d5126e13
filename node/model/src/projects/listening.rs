//! The ports to which clients of a service are led, and on which of them it has listened.
//! Since release 0.26.0.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};

use super::service::Service;
use crate::container::Protocol;

/// TCP ports of a container.
pub(super) type Ports = BTreeSet<u16>;

/// Where a proven container of a service has listened. The record keeps that, because a container
/// with a volume has ended before its successor starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Listened {
    pub version: u64,
    /// Only the ports to which a route or a published port leads.
    pub ports: BTreeSet<u16>,
}

/// A published TCP port.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PortMapping {
    /// `None`: the engine chooses the host's port.
    on_host: Option<u16>,
    in_container: u16,
}

impl Service {
    /// The service whose network its containers use. Most use their own.
    pub(super) fn network_owner<'a>(&'a self, all: &'a [Self]) -> &'a Self {
        let mut owner = self;
        // A service comes after the one that it joins.
        for earlier in all.iter().rev() {
            let mode = owner.container.network.as_deref().unwrap_or_default();
            let Some(joined) = mode.strip_prefix("container:") else { break };
            if joined == earlier.container_name {
                owner = earlier;
            }
        }
        owner
    }

    /// The `port` of each route. `None` stands for the only port of the image.
    pub(super) fn route_ports(&self) -> BTreeSet<Option<u16>> {
        self.web.routes.iter().filter(|route| route.redirect.is_none()).map(|route| route.port).collect()
    }

    /// The container's ports to which its routes lead. `exposed`: the ports of its image.
    pub(super) fn routed_ports(&self, exposed: &[u16]) -> Ports {
        self.route_ports().into_iter().filter_map(|port| port.or(exposed.first().copied())).collect()
    }

    /// All TCP ports that the proxies or the engine publish.
    fn port_mappings(&self) -> BTreeSet<PortMapping> {
        let mut mappings = BTreeSet::new();
        for port in &self.published {
            mappings.insert(PortMapping { on_host: Some(port.port), in_container: port.target });
        }
        for port in self.container.ports.iter().filter(|port| port.protocol == Protocol::Tcp) {
            mappings.insert(PortMapping { on_host: port.host_port, in_container: port.port });
        }
        mappings
    }

    /// The container's ports that are routed or published. `exposed`: the ports of its image.
    pub(super) fn client_ports(&self, exposed: &[u16]) -> Ports {
        let mut ports = self.routed_ports(exposed);
        ports.extend(self.port_mappings().into_iter().map(|mapping| mapping.in_container));
        ports
    }

    /// The container's ports to which a host port leads now, if it led to another port in `old`,
    /// and that one `was_open`. For `80:3000` that has become `80:8080`, it is 8080.
    pub(super) fn retargeted_ports(&self, old: &Self, was_open: impl Fn(u16) -> bool) -> Ports {
        let before = old.port_mappings();
        let working = before.iter().filter(|mapping| was_open(mapping.in_container));
        let served_host_ports: Ports = working.filter_map(|mapping| mapping.on_host).collect();

        let mut retargeted = Ports::new();
        for mapping in self.port_mappings().difference(&before) {
            if mapping.on_host.is_some_and(|port| served_host_ports.contains(&port)) {
                retargeted.insert(mapping.in_container);
            }
        }
        retargeted
    }

    /// Whether it leads clients of `old` to another port of its containers.
    pub(super) fn changes_ports_of(&self, old: &Self) -> bool {
        let old_routes = old.route_ports();
        let is_rerouted = !old_routes.is_empty() && !self.route_ports().is_subset(&old_routes);
        is_rerouted || !self.retargeted_ports(old, |_| true).is_empty()
    }
}
