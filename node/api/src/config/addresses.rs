//! Addresses: to listen on, to advertise to other nodes, and of nodes to contact.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::host::Host;
use super::node::PeerAddress;

/// The default port: UDP for other nodes, TCP for the HTTP API.
pub const DEFAULT_PORT: u16 = 7400;

/// The default port of the HTTP API over TLS.
pub const API_TLS_PORT: u16 = 7443;

/// Parses `IP`, `IP:PORT`, `[IPv6]` or `[IPv6]:PORT`.
fn parse_ip_port(text: &str) -> Option<(IpAddr, Option<u16>)> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Some((ip, None));
    }
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Some((address.ip(), Some(address.port())));
    }
    let ip = text.strip_prefix('[')?.strip_suffix(']')?;
    Some((ip.parse().ok()?, None))
}

/// `--listen IP[:PORT]`. Port 0 lets the system choose.
pub fn parse_listen(text: &str) -> Result<SocketAddr, String> {
    match parse_ip_port(text) {
        Some((ip, port)) => Ok(SocketAddr::new(ip, port.unwrap_or(DEFAULT_PORT))),
        None => {
            Err(format!("{text:?} is not an address to listen on; write IP or IP:PORT, such as 0.0.0.0:7400"))
        }
    }
}

/// `--api IP:PORT|none`; `None` for `none`.
pub fn parse_api(text: &str) -> Result<Option<SocketAddr>, String> {
    if text == "none" {
        return Ok(None);
    }
    let Ok(address) = text.parse::<SocketAddr>() else {
        return Err(format!(
            "{text:?} is not an address for the API; write IP:PORT, such as 127.0.0.1:7400, or none"
        ));
    };
    if !address.ip().is_loopback() {
        return Err(format!(
            "{address} is not a loopback address; this API has neither TLS nor access control, so it is served \
             on loopback only (other hosts can use the API over TLS: --api-tls)"
        ));
    }
    Ok(Some(address))
}

/// The address of the API without `--api`: `listen` if it is a loopback address, else 127.0.0.1.
pub fn default_api(listen: SocketAddr) -> SocketAddr {
    if listen.ip().is_loopback() { listen } else { SocketAddr::new(Ipv4Addr::LOCALHOST.into(), DEFAULT_PORT) }
}

/// `--api-tls IP[:PORT]|none`; `None` for `none`.
pub fn parse_api_tls(text: &str) -> Result<Option<SocketAddr>, String> {
    match parse_ip_port(text) {
        Some((ip, port)) => Ok(Some(SocketAddr::new(ip, port.unwrap_or(API_TLS_PORT)))),
        None if text == "none" => Ok(None),
        None => Err(format!(
            "{text:?} is not an address for the API over TLS; write IP or IP:PORT, such as 0.0.0.0:7443, or \
             none"
        )),
    }
}

/// The default port of the cache.
pub const CACHE_PORT: u16 = 7401;

/// The default port of the cache for clients that want a cluster.
pub const CACHE_CLUSTER_PORT: u16 = 7402;

/// `--cache IP[:PORT]|none`; `None` for `none`.
pub fn parse_cache(text: &str) -> Result<Option<SocketAddr>, String> {
    parse_redis(text, CACHE_PORT)
}

/// `--cache-cluster IP[:PORT]|none`; `None` for `none`.
pub fn parse_cache_cluster(text: &str) -> Result<Option<SocketAddr>, String> {
    parse_redis(text, CACHE_CLUSTER_PORT)
}

fn parse_redis(text: &str, default_port: u16) -> Result<Option<SocketAddr>, String> {
    let address = match parse_ip_port(text) {
        Some((ip, port)) => SocketAddr::new(ip, port.unwrap_or(default_port)),
        None if text == "none" => return Ok(None),
        None => {
            return Err(format!(
                "{text:?} is not an address for Redis clients; write IP:PORT, such as 127.0.0.1:7401, or none"
            ));
        }
    };
    Ok(Some(address))
}

/// The address of a port of the cache without an option: on the address of `listen` if that is a
/// loopback address, else on 127.0.0.1.
pub fn default_cache(listen: SocketAddr, port: u16) -> SocketAddr {
    SocketAddr::new(default_api(listen).ip(), port)
}

/// `--docker SOCKET|none`; `None` for `none`.
pub fn parse_docker(text: &str) -> Result<Option<PathBuf>, String> {
    if text == "none" {
        return Ok(None);
    }
    let path = text.strip_prefix("unix://").unwrap_or(text);
    if path.starts_with('/') && path.len() > 1 {
        return Ok(Some(path.into()));
    }
    Err(format!("{text:?} is not the socket of a Docker Engine on this host; write unix:///PATH, or none"))
}

/// `HOST[:PORT]` of a node. The name is not resolved here, but each time the node is contacted.
pub fn parse_peer(text: &str) -> Result<PeerAddress, String> {
    if let Some((ip, port)) = parse_ip_port(text) {
        if ip.is_unspecified() || port == Some(0) {
            return Err(format!("{text:?} cannot be the address of a node; write HOST or HOST:PORT"));
        }
        return Ok(PeerAddress { host: ip.to_string(), port: port.unwrap_or(DEFAULT_PORT) });
    }
    let wrong = || format!("{text:?} is not the address of a node; write HOST or HOST:PORT");
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0).ok_or_else(wrong)?),
        None => (text, DEFAULT_PORT),
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if host.is_empty() || host.len() > 253 || !host.chars().all(plain) {
        return Err(wrong());
    }
    Ok(PeerAddress { host: host.to_owned(), port })
}

