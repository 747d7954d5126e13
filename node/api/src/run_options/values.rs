//! Parses the values of options as Docker's own command line does. Each function returns the JSON
//! for the option's path in the request, or an error for the user.

use std::net::IpAddr;

use longshore_model::container::{PortMapping, Protocol};
use serde_json::{Value, json};

use crate::config::units::{parse_duration, parse_memory};

type Parsed = Result<Value, String>;

/// Docker's names for the resource limits of a process (setrlimit(2)).
const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];
/// Kernel parameters that are namespaced, so that a container can have its own, beside those of the
/// prefixes in [`sysctl`].
const SYSCTLS: [&str; 8] = [
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.sem",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
    "kernel.shm_rmid_forced",
];

pub(super) fn text(text: &str) -> Parsed {
    match text.is_empty() {
        true => Err("the value is empty".to_owned()),
        false => Ok(json!(text)),
    }
}

/// A string that is appended to a list.
pub(super) fn item(value: &str) -> Parsed {
    text(value).map(|value| json!([value]))
}

pub(super) fn boolean(text: &str) -> Parsed {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(json!(true)),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(json!(false)),
        _ => Err("write true or false, or omit the value".to_owned()),
    }
}

pub(super) fn key_value(text: &str) -> Parsed {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok(json!({ key: value })),
        _ => Err("write it as KEY=VALUE".to_owned()),
    }
}

fn integer(text: &str) -> Result<i64, String> {
    text.trim().parse().map_err(|_| format!("{text:?} is not a whole number"))
}

fn between(text: &str, least: i64, most: i64) -> Parsed {
    let number = integer(text)?;
    match (least..=most).contains(&number) {
        true => Ok(json!(number)),
        false => Err(format!("the value must be between {least} and {most}")),
    }
}

pub(super) fn number(text: &str) -> Parsed {
    integer(text).map(Value::from)
}

pub(super) fn count(text: &str) -> Parsed {
    between(text, 0, i64::from(i32::MAX))
}

pub(super) fn weight(text: &str) -> Parsed {
    if text == "0" { Ok(json!(0)) } else { between(text, 10, 1_000) }
}

pub(super) fn swappiness(text: &str) -> Parsed {
    between(text, -1, 100)
}

pub(super) fn oom_score(text: &str) -> Parsed {
    between(text, -1_000, 1_000)
}

pub(super) fn size(text: &str) -> Parsed {
    parse_memory(text).map(Value::from)
}

pub(super) fn size_or_unlimited(text: &str) -> Parsed {
    if text == "-1" { Ok(json!(-1)) } else { size(text) }
}

pub(super) fn nanoseconds(text: &str) -> Parsed {
    let duration = parse_duration(text)?;
    let nanoseconds =
        i64::try_from(duration.as_nanos()).map_err(|_| "the duration is too long".to_owned())?;
    match nanoseconds {
        1..1_000_000 => Err("the duration must be 0 or at least 1ms".to_owned()),
        _ => Ok(json!(nanoseconds)),
    }
}

pub(super) fn ip(text: &str) -> Parsed {
    let ip = text.trim().parse::<IpAddr>().map_err(|_| format!("{text:?} is not an IP address"))?;
    Ok(json!(ip.to_string()))
}

pub(super) fn ip_item(text: &str) -> Parsed {
    ip(text).map(|ip| json!([ip]))
}

pub(super) fn mac(text: &str) -> Parsed {
    let parts: Vec<&str> = text.trim().split([':', '-']).collect();
    let is_valid =
        parts.len() == 6 && parts.iter().all(|part| part.len() == 2 && u8::from_str_radix(part, 16).is_ok());
    match is_valid {
        true => Ok(json!(parts.join(":").to_ascii_lowercase())),
        false => Err("write a MAC address such as 92:d0:c6:0a:29:33".to_owned()),
    }
}

