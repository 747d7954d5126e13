//! The files and images that a point's containers need: they go into its hidden volume, and come
//! back from there. Since release 0.21.0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_model::image::ImageReference;
use longshore_model::layers::Blob;
use longshore_model::partition::CatalogEntry;
use longshore_model::projects::Project;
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

const ARCHIVES: &str = "archives";
const LAYERS: &str = "layers";
/// Chunks of a blob that are read at a time: about 4 MiB.
pub(super) const CHUNKS: usize = 256;

/// What goes into the hidden volume.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Only what the previous point has there. An application may be down meanwhile.
    Kept,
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

/// Stores each blob once.
struct Saver<'a, 'b> {
    reading: &'a mut Reading<'b>,
    scope: Scope,
    saved: BTreeSet<String>,
}

impl Saver<'_, '_> {
    /// Returns false if no node has the blob. `open` is awaited only if it has to be read.
    async fn save(
        &mut self,
        name: String,
        open: impl Future<Output = Option<BlobReader>>,
    ) -> Result<bool, Failure> {
        if self.saved.contains(&name) || self.reading.scanner()?.keep_blob(&name) {
            self.saved.insert(name);
            return Ok(true);
        }
        let Some(reader) = (if self.scope == Scope::Kept { None } else { open.await }) else {
            return Ok(false);
        };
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
    /// Adds what the application needs to a point. What no node has is only named.
    pub(super) async fn save_blobs(
        &self,
        reading: &mut Reading<'_>,
        (entry, runs): (CatalogEntry, &[SavedRun]),
        scope: Scope,
    ) -> Result<Application, Failure> {
        reading.progress.begin("reading files and images", 0);
        let (hosting, mut saver) =
            (&self.lifecycle.hosting, Saver { reading, scope, saved: BTreeSet::new() });
        let services = Vec::from_iter(entry.project.iter().flat_map(Project::all_services));
        let specs =
            services.iter().map(|it| &it.container).chain(runs.iter().map(|run| &run.plan.spec.container));
        let (mut images, mut lacks) = (Vec::<SavedImage>::new(), BTreeSet::new());
        for setup in Vec::from_iter(specs.filter_map(|spec| spec.service.as_deref())) {
            for archive in Vec::from_iter(setup.archives()) {
                let open = async { Box::pin(hosting.archive(archive)).await.ok() };
                if !saver.save(name_of(ARCHIVES, archive.digest), open).await? {
                    lacks.insert(format!("files of {}", setup.service));
                }
            }
        }
        let wanted =
            services.iter().filter(|it| it.needs_image()).flat_map(|it| it.container.stored_images());
        let hooks =
            services.iter().flat_map(|it| &it.routine.pre_start).filter_map(|hook| hook.image.clone());
        let wanted: BTreeSet<ImageReference> = wanted
            .chain(runs.iter().map(SavedRun::stored_image))
            .map(|(image, _)| image)
            .chain(hooks)
            .collect();
        for name in wanted.into_iter().filter(|_| scope != Scope::Files) {
            let variants = Box::pin(hosting.layers().saved(&name)).await;
            let mut is_whole = !variants.is_empty();
            for image in variants {
                for blob in Vec::from_iter(image.blobs()) {
                    let open = async { hosting.layers().read_saved(&image, blob).await.ok() };
                    is_whole = is_whole && saver.save(name_of(LAYERS, blob.digest), open).await?;
                }
                images.extend((is_whole && !images.contains(&image)).then_some(image));
            }
            lacks.extend(
                (!is_whole)
                    .then(|| format!("the image {}", name.without_digest().unwrap_or(name).familiar())),
            );
        }
        Ok(Application { entry, images, lacks: lacks.into_iter().collect() })
    }

    /// Stores the files of a point on this node, and the images that the fleet has lost.
    pub(super) async fn restore_blobs(&self, source: &Source, progress: &Progress) -> Result<(), Failure> {
        let Some(application) = Application::of(&source.root)? else { return Ok(()) };
        let (hosting, layers) = (&self.lifecycle.hosting, self.lifecycle.hosting.layers());
        let (_, tree) = source.root.split_trees(source.trees().await?);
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
            Box::pin(layers.restore(image, blobs)).await.map_err(Failure::passing)?;
        }
        Ok(())
    }
}

fn archive_at(path: &[u8]) -> Option<[u8; 32]> {
    let hex = path.strip_prefix(ARCHIVES.as_bytes())?.strip_prefix(b"/")?;
    blake3::Hash::from_hex(hex).ok().map(Into::into)
}

struct Restorer<'a> {
    source: &'a Source,
    tree: &'a Tree,
    progress: &'a Progress,
}

impl Restorer<'_> {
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
        let unstored = |error| Failure::passing(format!("cannot store {name}: {error}"));
        let entry = self.tree.find(name.as_bytes()).ok_or_else(damaged)?;
        self.progress.advance(|progress| progress.total_bytes += entry.stat.size);
        let mut upload = store.begin(Some(entry.stat.size)).await.map_err(unstored)?;
        let parts = Vec::from_iter(longshore_volumes::archive::contents(entry));
        let batches =
            Vec::from_iter(parts.chunks(CHUNKS).map(|parts| self.source.read_parts(parts.to_vec())));
        let mut batches = stream::iter(batches).buffered(2);
        while let Some(bytes) = batches.try_next().await? {
            upload.push(&bytes).await.map_err(unstored)?;
            self.progress.add(bytes.len() as u64);
        }
        upload.finish(Some(BlobDigest(digest))).await.map_err(unstored)?.ok_or_else(damaged)?;
        store.read(BlobDigest(digest)).await?.ok_or_else(damaged)
    }
}
