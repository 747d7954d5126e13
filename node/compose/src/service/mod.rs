//! Reads the services from the merged files.

mod build;
mod cache;
mod deploy;
mod devices;
mod environment;
mod grants;
mod image;
mod mounts;
mod options;
pub(crate) mod ports;
mod relations;
mod routine;
pub(crate) mod web;

use std::collections::{BTreeMap, BTreeSet};

use crate::context::Context;
use crate::error::Result;
use crate::limits::{ENTRY_BYTES, PORTS_MAX};
use crate::project::{Hook, NamedContext, Networking, Project, Service};
use crate::scalars::{boolean, is_name, milliseconds};
use crate::scope::Scope;
use crate::tree::Node;
use crate::words;

/// For the choice, see [`crate::Input`].
pub(crate) fn add_all(
    scope: &Scope<'_>,
    (chosen, skips_dependencies): (&[String], bool),
    project: &mut Project,
) -> Result<()> {
    let (mut services, mut errors, mut port_count) = (BTreeMap::new(), BTreeMap::new(), 0);
    // The others are read too, since the chosen ones may need their images.
    for (name, node) in &scope.services {
        match read(scope, name, node) {
            Ok(service) => {
                port_count += service.ports.len();
                services.insert((*name).to_owned(), service);
            }
            Err(error) if chosen.is_empty() => return Err(error),
            Err(error) => drop(errors.insert(*name, error)),
        }
        if port_count > PORTS_MAX {
            return Err(ports::too_many(node.get("ports").unwrap_or(node)));
        }
    }
    let mut wanted = if chosen.is_empty() { services.keys().cloned().collect() } else { chosen.to_vec() };
    while let Some(name) = wanted.pop() {
        errors.remove(name.as_str()).map_or(Ok(()), Err)?;
        if let Some(service) = services.remove(&name) {
            let is_shared = |other: &String| {
                service.networking == Networking::Service(other.clone())
                    || service.shares.iter().any(|it| it.service == *other)
            };
            wanted
                .extend(service.depends_on.keys().filter(|it| !skips_dependencies || is_shared(it)).cloned());
            project.services.insert(name, service);
        }
    }
    let names = scope.model.map("services").map(|(name, _)| name);
    project.others = names.filter(|name| !project.services.contains_key(*name)).cloned().collect();
    project.builders = services.into_iter().filter(|(_, service)| service.build.is_some()).collect();
    add_named_builders(scope, project)
}

/// A build can use the image of a service whose profile is not active.
fn add_named_builders(scope: &Scope<'_>, project: &mut Project) -> Result<()> {
    let named = |service: &Service| {
        let contexts = service.build.iter().flat_map(|build| build.contexts.values());
        let name =
            |it: &NamedContext| if let NamedContext::Service(name) = it { Some(name.clone()) } else { None };
        contexts.filter_map(name).collect::<Vec<_>>()
    };
    let known = project.services.values().chain(project.builders.values());
    let mut wanted: BTreeSet<String> = known.flat_map(named).collect();
    while let Some(name) = wanted.pop_first() {
        let is_known = project.services.contains_key(&name) || project.builders.contains_key(&name);
        if let Some(node) = scope.definition("services", &name).filter(|_| !is_known) {
            node.get("build").map_or(Ok(()), |build| build.check_remarks(scope.context))?;
            let service = with_image(scope, node)?;
            wanted.extend(named(&service));
            project.builders.insert(name, service);
        }
    }
    Ok(())
}

/// A service that has only what makes its image.
fn with_image(scope: &Scope<'_>, node: &Node) -> Result<Service> {
    Ok(Service {
        place: node.place.to_string(),
        image: node.given("image").map(image::name).transpose()?,
        build: node.get("build").map(|build| build::read(scope, build, node)).transpose()?,
        ..Service::default()
    })
}

