//! Finds the network through which a container talks to other machines.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use bollard::models::{EndpointSettings, NetworkInspect};
use bollard::query_parameters::InspectNetworkOptions;
use longshore_proxy::WayBack;
use parking_lot::Mutex;

use super::super::EngineError;
use super::BollardEngine;
use super::containers::checked;

/// The default network gets it from `dockerd --ip`.
const BINDING_OPTION: &str = "com.docker.network.bridge.host_binding_ipv4";
/// With it, the gateway is another machine.
pub(super) const NO_ADDRESS_OPTION: &str = "com.docker.network.bridge.inhibit_ipv4";
/// Most networks that are remembered.
const KNOWN_MAX: usize = 4_096;

#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    /// The host has an address on it.
    is_bridge: bool,
    is_internal: bool,
    binding: Option<IpAddr>,
}

/// By the id of the network, whose settings never change.
pub(super) type KnownNetworks = Arc<Mutex<BTreeMap<String, Settings>>>;

/// The fields of [`ContainerDetails`](super::super::ContainerDetails) that follow from them.
pub(super) struct Routing {
    pub(super) address: Option<IpAddr>,
    pub(super) way_back: Option<WayBack>,
    pub(super) default_ip: Option<IpAddr>,
}

impl Settings {
    fn of(network: &NetworkInspect) -> Self {
        let option = |name| network.options.as_ref().and_then(|all| all.get(name));
        Self {
            is_bridge: network.driver.as_deref() == Some("bridge")
                && option(NO_ADDRESS_OPTION).is_none_or(|value| value == "false"),
            is_internal: network.internal == Some(true),
            binding: option(BINDING_OPTION).and_then(|ip| ip.parse().ok()),
        }
    }
}

fn given(text: &Option<String>) -> Option<&str> {
    text.as_deref().filter(|text| !text.is_empty())
}

fn subnets(endpoint: &EndpointSettings) -> impl Iterator<Item = String> {
    let both = [
        given(&endpoint.ip_address).zip(endpoint.ip_prefix_len),
        given(&endpoint.global_ipv6_address).zip(endpoint.global_ipv6_prefix_len),
    ];
    both.into_iter().flatten().map(|(ip, prefix)| format!("{ip}/{prefix}"))
}

/// `networks`: those of the container, with their names.
fn routing(mut networks: Vec<(String, EndpointSettings, Settings)>) -> Routing {
    // The first one has the default route, as in `Endpoint.Less` of libnetwork.
    networks.sort_by_key(|(name, endpoint, settings)| {
        let has_ipv4_only = given(&endpoint.ipv6_gateway).is_none();
        (settings.is_internal, Reverse(endpoint.gw_priority.unwrap_or_default()), has_ipv4_only, name.clone())
    });
    let default_ip = networks.iter().find_map(|(.., settings)| settings.binding);
    let mut bridges = networks.iter().filter(|(.., settings)| settings.is_bridge);
    let address = bridges.find_map(|(_, endpoint, _)| given(&endpoint.ip_address)?.parse().ok());
    let leads_here = |(_, endpoint, settings): &&(_, EndpointSettings, Settings)| {
        settings.is_bridge && !settings.is_internal && given(&endpoint.ip_address).is_some()
    };
    let way_back = networks.first().filter(leads_here).map(|(_, endpoint, _)| WayBack {
        subnets: networks.iter().flat_map(|(_, endpoint, _)| subnets(endpoint)).collect(),
        ipv6: given(&endpoint.global_ipv6_address).and_then(|ip| ip.parse().ok()),
    });
    Routing { address, way_back, default_ip }
}

impl BollardEngine {
    async fn network_settings(&self, name: &str) -> Result<Option<Settings>, EngineError> {
        let connection = self.connect().await?;
        let inspect = connection.docker.inspect_network(checked(name)?, None::<InspectNetworkOptions>);
        Ok(self.query(inspect).await?.as_ref().map(Settings::of))
    }

    /// The address that `dockerd --ip` names.
    pub async fn default_ip(&self) -> Result<Option<IpAddr>, EngineError> {
        Ok(self.network_settings("bridge").await?.and_then(|settings| settings.binding))
    }

    /// `endpoints`: those of a container, by network.
    pub(super) async fn routing(
        &self,
        endpoints: Vec<(String, EndpointSettings)>,
    ) -> Result<Routing, EngineError> {
        let mut networks = Vec::new();
        for (name, endpoint) in endpoints {
            let Some(id) = given(&endpoint.network_id) else { continue };
            let mut settings = self.networks.lock().get(id).copied();
            if settings.is_none() {
                settings = self.network_settings(id).await?;
                let mut known = self.networks.lock();
                if known.len() >= KNOWN_MAX {
                    known.clear();
                }
                known.extend(settings.map(|settings| (id.to_owned(), settings)));
            }
            networks.extend(settings.map(|settings| (name, endpoint, settings)));
        }
        Ok(routing(networks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each network is the third byte of its addresses, and its settings.
    fn routed(networks: &[(u8, &str)]) -> (Option<IpAddr>, bool, Option<IpAddr>) {
        let network = |(number, settings): &(u8, &str)| {
            let endpoint = format!(r#"{{"IPAddress": "10.0.{number}.2", "IPPrefixLen": 24}}"#);
            let settings = Settings::of(&serde_json::from_str(&format!("{{{settings}}}")).unwrap());
            (number.to_string(), serde_json::from_str(&endpoint).unwrap(), settings)
        };
        let found = routing(networks.iter().map(network).collect());
        (found.address, found.way_back.is_some(), found.default_ip)
    }

    #[test]
    fn containers_are_reached_on_the_bridge_with_their_default_route() {
        let (bridge, internal) = (r#""Driver": "bridge""#, r#""Driver": "bridge", "Internal": true"#);
        let on = |number| Some(IpAddr::from([10, 0, number, 2]));
        assert_eq!(routed(&[(3, bridge), (1, internal), (2, bridge)]), (on(2), true, None));
        assert_eq!(routed(&[(1, internal)]), (on(1), false, None));
        assert_eq!(routed(&[(1, r#""Driver": "macvlan""#), (2, bridge)]), (on(2), false, None));
        let private = format!(r#"{bridge}, "Options": {{"{BINDING_OPTION}": "127.0.0.1"}}"#);
        assert_eq!(routed(&[(1, &private)]), (on(1), true, Some([127, 0, 0, 1].into())));
    }
}
