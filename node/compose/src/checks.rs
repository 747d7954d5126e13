//! Refuses services that contradict each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::error::Result;
use crate::project::{Copies, Service};
use crate::scope::Scope;
use crate::service::ports;
use crate::tree::Node;

type Services = BTreeMap<String, Service>;

pub(crate) fn check(scope: &Scope<'_>, services: &Services) -> Result<()> {
    let mut done = BTreeSet::new();
    services.keys().try_for_each(|name| check_order(scope, services, name, &mut Vec::new(), &mut done))?;
    let running = services.iter().filter(|(_, service)| service.copies != Copies::Replicas(0));
    let running: Vec<_> = running.map(|(name, service)| (scope.services[name.as_str()], service)).collect();
    check_container_names(&running)?;
    check_ports(scope, &running)
}

/// A depth-first search for a cycle. `chain` has the services that led to this one.
fn check_order<'a>(
    scope: &Scope<'_>,
    services: &'a Services,
    name: &'a str,
    chain: &mut Vec<&'a str>,
    done: &mut BTreeSet<&'a str>,
) -> Result<()> {
    if done.contains(name) || !services.contains_key(name) {
        return Ok(());
    }
    if let Some(start) = chain.iter().position(|earlier| *earlier == name) {
        let (cycle, node) = (chain[start..].join(" -> "), scope.services[name]);
        let message =
            format!("services depend on each other in a cycle, {cycle} -> {name}; remove one dependency");
        return Err(node.get("depends_on").unwrap_or(node).error(message));
    }
    chain.push(name);
    services[name].depends_on.keys().try_for_each(|next| check_order(scope, services, next, chain, done))?;
    chain.pop();
    done.insert(name);
    Ok(())
}

fn check_container_names(running: &[(&Node, &Service)]) -> Result<()> {
    let mut taken = BTreeMap::new();
    for (node, service) in running {
        let Some(name) = node.given("container_name") else { continue };
        if service.copies != Copies::Replicas(1) {
            return Err(name.refuse("a name fits only one container, but the service has several"));
        }
        if let Some(first) = taken.insert(name.text(), node) {
            let (other, place) = (&first.path, &first.place);
            return Err(name.invalid(format!("also names the container of {other} at {place}; change one")));
        }
    }
    Ok(())
}

fn check_ports(scope: &Scope<'_>, running: &[(&Node, &Service)]) -> Result<()> {
    let mut taken: BTreeMap<_, BTreeMap<Option<IpAddr>, (&Node, &Node)>> = BTreeMap::new();
    for (service, _) in running {
        for (port, node) in ports::published(scope.context, service)? {
            let Some(number) = port.published else { continue };
            let users = taken.entry((number, port.is_udp)).or_default();
            let rival = match port.host_ip {
                None => users.values().next(),
                address => users.get(&address).or(users.get(&None)),
            };
            if let Some((other, first)) = rival {
                let is_merged =
                    other.path == service.path && first.place.origin.name != node.place.origin.name;
                let hint =
                    if is_merged { "replace the earlier list with `ports: !override`" } else { "change one" };
                let (name, other, place) = (node.shown(), &other.path, &first.place);
                let name = if node.is_text() { name } else { "this entry".to_owned() };
                return Err(
                    node.error(format!("{name} publishes the same port as {other} at {place}; {hint}"))
                );
            }
            users.insert(port.host_ip, (service, node));
        }
    }
    Ok(())
}
