//! JSON types of users, roles, access tokens and certificates.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Limits of a role that a user or token has. Without limits, the role holds everywhere.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct GrantLimits {
    /// Operations must be in a session that matches one of these patterns, such as `ci-*`.
    pub sessions: Vec<String>,
    /// Work may go only to nodes with all of these labels.
    pub node_labels: BTreeMap<String, String>,
    /// Patterns for the allowed namespaces of the cache. Default: those of `sessions`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// Patterns for the allowed host names of routes. Default: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
}

/// A role that a user or token has, with its limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GrantView {
    pub role: String,
    pub sessions: Vec<String>,
    pub node_labels: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
}

/// A user to add.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserCreate {
    pub name: String,
    /// Processes with these numeric user ids act as this user, on every host.
    #[serde(default)]
    pub uids: Vec<u32>,
    #[serde(default)]
    pub roles: Vec<String>,
    /// Limits of all these roles.
    #[serde(default)]
    pub limits: GrantLimits,
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserView {
    pub name: String,
    pub uids: Vec<u32>,
    pub grants: Vec<GrantView>,
}

/// What a role allows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleUpdate {
    /// Such as `read` and `logs`.
    pub permissions: Vec<String>,
    /// Of the containers, the permissions hold only for those that the user created.
    #[serde(default)]
    pub own_containers: bool,
}

/// A role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoleView {
    pub name: String,
    pub permissions: Vec<String>,
    /// Of the containers, the permissions hold only for those that the user created.
    pub own_containers: bool,
    /// Every fleet has this role. It cannot be changed.
    pub built_in: bool,
}

/// An access token to create.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessTokenCreate {
    /// The user that the token acts as.
    pub user: String,
    /// Lifetime of the token in milliseconds: at most 366 days; default 90 days.
    #[serde(default)]
    pub ttl_ms: Option<u64>,
    /// The token can use only these roles; default: those of the user. It never has more rights
    /// than its user.
    #[serde(default)]
    pub roles: Vec<String>,
    /// Limits of all these roles.
    #[serde(default)]
    pub limits: GrantLimits,
}

/// A new access token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessTokenCreated {
    /// The token with its secret. It is shown only here: the fleet stores a hash.
    pub token: String,
    pub info: AccessTokenView,
}

impl fmt::Debug for AccessTokenCreated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessTokenCreated").field("info", &self.info).finish_non_exhaustive()
    }
}

/// An access token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessTokenView {
    pub id: String,
    pub user: String,
    /// The most that the token allows; absent: all that its user may do.
    pub grants: Option<Vec<GrantView>>,
    pub created_at_ms: u64,
    /// Remaining lifetime; 0 if the token has expired.
    pub expires_in_ms: u64,
}

/// A request for a user's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CertificateCreate {
    pub user: String,
    /// PKCS #10 in PEM. Only its key is used.
    pub signing_request: String,
}

/// A new certificate of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateView {
    pub user: String,
    /// 32 hexadecimal digits.
    pub serial: String,
    /// The certificate in PEM.
    pub certificate: String,
    /// The certificate, in PEM, of the authority that signed it.
    pub authority: String,
    pub expires_at_ms: u64,
}

/// A certificate that was revoked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateRevoked {
    pub serial: String,
}

/// An action, to find out whether a user may do it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AccessQuery {
    /// Name of the user.
    pub user: String,
    /// A permission, such as `exec`.
    pub action: String,
    /// Session of the operation.
    #[serde(default)]
    pub session: Option<String>,
    /// Node that would do the work.
    #[serde(default)]
    pub node: Option<String>,
    /// User who created the container; empty if the fleet knows none.
    #[serde(default)]
    pub owner: Option<String>,
}

/// Whether a user may do something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessDecision {
    pub allowed: bool,
    /// Why not.
    pub reason: Option<String>,
}

/// Who made this request, and what it may do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CallerView {
    /// Such as `alice`, or `root on n1`.
    pub name: String,
    /// Such as `uid 1001`; absent for root.
    pub credential: Option<String>,
    pub permissions: Vec<String>,
    /// The roles of the user, which can limit the permissions. Empty for root, which has no limits.
    pub grants: Vec<GrantView>,
    /// The most that the token allows; absent: all that its user may do.
    pub token_grants: Option<Vec<GrantView>>,
}
