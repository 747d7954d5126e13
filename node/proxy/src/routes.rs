//! What a node tells its proxy, and what the proxy answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use longshore_core::CowBox;
use serde::{Deserialize, Serialize};

use crate::web::{Ingress, Route, WebStatus};

/// Everything that a proxy must know. Each one replaces the one before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Routes {
    /// The id of the node. Since release 0.28.0.
    pub node: u64,
    /// The proxies of the other nodes that `services` name, and a few more for detours, by node id.
    pub peers: BTreeMap<u64, SocketAddr>,
    pub services: Vec<CowBox<ServiceRoutes>>,
    /// The Docker networks on this host. Only their containers may use names and service addresses.
    pub bridges: Vec<Bridge>,
    /// The containers of projects on this host.
    pub clients: Vec<Client>,
    /// Load balancers, as addresses or in CIDR notation. They may send a PROXY header.
    pub balancers: Vec<String>,
    /// The UDP ports that the engine publishes, each with the start of its container in Unix ms.
    pub udp_ports: BTreeMap<u16, u64>,
    pub forwarding: Forwarding,
    /// The node does not know its containers yet, so the last `forwarding` and `default_ip` still
    /// apply.
    pub keeps_forwarding: bool,
    /// Where the engine publishes ports without an address.
    pub default_ip: Option<IpAddr>,
    /// Containers with a [`Backend::way_back`] see the addresses of their clients.
    pub is_transparent: bool,
    /// The proxy may lead the ports of service addresses to another one, so that they stay free.
    pub frees_ports: bool,
    pub ingress: Ingress,
    pub mirrors: MirrorRoutes,
}

/// The links of mirrored volumes. The keys are the ids of the mirrors' copies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorRoutes {
    /// For each home on this host: the node of its mirror, which must be among the peers.
    pub mirrors: BTreeMap<u64, u64>,
    /// For each mirror on this host: the node of its home. No other node reaches it.
    pub homes: BTreeMap<u64, u64>,
}

impl Routes {
    /// Whether both have the same services, names and ports, as during most of an update or a
    /// failover.
    pub(crate) fn differs_only_in_containers(&self, other: &Self) -> bool {
        let frame = |it: &Self| {
            let (peers, bridges, clients, udp_ports, forwarding) = Default::default();
            Self { peers, bridges, clients, udp_ports, forwarding, ..it.without_services() }
        };
        let bare = |it: &ServiceRoutes| {
            let (backends, nodes, shares, canary) = Default::default();
            ServiceRoutes { backends, nodes, shares, canary, ..it.clone() }
        };
        frame(self) == frame(other) && self.has_services_like(other, bare)
    }

    /// Whether both differ only in which other hosts have the containers of a service.
    pub(crate) fn differs_only_in_other_hosts(&self, other: &Self) -> bool {
        let frame = |it: &Self| Self { peers: BTreeMap::new(), ..it.without_services() };
        let bare = |it: &ServiceRoutes| ServiceRoutes { nodes: Vec::new(), shares: Vec::new(), ..it.clone() };
        frame(self) == frame(other) && self.has_services_like(other, bare)
    }

    /// `bare` leaves out of a service what may differ.
    fn has_services_like(&self, other: &Self, bare: fn(&ServiceRoutes) -> ServiceRoutes) -> bool {
        self.services.len() == other.services.len()
            && self.services.iter().zip(&other.services).all(|(a, b)| a == b || bare(a) == bare(b))
    }

    pub(crate) fn without_services(&self) -> Self {
        Self {
            services: Vec::new(),
            peers: self.peers.clone(),
            bridges: self.bridges.clone(),
            clients: self.clients.clone(),
            balancers: self.balancers.clone(),
            udp_ports: self.udp_ports.clone(),
            forwarding: self.forwarding.clone(),
            ingress: self.ingress.clone(),
            mirrors: self.mirrors.clone(),
            ..*self
        }
    }
}

/// The stable addresses of names on the bridges of this host. The kernel forwards them, with all
/// ports and protocols.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Forwarding {
    /// For each stable address, the addresses that get its new connections in turn.
    pub targets: BTreeMap<Ipv4Addr, Vec<Ipv4Addr>>,
    /// For the address of a container, the stable one that its connections come from. Those of
    /// other containers come from the bridge's gateway.
    pub sources: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// The ids of the containers whose open connections the status must count, by their addresses.
    pub leaving: BTreeMap<Ipv4Addr, String>,
}

impl Forwarding {
    /// The addresses that the host answers for. A client of another one gets "no route to host".
    pub(crate) fn served(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.targets.iter().filter(|(_, targets)| !targets.is_empty()).map(|(address, _)| *address)
    }
}

