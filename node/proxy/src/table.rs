//! The routes, arranged for lookups.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use longshore_core::CowBox;
use serde::{Deserialize, Serialize};

use crate::reach::{Origin, Reach};
use crate::routes::{Backend, Caveat, Client, Conflict, PortCaveat, Routes, ServiceRoutes};
use crate::sites::Sites;
use crate::subnet::Subnet;

/// The DNS server of containers, on every host. It exists while any service has an address.
pub const DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 19, 255, 254);
pub(crate) const DNS_PORT: u16 = 53;
/// Where the kernel leads the ports of service addresses. Linux gives out only lower ones.
pub(crate) const SIDE_PORT: u16 = 61_000;
pub(crate) const SERVICE_ADDRESSES: Subnet =
    Subnet { base: IpAddr::V4(Ipv4Addr::new(198, 18, 0, 0)), prefix: 15 };

/// What a TCP listener is bound to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Bind {
    pub(crate) port: u16,
    /// `None`: all addresses, of IPv4 and IPv6.
    pub(crate) ip: Option<IpAddr>,
}

impl Bind {
    pub(crate) fn is_wildcard(self) -> bool {
        self.ip.is_none_or(|ip| ip.is_unspecified())
    }

    pub(crate) fn is_loopback(self) -> bool {
        self.ip.is_some_and(|ip| ip.is_loopback())
    }
}

impl fmt::Display for Bind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        SocketAddr::new(self.ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), self.port).fmt(f)
    }
}

/// A port of a service's containers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) project: String,
    pub(crate) service: String,
    pub(crate) port: u16,
    pub(crate) proxy_protocol: bool,
}

impl Target {
    pub(crate) fn of_requests(project: &str, service: &str, port: u16) -> Self {
        Self { project: project.to_owned(), service: service.to_owned(), port, proxy_protocol: false }
    }

    pub(crate) fn conflict(&self, port: u16, why: String) -> Conflict {
        Conflict { project: self.project.clone(), service: self.service.clone(), port, why }
    }

    pub(crate) fn caveat(&self, port: u16, caveat: Caveat) -> PortCaveat {
        PortCaveat { project: self.project.clone(), port, caveat }
    }
}

/// What a listener serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Purpose {
    Published(Target),
    Exposed(Target),
    /// Requests by host name. Reports about the port name this service.
    Web(Target),
    Dns,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Service {
    /// The ports that other proxies may ask for.
    ports: BTreeSet<u16>,
    /// Those that the engine's settings keep from a listener on all addresses, of any host.
    pub(crate) private_ports: BTreeSet<u16>,
    pub(crate) backends: Vec<Backend>,
    pub(crate) nodes: Vec<u64>,
    /// Counts connections, for round robin.
    pub(crate) turn: Arc<AtomicUsize>,
    pub(crate) shares: Vec<u64>,
    pub(crate) is_cache: bool,
    /// With its percent of the clients.
    pub(crate) canary: Option<(u8, Box<Service>)>,
}

