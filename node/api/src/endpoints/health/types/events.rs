//! JSON types of what happens in the fleet.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Selects events. All fields are optional.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct FleetEventQuery {
    /// Only events at or after this time, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// Maximum number of events, the newest ones; at most 1000, the default.
    pub limit: Option<u32>,
}

/// Several nodes notice the same event within this time, and tell it in the same words.
pub const SAME_EVENT_MS: u64 = 10_000;

/// Something that happened in the fleet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FleetEventView {
    /// By the clock of the answering node, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// A sentence, such as `cedar does not respond`.
    pub what: String,
    /// The nodes that noticed it.
    pub nodes: Vec<String>,
}

/// What happened in the fleet, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FleetEventList {
    pub events: Vec<FleetEventView>,
    /// Nodes that did not answer. What only they noticed is missing.
    pub missing: Vec<String>,
}
