//! The fake's image store, classic or containerd's: finding, saving, loading and removing images.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use longshore_model::image::ImageReference;
use longshore_model::layers::Sha256;

use super::super::{Changed, ContextBytes, EngineError, LocalImage};
use super::content::{ARCHIVE_BYTES_MAX, Content, FakeLayer, Files, Manifest, blob_path, sha256, unpack};
use super::pulls::{local_image, stored_name};
use super::{FakeEngine, FakeImage, State, interrupted};

/// No multiple of a tar block, so that readers meet headers in two pieces.
const CHUNK_BYTES: usize = 3_000;

/// Whether `NAME@DIGEST` finds an image that is stored under another name.
fn has_digest(name: &ImageReference, image: &FakeImage, wanted: &ImageReference) -> bool {
    wanted.digest() == Some(&image.digest) && name.name() == wanted.name()
}

impl State {
    /// Finds a local image by tag, digest or id.
    pub(super) fn image(&self, wanted: &ImageReference) -> Option<&FakeImage> {
        if wanted.is_id() {
            return self.local.values().find(|image| image.id == wanted.familiar());
        }
        let by_digest = || Some(self.local.iter().find(|(name, image)| has_digest(name, image, wanted))?.1);
        self.local.get(&stored_name(wanted)).or_else(by_digest)
    }

    /// The longest run of these first layers that one local image starts with.
    pub(super) fn shared_layers(&self, diff_ids: &[Sha256]) -> &[FakeLayer] {
        let runs = self.local.values().map(|image| {
            let layers = &image.content.layers;
            &layers[..layers.iter().zip(diff_ids).take_while(|(layer, id)| layer.diff_id == **id).count()]
        });
        runs.max_by_key(|run| run.len()).unwrap_or_default()
    }

    /// The bytes in which local images have a layer.
    fn blobs_of(&self, diff_id: Sha256) -> impl Iterator<Item = &Bytes> {
        let layers = self.local.values().flat_map(|image| &image.content.layers);
        layers.filter(move |layer| layer.diff_id == diff_id).filter_map(|layer| layer.blob.as_ref())
    }

    /// An image of the registry as a pull stores it. containerd keeps the registry's blobs, but
    /// skips the layers that it has unpacked before, even from other bytes.
    pub(super) fn as_pulled(&self, mut image: FakeImage) -> FakeImage {
        if self.has_containerd {
            let skipped = self.shared_layers(&image.content.diff_ids()).len();
            for (at, layer) in Arc::make_mut(&mut image.content).layers.iter_mut().enumerate() {
                let blob = layer.gzipped();
                let is_stored = at >= skipped || self.blobs_of(layer.diff_id).any(|known| *known == blob);
                layer.blob = is_stored.then_some(blob);
            }
        }
        image
    }

    /// Neither store unpacks the first layers of an archive if it has them already. But containerd
    /// needs their blobs, in the bytes that the archive names.
    fn unpack_layers(&self, manifest: &Manifest, files: &Files) -> Result<Vec<FakeLayer>, String> {
        let mut layers = self.shared_layers(&manifest.diff_ids).to_vec();
        for (path, diff_id) in manifest.paths.iter().zip(&manifest.diff_ids).skip(layers.len()) {
            let blob = files.get(path).ok_or_else(|| format!("open {path}: no such file or directory"))?;
            let layer = FakeLayer::of_blob(blob)?;
            if layer.diff_id != *diff_id {
                return Err(format!("invalid diffID: expected {diff_id}, got {}", layer.diff_id));
            }
            layers.push(layer);
        }
        if self.has_containerd {
            for (layer, path) in layers.iter_mut().zip(&manifest.paths) {
                let known = || self.blobs_of(layer.diff_id).find(|blob| blob_path(blob) == *path).cloned();
                let blob = files.get(path).cloned().map(Bytes::from).or_else(known);
                layer.blob =
                    Some(blob.ok_or_else(|| format!("content of layer {}: not found", layer.diff_id))?);
            }
        }
        Ok(layers)
    }

    fn load(
        &mut self,
        image: &ImageReference,
        diff_ids: &[Sha256],
        archive: &[u8],
    ) -> Result<LocalImage, String> {
        let files = unpack(archive)?;
        let manifest = Manifest::read(&files).ok_or("the archive has no valid manifest.json")?;
        let layers = self.unpack_layers(&manifest, &files)?;
        let name = image.loaded_name().unwrap_or_else(|| image.clone());
        if !manifest.tags.contains(&name) {
            return Err(format!("the archive has no image {}", name.familiar()));
        }
        if manifest.diff_ids != diff_ids {
            return Err("the engine has loaded other layers than those of the listing".to_owned());
        }
        let Manifest { config, arch, paths, sizes, .. } = manifest;
        // containerd names an image by its manifest, and shows that as a digest.
        let invented = self.has_containerd.then(|| sha256(&[&*config, paths.concat().as_bytes()].concat()));
        let digest = image.digest().map(str::to_owned).or(invented.map(|id| id.to_string()));
        let loaded = FakeImage {
            id: invented.unwrap_or_else(|| sha256(&config)).to_string(),
            digest: digest.unwrap_or_default(),
            layers: sizes.unwrap_or_else(|| layers.iter().map(|layer| layer.tar.len() as u64).collect()),
            arch,
            content: Arc::new(Content { config, layers }),
        };
        let local = local_image(&loaded);
        self.containers.changed(Changed::Image(loaded.id.clone()));
        self.local.insert(name, loaded);
        Ok(local)
    }

