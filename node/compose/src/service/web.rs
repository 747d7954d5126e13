//! Reads the routes of a service, its canary, and how it scales.

use crate::error::Result;
use crate::project::{Copies, Service};
use crate::scalars::{boolean, bytes, count, milliseconds};
use crate::scope::Scope;
use crate::tree::Node;
use crate::web::{Canary, Logins, Route, Scale, Web};

pub(crate) fn port(text: &str) -> Result<u16, &'static str> {
    text.trim().parse().ok().filter(|port| *port > 0).ok_or("is not a port from 1 to 65535")
}

fn replicas(text: &str) -> Result<u16, &'static str> {
    text.trim().parse().ok().filter(|it| (1..=1_024).contains(it)).ok_or("is not a number from 1 to 1024")
}

fn step(text: &str) -> Result<u8, &'static str> {
    text.trim_end_matches('%')
        .trim()
        .parse()
        .ok()
        .filter(|it| (1..=100).contains(it))
        .ok_or("is not a whole percentage from 1 to 100")
}

/// Without the sign, 0.5 could be a share or a percentage.
fn per_mille(text: &str) -> Result<u16, &'static str> {
    let percent = text
        .strip_suffix('%')
        .and_then(|it| it.trim().parse::<f64>().ok())
        .filter(|it| (0.0..=100.0).contains(it));
    percent.map(|it| (it * 10.0).round() as u16).ok_or("is not a percentage with its sign, such as 70%")
}

fn route(scope: &Scope<'_>, node: &Node, usual_port: Option<u16>) -> Result<Route> {
    // A variable that is not set must not open the service.
    let (allow, has) = (node.strings("allow"), |key| node.entry(key).is_some());
    if has("allow") && allow.is_empty() {
        return Err(node.error("`allow` is empty; name a subnet, or remove it"));
    }
    let secret = || scope.defined("secrets", node.required("basic_auth")?.text(), node).map(Logins::Secret);
    let gate = || {
        node.required("forward_auth.url")
            .map(|url| (url.text().to_owned(), node.strings("forward_auth.headers")))
    };
    let switch =
        |text: String| boolean(&text).map_or(text, |is_on| if is_on { "on" } else { "off" }.to_owned());
    Ok(Route {
        domain: node.required("domain")?.text().to_owned(),
        path: node.string("path").unwrap_or_default(),
        strips: node.parsed("strip", boolean)?.unwrap_or(false),
        port: node.parsed("port", port)?.or(usual_port),
        protocol: node.string("protocol"),
        tls: node.string("tls").map(switch),
        body_bytes_max: node.parsed("max_body", bytes)?,
        redirect: node.string("redirect"),
        allow,
        logins: has("basic_auth").then(secret).transpose()?,
        forward_auth: has("forward_auth").then(gate).transpose()?,
    })
}

fn canary(node: &Node) -> Result<Canary> {
    Ok(Canary {
        steps: node.list("steps").iter().map(|it| it.parse(step)).collect::<Result<_>>()?,
        each_ms: node.parsed("each", milliseconds)?,
        errors_per_mille: node.parsed("max_errors", per_mille)?,
    })
}

fn scale(node: &Node) -> Result<Scale> {
    Ok(Scale {
        min: node.parsed("min", replicas)?,
        max: node.required("max")?.parse(replicas)?,
        cpu_per_mille: node.parsed("cpu", per_mille)?,
        memory_per_mille: node.parsed("memory", per_mille)?,
        requests: node.parsed("requests", count)?,
    })
}

pub(super) fn add(scope: &Scope<'_>, node: &Node, service: &mut Service) -> Result<()> {
    let Some(node) = node.get("x-longshore") else { return Ok(()) };
    let port = node.parsed("port", port)?;
    let plain = node
        .list("domain")
        .iter()
        .map(|it| Ok(Route { domain: it.text().to_owned(), port, ..Route::default() }));
    service.web = Web {
        routes: plain
            .chain(node.list("routes").iter().map(|it| route(scope, it, port)))
            .collect::<Result<_>>()?,
        canary: node.get("canary").map(canary).transpose()?,
        scale: node.get("scale").map(scale).transpose()?,
    };
    // Its containers are named and placed as for any number above 1.
    if service.web.scale.is_some() && service.copies == Copies::Replicas(1) {
        service.copies = Copies::Replicas(2);
    }
    Ok(())
}
