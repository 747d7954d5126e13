//! The options of `docker run` that have no field of their own in a run request, and how each is
//! passed to Docker's API.
//!
//! Options are stored as typed. The node that creates the container translates them into Docker's
//! request. A new option therefore needs one row in `table.rs`, and no stored format changes.
//!
//! Must never: read a file, or accept what every engine would refuse.

mod mounts;
mod table;
#[cfg(test)]
mod tests;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

pub use table::{OPTIONS, REFUSED};
pub use values::is_rare_port;

/// Options by name, without dashes, each with its values in the order typed.
pub type RunOptions = BTreeMap<String, Vec<String>>;

/// An option of `docker run`.
#[derive(Debug)]
pub struct RunOption {
    /// Without dashes.
    pub name: &'static str,
    pub short: Option<char>,
    /// Other names that Docker accepts.
    pub aliases: &'static [&'static str],
    /// Placeholder for the value in the help. `None`: a boolean option.
    pub value: Option<&'static str>,
    /// The option may be repeated.
    pub many: bool,
    pub help: &'static str,
    /// Path of the option in the JSON request that creates a container, separated by dots. `@`
    /// stands for the settings of the container's network. Empty: `parse` returns the whole path.
    path: &'static str,
    parse: fn(&str) -> Result<Value, String>,
}

/// A mistake in the options of a container, as text for the user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct OptionError(String);

/// Network modes that are not the name of a user-defined network.
const BUILT_IN_NETWORKS: [&str; 4] = ["default", "bridge", "host", "none"];

/// Adds the options to `request`, the JSON with which Docker's API creates a container.
///
/// # Errors
/// If an option is unknown or has an invalid value, or if two options contradict each other.
pub fn add_to(request: &mut Value, options: &RunOptions) -> Result<(), OptionError> {
    check_together(options)?;
    for (name, values) in options {
        let option = option(name)?;
        if values.len() != 1 && !option.many {
            return Err(OptionError(format!("--{name} is given {} times; give it once", values.len())));
        }
        if name == "health-exec" {
            request["Healthcheck"]["Test"] = json!(["CMD"]);
        }
        for value in values {
            let parsed =
                (option.parse)(value).map_err(|why| OptionError(format!("--{name} {value}: {why}")))?;
            // A user-defined network ignores the links of the container, and has its own.
            if name == "link"
                && let Ok(links) = field_of(request, &RunOption { path: "@.Links", ..*option })
            {
                merge(links, parsed.clone());
            }
            merge(field_of(request, option)?, parsed);
        }
    }
    Ok(())
}

/// Checks options without building a request.
///
/// # Errors
/// As [`add_to`].
pub fn check(options: &RunOptions, network: Option<&str>) -> Result<(), OptionError> {
    add_to(&mut request_on(network), options)
}

/// The named volumes in the options. Does not include those in the run request's own field.
pub fn volumes(options: &RunOptions) -> BTreeSet<String> {
    let mut request = request_on(None);
    if add_to(&mut request, options).is_err() {
        return BTreeSet::new();
    }
    let host = &request["HostConfig"];
    let binds = host["Binds"].as_array().into_iter().flatten().filter_map(|bind| {
        let source = bind.as_str()?.split(':').next()?;
        (!source.starts_with('/')).then(|| source.to_owned())
    });
    let mounts = host["Mounts"].as_array().into_iter().flatten().filter_map(|mount| {
        let source = mount["Source"].as_str().filter(|_| mount["Type"] == "volume")?;
        Some(source.to_owned())
    });
    binds.chain(mounts).collect()
}

fn request_on(network: Option<&str>) -> Value {
    json!({ "HostConfig": { "NetworkMode": network } })
}

fn option(name: &str) -> Result<&'static RunOption, OptionError> {
    if let Some((_, why)) = REFUSED.iter().find(|(refused, _)| *refused == name) {
        return Err(OptionError(format!("--{name} is not supported: {why}")));
    }
    let found = OPTIONS.iter().chain(table::RARE_VALUES).find(|option| option.name == name);
    found.ok_or_else(|| OptionError(format!("`docker run` has no option --{name}")))
}

fn check_together(options: &RunOptions) -> Result<(), OptionError> {
    let is_set = |name: &str| options.get(name).is_some_and(|values| values.iter().any(|v| v != "false"));
    let health = options.keys().find(|name| name.starts_with("health-"));
    if let Some(health) = health.filter(|_| is_set("no-healthcheck")) {
        return Err(OptionError(format!("--no-healthcheck and --{health} contradict each other")));
    }
    let driver = options.get("log-driver").and_then(|values| values.first());
    if driver.is_some_and(|driver| driver == "none") && is_set("log-opt") {
        return Err(OptionError("--log-opt cannot be used with --log-driver none".to_owned()));
    }
    Ok(())
}

/// The field of the request at the option's path.
fn field_of<'a>(request: &'a mut Value, option: &RunOption) -> Result<&'a mut Value, OptionError> {
    let network = request["HostConfig"]["NetworkMode"].as_str().unwrap_or("default").to_owned();
    let mut field = request;
    for name in option.path.split('.').filter(|name| !name.is_empty()) {
        if name != "@" {
            field = &mut field[name];
            continue;
        }
        if BUILT_IN_NETWORKS.contains(&network.as_str()) || network.starts_with("container:") {
            let message = format!("--{} needs a user-defined network; add --network NAME", option.name);
            return Err(OptionError(message));
        }
        field = &mut field["NetworkingConfig"]["EndpointsConfig"][&network];
    }
    Ok(field)
}

/// Appends to lists, adds fields to objects, and replaces anything else.
fn merge(into: &mut Value, value: Value) {
    match (into, value) {
        (Value::Array(items), Value::Array(more)) => items.extend(more),
        (Value::Object(fields), Value::Object(more)) => merge_fields(fields, more),
        (into, value) => *into = value,
    }
}

fn merge_fields(into: &mut Map<String, Value>, more: Map<String, Value>) {
    for (name, value) in more {
        merge(into.entry(name).or_insert(Value::Null), value);
    }
}