fn read(scope: &Scope<'_>, name: &str, node: &Node) -> Result<Service> {
    let context = scope.context;
    node.check_remarks(context)?;
    let grace_ms = node.parsed("stop_grace_period", milliseconds)?;
    let mut service = Service {
        container_name: node.given("container_name").map(container_name).transpose()?,
        command: node.get("command").map(|words| command(context, words)).transpose()?,
        entrypoint: node.get("entrypoint").map(|words| command(context, words)).transpose()?,
        environment: environment::variables(context, node)?,
        labels: environment::labels(context, node)?,
        user: node.string("user"),
        working_dir: node.string("working_dir"),
        stop_grace_s: grace_ms.map(|ms| u32::try_from(ms.div_ceil(1_000)).unwrap_or(u32::MAX)),
        options: options::read(context, node)?,
        ports: ports::published(context, node)?.into_iter().map(|(port, _)| port).collect(),
        secrets: grants::read(scope, node, "secrets", "/run/secrets")?,
        configs: grants::read(scope, node, "configs", "/")?,
        post_start: hooks(context, node, "post_start")?,
        pre_stop: hooks(context, node, "pre_stop")?,
        unset: environment::unset(node),
        places: node
            .entries()
            .map(|(key, it)| (key.clone(), (it.place.to_string(), item_places(key, it))))
            .collect(),
        allow: node.find("x-longshore.allow").map(|_| node.strings("x-longshore.allow")),
        ..with_image(scope, node)?
    };
    if service.image.is_none() && service.build.is_none() {
        return Err(node.error("there is nothing to run; set `image` or `build`"));
    }
    image::add_policy(node, &mut service)?;
    ports::add_exposed(context, node, &mut service)?;
    mounts::add(scope, node, &mut service)?;
    devices::add(node, &mut service)?;
    deploy::add(context, node, &mut service)?;
    relations::add(scope, name, node, &mut service)?;
    web::add(scope, node, &mut service)?;
    routine::add(scope, node, &mut service)?;
    service.options.retain(|_, values| !values.is_empty());
    cache::apply(node, service)
}

/// The volumes, networks, secrets or ports below a key, each with its place.
fn item_places(key: &str, node: &Node) -> Vec<(String, String)> {
    if !["configs", "networks", "ports", "secrets", "volumes"].contains(&key) {
        return Vec::new();
    }
    let name = |item: &Node| {
        let short = || item.text().split(':').next().unwrap_or_default().to_owned();
        item.string("source").or_else(|| item.string("published")).unwrap_or_else(short)
    };
    let items = node.items().iter().map(|item| (name(item), item));
    let all = items.chain(node.entries().map(|(name, item)| (name.clone(), item)));
    all.filter(|(name, _)| !name.is_empty()).map(|(name, item)| (name, item.place.to_string())).collect()
}

fn container_name(node: &Node) -> Result<String> {
    let text = node.text();
    match is_name(text) && text.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        true => Ok(text.to_owned()),
        false => Err(node.invalid("is not a valid name; use letters and digits, then also `.`, `_` and `-`")),
    }
}

/// Messages do not show the command: it may contain a password.
fn command(context: &Context, node: &Node) -> Result<Vec<String>> {
    if !node.is_text() {
        return Ok(node.items().iter().map(|word| word.text().to_owned()).collect());
    }
    let split = words::split(node.text())
        .ok_or_else(|| node.error("a quote is not closed; close it, or write the words as a list"))?;
    context.spend(split.words.len() * ENTRY_BYTES, &node.place)?;
    if let Some(operator) = split.cut_at {
        let hint = "to run all of it, write sh -c '...'";
        node.note(context, format!("there is no shell, so as in Compose it ends at `{operator}`; {hint}"));
    }
    Ok(split.words)
}

fn hooks(context: &Context, service: &Node, key: &str) -> Result<Vec<Hook>> {
    service.list(key).iter().map(|node| hook(context, node)).collect()
}

fn hook(context: &Context, node: &Node) -> Result<Hook> {
    let command = node.get("command").map_or(Ok(Vec::new()), |it| command(context, it))?;
    if command.is_empty() && node.given("image").is_none() {
        return Err(node.error("`command` is empty; write one, or remove the hook"));
    }
    Ok(Hook {
        command,
        environment: environment::resolved(context, node, "environment")?,
        user: node.string("user"),
        working_dir: node.string("working_dir"),
        is_privileged: node.parsed("privileged", boolean)?.unwrap_or(false),
    })
}
