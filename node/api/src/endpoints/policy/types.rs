//! JSON types of the policy.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// A revision of the policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyView {
    /// 0: the fleet has no policy, and allows every image.
    pub revision: u64,
    /// The document, in TOML.
    pub document: String,
    /// Who set it, such as `alice` or `root on n3`.
    pub set_by: String,
    pub set_at_ms: u64,
    pub note: String,
}

/// A revision of the policy, without its document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyRevisionView {
    pub revision: u64,
    pub set_by: String,
    pub set_at_ms: u64,
    pub note: String,
}

/// A policy to set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicyUpdate {
    /// The document, in TOML; at most 64 KiB.
    pub document: String,
    /// Changes the policy only if this is its current revision.
    #[serde(default)]
    pub if_revision: Option<u64>,
    /// Why it changes, such as the number of a ticket.
    #[serde(default)]
    pub note: String,
}

/// An earlier revision to set again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicyRollback {
    pub revision: u64,
    /// Changes the policy only if this is its current revision.
    #[serde(default)]
    pub if_revision: Option<u64>,
    #[serde(default)]
    pub note: String,
}

/// An image that somebody would use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PolicyQuery {
    pub image: String,
    /// `pull`, `run`, `push` or `tag`; default: `run`.
    #[serde(default)]
    pub action: Option<String>,
    /// Name of a user whose roles must allow the action, too.
    #[serde(default)]
    pub user: Option<String>,
}

/// Whether an image may be used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyDecisionView {
    /// Also true if the policy only observes.
    pub allowed: bool,
    /// The policy only observes, and would refuse it otherwise.
    pub would_refuse: bool,
    /// Why, such as `no policy rule allows it`.
    pub reason: String,
    /// Name of the rule that decided.
    pub rule: Option<String>,
    /// Revision of the policy; 0 if there is none.
    pub revision: u64,
    /// The image with its registry and tag.
    pub image: String,
    /// Whether all nodes use the digest that the tag has at the start of an operation.
    #[serde(default)]
    pub pins: bool,
    /// That digest at this moment. `null`: the registry does not answer, or the client may not
    /// pull.
    #[serde(default)]
    pub digest: Option<String>,
    pub warnings: Vec<String>,
}

/// A policy to compare with past operations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicyReplay {
    /// The document, in TOML.
    pub document: String,
    /// Only operations submitted at or after this time, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

/// What a policy would have refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyReplayView {
    /// Number of operations that were checked.
    pub operations: u32,
    /// Number of operations that the policy would have refused.
    pub refused: u32,
    /// The refusals by reason, most frequent first.
    pub reasons: Vec<PolicyRefusalView>,
    /// There were more operations than can be checked at once. The newest ones were checked.
    pub truncated: bool,
}

/// Operations that a policy would have refused for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyRefusalView {
    /// Such as `cannot run docker.io/bitnami/redis:7: no policy rule allows it`.
    pub reason: String,
    pub count: u32,
    /// Id of the latest one.
    pub operation: String,
}

/// A policy that allows the images that the fleet runs.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PolicySuggestion {
    /// The document, in TOML.
    pub document: String,
    /// Nodes whose containers are not considered, because they did not answer.
    pub missing: Vec<crate::types::MissingNode>,
}
