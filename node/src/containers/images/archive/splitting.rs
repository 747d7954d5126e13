//! Splits the archive of `docker save` into blobs.
//!
//! | Engine | Layers | A repeated layer |
//! |---|---|---|
//! | 20.10 | plain, as `ID/layer.tar` | is a link |
//! | 28, classic store | plain, as `blobs/sha256/DIGEST` | has the same path |
//! | 28, containerd store | as they were pulled, as `blobs/sha256/DIGEST` | has the same path |
//!
//! `manifest.json` comes late, so the first bytes of a file decide whether it is a layer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::TryStreamExt;
use longshore_model::layers::{CONFIG_BYTES_MAX, Compression, Layer, Listing, Sha256};
use longshore_storage::{BlobDigest, BlobReader};
use serde::Deserialize;

use super::entries::{Entries, Entry, bad_link, checked_path, invalid};
use super::input::{Input, Section};
use super::layer::{LayerOptions, ReceivedLayer, evicted, false_layer};
use super::{
    ArchiveError, BLOBS, BLOCK_BYTES, CHUNK_BYTES, ImageConfig, LAYER_BYTES_MAX, MANIFEST, OnBytes, quoted,
    sha256,
};
use crate::containers::builds::{ContextError, Contexts};
use crate::docker::ContextBytes;

/// Most bytes of all JSON files that are kept in memory, since any may be the configuration.
pub(super) const DOCUMENTS_BYTES_MAX: usize = 16 << 20;
/// BuildKit stores attestations as images for this platform.
const ATTESTATION_PLATFORM: &str = "unknown/unknown";
const _: () = assert!(CONFIG_BYTES_MAX <= CHUNK_BYTES, "a document is read as one chunk");

/// Stores the layers of the one image in `archive`, except those in `known`, which is by `diff_id`.
/// The readers, by digest, protect the new blobs from eviction. `on_bytes` counts the bytes of the
/// archive, and `on_layer` gets each new layer when its blob can be read.
///
/// After an error, complete layers stay in the store until it deletes them as unneeded.
pub(crate) async fn split(
    store: &Arc<Contexts>,
    known: &BTreeMap<Sha256, Layer>,
    archive: ContextBytes,
    on_bytes: OnBytes,
    on_layer: &(dyn Fn(Layer) + Sync),
) -> Result<(Listing, BTreeMap<[u8; 32], BlobReader>), ArchiveError> {
    let mut received = 0;
    let mut entries = Entries::new(Input::new(Box::pin(archive.inspect_ok(move |chunk| {
        received += chunk.len() as u64;
        on_bytes(received);
    }))));
    let mut splitter = Splitter {
        store,
        known,
        on_layer,
        stored: BTreeMap::new(),
        files: BTreeMap::new(),
        documents_bytes: 0,
    };
    while let Some(entry) = entries.next().await? {
        let (path, file) = match entry {
            Entry::Link { path, target } => (path, File::Link(target)),
            Entry::File { path, bytes } => {
                let mut contents = entries.contents(bytes);
                let file = Box::pin(splitter.read(&path, bytes, &mut contents)).await?;
                contents.skip().await?;
                (path, file)
            }
        };
        if splitter.files.get(&path).is_some_and(|earlier| *earlier != file) {
            return Err(invalid(format!("two different files named {}", quoted(&path))));
        }
        splitter.files.insert(path, file);
    }
    splitter.check_links()?;
    let listing = splitter.listing()?;
    let used = splitter.stored.into_values().filter(|(layer, _)| listing.layers.contains(layer));
    let readers = used.map(|(layer, reader)| (layer.blob.digest, reader)).collect();
    Ok((listing, readers))
}

#[derive(PartialEq)]
enum File {
    Layer(Layer),
    Link(String),
    Document(Vec<u8>),
    /// Such as the list of packages in an attestation.
    LargeDocument,
}

/// An entry of `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ImagePaths {
    config: String,
    layers: Option<Vec<String>>,
}

struct Splitter<'a> {
    store: &'a Arc<Contexts>,
    known: &'a BTreeMap<Sha256, Layer>,
    on_layer: &'a (dyn Fn(Layer) + Sync),
    /// The new layers, by `diff_id`.
    stored: BTreeMap<Sha256, (Layer, BlobReader)>,
    files: BTreeMap<String, File>,
    documents_bytes: usize,
}

