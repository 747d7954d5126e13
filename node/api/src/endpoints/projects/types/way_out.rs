//! Where the data of a project is, its deletion, and its return to Docker Compose.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::project_data::Checkout;

/// The volumes and folders of a project, and its backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ProjectData {
    pub places: Vec<DataPlace>,
    /// The number of its recovery points in the fleet.
    pub points: u32,
    /// The target that has copies of some.
    pub target: Option<String>,
    /// The namespaces that answer for its services.
    pub caches: Vec<String>,
    /// The data belongs to Compose, until the next deploy.
    pub is_handed_back: bool,
}

/// Where a volume or a folder is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DataPlace {
    /// Such as `volume shop_db`, `folder ./data` or `replaced data`.
    pub data: String,
    pub node: String,
    /// The name of the volume on that node, or the path there.
    pub location: String,
    /// Compose would not find it there.
    pub is_renamed: bool,
    /// Why a deletion leaves it alone.
    pub kept_because: Option<String>,
}

/// Deletes the data of a removed project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct DataDeletion {
    /// Only lists what would go. The project may still run.
    pub dry_run: bool,
    /// Deletes only volumes, as Compose does. The folders stay on record for the next deploy.
    pub keeps_folders: bool,
}

/// The steps of a hand-back, in their order. Each can be repeated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HandBackStep {
    /// Changes nothing. The project may still run.
    #[default]
    Check,
    /// Begins to copy the volumes of a removed project, and to fetch its folders. Data on another
    /// node needs a recovery point from after the removal.
    Copy,
    /// Tells how far that is.
    Progress,
    /// The client has copied the folders. From here on the data belongs to Compose.
    Finish,
}

/// A step of a hand-back to the host of the node that is asked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct HandBackRequest {
    pub step: HandBackStep,
    /// As in a deploy, like `checkout`.
    pub origin: String,
    pub checkout: Option<Checkout>,
    /// Also sets newer files aside, and goes on without data that cannot come along.
    pub force: bool,
    /// For `finish`: the absolute path of each folder, by its `destination`.
    pub folders: BTreeMap<String, String>,
}

/// How far a hand-back is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct HandBackView {
    pub node: String,
    /// The node sees the client's `checkout`.
    pub is_on_clients_host: bool,
    /// Empty while the node copies.
    pub items: Vec<HandBackItem>,
    /// Sentences about data that does not come along.
    pub left_behind: Vec<String>,
    /// Sentences about what needs `force`. The step `copy` is refused while there are any.
    pub objections: Vec<String>,
    /// What the node does at present, such as `copying volume shop_db`.
    pub doing: Option<String>,
    pub done_bytes: u64,
    pub total_bytes: u64,
    pub is_handed_back: bool,
}

/// A volume or a folder of a hand-back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct HandBackItem {
    /// As in a [`DataPlace`].
    pub data: String,
    /// The node that has it.
    pub node: String,
    /// The name of the volume for Compose, or the path as the compose file has it.
    pub destination: String,
    /// Where the destination's former files are.
    pub set_aside: Option<String>,
    /// Of an anonymous volume.
    pub mount: Option<AnonymousMount>,
    pub folder: Option<FolderToCopy>,
}

/// Where Compose must mount an anonymous volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct AnonymousMount {
    pub service: String,
    pub target: String,
}

/// A folder or single file. The node cannot write to the user's folders, so the client copies it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FolderToCopy {
    /// Its path on this host. `null`: it has not been fetched.
    pub source: Option<String>,
    pub is_file: bool,
    pub bytes: u64,
    /// A destination with this digest is a copy already.
    pub digest: String,
    /// The project lacks what was written to the destination after this time.
    pub left_at_ms: u64,
}
