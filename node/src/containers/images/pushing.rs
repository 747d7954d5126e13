//! Images that clients push: which layers they must send, and the record that ends a push.
//!
//! Must never: count a layer whose digest no node has computed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use longshore_core::{Instant, Runtime};
use longshore_model::access::Actor;
use longshore_model::image::ImageReference;
use longshore_model::layers::*;

use super::archive::{self, ImageConfig, LAYER_BYTES_MAX, sha256};
use super::transfer::Readers;
use super::{Layers, LayersError, no_progress};
use crate::docker::ContextBytes;

/// Uploaded layers that wait for the end of their push.
const STAGED_MAX: usize = 4_096;

/// The configurations of a push, each with the digests of its layers.
type Configs<'a> = BTreeMap<Platform, (&'a [u8], Vec<Sha256>)>;

fn parse(configs: &[Vec<u8>]) -> Result<Configs<'_>, LayersError> {
    if !(1..=PLATFORMS_MAX).contains(&configs.len()) {
        return Err(LayersError::Invalid(format!("an image has 1 to {PLATFORMS_MAX} platforms")));
    }
    let mut all = Configs::new();
    for bytes in configs {
        let config = ImageConfig::parse(bytes).map_err(|error| LayersError::Invalid(error.to_string()))?;
        if all.insert(config.platform.clone(), (bytes, config.diff_ids)).is_some() {
            return Err(LayersError::Invalid(format!("the push has two images for {}", config.platform)));
        }
    }
    Ok(all)
}

/// The same images always get the same one. No manifest begins like this, so it is no registry's.
fn digest_of(configs: &Configs<'_>) -> Sha256 {
    let digests = Vec::from_iter(configs.values().map(|(bytes, _)| sha256(bytes).hex()));
    sha256(format!("longshore-push {}", digests.join(" ")).as_bytes())
}

/// The layers of a push on this node.
#[derive(Default)]
struct Gathered {
    layers: BTreeMap<Sha256, Layer>,
    blobs: Readers,
    missing: Vec<Sha256>,
}

impl Layers {
    fn stage(&self, layer: Layer) -> Result<(), LayersError> {
        let mut staged = self.staged.lock();
        if staged.len() >= STAGED_MAX && !staged.contains_key(&layer.diff_id) {
            let why = format!("{STAGED_MAX} layers of unfinished pushes wait on this node; use another one");
            return Err(LayersError::NoRoom(why));
        }
        staged.insert(layer.diff_id, (layer, Instant::now()));
        Ok(())
    }

    /// Fetches those that other nodes have. One that none of them can send is missing.
    async fn gather(
        self: &Arc<Self>,
        tag: &ImageReference,
        configs: &Configs<'_>,
        verifies: bool,
    ) -> Result<Gathered, LayersError> {
        let (known, mut gathered) = (self.known_layers(tag).await, Gathered::default());
        let diff_ids = BTreeSet::from_iter(configs.values().flat_map(|(_, all)| all).copied());
        let reused = Vec::from_iter(diff_ids.iter().filter_map(|diff_id| known.layers.get(diff_id)).copied());
        // A push without a new layer may be meant as a repair.
        let has_new_layer = reused.len() < diff_ids.len();
        let verifies = verifies && !(has_new_layer && self.check_later_if_safe(&reused, &known));

        for diff_id in diff_ids {
            let staged = self.staged.lock().get(&diff_id).map(|(layer, _)| *layer);
            let Some(layer) = staged.or(known.layers.get(&diff_id).copied()) else {
                gathered.missing.push(diff_id);
                continue;
            };
            match self.blobs(&[layer], &known.supply(&[layer], verifies), &no_progress()).await {
                Ok(blobs) => {
                    gathered.blobs.extend(blobs);
                    gathered.layers.insert(diff_id, layer);
                    self.stage(layer)?;
                }
                Err(LayersError::Unavailable(_)) => gathered.missing.push(diff_id),
                Err(error) => return Err(error),
            }
        }
        Ok(gathered)
    }

    /// The layers that a client must upload to this node. `configs`: one for each platform. It
    /// reads the others, so that a new push repairs a damaged image.
    pub(crate) async fn missing_layers(
        self: &Arc<Self>,
        tag: &ImageReference,
        configs: &[Vec<u8>],
    ) -> Result<Vec<Sha256>, LayersError> {
        Ok(Box::pin(self.gather(tag, &parse(configs)?, true)).await?.missing)
    }

    pub(crate) async fn receive_layer(
        &self,
        diff_id: Sha256,
        body: ContextBytes,
    ) -> Result<Layer, LayersError> {
        let _turn = self.uploads.acquire().await;
        let bytes_max = LAYER_BYTES_MAX.min(self.store.limits().all_bytes);
        let stored = Box::pin(archive::store_layer(&self.store, diff_id, bytes_max, body)).await;
        let layer =
            stored.map_err(|error| self.archive_error(&format!("layer {}", diff_id.short()), error))?;
        self.stage(layer).map(|()| layer)
    }

    /// Returns the tag with its digest. This node has the only copy until other holders have synced.
    pub(crate) async fn push(
        self: &Arc<Self>,
        tag: &ImageReference,
        configs: Vec<Vec<u8>>,
        by: Actor,
    ) -> Result<ImageReference, LayersError> {
        let configs = parse(&configs)?;
        let Gathered { layers, mut blobs, missing } = Box::pin(self.gather(tag, &configs, false)).await?;
        if let Some(diff_id) = missing.first() {
            let why = format!(
                "layer {} is missing on {}; push the image again",
                diff_id.short(),
                self.name(self.me())
            );
            return Err(LayersError::Invalid(why));
        }
        let image = tag.with_digest(&digest_of(&configs).to_string());
        let image = image.map_err(|error| LayersError::Invalid(error.to_string()))?;
        let (key, mut contents) = (ImageKey::of(&image), BTreeMap::new());
        for (platform, (config, diff_ids)) in configs {
            let listing =
                Listing { config: config.to_vec(), layers: diff_ids.iter().map(|it| layers[it]).collect() };
            contents.insert(platform, Box::pin(self.store_listing(&key, &listing, &mut blobs)).await?);
        }
        let (origin, unix_ms) = (ImageOrigin::Pushed(by), Runtime::unix_time_ms());
        let source = ImageSource { origin, tag: Some(tag.clone()), node: self.me(), unix_ms };
        self.change(&key, ImageChange::Push { source, contents }).await?;
        self.touch(blobs.keys().copied().collect()).await;
        // Another push may count on these layers, and finds them in the record.
        if self.catch_up().await {
            self.staged.lock().retain(|diff_id, _| !layers.contains_key(diff_id));
        }
        Ok(image)
    }

    /// The tag stands for its registry's image again.
    pub(crate) async fn untag(&self, tag: &ImageReference) -> Result<(), LayersError> {
        let Some(image) = self.images(|all| all.pushed(tag)) else { return Ok(()) };
        self.change(&ImageKey::of(&image), ImageChange::Untag(tag.clone())).await.map(drop)
    }

    /// Removes the record at once. The caller has checked that nothing needs it.
    pub(crate) async fn forget(&self, key: &ImageKey) -> Result<(), LayersError> {
        let Some(number) = self.images(|all| Some(all.get(key)?.number)) else { return Ok(()) };
        self.change(key, ImageChange::Needed(false)).await?;
        match self.change(key, ImageChange::Forget { number }).await? {
            true => Ok(()),
            false => {
                Err(LayersError::Unavailable(format!("{key} has just changed; see `longshore image ls`")))
            }
        }
    }
}
