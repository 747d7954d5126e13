//! What a node must know of a project to serve its ports and names.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use super::neighbours::{Neighbour, Site};
use super::record::{EXPOSED_MAX, Project};
use super::service::{Published, Service, Walls};
use crate::added::Added;
use crate::container::SecretMount;
use crate::operations::{CopyState, Kept, Operations, SubOperationId};

/// Services get their addresses from the range for benchmarks (RFC 2544), which no real host has.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);
const ADDRESSES_PER_PARTITION: u32 = 512;
/// The option of a Docker network that gives an address to the ports which are published without.
const BINDING_OPTION: &str = "com.docker.network.bridge.host_binding_ipv4";
const SSH: u16 = 22;
/// Most other nodes to which one node forwards the connections of a service.
const NODES_MAX: usize = 8;

/// The routes of a project.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ProjectRoutes {
    pub name: String,
    pub services: Vec<ServiceRoutes>,
    /// The networks that hosts with its containers must keep.
    pub networks: BTreeSet<String>,
}

/// The routes of a service.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ServiceRoutes {
    pub name: String,
    pub aliases: BTreeSet<String>,
    /// `None` until all nodes know release 0.15.0.
    pub site: Added<Option<Site>, 5>,
    pub walls: Added<Walls, 6>,
    pub web: Added<super::WebRoutes, 7>,
    /// The cache of each node answers in place of the service. Since release 0.22.0.
    pub cache: Added<Option<CacheRoute>, 8>,
    /// The address to which the service's name leads containers on other hosts.
    pub address: Option<Ipv4Addr>,
    pub published: Vec<Published>,
    pub exposed: Vec<u16>,
    /// The containers that may get connections once they are healthy, sorted by node. Each is named
    /// by the sub-operation that has started it.
    pub admitted: Vec<(NodeId, SubOperationId)>,
}

/// What a node needs to answer for a service with a [`Service::cache`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CacheRoute {
    pub password: Option<SecretMount>,
}

/// The containers of one service that may get connections.
#[derive(Default)]
struct ServingContainers {
    /// As [`ServiceRoutes::admitted`].
    admitted: Vec<(NodeId, SubOperationId)>,
    versions: BTreeSet<u64>,
    /// At least one of them is not on trial.
    has_passed_the_gate: bool,
}

impl Project {
    /// The project's routes, with the containers of all nodes.
    pub fn routes(&self, operations: &Operations) -> ProjectRoutes {
        let runs: Vec<&Kept> = operations.of_project(&self.name).collect();
        let names: BTreeSet<&String> = self.all_services().map(|service| &service.name).collect();
        // A `Site` has a service's names on each network, and the hosts of its project.
        let site_of = self.sites();
        let mut services =
            Vec::from_iter(names.into_iter().filter_map(|name| self.routes_of(name, &runs, &site_of)));
        // A service that a deploy adds takes no web route from an old service until one of its
        // containers has passed the health gate.
        self.withhold_new_routes(&mut services, &runs);

        // A run may still use a network that no service has any more.
        let setups =
            self.all_services().map(Service::setup).chain(runs.iter().filter_map(|run| run.service()));
        let attachments = setups.flat_map(|setup| &setup.networks);
        let networks = attachments.map(|attachment| attachment.network.name.clone()).collect();

        ProjectRoutes { name: self.name.to_string(), services, networks }
    }

    /// The routes of the service `name`. `None`: the project has dropped it, and it serves no more.
    fn routes_of(
        &self,
        name: &str,
        runs: &[&Kept],
        site_of: impl Fn(&Service) -> Site,
    ) -> Option<ServiceRoutes> {
        let serving = self.serving_containers(name, runs);
        let service = self.routed_version(name, &serving)?;

        let aliases = service.setup().networks.iter().flat_map(|attachment| &attachment.aliases);
        // The nodes answer in place of a cache service. Its first secret, if any, is the password.
        let cache = service.cache.map(|_| CacheRoute { password: service.setup().secrets.first().cloned() });
        Some(ServiceRoutes {
            name: name.to_owned(),
            aliases: aliases.filter(|alias| *alias != name).cloned().collect(),
            site: Some(site_of(service)).into(),
            web: self.web_routes(service, runs).into(),
            cache: cache.into(),
            // Which other projects may reach the service.
            walls: service.walls.clone(),
            address: self.address_of(name),
            published: bound_ports(service),
            exposed: self.exposed_ports(service),
            // The containers that may get connections.
            admitted: serving.admitted,
        })
    }

