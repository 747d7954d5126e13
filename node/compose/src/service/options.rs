//! Turns keys into options of `docker run`.

use std::collections::BTreeMap;

use crate::context::Context;
use crate::error::Result;
use crate::files::Reference;
use crate::paths::resolve;
use crate::scalars::{self, Parsed, boolean, bytes, duration, integer, ip, milliseconds};
use crate::tree::{Node, last_of_each};

/// An option without values counts as absent.
pub(super) type Options = BTreeMap<String, Vec<String>>;

/// Turns a scalar into the value of an option. An empty result sets no option.
type Convert = fn(&str) -> Parsed<String>;

/// Keys with a scalar or a list of scalars, and their options.
const SCALARS: &[(&str, &str, Convert)] = &[
    ("blkio_config.weight", "blkio-weight", number),
    ("cap_add", "cap-add", text),
    ("cap_drop", "cap-drop", text),
    ("cgroup", "cgroupns", text),
    ("cgroup_parent", "cgroup-parent", text),
    ("cpu_period", "cpu-period", microseconds),
    ("cpu_quota", "cpu-quota", microseconds),
    ("cpu_rt_period", "cpu-rt-period", microseconds),
    ("cpu_rt_runtime", "cpu-rt-runtime", microseconds),
    ("cpu_shares", "cpu-shares", number),
    ("cpuset", "cpuset-cpus", text),
    ("device_cgroup_rules", "device-cgroup-rule", text),
    ("dns", "dns", address),
    ("dns_opt", "dns-option", text),
    ("dns_search", "dns-search", text),
    ("domainname", "domainname", text),
    ("external_links", "link", text),
    ("group_add", "group-add", text),
    ("hostname", "hostname", text),
    ("init", "init", flag),
    ("logging.driver", "log-driver", text),
    ("mem_swappiness", "memory-swappiness", number),
    ("memswap_limit", "memory-swap", size_or_unlimited),
    ("oom_kill_disable", "oom-kill-disable", flag),
    ("oom_score_adj", "oom-score-adj", number),
    ("privileged", "privileged", flag),
    ("read_only", "read-only", flag),
    ("runtime", "runtime", text),
    ("shm_size", "shm-size", size),
    ("stdin_open", "interactive", flag),
    ("stop_signal", "stop-signal", text),
    ("tty", "tty", flag),
    ("userns_mode", "userns", text),
    ("uts", "uts", text),
];

const HEALTH: &[(&str, &str, Convert)] = &[
    ("interval", "health-interval", time),
    ("retries", "health-retries", count),
    ("start_interval", "health-start-interval", time),
    ("start_period", "health-start-period", time),
    ("timeout", "health-timeout", time),
];

/// Keys with a map, and their options, which take `KEY=VALUE`.
const MAPS: &[(&str, &str)] = &[
    ("annotations", "annotation"),
    ("logging.options", "log-opt"),
    ("storage_opt", "storage-opt"),
    ("sysctls", "sysctl"),
];

/// Lists of `blkio_config`, the key of an item's value, and their options.
const BLOCK_DEVICES: &[(&str, &str, &str, Convert)] = &[
    ("blkio_config.device_read_bps", "rate", "device-read-bps", size),
    ("blkio_config.device_read_iops", "rate", "device-read-iops", count),
    ("blkio_config.device_write_bps", "rate", "device-write-bps", size),
    ("blkio_config.device_write_iops", "rate", "device-write-iops", count),
    ("blkio_config.weight_device", "weight", "blkio-weight-device", count),
];

pub(super) fn read(context: &Context, service: &Node) -> Result<Options> {
    let mut options = Options::new();
    add_scalars(service, SCALARS, &mut options)?;
    for (key, option) in MAPS {
        let pairs = service.map(key).map(|(key, value)| format!("{key}={}", value.text()));
        add(&mut options, option, pairs);
    }
    for (key, value, option, convert) in BLOCK_DEVICES {
        for item in service.list(key) {
            let (path, value) = (item.required("path")?.text(), item.required(value)?.parse(convert)?);
            add(&mut options, option, [format!("{path}:{value}")]);
        }
    }
    for (name, limit) in service.map("ulimits") {
        let part =
            |key| if limit.is_text() { limit.parse(integer) } else { limit.required(key)?.parse(integer) };
        add(&mut options, "ulimit", [format!("{name}={}:{}", part("soft")?, part("hard")?)]);
    }
    let security = service.list("security_opt").iter().filter(|item| !item.text().is_empty());
    let security = last_of_each(security.map(|item| (item.text(), item)));
    for item in security {
        add(&mut options, "security-opt", [security_option(context, item)?]);
    }
    add(&mut options, "add-host", hosts(service)?);
    if let Some(check) = service.get("healthcheck") {
        add_health_check(check, &mut options)?;
    }
    Ok(options)
}

