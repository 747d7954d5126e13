//! Which services may fail in a test, because it withholds what they may need.

use std::collections::{BTreeMap, BTreeSet};

use super::host_access::reaches_its_host;
use crate::projects::{SavedProject, Service};

/// What it means if a service fails in a test that goes on without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Excuse {
    /// It has neither data nor clients, like a tunnel or a mailer. The restore is still proved.
    Dispensable,
    /// The point may be good, but the restore is not proved.
    Inconclusive,
}

/// By the name of a service or of a plain container. The failure of any other one fails the test.
pub type Excuses = BTreeMap<String, Excuse>;

/// The excuses for a test of this project.
pub(super) fn excuses_of(original: &SavedProject) -> Excuses {
    let services = original.services_with_stores();
    if !services.iter().any(has_data) {
        // Its data is elsewhere, and a test cannot reach that.
        return services.into_iter().map(|service| (service.name, Excuse::Inconclusive)).collect();
    }

    let cut_off = cut_off(&services);
    let essential = with_their_needs(&services, |service| has_data(service) || service.has_ports());
    let required = with_their_needs(&services, |service| {
        !cut_off.contains(&service.name) && (has_data(service) || service.has_ports())
    });

    let excused = services.iter().map(|service| &service.name).filter(|name| !required.contains(name));
    let excuse = |name| if essential.contains(name) { Excuse::Inconclusive } else { Excuse::Dispensable };
    excused.map(|name| (name.clone(), excuse(name))).collect()
}

fn has_data(service: &Service) -> bool {
    !service.container.named_volumes().is_empty()
}

/// The services that lack something in a test, and those that depend on them.
fn cut_off(services: &[Service]) -> BTreeSet<&String> {
    let mut names = BTreeSet::new();
    for service in services {
        let lacks_a_service = needs_of(service).any(|needed| names.contains(needed));
        let lacks_a_network = !has_data(service) && has_foreign_network(service);
        if lacks_a_service
            || lacks_a_network
            || service.cache.is_some()
            || reaches_its_host(&service.container)
        {
            names.insert(&service.name);
        }
    }
    names
}

/// `services`: each after those that it needs.
fn with_their_needs(services: &[Service], is_chosen: impl Fn(&Service) -> bool) -> BTreeSet<&String> {
    let mut names = BTreeSet::new();
    for service in services.iter().rev() {
        if is_chosen(service) || names.contains(&service.name) {
            names.insert(&service.name);
            names.extend(needs_of(service));
        }
    }
    names
}

fn needs_of(service: &Service) -> impl Iterator<Item = &String> {
    service.needs.iter().map(|(needed, _)| needed).chain(&service.shares)
}

/// Whether it may count on neighbours or addresses that a copy does not have.
fn has_foreign_network(service: &Service) -> bool {
    let mut networks = service.setup().networks.iter().map(|attachment| &attachment.network);
    let is_on_the_host = service.container.network.as_deref() == Some("host");
    is_on_the_host || networks.any(|network| network.is_external || !network.subnets.is_empty())
}
