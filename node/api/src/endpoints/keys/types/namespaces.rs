//! Types of the settings of namespaces.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::BytesView;

/// What a read sees, unless its connection asks for something else.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
pub enum ReadConsistency {
    /// Every write that was acknowledged to anybody
    Strong,
    /// The writes through the same host, and never an earlier state than before
    #[default]
    Session,
    /// Whatever the nearest replica has; also without a quorum
    Eventual,
}

/// What becomes of a write while its group has no quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
pub enum OnQuorumLoss {
    /// It fails
    #[default]
    Reject,
    /// A replica keeps it on its own disk, and the group merges it later; needs `eventual`
    Accept,
}

/// Which keys are removed when a namespace is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
pub enum EvictionPolicy {
    /// Those that were not read for the longest time
    Lru,
    /// Those that are read least often
    Lfu,
    /// Those that expire first; keys that never expire stay
    Ttl,
    /// None: writes are refused
    Noeviction,
}

/// Settings of a new namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NamespaceCreate {
    /// Fixed when the namespace is created.
    pub consistency: ReadConsistency,
    /// By default `lfu`, or `noeviction` if the consistency is `strong`.
    pub eviction: Option<EvictionPolicy>,
    /// Memory for one copy of the keys; by default 1 GiB.
    pub max_bytes: Option<u64>,
    /// The life of keys that are written without one; with 0 they stay. By default an hour, or 0
    /// if the consistency is `strong`.
    pub default_ttl_ms: Option<u64>,
    /// Fixed when the namespace is created.
    pub on_quorum_loss: OnQuorumLoss,
    /// How long a Redis client waits for a quorum; by default 3 s.
    pub write_timeout_ms: Option<u64>,
    /// How old the state may be that an `eventual` read shows; by default, and with 0, any.
    pub max_staleness_ms: Option<u64>,
    /// Fixed when the namespace is created.
    pub encrypt: bool,
    /// By default true.
    pub compress: Option<bool>,
    /// All keys are in one Raft group, which gives them transactions, scripts, hashes and sets.
    /// Reads are `strong`, and `max_bytes` is reserved: by default 128 MiB.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub whole: bool,
}

/// Changes of a namespace. Absent fields stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NamespaceUpdate {
    pub eviction: Option<EvictionPolicy>,
    pub max_bytes: Option<u64>,
    /// 0: keys that are written without a life stay.
    pub default_ttl_ms: Option<u64>,
    pub write_timeout_ms: Option<u64>,
    /// 0: no limit.
    pub max_staleness_ms: Option<u64>,
    /// For values that are written from now on.
    pub compress: Option<bool>,
}

/// A namespace with settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NamespaceView {
    pub name: String,
    pub consistency: ReadConsistency,
    pub eviction: EvictionPolicy,
    pub max_bytes: u64,
    pub default_ttl_ms: Option<u64>,
    #[serde(default)]
    pub on_quorum_loss: OnQuorumLoss,
    #[serde(default)]
    pub write_timeout_ms: u64,
    pub max_staleness_ms: Option<u64>,
    #[serde(default)]
    pub encrypt: bool,
    #[serde(default)]
    pub compress: bool,
    /// Whether small values are compressed with a dictionary, which is made from the first 1,000.
    #[serde(default)]
    pub has_dictionary: bool,
    #[serde(default)]
    pub whole: bool,
    /// The Raft group of a whole namespace, and the project whose service it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Absent if some group cannot be reached.
    pub keys: Option<u64>,
    /// Memory of one copy of the keys.
    pub bytes: Option<u64>,
}

/// What the Redis clients do, on all nodes together.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CacheActivity {
    /// Those that have settings or were used, the busiest first; at most 100.
    pub namespaces: Vec<NamespaceActivityView>,
    /// Nodes that did not answer. Their clients are not counted.
    pub missing_nodes: Vec<String>,
}

/// The use of a namespace. Rates count keys, over two seconds that ended at most two seconds ago.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NamespaceActivityView {
    pub name: String,
    pub reads_per_s: f64,
    /// Share of these reads that found their key. Absent without reads.
    pub hit_rate: Option<f64>,
    pub writes_per_s: f64,
    pub evictions_per_s: f64,
    /// Since the nodes started.
    pub evictions: u64,
    /// Absent if some group cannot be reached.
    pub keys: Option<u64>,
    /// Memory of one copy of the keys.
    pub bytes: Option<u64>,
    /// Absent if the namespace has no settings.
    pub max_bytes: Option<u64>,
    /// The most requested first.
    pub hot_keys: Vec<HotKeyView>,
}

/// A key that is requested often.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HotKeyView {
    /// Its first 128 bytes.
    pub key: BytesView,
    /// Reads and writes, estimated from a sample.
    pub per_s: f64,
}
