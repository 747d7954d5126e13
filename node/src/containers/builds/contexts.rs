//! The contexts stored on this node. They come from clients, are read by the engine and by other
//! nodes, and are deleted when they are old and no longer needed.
//!
//! The replicated records tell which contexts are still needed by open builds. They are queried
//! only before something is deleted. Without an answer, contexts are kept.
//!
//! Must never: delete a context that an open build of this node's clients names, or prevent the
//! node from starting.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use longshore_core::{Instant, Runtime};
use longshore_storage::{
    BlobDigest, BlobError, BlobInfo, BlobLimits, BlobReader, BlobRefs, BlobReservation, BlobStore, Disk,
    MinFreeSpace,
};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::serving::ServingLimits;
use super::upload::Upload;
use crate::fleet::ring::OpenContexts;

/// Subfolder of the data folder.
const DIR: &str = "contexts";
/// How long a context is kept after its last use and after the end of the last build that names it.
const KEEP: Duration = Duration::from_secs(3_600);
/// Time limit between telling a client that a context exists and committing the build that names
/// it.
const SETTLE: Duration = Duration::from_secs(60);
/// Interval between searches for old contexts.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// How long the list of needed contexts is reused, and the time limit for reading it.
const REFS_MAX_AGE: Duration = Duration::from_secs(2);
const REFS_TIMEOUT: Duration = Duration::from_secs(10);
/// Most contexts received from clients at a time.
const UPLOADS_MAX: usize = 16;

/// Why this node cannot store or read a context.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContextError {
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// There is no space, and it is unknown which contexts can be deleted.
    #[error(
        "there is no space, and this node cannot find out which of its stored blobs are still needed: {why}"
    )]
    Unsure { why: String },
}

/// Reads from the fleet which contexts are needed by open builds.
type ReadRefs = Box<dyn Fn() -> BoxFuture<'static, Result<OpenContexts, String>> + Send + Sync>;

/// The time of an attempt and its result.
type TimedResult<I> = (I, Result<(), String>);

/// The build contexts that this node stores. One per node.
pub(crate) struct Contexts {
    disk: Arc<dyn Disk>,
    dir: &'static str,
    limits: BlobLimits,
    /// `None` until its folder can be opened.
    store: Mutex<Option<Arc<BlobStore>>>,
    /// Locked while the folder is being opened.
    opening: Mutex<()>,
    opened: Instant,
    read_refs: OnceLock<ReadRefs>,
    /// The last attempt to read the needed contexts.
    last_refs: tokio::sync::Mutex<Option<TimedResult<Instant>>>,
    pub(super) serving: ServingLimits,
    uploads: Arc<Semaphore>,
}

