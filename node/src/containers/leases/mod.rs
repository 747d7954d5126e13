//! The node lease, which makes automatic failover safe. See `docs/design/points.md`.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`covering`] | the home of a session | binds its containers to the lease, and arms it |
//! | [`renewal`] | the same | renews the lease, or gives it up |
//! | [`handover`] | the same | lets a session go whose engine stays away |
//! | [`stops`] | the same | disarms sessions before this node or another one stops |
//! | [`ending`] | every node | tells when the lease of a session on a silent host ends |
//! | [`unleased`] | every host | notes the containers that may start without their group |
//! | [`watch`] | the leader of the control group | closes the leases of silent nodes |
//!
//! Must never: start a container of an armed session that the guard does not know.

mod covering;
mod ending;
mod handover;
mod renewal;
mod stops;
mod unleased;
mod watch;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use longshore_core::NodeId;
use longshore_core::Runtime;
use longshore_core::machine::GroupError;
use longshore_model::control::{Command, LeaseCommand, NodeLease, Reply};
use longshore_model::operations::SessionId;
use longshore_model::sessions::{HostTiming, SessionError};
use longshore_storage::Disk;
use tokio::sync::Mutex;
use tokio::sync::MutexGuard;

pub(crate) use unleased::Wanted;
pub(crate) use watch::LeaseWatch;

use super::projects::FrozenContainers;
use crate::core::Core;
use crate::fleet::presence::Presence;
use crate::fleet::ring::{PartitionRouter, PartitionRouterError};
use crate::ports::{Fence, GuardReport, LeaseOrder, PointTimings, VolumeError, VolumeHost};

/// Sessions that can be covered at the same time, at most.
const COVERS_AT_ONCE: usize = 32;
/// Time limit of one attempt at a renewal, so that another one fits into the shortest lease.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The smallest group that has a majority without one of its members.
const MAJORITY_WITHOUT_ONE: usize = 3;

/// Why the lease cannot be renewed, or a session cannot be covered. All may pass.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaseError {
    #[error("no guard runs there; start it with `longshore guard install`")]
    NoGuard,
    #[error("the node's lease is closed")]
    Closed,
    #[error("the disk of the volumes has stalled")]
    DiskStalls,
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

/// This node's side of the leases that make automatic failover safe. One per node.
pub(crate) struct Leases {
    core: Arc<Core>,
    presence: Arc<Presence>,
    router: PartitionRouter,
    host: Option<Arc<dyn VolumeHost>>,
    fence: Option<Arc<dyn Fence>>,
    frozen: Arc<FrozenContainers>,
    timings: PointTimings,
    renewing: Mutex<()>,
    /// One of them is held while a session is covered.
    turns: [Mutex<()>; COVERS_AT_ONCE],
    unleased: unleased::Unleased,
    closings: parking_lot::Mutex<ending::Closings>,
    is_stopping: AtomicBool,
}

/// Returns whether the control group has accepted the command.
async fn propose(core: &Core, command: LeaseCommand) -> Result<bool, GroupError> {
    Ok(core.group.propose(Command::Lease(command)).await? == Reply::Done)
}

/// The parts of the node that leases use.
pub(crate) struct LeaseParts {
    pub(crate) core: Arc<Core>,
    pub(crate) presence: Arc<Presence>,
    pub(crate) router: PartitionRouter,
    pub(crate) host: Option<Arc<dyn VolumeHost>>,
    pub(crate) fence: Option<Arc<dyn Fence>>,
    pub(crate) frozen: Arc<FrozenContainers>,
    pub(crate) timings: PointTimings,
    pub(crate) disk: Arc<dyn Disk>,
}

impl Leases {
    pub(crate) fn new(parts: LeaseParts) -> Arc<Self> {
        let LeaseParts { core, presence, router, host, fence, frozen, timings, disk } = parts;
        let unleased = unleased::Unleased::new(disk);
        Arc::new(Self {
            core,
            presence,
            router,
            host,
            fence,
            frozen,
            timings,
            renewing: Mutex::default(),
            turns: Default::default(),
            unleased,
            closings: parking_lot::Mutex::default(),
            is_stopping: AtomicBool::new(false),
        })
    }

    /// Whether the fleet is so large that every group keeps its majority without any one host.
    pub(crate) fn can_fail_over(&self) -> bool {
        self.core.group.with_state(|state| {
            let replicas = state.ring.as_ref().map_or(0, |ring| usize::from(ring.replication()));
            state.membership.members().count().min(replicas) >= MAJORITY_WITHOUT_ONE
        })
    }

    /// Whether the groups of a session would have their majorities at present without `home`.
    pub(crate) fn could_fail_over(&self, session: &SessionId, home: NodeId) -> bool {
        longshore_core::mutant!("keep-a-needless-lease" => return self.can_fail_over());
        let survives = |voters: Vec<NodeId>| {
            let left = voters.iter().filter(|node| **node != home && !self.presence.is_down(**node));
            2 * left.count() > voters.len()
        };
        let Ok(groups) = self.router.groups() else { return false };
        self.can_fail_over()
            && survives(self.core.group.status().voters.iter().map(|voter| voter.node).collect())
            && survives(self.router.members(groups.group_of(session.partition())))
    }

    fn own_timing(&self) -> HostTiming {
        let node_lease_ms = self.timings.node_lease.as_millis() as u64;
        HostTiming { node_lease_ms, is_explicit: self.timings.is_lease_explicit }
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
        let report = self.host()?.order(order).await;
        self.frozen.note(report.as_ref());
        report.ok_or(LeaseError::NoGuard)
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
