//! Requests and replies.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The tag of the images that a client builds for a project.
pub const LOCAL_BUILD_TAG: &str = "local";

/// The repository of such an image. Not every name of a project or service is valid in one.
pub fn local_build_repository(project: &str, service: &str) -> String {
    let words = [project, service].into_iter().flat_map(|it| it.split(|c: char| !c.is_ascii_alphanumeric()));
    Vec::from_iter(words.filter(|word| !word.is_empty())).join("-").to_lowercase()
}

/// Which stored images are listed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct StoredImageQuery {
    /// Only the images of this project's present version, also those that are not stored.
    pub project: Option<String>,
}

/// How an image has come into the fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StoredImageOrigin {
    Pulled,
    Built,
    Pushed,
    /// A deploy has found it on a host, and in no registry.
    Found,
}

/// An image that the fleet stores. One with several pushed tags appears once for each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredImageView {
    /// The tag that stands for it, or else its key.
    pub name: String,
    /// Always stands for this image: `NAME@DIGEST`, or `NAME:HASH` for the build of a deploy.
    pub key: String,
    pub origin: StoredImageOrigin,
    /// The user who has pushed it, or the node that has brought it.
    pub by: Option<String>,
    pub stored_at_ms: Option<u64>,
    /// Such as `project shop` or `rollback of shop`. Empty: it will be deleted.
    pub needed_by: Vec<String>,
    /// Empty: it is not stored.
    pub platforms: Vec<ImageCopies>,
}

/// Where an image is stored for one platform.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageCopies {
    /// Such as `linux/amd64`.
    pub platform: String,
    /// Of its compressed layers, including those that it shares with other images.
    pub bytes: u64,
    /// The nodes that have synced a copy.
    pub holders: Vec<String>,
    /// Those of the holders that do not respond.
    pub away: Vec<String>,
    /// Two nodes that respond have a copy, or the only one.
    pub safe: bool,
    pub transfers: Vec<ImageTransfer>,
    /// Why it is not safe, unless a node is still making a copy.
    pub error: Option<String>,
}

/// What a node does to get a copy of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageTransfer {
    pub node: String,
    /// The rest of a sentence that begins with the node's name, such as `fetches it from birch`.
    pub activity: String,
    pub current_bytes: u64,
    /// 0: unknown.
    pub total_bytes: u64,
}

/// An image that a client brings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImagePush {
    /// `NAME[:TAG]`.
    pub name: String,
    /// The image's configuration for each platform: its JSON, byte for byte.
    pub configs: Vec<String>,
    /// The project or session whose rules in the policy apply. Default: the user's own.
    #[serde(default)]
    pub session: Option<String>,
}

/// The layers that a push needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MissingLayers {
    /// Each as `sha256:HEX`.
    pub diff_ids: Vec<String>,
}

/// A layer that a node has checked and stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LayerView {
    pub diff_id: String,
    /// As it is stored.
    pub bytes: u64,
}

/// The result of a push.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PushedImage {
    /// `NAME:TAG@DIGEST`.
    pub image: String,
}

/// Which stored image is removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ImageRemoval {
    /// Its name or its key. The first 12 digits of a digest suffice.
    pub name: String,
    /// Removes only its pushed tag. The image stays for an hour, even if nothing needs it.
    #[serde(default)]
    pub untag: bool,
    /// The project or session whose rules in the policy apply. Default: the user's own.
    pub session: Option<String>,
}

/// Options for the removal of unneeded images.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ImagePruning {
    /// Only lists them.
    pub dry_run: bool,
}
