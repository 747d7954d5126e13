//! The settings of a node, validated and complete.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use longshore_api::config::{
    ApiLimits, HistoryConfig, MetricsConfig, ProfileConfig, ProxyConfig, RingConfig, TracesConfig, WorkLimits,
};
use longshore_core::membership::NodeProfile;
use longshore_raft::consensus::config::Timings;

use super::PointTimings;

/// The version of this program.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The settings of one node.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The version that the node announces, and whose formats it knows. Always [`VERSION`], except
    /// in tests of upgrades.
    pub version: String,
    /// Where peers reach this node.
    pub advertise: SocketAddr,
    /// Where it listens for them.
    pub listen: SocketAddr,
    pub profile: ProfileConfig,
    pub ring: RingConfig,
    pub history: HistoryConfig,
    pub metrics: MetricsConfig,
    pub traces: TracesConfig,
    pub proxy: ProxyConfig,
    pub api_limits: ApiLimits,
    pub work_limits: WorkLimits,
    /// Disk space for layers. `None`: a quarter of the disk.
    pub image_bytes: Option<u64>,
    /// Whether the node deletes unneeded images that it has brought to its engine.
    pub prunes_images: bool,
    /// Whether a fleet that this node founds backs up its projects by default.
    pub default_backups: bool,
    /// Raft timings of the control group.
    pub timings: Timings,
    /// Raft timings of groups with partitions.
    pub partition_timings: Timings,
    pub point_timings: PointTimings,
    /// In a fleet of up to this many nodes, everybody exchanges heartbeats with everybody.
    pub small_fleet: usize,
    /// Size of the data in a segment of the log.
    pub segment_bytes: u32,
    /// Names of the settings that the user gave. All others have their defaults.
    pub given: BTreeSet<&'static str>,
}

impl NodeOptions {
    /// This node's profile in the fleet's records.
    pub(crate) fn node_profile(&self) -> NodeProfile {
        let ProfileConfig { name, zone, region, weight, labels } = self.profile.clone();
        let version = self.version.clone();
        NodeProfile { name, address: self.advertise, zone, region, labels, version, weight }
    }
}
