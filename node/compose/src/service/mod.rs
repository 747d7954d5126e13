//! Reads the services from the merged files.

mod build;
mod deploy;
mod devices;
mod environment;
mod grants;
mod mounts;
mod options;
pub(crate) mod ports;
mod relations;

use std::collections::BTreeMap;

use crate::context::Context;
use crate::error::Result;
use crate::limits::{ENTRY_BYTES, PORTS_MAX};
use crate::project::Service;
use crate::scalars::{is_name, milliseconds};
use crate::scope::Scope;
use crate::tree::Node;
use crate::words;

pub(crate) fn read_all(scope: &Scope<'_>) -> Result<BTreeMap<String, Service>> {
    let (mut services, mut port_count) = (BTreeMap::new(), 0);
    for (name, node) in &scope.services {
        let service = read(scope, node)?;
        port_count += service.ports.len();
        if port_count > PORTS_MAX {
            return Err(ports::too_many(node.get("ports").unwrap_or(node)));
        }
        services.insert((*name).to_owned(), service);
    }
    relations::add_link_aliases(scope, &mut services)?;
    Ok(services)
}

fn read(scope: &Scope<'_>, node: &Node) -> Result<Service> {
    let context = scope.context;
    node.check_remarks(context)?;
    let grace_ms = node.parsed("stop_grace_period", milliseconds)?;
    let mut service = Service {
        place: node.place.to_string(),
        image: node.given("image").map(image).transpose()?,
        build: node.get("build").map(|build| build::read(scope, build, node)).transpose()?,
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
        ..Service::default()
    };
    if service.image.is_none() && service.build.is_none() {
        return Err(node.error("there is nothing to run; set `image` or `build`"));
    }
    ports::add_exposed(context, node, &mut service)?;
    mounts::add(scope, node, &mut service)?;
    devices::add(node, &mut service)?;
    deploy::add(context, node, &mut service)?;
    relations::add(scope, node, &mut service)?;
    service.options.retain(|_, values| !values.is_empty());
    Ok(service)
}

/// Finds only what a variable that is not set leaves behind; the engine knows the whole grammar.
fn image(node: &Node) -> Result<String> {
    let text = node.text();
    match text.split(['/', ':', '@']).any(str::is_empty) && !text.starts_with('[') {
        true => Err(node.invalid("is not the name of an image; write one such as nginx:1.27")),
        false => Ok(text.to_owned()),
    }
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
