//! Completes the services of a deploy, and tells how they differ from those that run. Pure.

use std::collections::BTreeSet;

use longshore_api::types::{ServiceChange, ServiceChangeView};
use longshore_model::container::{ContainerSpec, ServiceSetup};
use longshore_model::projects::{Copies, ProjectInfo, Service};

/// The first service that `service` depends on, and that is not among `placed`.
fn unmet_dependency<'a>(service: &'a Service, placed: &[Service]) -> Option<&'a String> {
    let mut needed = service.needs.iter().map(|(name, _)| name);
    needed.find(|name| placed.iter().all(|other| other.name != **name))
}

/// Sorts services so that each comes after those that it needs, and otherwise by name.
///
/// # Errors
/// A sentence about a missing service, or a cycle.
pub(super) fn in_dependency_order(mut left: Vec<Service>) -> Result<Vec<Service>, String> {
    left.sort_by(|a, b| a.name.cmp(&b.name));
    let mut sorted: Vec<Service> = Vec::new();
    while let Some(first) = left.first() {
        let Some(next) = left.iter().position(|service| unmet_dependency(service, &sorted).is_none()) else {
            let needed = unmet_dependency(first, &sorted).cloned().unwrap_or_default();
            return Err(format!(
                "service {} depends on {needed}, which is missing or in a cycle",
                first.name
            ));
        };
        sorted.push(left.remove(next));
    }
    Ok(sorted)
}

/// Why a service cannot resolve the names of services on other hosts, as the rest of a sentence.
/// For those names, Docker must pass its queries on to the fleet's proxy. `None`: it can, or it is
/// a cache, which has no container that would ask.
pub(super) fn why_no_remote_names(service: &Service) -> Option<&'static str> {
    if service.cache.is_some() {
        return None;
    }
    let options = &service.container.more.options;
    if service.setup().networks.iter().all(|attachment| attachment.network.is_internal) {
        Some("has only internal networks")
    } else if options.contains_key("dns") {
        Some("has name servers of its own in `dns`")
    } else if options.get("dns-option").into_iter().flatten().any(|option| option.starts_with("ndots:")) {
        // With `ndots`, Docker passes on no name without a dot.
        Some("has `ndots` in `dns_opt`")
    } else {
        None
    }
}

/// The texts of a service that may contain the name of another one.
fn texts(service: &Service) -> impl Iterator<Item = &String> {
    let ContainerSpec { env, command, entrypoint, .. } = &service.container;
    env.iter().map(|variable| &variable.value).chain(command).chain(entrypoint.iter().flatten())
}

fn aliases(service: &Service) -> impl Iterator<Item = &String> {
    service.setup().networks.iter().flat_map(|attachment| &attachment.aliases)
}

fn depends_on(service: &Service, other: &Service) -> bool {
    service.needs.iter().any(|(name, _)| *name == other.name)
}

/// The words in the variables and the command of a service that could be host names.
pub(super) fn words(service: &Service) -> impl Iterator<Item = &str> {
    texts(service).flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && !"._-".contains(c)))
}

/// Compose's name for one of several containers of `other`, such as `shop-web-2`, if a variable or
/// the command of a service has one.
pub(super) fn numbered_name<'a>(service: &'a Service, other: &Service) -> Option<&'a str> {
    if other.copies == Copies::Replicas(1) {
        return None;
    }
    let prefix = other.setup().compose.name_prefix.as_deref()?;
    words(service).find(|word| word.strip_prefix(prefix).is_some_and(|number| number.parse::<u32>().is_ok()))
}

/// Whether a service depends on another one, or has its name as a word in a variable or command.
pub(super) fn names_other(service: &Service, other: &Service) -> bool {
    depends_on(service, other) || words(service).any(|word| aliases(other).any(|alias| alias == word))
}

