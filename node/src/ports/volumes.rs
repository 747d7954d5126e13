//! The port to the named volumes of a node's engine, and to the containers that use them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_volumes::VolumeFiles;

use super::leases::{GuardReport, LeaseOrder};
use crate::docker::{BoxFuture, EngineError, VolumeUser};

/// Why a volume cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
pub enum VolumeError {
    #[error("the engine has no volume {0:?}")]
    Missing(String),
    #[error("the engine has a volume {0:?} already")]
    Exists(String),
    #[error("a container uses volume {0:?}")]
    InUse(String),
    /// Do not retry.
    #[error("volume {volume:?} is not covered: {why}")]
    NotCovered { volume: String, why: String },
    /// Do not retry.
    #[error(
        "no guard runs there; start it with `longshore guard install`, or take a point with `--consistency stop`"
    )]
    NoGuard,
    #[error("cannot pause the containers: {0}")]
    Pause(String),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// What all calls of the port return.
pub type VolumeResult<'a, T> = BoxFuture<'a, Result<T, VolumeError>>;

/// Access to an engine's named volumes, and to the containers that use them.
pub trait VolumeHost: Send + Sync + 'static {
    /// The files of a `local` volume without options, or of one in a mirrored image. Others are
    /// never read: one that is not mounted looks like an empty folder.
    fn open<'a>(&'a self, volume: &'a str) -> VolumeResult<'a, Arc<dyn VolumeFiles>>;
    /// The same while the engine is away, from where the engine last had its volumes.
    fn open_without_engine<'a>(&'a self, volume: &'a str) -> VolumeResult<'a, Arc<dyn VolumeFiles>>;
    /// Creates an empty volume. Fails if the name is taken.
    fn create<'a>(&'a self, volume: &'a str, session: &'a str) -> VolumeResult<'a, Arc<dyn VolumeFiles>>;
    /// Removes a volume that no container refers to. A missing one is no error.
    fn remove<'a>(&'a self, volume: &'a str) -> VolumeResult<'a, ()>;
    /// Swaps the files of two volumes of the engine at once. No container may use either.
    fn swap<'a>(&'a self, volume: &'a str, other: &'a str) -> VolumeResult<'a, ()>;
    /// Free bytes for new volumes.
    fn free_bytes(&self) -> VolumeResult<'_, u64>;
    /// All containers with one of these volumes, also stopped ones, sorted by id.
    fn users<'a>(&'a self, volumes: &'a [String]) -> VolumeResult<'a, Vec<VolumeUser>>;
    /// Pauses running containers for `limit` at most, whatever becomes of the node. Those that are
    /// paused already stay so. Without containers, it tells whether pausing is possible.
    fn pause<'a>(&'a self, users: &'a [VolumeUser], limit: Duration) -> VolumeResult<'a, Box<dyn Pause>>;
    /// Tells the guard about the node's lease. `None`: no guard has answered.
    fn order(&self, order: LeaseOrder) -> BoxFuture<'_, Option<GuardReport>>;
}

/// Paused containers. They go on when this is dropped.
pub trait Pause: Send {
    /// Inodes of the files that their processes have mapped for writing.
    fn mapped(&self) -> BTreeSet<u64>;
    /// Lets them go on. Returns whether all have been paused until now.
    fn end(self: Box<Self>) -> BoxFuture<'static, bool>;
}

/// The times of recovery points and of failover. The simulator shortens them.
#[derive(Debug, Clone, Copy)]
pub struct PointTimings {
    /// How long a pack stays that no point needs. Also, how long a node must have been running
    /// before it removes a retained volume: that may have expired while the node was away.
    pub grace: Duration,
    /// How often a holder asks all groups which packs it needs.
    pub survey_every: Duration,
    /// How often a holder reads each pack.
    pub check_every: Duration,
    /// How long the containers of a session without a wait run without a renewal.
    pub node_lease: Duration,
    /// A setting has chosen it, so a session gets no wait unless a user chooses one.
    pub is_lease_explicit: bool,
    /// No session is handed over before its engine has been away for this long.
    pub engine_away_max: Duration,
}

impl Default for PointTimings {
    fn default() -> Self {
        Self {
            grace: Duration::from_hours(1),
            survey_every: Duration::from_mins(10),
            check_every: Duration::from_hours(7 * 24),
            node_lease: Duration::from_secs(8),
            is_lease_explicit: false,
            // An upgrade of Docker is shorter.
            engine_away_max: Duration::from_secs(45),
        }
    }
}
