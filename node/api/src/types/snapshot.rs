//! Query parameters of snapshots.

use serde::Deserialize;
use utoipa::ToSchema;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotQuery {
    /// Reads local copies, which may be outdated. For a fleet without a quorum.
    #[serde(default)]
    pub stale: bool,
    /// Omits the private key of the fleet's CA and the passwords of registries. Such a snapshot
    /// cannot be restored.
    #[serde(default)]
    pub without_keys: bool,
}