impl Contexts {
    /// Opens the store. `one_bytes` and `all_bytes` limit the size of one context and of all
    /// together. If the folder cannot be opened, each later use tries again.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        one_bytes: u64,
        all_bytes: u64,
        floor: MinFreeSpace,
    ) -> Arc<Self> {
        Self::open_at(disk, DIR, BlobLimits { one_bytes, all_bytes, keep: KEEP, settle: SETTLE, floor })
    }

    /// The same for other blobs, in this subfolder of the data folder.
    pub(crate) fn open_at(disk: Arc<dyn Disk>, dir: &'static str, limits: BlobLimits) -> Arc<Self> {
        let this = Self {
            disk,
            dir,
            limits,
            store: Mutex::default(),
            opening: Mutex::default(),
            opened: Instant::now(),
            read_refs: OnceLock::new(),
            last_refs: tokio::sync::Mutex::default(),
            serving: ServingLimits::default(),
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
        };
        if let Err(error) = this.store(Duration::ZERO) {
            tracing::error!(dir, %error, "cannot open a folder of blobs; what needs it waits until it can be opened");
        }
        Arc::new(this)
    }

    /// Sets how to read which contexts are needed. Before that, nothing is deleted.
    pub(crate) fn ask_needs_of(
        &self,
        ask: impl Fn() -> BoxFuture<'static, Result<OpenContexts, String>> + Send + Sync + 'static,
    ) {
        let _ = self.read_refs.set(Box::new(ask));
    }

    pub(crate) fn limits(&self) -> BlobLimits {
        self.limits
    }

    pub(crate) fn list(&self) -> Vec<BlobInfo> {
        self.store.lock().as_ref().map(|store| store.list()).unwrap_or_default()
    }

    /// Looks up a context for a client that may submit a build with it next.
    pub(crate) async fn claim(self: &Arc<Self>, digest: BlobDigest) -> Result<Option<BlobInfo>, BlobError> {
        self.with_store(move |store, now| store.claim(digest, now)).await
    }

    /// Looks up a context and renews the time of its last use.
    pub(super) async fn find(self: &Arc<Self>, digest: BlobDigest) -> Result<Option<BlobInfo>, BlobError> {
        Ok(self.read(digest).await?.map(|reader| BlobInfo { digest, bytes: reader.bytes() }))
    }

    /// The same, with a reader, which keeps it from being deleted.
    pub(crate) async fn read(self: &Arc<Self>, digest: BlobDigest) -> Result<Option<BlobReader>, BlobError> {
        self.with_store(move |store, now| store.read(digest, now)).await
    }

    /// Verifies a context before returning it. A damaged one counts as missing.
    pub(crate) async fn read_checked(
        self: &Arc<Self>,
        digest: BlobDigest,
    ) -> Result<Option<BlobReader>, BlobError> {
        self.with_store(move |store, now| store.read_checked(digest, now)).await
    }

    /// Starts to receive a context from a client. Returns `None` if too many are being received.
    /// `announced` is the size, if known.
    ///
    /// In addition to needed contexts, there is always space for one that this node has to build.
    /// Otherwise, two nodes that are full of contexts for each other's builds would wait for each
    /// other.
    pub(crate) async fn upload(
        self: &Arc<Self>,
        announced: Option<u64>,
    ) -> Result<Option<Upload>, ContextError> {
        let Ok(permit) = Arc::clone(&self.uploads).try_acquire_owned() else { return Ok(None) };
        let reservation =
            BlobReservation { bytes: announced, spare_bytes: self.limits.one_bytes, is_claimed: true };
        Upload::begin(self, reservation, Some(permit)).await.map(Some)
    }

    /// Starts a blob for this node's own use. `bytes`: its size, if known.
    pub(crate) async fn begin(self: &Arc<Self>, bytes: Option<u64>) -> Result<Upload, ContextError> {
        Upload::begin(self, BlobReservation { bytes, ..BlobReservation::default() }, None).await
    }

    /// The store's clock: the time since it was opened.
    pub(super) fn now(&self) -> Duration {
        Instant::now() - self.opened
    }

    /// Opens the store if needed. Blocks.
    fn store(&self, now: Duration) -> Result<Arc<BlobStore>, BlobError> {
        if let Some(store) = &*self.store.lock() {
            return Ok(Arc::clone(store));
        }
        let _lock = self.opening.lock();
        if let Some(store) = &*self.store.lock() {
            return Ok(Arc::clone(store));
        }
        let store = Arc::new(BlobStore::open(Arc::clone(&self.disk), self.dir, self.limits, now)?);
        *self.store.lock() = Some(Arc::clone(&store));
        Ok(store)
    }

    pub(super) async fn with_store<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Arc<BlobStore>, Duration) -> Result<T, BlobError> + Send + 'static,
    ) -> Result<T, BlobError> {
        let (this, now) = (Arc::clone(self), self.now());
        blocking(move || work(&this.store(now)?, now)).await
    }

    /// Updates the store's list of needed contexts, unless that was just done. The error tells why
    /// the list cannot be read.
    pub(super) async fn update_refs(self: &Arc<Self>) -> Result<(), String> {
        let mut last = self.last_refs.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(at, _)| Instant::now() - *at < REFS_MAX_AGE) {
            return result.clone();
        }
        let result = self.read_needed().await;
        *last = Some((Instant::now(), result.clone()));
        result
    }

    async fn read_needed(self: &Arc<Self>) -> Result<(), String> {
        let as_of = self.now();
        let read = self.read_refs.get().ok_or("this node is still starting")?;
        let open = Runtime::timeout(REFS_TIMEOUT, read()).await;
        let open = open.map_err(|_| format!("no answer within {} s", REFS_TIMEOUT.as_secs()))??;
        let as_set = |digests: BTreeSet<[u8; 32]>| digests.into_iter().map(BlobDigest).collect();
        let refs = BlobRefs { as_of, pinned: as_set(open.held), wanted: as_set(open.elsewhere) };
        let updated = self.with_store(move |store, _| {
            store.set_needs(refs);
            Ok(())
        });
        updated.await.map_err(|error| error.to_string())
    }

    /// Deletes old contexts that are not needed. Returns their number.
    async fn sweep(self: &Arc<Self>) -> Result<usize, ContextError> {
        if !self.with_store(|store, now| Ok(store.has_old(now))).await? {
            return Ok(0);
        }
        self.update_refs().await.map_err(|why| ContextError::Unsure { why })?;
        Ok(self.with_store(|store, now| store.sweep(now)).await?)
    }

    /// Deletes old contexts until stopped.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(SWEEP_INTERVAL.min(self.limits.keep)) => {}
            }
            match self.sweep().await {
                Ok(0) => {}
                Ok(dropped) => tracing::info!(dir = self.dir, dropped, "deleted old blobs"),
                Err(error) => {
                    tracing::warn!(dir = self.dir, %error, "cannot delete old blobs; retrying in a minute")
                }
            }
        }
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BlobError> + Send + 'static,
) -> Result<T, BlobError> {
    match Runtime::blocking(work).await {
        Ok(done) => done,
        Err(source) => Err(BlobError::Io { context: "running a blocking disk operation".to_owned(), source }),
    }
}

#[cfg(test)]
#[path = "contexts_tests.rs"]
mod tests;
