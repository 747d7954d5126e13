//! What `doctor` and `validate` ask of nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::types::{MissingNode, Severity};

/// Has all keys of validations.
pub const VALIDATION_NAMESPACE: &str = "longshore-validate";
/// Lifetime of these keys.
pub const VALIDATION_KEY_TTL_MS: u64 = 600_000;
/// Most nodes that send a load or report their vitals. Each needs a connection.
pub const VALIDATED_NODES_MAX: usize = 16;
/// Most requests that one node sends for one load.
pub const LOAD_COUNT_MAX: u32 = 10_000;
/// Longest load, so that it ends soon after its client.
pub const LOAD_MS_MAX: u32 = 10_000;

/// A problem of health, configuration or security.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// Such as `engine-away`. Codes never change.
    pub code: String,
    pub severity: Severity,
    /// It concerns who can reach the fleet, not whether the fleet works.
    pub security: bool,
    /// Names of the nodes that have it. Empty: it concerns the whole fleet.
    pub nodes: Vec<String>,
    /// What is wrong, in the words of one of these nodes.
    pub what: String,
    /// What to do about it. May be empty.
    pub remedy: String,
    /// An operator has muted it, so it does not count.
    pub muted: bool,
}

/// What all nodes say about themselves and the fleet.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Checkup {
    /// Id of the fleet.
    pub fleet: String,
    /// Version of the answering node.
    pub version: String,
    /// Number of members.
    pub nodes: u32,
    /// Each problem once, the most serious first.
    pub findings: Vec<Finding>,
    /// Nodes that could not be examined.
    pub unknown: Vec<MissingNode>,
    /// Only admins get the findings about security.
    pub security_checked: bool,
}

/// Whose vitals a client wants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct VitalsQuery {
    /// At most 16 names or ids, separated by commas. Default: the first 16 living nodes.
    pub nodes: Option<String>,
}

/// How often something happened since a node started, and how long it took in all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TimeTotal {
    pub count: u64,
    pub sum_s: f64,
}

/// What a validation measures on one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct NodeVitals {
    pub name: String,
    pub version: String,
    pub kernel: String,
    pub processors: u32,
    /// Number of this start of its process.
    pub incarnation: u64,
    /// Its engine answers, and it takes new work.
    pub takes_work: bool,
    /// Anonymous memory of its process. `null`: the host does not tell.
    pub memory_bytes: Option<u64>,
    /// Bytes of the keys and values in its replicas.
    pub key_bytes: u64,
    /// Entries in the logs of its replicas.
    pub log_entries: u64,
    /// What its components hold, such as `tasks` and `operations`.
    pub counts: BTreeMap<String, u64>,
    pub commits: TimeTotal,
    pub log_syncs: TimeTotal,
    pub round_trips: TimeTotal,
    /// Its engine's answers to probes.
    pub probes: TimeTotal,
    /// Latencies of the work of other clients since its start: for each bucket, its upper bound in
    /// microseconds and its count.
    pub other_work: BTreeMap<u64, u64>,
    /// Groups with a replica here that have no living leader.
    pub groups_without_leader: u32,
}

/// The vitals of some nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct Vitals {
    pub nodes: Vec<NodeVitals>,
    /// Nodes that were asked, and did not answer within 3 s.
    pub missing: Vec<MissingNode>,
    /// All nodes of the fleet that have less than 15 % and 8 GiB of their memory or disk free.
    pub short_of_room: Vec<MissingNode>,
    /// Number of members.
    pub fleet_nodes: u32,
}

/// What each request of a load does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LoadWork {
    /// Submits a probe, and waits for its end.
    Probe,
    /// Sets a key in the namespace `longshore-validate`.
    Put,
    /// Reads such a key.
    Get,
}

/// Requests that nodes send at a steady rate, whether or not earlier ones have ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LoadRequest {
    pub work: LoadWork,
    /// The 1 to 16 nodes that share the sending.
    pub through: Vec<String>,
    /// Each node sends its probes to its own engine. Otherwise the fleet places them.
    #[serde(default)]
    pub local: bool,
    /// Number of all requests; at most 10,000 for each node.
    pub count: u32,
    /// Time over which they are spread; at most 10 s. 0: all at once.
    pub over_ms: u32,
}

/// What became of the requests of a load.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LoadResult {
    /// Of each request that succeeded, from the time at which it was due.
    pub latencies_us: Vec<u32>,
    /// Requests that were refused or failed, or whose node did not report.
    pub failed: u32,
    /// Probes that were accepted, and then vanished or did not end.
    pub lost: u32,
    /// Probes with more than one attempt.
    pub repeated: u32,
    /// The first error, with the name of its node.
    pub error: Option<String>,
}

impl LoadResult {
    /// Number of all requests.
    pub fn sent(&self) -> u32 {
        self.latencies_us.len() as u32 + self.failed + self.lost
    }

    /// Adds the result of another load.
    pub fn add(&mut self, other: Self) {
        self.latencies_us.extend(other.latencies_us);
        self.failed += other.failed;
        self.lost += other.lost;
        self.repeated += other.repeated;
        self.error = self.error.take().or(other.error);
    }
}
