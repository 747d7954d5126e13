//! Saves and restores the mounted files and the images that a point's containers need.
//!
//! They are blobs, named by their digests, in a *hidden volume* that the point has besides the
//! volumes with data. Since release 0.21.0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_model::container::ContainerSpec;
use longshore_model::image::ImageReference;
use longshore_model::layers::Blob;
use longshore_model::partition::CatalogEntry;
use longshore_model::projects::{Project, Service};
use longshore_storage::{BlobDigest, BlobReader};
use longshore_volumes::Tree;

use super::Points;
use super::failure::{Failure, blocking};
use super::holders::AHEAD;
use super::payload::{Application, SavedRun};
use super::progress::Progress;
use super::reading::{FEED_BYTES, Reading};
use super::source::Source;
use crate::containers::builds::Contexts;
use crate::containers::images::SavedImage;

/// Folders of the hidden volume: for archives of mounted files, and for the layers of images.
const ARCHIVES: &str = "archives";
const LAYERS: &str = "layers";
/// Chunks of a blob that are read at a time: about 4 MiB.
pub(super) const CHUNKS: usize = 256;
/// Such batches that a restore fetches at the same time.
const BATCHES_AT_ONCE: usize = 2;

/// What goes into the hidden volume.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Only what the previous point has there. That takes no time, so it suits a move, during
    /// which the application is down.
    OnlyFromPrevious,
    Files,
    FilesAndImages,
}

fn name_of(folder: &str, digest: [u8; 32]) -> String {
    format!("{folder}/{}", BlobDigest(digest))
}

impl Reading<'_> {
    pub(super) async fn feed_blob(&mut self, piece: bytes::Bytes) -> Result<(), Failure> {
        self.scan(AHEAD, move |scanner| {
            scanner.feed_blob(&piece);
            Ok(())
        })
        .await
    }
}

/// Adds blobs to a new point, each only once.
struct Saver<'a, 'b> {
    reading: &'a mut Reading<'b>,
    scope: Scope,
    /// The paths in the hidden volume that the point has so far.
    saved: BTreeSet<String>,
    /// The images whose layers are all saved.
    images: Vec<SavedImage>,
    /// What no node could provide, in words.
    lacks: BTreeSet<String>,
}

impl Saver<'_, '_> {
    /// Adds a blob to the new point, from the previous point if possible. Returns whether the new
    /// point has it afterwards. `open` is awaited only if the blob has to be read, and gives `None`
    /// if no node has it.
    async fn save(
        &mut self,
        name: String,
        open: impl Future<Output = Option<BlobReader>>,
    ) -> Result<bool, Failure> {
        // `keep_blob` takes the blob over from the previous point, and returns whether it could.
        let is_in_point = self.saved.contains(&name) || self.reading.scanner()?.keep_blob(&name);
        if is_in_point {
            self.saved.insert(name);
            return Ok(true);
        }
        if self.scope == Scope::OnlyFromPrevious {
            return Ok(false);
        }
        let Some(reader) = open.await else { return Ok(false) };

        self.reading.scanner()?.begin_blob(&name);
        self.reading.progress.advance(|progress| progress.total_bytes += reader.bytes());
        for offset in (0..reader.bytes()).step_by(FEED_BYTES) {
            let reader = reader.clone();
            let piece = blocking(move || reader.piece(offset, FEED_BYTES)).await?;
            self.reading.progress.add(piece.len() as u64);
            self.reading.feed_blob(piece).await?;
        }
        self.reading.scanner()?.end_blob();

        self.saved.insert(name);
        Ok(true)
    }
}

impl Points {
    /// Adds the mounted files and the images of an application to a new point, as far as `scope`
    /// asks. `entry` has the application's records, and `runs` are its containers with volumes. A
    /// missing file or image does not fail the point: the result lists it in `lacks`.
    pub(super) async fn save_blobs(
        &self,
        reading: &mut Reading<'_>,
        entry: CatalogEntry,
        runs: &[SavedRun],
        scope: Scope,
    ) -> Result<Application, Failure> {
        reading.progress.begin("reading files and images", 0);
        let mut saver =
            Saver { reading, scope, saved: BTreeSet::new(), images: Vec::new(), lacks: BTreeSet::new() };
        let services = Vec::from_iter(entry.project.iter().flat_map(Project::all_services));

        for service in &services {
            self.save_archives(&mut saver, &service.container).await?;
        }
        for run in runs {
            self.save_archives(&mut saver, &run.plan.spec.container).await?;
        }

        if scope != Scope::Files {
            for name in needed_images(&services, runs) {
                self.save_image(&mut saver, name).await?;
            }
        }
        Ok(Application { entry, images: saver.images, lacks: saver.lacks.into_iter().collect() })
    }

    /// Saves the archives of files that a service's container needs.
    async fn save_archives(
        &self,
        saver: &mut Saver<'_, '_>,
        container: &ContainerSpec,
    ) -> Result<(), Failure> {
        let Some(setup) = container.service.as_deref() else { return Ok(()) };
        let hosting = &self.lifecycle.hosting;
        for archive in Vec::from_iter(setup.archives()) {
            let open = async { Box::pin(hosting.archive(archive)).await.ok() };
            if !saver.save(name_of(ARCHIVES, archive.digest), open).await? {
                saver.lacks.insert(format!("files of {}", setup.service));
            }
        }
        Ok(())
    }

