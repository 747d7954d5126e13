//! Reads `ports` and `expose`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::options;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::limits::PORTS_MAX;
use crate::project::{Port, Service};
use crate::scalars::{Parsed, ip};
use crate::tree::{Node, last_of_each};

/// What a port in a range counts towards the size limit.
const PORT_BYTES: usize = 64;
const WRONG: &str = "is not a port; write one such as 80, 8080:80, 127.0.0.1:53:53/udp or 8000-8010";

/// An item of `ports`, with its ranges.
struct Mapping<'a> {
    /// Has the settings that all ports of the ranges share.
    template: Port,
    published: Option<RangeInclusive<u16>>,
    targets: RangeInclusive<u16>,
    protocol: &'a str,
}

impl Mapping<'_> {
    /// How many ports it publishes. Compose gives each replica one port of a range. The engine
    /// cannot: the containers of a service are alike.
    fn count(&self, replicas: usize) -> usize {
        let is_proxied = !self.template.is_host_mode && !self.protocol.eq_ignore_ascii_case("udp");
        match &self.published {
            Some(range) if is_proxied && self.targets.len() == 1 => range.len().min(replicas.max(1)),
            _ => self.targets.len(),
        }
    }
}

/// The ports of a service, each with the item that publishes it.
pub(crate) fn published<'a>(context: &Context, service: &'a Node) -> Result<Vec<(Port, &'a Node)>> {
    let mut ports = Vec::new();
    let replicas =
        ["scale", "deploy.replicas"].into_iter().find_map(|key| service.given(key)?.text().parse().ok());
    for node in service.list("ports") {
        let mapping =
            if node.is_text() { short(node.text()).map_err(|why| node.invalid(why))? } else { long(node)? };
        let count = mapping.count(replicas.unwrap_or(1));
        context.spend(count * PORT_BYTES, &node.place)?;
        if ports.len() + count > PORTS_MAX {
            return Err(too_many(node));
        }
        let expanded = expand(context, node, mapping, count)?;
        ports.extend(
            expanded.map(|port| ((port.host_ip, port.published, port.target, port.is_udp), (port, node))),
        );
    }
    Ok(last_of_each(ports))
}

pub(super) fn too_many(node: &Node) -> Error {
    node.error(format!("the project publishes more than {PORTS_MAX} ports; use `network_mode: host`"))
}

fn expand(
    context: &Context,
    node: &Node,
    mapping: Mapping<'_>,
    count: usize,
) -> Result<impl Iterator<Item = Port>> {
    let Mapping { mut template, mut published, targets, protocol } = mapping;
    template.host_ip.take_if(|ip| ip.is_unspecified());
    template.is_udp = match protocol.to_ascii_lowercase().as_str() {
        "" | "tcp" => false,
        "udp" => true,
        "sctp" => return Err(node.refuse("SCTP ports cannot be published")),
        _ => return Err(node.error("unknown protocol; write tcp or udp")),
    };
    if template.is_udp && template.has_proxy_protocol {
        return Err(node.error("the PROXY protocol is for TCP only; remove `x-longshore`"));
    }
    match published.as_ref().map(ExactSizeIterator::len) {
        Some(2..) if targets.len() == 1 && count > 1 => {
            node.note(context, format!("each of the first {count} ports of the range leads to all replicas"))
        }
        Some(2..) if targets.len() == 1 => {
            node.note(context, "every host publishes the first port of the range")
        }
        Some(length) if length != targets.len() => {
            return Err(node.error("the two ranges differ in length; make them equally long"));
        }
        _ => {}
    }
    Ok(targets.cycle().take(count).map(move |target| Port {
        published: published.as_mut().and_then(Iterator::next),
        target,
        ..template.clone()
    }))
}

/// `[[IP:]PUBLISHED:]TARGET[/PROTOCOL]`
fn short(text: &str) -> Parsed<Mapping<'_>> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
    let mut parts = ports.rsplitn(3, ':');
    let targets = range(parts.next().unwrap_or_default())?;
    let published = host_range(parts.next().unwrap_or_default())?;
    let host_ip = parts.next().filter(|address| !address.is_empty()).map(ip).transpose()?;
    Ok(Mapping { template: Port { host_ip, ..Port::default() }, published, targets, protocol })
}

fn long(node: &Node) -> Result<Mapping<'_>> {
    let is_host = |mode: &str| match mode {
        "host" | "ingress" | "" => Ok(mode == "host"),
        _ => Err("is not a mode; write host or ingress"),
    };
    let is_v2 = |version: &str| if version == "v2" { Ok(true) } else { Err("is not supported; write v2") };
    let template = Port {
        host_ip: node.given("host_ip").map(|address| address.parse(ip)).transpose()?,
        is_host_mode: node.parsed("mode", is_host)?.unwrap_or(false),
        has_proxy_protocol: node.parsed("x-longshore.proxy_protocol", is_v2)?.unwrap_or(false),
        ..Port::default()
    };
    if template.is_host_mode && template.has_proxy_protocol {
        return Err(node.error("`mode: host` bypasses the proxy, which sends the PROXY header; remove one"));
    }
    Ok(Mapping {
        template,
        published: node.parsed("published", host_range)?.flatten(),
        targets: node.required("target")?.parse(range)?,
        protocol: node.get("protocol").map_or("", Node::text),
    })
}

fn range(text: &str) -> Parsed<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err(WRONG),
    }
}

fn host_range(text: &str) -> Parsed<Option<RangeInclusive<u16>>> {
    if matches!(text, "" | "0") { Ok(None) } else { range(text).map(Some) }
}

/// The engine gets all exposed ports too: reverse proxies such as Traefik ask it for them.
pub(super) fn add_exposed(context: &Context, node: &Node, service: &mut Service) -> Result<()> {
    let (mut tcp, mut values) = (BTreeSet::new(), Vec::new());
    for item in node.list("expose") {
        let text = item.text().to_ascii_lowercase();
        let (ports, protocol) = text.split_once('/').unwrap_or((&text, "tcp"));
        let ports = range(ports).ok().filter(|_| ["tcp", "udp", "sctp"].contains(&protocol));
        let ports =
            ports.ok_or_else(|| item.invalid("is not a port; write one such as 80, 53/udp or 80-90"))?;
        context.spend(ports.len() * PORT_BYTES, &item.place)?;
        tcp.extend(ports.filter(|_| protocol == "tcp"));
        values.push((text.clone(), text));
    }
    service.exposed = tcp.into_iter().collect();
    options::add(&mut service.options, "expose", last_of_each(values));
    Ok(())
}