pub(super) fn add(options: &mut Options, name: &str, values: impl IntoIterator<Item = String>) {
    options.entry(name.to_owned()).or_default().extend(values);
}

fn add_scalars(parent: &Node, table: &[(&str, &str, Convert)], options: &mut Options) -> Result<()> {
    for (key, option, convert) in table {
        let Some(node) = parent.find(key) else { continue };
        let items = if node.is_text() { std::slice::from_ref(node) } else { node.items() };
        let values = items.iter().map(|item| item.parse(convert)).collect::<Result<Vec<_>>>()?;
        let values = values.into_iter().filter(|value| !value.is_empty());
        add(options, option, last_of_each(values.map(|value| (value.clone(), value))));
    }
    Ok(())
}

fn add_health_check(check: &Node, options: &mut Options) -> Result<()> {
    let test = check.get("test").unwrap_or(check);
    let words: Vec<&str> = match test.text() {
        "" => test.items().iter().map(Node::text).collect(),
        command => vec!["CMD-SHELL", command],
    };
    let is_disabled = check.parsed("disable", boolean)? == Some(true) || words.first() == Some(&"NONE");
    let (option, values) = match &words[..] {
        _ if is_disabled => ("no-healthcheck", vec!["true"]),
        [] => ("health-cmd", Vec::new()),
        ["CMD-SHELL", command] if !command.is_empty() => ("health-cmd", vec![*command]),
        // The engine passes further words to the shell as $0, $1 and so on.
        ["CMD-SHELL", rest @ ..] if rest.len() > 1 => ("health-exec", [&["/bin/sh", "-c"], rest].concat()),
        ["CMD", rest @ ..] if !rest.is_empty() => ("health-exec", rest.to_vec()),
        _ => return Err(test.error("the list is not a check; write CMD or CMD-SHELL and a command, or NONE")),
    };
    add(options, option, values.into_iter().map(str::to_owned));
    if is_disabled { Ok(()) } else { add_scalars(check, HEALTH, options) }
}

/// The `extra_hosts` of a service or a build, as `NAME:ADDRESS`.
pub(super) fn hosts(parent: &Node) -> Result<Vec<String>> {
    let host = |text: &str| {
        let parts =
            text.split_once('=').or_else(|| text.split_once(':')).filter(|(name, _)| !name.is_empty());
        let host = match parts.ok_or("is not a host with an address; write NAME:IP")? {
            (name, "host-gateway") => format!("{name}:host-gateway"),
            (name, address) => format!("{name}:{}", ip(address.trim())?),
        };
        Ok((host.clone(), host))
    };
    let hosts = parent.list("extra_hosts").iter().map(|item| item.parse(host));
    Ok(last_of_each(hosts.collect::<Result<Vec<_>>>()?))
}

/// The engine wants a seccomp profile itself, not its path.
fn security_option(context: &Context, node: &Node) -> Result<String> {
    match node.text().split_once(['=', ':']) {
        Some(("seccomp", path)) if !["builtin", "unconfined"].contains(&path) => {
            let (profile, _) = Reference { path: resolve(node, path)?, node: Some(node) }.read(context)?;
            Ok(format!("seccomp={}", profile.trim()))
        }
        Some(("systempaths", value)) => Ok(format!("systempaths={value}")),
        _ => Ok(node.text().to_owned()),
    }
}

fn text(text: &str) -> Parsed<String> {
    Ok(text.to_owned())
}

fn flag(text: &str) -> Parsed<String> {
    boolean(text).map(|is_on| if is_on { "true" } else { "" }.to_owned())
}

fn number(text: &str) -> Parsed<String> {
    integer(text).map(|number| number.to_string())
}

fn count(text: &str) -> Parsed<String> {
    scalars::count(text).map(|number| number.to_string())
}

fn address(text: &str) -> Parsed<String> {
    if text.is_empty() { Ok(String::new()) } else { ip(text).map(|ip| ip.to_string()) }
}

fn size(text: &str) -> Parsed<String> {
    bytes(text).map(|bytes| bytes.to_string())
}

fn size_or_unlimited(text: &str) -> Parsed<String> {
    if text == "-1" { number(text) } else { size(text) }
}

fn microseconds(text: &str) -> Parsed<String> {
    number(text).or_else(|_| duration(text).map(|time| time.as_micros().to_string()))
}

fn time(text: &str) -> Parsed<String> {
    milliseconds(text).map(|ms| if ms % 1_000 == 0 { format!("{}s", ms / 1_000) } else { format!("{ms}ms") })
}
