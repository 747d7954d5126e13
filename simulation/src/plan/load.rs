//! What clients do, and how often.

use serde::{Deserialize, Serialize};

use super::applications::{ApplicationLoad, ProjectShape};
use super::is_zero;
use super::mirrored::MirroredLoad;
use super::restores::RestoreLoad;
use crate::random::Latency;

/// What clients do during the whole run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Load {
    /// Number of clients. Each makes one call at a time, to one node. It switches to another node
    /// after failures, and sometimes at random.
    pub clients: u32,
    /// Pause between two calls of a client.
    pub think: Latency,
    /// Number of registers (labels of nodes) that clients write and read. Few, so that clients
    /// conflict.
    pub keys: u32,
    /// Relative frequencies of the kinds of calls.
    pub writes: u32,
    pub reads: u32,
    pub pulls: u32,
    /// Runs of containers (kept or not) and changes of them.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub runs: u32,
    /// Creating and revoking join tokens, listing operations and nodes.
    pub others: u32,
    /// Time after which a client stops waiting for a reply and treats the outcome as unknown.
    pub timeout_ms: u64,
    /// Calls for ring keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ring: Option<RingLoad>,
    /// Clients that are not root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<UserLoad>,
    /// Redis clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheLoad>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transactions: Option<TransactionLoad>,
    /// Applications with recovery points, and their operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub points: Option<PointLoad>,
    /// The load on runs that are scaled, sorted by time. Empty: there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub demands: Vec<Demand>,
    /// Whether two clients validate the fleet, again and again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub validates: bool,
    /// Whether a client deploys projects, again and again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deploys: bool,
    /// Whether an operator rotates the keys, again and again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rotates: bool,
    /// Whether one developer removes projects, and another asks for what they leave.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_owners: bool,
    /// Whether the fleet has default backups, and a user changes the protection of projects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protects: bool,
    /// Projects whose operator follows the plan. There are no other clients then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applications: Option<ApplicationLoad>,
    /// An operator who brings new images. There are no other clients then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub images: Option<ImageLoad>,
    /// An operator who restores and moves one project. There are no other clients then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restores: Option<RestoreLoad>,
    /// Whether the hosts only mirror an image. They form no fleet then, and the seed draws the faults.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mirror: bool,
    /// An operator with one mirrored project. There are no other clients then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirrored: Option<MirroredLoad>,
    /// Periods in which clients start no calls, sorted by time. The last one may extend beyond the
    /// fault phase.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calms: Vec<Calm>,
}

impl Load {
    /// The project with this name among the applications.
    pub fn project(&self, name: &str) -> Option<&ProjectShape> {
        self.applications.as_ref()?.projects.iter().find(|project| project.name == name)
    }

    /// Whether there are runs or operations that the usual clients have not submitted.
    pub fn has_own_runs(&self) -> bool {
        let has_projects = self.deploys || self.rotates || self.has_owners || self.protects;
        self.points.is_some() || !self.demands.is_empty() || self.validates || has_projects
    }
}

/// Calls for ring keys. Frequencies are relative to those of [`Load`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RingLoad {
    /// Number of keys that are never deleted.
    pub steady: u32,
    /// Number of keys that are sometimes deleted.
    pub volatile: u32,
    /// Percentage of the calls that use the hot key.
    pub hot_percent: u32,
    pub gets: u32,
    pub sets: u32,
    /// Compare-and-set.
    pub swaps: u32,
    pub deletes: u32,
}

/// Clients that act as users with different roles. Root changes the policy and revokes access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserLoad {
    /// Number of clients. Each acts as one user after another.
    pub clients: u32,
    /// Pause between two calls of a client.
    pub think: Latency,
    /// Pause of root between two changes.
    pub changes: Latency,
}

/// Redis clients. They do not pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CacheLoad {
    pub clients: u32,
    /// Pause between two steps of a client.
    pub think: Latency,
    /// Whether they write more than a namespace holds. That needs log segments of 2 MiB.
    pub fills: bool,
    /// The only fault is one partition. Then the later of two concurrent writes must win.
    pub has_one_partition: bool,
}

/// Clients that run transactions and scripts in a whole namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TransactionLoad {
    pub clients: u32,
    /// Pause between two calls of a client.
    pub think: Latency,
}

/// The operator of applications with recovery points.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PointLoad {
    /// Pause between two commands.
    pub think: Latency,
    /// The packs of one host rot.
    pub rots: bool,
    /// Nodes can find out that a host has no power, as with `fence.command`.
    #[serde(default)]
    pub fences: bool,
    /// Some orders to guards take seconds.
    #[serde(default)]
    pub has_busy_guards: bool,
    /// The points are copied to a bucket, and applied to warm standbys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_target: bool,
}

/// The operator who deploys, builds, pushes and pulls images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImageLoad {
    /// Pause between two commands.
    pub think: Latency,
    /// How long the fleet keeps an image that nothing needs. Its other periods follow from this.
    pub grace_ms: u64,
}

/// The load of a run from a time on, which is relative to the formation of the fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Demand {
    pub at_ms: u64,
    /// In thousandths of a processor.
    pub load: u64,
    pub reporting: Reporting,
}

/// What the fleet learns of a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reporting {
    True,
    /// Reports name the highest load that the API accepts.
    Absurd,
    /// There are no reports, and hosts do not show what half of the containers use.
    Silent,
}

/// A period without new calls. Times are relative to the formation of the fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Calm {
    pub from_ms: u64,
    pub to_ms: u64,
}
