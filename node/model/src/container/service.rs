//! What a host must set up for a container that belongs to a service of a project.
//!
//! It is a part of the container's specification. So a recovery point has all that it takes to
//! create the container again.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bincode::{Decode, Encode};

use super::compose::ComposeSetup;
use crate::added::Added;
use crate::build::{BuildContext, BuildSpec};

/// Since release 0.14.0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct ServiceSetup {
    pub project: String,
    pub service: String,
    /// A hash of everything that makes the container. Containers with the same one are alike.
    pub version: u64,
    pub restart: Restart,
    /// The first one is the network of the specification.
    pub networks: Vec<Attachment>,
    /// It resolves names through the proxy, to reach services on other hosts.
    pub uses_names: bool,
    /// The named volumes that the engine would not create correctly by itself.
    pub volumes: Vec<VolumeSpec>,
    /// Named volumes that do not tie the container to its host.
    pub loose_volumes: Vec<String>,
    pub files: Vec<FileMount>,
    pub folders: Vec<FolderMount>,
    pub secrets: Vec<SecretMount>,
    /// How a host that lacks the image builds it.
    pub build: Option<BuildSpec>,
    pub compose: Added<ComposeSetup, 3>,
    /// The id of an image that no registry has. It only counts for the version.
    pub image_id: Option<String>,
}

/// Which exits of a container the fleet answers with a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum Restart {
    #[default]
    No,
    OnFailure,
    Always,
}

/// A container's settings in one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Attachment {
    pub network: NetworkSpec,
    pub aliases: Vec<String>,
    pub ipv4: Option<IpAddr>,
    pub ipv6: Option<IpAddr>,
    pub mac: Option<String>,
}

/// A Docker network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct NetworkSpec {
    pub name: String,
    /// It must exist.
    pub is_external: bool,
    /// `None`: `bridge`.
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub is_internal: bool,
    pub has_ipv6: bool,
    pub subnets: Vec<Subnet>,
}

/// An address range of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Subnet {
    pub subnet: String,
    pub gateway: Option<String>,
    pub range: Option<String>,
}

/// A named volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct VolumeSpec {
    pub name: String,
    /// It must exist.
    pub is_external: bool,
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
}

/// A file or folder that the client has sent. It is mounted read-only.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct FileMount {
    /// A tar with it as the only entry at the top.
    pub archive: BuildContext,
    pub target: String,
}

/// A writable folder that the host keeps for the project.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct FolderMount {
    /// Relative, without `.` and `..`.
    pub path: String,
    pub target: String,
    pub read_only: bool,
    /// Its first content, like [`FileMount::archive`]. It does not count for the version.
    pub seed: Option<BuildContext>,
}

/// A secret, as a file in memory. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SecretMount {
    pub name: String,
    /// It is one of the fleet's secrets, and follows that.
    pub is_external: bool,
    /// Encrypted with the fleet's key. The same name and value give the same bytes.
    pub sealed: Vec<u8>,
    pub target: String,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub mode: Option<u32>,
    /// A variable that gets the value too.
    pub variable: Option<String>,
}

impl std::fmt::Debug for SecretMount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretMount").field("name", &self.name).finish_non_exhaustive()
    }
}

impl ServiceSetup {
    /// All builds that a host may run for the container, in their order.
    pub fn builds(&self) -> impl Iterator<Item = &BuildSpec> {
        self.compose.earlier_builds.iter().chain(&self.build)
    }

    /// Whether it needs an image that only the host has on which the deploy has found it.
    pub fn needs_local_image(&self) -> bool {
        self.image_id.is_some() || self.compose.needs_local_image
    }

    /// The archives that a host needs for the container.
    pub fn archives(&self) -> impl Iterator<Item = &BuildContext> {
        let seeds = self.folders.iter().filter_map(|folder| folder.seed.as_ref());
        let context = self.builds().map(|build| &build.context);
        self.files.iter().map(|file| &file.archive).chain(seeds).chain(context)
    }

    /// Whether all texts that become paths on a host stay beneath their folders.
    pub(super) fn has_safe_paths(&self) -> bool {
        let is_part = |part: &str| !matches!(part, "" | "." | "..") && !part.contains(['/', '\0']);
        is_part(&self.project) && self.folders.iter().all(|folder| folder.path.split('/').all(is_part))
    }
}
