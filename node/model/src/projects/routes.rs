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
use crate::operations::{CopyId, CopyState, Kept, Operations, SubOperationId};

/// The range for benchmarks (RFC 2544), which no real host has. Each partition has 512 addresses.
const ADDRESSES: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);
/// Where a network publishes the ports that have no address.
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
    /// Every node answers for it. Since release 0.22.0.
    pub cache: Added<Option<CacheRoute>, 8>,
    pub address: Option<Ipv4Addr>,
    pub published: Vec<Published>,
    pub exposed: Vec<u16>,
    /// The parts whose containers may get connections once they are healthy, sorted by node.
    pub admitted: Vec<(NodeId, SubOperationId)>,
}

/// See [`Service::cache`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CacheRoute {
    pub password: Option<SecretMount>,
}

impl Project {
    /// Its routes, with the containers of all nodes.
    pub fn routes(&self, operations: &Operations) -> ProjectRoutes {
        let runs: Vec<&Kept> = operations.of_project(&self.name).collect();
        let names: BTreeSet<&String> = self.all_services().map(|service| &service.name).collect();
        let setups =
            self.all_services().map(Service::setup).chain(runs.iter().filter_map(|run| run.service()));
        let site_of = self.sites();
        let mut services =
            Vec::from_iter(names.into_iter().filter_map(|name| self.routes_of(name, &runs, &site_of)));
        self.withhold_new_routes(&mut services, &runs);
        ProjectRoutes {
            name: self.name.to_string(),
            services,
            networks: setups.flat_map(|it| &it.networks).map(|it| it.network.name.clone()).collect(),
        }
    }

    fn routes_of(
        &self,
        name: &str,
        runs: &[&Kept],
        site_of: impl Fn(&Service) -> Site,
    ) -> Option<ServiceRoutes> {
        let (mut admitted, mut versions) = (Vec::new(), BTreeSet::new());
        let mut has_passed = false;
        for run in runs.iter().filter(|run| !run.stopped) {
            let Some(setup) = run.service().filter(|setup| setup.service == name) else { continue };
            for (index, copy) in run.wanted() {
                let trial = self.trials.get(&CopyId { run: run.run, copy: index as u32 });
                if trial.is_none_or(|trial| !trial.is_hidden) {
                    let may_run = matches!(copy.state, CopyState::Starting | CopyState::Up { .. });
                    if may_run && !copy.is_relocating() {
                        admitted.push((copy.node, copy.part));
                    }
                    has_passed |= trial.is_none();
                    admitted.extend(copy.previous.map(|previous| (previous.node, previous.part)));
                    versions.insert(setup.version);
                }
            }
        }
        admitted.sort_unstable();
        // The ports of a new version apply once one of its containers serves.
        let serving = self.all_services().find(|it| it.name == name && versions.contains(&it.version()));
        let mut service = serving.or(self.service(name))?;
        // Another port of the same containers applies once one of them has passed the gate with it.
        if let Some(old) = self.replaced_service(name)
            && !has_passed
            && old.version() == service.version()
            && service.changes_ports_of(old)
        {
            service = old;
        }
        let of_image = self.exposed.get(name).into_iter().flatten();
        let targets = service.published.iter().map(|port| &port.target);
        let mut exposed: BTreeSet<u16> =
            service.exposed.iter().chain(targets).chain(of_image).copied().collect();
        // A listener on one address keeps sshd and the engine from listening on all.
        let of_engine =
            || self.all_services().flat_map(|it| &it.container.ports).filter_map(|it| it.host_port);
        exposed.retain(|port| {
            service.cache.is_some() || *port != SSH && of_engine().all(|taken| taken != *port)
        });
        let first = ADDRESSES.to_bits() + u32::from(self.name.partition().0) * 512;
        let aliases =
            service.setup().networks.iter().flat_map(|it| &it.aliases).filter(|alias| *alias != name);
        let mut bindings =
            service.setup().networks.iter().filter_map(|it| it.network.options.get(BINDING_OPTION));
        let binding = bindings.find_map(|ip| ip.parse().ok());
        Some(ServiceRoutes {
            name: name.to_owned(),
            aliases: aliases.cloned().collect(),
            site: Some(site_of(service)).into(),
            web: self.web_routes(service, runs).into(),
            cache: service
                .cache
                .map(|_| CacheRoute { password: service.setup().secrets.first().cloned() })
                .into(),
            walls: service.walls.clone(),
            address: self.addresses.get(name).map(|number| Ipv4Addr::from_bits(first + u32::from(*number))),
            published: service
                .published
                .iter()
                .map(|it| Published { ip: it.ip.or(binding), ..*it })
                .collect(),
            exposed: exposed.into_iter().take(EXPOSED_MAX).collect(),
            admitted,
        })
    }
}

impl ProjectRoutes {
    /// The project, as those on its networks see it. `None`: it is on none, or has no host.
    pub fn neighbour(&self) -> Option<Neighbour> {
        Neighbour::of(&self.name, self.services.iter().filter_map(|service| service.site.0.as_ref()))
    }

    /// The containers on `node`, and those on the few nodes that follow it. So the update of a
    /// service with a thousand containers concerns a few nodes at a time.
    pub fn for_node(&self, node: NodeId) -> Self {
        let narrowed = |service: &ServiceRoutes| {
            let (before, after) =
                service.admitted.split_at(service.admitted.partition_point(|it| it.0 < node));
            let mut nodes = BTreeSet::from([node]);
            let near = after.iter().chain(before).take_while(|(other, _)| {
                nodes.insert(*other);
                nodes.len() <= 1 + NODES_MAX
            });
            let ServiceRoutes { name, aliases, site, address, published, exposed, .. } = service;
            ServiceRoutes {
                name: name.clone(),
                aliases: aliases.clone(),
                site: site.clone(),
                web: service.web.clone(),
                cache: service.cache.clone(),
                walls: service.walls.clone(),
                address: *address,
                published: published.clone(),
                exposed: exposed.clone(),
                admitted: near.copied().collect(),
            }
        };
        let Self { name, networks, .. } = self;
        let services = self.services.iter().map(narrowed).collect();
        Self { name: name.clone(), services, networks: networks.clone() }
    }
}
