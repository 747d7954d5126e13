//! JSON types of registry credentials. No reply contains a password.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Credentials for a registry.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RegistryLogin {
    pub username: String,
    /// A password or an access token.
    pub password: String,
}

impl std::fmt::Debug for RegistryLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegistryLogin").field("username", &self.username).finish_non_exhaustive()
    }
}

/// A registry for which the fleet has credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegistryView {
    pub registry: String,
    pub username: String,
    /// Name of the node that received the credentials.
    pub set_by: String,
    pub set_at_ms: u64,
}
