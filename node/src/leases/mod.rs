//! The node lease, which makes automatic failover safe. See `docs/design/points.md`.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`covering`] | the home of a session | binds its containers to the lease, and arms it |
//! | [`renewal`] | the same | renews the lease, or gives it up |
//! | [`watch`] | the leader of the control group | closes the leases of silent nodes |
//!
//! Must never: start a container of an armed session that the guard does not know.

mod covering;
mod renewal;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_core::machine::GroupError;
use longshore_model::control::{Command, LeaseCommand, NodeLease, Reply};
use longshore_model::sessions::SessionError;
use tokio::sync::Mutex;

pub(crate) use watch::LeaseWatch;

use crate::core::Core;
use crate::ports::{GuardReport, LeaseOrder, PointTimings, VolumeError, VolumeHost};
use crate::ring::{PartitionRouter, PartitionRouterError};

/// Sessions that can be covered at the same time, at most.
const COVERS_AT_ONCE: usize = 32;
/// Time limit of one attempt at a renewal, so that another one fits into the shortest lease.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Why the lease cannot be renewed, or a session cannot be covered. All may pass.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaseError {
    #[error("no guard runs there; start it with `longshore guard install`")]
    NoGuard,
    #[error("the node's lease is closed")]
    Closed,
    #[error("the control group does not answer in time")]
    Late,
    #[error(transparent)]
    Engine(#[from] VolumeError),
    #[error(transparent)]
    Control(#[from] GroupError),
    #[error(transparent)]
    Group(#[from] PartitionRouterError),
    #[error(transparent)]
    Session(#[from] SessionError),
}

/// See the module's docs. One per node.
pub(crate) struct Leases {
    core: Arc<Core>,
    router: PartitionRouter,
    host: Option<Arc<dyn VolumeHost>>,
    timings: PointTimings,
    renewing: Mutex<()>,
    /// One of them is held while a session is covered.
    turns: [Mutex<()>; COVERS_AT_ONCE],
}

/// Returns whether the control group has accepted the command.
async fn propose(core: &Core, command: LeaseCommand) -> Result<bool, GroupError> {
    Ok(core.group.propose(Command::Lease(command)).await? == Reply::Done)
}

impl Leases {
    pub(crate) fn new(
        core: Arc<Core>,
        router: PartitionRouter,
        host: Option<Arc<dyn VolumeHost>>,
        timings: PointTimings,
    ) -> Arc<Self> {
        Arc::new(Self { core, router, host, timings, renewing: Mutex::default(), turns: Default::default() })
    }

    /// # Errors
    /// [`LeaseError::NoGuard`].
    pub(crate) async fn check_guard(&self) -> Result<(), LeaseError> {
        self.order(LeaseOrder::Look).await.map(drop)
    }

    fn host(&self) -> Result<&dyn VolumeHost, LeaseError> {
        self.host.as_deref().ok_or(LeaseError::NoGuard)
    }

    async fn order(&self, order: LeaseOrder) -> Result<GuardReport, LeaseError> {
        self.host()?.order(order).await.ok_or(LeaseError::NoGuard)
    }

    /// According to this node's copy of the control state.
    fn own(&self) -> Option<NodeLease> {
        self.core.group.with_state(|state| state.leases.of(self.core.me))
    }

    /// Runs one change of the lease at a time.
    async fn alone<T>(&self, work: impl Future<Output = Result<T, LeaseError>>) -> Result<T, LeaseError> {
        let _alone = self.renewing.lock().await;
        Runtime::timeout(RENEWAL_TIMEOUT, work).await.map_err(|_| LeaseError::Late)?
    }
}
