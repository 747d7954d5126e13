//! Hashes image names to 8 bytes each, so that a node can send its whole list to its peers.

use bincode::{Decode, Encode};
use longshore_model::image::ImageReference;

/// Most images in a report.
pub(super) const IMAGES_MAX: usize = 1_024;

/// The first 64 bits of the hash of an image name. A collision costs one extra pull and nothing
/// else.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct ImageNameHash(pub(super) u64);

impl ImageNameHash {
    pub(crate) fn of(image: &ImageReference) -> Self {
        Self(first_64_bits(&blake3::hash(image.familiar().as_bytes())))
    }

    /// A hash of a whole list, to detect whether two lists are equal.
    pub(super) fn hash_of(names: &[Self]) -> u64 {
        let mut hasher = blake3::Hasher::new();
        for name in names {
            hasher.update(&name.0.to_le_bytes());
        }
        first_64_bits(&hasher.finalize())
    }
}

fn first_64_bits(hash: &blake3::Hash) -> u64 {
    let (first, _) = hash.as_bytes().split_first_chunk().expect("a hash has 32 bytes");
    u64::from_le_bytes(*first)
}
