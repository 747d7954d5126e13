//! Stores an image of this host's engine as blobs, and puts them on record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::image::ImageReference;
use longshore_model::layers::*;
use longshore_storage::BlobDigest;

use super::archive::{self, ArchiveError, ImageConfig};
use super::calls::Exported;
use super::claims::Activity;
use super::providing::Wanted;
use super::transfer::{Readers, Supply};
use super::{Layers, LayersError, no_progress};
use crate::docker::{EngineError, ImageStep, PullProgress};

/// Listings that a node fetches to learn which layers the fleet has: those of the same repository
/// first, then the newest.
const LISTINGS_FETCHED_MAX: usize = 32;

/// Layers that the fleet has.
#[derive(Default)]
pub(super) struct KnownLayers {
    pub(super) layers: BTreeMap<Sha256, Layer>,
    holders: BTreeMap<Blob, BTreeSet<NodeId>>,
}

impl KnownLayers {
    pub(super) fn supply(&self, layers: &[Layer], verifies: bool) -> Supply {
        let holders = layers.iter().filter_map(|layer| self.holders.get(&layer.blob)).flatten();
        Supply { holders: holders.copied().collect(), verifies, fresh: Readers::new() }
    }
}

impl Layers {
    pub(super) async fn known_layers(&self, image: &ImageReference) -> KnownLayers {
        let mut all = Vec::new();
        self.images(|images| {
            for (key, record) in images.all() {
                let rank = (key.image().repository() == image.repository(), record.number);
                all.extend(record.contents().map(|(_, content)| (rank, content.clone())));
            }
        });
        all.retain(|(_, content)| content.copies().any(|node| self.responds(node)));
        all.sort_by_key(|(rank, _)| std::cmp::Reverse(*rank));
        let mut known = KnownLayers::default();
        for (place, (_, content)) in all.into_iter().enumerate() {
            if place >= LISTINGS_FETCHED_MAX && !self.listings.lock().contains_key(&content.listing) {
                continue;
            }
            for layer in self.layers_of(&content).await.unwrap_or_default().iter() {
                known.layers.entry(layer.diff_id).or_insert(*layer);
                known.holders.entry(layer.blob).or_default().extend(content.copies());
            }
        }
        known
    }

    pub(super) fn archive_error(&self, what: &str, error: ArchiveError) -> LayersError {
        let text = format!("{}: {error}", self.name(self.me()));
        match error {
            ArchiveError::Store(error) => self.store_error(what, error),
            ArchiveError::Broken(_) => LayersError::Unavailable(text),
            ArchiveError::Invalid(_) | ArchiveError::Incomplete(_) => LayersError::Invalid(text),
        }
    }

    /// Ends the claim of `activity`. `name`: the image in the engine. No other node must copy an
    /// image that is the user's own.
    pub(super) fn export_later(
        self: &Arc<Self>,
        activity: Activity,
        wanted: &Wanted,
        name: ImageReference,
        image_bytes: u64,
    ) {
        let this = Arc::clone(self);
        let is_needed = wanted.is_managed;
        let project = wanted.project.clone();
        let work = async move {
            let step = ImageStep::Exporting(this.me());
            activity.observe(no_progress())(PullProgress { step, ..PullProgress::default() });
            if let Some(project) = project {
                this.let_project_start(&project, image_bytes).await;
            }

            let Err(error) = Box::pin(this.export(&activity, &name, is_needed)).await else { return };
            tracing::warn!(image = %activity.id.0, %error, "cannot store an image for other hosts");
            let pause = match error {
                LayersError::Unavailable(_) => this.pace(),
                LayersError::NoRoom(_) => this.parts.timings.grace / 12,
                LayersError::Invalid(_) => this.parts.timings.grace,
            };
            this.export_after.lock().insert(activity.id.clone(), Instant::now() + pause);
            activity.fail(error.to_string()).await;
        };
        Runtime::run_task("export an image", self.until_stopped(Box::pin(work)));
    }