impl Service {
    fn new(routes: &ServiceRoutes, ports: BTreeSet<u16>, private_ports: BTreeSet<u16>) -> Self {
        let canary = routes.canary.clone().map(|it| {
            let (backends, nodes) = (Vec::from_iter(it.backend), Vec::from_iter(it.node));
            (it.percent, Box::new(Self { backends, shares: nodes.clone(), nodes, ..Self::default() }))
        });
        Self {
            ports,
            private_ports,
            backends: routes.backends.clone(),
            nodes: routes.nodes.clone(),
            turn: Arc::default(),
            shares: routes.shares.clone(),
            is_cache: routes.is_cache,
            canary,
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    /// The id of this host's node.
    pub(crate) node: u64,
    pub(crate) listeners: CowBox<BTreeMap<Bind, Purpose>>,
    /// Those of published ports, and of requests by host name.
    published: BTreeSet<Bind>,
    /// The addresses that must be local to this host.
    pub(crate) addresses: CowBox<BTreeSet<Ipv4Addr>>,
    /// The bridges whose containers ask for names, by their gateways.
    pub(crate) asking: BTreeMap<Ipv4Addr, Subnet>,
    /// Connections to containers come from their clients' addresses.
    pub(crate) is_transparent: bool,
    pub(crate) caveats: Vec<PortCaveat>,
    /// Mistakes in the routes.
    pub(crate) conflicts: Vec<Conflict>,
    pub(crate) problems: Vec<String>,
    pub(crate) bridge_problems: Vec<String>,
    /// By project and name.
    services: BTreeMap<String, CowBox<BTreeMap<String, Service>>>,
    pub(crate) reach: Reach,
    pub(crate) sites: Arc<Sites>,
    /// The ids of the containers that get connections or requests.
    pub(crate) containers: BTreeSet<String>,
    balancers: Vec<Subnet>,
}

fn subnet_problem(text: &str) -> Option<String> {
    Subnet::parse(text).is_none().then(|| format!("{text:?} is no address or subnet"))
}

impl Table {
    pub(crate) fn new(routes: &Routes) -> Self {
        let mut table = Self { node: routes.node, reach: Reach::new(routes), ..Self::default() };
        for service in &routes.services {
            table.add_ports(
                service,
                service.default_ip.or(routes.default_ip).filter(|ip| !ip.is_unspecified()),
            );
            table.add_address(service);
        }
        table.balancers = routes.balancers.iter().filter_map(|text| Subnet::parse(text)).collect();
        table.problems.extend(routes.balancers.iter().filter_map(|text| subnet_problem(text)));
        table.completed(routes)
    }

    /// The table for `routes`, from this one for `before`. They differ only in their containers.
    pub(crate) fn with_containers(&self, before: &Routes, routes: &Routes) -> Self {
        let mut table = self.clone();
        for (_, new) in before.services.iter().zip(&routes.services).filter(|(old, new)| old != new) {
            if let Some(it) = table.services.get_mut(&new.project).and_then(|all| all.get_mut(&new.name)) {
                *it = Service::new(new, it.ports.clone(), it.private_ports.clone());
            }
        }
        table.reach.set_containers(routes);
        table.completed(routes)
    }

    fn completed(mut self, routes: &Routes) -> Self {
        let backends = routes
            .services
            .iter()
            .flat_map(|it| it.backends.iter().chain(it.canary.iter().flat_map(|it| &it.backend)));
        self.containers = backends.map(|backend| backend.id.clone()).collect();
        self.bridge_problems =
            routes.bridges.iter().filter_map(|bridge| subnet_problem(&bridge.subnet)).collect();
        self.asking.clear();
        for bridge in routes.bridges.iter().filter(|bridge| bridge.uses_names) {
            if let (IpAddr::V4(gateway), Some(subnet)) = (bridge.gateway, Subnet::parse(&bridge.subnet)) {
                self.asking.insert(gateway, subnet);
            }
        }
        self.is_transparent = routes.is_transparent && self.outer_listeners().next().is_some();
        self
    }

    /// The published ports whose clients can be other machines.
    fn outer_listeners(&self) -> impl Iterator<Item = (Bind, &Target)> {
        let relayed = self.published().filter(|(bind, _)| !matches!(self.listeners[bind], Purpose::Web(_)));
        relayed.filter(|(bind, _)| !bind.is_loopback() || !self.balancers.is_empty())
    }

    pub(crate) fn published(&self) -> impl Iterator<Item = (Bind, &Target)> {
        self.published.iter().filter_map(|bind| match &self.listeners[bind] {
            Purpose::Published(target) | Purpose::Web(target) => Some((*bind, target)),
            Purpose::Exposed(_) | Purpose::Dns => None,
        })
    }

    /// The ports of service addresses, and that of DNS.
    pub(crate) fn inner_listeners(&self) -> impl Iterator<Item = Bind> {
        self.listeners
            .iter()
            .filter(|(_, it)| matches!(it, Purpose::Exposed(_) | Purpose::Dns))
            .map(|(bind, _)| *bind)
    }

    /// The ports at which a container of this host does not see its clients. `general`: why none does.
    pub(crate) fn hidden_clients(&self, general: Option<&str>) -> impl Iterator<Item = PortCaveat> {
        self.outer_listeners().filter(|(_, it)| !it.proxy_protocol).filter_map(move |(bind, target)| {
            let why = self.service(target)?.backends.iter().find_map(|backend| match backend.way_back {
                None if !backend.ports.is_empty() => Some("the engine is rootless"),
                None => Some("the container has no default route through a bridge"),
                Some(_) => general,
            });
            Some(target.caveat(bind.port, Caveat::HidesClients(why?.to_owned())))
        })
    }

    fn add_ports(&mut self, routes: &ServiceRoutes, default_ip: Option<IpAddr>) {
        let mut private_ports = BTreeSet::new();
        for published in &routes.published {
            let target = target_of(routes, published.target, published.proxy_protocol);
            if let (None, Some(ip)) = (published.ip, default_ip) {
                private_ports.insert(published.target);
                self.caveats.push(target.caveat(published.port, Caveat::Private(ip)));
            }
            let bind = Bind { port: published.port, ip: published.ip.or(default_ip) };
            self.published.insert(bind);
            match self.listeners.entry(bind) {
                btree_map::Entry::Vacant(free) => drop(free.insert(Purpose::Published(target))),
                btree_map::Entry::Occupied(taken) => {
                    if let Purpose::Published(other) = taken.get()
                        && *other != target
                    {
                        let why =
                            format!("it is in use by service {} of project {}", other.service, other.project);
                        self.conflicts.push(target.conflict(published.port, why));
                    }
                }
            }
        }
        for open in routes.published.iter().filter(|it| it.ip.is_some_and(|ip| ip.is_unspecified())) {
            private_ports.remove(&open.target);
        }
        let ports = routes.published.iter().map(|port| port.target).chain(routes.exposed.clone()).collect();
        let service = Service::new(routes, ports, private_ports);
        self.services.entry(routes.project.clone()).or_default().insert(routes.name.clone(), service);
    }

    /// Listens for requests by host name, if there is a route.
    pub(crate) fn add_sites(&mut self, sites: Sites) {
        for site in sites.all() {
            let gate = site.route.forward_auth.iter().map(|it| (&it.project, &it.service, it.port));
            for (project, name, port) in gate.chain([(&site.project, &site.service, site.route.port)]) {
                let service = self.services.get_mut(project).and_then(|all| all.get_mut(name));
                service.into_iter().for_each(|it| _ = it.ports.insert(port));
            }
        }
        for port in [sites.ingress.http_port, sites.ingress.https_port] {
            let Some(first) = sites.all().next() else { break };
            let target = Target::of_requests(&first.project, &first.service, port);
            let bind = Bind { port, ip: sites.ingress.ip };
            self.published.insert(bind);
            let purpose = self.listeners.entry(bind).or_insert(Purpose::Web(target.clone()));
            if let Purpose::Published(other) = purpose {
                self.conflicts
                    .push(target.conflict(port, format!("it is published by the project {}", other.project)));
            }
        }
        self.sites = Arc::new(sites);
    }

    fn add_address(&mut self, routes: &ServiceRoutes) {
        let ServiceRoutes { project, name, address: Some(address), .. } = routes else { return };
        if !SERVICE_ADDRESSES.contains((*address).into()) || *address == DNS_ADDRESS {
            return self.problems.push(format!("{address} of {name}.{project} is no service address"));
        }
        self.addresses.extend([*address, DNS_ADDRESS]);
        self.listeners.insert(Bind { port: DNS_PORT, ip: Some(DNS_ADDRESS.into()) }, Purpose::Dns);
        for &port in &routes.exposed {
            let purpose = Purpose::Exposed(target_of(routes, port, false));
            self.listeners.insert(Bind { port, ip: Some((*address).into()) }, purpose);
        }
    }

    /// What a connection is for, whichever listener has accepted it. `None` if it is not served.
    pub(crate) fn purpose(&self, client: IpAddr, destination: SocketAddr) -> Option<(&Bind, &Purpose)> {
        let at = |ip| self.listeners.get_key_value(&Bind { port: destination.port(), ip });
        let any = match destination.ip() {
            IpAddr::V4(ip) if self.addresses.contains(&ip) => {
                return at(Some(ip.into())).filter(|_| self.reach.admits(self.origin(client), ip, None));
            }
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        [Some(destination.ip()), Some(any), None].into_iter().find_map(at)
    }

    /// This host uses the destination as its source.
    pub(crate) fn origin(&self, client: IpAddr) -> Origin {
        let is_own = matches!(client, IpAddr::V4(ip) if self.addresses.contains(&ip));
        if is_own || client.is_loopback() { Origin::Host } else { Origin::Address(client) }
    }

    /// Whether `client` is a container or this host.
    pub(crate) fn is_inside(&self, client: IpAddr) -> bool {
        matches!(self.origin(client), Origin::Host) || self.reach.is_container(client)
    }

    /// Whether `client` may be a container that has just started, and has more networks.
    pub(crate) fn awaits(&self, client: IpAddr) -> bool {
        self.reach.is_container(client) && !self.reach.knows(client)
    }

    /// Whether `client` is a proxy in front.
    pub(crate) fn trusts(&self, client: IpAddr) -> bool {
        let is_trusted = |it: &Client| self.sites.trusts_service(&it.project, &it.service);
        self.sites.trusts_address(client)
            || self.sites.trusts_services() && self.reach.client(client).is_some_and(is_trusted)
    }

    pub(crate) fn is_balancer(&self, client: IpAddr) -> bool {
        self.balancers.iter().any(|subnet| subnet.contains(client))
    }

    /// The service of `target`, if it has that port.
    pub(crate) fn service(&self, target: &Target) -> Option<&Service> {
        let service = self.services.get(&target.project)?.get(&target.service)?;
        service.ports.contains(&target.port).then_some(service)
    }
}

fn target_of(routes: &ServiceRoutes, port: u16, proxy_protocol: bool) -> Target {
    Target { project: routes.project.clone(), service: routes.name.clone(), port, proxy_protocol }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::routes::{Canary, Published};
    use crate::test_cases::seeded;
    use crate::web::Route;

    fn whole(routes: &Routes) -> Table {
        let mut table = Table::new(routes);
        table.add_sites(Sites::new(routes, &Sites::default()));
        table
    }

    /// The kinds 0 to 4 change only containers and their networks.
    fn change(routes: &mut Routes, (kind, at, n): (u8, usize, u8)) {
        let (service, ip, port) = (&mut routes.services[at], IpAddr::from([10, 0, 0, n]), u16::from(n) + 1);
        let backend =
            Backend { id: n.to_string(), ip, ports: BTreeMap::new(), way_back: None, only_port: None };
        match kind {
            0 => service.backends = vec![backend; n.into()],
            1 => service.nodes = vec![n.into()],
            2 => service.shares = vec![1; n.into()],
            3 => {
                service.canary = (n > 0).then_some(Canary { percent: n, backend: Some(backend), node: None })
            }
            4 => {
                routes.clients = vec![Client {
                    project: "p".into(),
                    service: "s".into(),
                    addresses: [("net".into(), ip)].into(),
                }];
                routes.bridges = vec![crate::routes::Bridge {
                    project: "p".into(),
                    network: "net".into(),
                    subnet: if n == 0 { "none".into() } else { format!("10.0.{n}.0/24") },
                    gateway: ip,
                    uses_names: at > 0,
                }];
            }
            5 => service.published = vec![Published { ip: None, port, target: port, proxy_protocol: false }],
            6 => service.routes = vec![Route { port, ..Route::default() }],
            7 => service.address = Some([198, 18, at as u8, n].into()),
            8 => routes.default_ip = Some(ip),
            9 => routes.is_transparent = n > 0,
            _ => routes.ingress.http_port = port,
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn table_with_other_containers_equals_a_new_one(
            changes in prop::collection::vec((0..11_u8, 0..3_usize, 0..3_u8), 1..20),
        ) {
            let service = |name: &str| ServiceRoutes { name: name.into(), ..Default::default() }.into();
            let mut routes = Routes { services: ["a", "b", "c"].map(service).into(), ..Routes::default() };
            for one in changes {
                let before = routes.clone();
                change(&mut routes, one);
                if before.differs_only_in_containers(&routes) {
                    let patched = whole(&before).with_containers(&before, &routes);
                    prop_assert_eq!(format!("{patched:?}"), format!("{:?}", whole(&routes)));
                } else {
                    prop_assert!(one.0 > 4);
                }
            }
        }
    }
}