/// `NAME:IP` or `NAME=IP`. The Docker API accepts only the first form.
pub(super) fn host(text: &str) -> Parsed {
    let parts = text.split_once('=').or_else(|| text.split_once(':'));
    let (name, address) =
        parts.filter(|(name, _)| !name.is_empty() && !name.contains(':')).ok_or("write it as HOST:IP")?;
    if address == "host-gateway" {
        return Ok(json!([format!("{name}:{address}")]));
    }
    let bare = address.strip_prefix('[').and_then(|ip| ip.strip_suffix(']')).unwrap_or(address);
    let ip = bare
        .parse::<IpAddr>()
        .map_err(|_| format!("{address:?} is neither an IP address nor host-gateway"))?;
    Ok(json!([format!("{name}:{ip}")]))
}

pub(super) fn host_only(text: &str) -> Parsed {
    match text {
        "host" => Ok(json!(text)),
        _ => Err("the value must be `host`".to_owned()),
    }
}

pub(super) fn host_or_private(text: &str) -> Parsed {
    match text {
        "host" | "private" => Ok(json!(text)),
        _ => Err("write `host` or `private`".to_owned()),
    }
}

/// Adds nothing to the request: the node applies the option before it creates the container.
pub(super) fn pull(text: &str) -> Parsed {
    match text {
        "always" | "missing" | "never" => Ok(json!({})),
        _ => Err("write `always`, `missing` or `never`".to_owned()),
    }
}

/// Adds nothing to the request's body: the platform is a parameter of its URL.
pub(super) fn platform(text: &str) -> Parsed {
    let parts: Vec<&str> = text.split('/').collect();
    match (1..=3).contains(&parts.len()) && parts.iter().all(|part| !part.is_empty()) {
        true => Ok(json!({})),
        false => Err("write it as OS/ARCH, such as linux/arm64".to_owned()),
    }
}

/// The container's standard input closes when the attached client disconnects.
pub(super) fn attach(text: &str) -> Parsed {
    let on = boolean(text)?;
    Ok(json!({ "AttachStdin": on, "AttachStdout": on, "AttachStderr": on, "StdinOnce": on }))
}

pub(super) fn health_command(command: &str) -> Parsed {
    text(command).map(|command| json!(["CMD-SHELL", command]))
}

/// [`super::add_to`] puts `CMD` before the first word.
pub(super) fn health_word(word: &str) -> Parsed {
    Ok(json!({ "Healthcheck": { "Test": [word] } }))
}

pub(super) fn no_health_check(text: &str) -> Parsed {
    Ok(if boolean(text)? == json!(true) { json!(["NONE"]) } else { json!([]) })
}

pub(super) fn sysctl(text: &str) -> Parsed {
    let value = key_value(text)?;
    let key = text.split('=').next().unwrap_or_default();
    let is_namespaced = SYSCTLS.contains(&key) || key.starts_with("net.") || key.starts_with("fs.mqueue.");
    if is_namespaced {
        return Ok(value);
    }
    Err(format!("{key} is not namespaced; write net.*, fs.mqueue.* or one of {}", SYSCTLS.join(", ")))
}

/// `NAME=SOFT[:HARD]`; -1 means no limit.
pub(super) fn ulimit(text: &str) -> Parsed {
    let (name, limits) = text.split_once('=').ok_or("write it as NAME=SOFT[:HARD], such as nofile=1024")?;
    if !ULIMITS.contains(&name) {
        return Err(format!("unknown limit {name:?}; write one of {}", ULIMITS.join(", ")));
    }
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let (soft, hard) = (integer(soft)?, integer(hard)?);
    if hard != -1 && (soft == -1 || soft > hard) {
        return Err(format!("the soft limit {soft} is above the hard limit {hard}"));
    }
    Ok(json!([{ "Name": name, "Soft": soft, "Hard": hard }]))
}

/// `HOST[:CONTAINER][:MODE]`, or the name of a device in the Container Device Interface (CDI).
pub(super) fn device(text: &str) -> Parsed {
    if let Some((kind, name)) = text.split_once('=')
        && kind.contains('/')
        && !kind.starts_with('/')
        && !name.is_empty()
    {
        return Ok(json!({ "DeviceRequests": [{ "Driver": "cdi", "DeviceIDs": [text] }] }));
    }
    let is_mode = |text: &str| !text.is_empty() && text.chars().all(|c| "rwm".contains(c));
    let (host, inside, mode) = match text.split(':').collect::<Vec<_>>()[..] {
        [host] => (host, host, "rwm"),
        [host, mode] if is_mode(mode) => (host, host, mode),
        [host, inside] => (host, inside, "rwm"),
        [host, inside, mode] if is_mode(mode) => (host, inside, mode),
        _ => return Err("write it as HOST[:CONTAINER][:rwm]".to_owned()),
    };
    if !host.starts_with('/') || !inside.starts_with('/') {
        return Err("the path of a device must be absolute, such as /dev/fuse".to_owned());
    }
    Ok(json!({ "Devices": [{ "PathOnHost": host, "PathInContainer": inside, "CgroupPermissions": mode }] }))
}

