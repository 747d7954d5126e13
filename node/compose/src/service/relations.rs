//! Reads what ties a service to others: networks, shared namespaces, links and dependencies.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::options;
use crate::error::Result;
use crate::project::{Attachment, Condition, Networking, Service, Share};
use crate::scalars::{boolean, integer, ip};
use crate::scope::Scope;
use crate::tree::{Node, last_of_each};

pub(super) fn add(scope: &Scope<'_>, name: &str, node: &Node, service: &mut Service) -> Result<()> {
    service.networking = networking(scope, name, node, &mut service.options)?;
    match (node.string("mac_address"), &mut service.networking) {
        (Some(mac), Networking::Networks(networks)) => drop(networks[0].1.mac.get_or_insert(mac)),
        (mac, _) => options::add(&mut service.options, "mac-address", mac),
    }
    add_shares(scope, node, service)?;
    let mut implied: Vec<String> = service.shares.iter().map(|share| share.service.clone()).collect();
    if let Networking::Service(name) = &service.networking {
        implied.push(name.clone());
    }
    for link in node.list("links") {
        implied.push(add_link(scope, node, link, service)?);
    }
    service.depends_on.extend(implied.into_iter().map(|name| (name, Condition::Started)));
    for (name, dependency) in node.map("depends_on") {
        if let Some(condition) = condition(scope, name, dependency)? {
            service.depends_on.insert(name.clone(), condition);
            if dependency.parsed("required", boolean)? == Some(false) {
                service.optional.insert(name.clone());
            }
            if dependency.parsed("restart", boolean)? == Some(true) {
                service.restarts_with.insert(name.clone());
            }
        }
    }
    Ok(())
}

fn networking(
    scope: &Scope<'_>,
    name: &str,
    service: &Node,
    options: &mut options::Options,
) -> Result<Networking> {
    let mut networks = Vec::new();
    for (key, node) in service.map("networks") {
        networks.push((
            node.parsed("priority", integer)?.unwrap_or(0),
            scope.defined("networks", key, node)?,
            node,
        ));
    }
    match (service.given("network_mode"), networks.is_empty()) {
        (Some(mode), false) => return Err(mode.error("`networks` is set too; remove one of them")),
        (Some(mode), true) => {
            let owner = scope.owner(mode.text(), mode)?;
            return Ok(owner.map_or_else(|| Networking::Mode(mode.text().to_owned()), Networking::Service));
        }
        (None, true) => return Ok(Networking::default()),
        (None, false) => networks.sort_by_key(|(priority, ..)| Reverse(*priority)),
    }
    if let Some(addresses) = networks[1..].iter().find_map(|(.., node)| node.get("link_local_ips")) {
        return Err(addresses.refuse("only the network with the highest `priority` can have them"));
    }
    options::add(options, "link-local-ip", networks[0].2.strings("link_local_ips"));
    let attachments = networks.into_iter().map(|(_, key, node)| Ok((key, attachment(name, node)?)));
    attachments.collect::<Result<_>>().map(Networking::Networks)
}

fn attachment(service: &str, node: &Node) -> Result<Attachment> {
    let aliases = node.strings("aliases").into_iter().filter(|alias| alias != service);
    let address = |key, is_ipv4| {
        let parser = |text: &str| match ip(text)? {
            address if address.is_ipv4() == is_ipv4 => Ok(address),
            _ => Err("is of the other IP version; move it to the other key"),
        };
        node.given(key).map(|address| address.parse(parser)).transpose()
    };
    Ok(Attachment {
        aliases: last_of_each(aliases.map(|alias| (alias.clone(), alias))),
        ipv4: address("ipv4_address", true)?,
        ipv6: address("ipv6_address", false)?,
        mac: node.string("mac_address"),
        interface: node.string("interface_name"),
    })
}

fn add_shares(scope: &Scope<'_>, node: &Node, service: &mut Service) -> Result<()> {
    for option in ["pid", "ipc"] {
        let Some(mode) = node.given(option) else { continue };
        match scope.owner(mode.text(), mode)? {
            Some(owner) => service.shares.push(Share { option, service: owner, read_only: false }),
            None => options::add(&mut service.options, option, [mode.text().to_owned()]),
        }
    }
    for item in last_of_each(node.list("volumes_from").iter().map(|item| (item.text(), item))) {
        let (text, option) = (item.text(), "volumes-from");
        let source = text.strip_suffix(":ro").or(text.strip_suffix(":rw")).unwrap_or(text);
        let owner = match source.contains(':') {
            true => scope.owner(source, item)?,
            false => Some(scope.service(source, item)?),
        };
        match (owner, text.strip_prefix("container:")) {
            (Some(owner), _) => {
                service.shares.push(Share { option, service: owner, read_only: text.ends_with(":ro") })
            }
            (None, Some(container)) => options::add(&mut service.options, option, [container.to_owned()]),
            (None, None) => {
                return Err(item.invalid("is not a source; write SERVICE[:ro] or container:NAME[:ro]"));
            }
        }
    }
    Ok(())
}

/// `None` for an optional dependency that is not deployed.
fn condition(scope: &Scope<'_>, name: &str, node: &Node) -> Result<Option<Condition>> {
    if node.parsed("required", boolean)? == Some(false) {
        scope.defined("services", name, node)?;
        if !scope.services.contains_key(name) {
            return Ok(None);
        }
    }
    scope.service(name, node)?;
    let condition = node.parsed("condition", |text| match text {
        "service_started" => Ok(Condition::Started),
        "service_healthy" => Ok(Condition::Healthy),
        "service_completed_successfully" => Ok(Condition::Completed),
        _ => Err(
            "is not a condition; write service_started, service_healthy or service_completed_successfully",
        ),
    })?;
    Ok(Some(condition.unwrap_or(Condition::Started)))
}

fn is_on_default_bridge(service: &Node) -> bool {
    service.given("network_mode").is_some_and(|mode| mode.text() == "bridge")
}

/// The service and its alias.
fn split_link(link: &Node) -> (&str, &str) {
    link.text().split_once(':').unwrap_or((link.text(), link.text()))
}

/// The keys of its networks. With `network_mode` it has none.
fn network_keys(service: &Node) -> BTreeSet<&str> {
    let given: BTreeSet<&str> = service.map("networks").map(|(key, _)| key.as_str()).collect();
    let is_default = given.is_empty() && service.given("network_mode").is_none();
    if is_default { ["default"].into() } else { given }
}

/// The alias of a link resolves only for the service that has it. Returns the linked service.
fn add_link(scope: &Scope<'_>, node: &Node, link: &Node, service: &mut Service) -> Result<String> {
    let (target, alias) = (scope.service(split_link(link).0, link)?, split_link(link).1);
    let (other, mut names) = (scope.services[target.as_str()], BTreeSet::from([target.as_str(), alias]));
    // Docker's default bridge resolves no names, so the engine must link the containers.
    if is_on_default_bridge(node) && is_on_default_bridge(other) {
        service.shares.push(Share { option: "link", service: target.clone(), read_only: false });
    } else if network_keys(node).is_disjoint(&network_keys(other)) {
        link.note(scope.context, format!("{} only orders the start: no network is shared", link.shown()));
        names.clear();
    } else {
        names.remove(target.as_str());
    }
    names.remove("");
    options::add(&mut service.options, "link", names.iter().map(|name| format!("{target}:{name}")));
    Ok(target)
}