/// Whether a service may address one on another host, or a cache. Only then do its DNS queries go
/// through the proxy, which a firewall may forbid.
fn needs_proxy_for_names(service: &Service, all: &[Service]) -> bool {
    let ServiceSetup { networks, files, .. } = service.setup();
    let can_ask_proxy = networks.iter().any(|attachment| !attachment.network.is_internal)
        && !service.container.more.options.contains_key("dns");
    if !can_ask_proxy {
        return false;
    }

    // Docker's own names, such as `host.docker.internal`, are none of the fleet.
    let mentions = |name: &str| texts(service).any(|text| text.replace("docker.internal", "").contains(name));
    // A mounted file may contain any name.
    let may_use = |other: &Service| {
        !files.is_empty() || depends_on(service, other) || aliases(other).any(|alias| mentions(alias))
    };
    // A spread service is placed on its own, so it may run on another host than the rest.
    let may_be_apart = service.is_spread(all) || all.iter().filter(|other| other.is_spread(all)).any(may_use);
    let uses_cache = all.iter().filter(|other| other.cache.is_some()).any(may_use);
    // A name such as `SERVICE.PROJECT.internal` always needs the proxy.
    (all.len() > 1 && may_be_apart) || uses_cache || mentions(".internal")
}

/// Decides for each service whether the fleet's proxy is its name server.
pub(super) fn choose_name_servers(services: &mut [Service]) {
    let choices: Vec<bool> =
        services.iter().map(|service| needs_proxy_for_names(service, services)).collect();
    for (service, uses_names) in services.iter_mut().zip(choices) {
        if let Some(setup) = &mut service.container.service {
            setup.uses_names = uses_names;
        }
    }
}

fn copies_in_words(service: &Service) -> String {
    match service.copies {
        Copies::Replicas(count) => count.to_string(),
        Copies::Global => "global".to_owned(),
    }
}

/// How the image of a service changes, in words. `None`: it stays.
fn image_change(old: &ContainerSpec, new: &Service) -> Option<String> {
    if old.image == new.container.image && old.service.as_ref()?.image_id == new.setup().image_id {
        return None;
    }
    let old_tag = old.unpinned().image;
    let new_tag = new.container.unpinned().image;
    Some(if new.setup().build.is_some() {
        "build".to_owned()
    } else if old_tag == new_tag {
        format!("newer image of {}", new_tag.familiar())
    } else {
        format!("image {} -> {}", old_tag.familiar(), new_tag.familiar())
    })
}

/// Names the variables that were added, removed or changed. Their values may be secret.
fn changed_variables(old: &ContainerSpec, new: &ContainerSpec) -> BTreeSet<String> {
    let all = old.env.iter().chain(&new.env);
    let changed = all.filter(|variable| old.env.contains(variable) != new.env.contains(variable));
    changed.map(|variable| format!("variable {}", variable.name)).collect()
}

/// What differs between an old container and those that a service will get, in words.
fn container_differences(old: &ContainerSpec, service: &Service) -> Vec<String> {
    // Only the container of a service has a setup to compare.
    let Some(old_setup) = old.service.as_deref() else { return Vec::new() };
    let new = &service.container;
    let new_setup = service.setup();
    let files = |setup: &ServiceSetup| {
        setup.files.iter().map(|file| (file.archive.digest, file.target.clone())).collect::<Vec<_>>()
    };

    let mut details = Vec::from_iter(image_change(old, service));
    details.extend(changed_variables(old, new));
    let mut note = |what: &str, differs: bool| {
        if differs {
            details.push(what.to_owned());
        }
    };
    note("command", old.command != new.command || old.entrypoint != new.entrypoint);
    note("files", files(old_setup) != files(new_setup));
    // `recreated` is the last revision that has asked for new containers.
    note("new containers", old_setup.compose.recreated != new_setup.compose.recreated);
    note("mounted image", old_setup.compose.mounted_images != new_setup.compose.mounted_images);
    note("secrets", old_setup.secrets != new_setup.secrets);
    note("hooks", old_setup.hooks != new_setup.hooks);
    // The *marks* are the labels with which the fleet notes a confined container or a pinned image.
    note("labels", old.clone().without_marks().labels != new.clone().without_marks().labels);
    // `uses_names`: the container resolves names through the proxy.
    note(
        "networks",
        old_setup.networks != new_setup.networks || old_setup.uses_names != new_setup.uses_names,
    );

    if details.is_empty() { vec!["settings".to_owned()] } else { details }
}

