//! Fetches the blobs that this node lacks from other nodes, and loads images into the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::detector::PeerState;
use longshore_core::{NodeId, Runtime};
use longshore_model::image::ImageReference;
use longshore_model::layers::{Blob, Content, Layer, Listing};
use longshore_storage::{BlobDigest, BlobError, BlobInfo, BlobReader};
use parking_lot::Mutex;

use super::calls::Call;
use super::{Layers, LayersError, archive, no_progress};
use crate::containers::builds::{ContextAvailability, ContextError, ContextFetcher, FetchError};
use crate::docker::{EngineError, ImageStep, LocalImage, OnProgress, PullProgress};
use crate::wire;

/// Blobs of one image that are fetched at a time.
const BLOBS_AT_ONCE: usize = 3;
/// Nodes besides the holders that are asked for a blob, so that receivers become sources.
const OTHERS_ASKED: usize = 8;

/// By their digests. A reader keeps its blob from being deleted.
pub(super) type Readers = BTreeMap<[u8; 32], BlobReader>;

/// Where blobs come from.
#[derive(Clone)]
pub(super) struct Supply {
    pub(super) holders: BTreeSet<NodeId>,
    /// A blob that this node has is read before it counts.
    pub(super) verifies: bool,
    /// Blobs that it has just written, and whose digests it has computed on the way.
    pub(super) fresh: Readers,
}

impl Supply {
    pub(super) fn of(content: &Content, verifies: bool) -> Self {
        Self { holders: content.holders.keys().copied().collect(), verifies, fresh: Readers::new() }
    }
}

fn shuffle<T>(all: &mut [T]) {
    all.sort_by_cached_key(|_| Runtime::random_u64());
}

/// Sums the progress of the blobs of an image.
struct Tally {
    /// Bytes so far.
    blobs: Mutex<BTreeMap<Blob, u64>>,
    on_progress: OnProgress,
}

impl Tally {
    fn note(&self, blob: Blob, bytes: u64, step: ImageStep) {
        let mut blobs = self.blobs.lock();
        blobs.insert(blob, bytes);
        (self.on_progress)(PullProgress {
            layers_total: blobs.len() as u32,
            layers_done: blobs.iter().filter(|(blob, done)| blob.bytes == **done).count() as u32,
            current_bytes: blobs.values().sum(),
            total_bytes: blobs.keys().map(|blob| blob.bytes).sum(),
            step,
        });
    }
}

impl Layers {
    /// `what`: such as `layer 0a1b2c3d4e5f`.
    pub(super) fn store_error(&self, what: &str, error: impl Into<ContextError>) -> LayersError {
        let error = error.into();
        let hint = match &error {
            ContextError::Blob(BlobError::Full { .. } | BlobError::TooLarge { .. }) => {
                "raise limits.images there, or see what takes the space with `longshore image ls`"
            }
            ContextError::Blob(BlobError::NoSpace { .. }) => {
                "free space on the disk of its state directory, or lower limits.disk_floor"
            }
            _ => "check its log and its disk",
        };
        LayersError::NoRoom(format!("{} cannot store {what}: {error}; {hint}", self.name(self.me())))
    }

    /// In random order, but suspected holders last.
    fn sources(&self, holders: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let core = &self.parts.core;
        let members =
            core.group.with_state(|state| Vec::from_iter(state.membership.members().map(|it| it.id)));
        let (held, mut all): (Vec<_>, Vec<_>) =
            members.into_iter().filter(|node| *node != core.me).partition(|node| holders.contains(node));
        all.retain(|node| core.peer_state(*node) == PeerState::Alive);
        shuffle(&mut all);
        all.truncate(OTHERS_ASKED);
        all.extend(held);
        shuffle(&mut all);
        all.sort_by_cached_key(|node| core.peer_state(*node) != PeerState::Alive);
        all
    }

    pub(super) async fn blob(
        &self,
        blob: Blob,
        what: &str,
        supply: &Supply,
        on_progress: OnProgress,
    ) -> Result<BlobReader, LayersError> {
        if let Some(reader) = supply.fresh.get(&blob.digest) {
            return Ok(reader.clone());
        }
        let info = BlobInfo { digest: BlobDigest(blob.digest), bytes: blob.bytes };
        let _turn = self.turns.take(info.digest.to_string()).await;
        let here = match supply.verifies {
            true => self.store.read_checked(info.digest).await,
            false => self.store.read(info.digest).await,
        };
        // A new copy also replaces one that cannot be read.
        if let Some(reader) = here.ok().flatten().filter(|it| it.bytes() == blob.bytes) {
            return Ok(reader);
        }
        let mut reasons = vec![format!("{} has no intact copy", self.name(self.me()))];
        for node in self.sources(&supply.holders) {
            let shown = Arc::clone(&on_progress);
            let shown: OnProgress =
                Arc::new(move |it| shown(PullProgress { step: ImageStep::Fetching(node), ..it }));
            let fetcher = ContextFetcher {
                contexts: &self.store,
                transport: &self.parts.transport,
                on_progress: &shown,
                encode: |call| wire::encode(&Call::Blob(call)),
            };
            let availability = match self.responds(node) {
                true if supply.holders.contains(&node) => fetcher.query_holder(info, node).await,
                true => fetcher.query(info, node).await,
                false => ContextAvailability::Silent("it is down".to_owned()),
            };
            let why = match availability {
                ContextAvailability::Has => match fetcher.fetch(info, node).await {
                    Ok(reader) => return Ok(reader),
                    Err(FetchError::Here(error)) => return Err(self.store_error(what, error)),
                    Err(FetchError::Damaged) => "has sent a damaged copy".to_owned(),
                    Err(FetchError::Broken(why)) => format!("has stopped sending it ({why})"),
                },
                _ if !supply.holders.contains(&node) => continue,
                ContextAvailability::Missing => "lacks it".to_owned(),
                ContextAvailability::Silent(why) => format!("does not answer ({why})"),
            };
            reasons.push(format!("{} {why}", self.name(node)));
        }
        self.doubt.notify_one();
        Err(LayersError::Unavailable(format!("{what}: {}", reasons.join(", "))))
    }

