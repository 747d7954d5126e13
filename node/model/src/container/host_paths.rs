//! The absolute paths of its host that a container mounts.

use super::{ContainerSpec, MountSource};

/// Lists the paths with `create_host_path: false`, separated by colons.
pub const REQUIRED_PATHS_LABEL: &str = "longshore.required-paths";

/// A bind mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostPath<'a> {
    pub path: &'a str,
    pub is_writable: bool,
}

impl ContainerSpec {
    /// The bind mounts that are written as `SOURCE:TARGET`, as those of a compose file are.
    pub fn host_paths(&self) -> impl Iterator<Item = HostPath<'_>> {
        let plain = self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Host(path) => Some(HostPath { path, is_writable: !mount.read_only }),
            MountSource::Volume(_) | MountSource::Anonymous => None,
        });
        let with_modes = self.more.options.get("volume").into_iter().flatten().filter_map(|text| {
            let path = text.split(':').next()?;
            let is_writable = !text.rsplit(':').next()?.split(',').any(|mode| mode == "ro");
            path.starts_with('/').then_some(HostPath { path, is_writable })
        });
        plain.chain(with_modes)
    }

    /// Whether the engine must not create this path of a bind mount.
    pub fn requires_path(&self, path: &str) -> bool {
        self.labels.get(REQUIRED_PATHS_LABEL).is_some_and(|all| all.split(':').any(|listed| listed == path))
    }
}