/// What differs between two versions of a service besides their containers, in words.
fn service_differences(old: &Service, new: &Service) -> Vec<String> {
    let mut details = Vec::new();
    if old.copies != new.copies {
        details.push(format!("replicas {} -> {}", copies_in_words(old), copies_in_words(new)));
    }
    let mut note = |what: &str, differs: bool| {
        if differs {
            details.push(what.to_owned());
        }
    };
    note("schedule", old.routine.job != new.routine.job);
    note("pre_start", old.routine.pre_start != new.routine.pre_start);
    note("cache", old.cache != new.cache);
    note("timeout", old.routine.timeout_ms != new.routine.timeout_ms);
    note("updates", old.routine.update != new.routine.update);
    note("ports", old.published != new.published);
    note("routes", old.web.routes != new.web.routes);
    note("canary", old.web.canary != new.web.canary);
    note("scaling", old.elasticity.policy != new.elasticity.policy);
    note("allowed projects", old.walls != new.walls);
    note("placement", old.places != new.places);
    details
}

/// What a deploy does to each service that it includes. `services` must be in dependency order.
/// `known` is the project before the deploy.
pub(super) fn changes_of(services: &[Service], known: Option<&ProjectInfo>) -> Vec<ServiceChangeView> {
    let mut all: Vec<ServiceChangeView> = Vec::new();
    for service in services.iter().filter(|service| !service.setup().compose.is_left_alone) {
        let mut view = change_of(service, known);

        // With `restart: true` in `depends_on`, the update of another service restarts this one.
        let keeps_containers = matches!(view.change, ServiceChange::Unchanged | ServiceChange::Adjusted);
        // Others wait for such a service to complete. It runs once, and is not restarted.
        let runs_to_completion = known.is_some_and(|info| info.project.is_job(&service.name));
        if keeps_containers && !runs_to_completion {
            let updated = all.iter().filter(|earlier| earlier.change == ServiceChange::Updated);
            for cause in updated.filter(|earlier| service.ties.restarts_with.contains(&earlier.service)) {
                view.change = ServiceChange::Adjusted;
                view.details.push(format!("restarts after {}", cause.service));
            }
        }
        all.push(view);
    }
    all
}

/// The container of another version that the service `new` replaces. `None`: there is none.
/// Existing containers count before the project's record, since a restore or a failure may have
/// left others than the record has.
fn outdated_container<'a>(new: &'a Service, info: &'a ProjectInfo) -> Option<&'a ContainerSpec> {
    // A scheduled or on-demand job has no lasting containers, so only the record counts for it.
    if !new.is_on_demand() {
        for run in info.runs_of(&new.name).rev() {
            let container = &run.spec.container;
            if container.service.as_ref().is_some_and(|setup| setup.version != new.version()) {
                return Some(container);
            }
        }
    }
    let recorded = info.project.service(&new.name)?;
    (recorded.version() != new.version()).then_some(&recorded.container)
}

/// What the user reads beside a new service: its image, or that it is built or a cache.
fn new_service_detail(service: &Service) -> String {
    if service.cache.is_some() {
        "cache".to_owned()
    } else if service.setup().build.is_some() {
        "build".to_owned()
    } else {
        service.container.unpinned().image.familiar()
    }
}

/// What a deploy does to one service. *Updated* means new containers, and *adjusted* means that
/// only settings outside the containers change.
fn change_of(new: &Service, known: Option<&ProjectInfo>) -> ServiceChangeView {
    let before = known.and_then(|info| info.project.service(&new.name));
    let outdated = known.and_then(|info| outdated_container(new, info));

    let mut details = outdated.map(|old| container_differences(old, new)).unwrap_or_default();
    if let Some(before) = before {
        details.extend(service_differences(before, new));
    }

    let change = if outdated.is_some() {
        ServiceChange::Updated
    } else if before.is_none() {
        details.push(new_service_detail(new));
        ServiceChange::Added
    } else if details.is_empty() {
        ServiceChange::Unchanged
    } else {
        ServiceChange::Adjusted
    };
    ServiceChangeView { service: new.name.clone(), change, details }
}
