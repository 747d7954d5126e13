//! Reads `devices`, `gpus` and the reservations of devices.

use super::options::add as add_option;
use crate::error::Result;
use crate::project::Service;
use crate::scalars::count;
use crate::tree::{Node, last_of_each};

/// What NVIDIA's driver offers. The option `gpus` adds `gpu` to every request.
const GPU_CAPABILITIES: [&str; 8] =
    ["gpu", "nvidia", "compute", "compat32", "graphics", "utility", "video", "display"];

pub(super) fn add(node: &Node, service: &mut Service) -> Result<()> {
    let options = &mut service.options;
    let devices = node.list("devices").iter().map(device).collect::<Result<Vec<_>>>()?;
    add_option(options, "device", last_of_each(devices));
    match node.given("gpus") {
        Some(all) if all.text() == "all" => add_option(options, "gpus", ["all".to_owned()]),
        Some(other) => return Err(other.invalid("does not choose GPUs; write `all` or a list")),
        None => {}
    }
    for request in node.list("gpus").iter().chain(node.list("deploy.resources.reservations.devices")) {
        match request.string("driver").as_deref() {
            Some("cdi") => add_option(options, "device", request.strings("device_ids")),
            _ => add_option(options, "gpus", [gpus(request)?]),
        }
    }
    Ok(())
}

/// The path in the container, and the value for `--device`.
fn device(node: &Node) -> Result<(String, String)> {
    if node.is_text() {
        let mut parts = node.text().split(':');
        let source = parts.next().filter(|source| !source.is_empty());
        let source = source.ok_or_else(|| node.invalid("is not a device; write one such as /dev/fuse"))?;
        let target = parts.next().filter(|target| target.starts_with('/')).unwrap_or(source);
        return Ok((target.to_owned(), node.text().to_owned()));
    }
    let source = node.required("source")?.text();
    let parts = [Some(source.to_owned()), node.string("target"), node.string("permissions")];
    let target = node.string("target").unwrap_or_else(|| source.to_owned());
    Ok((target, parts.into_iter().flatten().collect::<Vec<_>>().join(":")))
}

/// The value for `--gpus`: fields with commas between them.
fn gpus(request: &Node) -> Result<String> {
    let (ids, mut capabilities) = (request.strings("device_ids"), request.strings("capabilities"));
    if capabilities.iter().any(|capability| !GPU_CAPABILITIES.contains(&capability.as_str())) {
        return Err(request.refuse("only GPUs and devices of the driver `cdi` can be reserved"));
    }
    capabilities.retain(|capability| capability != "gpu");
    let number = match request.given("count") {
        Some(number) if !ids.is_empty() => return Err(number.error("`device_ids` is set too; remove one")),
        Some(number) if !["all", "-1"].contains(&number.text()) => Some(number.parse(count)?.to_string()),
        _ => ids.is_empty().then(|| "all".to_owned()),
    };
    let fields: [(&str, Vec<String>); 5] = [
        ("driver", request.string("driver").into_iter().collect()),
        ("count", number.into_iter().collect()),
        ("device", ids),
        ("capabilities", capabilities),
        ("options", request.map("options").map(|(key, value)| format!("{key}={}", value.text())).collect()),
    ];
    let fields = fields.iter().filter(|(_, values)| !values.is_empty());
    Ok(fields.map(|(name, values)| csv_field(name, &values.join(","))).collect::<Vec<_>>().join(","))
}

/// `NAME=VALUE` as a field of `--gpus` or `--mount` (RFC 4180).
pub(super) fn csv_field(name: &str, value: &str) -> String {
    match value.contains([',', '"']) {
        true => format!("\"{name}={}\"", value.replace('"', "\"\"")),
        false => format!("{name}={value}"),
    }
}
