//! The node lease, which makes automatic failover safe. See `docs/design/points.md`.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`covering`] | the home of a session | binds its containers to the lease, and arms it |
//! | [`renewal`] | the same | renews the lease, or gives it up |
//! | [`unleased`] | every host | notes the containers that may start without their group |
//! | [`watch`] | the leader of the control group | closes the leases of silent nodes |
//!
//! Must never: start a container of an armed session that the guard does not know.

mod covering;
mod renewal;
mod unleased;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use longshore_core::NodeId;
use longshore_core::Runtime;
use longshore_core::machine::GroupError;
use longshore_model::control::{Command, LeaseCommand, NodeLease, Reply};
use longshore_model::operations::SessionId;
use longshore_model::sessions::SessionError;
use longshore_storage::Disk;
use tokio::sync::Mutex;
use tokio::sync::MutexGuard;

pub(crate) use unleased::Wanted;
pub(crate) use watch::LeaseWatch;

use crate::core::Core;
use crate::fleet::ring::{PartitionRouter, PartitionRouterError};
use crate::ports::{GuardReport, LeaseOrder, PointTimings, VolumeError, VolumeHost};

/// Sessions that can be covered at the same time, at most.
const COVERS_AT_ONCE: usize = 32;
/// Time limit of one attempt at a renewal, so that another one fits into the shortest lease.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Between the doubt and the close, and until the target of a failover has seen that.
const NOTICED_WITHIN: Duration = Duration::from_secs(1);
/// The smallest group that has a majority without one of its members.
const MAJORITY_WITHOUT_ONE: usize = 3;

/// Why the lease cannot be renewed, or a session cannot be covered. All may pass.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaseError {
    #[error("no guard runs there; start it with `longshore guard install`")]
    NoGuard,
    #[error("the node's lease is closed")]
    Closed,
    #[error("the control group does not answer in time")]
    Late,
    #[error("cannot change the notes of wanted containers: {0}")]
    Disk(String),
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
    unleased: unleased::Unleased,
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
        disk: Arc<dyn Disk>,
    ) -> Arc<Self> {
        let unleased = unleased::Unleased::new(disk);
        Arc::new(Self {
            core,
            router,
            host,
            timings,
            renewing: Mutex::default(),
            turns: Default::default(),
            unleased,
        })
    }

    /// Whether every group keeps its majority without any one host. Otherwise a lease would only
    /// let the loss of another host kill the containers.
    pub(crate) fn can_fail_over(&self) -> bool {
        self.core.group.with_state(|state| {
            let replicas = state.ring.as_ref().map_or(0, |ring| usize::from(ring.replication()));
            state.membership.members().count().min(replicas) >= MAJORITY_WITHOUT_ONE
        })
    }

    /// How long it takes from now until a node's lease is closed, if the node stays silent.
    pub(crate) fn closing_time(&self, node: NodeId) -> Duration {
        let ms =
            self.core.group.with_state(|state| state.leases.of(node)).map_or(self.lease_ms(), |it| it.ms);
        watch::closing_time(ms) + NOTICED_WITHIN
    }

    /// # Errors
    /// [`LeaseError::NoGuard`].
    pub(crate) async fn check_guard(&self) -> Result<(), LeaseError> {
        self.order(LeaseOrder::Look).await.map(drop)
    }

    async fn turn(&self, session: &SessionId) -> MutexGuard<'_, ()> {
        self.turns[usize::from(session.partition().0) % self.turns.len()].lock().await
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
