//! Conditions of a scenario that the result of a run must meet.
//!
//! Checkers detect events that must never happen. Conditions ensure that enough did happen, so that
//! a scenario that no longer exercises its subject fails.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The conditions. `None` means unchecked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hold {
    /// Least number of acknowledged writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_writes: Option<u64>,
    /// Least number of answered reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_reads: Option<u64>,
    /// Least number of acknowledged operations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_operations: Option<u64>,
    /// Least number of terms with a leader, including the first one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_elections: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_elections: Option<u64>,
    /// Least number of faults that had an effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_faults: Option<u64>,
    /// Longest allowed time without an acknowledged write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_unavailability_over_ms: Option<u64>,
    /// Least values of the result's counters, such as `faults/kill` or `verified/hints`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub at_least: BTreeMap<String, u64>,
}

impl Hold {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