    pub(super) async fn blobs(
        &self,
        layers: &[Layer],
        supply: &Supply,
        on_progress: &OnProgress,
    ) -> Result<Readers, LayersError> {
        let mut distinct = Vec::from_iter(BTreeMap::from_iter(layers.iter().map(|it| (it.blob, it.diff_id))));
        // Hosts that begin together then have different layers for each other.
        shuffle(&mut distinct);
        let blobs = Mutex::new(distinct.iter().map(|(blob, _)| (*blob, 0)).collect());
        let tally = &Arc::new(Tally { blobs, on_progress: Arc::clone(on_progress) });
        let fetches = stream::iter(distinct).map(|(blob, diff_id)| async move {
            let noted = Arc::clone(tally);
            let shown: OnProgress = Arc::new(move |it| noted.note(blob, it.current_bytes, it.step));
            let reader =
                Box::pin(self.blob(blob, &format!("layer {}", diff_id.short()), supply, shown)).await?;
            // One that this node had is no part of the transfer.
            tally.blobs.lock().retain(|other, done| *other != blob || *done > 0);
            Ok((blob.digest, reader))
        });
        fetches.buffer_unordered(BLOBS_AT_ONCE).try_collect().await
    }

    pub(super) async fn listing(&self, content: &Content) -> Result<Listing, LayersError> {
        let (what, supply) = ("the list of its layers", Supply::of(content, true));
        let reader = Box::pin(self.blob(content.listing, what, &supply, no_progress())).await?;
        let unreadable = || LayersError::Unavailable(format!("{} cannot read {what}", self.name(self.me())));
        self.read_listing(content.listing, reader).await.ok_or_else(unreadable)
    }

    async fn read_listing(&self, blob: Blob, reader: BlobReader) -> Option<Listing> {
        let read = move || Listing::from_bytes(&reader.piece(0, reader.bytes() as usize).ok()?);
        let listing = Runtime::blocking(read).await.ok()??;
        self.listings.lock().insert(blob, listing.layers.as_slice().into());
        Some(listing)
    }

    /// The layers of a listing that this node has, or has read.
    pub(super) async fn layers_here(&self, listing: Blob) -> Option<Arc<[Layer]>> {
        if let Some(known) = self.listings.lock().get(&listing) {
            return Some(Arc::clone(known));
        }
        let reader = self.store.read_checked(BlobDigest(listing.digest)).await.ok()??;
        Some(self.read_listing(listing, reader).await?.layers.into())
    }

    pub(super) async fn layers_of(&self, content: &Content) -> Result<Arc<[Layer]>, LayersError> {
        match self.layers_here(content.listing).await {
            Some(layers) => Ok(layers),
            None => Ok(self.listing(content).await?.layers.into()),
        }
    }

    /// Fetches and loads only the layers that the engine lacks. If it refuses that, all.
    pub(super) async fn load(
        &self,
        image: &ImageReference,
        content: &Content,
        fresh: Readers,
        on_progress: &OnProgress,
    ) -> Result<LocalImage, EngineError> {
        let unavailable = |error: LayersError| EngineError::ImageUnavailable {
            image: image.familiar(),
            detail: error.to_string(),
        };
        let (engine, listing) = (self.engine()?, self.listing(content).await.map_err(unavailable)?);
        let (diff_ids, name) = (listing.diff_ids(), image.loaded_name().unwrap_or_else(|| image.clone()));
        let mut skipped = engine.shared_layers(&diff_ids).await?.min(diff_ids.len());
        let supply = Supply { fresh, ..Supply::of(content, true) };
        loop {
            let began = Runtime::now();
            let blobs = self.blobs(&listing.layers[skipped..], &supply, on_progress).await;
            let (blobs, shown) = (blobs.map_err(unavailable)?, Arc::clone(on_progress));
            let (layers, bytes) = (diff_ids.len() as u32, blobs.values().map(BlobReader::bytes).sum());
            let on_bytes = Arc::new(move |done: u64| {
                let (current_bytes, step) = (done.min(bytes), ImageStep::Loading);
                shown(PullProgress {
                    layers_total: layers,
                    layers_done: layers,
                    current_bytes,
                    total_bytes: bytes,
                    step,
                });
            });
            // The transfer may have taken long.
            self.check_policy(image)?;
            match engine
                .load(image, &diff_ids, archive::join(&listing, &name, skipped, blobs, on_bytes.clone()))
                .await
            {
                Ok(local) => {
                    on_bytes(bytes);
                    let ms = began.elapsed().as_millis() as u64;
                    tracing::info!(%image, layers, skipped, bytes, ms, "loaded an image from the fleet");
                    return Ok(local);
                }
                Err(EngineError::BadImage { .. }) if skipped > 0 => skipped = 0,
                Err(EngineError::BadImage { image, detail }) => {
                    let detail = format!("the engine of {} refuses it: {detail}", self.name(self.me()));
                    return Err(EngineError::BadImage { image, detail });
                }
                Err(error) => return Err(error),
            }
        }
    }
}
