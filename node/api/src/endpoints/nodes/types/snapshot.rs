//! Query parameters of snapshots.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, utoipa::IntoParams,
)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SnapshotQuery {
    /// Reads local copies, which may be outdated. For a fleet without a quorum.
    #[serde(default)]
    pub stale: bool,
    /// Omits the private key of the fleet's CA and the passwords of registries. Such a snapshot
    /// cannot be restored.
    #[serde(default)]
    pub without_keys: bool,
}