    pub(super) fn remove_image(&mut self, image: &ImageReference) -> Result<(), EngineError> {
        // containerd would remove the tags of the repository with the digest of a pulled image.
        let is_tag = |name: &ImageReference| name.digest().is_none() && name.loaded_digest().is_none();
        let has_tag = self
            .local
            .iter()
            .any(|(name, it)| is_tag(name) && has_digest(name, it, image) && it.id == it.digest);
        if self.has_containerd && has_tag {
            return Err(EngineError::Refused { detail: format!("{} also has a tag", image.familiar()) });
        }
        for name in [stored_name(image)].into_iter().chain(image.loaded_name()) {
            let Some(id) = self.local.get(&name).map(|found| found.id.clone()) else { continue };
            let is_last_name = self.local.values().filter(|other| other.id == id).count() == 1;
            if is_last_name && let Some(user) = self.containers.by_name.values().find(|it| it.image.id == id)
            {
                let detail =
                    format!("unable to remove {name} (must force): container {} is using it", user.id);
                return Err(EngineError::Refused { detail });
            }
            self.local.remove(&name);
            self.containers.changed(Changed::Image(id));
        }
        let tagged = self.local.iter_mut().filter(|(name, other)| has_digest(name, other, image));
        tagged.for_each(|(_, other)| other.digest.clear());
        Ok(())
    }
}

impl FakeImage {
    /// Its configuration, which is the same in both stores. The field `comment` has the name that
    /// it was published under, or the last step of its build.
    pub fn config(&self) -> &[u8] {
        &self.content.config
    }

    /// The tars of its layers, the lowest first.
    pub fn tars(&self) -> Vec<(Sha256, Bytes)> {
        self.content.layers.iter().map(|layer| (layer.diff_id, layer.tar.clone())).collect()
    }
}

impl FakeEngine {
    /// The local images by their names, also while the engine is down.
    pub fn images(&self) -> Vec<(ImageReference, FakeImage)> {
        self.state.lock().local.clone().into_iter().collect()
    }

    /// The stream breaks if the engine goes down.
    pub(super) fn save_image(
        &self,
        image: &ImageReference,
        known: BTreeSet<Sha256>,
    ) -> Result<ContextBytes, EngineError> {
        let state = self.up()?;
        let found = state.image(image).ok_or_else(|| EngineError::NoSuchImage { image: image.familiar() })?;
        let tag = image.loaded_name().unwrap_or_else(|| image.clone());
        let left_out = if state.has_containerd { known } else { BTreeSet::new() };
        let archive = found.content.archive(
            state.local.contains_key(&tag).then_some(&tag),
            state.has_containerd,
            &left_out,
        );
        let chunks = Vec::from_iter(archive.chunks(CHUNK_BYTES).map(|chunk| archive.slice_ref(chunk)));
        let (engine, epoch) = (self.clone(), state.epoch);
        Ok(Box::pin(stream::iter(chunks).map(move |chunk| match engine.state.lock().epoch == epoch {
            true => Ok(chunk),
            false => Err(std::io::Error::other(interrupted())),
        })))
    }

    pub(super) async fn load_image(
        &self,
        image: ImageReference,
        diff_ids: Vec<Sha256>,
        archive: ContextBytes,
    ) -> Result<LocalImage, EngineError> {
        let epoch = self.up()?.epoch;
        let archive = self.receive(epoch, archive).await?;
        self.change_if_up(|state, _| {
            state.check_disk()?;
            let loaded = state.load(&image, &diff_ids, &archive);
            loaded.map_err(|detail| EngineError::BadImage { image: image.familiar(), detail })
        })
    }

    /// Reads the body of a request.
    pub(super) async fn receive(&self, epoch: u64, mut body: ContextBytes) -> Result<Vec<u8>, EngineError> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.unless_down(epoch, body.next()).await? {
            // An error of the body breaks the connection.
            bytes.extend_from_slice(&chunk.map_err(|_| interrupted())?);
            if bytes.len() > ARCHIVE_BYTES_MAX {
                return Err(EngineError::DiskFull { detail: "no space left on device".to_owned() });
            }
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt;

    use super::*;
    use crate::ContainerEngine;

    /// moby/moby#49473.
    #[tokio::test]
    async fn containerd_exports_no_blobs_after_a_pull_onto_loaded_layers() {
        let [old, new] = ["app:1", "app:2"].map(|name| name.parse::<ImageReference>().unwrap());
        for (engine, files) in
            [(FakeEngine::new("classic"), 4), (FakeEngine::with_containerd("containerd"), 1)]
        {
            let content = FakeImage::new(&old, vec![10, 20], "amd64").content;
            let plain = Box::pin(stream::iter([Ok(content.archive(Some(&old), false, &BTreeSet::new()))]));
            engine.load(&old, &content.diff_ids(), plain).await.unwrap();
            engine.publish(&new, vec![10, 30]);
            engine.pull(&new, Arc::new(|_| {})).await.unwrap();
            let saved: Vec<Bytes> =
                engine.save_image(&new, BTreeSet::new()).unwrap().try_collect().await.unwrap();
            assert_eq!(unpack(&saved.concat()).unwrap().len(), files, "{engine:?}");
        }
    }
}
