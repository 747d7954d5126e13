//! Recovery points on this node: it takes them of its own volumes, holds those of others, and
//! restores them. `docs/design/points.md` explains the whole.
//!
//! - [`scheduler`] runs on leaders: it begins jobs that are due, and reminds nodes of their work.
//! - [`runner`] does this node's steps of jobs: [`capture`], [`validate`], [`restore`] and
//!   [`verify`].
//! - [`keeper`] checks and repairs what this node holds, and [`collector`] deletes the rest.
//! - [`catalog`] keeps copies of the records beside the packs.
//! - [`offsite`] copies points to a target, and [`warm`] applies them to a standby's volumes.
//! - [`stored`] reads a point in a target, also without a node, and takes one from another fleet.
//! - [`store`] has the packs, [`peers`] moves them, [`source`] reads a point from its holders.
//!
//! Must never: write into a volume that a container has used, or delete a pack unless all groups
//! have answered.

mod ages;
mod blobs;
mod browsing;
mod caches;
mod calls;
mod capture;
mod catalog;
mod collector;
mod contents;
mod defaults;
mod deletion;
mod failover;
mod failure;
mod faults;
mod filling;
mod gaps;
mod generations;
mod hand_back;
mod handover;
mod holders;
mod keeper;
mod last_points;
mod loss;
mod names;
mod offsite;
mod pause_errors;
mod payload;
mod peers;
mod progress;
mod proof;
mod reading;
#[cfg(test)]
mod recorded_tests;
mod restore;
mod runner;
mod saved_runs;
mod scheduler;
mod source;
mod stopping;
mod stops;
mod store;
mod stored;
mod targets;
mod transfer;
mod uncovered;
mod validate;
mod verify;
mod warm;
mod way_back;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use longshore_core::NodeId;
use longshore_model::operations::SessionId;
use longshore_model::partition::WorkVersion;
use longshore_model::sessions::{SessionChange, SessionInfo, SessionRead, SessionReply};
use longshore_raft::transport::TransportRef;
use longshore_storage::{Disk, MinFreeSpace};
use longshore_volumes::{PointKeys, Root};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

pub(crate) use calls::Duty;
pub(crate) use catalog::CatalogPublisher;
pub(crate) use contents::Preview;
pub(crate) use defaults::OneCopy;
pub(crate) use deletion::{Deletion, Fate};
pub(crate) use failure::Failure;
pub(crate) use gaps::Gap;
pub(crate) use hand_back::{Order, Parcel, Plan, Stage};
pub(crate) use last_points::lacking_data;
pub(crate) use offsite::test_session;
pub(crate) use scheduler::Scheduler;
pub(crate) use stored::TargetSource;
pub(crate) use transfer::Imported;
pub(crate) use validate::Restoration;
pub(crate) use way_back::WayBack;

use crate::cache::Wholes;
use crate::containers::engines::{ExpectedContainers, Lifecycle};
use crate::containers::leases::Leases;
use crate::core::Core;
use crate::core::derived::DerivedByGroup;
use crate::core::turns::Turns;
use crate::docker::ContainerEngine;
use crate::fleet::presence::Presence;
use crate::fleet::ring::PartitionRouter;
use crate::offsite::Offsite;
use crate::ports::{PointTimings, VolumeHost};

/// Scheduled points that a node takes at the same time.
const SCHEDULED_AT_ONCE: usize = 2;
/// Automatic failovers for which a node fills volumes at the same time.
const FAILOVERS_AT_ONCE: usize = 4;
/// Sessions whose points a node uploads or drills at the same time.
const CHORES_AT_ONCE: usize = 2;
/// Requests for pieces of packs that a node has under way. The transport allows 64 to one peer, and
/// snapshots share them.
const PIECES_AT_ONCE: usize = 16;

/// What [`Points`] needs of the node.
pub(crate) struct PointsOptions {
    pub(crate) core: Arc<Core>,
    pub(crate) presence: Arc<Presence>,
    pub(crate) router: PartitionRouter,
    pub(crate) transport: TransportRef,
    pub(crate) expected: Arc<ExpectedContainers>,
    pub(crate) volumes: Option<Arc<dyn VolumeHost>>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) offsite: Offsite,
    pub(crate) wholes: Arc<Wholes>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) floor: MinFreeSpace,
    pub(crate) timings: PointTimings,
    pub(crate) stop: CancellationToken,
}

