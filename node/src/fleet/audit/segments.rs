//! This node's copies of closed segments: blobs in a folder of their own.
//!
//! A damaged copy stays as it is, because it may be evidence: readers take another node's copy, and
//! `longshore audit verify` names the damaged one. If somebody removes the file, the node gets a
//! new copy.
//! Must never: delete a segment that a replica of this node lists.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_model::audit::SegmentId;
use longshore_model::audit::event::EVENT_BYTES_MAX;
use longshore_model::audit::segment::SEGMENT_BYTES;
use longshore_storage::{
    BlobDigest, BlobError, BlobLimits, BlobRefs, BlobReservation, BlobStore, Disk, MinFreeSpace,
};
use parking_lot::Mutex;

/// Subfolder of the data folder.
pub(super) const DIR: &str = "audit";
/// A segment is closed once it is full, so its last event can exceed the size.
pub(super) const COPY_BYTES_MAX: usize = SEGMENT_BYTES + EVENT_BYTES_MAX + 4_096;
const LIMITS: BlobLimits = BlobLimits {
    one_bytes: COPY_BYTES_MAX as u64,
    // The state of each group limits how many segments it lists.
    all_bytes: u64::MAX / 4,
    // A replica that moves to another node gets its copies from here meanwhile.
    keep: Duration::from_secs(3_600),
    settle: Duration::ZERO,
    // Room for the next segments of the log of commands. Less than other blobs leave: without its
    // audit log, the fleet refuses changes.
    floor: MinFreeSpace::Bytes(128 << 20),
};

/// The store of closed audit segments on this node's disk. One per node.
pub(crate) struct Segments {
    disk: Arc<dyn Disk>,
    /// `None` until there is something to save, or the folder is found.
    store: Mutex<Option<Arc<BlobStore>>>,
    opened: Instant,
}

impl Segments {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self { disk, store: Mutex::default(), opened: Instant::now() })
    }

    /// Saves a copy durably.
    pub(super) async fn save(self: &Arc<Self>, id: SegmentId, bytes: Vec<u8>) -> Result<(), BlobError> {
        self.blocking(move |this| {
            let store = this.open()?;
            let room = BlobReservation { bytes: Some(bytes.len() as u64), ..BlobReservation::default() };
            let mut writer = store.begin(room)?;
            writer.append(&bytes)?;
            match writer.finish(Some(BlobDigest(id.0)), this.now())? {
                Some(_) => Ok(()),
                None => Err(failed("saving a segment", io::Error::other("its digest is wrong"))),
            }
        })
        .await
    }

    /// The undamaged copy, if this node has one.
    pub(super) async fn read(self: &Arc<Self>, id: SegmentId) -> Result<Option<Vec<u8>>, BlobError> {
        let bytes = self.blocking(move |this| this.read_as_is(id)).await?;
        let is_right = |bytes: &Vec<u8>| *blake3::hash(bytes).as_bytes() == id.0;
        if bytes.as_ref().is_some_and(|bytes| !is_right(bytes)) {
            tracing::error!(%id, "a segment of the audit log is damaged; see `longshore audit verify`");
        }
        Ok(bytes.filter(is_right))
    }

    /// The copy as it is, damaged or not. Blocks.
    pub(super) fn read_as_is(&self, id: SegmentId) -> Result<Option<Vec<u8>>, BlobError> {
        let Some(store) = self.existing()? else { return Ok(None) };
        store.read_as_is(BlobDigest(id.0), COPY_BYTES_MAX + 1)
    }

    /// The segments of which this node has a copy.
    pub(super) async fn list(self: &Arc<Self>) -> Result<BTreeSet<SegmentId>, BlobError> {
        self.blocking(|this| {
            let store = this.existing()?;
            let blobs = store.map(|store| store.list()).unwrap_or_default();
            Ok(blobs.into_iter().map(|blob| SegmentId(blob.digest.0)).collect())
        })
        .await
    }

    /// The store's clock. Segments that are saved after this moment are not deleted by a
    /// [`Self::retain`] with it.
    pub(super) fn now(&self) -> Duration {
        Instant::now() - self.opened
    }

    /// Whether [`Self::retain`] may have something to delete.
    pub(super) fn has_old(&self) -> bool {
        self.store.lock().as_ref().is_some_and(|store| store.has_old(self.now()))
    }

    /// Deletes old copies that are not in `listed`, which was read after `as_of`. Returns their
    /// number.
    pub(super) async fn retain(
        self: &Arc<Self>,
        listed: BTreeSet<SegmentId>,
        as_of: Duration,
    ) -> Result<usize, BlobError> {
        self.blocking(move |this| {
            let Some(store) = this.existing()? else { return Ok(0) };
            let pinned = listed.into_iter().map(|id| BlobDigest(id.0)).collect();
            store.set_needs(BlobRefs { as_of, pinned, wanted: BTreeSet::new() });
            store.sweep(this.now())
        })
        .await
    }

    /// The store, if this node has ever saved a segment.
    fn existing(&self) -> Result<Option<Arc<BlobStore>>, BlobError> {
        if let Some(store) = &*self.store.lock() {
            return Ok(Some(Arc::clone(store)));
        }
        match self.disk.list(DIR) {
            Ok(_) => self.open().map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("opening the folder audit", error)),
        }
    }

    fn open(&self) -> Result<Arc<BlobStore>, BlobError> {
        let mut opened = self.store.lock();
        if let Some(store) = &*opened {
            return Ok(Arc::clone(store));
        }
        let store = Arc::new(BlobStore::open(Arc::clone(&self.disk), DIR, LIMITS, self.now())?);
        *opened = Some(Arc::clone(&store));
        Ok(store)
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, BlobError> + Send + 'static,
    ) -> Result<T, BlobError> {
        let this = Arc::clone(self);
        match Runtime::blocking(move || work(&this)).await {
            Ok(done) => done,
            Err(error) => Err(failed("running a blocking disk operation", error)),
        }
    }
}

fn failed(context: &str, source: io::Error) -> BlobError {
    BlobError::Io { context: context.to_owned(), source }
}
