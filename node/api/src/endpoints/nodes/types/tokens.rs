//! Join tokens.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A join token to create.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenCreate {
    /// Lifetime of the token in milliseconds: at most 30 days; default 1 hour.
    #[serde(default)]
    pub ttl_ms: Option<u64>,
    /// Number of nodes that may join with the token; default 1; 0: no limit.
    #[serde(default)]
    pub uses: Option<u32>,
}

/// A new join token.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TokenCreated {
    /// The token with its secret. It is shown only here: the fleet stores a hash.
    pub token: String,
    pub info: TokenView,
    /// The command to run on the new host.
    pub join_command: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TokenState {
    Valid,
    Expired,
    UsedUp,
    Revoked,
}

/// A join token, without its secret.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    pub id: String,
    pub state: TokenState,
    /// Number of nodes that have joined with the token.
    pub uses: u32,
    /// Number of nodes that may join with the token; 0: no limit.
    pub uses_max: u32,
    /// Remaining lifetime; 0 if the token has expired.
    pub expires_in_ms: u64,
}
