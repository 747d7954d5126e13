//! Writes an image as an archive for `docker load`: an OCI layout for the containerd store, with a
//! `manifest.json` for the classic one. In this layout, both accept that layers are left out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;

use bytes::Bytes;
use futures_util::stream;
use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use longshore_model::layers::{Compression, Layer, Listing, Sha256};
use longshore_storage::BlobReader;
use serde_json::{Value, json};
use tar::{EntryType, Header};

use super::{BLOBS, BLOCK_BYTES, CHUNK_BYTES, MANIFEST, OnBytes, padding, sha256};
use crate::docker::{Codec, ContextBytes, Decompressor};

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const TAR_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";
const GZIP_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// The archive of an image without its first `skipped` layers. `blobs` has the other layers, by
/// the digests of their blobs. `on_bytes` counts the bytes read from them.
pub(crate) fn join(
    listing: &Listing,
    name: &ImageReference,
    skipped: usize,
    blobs: BTreeMap<[u8; 32], BlobReader>,
    on_bytes: OnBytes,
) -> ContextBytes {
    let (mut parts, mut seen) = (VecDeque::new(), BTreeSet::new());
    for layer in listing.layers.iter().skip(skipped) {
        let file = Descriptor::of_layer(layer);
        if seen.insert(file.digest) {
            parts.push_back(Part::Bytes(header(&file.path(), file.bytes)));
            parts.push_back(Part::Layer(*layer));
            parts.push_back(Part::Bytes(vec![0; padding(file.bytes)]));
        }
    }
    // They come last, so that an archive that breaks off names no image.
    parts.push_back(Part::Bytes(documents(listing, name.loaded_name().as_ref().unwrap_or(name))));
    Box::pin(stream::try_unfold(Joiner { parts, blobs, read_bytes: 0, on_bytes }, |mut joiner| async move {
        let chunk = joiner.chunk().await?;
        io::Result::Ok(chunk.map(|chunk| (chunk, joiner)))
    }))
}

/// A file in the folder `blobs`.
struct Descriptor {
    media_type: &'static str,
    digest: Sha256,
    bytes: u64,
}

impl Descriptor {
    fn of(media_type: &'static str, contents: &[u8]) -> Self {
        Self { media_type, digest: sha256(contents), bytes: contents.len() as u64 }
    }

    fn of_layer(layer: &Layer) -> Self {
        match layer.compression {
            Compression::Gzip(digest) => Self { media_type: GZIP_TYPE, digest, bytes: layer.blob.bytes },
            Compression::Zstd => Self { media_type: TAR_TYPE, digest: layer.diff_id, bytes: layer.tar_bytes },
        }
    }

    fn path(&self) -> String {
        format!("{BLOBS}{}", self.digest.hex())
    }

    fn json(&self) -> Value {
        json!({ "mediaType": self.media_type, "digest": self.digest.to_string(), "size": self.bytes })
    }
}

