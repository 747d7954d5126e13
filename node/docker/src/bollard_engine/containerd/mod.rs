//! Saves an image from the containerd store without the layers that the caller has. The engine's
//! own export always sends all layers.
//!
//! Must never: change anything in containerd.

mod content;
mod manifests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bollard::models::{ImageInspect, SystemInfo};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use longshore_model::layers::{Platform, Sha256};
use serde_json::json;

use self::content::ContentStore;
use self::manifests::{Documents, ImageBlobs, find_image};
use super::super::ContextBytes;
use super::archives::layers_of;

/// A tar consists of blocks of this size.
const BLOCK_BYTES: u64 = 512;

/// Where an engine with the containerd store keeps its images.
pub(super) struct Containerd {
    socket: String,
    namespace: String,
}

impl Containerd {
    /// `None`: the engine has the classic store, or is too old to tell (before API 1.46).
    pub(super) fn of(info: &SystemInfo) -> Option<Self> {
        let containerd = info.containerd.clone().filter(|_| super::has_containerd_store(info))?;
        Some(Self { socket: containerd.address?, namespace: containerd.namespaces?.containers? })
    }

    /// An archive like that of `docker save`, without the layers in `known`. It fails if containerd
    /// sends nothing for the time `silence`.
    pub(super) async fn save(
        &self,
        image: &ImageInspect,
        platform: &Platform,
        known: &BTreeSet<Sha256>,
        silence: Duration,
    ) -> io::Result<ContextBytes> {
        let store = ContentStore::connect(&self.socket, &self.namespace).await?;
        // In this store, an image's id is the digest of its index or manifest.
        let root = image.id.as_deref().unwrap_or_default().parse().map_err(io::Error::other)?;
        let blobs = find_image(&store, root, platform, &layers_of(image)).await?;

        let new = blobs.layers.iter().filter(|layer| !known.contains(&layer.diff_id));
        let sizes = BTreeMap::from_iter(new.map(|layer| (layer.digest, layer.bytes)));
        let mut entries = Vec::new();
        for (digest, bytes) in sizes {
            // A layer can be unpacked although its blob is missing (moby/moby#49473).
            if store.start_of(digest, 1).await?.is_none() {
                return Err(io::Error::other(format!("containerd lacks the blob {digest}")));
            }
            entries.push(entry(&blob_path(digest), bytes, Box::pin(store.clone().read(digest, silence)))?);
        }
        entries.push(small_entry(&blob_path(blobs.config_digest), blobs.config.clone())?);
        entries.push(small_entry("manifest.json", manifest_json(&blobs))?);
        entries.push(zeros(2 * BLOCK_BYTES));
        Ok(Box::pin(stream::iter(entries).flatten()))
    }
}

fn blob_path(digest: Sha256) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

fn manifest_json(image: &ImageBlobs) -> Bytes {
    let layers = Vec::from_iter(image.layers.iter().map(|layer| blob_path(layer.digest)));
    json!([{ "Config": blob_path(image.config_digest), "Layers": layers }]).to_string().into()
}

/// One file of a tar. `contents` must have this many `bytes`.
fn entry(path: &str, bytes: u64, contents: ContextBytes) -> io::Result<ContextBytes> {
    let mut header = tar::Header::new_gnu();
    header.set_path(path)?;
    header.set_size(bytes);
    header.set_mode(0o444);
    header.set_cksum();
    let header = piece(Bytes::copy_from_slice(header.as_bytes()));
    Ok(Box::pin(header.chain(contents).chain(zeros(bytes.wrapping_neg() % BLOCK_BYTES))))
}

fn small_entry(path: &str, contents: Bytes) -> io::Result<ContextBytes> {
    entry(path, contents.len() as u64, piece(contents))
}

fn zeros(count: u64) -> ContextBytes {
    piece(vec![0; count as usize].into())
}

fn piece(bytes: Bytes) -> ContextBytes {
    Box::pin(stream::iter((!bytes.is_empty()).then_some(Ok(bytes))))
}
