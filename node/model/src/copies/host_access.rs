//! The ways in which a container can act on its host although it has no network, and only reads
//! paths.

use std::path::Path;

use crate::container::{ContainerSpec, MountSource};

/// Where the servers of a host keep their sockets.
const SOCKET_FOLDERS: [&str; 2] = ["/run", "/var/run"];
/// Options of `docker run` that open the host's devices.
const DEVICE_OPTIONS: [&str; 3] = ["privileged", "device", "device-cgroup-rule"];
/// With these, a container can make a read-only path writable, or change the host's kernel.
const HOST_CAPABILITIES: [&str; 6] = ["ALL", "SYS_ADMIN", "SYS_MODULE", "SYS_RAWIO", "SYS_BOOT", "SYS_TIME"];

/// A read-only mount does not close a socket.
fn may_have_a_socket(path: &str) -> bool {
    let overlaps = |folder: &&str| Path::new(path).starts_with(folder) || Path::new(folder).starts_with(path);
    path.starts_with('/') && (path.contains(".sock") || SOCKET_FOLDERS.iter().any(overlaps))
}

/// Whether a value of an option of `docker run` mounts such a path.
fn mounts_a_socket(option: &str, value: &str) -> bool {
    match option {
        "volume" => value.split(':').next().is_some_and(may_have_a_socket),
        "mount" => {
            let mut fields = value.split(',').filter_map(|it| it.trim().trim_matches('"').split_once('='));
            let is_source = |key: &str| ["source", "src"].iter().any(|it| key.eq_ignore_ascii_case(it));
            fields.any(|(key, path)| is_source(key) && may_have_a_socket(path))
        }
        _ => false,
    }
}

fn gives_privileges(option: &str, value: &str) -> bool {
    match option {
        "pid" => value == "host",
        "cap-add" => HOST_CAPABILITIES.contains(&value.to_ascii_uppercase().trim_start_matches("CAP_")),
        _ => false,
    }
}

/// Whether it can command its engine, or another program of its host.
pub(super) fn has_socket(container: &ContainerSpec) -> bool {
    let mut options = container.more.options.iter();
    container.host_paths().any(|mount| may_have_a_socket(mount.path))
        || options.any(|(option, values)| values.iter().any(|value| mounts_a_socket(option, value)))
}

/// Takes away the host's sockets, devices and processes, and the privileges that lead to them.
pub(super) fn withhold_the_host(container: &mut ContainerSpec) {
    container
        .mounts
        .retain(|mount| !matches!(&mount.source, MountSource::Host(path) if may_have_a_socket(path)));
    container.more.options.retain(|option, values| {
        let was_empty = values.is_empty();
        values.retain(|value| !mounts_a_socket(option, value) && !gives_privileges(option, value));
        !DEVICE_OPTIONS.contains(&option.as_str()) && (was_empty || !values.is_empty())
    });
}

/// Whether it has something of its host that a test withholds.
pub fn reaches_its_host(container: &ContainerSpec) -> bool {
    let mut tested = container.clone();
    withhold_the_host(&mut tested);
    tested != *container
}