    /// The containers of a service that may get connections.
    fn serving_containers(&self, service: &str, runs: &[&Kept]) -> ServingContainers {
        let mut serving = ServingContainers::default();
        for run in runs.iter().filter(|run| run.is_of(service) && !run.stopped) {
            for (index, copy) in run.wanted() {
                // A container is on trial until it passes the health gate, and hidden if others
                // serve meanwhile.
                let trial = self.trials.get(&run.id_of_copy(index));
                if trial.is_some_and(|trial| trial.is_hidden) {
                    continue;
                }

                // `part` identifies a container by the sub-operation that has started it. While a
                // copy relocates, only its previous container serves, and the new one gets no
                // connections.
                let may_run = matches!(copy.state, CopyState::Starting | CopyState::Up { .. });
                if may_run && !copy.is_relocating() {
                    serving.admitted.push((copy.node, copy.part));
                }
                if let Some(previous) = copy.previous {
                    serving.admitted.push((previous.node, previous.part));
                }

                serving.versions.extend(run.service_version());
                serving.has_passed_the_gate |= trial.is_none();
            }
        }
        serving.admitted.sort_unstable();
        serving
    }

    /// The version of the service `name` whose ports and routes apply. During a deploy that may be
    /// the old one. `None`: the project has dropped the service, and none of its containers serves.
    fn routed_version(&self, name: &str, serving: &ServingContainers) -> Option<&Service> {
        // The ports of a new version apply once one of its containers serves.
        let serves =
            |service: &&Service| service.name == name && serving.versions.contains(&service.version());
        let service = self.all_services().find(serves).or(self.service(name))?;

        // A deploy may change only the port, and keep the containers. The old port then applies
        // until one of them has passed the health gate with the new one.
        if let Some(old) = self.replaced_service(name)
            && !serving.has_passed_the_gate
            && old.version() == service.version()
            && service.changes_ports_of(old)
        {
            return Some(old);
        }
        Some(service)
    }

    /// The ports on which the proxies accept connections to the service's own address.
    fn exposed_ports(&self, service: &Service) -> Vec<u16> {
        // The service's own exposed ports, the targets of its published ports, and the ports that
        // its image exposes.
        let mut ports: BTreeSet<u16> = service.exposed.iter().copied().collect();
        ports.extend(service.published.iter().map(|port| port.target));
        ports.extend(self.exposed.get(&service.name).into_iter().flatten().copied());

        // A proxy that listened on one of these ports at the service's address would keep sshd or
        // the engine from listening on it at all addresses. A cache service keeps all its ports.
        if service.cache.is_none() {
            ports.remove(&SSH);
            let of_engine = self.all_services().flat_map(|other| &other.container.ports);
            for taken in of_engine.filter_map(|port| port.host_port) {
                ports.remove(&taken);
            }
        }
        ports.into_iter().take(EXPOSED_MAX).collect()
    }

    fn address_of(&self, service: &str) -> Option<Ipv4Addr> {
        let number = u32::from(*self.addresses.get(service)?);
        let partition = u32::from(self.name.partition().0);
        Some(Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + partition * ADDRESSES_PER_PARTITION + number))
    }
}

/// The published ports of a service. Those without an address get the one that its networks name.
fn bound_ports(service: &Service) -> Vec<Published> {
    let networks = service.setup().networks.iter().map(|attachment| &attachment.network);
    let default_ip =
        networks.filter_map(|network| network.options.get(BINDING_OPTION)).find_map(|ip| ip.parse().ok());
    service.published.iter().map(|port| Published { ip: port.ip.or(default_ip), ..*port }).collect()
}

impl ServiceRoutes {
    /// Keeps the containers on `node`, and on the next [`NODES_MAX`] nodes that have some.
    fn for_node(&self, node: NodeId) -> Self {
        // The nodes form a circle in the order of their ids.
        let start = self.admitted.partition_point(|(other, _)| *other < node);
        let (before, from_node) = self.admitted.split_at(start);

        let mut nodes = BTreeSet::from([node]);
        let mut admitted = Vec::new();
        for &(other, part) in from_node.iter().chain(before) {
            nodes.insert(other);
            if nodes.len() > 1 + NODES_MAX {
                break;
            }
            admitted.push((other, part));
        }

        // `..self.clone()` would copy the containers of all nodes, once for each node.
        Self {
            name: self.name.clone(),
            aliases: self.aliases.clone(),
            site: self.site.clone(),
            web: self.web.clone(),
            cache: self.cache.clone(),
            walls: self.walls.clone(),
            address: self.address,
            published: self.published.clone(),
            exposed: self.exposed.clone(),
            admitted,
        }
    }
}

impl ProjectRoutes {
    /// The project, as those on its networks see it. `None`: it is on none, or has no host.
    pub fn neighbour(&self) -> Option<Neighbour> {
        Neighbour::of(&self.name, self.services.iter().filter_map(|service| service.site.0.as_ref()))
    }

    /// The routes that `node` gets: its own containers, and those on the few nodes that follow it.
    /// So the update of a service with a thousand containers concerns a few nodes at a time.
    pub fn for_node(&self, node: NodeId) -> Self {
        let services = self.services.iter().map(|service| service.for_node(node)).collect();
        Self { name: self.name.clone(), services, networks: self.networks.clone() }
    }
}
