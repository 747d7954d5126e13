//! How well the fleet is, and what to do about its problems.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Below this score, something is degraded.
const HEALTHY_MIN: u8 = 90;
/// Below this score, it is unhealthy.
const DEGRADED_MIN: u8 = 70;

/// A part of a node, or of the whole fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Component {
    /// The group that keeps the fleet's members and settings.
    Consensus,
    /// The groups that keep keys and operations.
    Data,
    Disk,
    Engine,
    /// The connections to other nodes, and their versions.
    Peers,
    Clock,
    /// Operations, runs, and requests of users.
    Work,
    Memory,
}

/// How serious a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Everything works, but may not for long.
    Warning,
    /// Something does not work.
    Error,
    /// The component does not work at all.
    Fatal,
}

/// A score in words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthState {
    Unhealthy,
    Degraded,
    /// The node does not respond.
    Unknown,
    Healthy,
}

/// Something that an operator must know or do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProblemView {
    /// Such as `engine-away`. Codes never change.
    pub code: String,
    pub component: Component,
    pub severity: Severity,
    /// Names of the nodes that have the problem. Empty: it concerns the whole fleet.
    pub nodes: Vec<String>,
    /// What is wrong.
    pub what: String,
    /// What to do about it.
    pub remedy: String,
    /// An operator has muted it, so it costs no points.
    #[serde(default)]
    pub muted: bool,
}

/// A muted problem. It counts again once the time is over, or if another node has it too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MuteView {
    pub code: String,
    /// `null`: a problem of the whole fleet.
    pub node: Option<String>,
    /// Unix time in ms.
    pub until_ms: u64,
    /// Who has muted it.
    pub by: String,
}

/// Mutes a problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MuteRequest {
    /// Such as `engine-away`.
    pub code: String,
    /// Names or ids of nodes. Empty: all that have the problem now.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// At most 30 days.
    pub for_ms: u64,
}

/// Which nodes' problems are no longer muted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct UnmuteQuery {
    /// Names or ids, separated by commas. Default: all.
    pub nodes: Option<String>,
}

/// Health of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeHealth {
    pub name: String,
    pub state: HealthState,
    /// The lowest score of its components, from 0 to 100. `null`: the node cannot be reached.
    pub score: Option<u8>,
    /// Components with problems, and their scores.
    pub components: BTreeMap<Component, u8>,
}

/// Health of the fleet, as the answering node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FleetHealth {
    pub state: HealthState,
    /// The lowest score of any node or component, from 0 to 100.
    pub score: u8,
    /// The most serious first.
    pub problems: Vec<ProblemView>,
    pub nodes: Vec<NodeHealth>,
    /// Muted problems, also those that nothing has at the moment.
    #[serde(default)]
    pub mutes: Vec<MuteView>,
}

impl Component {
    pub const ALL: [Self; 8] = [
        Self::Consensus,
        Self::Data,
        Self::Disk,
        Self::Engine,
        Self::Peers,
        Self::Clock,
        Self::Work,
        Self::Memory,
    ];

    /// The name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Consensus => "consensus",
            Self::Data => "data",
            Self::Disk => "disk",
            Self::Engine => "engine",
            Self::Peers => "peers",
            Self::Clock => "clock",
            Self::Work => "work",
            Self::Memory => "memory",
        }
    }
}

impl Severity {
    /// Points that a problem takes from the score of its component.
    pub fn cost(self) -> u8 {
        match self {
            Self::Warning => 15,
            Self::Error => 40,
            Self::Fatal => 100,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Error => "error",
            Self::Fatal => "fatal",
        }
    }
}

impl HealthState {
    pub fn of(score: u8) -> Self {
        match score {
            HEALTHY_MIN.. => Self::Healthy,
            DEGRADED_MIN.. => Self::Degraded,
            _ => Self::Unhealthy,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Unhealthy => "unhealthy",
            Self::Degraded => "degraded",
            Self::Unknown => "unknown",
            Self::Healthy => "healthy",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_in_json() {
        for component in Component::ALL {
            assert_eq!(serde_json::to_value(component).unwrap(), component.name());
        }
        for severity in [Severity::Warning, Severity::Error, Severity::Fatal] {
            assert_eq!(serde_json::to_value(severity).unwrap(), severity.name());
        }
        let states =
            [HealthState::Unhealthy, HealthState::Degraded, HealthState::Unknown, HealthState::Healthy];
        for state in states {
            assert_eq!(serde_json::to_value(state).unwrap(), state.name());
        }
    }

    #[test]
    fn one_warning_degrades_and_one_error_is_unhealthy() {
        let after = |severity: Severity| HealthState::of(100 - severity.cost());
        assert_eq!(HealthState::of(100), HealthState::Healthy);
        assert_eq!(after(Severity::Warning), HealthState::Degraded);
        assert_eq!(after(Severity::Error), HealthState::Unhealthy);
        assert_eq!(after(Severity::Fatal), HealthState::Unhealthy);
    }
}