    async fn export(
        self: &Arc<Self>,
        activity: &Activity,
        name: &ImageReference,
        is_needed: bool,
    ) -> Result<(), LayersError> {
        let (_turn, began) = (self.exports.acquire().await, Instant::now());
        let (key, mut known) = (&activity.id.0, self.known_layers(activity.id.0.image()).await);
        let (listing, mut blobs) = loop {
            let (listing, fresh) = Box::pin(self.save(activity, name, &known)).await?;
            let is_checked_later = self.check_later_if_safe(&listing.layers, &known);
            let supply = Supply { fresh, ..known.supply(&listing.layers, !is_checked_later) };
            match self.blobs(&listing.layers, &supply, &activity.observe(no_progress())).await {
                // The fleet has lost a layer that was left out.
                Err(LayersError::Unavailable(_)) if !known.layers.is_empty() => {
                    known = KnownLayers::default()
                }
                blobs => break (listing, blobs?),
            }
        };
        let mut content = self.store_listing(key, &listing, &mut blobs).await?;
        content.holders.retain(|_, has_copy| *has_copy || is_needed);
        let (node, bytes) = (self.me(), content.bytes);
        let published = self.change_variant(&activity.id, VariantChange::Publish { node, content }).await;
        self.touch(blobs.keys().copied().collect()).await;
        if published? {
            tracing::info!(image = %key, bytes, ms = began.elapsed().as_millis() as u64, "stored an image");
        }
        Ok(())
    }

    /// Puts off the check of the known layers, which would make a small change as slow as the image
    /// is large. Returns false if one of them could not be repaired from another node.
    pub(super) fn check_later_if_safe(self: &Arc<Self>, layers: &[Layer], known: &KnownLayers) -> bool {
        let reused = layers.iter().filter_map(|layer| known.holders.get_key_value(&layer.blob));
        let is_another = |node: &NodeId| *node != self.me() && self.responds(*node);
        let is_safe = reused.clone().all(|(_, holders)| holders.iter().any(is_another));
        if is_safe {
            self.check_soon(reused.map(|(blob, _)| *blob).collect());
        }
        is_safe
    }

    async fn save(
        &self,
        activity: &Activity,
        name: &ImageReference,
        known: &KnownLayers,
    ) -> Result<(Listing, Readers), LayersError> {
        let (me, platform) = (self.me(), &activity.id.1);
        let failed = |error: EngineError| match error.is_transient() {
            true => LayersError::Unavailable(error.to_string()),
            false => LayersError::Invalid(error.to_string()),
        };
        let engine = self.engine().map_err(failed)?;
        let Some(local) = engine.inspect_image(name).await.map_err(failed)? else {
            return Err(LayersError::Unavailable(
                "it was removed from the engine before its export".to_owned(),
            ));
        };
        activity.note(|it| *it = Exported { diff_ids: local.diff_ids, layers: Vec::new() });
        let on_layer = |layer| activity.note(|it| it.add(layer));
        let shown = activity.observe(no_progress());
        let on_bytes = Arc::new(move |current_bytes: u64| {
            let (total_bytes, step) = (local.size_bytes.max(current_bytes), ImageStep::Exporting(me));
            shown(PullProgress { current_bytes, total_bytes, step, ..PullProgress::default() });
        });
        let saved =
            engine.save(name, platform, known.layers.keys().copied().collect()).await.map_err(failed)?;
        let unfit = |error| self.archive_error(&format!("the layers of {}", activity.id.0), error);
        let (listing, new) =
            archive::split(&self.store, &known.layers, saved, on_bytes, &on_layer).await.map_err(unfit)?;
        // Engines load an image of any platform without a word.
        match ImageConfig::parse(&listing.config).map_err(unfit)?.platform {
            found if found.arch() == platform.arch() => Ok((listing, new)),
            found => Err(LayersError::Invalid(format!(
                "{} has it for {found}, not {platform}; if that is intended, set `platform: {found}`",
                self.name(me)
            ))),
        }
    }

    /// Adds the listing to the `blobs` of its layers, and chooses further holders.
    pub(super) async fn store_listing(
        &self,
        key: &ImageKey,
        listing: &Listing,
        blobs: &mut Readers,
    ) -> Result<Content, LayersError> {
        let bytes = listing.to_bytes();
        let blob = Blob { digest: blake3::hash(&bytes).into(), bytes: bytes.len() as u64 };
        let stored = async {
            let mut upload = self.store.begin(Some(blob.bytes)).await?;
            upload.push(&bytes).await?;
            upload.finish(None).await
        };
        stored.await.map_err(|error| self.store_error(&format!("the listing of {key}"), error))?;
        blobs.extend(
            self.store.read(BlobDigest(blob.digest)).await.ok().flatten().map(|it| (blob.digest, it)),
        );
        self.listings.lock().insert(blob, listing.layers.as_slice().into());
        Ok(self.content(key, blob, listing.stored_bytes()))
    }

    /// With this node as its first holder.
    pub(super) fn content(&self, key: &ImageKey, listing: Blob, bytes: u64) -> Content {
        let mut holders = BTreeMap::from([(self.me(), true)]);
        for node in choose_holders(key, &holders, &self.storers(key, &BTreeSet::new())) {
            holders.entry(node).or_default();
        }
        Content { listing, bytes, holders }
    }
}
