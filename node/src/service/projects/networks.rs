//! What the networks of a deploy mean for the hosts and the updates of its services. Pure.

use std::collections::BTreeSet;

use longshore_api::types::{ApiError, ErrorCode};
use longshore_model::container::{ContainerSpec, NetworkSpec};
use longshore_model::operations::placement::PlacementConstraints;
use longshore_model::projects::{Copies, Neighbour, ProjectInfo, Service};

use super::changes::{names_other, numbered_name, why_no_remote_names};

/// Whether two different services are on one network.
fn share_a_network(a: &Service, b: &Service) -> bool {
    a.name != b.name && a.networks().any(|name| b.networks().any(|other| other == name))
}

/// Why a service and another one of `all` would not find each other by name if they ran on
/// different hosts. `None`: they would.
fn why_names_would_fail(service: &Service, all: &[Service]) -> Option<String> {
    for other in all {
        // A numbered name is Compose's name for one replica, such as `shop-web-2`.
        if let Some(name) = numbered_name(service, other).or_else(|| numbered_name(other, service)) {
            return Some(format!("the name {name} works on one host only"));
        }
    }
    for other in all.iter().filter(|other| share_a_network(service, other)) {
        for client in [service, other] {
            if let Some(why) = why_no_remote_names(client) {
                return Some(format!("{} {why}", client.name));
            }
        }
    }
    None
}

/// The name of a service's first network that is external, or that one of the `others`, the other
/// projects, uses too.
fn network_with_outsiders<'a>(service: &'a Service, others: &[Neighbour]) -> Option<&'a String> {
    // Only Docker's own networks, such as `bridge`, give a service no aliases.
    let attachments = service.setup().networks.iter().filter(|attachment| !attachment.aliases.is_empty());
    let has_outsiders = |network: &&NetworkSpec| {
        network.is_external || others.iter().any(|other| other.networks.contains(&network.name))
    };
    let network = attachments.map(|attachment| &attachment.network).find(has_outsiders)?;
    Some(&network.name)
}

/// Why all containers of a service must run on the project's host. `None`: they may spread.
fn why_to_stay_home(service: &Service, all: &[Service], others: &[Neighbour]) -> Option<String> {
    // A global service needs several hosts, and so do replicas that each bind a port of their host.
    let fits_on_one_host =
        matches!(service.copies, Copies::Replicas(count) if count <= 1 || !service.has_host_port());
    if !fits_on_one_host {
        return None;
    }
    match network_with_outsiders(service, others) {
        // Containers outside the project reach the service on that network only on the same host.
        Some(name) => Some(format!("the network {name} ends there")),
        None => why_names_would_fail(service, all),
    }
}

/// Keeps those containers on the project's host that others could not find on another host.
/// Returns a note for each service that would otherwise spread. `others`: the other projects.
pub(super) fn keep_together(services: &mut [Service], others: &[Neighbour]) -> Vec<String> {
    // `is_spread` must not see the decision of an earlier deploy.
    for service in services.iter_mut() {
        *service.stays_home = Some(false);
    }
    let reasons = Vec::from_iter(services.iter().map(|service| why_to_stay_home(service, services, others)));

    let mut notes = Vec::new();
    for (service, reason) in services.iter().zip(&reasons) {
        if let Some(why) = reason
            && service.is_spread(services)
        {
            notes.push(format!("{} stays on the project's host, since {why}", service.name));
        }
    }
    for (service, reason) in services.iter_mut().zip(&reasons) {
        *service.stays_home = Some(reason.is_some());
    }
    notes
}

/// Refuses a service that resolves only names on its own host, and that addresses a service which
/// may run on another one.
pub(super) fn check_names_resolve(services: &[Service]) -> Result<(), ApiError> {
    for client in services {
        let Some(why) = why_no_remote_names(client) else { continue };
        // A service that is not spread runs on the project's host. A global one without constraints
        // has a container on every host.
        let may_be_remote = |other: &&Service| {
            let are_both_at_home = !client.is_spread(services) && !other.is_spread(services);
            let is_everywhere =
                other.copies == Copies::Global && other.places == PlacementConstraints::default();
            share_a_network(client, other) && !are_both_at_home && !is_everywhere
        };
        if let Some(remote) = services.iter().filter(may_be_remote).find(|other| names_other(client, other)) {
            let message =
                format!("service {} would not find {} on another host: it {why}", client.name, remote.name);
            return Err(ApiError::new(ErrorCode::Invalid, message).hint(
                "change that, or let both run on one host: without `mode: global`, and with one replica",
            ));
        }
    }
    Ok(())
}

