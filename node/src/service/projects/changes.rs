//! Completes the services of a deploy, and tells how they differ from those that run. Pure.

use longshore_api::types::{ServiceChange, ServiceChangeView};
use longshore_model::container::{ContainerSpec, ServiceSetup};
use longshore_model::projects::{Copies, ProjectInfo, Service};

/// Sorts services so that each comes after those that it needs, and otherwise by name.
///
/// # Errors
/// A sentence about a missing service, or a cycle.
pub(super) fn in_order(mut left: Vec<Service>) -> Result<Vec<Service>, String> {
    left.sort_by(|a, b| a.name.cmp(&b.name));
    let mut sorted: Vec<Service> = Vec::new();
    while let Some(first) = left.first() {
        let lacks = |it: &Service| {
            it.needs
                .iter()
                .map(|(name, _)| name)
                .find(|name| sorted.iter().all(|it| it.name != **name))
                .cloned()
        };
        match left.iter().position(|service| lacks(service).is_none()) {
            Some(at) => sorted.push(left.remove(at)),
            None => {
                let needed = lacks(first).unwrap_or_default();
                return Err(format!(
                    "service {} depends on {needed}, which is missing or in a cycle",
                    first.name
                ));
            }
        }
    }
    Ok(sorted)
}

/// Why a service cannot find those on other hosts, as the rest of a sentence.
pub(super) fn blindness(service: &Service) -> Option<&'static str> {
    let options = &service.container.more.options;
    // With `ndots`, Docker passes on no name without a dot.
    let has_ndots = options.get("dns-option").into_iter().flatten().any(|it| it.starts_with("ndots:"));
    let reasons = [
        (service.setup().networks.iter().all(|it| it.network.is_internal), "has only internal networks"),
        (options.contains_key("dns"), "has name servers of its own in `dns`"),
        (has_ndots, "has `ndots` in `dns_opt`"),
    ];
    reasons.into_iter().find(|(holds, _)| *holds && service.cache.is_none()).map(|(_, why)| why)
}

/// The texts of a service that may contain the name of another one.
fn texts(service: &Service) -> impl Iterator<Item = &String> {
    let ContainerSpec { env, command, entrypoint, .. } = &service.container;
    env.iter().map(|it| &it.value).chain(command).chain(entrypoint.iter().flatten())
}

fn aliases(service: &Service) -> impl Iterator<Item = &String> {
    service.setup().networks.iter().flat_map(|it| &it.aliases)
}

fn depends_on(service: &Service, other: &Service) -> bool {
    service.needs.iter().any(|(name, _)| *name == other.name)
}

pub(super) fn words(service: &Service) -> impl Iterator<Item = &str> {
    texts(service).flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && !"._-".contains(c)))
}

/// Compose's name for one of several containers of `other`, such as `shop-web-2`, if a variable or
/// the command of a service has one.
pub(super) fn numbered_name<'a>(service: &'a Service, other: &Service) -> Option<&'a str> {
    let prefix =
        other.setup().compose.name_prefix.as_deref().filter(|_| other.copies != Copies::Replicas(1))?;
    words(service).find(|word| word.strip_prefix(prefix).is_some_and(|number| number.parse::<u32>().is_ok()))
}

/// Whether a service depends on another one, or has its name as a word in a variable or command.
pub(super) fn names_other(service: &Service, other: &Service) -> bool {
    depends_on(service, other) || words(service).any(|word| aliases(other).any(|alias| alias == word))
}

/// Whether a service may address one on another host. Only then its queries go through the proxy,
/// which a firewall may forbid.
fn needs_names(service: &Service, all: &[Service]) -> bool {
    let ServiceSetup { networks, files, .. } = service.setup();
    let mentions = |name: &str| texts(service).any(|text| text.replace("docker.internal", "").contains(name));
    let may_use = |other: &Service| {
        !files.is_empty() || depends_on(service, other) || aliases(other).any(|it| mentions(it))
    };
    let is_far = service.is_spread(all) || all.iter().filter(|other| other.is_spread(all)).any(may_use);
    let has_cache = all.iter().filter(|it| it.cache.is_some()).any(may_use);
    let can_ask = networks.iter().any(|it| !it.network.is_internal)
        && !service.container.more.options.contains_key("dns");
    can_ask && (all.len() > 1 && is_far || has_cache || mentions(".internal"))
}

pub(super) fn choose_name_servers(services: &mut [Service]) {
    let needs: Vec<bool> = services.iter().map(|service| needs_names(service, services)).collect();
    for (service, uses_names) in services.iter_mut().zip(needs) {
        service.container.service.iter_mut().for_each(|setup| setup.uses_names = uses_names);
    }
}

fn copies(service: &Service) -> String {
    match service.copies {
        Copies::Replicas(count) => count.to_string(),
        Copies::Global => "global".to_owned(),
    }
}

fn image_change(old: &ContainerSpec, new: &Service) -> Option<String> {
    let (before, after) = (old.unpinned().image, new.container.unpinned().image);
    let is_same = old.image == new.container.image && old.service.as_ref()?.image_id == new.setup().image_id;
    match new.setup().build {
        _ if is_same => None,
        Some(_) => Some("build".to_owned()),
        None if before == after => Some(format!("newer image of {}", after.familiar())),
        None => Some(format!("image {} -> {}", before.familiar(), after.familiar())),
    }
}

