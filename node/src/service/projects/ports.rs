//! Published ports as people read them: neighbouring ones form a range. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use longshore_model::container::Protocol;
use longshore_model::projects::Service;

use crate::containers::projects::ProxyState;

/// A port of the host, and the port of the container that it leads to.
#[derive(Clone, Copy)]
struct PortPair {
    host: u16,
    container: u16,
}

/// Pairs whose ports follow each other, and that have `key` in common.
struct PortRange<K> {
    key: K,
    first: PortPair,
    last: PortPair,
}

/// How a port is published.
#[derive(PartialEq)]
struct Binding {
    ip: Option<IpAddr>,
    is_udp: bool,
    /// The engine publishes it on the container's own host, and not the proxy on all hosts.
    is_of_engine: bool,
}

/// Extends the last range by `pair` if that follows it and has the same key, or else begins
/// another.
fn add_to_ranges<K: PartialEq>(ranges: &mut Vec<PortRange<K>>, key: K, pair: PortPair) {
    if let Some(range) = ranges.last_mut()
        && range.key == key
        && range.last.host.checked_add(1) == Some(pair.host)
        && range.last.container.checked_add(1) == Some(pair.container)
    {
        range.last = pair;
    } else {
        ranges.push(PortRange { key, first: pair, last: pair });
    }
}

fn span(first: u16, last: u16) -> String {
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

/// A range as users see it, such as `127.0.0.1:8000-8002->80-82`.
fn describe_range(range: &PortRange<Binding>) -> String {
    let PortRange { key: binding, first, last } = range;
    let address = match binding.ip {
        None => String::new(),
        Some(IpAddr::V4(ip)) => format!("{ip}:"),
        Some(IpAddr::V6(ip)) => format!("[{ip}]:"),
    };
    let udp = if binding.is_udp { "/udp" } else { "" };
    let mode = if binding.is_of_engine { " (host)" } else { "" };
    format!("{address}{}{udp}->{}{mode}", span(first.host, last.host), span(first.container, last.container))
}

/// The ports of a service, such as `8000-8002->80-82` and `127.0.0.1:53/udp->53 (host)`.
pub(super) fn describe(service: &Service) -> Vec<String> {
    let mut ranges = Vec::new();
    for published in &service.published {
        let binding = Binding { ip: published.ip, is_udp: false, is_of_engine: false };
        add_to_ranges(&mut ranges, binding, PortPair { host: published.port, container: published.target });
    }
    for port in &service.container.ports {
        let Some(host) = port.host_port else { continue };
        let binding = Binding { ip: port.ip, is_udp: port.protocol == Protocol::Udp, is_of_engine: true };
        add_to_ranges(&mut ranges, binding, PortPair { host, container: port.port });
    }
    ranges.iter().map(describe_range).collect()
}

/// Sentences about the ports of a project that a proxy should serve, and does not.
pub(super) fn unserved(proxy: &ProxyState, project: &str) -> Vec<String> {
    let own = proxy.faults().filter(|(name, ..)| name == project);
    let reasons: BTreeMap<u16, &String> = own.map(|(_, port, why)| (*port, why)).collect();
    let mut ranges = Vec::new();
    for (port, why) in reasons {
        add_to_ranges(&mut ranges, why, PortPair { host: port, container: port });
    }

    let mut sentences = Vec::new();
    for PortRange { key: why, first, last } in ranges {
        sentences.push(if first.host == last.host {
            format!("port {} is not served: {why}", first.host)
        } else {
            format!("the range {}-{} is not served: {why}", first.host, last.host)
        });
    }
    sentences
}