fn present_containers(known: Option<&ProjectInfo>) -> impl Iterator<Item = &ContainerSpec> {
    known.into_iter().flat_map(|info| &info.runs).map(|run| &run.spec.container)
}

/// Whether a present container of the service has other labels than its new ones will. `known` is
/// the project before this deploy.
fn changes_labels(service: &Service, known: Option<&ProjectInfo>) -> bool {
    let labels = |container: &ContainerSpec| container.clone().without_marks().labels;
    let is_own = |container: &&ContainerSpec| {
        container.service.as_ref().is_some_and(|setup| setup.service == service.name)
    };
    present_containers(known).filter(is_own).any(|old| labels(old) != labels(&service.container))
}

/// Lets the old containers of a service stop before the new ones start, where two versions at once
/// would confuse its clients. An order that the file has chosen stays.
pub(super) fn choose_update_orders(
    services: &mut [Service],
    known: Option<&ProjectInfo>,
    others: &[Neighbour],
) {
    let attachments = services.iter().flat_map(|service| &service.setup().networks);
    let with_fixed_addresses: BTreeSet<String> = attachments
        .filter(|attachment| attachment.ipv4.is_some())
        .map(|attachment| attachment.network.name.clone())
        .collect();

    for service in services.iter_mut().filter(|service| service.update.stops_first.is_none()) {
        if network_with_outsiders(service, others).is_some() && changes_labels(service, known) {
            // Traefik drops a router that two containers define differently, so all stop at once.
            service.update.stops_first = Some(true);
            service.update.parallelism = 0; // No limit.
        } else if service.networks().any(|name| with_fixed_addresses.contains(name)) {
            // A client with a fixed address gets no stable addresses from the fleet, so it may keep
            // using the old container's. Once that is free, Docker gives it to the next container.
            service.update.stops_first = Some(true);
        }
    }
}

/// Returns a note for each network whose settings change, since such a network is created anew.
/// Refuses the deploy if containers that it does not replace are on that network. `known` is the
/// project before this deploy, and `others` are the other projects.
pub(super) fn check_changed_settings(
    services: &[Service],
    known: Option<&ProjectInfo>,
    others: &[Neighbour],
) -> Result<BTreeSet<String>, ApiError> {
    let present_setups = present_containers(known).flat_map(|container| &container.service);
    let present = Vec::from_iter(present_setups.flat_map(|setup| &setup.networks));

    let mut notes = BTreeSet::new();
    for attachment in services.iter().flat_map(|service| &service.setup().networks) {
        let new = &attachment.network;
        if present.iter().any(|old| new.replaces(&old.network)) {
            refuse_other_users(new, services, others)?;
            notes.insert(format!(
                "the network {} is created anew, so all its containers stop first",
                new.name
            ));
        }
    }
    Ok(notes)
}

/// Refuses to create a network anew while a service keeps its old settings, or another project is
/// on it.
fn refuse_other_users(new: &NetworkSpec, services: &[Service], others: &[Neighbour]) -> Result<(), ApiError> {
    let name = &new.name;
    let refusal = |user: String, hint: &str| {
        let message = format!("the settings of the network {name} cannot change while {user} is on it");
        ApiError::new(ErrorCode::Conflict, message).hint(hint)
    };

    let keeps_old =
        |service: &&Service| service.setup().networks.iter().any(|old| new.replaces(&old.network));
    if let Some(service) = services.iter().find(keeps_old) {
        return Err(refusal(format!("the service {}", service.name), "deploy all services, or use --prune"));
    }
    if let Some(project) = others.iter().find(|project| project.networks.contains(name)) {
        return Err(refusal(format!("the project {}", project.name), "give the network another `name`"));
    }
    Ok(())
}
