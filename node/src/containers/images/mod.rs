//! Images from host to host. See `docs/design/images.md`.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`providing`] | a host that needs an image | tries its engine, the fleet, and then a pull or build |
//! | [`requests`] | the same | says what operations, runs and services want of that |
//! | [`claims`] | the same | lets one host pull or build for all |
//! | [`waiting`] | the others | follows that host, and fetches the layers that it has finished |
//! | [`exporting`] | the source | stores the engine's image as blobs, and puts them on record |
//! | [`first_start`] | the same | lets a new project start before that |
//! | [`pushing`] | the node of a client | the same for uploaded layers |
//! | [`transfer`] | every node | fetches blobs, and loads them into the engine |
//! | [`saving`] | the home of a recovery point | puts blobs into the point, and takes them back |
//! | [`archive`] | | the formats of `save` and `load` |
//! | [`holding`] | holders | syncs, checks and keeps their blobs |
//! | [`planner`] | the control leader | decides what is needed, and who holds it |
//! | [`readiness`] | every host | has the images of a failover in its engine |
//! | [`pruning`] | the same | removes the images that it has brought |
//!
//! Must never: let an engine keep an image with other layers than its listing names, delete what a
//! silent group may need, or hold a layer in memory.

mod archive;
mod calls;
mod claims;
mod exporting;
mod first_start;
mod holding;
mod planner;
mod providing;
mod pruning;
mod pushing;
mod readiness;
#[cfg(test)]
mod recorded_tests;
mod requests;
mod saving;
mod transfer;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::control::{Command, RefusalKind, Reply};
use longshore_model::layers::*;
use longshore_raft::transport::TransportRef;
use longshore_storage::{BlobLimits, Disk, MinFreeSpace};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use self::calls::{Duty, DutyKind};
pub(crate) use self::planner::ImageRisk;
pub(crate) use self::providing::Sharing;
pub(crate) use self::readiness::PointImages;
pub(crate) use self::requests::Pull;
pub(crate) use self::saving::SavedImage;
use crate::containers::builds::{BuildRunner, Contexts};
use crate::core::Core;
use crate::core::turns::Turns;
use crate::docker::{ContainerEngine, EngineError, OnProgress, PullProgress};
use crate::fleet::ring::PartitionRouter;
use crate::ports::PointTimings;

/// Without `limits.images`, blobs may take this part of the disk.
const DISK_PART: u64 = 4;
/// Longer than an election. After it, a host goes on without the record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(4);
/// Images that a node exports, and that it copies as a holder, at a time.
const EXPORTS_AT_ONCE: usize = 2;
const COPIES_AT_ONCE: usize = 2;
/// Layers that it receives from clients at a time. Each needs the memory of a decoder.
const UPLOADS_AT_ONCE: usize = 8;

/// Why the fleet's images cannot be read or changed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LayersError {
    #[error("{0}")]
    Invalid(String),
    /// This node cannot store a blob.
    #[error("{0}")]
    NoRoom(String),
    /// It may work later.
    #[error("{0}")]
    Unavailable(String),
}

/// The parts of the node that [`Layers`] uses.
pub(crate) struct LayersParts {
    pub(crate) core: Arc<Core>,
    pub(crate) router: PartitionRouter,
    pub(crate) transport: TransportRef,
    pub(crate) builds: Arc<BuildRunner>,
    pub(crate) disk: Arc<dyn Disk>,
    /// The setting `limits.images`.
    pub(crate) bytes_max: Option<u64>,
    pub(crate) floor: MinFreeSpace,
    /// Blobs are kept and checked like the packs of recovery points.
    pub(crate) timings: PointTimings,
    pub(crate) stop: CancellationToken,
}

/// An image on one platform.
type VariantId = (ImageKey, Platform);

/// Stores image layers on this node, and exchanges them with other nodes. One per node.
pub(crate) struct Layers {
    parts: LayersParts,
    store: Arc<Contexts>,
    /// The layers of the listings that this node has read.
    listings: Mutex<BTreeMap<Blob, Arc<[Layer]>>>,
    /// What this node has claimed or copies.
    activities: Mutex<BTreeMap<VariantId, (PullProgress, calls::Exported)>>,
    /// When an export, and when a copy, that has failed may be tried again.
    export_after: Mutex<BTreeMap<VariantId, Instant>>,
    copy_after: Mutex<BTreeMap<VariantId, Instant>>,
    /// The layers of pushes that are under way, with the time of their last use.
    staged: Mutex<BTreeMap<Sha256, (Layer, Instant)>>,
    /// Blobs of new images that this node is about to read.
    checks_to_come: Mutex<BTreeSet<Blob>>,
    /// Counts this host's waits for the claims of others.
    claim_waits: TaskTracker,
    duties: readiness::Duties,
    brought: pruning::Ledger,
    /// By image and by blob.
    turns: Turns,
    exports: Semaphore,
    copies: Semaphore,
    uploads: Semaphore,
    /// A blob may be gone, or a claim abandoned.
    doubt: Notify,
}

fn no_progress() -> OnProgress {
    Arc::new(|_| {})
}

