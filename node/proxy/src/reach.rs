//! Which containers may use the name and the address of which service.
//!
//! As under Compose, they must share a network. A service can also allow other projects.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use longshore_core::CowBox;

use crate::routes::{Client, Routes, Walls};
use crate::subnet::Subnet;

const SUFFIX: &str = ".internal";

/// Where a connection or a query comes from.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin {
    /// A process of this host, or a container with its network.
    Host,
    Address(IpAddr),
}

#[derive(Debug, Clone)]
struct Entry {
    project: String,
    walls: Option<Walls>,
    is_cache: bool,
}

/// Names are in lower case.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reach {
    services: CowBox<BTreeMap<Ipv4Addr, Entry>>,
    /// By `name.project`, each with that name. A service's own name comes before aliases.
    names: CowBox<BTreeMap<String, Vec<(String, Ipv4Addr)>>>,
    /// By `project.internal`.
    zones: CowBox<BTreeMap<String, Vec<Ipv4Addr>>>,
    clients: BTreeMap<IpAddr, Client>,
    /// With the project and the name of the network.
    bridges: Vec<(Subnet, String, String)>,
}

impl Reach {
    pub(crate) fn new(routes: &Routes) -> Self {
        let mut reach = Self::default();
        let all = || routes.services.iter().filter_map(|service| Some((service, service.address?)));
        let own = all().map(|(service, address)| (service, address, &service.name));
        let aliases = all().flat_map(|(it, address)| it.aliases.iter().map(move |name| (it, address, name)));
        for (service, address, name) in own.chain(aliases) {
            let full = format!("{name}.{}", service.project).to_lowercase();
            reach.names.entry(full).or_default().push((name.to_lowercase(), address));
        }
        for (service, address) in all() {
            let (project, walls) = (service.project.clone(), service.walls.clone());
            reach.zones.entry(format!("{project}{SUFFIX}").to_lowercase()).or_default().push(address);
            reach.services.insert(address, Entry { project, walls, is_cache: service.is_cache });
        }
        reach.set_containers(routes);
        reach
    }

    /// Takes the containers of this host, and their networks.
    pub(crate) fn set_containers(&mut self, routes: &Routes) {
        self.bridges.clear();
        for bridge in &routes.bridges {
            let subnet = Subnet::parse(&bridge.subnet);
            self.bridges
                .extend(subnet.map(|subnet| (subnet, bridge.project.clone(), bridge.network.clone())));
        }
        self.clients = routes
            .clients
            .iter()
            .flat_map(|client| client.addresses.values().map(|address| (*address, client.clone())))
            .collect();
    }

    pub(crate) fn client(&self, address: IpAddr) -> Option<&Client> {
        self.clients.get(&address)
    }

    /// The projects on the bridge with this address, each with the name of its network.
    fn bridges_of(&self, address: IpAddr) -> impl Iterator<Item = (&String, &String)> {
        self.bridges
            .iter()
            .filter(move |it| it.0.contains(address))
            .map(|(_, project, network)| (project, network))
    }

    pub(crate) fn is_container(&self, address: IpAddr) -> bool {
        self.bridges_of(address).next().is_some()
    }

    /// Whether the node has named the container. It does so a moment after its start.
    pub(crate) fn knows(&self, address: IpAddr) -> bool {
        self.clients.contains_key(&address)
    }

    fn projects_of(&self, from: Origin) -> Vec<&String> {
        let Origin::Address(address) = from else { return Vec::new() };
        match self.clients.get(&address) {
            Some(client) => vec![&client.project],
            None => self.bridges_of(address).map(|(project, _)| project).collect(),
        }
    }

    /// With a name: whether the client may also know the service by that.
    pub(crate) fn admits(&self, from: Origin, service: Ipv4Addr, name: Option<&str>) -> bool {
        let is_of = |project: &String| matches!(from, Origin::Address(it) if self.clients.get(&it).is_some_and(|it| it.project == *project));
        if self.services.get(&service).is_some_and(|it| it.is_cache && !is_of(&it.project)) {
            return false;
        }
        let Origin::Address(address) = from else { return true };
        let Some(walls) = self.services.get(&service).and_then(|it| it.walls.as_ref()) else {
            return self.is_container(address);
        };
        let is_on = |network: &String| {
            walls.names.get(network).is_some_and(|names| name.is_none_or(|name| names.contains(name)))
        };
        match self.clients.get(&address) {
            Some(client) => walls.projects.contains(&client.project) || client.addresses.keys().any(is_on),
            None => self.bridges_of(address).any(|(_, network)| is_on(network)),
        }
    }

    /// The services that a client could mean by `name`, whether it may reach them or not.
    ///
    /// Names of other projects end in `.internal`. Otherwise the service `api` of a project `dev`
    /// would capture `api.dev`.
    pub(crate) fn candidates(&self, name: &str, from: Origin) -> Vec<&(String, Ipv4Addr)> {
        let (own, named) = (self.projects_of(from), |full: &str| self.names.get(full).into_iter().flatten());
        let is_own = |it: &&(String, Ipv4Addr)| own.contains(&&self.services[&it.1].project);
        let is_open = |it: &&(String, Ipv4Addr)| {
            !it.0.contains('.') && self.services[&it.1].walls.as_ref().is_none_or(|walls| walls.is_open)
        };
        let short = own.iter().flat_map(|project| named(&format!("{name}.{}", project.to_lowercase())));
        let with_project = named(name).filter(|it| is_own(it) || is_open(it));
        let full = name.strip_suffix(SUFFIX).into_iter().flat_map(named);
        short.filter(is_own).chain(with_project).chain(full).collect()
    }

    pub(crate) fn resolve(&self, name: &str, from: Origin) -> Option<Ipv4Addr> {
        let mut all = self.candidates(name, from).into_iter();
        all.find(|(name, address)| self.admits(from, *address, Some(name))).map(|(_, address)| *address)
    }

    /// Whether no other server is asked for `name`. A project that the client cannot reach hides
    /// no name from it: it may be called `docker` or `google`.
    pub(crate) fn is_own_name(&self, name: &str, from: Origin) -> bool {
        let zones = name.match_indices('.').filter_map(|(dot, _)| self.zones.get(&name[dot + 1..]));
        zones.flatten().any(|service| self.admits(from, *service, None))
    }
}

#[cfg(test)]
#[path = "reach_tests.rs"]
mod tests;
