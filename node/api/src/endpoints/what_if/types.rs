//! Questions and answers of `what-if`. They have only names, sizes and times.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// What happens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WhatIfEvent {
    #[default]
    Dies,
    /// With two hosts, their link; with one, all its links.
    Cut,
    Drain,
    /// Only in replies.
    Deploy,
}

/// A question. Without hosts and zone, each host dies in turn, and then each zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct WhatIfQuery {
    #[param(inline)]
    pub event: WhatIfEvent,
    /// Names or ids, with commas between them.
    pub hosts: Option<String>,
    /// All hosts of this zone.
    pub zone: Option<String>,
    /// A longer outage is a finding.
    pub max_down_ms: Option<u64>,
    /// A greater loss is a finding.
    pub max_loss_ms: Option<u64>,
    /// Projects whose findings do not count, with commas between them.
    pub allow: Option<String>,
    /// Leaves out the fixes, which take the most time.
    pub brief: bool,
}

/// From the best to the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WhatIfVerdict {
    Safe,
    #[default]
    Unknown,
    Findings,
}

/// An answer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WhatIfReport {
    pub verdict: WhatIfVerdict,
    /// The worst first. For a deploy: its own, and then the failures that it makes worse.
    pub forecasts: Vec<Forecast>,
    /// What the answer could not take into account, as sentences.
    pub unknown: Vec<String>,
    pub hosts: Vec<ForecastHost>,
}

/// A member, with the projects that run on it now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForecastHost {
    pub name: String,
    pub zone: Option<String>,
    pub responds: bool,
    pub projects: Vec<String>,
}

/// The consequences of one event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Forecast {
    pub event: WhatIfEvent,
    /// Such as `cedar dies`.
    pub title: String,
    /// The hosts that it takes away.
    pub hosts: Vec<String>,
    pub zone: Option<String>,
    pub verdict: WhatIfVerdict,
    pub summary: String,
    /// Those that notice it, the worst first. The runs of a session count as a project.
    pub projects: Vec<ProjectForecast>,
    /// The groups without a majority on the other hosts. 0 is the control group.
    pub lost_groups: Vec<u32>,
    pub findings: Vec<ForecastFinding>,
    pub notes: Vec<String>,
}

/// From the best to the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Comeback {
    /// Each service keeps a container.
    #[default]
    NeverStops,
    ByItself,
    /// Only if its newest recovery point is recent enough at that moment.
    Perhaps,
    WhenYouAct,
}

/// What becomes of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProjectForecast {
    pub name: String,
    pub comeback: Comeback,
    /// The services that have no container for some time.
    pub stopped: Vec<String>,
    /// Until the containers have started: at least, and at most.
    pub down_ms: Option<[u64; 2]>,
    /// The likeliest hosts of its new containers.
    pub hosts: Vec<String>,
    /// The hosts that it may get instead if loads change; at most eight. Only for a single event.
    pub other_hosts: Vec<String>,
    /// The latest writes that it loses: now, and at most. Without a schedule there is no most.
    pub loss_ms: Option<u64>,
    pub loss_max_ms: Option<u64>,
    /// Volumes, folders and caches of which nothing is left.
    pub loses_all: Vec<String>,
    /// `None`: it needs none.
    pub room: Option<ForecastRoom>,
}

/// Whether the new hosts have the memory and the disk for all that comes to them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ForecastRoom {
    Enough,
    Unknown,
    Lacking { host: String, is_disk: bool, needed_bytes: u64, free_bytes: u64 },
}

/// The kind of a finding, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    NoMajority,
    LosesAll,
    StaysDown,
    /// A drain cannot move it.
    StaysBehind,
    MayStayDown,
    NoAddress,
    NoRoom,
    LosesTooMuch,
    TooSlow,
}

/// Something that would not end well by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForecastFinding {
    pub kind: FindingKind,
    pub project: Option<String>,
    pub what: String,
    /// The command that removes it.
    pub now: Option<String>,
    /// If there is none: what is lacking.
    pub lacks: Option<String>,
    /// The command for the time after the event.
    pub afterwards: Option<String>,
    /// The request tolerates this finding.
    pub allowed: bool,
}

/// A file for `longshore-sim --scenario`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FleetScenario {
    pub toml: String,
}

/// Which projects to answer for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct HostLossQuery {
    /// Only this one. Its line then has the command that brings it back.
    pub project: Option<String>,
}

/// What the death of a project's host would do to that project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct HostLoss {
    pub project: String,
    pub host: String,
    /// A sentence that begins with `If HOST dies:`.
    pub line: String,
    /// A few words, for a table.
    pub brief: String,
}