impl Layers {
    /// Starts its loops too. `prunes`: the setting `images.prune`.
    pub(crate) fn start(parts: LayersParts, prunes: bool) -> Arc<Self> {
        let of_disk = || parts.disk.space().map_or(u64::MAX, |it| it.bytes) / DISK_PART;
        let (all_bytes, floor) = (parts.bytes_max.unwrap_or_else(of_disk), parts.floor);
        // The record outlives the need by the whole grace period, so blobs need only a part of it.
        let keep = parts.timings.grace / 12;
        let limits = BlobLimits { one_bytes: all_bytes, all_bytes, keep, settle: Duration::ZERO, floor };
        let this = Arc::new(Self {
            store: Contexts::open_at(Arc::clone(&parts.disk), "layers", limits),
            parts,
            listings: Mutex::default(),
            activities: Mutex::default(),
            export_after: Mutex::default(),
            copy_after: Mutex::default(),
            staged: Mutex::default(),
            checks_to_come: Mutex::default(),
            claim_waits: TaskTracker::new(),
            duties: Default::default(),
            brought: Default::default(),
            turns: Turns::default(),
            exports: Semaphore::new(EXPORTS_AT_ONCE),
            copies: Semaphore::new(COPIES_AT_ONCE),
            uploads: Semaphore::new(UPLOADS_AT_ONCE),
            doubt: Notify::new(),
        });
        let weak = Arc::downgrade(&this);
        this.store.ask_needs_of(move || {
            let this = weak.upgrade();
            Box::pin(async move { this.ok_or("the node is stopping")?.blobs_to_keep().await })
        });
        Runtime::run_loop("unused layers", Arc::clone(&this.store).run(this.parts.stop.clone()));
        Runtime::run_loop("held layers", this.until_stopped(Box::pin(Arc::clone(&this).hold())));
        Runtime::run_loop("checks of layers", this.until_stopped(Box::pin(Arc::clone(&this).check())));
        Runtime::run_loop("image planner", this.until_stopped(Box::pin(Arc::clone(&this).plan())));
        if this.engine().is_ok() {
            Runtime::run_loop("ready images", this.until_stopped(Box::pin(Arc::clone(&this).stay_ready())));
            if prunes {
                Runtime::run_loop("old images", this.until_stopped(Box::pin(Arc::clone(&this).prune())));
            }
        }
        this
    }

    fn until_stopped(&self, work: crate::docker::BoxFuture<'static, ()>) -> impl Future<Output = ()> + use<> {
        let stop = self.parts.stop.clone();
        async move { stop.run_until_cancelled(work).await.unwrap_or_default() }
    }

    fn me(&self) -> NodeId {
        self.parts.core.me
    }

    fn name(&self, node: NodeId) -> String {
        self.parts.core.name_of(node)
    }

    fn engine(&self) -> Result<&Arc<dyn ContainerEngine>, EngineError> {
        self.parts.core.engine.as_ref().ok_or(EngineError::Disabled)
    }

    /// Whether all nodes know the records and the messages.
    fn is_shared(&self) -> bool {
        self.parts.core.formats.agreed() >= FormatLevel::V0_20
    }

    /// The interval of the loops that only look at this node's memory.
    fn pace(&self) -> Duration {
        self.parts.timings.survey_every.min(Duration::from_secs(10))
    }

    fn images<T>(&self, read: impl FnOnce(&StoredImages) -> T) -> T {
        self.parts.core.group.with_state(|state| read(&state.images))
    }

    /// Empty if it has no record.
    fn variant(&self, (key, platform): &VariantId) -> Variant {
        self.images(|all| all.get(key)?.variant_for(platform).cloned()).unwrap_or_default()
    }

    fn platform_of(&self, node: NodeId) -> Option<Platform> {
        self.parts.core.group.with_state(|state| Platform::of(state.membership.get(node)?))
    }

    /// The exports of containerd's store can lack blobs (moby/moby#49473).
    fn has_containerd_store(&self, node: NodeId) -> bool {
        self.parts.core.group.with_state(|state| {
            let facts = state.membership.get(node).and_then(|it| it.engine_facts());
            facts.is_some_and(|it| it.capabilities.contains("storage-driver:overlayfs"))
        })
    }

    /// Whether a node is a member, and alive as far as this one knows.
    fn responds(&self, node: NodeId) -> bool {
        let core = &self.parts.core;
        let standing = core.group.with_state(|state| Some(state.membership.get(node)?.standing));
        standing.is_some_and(|it| it.is_member()) && core.is_alive(node)
    }

    fn live_copies(&self, variant: &Variant) -> usize {
        variant.content.iter().flat_map(Content::copies).filter(|node| self.responds(*node)).count()
    }

    /// Returns whether this node has all changes of the records so far.
    async fn catch_up(&self) -> bool {
        matches!(Runtime::timeout(RECORD_TIMEOUT, self.parts.core.group.read_barrier()).await, Ok(Ok(_)))
    }

    /// Returns `false` if the record was not as the change expects.
    async fn change(&self, key: &ImageKey, change: ImageChange) -> Result<bool, LayersError> {
        let command = Command::Image(Box::new(ImageCommand { key: key.clone(), change }));
        match Box::pin(self.parts.core.group.propose(command)).await {
            Ok(Reply::Refused(it)) if it.kind == RefusalKind::Invalid => {
                Err(LayersError::Invalid(it.message))
            }
            Ok(reply) => Ok(reply == Reply::Done),
            Err(error) => {
                Err(LayersError::Unavailable(format!("cannot change the record of {key}: {error}")))
            }
        }
    }

    async fn change_variant(&self, id: &VariantId, change: VariantChange) -> Result<bool, LayersError> {
        self.change(&id.0, ImageChange::Variant(id.1.clone(), change)).await
    }
}
