//! Published ports as people read them: neighbouring ones form a range. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use longshore_model::container::Protocol;
use longshore_model::projects::Service;

use crate::containers::projects::ProxyState;

/// The first and the last of some pairs of a host's port and a container's.
type Range = ((u16, u16), (u16, u16));

/// Joins pairs with the same key whose ports follow each other. Keeps their order.
fn ranges<K: PartialEq>(pairs: impl Iterator<Item = (K, (u16, u16))>) -> Vec<(K, Range)> {
    let mut all: Vec<(K, Range)> = Vec::new();
    for (key, pair) in pairs {
        let follows =
            |last: (u16, u16)| (last.0.checked_add(1), last.1.checked_add(1)) == (Some(pair.0), Some(pair.1));
        match all.last_mut() {
            Some((known, (_, last))) if *known == key && follows(*last) => *last = pair,
            _ => all.push((key, (pair, pair))),
        }
    }
    all
}

fn span(first: u16, last: u16) -> String {
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

/// Such as `8000-8002->80-82` and `127.0.0.1:53/udp->53 (host)`.
pub(super) fn describe(service: &Service) -> Vec<String> {
    let published = service.published.iter().map(|it| ((it.ip, "", ""), (it.port, it.target)));
    let of_engine = service.container.ports.iter().filter_map(|it| {
        let udp = if it.protocol == Protocol::Udp { "/udp" } else { "" };
        Some(((it.ip, udp, " (host)"), (it.host_port?, it.port)))
    });
    let text = |((ip, udp, mode), (first, last)): ((_, &str, &str), Range)| {
        let address = match ip {
            None => String::new(),
            Some(IpAddr::V4(ip)) => format!("{ip}:"),
            Some(IpAddr::V6(ip)) => format!("[{ip}]:"),
        };
        format!("{address}{}{udp}->{}{mode}", span(first.0, last.0), span(first.1, last.1))
    };
    ranges(published.chain(of_engine)).into_iter().map(text).collect()
}

/// Sentences about the ports of a project that a proxy should serve, and does not.
pub(super) fn unserved(proxy: &ProxyState, project: &str) -> Vec<String> {
    let own = proxy.faults().filter(|(name, ..)| name == project);
    let reasons: BTreeMap<u16, &String> = own.map(|(_, port, why)| (*port, why)).collect();
    let text = |(why, ((first, _), (last, _))): (&String, Range)| match first == last {
        true => format!("port {first} is not served: {why}"),
        false => format!("the range {first}-{last} is not served: {why}"),
    };
    ranges(reasons.into_iter().map(|(port, why)| (why, (port, port)))).into_iter().map(text).collect()
}
