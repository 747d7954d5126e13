//! Timings and limits of a group, and the openraft configuration derived from them.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

/// A batch is closed at this many bytes. An entry is then at most this plus one command, and a
/// forwarded batch stays below the 4 MiB of `Lane::Control`.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;
/// An append request is closed at this many bytes of entries. With one more entry it still stays
/// below the 20 MiB of `Lane::Append`, and a slow link acknowledges it within the timeout.
pub(crate) const APPEND_BYTES_MAX: usize = 4 << 20;
/// Maximum entries per append request.
const APPEND_ENTRIES_MAX: u64 = 512;
/// Maximum append requests in flight to one follower.
pub(crate) const APPEND_PIPELINE_MAX: usize = 16;
/// With this many bytes of entries in flight to one follower, no more are sent. Enough to fill a
/// link of 1 Gbit/s with a round trip of 60 ms.
pub(crate) const APPEND_PIPELINE_BYTES_MAX: usize = 8 << 20;

/// Timings of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timings {
    pub heartbeat_ms: u64,
    /// The leader's lease lasts `election_max_ms`. Without the failure detector, a follower
    /// campaigns after the lease plus a random time between `election_min_ms` and
    /// `election_max_ms`.
    pub election_min_ms: u64,
    pub election_max_ms: u64,
    /// How long [`Group::propose`](super::group::Group::propose) and reads retry.
    pub propose_deadline: Duration,
    /// A client that sends nothing for this long, in log time, is forgotten.
    pub client_idle: Duration,
    /// Entries after which a snapshot is taken.
    pub snapshot_every_entries: u64,
    /// Entries kept in the log although a snapshot covers them, so that a follower that was briefly
    /// away needs no snapshot.
    pub keep_entries: u64,
    /// Maximum rate at which one snapshot is sent. `None`: unlimited.
    pub snapshot_bytes_per_s: Option<NonZeroU64>,
    /// How long the leader may delay the announcement of a commit, so that the next entries can
    /// carry it. Zero: no delay. A read through a follower is never delayed.
    pub commit_news_hold: Duration,
    /// When the group becomes quiescent. `None`: never.
    pub quiescence: Option<Quiescence>,
}

/// A quiescent group has no ticks, heartbeats or timers. It wakes when there is work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quiescence {
    /// The leader quiesces the group after this long without a request. It checks once per this
    /// interval, so the group becomes quiescent after one to two intervals.
    pub idle: Duration,
}

impl Timings {
    /// For the control group. There is only one, and its failover must be fast.
    pub fn control() -> Self {
        Self {
            heartbeat_ms: 200,
            // The failure detector finds dead leaders. `election_min_ms` is how long a candidate
            // waits for votes, and so for a voter's disk.
            election_min_ms: 1000,
            election_max_ms: 2000,
            propose_deadline: Duration::from_secs(10),
            client_idle: Duration::from_secs(3600),
            snapshot_every_entries: 10_000,
            keep_entries: 1_000,
            // Every node acts on the decisions of the control group.
            commit_news_hold: Duration::ZERO,
            // The snapshot is small, and everything waits for it.
            snapshot_bytes_per_s: None,
            quiescence: None,
        }
    }

    /// For all other groups, of which there are many. Their failover relies on the failure
    /// detector, not on these timings.
    pub fn partition() -> Self {
        // Waking costs one round of heartbeats, as much as half a second awake. A few idle seconds
        // are enough to keep groups in use from quiescing and waking all the time.
        let quiescence = Some(Quiescence { idle: Duration::from_secs(3) });
        Self {
            heartbeat_ms: 500,
            election_min_ms: 1500,
            election_max_ms: 3000,
            quiescence,
            // A few times the usual gap between two entries of a group in use.
            commit_news_hold: Duration::from_millis(20),
            ..Self::control()
        }
    }

    /// The openraft configuration for these timings.
    pub(crate) fn raft_config(&self, name: String) -> Result<Arc<Config>, ConfigError> {
        let config = Config {
            cluster_name: name,
            heartbeat_interval: self.heartbeat_ms,
            election_timeout_min: self.election_min_ms,
            election_timeout_max: self.election_max_ms,
            enable_pre_vote: Some(true),
            // The state machine is in memory, so a restarted leader must be elected again before it
            // serves.
            enable_leader_restore: Some(false),
            // A replica that can quiesce starts its timers when it wakes.
            enable_tick: self.quiescence.is_none(),
            enable_elect: self.quiescence.is_none(),
            // A leader that lost its quorum stays silent half of the time, so that the followers
            // that still hear it can elect another. A group that can quiesce does that itself
            // (`quiesce_leader.rs`): openraft would take quiescence for a lost quorum and keep a
            // waking leader silent.
            quorum_loss_probe_interval: self.quiescence.is_none().then_some(2 * self.election_max_ms),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every_entries),
            max_in_snapshot_log_to_keep: self.keep_entries,
            purge_batch_size: (self.snapshot_every_entries / 8).clamp(1, 256),
            max_payload_entries: APPEND_ENTRIES_MAX,
            // A learner that lacks fewer entries than this counts as caught up and can be given a
            // vote.
            replication_lag_threshold: 1000,
            api_channel_size: Some(4096),
            notification_channel_size: Some(4096),
            api_batch_capacity: Some(256),
            install_snapshot_timeout: SNAPSHOT_STEP_TIMEOUT.as_millis() as u64,
            ..Config::default()
        };
        debug_assert!(config.allow_log_reversion.is_none(), "a replica that lost entries needs a new id");
        Ok(Arc::new(config.validate()?))
    }
}

/// Time limit for one append request. The failure detector finds dead peers, so this only bounds
/// how long a malfunctioning peer can hold up its pipeline.
pub(crate) const APPEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the very first append request to a learner. A node that is joining may not
/// listen yet. It is never suspected, and no later request reveals the loss.
pub(crate) const FIRST_APPEND_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for one chunk of a snapshot. Installing it may take ten times as long.
pub(crate) const SNAPSHOT_STEP_TIMEOUT: Duration = Duration::from_secs(5);