    /// Saves the layers of an image, for each platform that the fleet stores.
    async fn save_image(&self, saver: &mut Saver<'_, '_>, name: ImageReference) -> Result<(), Failure> {
        let hosting = &self.lifecycle.hosting;
        let variants = Box::pin(hosting.layers().saved(&name)).await;

        // After the first missing layer, nothing more is saved, not even of other platforms.
        let mut is_whole = !variants.is_empty();
        for image in variants {
            for blob in Vec::from_iter(image.blobs()) {
                let open = async { hosting.layers().read_saved(&image, blob).await.ok() };
                is_whole = is_whole && saver.save(name_of(LAYERS, blob.digest), open).await?;
            }
            if is_whole && !saver.images.contains(&image) {
                saver.images.push(image);
            }
        }

        if !is_whole {
            saver.lacks.insert(format!("the image {}", name.without_digest().unwrap_or(name).familiar()));
        }
        Ok(())
    }

    /// Copies blobs from a point into this node's stores: all archives of mounted files, and the
    /// images that the fleet has lost.
    pub(super) async fn restore_blobs(&self, source: &Source, progress: &Progress) -> Result<(), Failure> {
        // A point from before release 0.21.0 has no blobs.
        let Some(application) = Application::of(&source.root)? else { return Ok(()) };
        let hosting = &self.lifecycle.hosting;
        let layers = hosting.layers();
        let tree = source.hidden_tree().await?;
        progress.begin("storing files and images", 0);
        let restorer = Restorer { source, tree: &tree, progress };
        for digest in Vec::from_iter(tree.entries.iter().filter_map(|entry| archive_at(&entry.path))) {
            restorer.restore(hosting.contexts(), ARCHIVES, digest).await?;
        }

        for image in &application.images {
            if !layers.is_lost(image) {
                continue;
            }
            let mut blobs = BTreeMap::new();
            for Blob { digest, .. } in Vec::from_iter(image.blobs()) {
                blobs.insert(digest, restorer.restore(layers.blob_store(), LAYERS, digest).await?);
            }
            Box::pin(layers.restore(image, blobs)).await.map_err(Failure::transient)?;
        }
        Ok(())
    }
}

/// The images of the services that run or may run at any time, of all `pre_start` hooks, and of the
/// containers in `runs`.
fn needed_images(services: &[&Service], runs: &[SavedRun]) -> BTreeSet<ImageReference> {
    let mut images = Vec::new();
    for service in services.iter().filter(|service| service.needs_image()) {
        for (image, _) in service.container.stored_images() {
            images.push(image);
        }
    }
    for run in runs {
        let (image, _) = run.stored_image();
        images.push(image);
    }
    for hook in services.iter().flat_map(|service| &service.routine.pre_start) {
        images.extend(hook.image.clone());
    }
    images.into_iter().collect()
}

/// The digest of the archive at this path of the hidden volume. `None`: it is no archive.
fn archive_at(path: &[u8]) -> Option<[u8; 32]> {
    let hex = path.strip_prefix(ARCHIVES.as_bytes())?.strip_prefix(b"/")?;
    blake3::Hash::from_hex(hex).ok().map(Into::into)
}

/// Copies blobs from a point's hidden volume, whose list of files is `tree`.
struct Restorer<'a> {
    source: &'a Source,
    tree: &'a Tree,
    progress: &'a Progress,
}

impl Restorer<'_> {
    /// Puts a blob of the point into one of this node's stores, unless it is intact there.
    async fn restore(
        &self,
        store: &Arc<Contexts>,
        folder: &str,
        digest: [u8; 32],
    ) -> Result<BlobReader, Failure> {
        if let Some(reader) = store.read_checked(BlobDigest(digest)).await? {
            return Ok(reader);
        }

        let name = name_of(folder, digest);
        let damaged = || Failure::lasting(format!("the point is damaged: it has no intact {name}"));
        let cannot_store = |error| Failure::transient(format!("cannot store {name}: {error}"));
        let entry = self.tree.find(name.as_bytes()).ok_or_else(damaged)?;
        self.progress.advance(|progress| progress.total_bytes += entry.stat.size);

        let mut upload = store.begin(Some(entry.stat.size)).await.map_err(cannot_store)?;
        let parts = Vec::from_iter(longshore_volumes::archive::contents(entry));
        let batches =
            Vec::from_iter(parts.chunks(CHUNKS).map(|parts| self.source.read_parts(parts.to_vec())));
        let mut batches = stream::iter(batches).buffered(BATCHES_AT_ONCE);
        while let Some(bytes) = batches.try_next().await? {
            upload.push(&bytes).await.map_err(cannot_store)?;
            self.progress.add(bytes.len() as u64);
        }

        upload.finish(Some(BlobDigest(digest))).await.map_err(cannot_store)?.ok_or_else(damaged)?;
        store.read(BlobDigest(digest)).await?.ok_or_else(damaged)
    }
}
