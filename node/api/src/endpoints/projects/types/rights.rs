//! What a client may do with one project.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What the client's roles allow for a project, given its name, its owner and its nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ProjectRights {
    /// Restart it, and roll it back.
    pub may_deploy: bool,
    pub may_run_jobs: bool,
    pub may_take_points: bool,
    pub may_read_logs: bool,
    /// Restore it, fail it over, and download its recovery points.
    pub may_restore: bool,
}
