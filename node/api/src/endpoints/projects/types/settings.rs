//! What a compose file says about the protection of its project, and what the fleet does otherwise.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::{OffsiteSchedule, PointConsistency};

/// The top-level `x-longshore` of a compose file. What is `null` stays as it is; but automatic
/// failover, the mirror and `backup: false` end with the first deploy that no longer has them.
///
/// A change needs the same permissions as one of the project's session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ProjectSettings {
    /// `true`: a schedule, whatever the fleet's default is. `false`: none.
    pub backup: Option<bool>,
    pub every_ms: Option<u64>,
    pub keep_ms: Option<u64>,
    pub pause_ms: Option<u64>,
    pub hourly: Option<u16>,
    pub daily: Option<u16>,
    pub monthly: Option<u16>,
    pub consistency: Option<PointConsistency>,
    /// 0: no limit.
    pub quota_bytes: Option<u64>,
    /// The target `none`: nothing is copied.
    pub offsite: Option<OffsiteSchedule>,
    /// 0: no drills.
    pub drill_ms: Option<u64>,
    /// Turns automatic failover on. With fewer than three hosts, that takes effect with the third.
    pub max_loss_ms: Option<u64>,
    pub wait_ms: Option<u64>,
    pub warm: Option<bool>,
    /// Experimental: a second host has every synced write. Since release 0.30.0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub mirror: bool,
    /// With `mirror`: the least space to reserve on both hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror_bytes: Option<u64>,
    /// With `mirror`: only a command promotes it. Otherwise the fleet does, from three hosts on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub manual_failover: bool,
    /// 0: never.
    pub ttl_ms: Option<u64>,
    pub labels: BTreeMap<String, String>,
    pub state: BTreeMap<String, String>,
}

impl ProjectSettings {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Where the protection of a session comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SessionProtection {
    /// Its schedule is the fleet's default.
    pub default_schedule: bool,
    /// A user has turned its backups off.
    pub declined: bool,
    /// What the file of the last deploy has set, such as `backup.every`.
    pub file_keys: Vec<String>,
    /// A recovery point that is due is about to be complete, or its automatic failover to be armed.
    pub pending: bool,
}

/// What the fleet does for projects that say nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FleetDefaults {
    /// Each project with data gets scheduled backups.
    pub backups: bool,
}

/// Changes those defaults. `null` leaves one as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct DefaultsEdit {
    pub backups: Option<bool>,
}
