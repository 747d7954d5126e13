//! Defaults that depend on the host or on other settings.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use longshore_core::membership::WEIGHT_MAX;

use super::host::Host;
use super::keys::KEYS;
use super::layers::{Layer, Source, Value, Variables};
use super::monitoring::TraceEndpoint;
use super::setting::DefaultValue;
use super::{addresses, names};

/// The variable of OpenTelemetry for all programs.
const COLLECTOR_VARIABLE: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

/// What a default can depend on.
pub struct DefaultContext<'a> {
    /// Explicit values, and the defaults of settings that are declared before this one.
    values: &'a Layer,
    variables: &'a Variables,
    host: &'a dyn Host,
}

impl fmt::Debug for DefaultContext<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Names only: a value may be a secret.
        f.debug_set().entries(self.values.keys()).finish()
    }
}

impl DefaultContext<'_> {
    /// `None` if the address is invalid, which `keys::check` reports.
    fn listen(&self) -> Option<SocketAddr> {
        let (value, _) = self.values.get("listen")?;
        addresses::parse_listen(&value.to_string()).ok()
    }
}

/// Adds the defaults of all settings that have no value yet.
pub(super) fn add(values: &mut Layer, variables: &Variables, host: &dyn Host) {
    for key in KEYS.iter() {
        if values.contains_key(key.name) {
            continue;
        }
        let text = match &key.default {
            DefaultValue::Nothing => None,
            DefaultValue::Fixed(text) => Some(text.clone()),
            DefaultValue::Computed(_, compute) => compute(&DefaultContext { values, variables, host }),
        };
        if let Some(text) = text {
            values.insert(key.name, (Value::Text(text), Source::Default));
        }
    }
}

/// The data folder of root, and of the service.
pub const SYSTEM_DATA_DIR: &str = "/var/lib/longshore";

pub(super) fn data_dir(variables: &Variables, host: &dyn Host) -> Option<PathBuf> {
    if host.is_root() {
        return Some(PathBuf::from(SYSTEM_DATA_DIR));
    }
    let folder = |name: &str| variables.get(name).filter(|path| path.starts_with('/')).map(PathBuf::from);
    let data_home = folder("XDG_DATA_HOME").or_else(|| Some(folder("HOME")?.join(".local/share")));
    data_home.map(|path| path.join("longshore"))
}

pub(super) fn data_dir_text(context: &DefaultContext<'_>) -> Option<String> {
    data_dir(context.variables, context.host).map(|path| path.display().to_string())
}

/// `None` if this host has no address to advertise. Commands that need one report the error.
pub(super) fn advertise(context: &DefaultContext<'_>) -> Option<String> {
    let address = addresses::resolve_advertise(None, context.listen()?, context.host).ok()?;
    Some(address.to_string())
}

pub(super) fn api(context: &DefaultContext<'_>) -> Option<String> {
    Some(addresses::default_api(context.listen()?).to_string())
}

pub(super) fn cache(context: &DefaultContext<'_>) -> Option<String> {
    Some(addresses::default_cache(context.listen()?, addresses::CACHE_PORT).to_string())
}

pub(super) fn cache_cluster(context: &DefaultContext<'_>) -> Option<String> {
    Some(addresses::default_cache(context.listen()?, addresses::CACHE_CLUSTER_PORT).to_string())
}

pub(super) fn api_tls(context: &DefaultContext<'_>) -> Option<String> {
    Some(SocketAddr::new(context.listen()?.ip(), addresses::API_TLS_PORT).to_string())
}

/// The collector of all programs of this host. `None` if this program cannot use its address: that
/// must not keep a node from starting.
pub(super) fn trace_endpoint(context: &DefaultContext<'_>) -> Option<String> {
    context.variables.get(COLLECTOR_VARIABLE).filter(|text| TraceEndpoint::parse(text).is_ok()).cloned()
}

/// Why the collector of all programs of this host is not used, if it is not.
pub(super) fn unused_collector(values: &Layer, variables: &Variables) -> Option<String> {
    let text = variables.get(COLLECTOR_VARIABLE).filter(|text| !text.trim().is_empty())?;
    let error = TraceEndpoint::parse(text).err().filter(|_| !values.contains_key("traces.endpoint"))?;
    Some(format!("no traces are sent, because {COLLECTOR_VARIABLE} cannot be used: {error}"))
}

/// A valid node name, derived from any host name.
pub(super) fn name(context: &DefaultContext<'_>) -> Option<String> {
    let name = names::node_name_from_host(&context.host.name());
    if names::check_node_name(&name).is_ok() {
        return Some(name);
    }
    let name = format!("node-{name}");
    let name = name.trim_end_matches('-');
    Some(name.chars().take(names::NAME_MAX_CHARS).collect())
}

/// The host's memory in MiB, rounded so that hosts of one kind have one weight.
pub(super) fn weight(context: &DefaultContext<'_>) -> Option<String> {
    const STEP_MIB: u64 = 256;
    let steps = ((context.host.memory_mib() + STEP_MIB / 2) / STEP_MIB).max(1);
    Some((steps * STEP_MIB).min(u64::from(WEIGHT_MAX)).to_string())
}
