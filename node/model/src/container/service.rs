//! What a host must set up for a container that belongs to a service of a project.
//!
//! It is a part of the container's specification. So a recovery point has all that it takes to
//! create the container again.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use serde::{Deserialize, Serialize};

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
    pub data: Added<DataSetup, 2>,
    /// How a host that lacks the image builds it.
    pub build: Option<BuildSpec>,
    pub compose: Added<ComposeSetup, 3>,
    /// Since release 0.15.0.
    pub hooks: Added<Hooks, 4>,
    /// The container runs once, and is none of the service's replicas. Since release 0.18.0.
    pub is_one_off: Added<bool, 5>,
    /// The id of an image that no registry has. A host without it uses the tag.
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

impl Restart {
    /// Whether a container that has exited by itself is left at that.
    pub fn leaves_down(self, code: i64) -> bool {
        self == Self::No || self == Self::OnFailure && code == 0
    }
}

/// Commands that run in a container, one after the other. A label of the container has them as
/// JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default)]
pub struct Hooks {
    /// After each start.
    pub post_start: Vec<Hook>,
    /// Before the fleet stops it.
    pub pre_stop: Vec<Hook>,
}

/// One of these commands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default)]
pub struct Hook {
    pub command: Vec<String>,
    /// As `NAME=VALUE`.
    pub env: Vec<String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub is_privileged: bool,
}

/// A container's settings in one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Attachment {
    pub network: NetworkSpec,
    pub aliases: Vec<String>,
    pub ipv4: Option<IpAddr>,
    pub ipv6: Option<IpAddr>,
    /// Its name in the container. Since release 0.15.0.
    pub interface: Added<Option<String>, 2>,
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

/// A folder or file that the host keeps for the project.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct FolderMount {
    /// Relative, without `.` and `..`.
    pub path: String,
    pub target: String,
    pub read_only: bool,
    /// Its first content, like [`FileMount::archive`], unless it has a source in [`DataSetup`]. It
    /// does not count for the version.
    pub seed: Option<BuildContext>,
}

/// The data of a service outside its named volumes. Only `scratch`, and what a container sees of
/// `sources`, count for the version. Since release 0.15.0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct DataSetup {
    /// The targets of anonymous volumes that go with their container.
    pub scratch: Vec<String>,
    /// Absolute paths of the host that need no recovery point.
    pub unsaved: Vec<String>,
    /// Each contains some of the service's folders.
    pub sources: Vec<FolderSource>,
    pub stores: Vec<Store>,
    /// Other spots that an old and a new container must not use at the same time.
    pub exclusive: Vec<Spot>,
}

/// Where the content of a writable relative path comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct FolderSource {
    /// As [`FolderMount::path`].
    pub path: String,
    pub is_file: bool,
    /// It is a store before any container has written to it, and `archive` is only its first
    /// content. Otherwise hosts apply the changes of `archive`.
    pub is_data: bool,
    /// The user's files, as the only entry at the top of a tar.
    pub archive: Option<BuildContext>,
    /// Another `archive` replaces the containers.
    pub is_versioned: bool,
    /// `archive` is from a commit, and the folder began as the user's own, with files that no
    /// commit has. So hosts remove none. Since release 0.26.0.
    pub only_adds: Added<bool, 2>,
    /// The host that has the user's own folder, and its path there.
    pub in_place: Option<(NodeId, String)>,
}

/// A place at which containers can write.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Spot {
    /// The anonymous volume with this target.
    Volume(String),
    /// A relative path, as [`FolderMount::path`].
    Folder(String),
}

/// A spot with data, and its name among the volumes of its host.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Store {
    pub spot: Spot,
    pub volume: String,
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
        let seeds = seeds.chain(self.data.sources.iter().filter_map(|source| source.archive.as_ref()));
        let context = self.builds().map(|build| &build.context);
        self.files.iter().map(|file| &file.archive).chain(seeds).chain(context)
    }
}
