//! What the containers of a project have used.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How far back the samples go.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum UsageSpan {
    #[default]
    Hour,
    Day,
}

/// Selects samples.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct UsageQuery {
    /// `hour` (default) or `day`.
    #[param(inline)]
    pub span: UsageSpan,
}

/// The use of a project over time. Each node forgets its part when it restarts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ProjectUsage {
    /// The time that one sample covers.
    pub step_ms: u64,
    /// Oldest first. Steps in which no container was measured have none.
    pub samples: Vec<UsageSample>,
    /// The nodes that did not answer. Their containers are missing.
    pub silent: Vec<String>,
}

/// The means of one step, of all containers together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct UsageSample {
    /// The beginning of the step.
    pub at_ms: u64,
    /// 1: one whole processor.
    pub processors: f64,
    pub memory_bytes: u64,
    /// Only requests for a host name count, not connections to published ports.
    pub requests_per_s: f64,
}