/// A rule such as `a 1:2 rwm`.
pub(super) fn cgroup_rule(text: &str) -> Parsed {
    let is_number = |text: &str| text == "*" || text.parse::<u32>().is_ok();
    let is_valid = match text.split(' ').collect::<Vec<_>>()[..] {
        [kind, numbers, mode] => {
            let (major, minor) = numbers.split_once(':').unwrap_or_default();
            ["a", "b", "c"].contains(&kind)
                && is_number(major)
                && is_number(minor)
                && (1..=3).contains(&mode.len())
                && mode.chars().all(|c| "rwm".contains(c))
        }
        _ => false,
    };
    if is_valid { item(text) } else { Err("write a rule such as 'c 42:* rwm'".to_owned()) }
}

/// Splits `DEVICE:VALUE`.
fn split_device(text: &str) -> Result<(&str, &str), String> {
    text.split_once(':')
        .filter(|(device, _)| device.starts_with("/dev/"))
        .ok_or_else(|| "write it as DEVICE:VALUE, with a device such as /dev/sda".to_owned())
}

pub(super) fn device_weight(text: &str) -> Parsed {
    let (device, value) = split_device(text)?;
    Ok(json!([{ "Path": device, "Weight": weight(value)? }]))
}

pub(super) fn device_bytes(text: &str) -> Parsed {
    let (device, rate) = split_device(text)?;
    Ok(json!([{ "Path": device, "Rate": parse_memory(rate)? }]))
}

pub(super) fn device_count(text: &str) -> Parsed {
    let (device, rate) = split_device(text)?;
    Ok(json!([{ "Path": device, "Rate": count(rate)? }]))
}

/// Expands `80` or `80-90/udp` to a list of ports with their protocol.
fn ports(text: &str) -> Result<Vec<String>, String> {
    let wrong = || "write it as a port such as 80, 53/udp or 8000-8010".to_owned();
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol.to_ascii_lowercase();
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let (first, last) =
        (first.parse::<u16>().map_err(|_| wrong())?, last.parse::<u16>().map_err(|_| wrong())?);
    match ["tcp", "udp", "sctp"].contains(&protocol.as_str()) && (1..=last).contains(&first) {
        true => Ok((first..=last).map(|port| format!("{port}/{protocol}")).collect()),
        false => Err(wrong()),
    }
}

pub(super) fn exposed_ports(text: &str) -> Parsed {
    Ok(ports(text)?.into_iter().map(|port| (port, json!({}))).collect())
}

/// Whether the `ports` field of a run request cannot hold a port as typed: an SCTP port, or one
/// that is published on any free port of a range (`8000-8010:80`).
pub fn is_rare_port(text: &str) -> bool {
    text.to_lowercase().ends_with("/sctp") || host_port_range(text).is_some()
}

/// For a single container port that is published on any free port of a host range: the range, and
/// the text with only the first port of the range.
fn host_port_range(text: &str) -> Option<(&str, String)> {
    let (host, port) = text.rsplit_once(':')?;
    let range = host.rsplit(':').next().filter(|_| !port.contains('-'))?;
    let (first, last) = range.split_once('-')?;
    let is_range = first.parse::<u16>().ok()? < last.parse::<u16>().ok()?;
    let ip = &host[..host.len() - range.len()];
    is_range.then(|| (range, format!("{ip}{first}:{port}")))
}

/// Such a range counts only as its text towards the size of a container.
const SCTP_RANGE_MAX: usize = 256;