/// Maximum number of addresses to join by. A few are enough, since every node knows all others.
const PEERS_MAX: usize = 64;

/// Parses the addresses of nodes, and keeps their order.
pub(super) fn parse_peers(peers: &[String]) -> Result<Vec<PeerAddress>, String> {
    if peers.len() > PEERS_MAX {
        return Err(format!("{} peers exceed the limit of {PEERS_MAX}; a few are enough", peers.len()));
    }
    peers.iter().map(|peer| parse_peer(peer)).collect()
}

/// The value of `--advertise`. An interface is resolved by [`resolve_advertise`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Advertise {
    Address(IpAddr, Option<u16>),
    Interface(String, Option<u16>),
}

/// `IP|INTERFACE[:PORT]`.
pub fn parse_advertise(text: &str) -> Result<Advertise, String> {
    if let Some((ip, port)) = parse_ip_port(text) {
        if ip.is_unspecified() {
            return Err(format!(
                "other nodes cannot connect to {text:?}; write IP|INTERFACE[:PORT] of this host"
            ));
        }
        return Ok(Advertise::Address(ip, port));
    }
    let wrong = || format!("{text:?} is neither an address nor an interface; write IP|INTERFACE[:PORT]");
    // `eth0:1` may be an alias interface or an interface with a port. It is read as the latter.
    let (name, port) = match text.rsplit_once(':') {
        Some((name, port)) => (name, Some(port.parse().map_err(|_| wrong())?)),
        None => (text, None),
    };
    let plain = |c: char| c.is_ascii_graphic() && !matches!(c, '/' | '[' | ']');
    if name.is_empty() || !name.chars().all(plain) {
        return Err(wrong());
    }
    Ok(Advertise::Interface(name.to_owned(), port))
}

/// The address to advertise to other nodes. Its port is that of `listen`, unless `given` has one.
/// Port 0 stands for the port that the listener gets.
pub fn resolve_advertise(
    given: Option<&Advertise>,
    listen: SocketAddr,
    host: &dyn Host,
) -> Result<SocketAddr, String> {
    let (ip, port) = match given {
        Some(Advertise::Address(ip, port)) => (*ip, *port),
        Some(Advertise::Interface(name, port)) => (address_of(name, listen, host)?, *port),
        None if !listen.ip().is_unspecified() => (listen.ip(), None),
        None if listen.is_ipv4() && has_only_ipv6_route(host) => {
            return Err(format!(
                "no address to advertise: this host has no IPv4 route; {}",
                use_ipv6(listen)
            ));
        }
        None => {
            let name = host.default_interface(listen.is_ipv6()).ok_or_else(|| {
                format!(
                    "no address to advertise: the node listens on {}, which is every address, and no interface has \
                     the default route; choose one with --advertise IP|INTERFACE[:PORT]",
                    listen.ip()
                )
            })?;
            (address_of(&name, listen, host)?, None)
        }
    };
    Ok(SocketAddr::new(ip, port.unwrap_or(listen.port())))
}

fn has_only_ipv6_route(host: &dyn Host) -> bool {
    host.default_interface(false).is_none() && host.default_interface(true).is_some()
}

/// In quotes, since shells expand brackets.
fn use_ipv6(listen: SocketAddr) -> String {
    format!("for IPv6, add --listen '[::]:{}'", listen.port())
}

/// The address of an interface that other hosts can reach. Prefers the IP family of `listen`.
fn address_of(name: &str, listen: SocketAddr, host: &dyn Host) -> Result<IpAddr, String> {
    let interfaces =
        host.interfaces().map_err(|error| format!("cannot list this host's interfaces: {error}"))?;
    let own: Vec<IpAddr> = interfaces.iter().filter(|(n, _)| n == name).map(|(_, ip)| *ip).collect();
    if own.is_empty() {
        let mut names: Vec<&str> = interfaces.iter().map(|(name, _)| name.as_str()).collect();
        names.dedup();
        return Err(format!("no interface {name} with an address; choose one of: {}", names.join(", ")));
    }
    // A listener on [::] accepts IPv4 as well.
    let fits =
        |ip: &IpAddr| ip.is_ipv4() == listen.is_ipv4() || (listen.is_ipv6() && listen.ip().is_unspecified());
    let has_ipv6 = own.iter().any(|ip| ip.is_ipv6() && !is_link_local(ip));
    let reachable = own.into_iter().filter(fits).filter(|ip| !is_link_local(ip));
    reachable.min_by_key(|ip| ip.is_ipv4() != listen.is_ipv4()).ok_or_else(|| {
        let family = if listen.is_ipv4() { "IPv4" } else { "IPv6" };
        let other = if has_ipv6 { format!(", or {}", use_ipv6(listen)) } else { String::new() };
        format!(
            "interface {name} has no {family} address that other hosts can reach; choose one with --advertise IP{other}"
        )
    })
}

/// Other hosts cannot use a link-local address without knowing which of their interfaces it is on.
fn is_link_local(ip: &IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// The command with which a host joins, as `init` and `token create` print it.
pub fn join_command(token: &str, advertised: SocketAddr) -> String {
    format!("longshore join --token {token} {advertised}")
}