/// See the module's docs. One per node.
pub(crate) struct Points {
    core: Arc<Core>,
    presence: Arc<Presence>,
    router: PartitionRouter,
    transport: TransportRef,
    expected: Arc<ExpectedContainers>,
    volumes: Option<Arc<dyn VolumeHost>>,
    leases: Arc<Leases>,
    lifecycle: Arc<Lifecycle>,
    wholes: Arc<Wholes>,
    offsite: Offsite,
    timings: PointTimings,
    stop: CancellationToken,
    store: Arc<store::PackStore>,
    /// They also depend on the version of the control state.
    uncovered: DerivedByGroup<(WorkVersion, u64), Vec<uncovered::Gap>>,
    /// Duties with a task. True: it must look again when it is done.
    working: Mutex<BTreeMap<(SessionId, Duty), bool>>,
    scheduled: Semaphore,
    failing_over: Semaphore,
    pieces: Semaphore,
    chores: Semaphore,
    /// By session: held while its warm volumes are written or taken.
    warming: Turns,
    /// By volume: held while it is created under the name that a user gave it.
    naming: Turns,
    /// Held during the routine check of a pack, which limits their rate.
    checking: tokio::sync::Mutex<()>,
    /// By project: the last one that has not been finished.
    hand_backs: Mutex<BTreeMap<SessionId, Arc<hand_back::Transfer>>>,
    sightings: Mutex<loss::Sightings>,
    catalog: catalog::Catalog,
    /// The last recovery after which all nodes are known to have offered their copies.
    offered: AtomicU64,
}

impl Points {
    pub(crate) fn new(options: PointsOptions) -> Arc<Self> {
        let PointsOptions {
            core,
            presence,
            router,
            transport,
            expected,
            volumes,
            leases,
            lifecycle,
            wholes,
            offsite,
            disk,
            floor,
            timings,
            stop,
        } = options;
        Arc::new(Self {
            core,
            presence,
            router,
            transport,
            expected,
            volumes,
            leases,
            lifecycle,
            wholes,
            offsite,
            timings,
            stop,
            catalog: catalog::Catalog::new(Arc::clone(&disk)),
            offered: AtomicU64::new(0),
            uncovered: DerivedByGroup::default(),
            store: Arc::new(store::PackStore::new(disk, floor, timings.grace)),
            working: Mutex::default(),
            scheduled: Semaphore::new(SCHEDULED_AT_ONCE),
            failing_over: Semaphore::new(FAILOVERS_AT_ONCE),
            pieces: Semaphore::new(PIECES_AT_ONCE),
            chores: Semaphore::new(CHORES_AT_ONCE),
            warming: Turns::default(),
            naming: Turns::default(),
            checking: Default::default(),
            hand_backs: Mutex::default(),
            sightings: Mutex::default(),
        })
    }

    pub(crate) fn leases(&self) -> &Leases {
        &self.leases
    }

    pub(crate) fn presence(&self) -> &Presence {
        &self.presence
    }

    pub(crate) fn offsite(&self) -> &Offsite {
        &self.offsite
    }

    /// For new points. Every node and every snapshot has the data keys.
    fn keys(&self) -> Result<PointKeys, Failure> {
        let number = self.core.group.with_state(|state| Some(state.data_key()?.0));
        let keys = number.and_then(|number| self.keys_numbered(number));
        keys.ok_or_else(|| Failure::passing("this node has not received the fleet's record yet"))
    }

    fn keys_numbered(&self, number: u32) -> Option<PointKeys> {
        self.core.group.with_state(|state| {
            let key = state.data_keys().nth(number as usize)?;
            Some(PointKeys::new(self.core.fleet.0, &key.key_pem).numbered(number))
        })
    }

    /// Those that a stored root names.
    async fn keys_of(&self, root: &[u8]) -> Result<PointKeys, Failure> {
        let number = Root::key_number(root);
        if self.keys_numbered(number).is_none() {
            self.core.group.read_barrier().await.map_err(Failure::passing)?;
        }
        self.keys_numbered(number).ok_or_else(|| Failure::lasting(format!("the point needs the keys of rotation {number}; restore the fleet from a snapshot that was saved after it")))
    }

    fn name(&self, node: NodeId) -> String {
        self.core.name_of(node)
    }

    /// Whether a node is a member, and alive as far as this node knows.
    pub(crate) fn responds(&self, node: NodeId) -> bool {
        self.core.is_alive(node) && self.is_member(node)
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.core.group.with_state(|state| state.membership.get(node).is_some_and(|n| n.standing.is_member()))
    }

    fn host(&self) -> Result<(&dyn VolumeHost, &Arc<dyn ContainerEngine>), Failure> {
        let both = self.volumes.as_deref().zip(self.core.engine.as_ref());
        both.ok_or_else(|| Failure::lasting("the node runs without a Docker engine"))
    }

    async fn session(&self, name: &SessionId, with_values: bool) -> Result<Option<SessionInfo>, Failure> {
        let read = SessionRead::One { name: name.clone(), with_values };
        Ok(self.router.sessions(name.partition(), read).await?.pop())
    }

    async fn change(&self, name: &SessionId, change: SessionChange) -> Result<SessionReply, Failure> {
        Ok(self.router.change_session(name, change).await??)
    }
}
