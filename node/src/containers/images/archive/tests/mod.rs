//! Tests of archives, and what they share.

mod bad_input;
mod formats;
mod properties;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use longshore_model::layers::{Compression, Layer, Listing};
use longshore_storage::{BlobDigest, MemDisk, MinFreeSpace};
use serde_json::{Value, json};
use tar::{EntryType, Header};

use super::*;
use crate::containers::builds::Contexts;
use crate::docker::ContextBytes;

const END: [u8; 2 * BLOCK_BYTES] = [0; 2 * BLOCK_BYTES];

struct Store {
    disk: MemDisk,
    blobs: Arc<Contexts>,
}

impl Store {
    fn new() -> Self {
        Self::of_size(64 << 20)
    }

    fn of_size(bytes: u64) -> Self {
        let disk = MemDisk::new();
        Self { blobs: Contexts::open(Arc::new(disk.clone()), bytes, bytes, MinFreeSpace::Bytes(0)), disk }
    }

    async fn upload(&self, tar: &[u8], blob: &[u8]) -> Result<Layer, ArchiveError> {
        store_layer(&self.blobs, sha256(tar), tar.len() as u64, body(blob, 70_001)).await
    }

    async fn split_stream(&self, known: &[Layer], archive: ContextBytes) -> Result<Listing, ArchiveError> {
        let known = known.iter().map(|layer| (layer.diff_id, *layer)).collect();
        Ok(split(&self.blobs, &known, archive, Arc::new(|_| {}), &|_| {}).await?.0)
    }

    async fn split(&self, known: &[Layer], entries: &[Vec<u8>]) -> Result<Listing, ArchiveError> {
        self.split_stream(known, body(&[&entries.concat()[..], &END].concat(), 3_001)).await
    }

    /// Also checks that the progress ends at the size of the blobs.
    async fn join(&self, listing: &Listing, skipped: usize) -> io::Result<Vec<u8>> {
        let mut blobs = BTreeMap::new();
        for layer in &listing.layers[skipped..] {
            let reader = self.blobs.read(BlobDigest(layer.blob.digest)).await.unwrap();
            blobs.extend(reader.map(|reader| (layer.blob.digest, reader)));
        }
        let stored: u64 = blobs.values().map(|reader| reader.bytes()).sum();
        let name = format!("shop:1@sha256:{}", "a".repeat(64)).parse().unwrap();
        let progress = Arc::new(parking_lot::Mutex::new(0));
        let last = Arc::clone(&progress);
        let archive = join(listing, &name, skipped, blobs, Arc::new(move |bytes| *last.lock() = bytes));
        let chunks: Vec<Bytes> = archive.try_collect().await?;
        assert!(chunks.iter().all(|chunk| chunk.len() <= CHUNK_BYTES));
        assert_eq!(*progress.lock(), stored);
        Ok(chunks.concat())
    }
}

fn body(bytes: &[u8], step: usize) -> ContextBytes {
    Box::pin(stream::iter(Vec::from_iter(bytes.chunks(step).map(|chunk| Ok(Bytes::copy_from_slice(chunk))))))
}

/// Writes any path, also those that the crate `tar` refuses.
fn entry(kind: EntryType, path: &str, target: &str, contents: &[u8]) -> Vec<u8> {
    let mut header = Header::new_ustar();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
    header.set_entry_type(kind);
    header.set_size(contents.len() as u64);
    header.set_cksum();
    [&header.as_bytes()[..], contents, &END[..padding(contents.len() as u64)]].concat()
}

fn file(path: &str, contents: &[u8]) -> Vec<u8> {
    entry(EntryType::Regular, path, "", contents)
}

fn link(path: &str, target: &str) -> Vec<u8> {
    entry(EntryType::Symlink, path, target, &[])
}

fn layer(name: &str) -> Vec<u8> {
    file(name, b"contents")
}

fn blob_path(blob: &[u8]) -> String {
    format!("{BLOBS}{}", sha256(blob).hex())
}

fn config(tars: &[&[u8]]) -> Value {
    let diff_ids = Vec::from_iter(tars.iter().map(|tar| sha256(tar).to_string()));
    json!({ "os": "linux", "architecture": "amd64", "rootfs": { "diff_ids": diff_ids } })
}

fn document(path: &str, json: &Value) -> Vec<u8> {
    file(path, json.to_string().as_bytes())
}

/// The configuration and the manifest of an image whose layers have these paths.
fn image(tars: &[&[u8]], paths: &[&str]) -> Vec<u8> {
    [document("c.json", &config(tars)), document(MANIFEST, &json!([{ "Config": "c.json", "Layers": paths }]))]
        .concat()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(bytes, 3).unwrap()
}

/// Bytes that do not compress.
fn noise(count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

fn unpack(archive: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(archive).entries().unwrap() {
        let (mut entry, mut bytes) = (entry.unwrap(), Vec::new());
        entry.read_to_end(&mut bytes).unwrap();
        assert!(files.insert(entry.path().unwrap().display().to_string(), bytes).is_none(), "a path twice");
    }
    files
}
