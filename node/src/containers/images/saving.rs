//! Images in recovery points: their blobs go into a point, and come back from one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use longshore_model::layers::*;
use longshore_storage::BlobReader;

use super::claims::Claim;
use super::transfer::{Readers, Supply};
use super::{Layers, LayersError, no_progress};
use crate::containers::builds::Contexts;

/// How long a point waits for an export.
const EXPORT_MAX: Duration = Duration::from_secs(300);

/// An image on one platform, whose blobs a point has.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct SavedImage {
    pub(crate) key: ImageKey,
    pub(crate) platform: Platform,
    pub(crate) source: ImageSource,
    pub(crate) listing: Blob,
    pub(crate) layers: Vec<Blob>,
}

impl SavedImage {
    pub(crate) fn blobs(&self) -> impl Iterator<Item = Blob> + '_ {
        self.layers.iter().copied().chain([self.listing])
    }
}

impl Layers {
    /// Each platform of an image that the fleet stores. Empty if it stores none.
    pub(crate) async fn saved(self: &Arc<Self>, image: &ImageReference) -> Vec<SavedImage> {
        let record = || {
            self.images(|all| {
                let key = Some(ImageKey::of(image))
                    .filter(|key| all.get(key).is_some())
                    .or(all.last_of(image).cloned())?;
                Some((key.clone(), all.get(&key)?.clone()))
            })
        };
        let is_under_way =
            |it: &Variant| it.content.is_none() && it.claim.is_some_and(|node| self.responds(node));
        let exported = async {
            while record().is_some_and(|(_, it)| it.variants.values().any(is_under_way)) {
                Runtime::sleep(Duration::from_millis(250)).await;
            }
        };
        let _ = Runtime::timeout(EXPORT_MAX, exported).await;
        let (Some((key, record)), mut all) = (record(), Vec::new()) else { return Vec::new() };
        for (platform, content) in record.contents() {
            let Ok(layers) = Box::pin(self.layers_of(content)).await else { continue };
            let layers = Vec::from_iter(BTreeSet::from_iter(layers.iter().map(|it| it.blob)));
            let (key, platform, source) = (key.clone(), platform.clone(), record.source.clone());
            all.push(SavedImage { key, platform, source, listing: content.listing, layers });
        }
        all
    }

    /// One of the blobs of an image, from any node that has it.
    pub(crate) async fn read_saved(&self, image: &SavedImage, blob: Blob) -> Result<BlobReader, LayersError> {
        let content = self.variant(&(image.key.clone(), image.platform.clone())).content;
        let content =
            content.ok_or_else(|| LayersError::Unavailable(format!("{} was just removed", image.key)))?;
        Box::pin(self.blob(blob, "a layer", &Supply::of(&content, true), no_progress())).await
    }

    /// Whether no node that responds has the image.
    pub(crate) fn is_lost(&self, image: &SavedImage) -> bool {
        self.live_copies(&self.variant(&(image.key.clone(), image.platform.clone()))) == 0
    }

    pub(crate) fn blob_store(&self) -> &Arc<Contexts> {
        &self.store
    }

    /// Puts an image on record whose `blobs` this node has just stored.
    pub(crate) async fn restore(
        self: &Arc<Self>,
        image: &SavedImage,
        blobs: Readers,
    ) -> Result<(), LayersError> {
        let (id, node) = ((image.key.clone(), image.platform.clone()), self.me());
        let busy = || LayersError::Unavailable(format!("the record of {} is being changed", image.key));
        self.catch_up().await;
        let source = ImageSource { node, ..image.source.clone() };
        let Claim::Granted(_activity) = self.claim(&id, source, &self.variant(&id)).await else {
            return Err(busy());
        };
        let content = self.content(&image.key, image.listing, image.layers.iter().map(|it| it.bytes).sum());
        let is_published = self.change_variant(&id, VariantChange::Publish { node, content }).await?;
        self.touch(blobs.keys().copied().collect()).await;
        is_published.then_some(()).ok_or_else(busy)
    }
}