/// A port for which [`is_rare_port`] holds.
pub(super) fn rare_port(text: &str) -> Parsed {
    let range = host_port_range(text);
    let text = range.as_ref().map_or(text, |(_, text)| text);
    let is_sctp = text.to_lowercase().ends_with("/sctp");
    let mappings = PortMapping::all_of(if is_sctp { &text[..text.len() - "/sctp".len()] } else { text });
    let mappings = mappings.map_err(|error| error.to_string())?;
    if mappings.len() > SCTP_RANGE_MAX {
        return Err(format!("a range can have {SCTP_RANGE_MAX} SCTP ports at most; publish several ranges"));
    }
    let mut request = json!({ "ExposedPorts": {}, "HostConfig": { "PortBindings": {} } });
    for mapping in mappings {
        let protocol = match mapping.protocol {
            _ if is_sctp => "sctp",
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        };
        let host_port = match &range {
            Some((range, _)) => (*range).to_owned(),
            None => mapping.host_port.map(|port| port.to_string()).unwrap_or_default(),
        };
        let host_ip = mapping.ip.map(|ip| ip.to_string()).unwrap_or_default();
        let port = format!("{}/{protocol}", mapping.port);
        request["ExposedPorts"][&port] = json!({});
        request["HostConfig"]["PortBindings"][&port] = json!([{ "HostIp": host_ip, "HostPort": host_port }]);
    }
    Ok(request)
}

/// A security option. The value of `seccomp` is the profile's text, not its path.
pub(super) fn security(text: &str) -> Parsed {
    if text == "systempaths=unconfined" {
        return Ok(json!({ "MaskedPaths": [], "ReadonlyPaths": [] }));
    }
    let (name, value) = text.split_once(['=', ':']).unwrap_or((text, ""));
    if value.is_empty() && name != "no-new-privileges" {
        return Err("write it as NAME=VALUE, such as label=disable, or no-new-privileges".to_owned());
    }
    if name == "seccomp" && !["builtin", "unconfined"].contains(&value) {
        let profile: Value = serde_json::from_str(value)
            .map_err(|_| "the value must be a seccomp profile in JSON".to_owned())?;
        return Ok(json!({ "SecurityOpt": [format!("seccomp={profile}")] }));
    }
    Ok(json!({ "SecurityOpt": [text] }))
}

/// `all`, a number, or fields such as `device=0,count=2`. A field that contains commas is quoted.
pub(super) fn gpus(text: &str) -> Parsed {
    let count = |text: &str| if text == "all" { Ok(-1) } else { integer(text) };
    let mut request = json!({ "Capabilities": [["gpu"]] });
    let mut has_count = false;
    for field in split_csv(text)? {
        let Some((name, value)) = field.split_once('=') else {
            request["Count"] = json!(count(&field).map_err(|_| "write `all`, a number, or device=ID")?);
            has_count = true;
            continue;
        };
        let list: Vec<&str> = value.split(',').collect();
        match name {
            "driver" => request["Driver"] = json!(value),
            "count" => {
                request["Count"] = json!(count(value)?);
                has_count = true;
            }
            "device" => request["DeviceIDs"] = json!(list),
            "capabilities" => request["Capabilities"] = json!([([list, vec!["gpu"]].concat())]),
            "options" => {
                request["Options"] =
                    list.iter().map(|option| option.split_once('=').unwrap_or((option, ""))).collect();
            }
            _ => {
                let known = "driver, count, device, capabilities or options";
                return Err(format!("unknown field {name:?}; write {known}"));
            }
        }
    }
    if !has_count && request["DeviceIDs"].is_null() {
        request["Count"] = json!(1);
    }
    Ok(json!([request]))
}

/// Splits a line of comma-separated values. Quoted values can contain commas (RFC 4180).
pub(super) fn split_csv(text: &str) -> Result<Vec<String>, String> {
    let mut fields = vec![String::new()];
    let mut is_quoted = false;
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let field = fields.last_mut().expect("the list starts with one field");
        match character {
            '"' if is_quoted && characters.peek() == Some(&'"') => {
                characters.next();
                field.push('"');
            }
            '"' if is_quoted || field.is_empty() => is_quoted = !is_quoted,
            ',' if !is_quoted => fields.push(String::new()),
            _ => field.push(character),
        }
    }
    if is_quoted { Err("a closing quote is missing".to_owned()) } else { Ok(fields) }
}
