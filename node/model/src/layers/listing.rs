//! What an image consists of. A listing is a blob itself, which the record names.

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};

use crate::codec;

/// Engines mount at most 127 layers; other snapshotters allow a few more.
pub const LAYERS_MAX: usize = 256;
/// A configuration has the commands of all steps of its build.
pub const CONFIG_BYTES_MAX: usize = 1 << 20;
const MAGIC: &[u8] = b"longshore-listing-1\n";

/// A digest as Docker has them. Its text is `sha256:HEX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Sha256(pub [u8; 32]);

impl Sha256 {
    pub fn hex(&self) -> String {
        blake3::Hash::from_bytes(self.0).to_hex().to_string()
    }

    /// The twelve digits that Docker shows.
    pub fn short(&self) -> String {
        self.hex()[..12].to_owned()
    }

    pub fn from_hex(hex: &str) -> Option<Self> {
        blake3::Hash::from_hex(hex).ok().map(|hash| Self(hash.into())).filter(|it| it.hex() == hex)
    }
}

impl fmt::Display for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.hex())
    }
}

impl FromStr for Sha256 {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let digest = text.strip_prefix("sha256:").and_then(Self::from_hex);
        digest.ok_or_else(|| "expected `sha256:` and 64 lowercase hexadecimal digits".to_owned())
    }
}

/// A file in the folder `layers` of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Blob {
    /// Its BLAKE3 hash.
    pub digest: [u8; 32],
    pub bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Compression {
    /// Engines get these bytes as they are, under this digest.
    Gzip(Sha256),
    /// Engines get the tar: Engine 20.10 cannot read zstd.
    Zstd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Layer {
    /// The digest of the tar, which a node has computed itself.
    pub diff_id: Sha256,
    pub tar_bytes: u64,
    pub blob: Blob,
    pub compression: Compression,
}

/// An image for one platform.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Listing {
    /// Its JSON, byte for byte.
    pub config: Vec<u8>,
    /// The lowest first. One may appear twice.
    pub layers: Vec<Layer>,
}

impl Listing {
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        codec::encode_into(self, &mut bytes);
        bytes
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (listing, _) = codec::decode_first(bytes.strip_prefix(MAGIC)?, 4 * CONFIG_BYTES_MAX).ok()?;
        Some(listing)
    }

    pub fn diff_ids(&self) -> Vec<Sha256> {
        self.layers.iter().map(|layer| layer.diff_id).collect()
    }

    /// The size of its blobs.
    pub fn stored_bytes(&self) -> u64 {
        let blobs = std::collections::BTreeSet::from_iter(self.layers.iter().map(|layer| layer.blob));
        blobs.iter().map(|blob| blob.bytes).sum()
    }
}
