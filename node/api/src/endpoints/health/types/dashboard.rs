//! Logins and downloads of the dashboard.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A secret with which a browser acts for the client, at the answering node only.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DashboardPass {
    pub secret: String,
    pub expires_in_ms: u64,
}

impl fmt::Debug for DashboardPass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DashboardPass").field("expires_in_ms", &self.expires_in_ms).finish_non_exhaustive()
    }
}

/// The parts of a link that logs in once: `ORIGIN/ui/#login=SECRET`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct LoginLink {
    pub pass: DashboardPass,
    /// Whom it logs in.
    pub user: String,
    /// Such as `http://127.0.0.1:7400`. `null`: the node has no such port.
    pub local_origin: Option<String>,
    /// Such as `https://192.0.2.1:7443`. `null`: the node has no such port, or the fleet has no users.
    pub secure_origin: Option<String>,
}

/// Who is logged in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DashboardUser {
    /// Such as `alice`, or `root on ash`.
    pub name: String,
}

/// What a browser is about to download.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DownloadRequest {
    /// The id of a recovery point.
    pub point: String,
}
