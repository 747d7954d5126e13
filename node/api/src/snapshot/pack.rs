//! Writes the tar of a snapshot, entry by entry.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{CONTROL, DIGESTS, Digests, FAILURE, MANIFEST, Manifest, Part, digest_of_all, group_part};
use crate::types::ApiError;

/// Block size of the tar format.
pub(super) const BLOCK_BYTES: usize = 512;

/// Metadata of an entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartMetadata {
    /// Time at which the state was read.
    pub saved_at_ms: u64,
    /// Index of the last log entry that the image includes.
    pub index: u64,
    /// Number of keys; 0 in the control group.
    #[serde(default)]
    pub keys: u64,
    /// Size of all keys and values; 0 in the control group.
    #[serde(default)]
    pub key_bytes: u64,
}

/// Encodes each entry, and collects the digests for the last one. The methods must be called in the
/// order of the format.
#[derive(Debug, Default)]
pub struct SnapshotWriter {
    parts: Vec<Part>,
}

impl SnapshotWriter {
    /// The first entry: the manifest.
    pub fn manifest(&mut self, manifest: &Manifest) -> Vec<Bytes> {
        let facts = PartMetadata { saved_at_ms: manifest.saved_at_ms, ..PartMetadata::default() };
        self.part(MANIFEST.to_owned(), facts, json(manifest))
    }

    /// The second entry: the image of the control group.
    pub fn control(&mut self, facts: PartMetadata, image: Bytes) -> Vec<Bytes> {
        self.part(CONTROL.to_owned(), facts, image)
    }

    /// The image of a group of the ring.
    pub fn group(&mut self, group: &str, facts: PartMetadata, image: Bytes) -> Vec<Bytes> {
        self.part(group_part(group), facts, image)
    }

    pub(super) fn part(&mut self, name: String, facts: PartMetadata, content: Bytes) -> Vec<Bytes> {
        let entry = entry(&name, facts.saved_at_ms, content.clone());
        let blake3 = blake3::hash(&content).to_hex().to_string();
        self.parts.push(Part { name, bytes: content.len() as u64, blake3, facts });
        entry
    }

    /// The last entry: the digests.
    pub fn finish(self, now_ms: u64) -> Vec<Bytes> {
        let blake3 = digest_of_all(&self.parts);
        with_end(entry(DIGESTS, now_ms, json(&Digests { parts: self.parts, blake3 })))
    }

    /// The last entry of an unfinished snapshot: the error that stopped it.
    pub fn fail(self, now_ms: u64, error: &ApiError) -> Vec<Bytes> {
        with_end(entry(FAILURE, now_ms, json(error)))
    }
}

fn json<T: Serialize>(value: &T) -> Bytes {
    serde_json::to_vec_pretty(value).expect("plain structs of strings and numbers encode as JSON").into()
}

fn entry(name: &str, saved_at_ms: u64, content: Bytes) -> Vec<Bytes> {
    let mut header = tar::Header::new_ustar();
    header.set_path(name).expect("names of entries are short and relative");
    header.set_size(content.len() as u64);
    header.set_mode(0o600);
    header.set_mtime(saved_at_ms / 1_000);
    header.set_cksum();
    let padding = content.len().next_multiple_of(BLOCK_BYTES) - content.len();
    vec![Bytes::copy_from_slice(header.as_bytes()), content, vec![0; padding].into()]
}

/// Adds the two empty blocks that end a tar.
fn with_end(mut entry: Vec<Bytes>) -> Vec<Bytes> {
    entry.push(vec![0; 2 * BLOCK_BYTES].into());
    entry
}