/// One service of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceRoutes {
    pub project: String,
    /// That of the project, for the access log. Since release 0.28.0.
    pub owner: String,
    pub name: String,
    /// Further names within the project.
    pub aliases: Vec<String>,
    pub published: Vec<Published>,
    /// Replaces [`Routes::default_ip`]: the setting of its containers' network.
    pub default_ip: Option<IpAddr>,
    /// What its names resolve to, in 198.18.0.0/15.
    pub address: Option<Ipv4Addr>,
    /// The TCP ports of its containers that are served on `address`.
    pub exposed: Vec<u16>,
    /// The containers on this host that take new connections.
    pub backends: Vec<Backend>,
    /// The other nodes that have a container of it. Only their proxies know whether it is healthy.
    pub nodes: Vec<u64>,
    /// `None` before release 0.17.0: all containers may use its names and its address.
    pub walls: Option<Walls>,
    pub routes: Vec<Route>,
    /// The same as `nodes`, with each node once for each of its containers.
    pub shares: Vec<u64>,
    pub canary: Option<Canary>,
    /// The node answers in its place, or else one of `nodes`. Only its project reaches it.
    pub is_cache: bool,
}

/// The first container of a new version. It only gets requests by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canary {
    /// Of the clients' connections.
    pub percent: u8,
    /// It is on this host, or on another one.
    pub backend: Option<Backend>,
    pub node: Option<u64>,
}

/// Who may use the names and the address of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Walls {
    /// Its networks, each with its names there in lower case.
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// The projects on this host that need no such network.
    pub projects: BTreeSet<String>,
    /// They may leave out `.internal`, as before release 0.17.0.
    pub is_open: bool,
}

/// A container that may ask for services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    pub project: String,
    /// Since release 0.28.0.
    pub service: String,
    /// By the name of the network.
    pub addresses: BTreeMap<String, IpAddr>,
}

/// A TCP port that every host listens on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    /// `None`: [`Routes::default_ip`], or else all addresses, of IPv4 and IPv6.
    pub ip: Option<IpAddr>,
    pub port: u16,
    /// The port of the container.
    pub target: u16,
    /// The container gets a PROXY header, version 2, with the client's address.
    pub proxy_protocol: bool,
}

/// A container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    /// Its id on the engine.
    pub id: String,
    /// Its address on a bridge.
    pub ip: IpAddr,
    /// Where its ports are reached instead, if the bridge cannot be reached.
    #[serde(default)]
    pub ports: BTreeMap<u16, SocketAddr>,
    /// `None`: its replies to other machines do not pass through this host.
    #[serde(default)]
    pub way_back: Option<WayBack>,
    /// The TCP port of its image, if that has only one.
    #[serde(default)]
    pub only_port: Option<u16>,
}

impl Backend {
    /// `port` 0: its only one.
    pub(crate) fn address(&self, port: u16) -> SocketAddr {
        let port = self.only_port.filter(|_| port == 0).unwrap_or(port);
        self.ports.get(&port).copied().unwrap_or(SocketAddr::new(self.ip, port))
    }
}

/// Of a container whose default route leads to this host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WayBack {
    /// What it reaches without that route, in CIDR notation.
    pub subnets: Vec<String>,
    /// Its other address on the same bridge.
    pub ipv6: Option<Ipv6Addr>,
}

/// A Docker network of a project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bridge {
    pub project: String,
    /// Its name.
    #[serde(default)]
    pub network: String,
    /// In CIDR notation.
    pub subnet: String,
    pub gateway: IpAddr,
    /// A container on it asks the proxy for names, so the proxy tests the firewall.
    #[serde(default)]
    pub uses_names: bool,
}

/// The state of a proxy after it has applied some [`Routes`]. From then on, no new connection goes
/// to a container that they lack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The release of the proxy.
    pub version: String,
    /// Names the routes in the next call. Since release 0.24.0.
    pub list_id: Option<u64>,
    /// Published ports that it cannot listen on. It keeps trying.
    pub conflicts: Vec<Conflict>,
    /// Open connections by the id of their container, also of those that the routes lack.
    pub connections: BTreeMap<String, u32>,
    /// Other things that do not work, one sentence each.
    pub problems: Vec<String>,
    /// The same for what matters only to containers that ask the proxy for names.
    pub name_problems: Vec<String>,
    /// The kernel has the rules of [`Routes::forwarding`].
    pub forwards: bool,
    /// The peers that it has not reached directly for 3 s, each with whether a detour works.
    pub broken_ways: BTreeMap<u64, bool>,
    pub caveats: Vec<PortCaveat>,
    pub web: WebStatus,
}

/// A published port that a host serves, but not as its user may expect.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortCaveat {
    pub project: String,
    pub caveat: Caveat,
    pub port: u16,
}

/// See [`PortCaveat`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Caveat {
    /// The host's firewall drops all connections from other machines: in iptables, or in this chain
    /// of nftables, such as `inet filter input`.
    Dropped(Option<String>),
    /// The chain DOCKER-USER would drop connections that the host's firewall lets pass.
    Unfiltered,
    /// The engine's settings keep it on this address.
    Private(IpAddr),
    /// A container sees the bridge's gateway as its client, for this reason.
    HidesClients(String),
    /// It is that of a route, and a container of this service does not listen on it.
    Refused(String),
}

/// The [`Conflict::why`] of a port that is published on the address of another host.
pub const FOREIGN_ADDRESS: &str = "this host does not have its address";

/// A published port that a host cannot serve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    pub project: String,
    pub service: String,
    pub port: u16,
    /// Such as `it is in use by nginx (process 812)`.
    pub why: String,
}
