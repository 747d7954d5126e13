//! The data of projects outside their named volumes: relative paths, and anonymous volumes.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The folder from which a client deploys. A node that sees the same one uses relative folders in
/// place.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Checkout {
    /// Absolute.
    pub path: String,
    /// The kernel's boot id, the folder's device and its inode, separated by colons.
    pub identity: String,
}

impl Checkout {
    /// `None`: this process cannot see the folder, or does not run on Linux.
    pub fn of(folder: &Path) -> Option<Self> {
        let (boot, found) =
            (std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?, folder.metadata().ok()?);
        let identity = format!("{}:{}:{}", boot.trim(), found.dev(), found.ino());
        Some(Self { path: folder.to_str()?.to_owned(), identity })
    }
}

/// A relative path that containers can write to. It contains all `folders` of services that have
/// its path, or one below it. It ties the project to its host once a container has written to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeployFolder {
    /// Relative, without `.` and `..`.
    pub path: String,
    /// Its absolute path on the client's machine.
    pub local: String,
    pub is_file: bool,
    /// It ties the project from the start, and `archive` is only its first content.
    pub is_data: bool,
    /// Like the archive of a file. The host applies what has changed since the last one.
    pub archive: Option<String>,
    /// The archive has no file that a container needs.
    pub is_empty: bool,
}

/// What a deploy does with a [`DeployFolder`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FolderPlan {
    pub path: String,
    /// The project's host has it already.
    pub exists: bool,
    /// Containers use a folder of the host that is not the node's.
    pub in_place: bool,
    /// The deploy has a use for its archive.
    pub takes_files: bool,
}

/// A relative path or an anonymous volume of a project, and where it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoreView {
    /// A relative path such as `./data`, or the target of an anonymous volume.
    pub mount: String,
    pub is_volume: bool,
    /// The services that can write to it.
    pub writers: Vec<String>,
    /// It ties the project to `node`, and is in recovery points.
    pub is_data: bool,
    pub node: String,
    /// The name of the volume, or the path on the node. Empty if the node does not answer.
    pub location: String,
    /// It is the user's own folder.
    pub in_place: bool,
}
