//! Recovery points on this node: it takes them of its own volumes, holds those of others, and
//! restores them. `docs/design/points.md` explains the whole.
//!
//! - [`scheduler`] runs on leaders: it begins jobs that are due, and reminds nodes of their work.
//! - [`runner`] does this node's steps of jobs: [`capture`], [`validate`], [`restore`] and
//!   [`verify`].
//! - [`keeper`] checks and repairs what this node holds, and [`collector`] deletes the rest.
//! - [`catalog`] keeps copies of the records beside the packs.
//! - [`offsite`] copies points to a target, and [`warm`] applies them to a standby's volumes.
//! - [`mirror`] serves the copies of mirrored images, and fails over to one. [`mirror_survey`] and
//!   [`mirror_state`] tell users about them.
//! - [`stored`] reads a point in a target, also without a node, and takes one from another fleet.
//! - [`store`] has the packs, [`peers`] moves them, [`source`] reads a point from its holders.
//!
//! | Word | Meaning |
//! |---|---|
//! | session | the record of an application's data: its volumes, points, schedule and job |
//! | home | the node that has a session's volumes |
//! | pack | an encrypted file with chunks of a point's files. Points share packs |
//! | root | the part of a point that lists its packs and volumes |
//! | holder | a node that stores a point's packs |
//! | hidden volume | the part of a point with images, mounted files and caches |
//! | switch | the log entry that replaces a session's volumes and runs |
//! | generation | a session's volumes between two switches |
//! | gap | a way in which data is unprotected, as `longshore status` reports it |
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
mod mirror;
mod mirror_figures;
mod mirror_state;
mod mirror_survey;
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
mod saved_records;
mod saved_runs;
mod scheduler;
mod source;
mod spreading;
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
pub(crate) use mirror::{CopyProgress, MirrorAction, MirrorRoom};
pub(crate) use mirror_figures::{LocalCopy, Readiness};
pub(crate) use mirror_state::{MirrorFacts, time_in_words};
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
const OFFSITE_TASKS_AT_ONCE: usize = 2;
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
    /// Runs requests for whole namespaces of the cache.
    pub(crate) wholes: Arc<Wholes>,
    pub(crate) disk: Arc<dyn Disk>,
    /// The disk space that the packs of recovery points must leave free.
    pub(crate) floor: MinFreeSpace,
    pub(crate) timings: PointTimings,
    pub(crate) stop: CancellationToken,
}

/// Takes, stores and restores the recovery points of this node. One per node.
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
    /// A cache of what each group's projects would lack after a restore.
    uncovered: DerivedByGroup<uncovered::StateVersions, Vec<uncovered::Gap>>,
    /// Each has one task.
    running_duties: Mutex<BTreeMap<calls::SessionDuty, calls::RunningDuty>>,
    scheduled_slots: Semaphore,
    failover_slots: Semaphore,
    piece_slots: Semaphore,
    offsite_slots: Semaphore,
    /// By session: held while its warm volumes are written or taken.
    warming: Turns,
    /// By volume: held while it is created under the name that a user gave it.
    naming: Turns,
    /// Held during the routine check of a pack, which limits their rate.
    checking: tokio::sync::Mutex<()>,
    /// By project: its last hand-back to Compose, until that is finished.
    hand_backs: Mutex<BTreeMap<SessionId, Arc<hand_back::Transfer>>>,
    sightings: Mutex<loss::Sightings>,
    catalog: catalog::Catalog,
    mirrors: mirror::Mirrors,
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
            running_duties: Mutex::default(),
            scheduled_slots: Semaphore::new(SCHEDULED_AT_ONCE),
            failover_slots: Semaphore::new(FAILOVERS_AT_ONCE),
            piece_slots: Semaphore::new(PIECES_AT_ONCE),
            offsite_slots: Semaphore::new(OFFSITE_TASKS_AT_ONCE),
            warming: Turns::default(),
            naming: Turns::default(),
            checking: Default::default(),
            hand_backs: Mutex::default(),
            sightings: Mutex::default(),
            mirrors: Default::default(),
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

    /// The keys that encrypt new points. They derive from the fleet's data key, which every node
    /// and every snapshot has.
    fn keys(&self) -> Result<PointKeys, Failure> {
        let number = self.core.group.with_state(|state| state.data_key().map(|(number, _)| number));
        let keys = number.and_then(|number| self.keys_numbered(number));
        keys.ok_or_else(|| Failure::transient("this node has not received the fleet's record yet"))
    }

    /// The keys of the rotation with this number, if this node knows of it.
    fn keys_numbered(&self, number: u32) -> Option<PointKeys> {
        self.core.group.with_state(|state| {
            let key = state.data_keys().nth(number as usize)?;
            Some(PointKeys::new(self.core.fleet.0, &key.key_pem).numbered(number))
        })
    }

    /// The keys that open a stored root.
    async fn keys_of(&self, root: &[u8]) -> Result<PointKeys, Failure> {
        let number = Root::key_number(root);
        if self.keys_numbered(number).is_none() {
            // This node's copy of the control state may lag behind a rotation.
            self.core.group.read_barrier().await.map_err(Failure::transient)?;
        }

        self.keys_numbered(number).ok_or_else(|| {
            Failure::lasting(format!(
                "the point needs the keys of rotation {number}; restore the fleet from a snapshot that was \
                 saved after it"
            ))
        })
    }

    fn name(&self, node: NodeId) -> String {
        self.core.name_of(node)
    }

    /// Whether a node is a member, and alive as far as this node knows.
    pub(crate) fn responds(&self, node: NodeId) -> bool {
        self.core.is_alive(node) && self.is_member(node)
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.core
            .group
            .with_state(|state| state.membership.get(node).is_some_and(|record| record.standing.is_member()))
    }

    /// Access to this host's volumes. Fails on a node without an engine.
    fn volume_host(&self) -> Result<&dyn VolumeHost, Failure> {
        match (self.volumes.as_deref(), &self.core.engine) {
            (Some(host), Some(_)) => Ok(host),
            _ => Err(Failure::no_engine()),
        }
    }

    /// Fails in the same cases as [`Self::volume_host`].
    fn engine(&self) -> Result<&Arc<dyn ContainerEngine>, Failure> {
        self.volume_host()?;
        self.core.engine.as_ref().ok_or_else(Failure::no_engine)
    }

    /// Reads a session's record from its group, without the values of its state.
    async fn session(&self, name: &SessionId) -> Result<Option<SessionInfo>, Failure> {
        let read = SessionRead::One { name: name.clone(), with_values: false };
        Ok(self.router.sessions(name.partition(), read).await?.pop())
    }

    async fn session_with_values(&self, name: &SessionId) -> Result<Option<SessionInfo>, Failure> {
        let read = SessionRead::One { name: name.clone(), with_values: true };
        Ok(self.router.sessions(name.partition(), read).await?.pop())
    }

    /// Commits a change to a session's record. A refusal by the log is a failure too.
    async fn change(&self, name: &SessionId, change: SessionChange) -> Result<SessionReply, Failure> {
        Ok(self.router.change_session(name, change).await??)
    }
}
