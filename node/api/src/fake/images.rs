//! The fake fleet's stored images. It keeps layers as they arrive, without checking them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use async_trait::async_trait;
use futures_util::TryStreamExt;

use super::FakeFleet;
use crate::service::{ApiStream, StoredImageService};
use crate::types::*;

#[derive(Debug, Default)]
pub(super) struct FakeImages {
    layers: BTreeMap<String, Vec<u8>>,
    stored: Vec<StoredImageView>,
    next_copies: VecDeque<ImageCopies>,
}

fn two_copies() -> ImageCopies {
    let (platform, holders) = ("linux/amd64".to_owned(), vec!["alpha".to_owned(), "beta".to_owned()]);
    ImageCopies { platform, bytes: 3 << 20, holders, safe: true, ..ImageCopies::default() }
}

impl FakeFleet {
    /// The bytes that a client has sent for a layer.
    pub fn layer(&self, diff_id: &str) -> Option<Vec<u8>> {
        self.state.lock().images.layers.get(diff_id).cloned()
    }

    /// The replies to the next calls of `image_copies`. After these, two nodes have the image.
    pub fn report_copies(&self, replies: impl IntoIterator<Item = ImageCopies>) {
        self.state.lock().images.next_copies.extend(replies);
    }
}

#[async_trait]
impl StoredImageService for FakeFleet {
    async fn list_stored_images(&self, query: StoredImageQuery) -> Result<Vec<StoredImageView>, ApiError> {
        self.enter("list_stored_images", &query.project.unwrap_or_default()).await?;
        Ok(self.state.lock().images.stored.clone())
    }

    async fn image_copies(&self, key: String) -> Result<Vec<ImageCopies>, ApiError> {
        self.enter("image_copies", &key).await?;
        Ok(vec![self.state.lock().images.next_copies.pop_front().unwrap_or_else(two_copies)])
    }

    async fn missing_layers(&self, push: ImagePush) -> Result<MissingLayers, ApiError> {
        self.enter("missing_layers", &push.name).await?;
        let texts = push.configs.iter().flat_map(|config| config.split('"'));
        let missing =
            BTreeSet::from_iter(texts.filter(|it| it.starts_with("sha256:") && self.layer(it).is_none()));
        Ok(MissingLayers { diff_ids: missing.into_iter().map(str::to_owned).collect() })
    }

    async fn take_layer(
        &self,
        diff_id: String,
        pieces: ApiStream<bytes::Bytes>,
    ) -> Result<LayerView, ApiError> {
        self.enter("take_layer", &diff_id).await?;
        let bytes = pieces.try_collect::<Vec<_>>().await?.concat();
        let view = LayerView { diff_id: diff_id.clone(), bytes: bytes.len() as u64 };
        self.state.lock().images.layers.insert(diff_id, bytes);
        Ok(view)
    }

    async fn push_image(&self, push: ImagePush) -> Result<PushedImage, ApiError> {
        self.enter("push_image", &push.name).await?;
        let image = format!("{}@sha256:{}", push.name, blake3::hash(push.configs.concat().as_bytes()));
        self.state.lock().images.stored.push(StoredImageView {
            name: push.name,
            key: image.clone(),
            origin: StoredImageOrigin::Pushed,
            by: None,
            stored_at_ms: None,
            needed_by: vec!["its tag".to_owned()],
            platforms: vec![two_copies()],
        });
        Ok(PushedImage { image })
    }

    async fn remove_stored_image(&self, removal: ImageRemoval) -> Result<StoredImageView, ApiError> {
        self.enter("remove_stored_image", &removal.name).await?;
        let stored = &mut self.state.lock().images.stored;
        let at = stored.iter().position(|it| it.name == removal.name || it.key == removal.name);
        let view =
            stored.remove(at.ok_or_else(|| ApiError::new(ErrorCode::NotFound, "there is no such image"))?);
        let view = StoredImageView { needed_by: Vec::new(), ..view };
        stored.extend(removal.untag.then(|| StoredImageView { name: view.key.clone(), ..view.clone() }));
        Ok(view)
    }

    async fn prune_images(&self, pruning: ImagePruning) -> Result<Vec<StoredImageView>, ApiError> {
        self.enter("prune_images", "").await?;
        let stored = &mut self.state.lock().images.stored;
        let unneeded = stored.iter().filter(|it| it.needed_by.is_empty()).cloned().collect();
        stored.retain(|it| pruning.dry_run || !it.needed_by.is_empty());
        Ok(unneeded)
    }
}