/// All entries other than layers, and the end of the tar.
fn documents(listing: &Listing, name: &ImageReference) -> Vec<u8> {
    let config = Descriptor::of(CONFIG_TYPE, &listing.config);
    let (layers, paths): (Vec<Value>, Vec<String>) =
        listing.layers.iter().map(Descriptor::of_layer).map(|file| (file.json(), file.path())).unzip();
    let manifest =
        json!({ "schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config.json(), "layers": layers });
    let manifest = manifest.to_string();
    let image = Descriptor::of(MANIFEST_TYPE, manifest.as_bytes());
    let mut named = image.json();
    named["annotations"] = json!({ "io.containerd.image.name": name.to_string(), "org.opencontainers.image.ref.name": name.tag() });
    let index = json!({ "schemaVersion": 2, "manifests": [named] });
    let classic = json!([{ "Config": config.path(), "RepoTags": [name.familiar()], "Layers": paths }]);

    let mut tar = Vec::new();
    let mut append = |path: &str, contents: &[u8]| {
        tar.extend(header(path, contents.len() as u64));
        tar.extend_from_slice(contents);
        tar.resize(tar.len().next_multiple_of(BLOCK_BYTES), 0);
    };
    append(&config.path(), &listing.config);
    append(&image.path(), manifest.as_bytes());
    append("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#);
    append("index.json", index.to_string().as_bytes());
    append(MANIFEST, classic.to_string().as_bytes());
    tar.extend([0; 2 * BLOCK_BYTES]);
    tar
}

/// In GNU's format, which has room for sizes of 8 GiB and more.
pub(super) fn header(path: &str, bytes: u64) -> Vec<u8> {
    let mut header = Header::new_gnu();
    header.set_path(path).expect("the path is short and relative");
    header.set_entry_type(EntryType::Regular);
    header.set_mode(0o644);
    header.set_size(bytes);
    header.set_cksum();
    header.as_bytes().to_vec()
}

enum Part {
    Bytes(Vec<u8>),
    Layer(Layer),
    /// Only one at a time, since a decompressor needs memory.
    OpenLayer(Box<LayerReader>),
}

struct Joiner {
    parts: VecDeque<Part>,
    blobs: BTreeMap<[u8; 32], BlobReader>,
    read_bytes: u64,
    on_bytes: OnBytes,
}

impl Joiner {
    async fn chunk(&mut self) -> io::Result<Option<Bytes>> {
        while let Some(part) = self.parts.pop_front() {
            let chunk = match part {
                Part::Bytes(bytes) => bytes.into(),
                Part::Layer(layer) => {
                    let reader = self.open(&layer).map_err(|error| unreadable(layer.diff_id, &error))?;
                    self.read(reader).await?
                }
                Part::OpenLayer(reader) => self.read(reader).await?,
            };
            if !chunk.is_empty() {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }

    fn open(&self, layer: &Layer) -> io::Result<Box<LayerReader>> {
        let blob =
            self.blobs.get(&layer.blob.digest).ok_or_else(|| io::Error::other("its blob is missing"))?;
        let is_zstd = layer.compression == Compression::Zstd;
        Ok(Box::new(LayerReader {
            diff_id: layer.diff_id,
            blob: blob.clone(),
            offset: 0,
            decompressor: is_zstd.then(|| Decompressor::new(Codec::Zstd)).transpose()?,
            left: Descriptor::of_layer(layer).bytes,
        }))
    }

    async fn read(&mut self, mut reader: Box<LayerReader>) -> io::Result<Bytes> {
        let before = reader.offset;
        let (piece, reader) = Runtime::blocking(move || (reader.piece(), reader)).await?;
        let piece = piece.map_err(|error| unreadable(reader.diff_id, &error))?;
        self.read_bytes += reader.offset - before;
        (self.on_bytes)(self.read_bytes);
        if !reader.is_done() {
            self.parts.push_front(Part::OpenLayer(reader));
        }
        Ok(piece)
    }
}

fn unreadable(diff_id: Sha256, error: &io::Error) -> io::Error {
    io::Error::other(format!("cannot read layer {diff_id}: {error}"))
}

/// Reads a layer as the engine gets it.
struct LayerReader {
    diff_id: Sha256,
    blob: BlobReader,
    offset: u64,
    decompressor: Option<Decompressor>,
    /// Of the size in its header. The engine would take more bytes for further entries.
    left: u64,
}

impl LayerReader {
    fn is_done(&self) -> bool {
        let is_drained = self.decompressor.as_ref().is_none_or(Decompressor::is_complete);
        self.left == 0 && self.offset == self.blob.bytes() && is_drained
    }

    /// Blocks.
    fn piece(&mut self) -> io::Result<Bytes> {
        let mut stored = || {
            let chunk = self.blob.piece(self.offset, CHUNK_BYTES).map_err(io::Error::other)?;
            self.offset += chunk.len() as u64;
            if chunk.is_empty() {
                Err(io::Error::other("it is shorter than its listing says"))
            } else {
                Ok(chunk)
            }
        };
        let piece = match &mut self.decompressor {
            None => stored()?,
            Some(decompressor) => {
                if decompressor.needs_input() {
                    decompressor.feed(stored()?);
                }
                decompressor.piece()?
            }
        };
        let left = self.left.checked_sub(piece.len() as u64);
        self.left = left.ok_or_else(|| io::Error::other("it is longer than its listing says"))?;
        Ok(piece)
    }
}