/// What differs between two containers, in words.
fn differences(old: &ContainerSpec, new: &Service) -> Vec<String> {
    let (Some(a), b, container) = (old.service.as_deref(), new.setup(), &new.container) else {
        return Vec::new();
    };
    let variables =
        old.env.iter().chain(&container.env).filter(|it| old.env.contains(it) != container.env.contains(it));
    let variables: std::collections::BTreeSet<String> =
        variables.map(|it| format!("variable {}", it.name)).collect();
    let files = |it: &ServiceSetup| {
        it.files.iter().map(|it| (it.archive.digest, it.target.clone())).collect::<Vec<_>>()
    };
    let parts = [
        ("command", (&old.command, &old.entrypoint) != (&container.command, &container.entrypoint)),
        ("files", files(a) != files(b)),
        ("new containers", a.compose.recreated != b.compose.recreated),
        ("mounted image", a.compose.mounted_images != b.compose.mounted_images),
        ("secrets", a.secrets != b.secrets),
        ("hooks", a.hooks != b.hooks),
        ("labels", old.clone().without_marks().labels != container.clone().without_marks().labels),
        ("networks", (&a.networks, a.uses_names) != (&b.networks, b.uses_names)),
    ];
    let parts = parts.into_iter().filter(|(_, differs)| *differs).map(|(what, _)| what.to_owned());
    let all: Vec<String> = image_change(old, new).into_iter().chain(variables).chain(parts).collect();
    if all.is_empty() { vec!["settings".to_owned()] } else { all }
}

/// What a deploy does to each of these services, which are in the order of their needs.
pub(super) fn changes_of<'a>(
    services: impl Iterator<Item = &'a Service>,
    known: Option<&ProjectInfo>,
) -> Vec<ServiceChangeView> {
    let mut all: Vec<ServiceChangeView> = Vec::new();
    for service in services {
        let mut view = change_of(service, known);
        let is_job = known.is_some_and(|info| info.project.is_job(&service.name));
        if matches!(view.change, ServiceChange::Unchanged | ServiceChange::Adjusted) && !is_job {
            let updated = all.iter().filter(|it| it.change == ServiceChange::Updated);
            for cause in updated.filter(|it| service.ties.restarts_with.contains(&it.service)) {
                view.change = ServiceChange::Adjusted;
                view.details.push(format!("restarts after {}", cause.service));
            }
        }
        all.push(view);
    }
    all
}

/// Compares with the containers that exist, since a restore or a failure may have left others than
/// the record has.
fn change_of(new: &Service, known: Option<&ProjectInfo>) -> ServiceChangeView {
    let before = known.and_then(|info| info.project.service(&new.name));
    let mut runs = known
        .into_iter()
        .filter(|_| !new.is_on_demand())
        .flat_map(|info| info.runs_of(&new.name))
        .map(|run| &run.spec.container);
    let outdated = runs.rfind(|it| it.service.as_ref().is_some_and(|setup| setup.version != new.version()));
    let outdated = outdated.or(before.filter(|it| it.version() != new.version()).map(|it| &it.container));
    let mut details = outdated.map(|old| differences(old, new)).unwrap_or_default();
    if let Some(before) = before {
        details.extend(
            (before.copies != new.copies).then(|| format!("replicas {} -> {}", copies(before), copies(new))),
        );
        let (old, routine) = (&before.routine, &new.routine);
        let parts = [
            ("schedule", old.job != routine.job),
            ("pre_start", old.pre_start != routine.pre_start),
            ("cache", before.cache != new.cache),
            ("timeout", old.timeout_ms != routine.timeout_ms),
            ("updates", old.update != routine.update),
        ];
        details.extend(parts.into_iter().filter(|(_, differs)| *differs).map(|(what, _)| what.to_owned()));
        details.extend((before.published != new.published).then(|| "ports".to_owned()));
        details.extend((before.web.routes != new.web.routes).then(|| "routes".to_owned()));
        details.extend((before.web.canary != new.web.canary).then(|| "canary".to_owned()));
        details.extend((before.elasticity.policy != new.elasticity.policy).then(|| "scaling".to_owned()));
        details.extend((before.walls != new.walls).then(|| "allowed projects".to_owned()));
        details.extend((before.places != new.places).then(|| "placement".to_owned()));
    }
    let change = match (before, outdated) {
        (None, None) if new.cache.is_some() => {
            details.push("cache".to_owned());
            ServiceChange::Added
        }
        (None, None) => {
            details.push(
                new.setup()
                    .build
                    .as_ref()
                    .map_or_else(|| new.container.unpinned().image.familiar(), |_| "build".to_owned()),
            );
            ServiceChange::Added
        }
        (_, Some(_)) => ServiceChange::Updated,
        _ if details.is_empty() => ServiceChange::Unchanged,
        _ => ServiceChange::Adjusted,
    };
    ServiceChangeView { service: new.name.clone(), change, details }
}
