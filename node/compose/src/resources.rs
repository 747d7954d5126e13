//! Reads the networks, volumes, secrets and configs that the services use.

use std::collections::{BTreeMap, BTreeSet};

use crate::context::Context;
use crate::error::Result;
use crate::paths::resolve;
use crate::project::{Content, Network, Networking, Project, Source, Subnet, Volume};
use crate::scalars::boolean;
use crate::scope::Scope;
use crate::tree::{Node, last_of_each};

/// File systems that every host can mount at the same time.
const SHARED_FILE_SYSTEMS: [&str; 5] = ["nfs", "nfs4", "cifs", "smb", "smb3"];

pub(crate) fn add_used(scope: &Scope<'_>, project: &mut Project) -> Result<()> {
    let [mut networks, mut volumes, mut secrets, mut configs] = [const { BTreeSet::new() }; 4];
    for service in project.services.values() {
        if let Networking::Networks(list) = &service.networking {
            networks.extend(list.iter().map(|(key, _)| key));
        }
        let of_cache = service.cache.iter().flat_map(|it| &it.mounts);
        volumes.extend(service.mounts.iter().chain(of_cache).filter_map(|mount| match &mount.source {
            Source::Volume { key, .. } => Some(key),
            _ => None,
        }));
        secrets.extend(service.secrets.iter().map(|grant| &grant.source));
        secrets.extend(service.build.iter().flat_map(|build| build.secrets.values()));
        let logins = service.web.routes.iter().filter_map(|route| route.logins.as_ref());
        secrets.extend(
            logins.filter_map(|it| if let crate::web::Logins::Secret(key) = it { Some(key) } else { None }),
        );
        configs.extend(service.configs.iter().map(|grant| &grant.source));
    }
    let builds = project.builders.values().flat_map(|service| &service.build);
    secrets.extend(builds.flat_map(|build| build.secrets.values()));
    let (context, name) = (scope.context, &project.name);
    project.networks = read(scope, "networks", networks, |key, node| network(context, name, key, node))?;
    project.volumes = read(scope, "volumes", volumes, |key, node| volume(name, key, node))?;
    project.secrets = read(scope, "secrets", secrets, |key, node| content(context, key, node))?;
    project.configs = read(scope, "configs", configs, |key, node| content(context, key, node))?;
    Ok(())
}

fn read<T>(
    scope: &Scope<'_>,
    section: &str,
    keys: BTreeSet<&String>,
    reader: impl Fn(&str, &Node) -> Result<T>,
) -> Result<BTreeMap<String, T>> {
    // The network `default` needs no definition.
    let implicit = Node::default();
    let read_one = |key: &String| {
        let node = scope.definition(section, key).unwrap_or(&implicit);
        node.check_remarks(scope.context)?;
        Ok((key.clone(), reader(key, node)?))
    };
    keys.into_iter().map(read_one).collect()
}

/// The name of a resource that exists already, if this is one.
fn external_name(key: &str, node: &Node) -> Result<Option<String>> {
    let Some(external) = node.get("external") else { return Ok(None) };
    if external.is_text() && !external.parse(boolean)? {
        return Ok(None);
    }
    Ok(Some(external.string("name").or(node.string("name")).unwrap_or_else(|| key.to_owned())))
}

/// The name on the engine, and whether the resource is external.
fn engine_name(project: &str, key: &str, node: &Node) -> Result<(String, bool)> {
    Ok(match external_name(key, node)? {
        Some(name) => (name, true),
        None => (node.string("name").unwrap_or_else(|| format!("{project}_{key}")), false),
    })
}

fn network(context: &Context, project: &str, key: &str, node: &Node) -> Result<Network> {
    let (name, is_external) = engine_name(project, key, node)?;
    if let Some(driver) = node.given("ipam.driver").filter(|driver| driver.text() != "default") {
        return Err(driver.refuse("another driver needs a network that you create and mark `external`"));
    }
    if let Some(ipv4) = node.get("enable_ipv4")
        && !ipv4.parse(boolean)?
    {
        return Err(ipv4.refuse("the proxy reaches containers over IPv4"));
    }
    let (mut driver, mut options) = (node.string("driver"), node.pairs("driver_opts"));
    if driver.take_if(|driver| driver == "overlay").is_some() && !is_external {
        node.note(
            context,
            "there are no overlay networks; this is a bridge on each host, without `driver_opts`",
        );
        options.clear();
    }
    let subnet = |entry: &Node| {
        let subnet = entry.required("subnet")?.text().to_owned();
        Ok((
            subnet.clone(),
            Subnet { subnet, gateway: entry.string("gateway"), range: entry.string("ip_range") },
        ))
    };
    Ok(Network {
        name,
        is_external,
        driver: driver.filter(|driver| driver != "bridge"),
        options,
        labels: node.pairs("labels"),
        is_internal: node.parsed("internal", boolean)?.unwrap_or(false),
        has_ipv6: node.parsed("enable_ipv6", boolean)?.unwrap_or(false),
        subnets: last_of_each(node.list("ipam.config").iter().map(subnet).collect::<Result<Vec<_>>>()?),
    })
}

fn volume(project: &str, key: &str, node: &Node) -> Result<Volume> {
    let (name, is_external) = engine_name(project, key, node)?;
    let options = node.pairs("driver_opts");
    let is_remote = options.get("type").is_some_and(|kind| SHARED_FILE_SYSTEMS.contains(&kind.as_str()));
    let is_shared = node.parsed("x-longshore.shared", boolean)?.unwrap_or(is_remote);
    Ok(Volume {
        name,
        is_external,
        driver: node.string("driver"),
        options,
        labels: node.pairs("labels"),
        is_shared,
    })
}

fn content(context: &Context, key: &str, node: &Node) -> Result<Content> {
    match (external_name(key, node)?, node.given("file"), node.given("environment"), node.get("content")) {
        (Some(name), None, None, None) => Ok(Content::External(name)),
        (None, Some(file), None, None) => resolve(file, file.text()).map(Content::File),
        (None, None, Some(variable), None) => {
            let value = variable.place.origin.variables.get(variable.text());
            let value = value.ok_or_else(|| variable.invalid("is not set; set it in .env or the shell"))?;
            context.spend(value.len(), &variable.place).map(|()| Content::Value(value.clone()))
        }
        (None, None, None, Some(content)) => Ok(Content::Value(content.text().to_owned())),
        _ => {
            Err(node
                .error("it needs one source; set `file`, `environment`, `external` or a config's `content`"))
        }
    }
}
