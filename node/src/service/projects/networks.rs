//! What the networks of a deploy mean for the hosts and the updates of its services. Pure.

use std::collections::BTreeSet;

use longshore_api::types::{ApiError, ErrorCode};
use longshore_model::container::{ContainerSpec, NetworkSpec};
use longshore_model::operations::placement::PlacementConstraints;
use longshore_model::projects::{Copies, Neighbour, ProjectInfo, Service};

use super::changes::{blindness, names_other, numbered_name};

fn shared_network<'a>(a: &'a Service, b: &Service) -> Option<&'a String> {
    a.networks().find(|name| a.name != b.name && b.networks().any(|other| other == *name))
}

/// Why a service and one on its networks would not find each other across hosts.
fn separation(service: &Service, all: &[Service]) -> Option<String> {
    let mut near = all.iter().filter(|other| shared_network(service, other).is_some());
    let numbered = |other| numbered_name(service, other).or_else(|| numbered_name(other, service));
    if let Some(name) = all.iter().find_map(numbered) {
        return Some(format!("the name {name} works on one host only"));
    }
    near.find_map(|other| {
        let (blind, why) = [service, other].into_iter().find_map(|it| Some((it, blindness(it)?)))?;
        Some(format!("{} {why}", blind.name))
    })
}

/// A network of a service that other projects use, or that is meant for them.
fn public_network<'a>(service: &'a Service, others: &[Neighbour]) -> Option<&'a String> {
    let networks = service.setup().networks.iter().filter(|it| !it.aliases.is_empty()).map(|it| &it.network);
    let is_public =
        |it: &&NetworkSpec| it.is_external || others.iter().any(|other| other.networks.contains(&it.name));
    networks.filter(is_public).map(|it| &it.name).next()
}

fn can_share_a_host(service: &Service) -> bool {
    matches!(service.copies, Copies::Replicas(count) if count <= 1 || !service.has_host_port())
}

/// Keeps the containers that could not be found on other hosts on the project's host, and returns
/// notes about that. `others`: the other projects.
pub(super) fn keep_together(services: &mut [Service], others: &[Neighbour]) -> Vec<String> {
    services.iter_mut().for_each(|service| *service.stays_home = Some(false));
    let reason = |service: &Service| {
        let public = public_network(service, others).map(|name| format!("the network {name} ends there"));
        public.or_else(|| separation(service, services)).filter(|_| can_share_a_host(service))
    };
    let reasons: Vec<_> = services.iter().map(|it| (reason(it), it.is_spread(services))).collect();
    let mut notes = Vec::new();
    for (service, (reason, is_spread)) in services.iter_mut().zip(reasons) {
        *service.stays_home = Some(reason.is_some());
        let reason = reason.filter(|_| is_spread);
        notes.extend(reason.map(|why| format!("{} stays on the project's host, since {why}", service.name)));
    }
    notes
}

/// Refuses a service that addresses one which it may not find on its host.
pub(super) fn check_names(services: &[Service]) -> Result<(), ApiError> {
    let is_everywhere =
        |it: &Service| it.copies == Copies::Global && it.places == PlacementConstraints::default();
    for (client, why) in services.iter().filter_map(|it| Some((it, blindness(it)?))) {
        let may_be_far = |other: &&Service| {
            let is_together = !client.is_spread(services) && !other.is_spread(services);
            shared_network(client, other).is_some() && !is_together && !is_everywhere(other)
        };
        if let Some(far) = services.iter().filter(may_be_far).find(|other| names_other(client, other)) {
            let message =
                format!("service {} would not find {} on another host: it {why}", client.name, far.name);
            return Err(ApiError::new(ErrorCode::Invalid, message).hint(
                "change that, or let both run on one host: without `mode: global`, and with one replica",
            ));
        }
    }
    Ok(())
}

fn containers(known: Option<&ProjectInfo>) -> impl Iterator<Item = &ContainerSpec> {
    known.into_iter().flat_map(|info| &info.runs).map(|run| &run.spec.container)
}

/// Lets the old containers of a service end first where two versions would confuse its clients.
pub(super) fn choose_orders(services: &mut [Service], known: Option<&ProjectInfo>, others: &[Neighbour]) {
    // Such a client gets no stable addresses. Docker gives a freed address to the next container.
    let attachments = services.iter().flat_map(|it| &it.setup().networks);
    let with_fixed: BTreeSet<String> =
        attachments.filter(|it| it.ipv4.is_some()).map(|it| it.network.name.clone()).collect();
    for service in services.iter_mut().filter(|it| it.update.stops_first.is_none()) {
        let labels = |container: &ContainerSpec| container.clone().without_marks().labels;
        let mut old =
            containers(known).filter(|it| it.service.as_ref().is_some_and(|it| it.service == service.name));
        // Traefik drops a router that two containers define differently.
        if public_network(service, others).is_some() && old.any(|it| labels(it) != labels(&service.container))
        {
            (service.update.stops_first, service.update.parallelism) = (Some(true), 0);
        } else if service.networks().any(|name| with_fixed.contains(name)) {
            service.update.stops_first = Some(true);
        }
    }
}

/// A network with other settings is created anew. Refuses that while containers are on it that the
/// deploy does not replace, and returns notes otherwise.
pub(super) fn check_settings(
    services: &[Service],
    known: Option<&ProjectInfo>,
    others: &[Neighbour],
) -> Result<BTreeSet<String>, ApiError> {
    let used = || containers(known).flat_map(|it| &it.service).flat_map(|it| &it.networks);
    let wanted = services.iter().flat_map(|it| &it.setup().networks).map(|it| &it.network);
    let note = |new: &NetworkSpec| {
        let name = &new.name;
        let keeps_it = |it: &&Service| it.setup().networks.iter().any(|old| new.replaces(&old.network));
        let (user, hint) =
            match (services.iter().find(keeps_it), others.iter().find(|it| it.networks.contains(name))) {
                (Some(service), _) => {
                    (format!("the service {}", service.name), "deploy all services, or use --prune")
                }
                (_, Some(project)) => {
                    (format!("the project {}", project.name), "give the network another `name`")
                }
                _ => {
                    return Ok(format!(
                        "the network {name} is created anew, so all its containers stop first"
                    ));
                }
            };
        let message = format!("the settings of the network {name} cannot change while {user} is on it");
        Err(ApiError::new(ErrorCode::Conflict, message).hint(hint))
    };
    wanted.filter(|new| used().any(|old| new.replaces(&old.network))).map(note).collect()
}
