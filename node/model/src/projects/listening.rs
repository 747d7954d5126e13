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
    /// Only routed and published ones.
    pub ports: BTreeSet<u16>,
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

    /// `exposed`: the ports of its image.
    pub(super) fn routed_ports(&self, exposed: &[u16]) -> Ports {
        self.route_ports().into_iter().filter_map(|port| port.or(exposed.first().copied())).collect()
    }

    /// The host's port and the container's, for all that the proxies or the engine publish.
    pub(super) fn port_mappings(&self) -> BTreeSet<(Option<u16>, u16)> {
        let of_proxies = self.published.iter().map(|it| (Some(it.port), it.target));
        let of_engine = self.container.ports.iter().filter(|it| it.protocol == Protocol::Tcp);
        of_proxies.chain(of_engine.map(|it| (it.host_port, it.port))).collect()
    }

    /// The routed and the published ports.
    pub(super) fn client_ports(&self, exposed: &[u16]) -> Ports {
        let mut ports = self.routed_ports(exposed);
        ports.extend(self.port_mappings().into_iter().map(|(_, target)| target));
        ports
    }

    /// The new targets of the published ports that `old` has led to a port which `was_open`.
    pub(super) fn retargeted_ports(&self, old: &Self, was_open: impl Fn(u16) -> bool) -> Ports {
        let before = old.port_mappings();
        let served: Ports =
            before.iter().filter(|(_, target)| was_open(*target)).filter_map(|(host, _)| *host).collect();
        let now = self.port_mappings();
        let changed =
            now.difference(&before).filter(|(host, _)| host.is_some_and(|host| served.contains(&host)));
        changed.map(|(_, target)| *target).collect()
    }

    /// Whether it leads clients of `old` to another port of its containers.
    pub(super) fn changes_ports_of(&self, old: &Self) -> bool {
        let old_routes = old.route_ports();
        let is_rerouted = !old_routes.is_empty() && !self.route_ports().is_subset(&old_routes);
        is_rerouted || !self.retargeted_ports(old, |_| true).is_empty()
    }
}
