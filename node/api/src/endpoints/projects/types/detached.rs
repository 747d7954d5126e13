//! Folders that containers used in place, until a move, a restore or a failover replaced them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::project_data::Checkout;

/// Asks which changes of the user's folder the project's host lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct FolderQuery {
    /// The `path` of a folder of a deploy.
    pub path: String,
    /// The `origin` of that deploy.
    pub origin: String,
    pub checkout: Option<Checkout>,
    /// At most 1,000 relative paths to look for.
    pub subfolders: Vec<String>,
}

/// The reply to a [`FolderQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DetachedFolderView {
    /// The host lacks the files that have changed since. `null`: the time is not on record.
    pub updated_at_ms: Option<u64>,
    /// The time of an older point from which the host's copy was filled. The copy also lacks what
    /// users and containers have written since. `null` after the next update.
    pub restored_to_ms: Option<u64>,
    /// Those of `subfolders` that the host does not have.
    pub missing: Vec<String>,
    /// The project is on the client's host, so its data can return to the user's folder.
    pub can_return: bool,
}

/// The files that the user has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct FolderFiles {
    /// As in a [`FolderQuery`], like `origin`.
    pub path: String,
    pub origin: String,
    /// Like the archive of a folder of a deploy, but with only the changes. `null`: there are none.
    pub archive: Option<String>,
    /// When the client began to look for changes, by its own clock.
    pub scanned_ms: u64,
    /// Only looks for files that a container has changed too.
    pub dry_run: bool,
}

/// Lets a stopped project use the user's folder again. The client has copied the data there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct FolderReturn {
    /// As in a [`FolderQuery`].
    pub path: String,
    /// The absolute path of the user's folder, on the host of this node.
    pub local: String,
    /// The absolute path to which the client has moved what was there.
    pub former: String,
}

impl FolderQuery {
    pub fn new(path: String, origin: String, checkout: Option<Checkout>) -> Self {
        Self { path, origin, checkout, subfolders: Vec::new() }
    }
}

impl DetachedFolderView {
    pub fn new(updated_at_ms: Option<u64>, missing: Vec<String>, can_return: bool) -> Self {
        Self { updated_at_ms, restored_to_ms: None, missing, can_return }
    }
}

impl FolderFiles {
    pub fn new(query: FolderQuery, archive: Option<String>, scanned_ms: u64) -> Self {
        Self { path: query.path, origin: query.origin, archive, scanned_ms, dry_run: false }
    }
}

impl FolderReturn {
    pub fn new(path: String, local: String, former: String) -> Self {
        Self { path, local, former }
    }
}
