//! Converts between the image archives of engines and the blobs of the fleet: [`split`] reads what
//! `docker save` writes, and [`join`] writes what `docker load` reads.
//!
//! Must never: hold a layer in memory, use a path from an archive as a path on the disk, or store
//! a layer under a `diff_id` that no node has computed.

mod config;
mod entries;
mod input;
mod joining;
mod layer;
mod splitting;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use longshore_model::layers::Sha256;
use ring::digest::{Digest, SHA256, digest};

pub(crate) use self::config::ImageConfig;
pub(crate) use self::joining::join;
pub(crate) use self::layer::store_layer;
pub(crate) use self::splitting::split;
use crate::containers::builds::ContextError;

/// Most bytes of one unpacked layer. Layers with the weights of a model reach tens of GiB.
pub(crate) const LAYER_BYTES_MAX: u64 = 64 << 30;
/// Bytes read, hashed and compressed at a time. Each chunk of a plain layer becomes one zstd frame,
/// so another size gives the same layer another blob.
const CHUNK_BYTES: usize = 1 << 20;
/// A tar consists of blocks of this size.
const BLOCK_BYTES: usize = 512;
/// The folder of an OCI layout whose files are named by their digests.
const BLOBS: &str = "blobs/sha256/";
/// The file that names the configuration and the layers. All engines write and read it.
const MANIFEST: &str = "manifest.json";

/// Called with the number of bytes so far. Must not block.
pub(crate) type OnBytes = Arc<dyn Fn(u64) + Send + Sync>;

/// Why an archive or a layer was not stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error(transparent)]
    Store(#[from] ContextError),
    /// The stream failed or ended early. Retry.
    #[error("{0}")]
    Broken(String),
    /// Do not retry.
    #[error("{0}")]
    Invalid(String),
    /// The engine exported the image without some of its blobs. Another engine may have them.
    #[error("{0}")]
    Incomplete(String),
}

impl ArchiveError {
    fn in_layer(self, layer: &str) -> Self {
        let named = |why| format!("layer {layer}: {why}");
        match self {
            Self::Broken(why) => Self::Broken(named(why)),
            Self::Invalid(why) => Self::Invalid(named(why)),
            Self::Store(_) | Self::Incomplete(_) => self,
        }
    }
}

pub(crate) fn sha256(bytes: &[u8]) -> Sha256 {
    as_sha256(digest(&SHA256, bytes))
}

fn as_sha256(digest: Digest) -> Sha256 {
    Sha256(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

/// The zeros that follow an entry of this size in a tar.
fn padding(bytes: u64) -> usize {
    (bytes.wrapping_neg() % BLOCK_BYTES as u64) as usize
}

/// Text from an archive, made safe for a message.
fn quoted(text: &str) -> String {
    const CHARS_MAX: usize = 120;
    format!("{:?}", text.chars().take(CHARS_MAX).collect::<String>())
}