impl Splitter<'_> {
    async fn read(
        &mut self,
        path: &str,
        bytes: u64,
        contents: &mut Section<'_>,
    ) -> Result<File, ArchiveError> {
        let digest = digest_in(path);
        if let Some(layer) = digest.and_then(|digest| self.known_as(digest)) {
            return Ok(File::Layer(layer));
        }
        let in_layer = |error: ArchiveError| error.in_layer(&quoted(path));
        let first = contents.chunk().await?;
        if is_document(path, &first) {
            return self.keep_document(bytes, &first);
        }
        let options =
            LayerOptions { tar_bytes_max: LAYER_BYTES_MAX, digest, may_be_known: !self.known.is_empty() };
        let received = ReceivedLayer::read(self.store, first, contents, options).await.map_err(in_layer)?;
        self.keep_layer(received).await.map(File::Layer).map_err(in_layer)
    }

    /// The known layer that has this digest, plain or with gzip.
    fn known_as(&self, digest: Sha256) -> Option<Layer> {
        let compressed = || self.known.values().find(|layer| layer.compression == Compression::Gzip(digest));
        self.known.get(&digest).or_else(compressed).copied()
    }

    fn layer(&self, diff_id: Sha256) -> Option<Layer> {
        self.known.get(&diff_id).or(self.stored.get(&diff_id).map(|(layer, _)| layer)).copied()
    }

    fn keep_document(&mut self, bytes: u64, first: &[u8]) -> Result<File, ArchiveError> {
        if bytes > CONFIG_BYTES_MAX as u64 {
            return Ok(File::LargeDocument);
        }
        self.documents_bytes += first.len();
        if self.documents_bytes > DOCUMENTS_BYTES_MAX {
            return Err(invalid(format!("more than {DOCUMENTS_BYTES_MAX} bytes of JSON")));
        }
        Ok(File::Document(first.to_vec()))
    }

    async fn keep_layer(&mut self, received: ReceivedLayer) -> Result<Layer, ArchiveError> {
        if let Some(layer) = self.layer(received.diff_id) {
            return Ok(layer);
        }
        let layer = received.keep().await?;
        let reader = self.store.read(BlobDigest(layer.blob.digest)).await.map_err(ContextError::from)?;
        self.stored.insert(layer.diff_id, (layer, reader.ok_or_else(evicted)?));
        (self.on_layer)(layer);
        Ok(layer)
    }

    fn check_links(&self) -> Result<(), ArchiveError> {
        let is_layer = |path: &str| matches!(self.files.get(path), Some(File::Layer(_)));
        self.files.iter().try_for_each(|(path, file)| match file {
            File::Link(target) if !is_layer(target) => Err(bad_link(path, target)),
            _ => Ok(()),
        })
    }

    fn file(&self, path: &str) -> Result<Option<&File>, ArchiveError> {
        Ok(match self.files.get(&checked_path(path)?) {
            Some(File::Link(target)) => self.files.get(target),
            file => file,
        })
    }

    fn document(&self, what: &str, path: &str) -> Result<&[u8], ArchiveError> {
        let name = format!("the {what} {}", quoted(path));
        match self.file(path)? {
            Some(File::Document(json)) if digest_in(path).is_some_and(|digest| digest != sha256(json)) => {
                Err(invalid(format!("{name}, whose contents have another digest")))
            }
            Some(File::Document(json)) => Ok(json),
            Some(_) => Err(invalid(format!("{name}, which is not JSON of at most {CONFIG_BYTES_MAX} bytes"))),
            None => Err(ArchiveError::Incomplete(format!("the archive lacks {name}"))),
        }
    }

    fn listing(&self) -> Result<Listing, ArchiveError> {
        let images: Vec<ImagePaths> = serde_json::from_slice(self.document("manifest", MANIFEST)?)
            .map_err(|error| invalid(format!("an invalid {MANIFEST}: {}", quoted(&error.to_string()))))?;
        let (mut listing, mut seen) = (None, BTreeSet::new());
        for image in images {
            if !seen.insert(checked_path(&image.config)?) {
                continue;
            }
            let json = self.document("configuration", &image.config)?;
            let config = ImageConfig::parse(json)?;
            if config.platform.as_str() == ATTESTATION_PLATFORM {
                continue;
            }
            let layers = self.layers(&config.diff_ids, &image.layers.unwrap_or_default())?;
            if listing.replace(Listing { config: json.to_vec(), layers }).is_some() {
                return Err(invalid("more than one image".to_owned()));
            }
        }
        listing.ok_or_else(|| invalid("no image".to_owned()))
    }

    fn layers(&self, diff_ids: &[Sha256], paths: &[String]) -> Result<Vec<Layer>, ArchiveError> {
        if paths.len() != diff_ids.len() {
            return Err(invalid(format!("{} layers for an image of {}", paths.len(), diff_ids.len())));
        }
        let layers = diff_ids.iter().zip(paths).map(|(diff_id, path)| match self.file(path)? {
            Some(File::Layer(layer)) if layer.diff_id == *diff_id => Ok(*layer),
            Some(File::Layer(layer)) => Err(false_layer(layer.diff_id).in_layer(&diff_id.to_string())),
            Some(_) => Err(invalid(format!("JSON in place of layer {diff_id}"))),
            None => self
                .layer(*diff_id)
                .ok_or_else(|| ArchiveError::Incomplete(format!("the archive lacks layer {diff_id}"))),
        });
        layers.collect()
    }
}

fn digest_in(path: &str) -> Option<Sha256> {
    path.strip_prefix(BLOBS).and_then(Sha256::from_hex)
}

/// A tar begins with a file name, which may be `[`. But its header has zeros, and JSON has none.
fn is_document(path: &str, start: &[u8]) -> bool {
    let begins_as_json = matches!(start.trim_ascii_start(), [b'{' | b'[', ..]);
    let is_text = start.iter().take(BLOCK_BYTES).all(|byte| *byte != 0);
    (begins_as_json && is_text) || path.ends_with("/VERSION")
}
