//! Adds options of `docker run` to the specification of a new container.

use longshore_model::container::ContainerSpec;

pub(super) fn add(spec: &mut ContainerSpec, option: &str, value: impl ToString) {
    spec.more.options.entry(option.to_owned()).or_default().push(value.to_string());
}

/// With `--mount`, the engine refuses a missing source. With `-v` it would create a folder, and a
/// container would start without its secret after a reboot.
pub(super) fn bind(spec: &mut ContainerSpec, source: &str, target: &str, read_only: bool) {
    let [source, target] = [source, target].map(|path| path.replace('"', "\"\""));
    add(spec, "mount", format!("type=bind,\"source={source}\",\"target={target}\",readonly={read_only}"));
}
