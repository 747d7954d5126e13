//! Names, compresses and encrypts chunks.
//!
//! A chunk's id is the keyed blake3 of its bytes, so only the fleet can tell what an id stands for.
//! Its key is derived from the id. Stored form: nonce, then ChaCha20-Poly1305 of a byte that tells
//! whether zstd was used, followed by the body.

use std::fmt;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use zeroize::Zeroizing;
use zstd::bulk::{Compressor, Decompressor};

use crate::PointError;
use crate::chunk::Chunk;

/// Contexts for the key derivation of blake3.
const ID_CONTEXT: &str = "longshore 2026-12-25 ids of chunks";
const KEY_CONTEXT: &str = "longshore 2026-12-25 keys of chunks";
const ZSTD_LEVEL: i32 = 3;
/// For bytes that look random. It only finds long repetitions, and costs next to nothing.
const ZSTD_LEVEL_OF_NOISE: i32 = -5;
const PLAIN: u8 = 0;
const ZSTD: u8 = 1;

/// The keys with which one fleet protects its points.
#[derive(Clone)]
pub struct PointKeys {
    pub(crate) fleet: [u8; 16],
    /// Which of the fleet's secrets they are from. Each rotation adds one.
    pub number: u32,
    of_ids: Zeroizing<[u8; 32]>,
    of_chunks: Zeroizing<[u8; 32]>,
}

impl fmt::Debug for PointKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PointKeys")
    }
}

impl PointKeys {
    /// `fleet`: its id, which roots show unencrypted.
    pub fn new(fleet: [u8; 16], secret: &[u8]) -> Self {
        let derive = |context| Zeroizing::new(blake3::derive_key(context, secret));
        Self { fleet, number: 0, of_ids: derive(ID_CONTEXT), of_chunks: derive(KEY_CONTEXT) }
    }

    /// From a later secret than the fleet's first.
    pub fn numbered(self, number: u32) -> Self {
        Self { number, ..self }
    }

    pub(crate) fn id(&self, bytes: &[u8]) -> [u8; 32] {
        blake3::keyed_hash(&self.of_ids, bytes).into()
    }

    fn cipher(&self, id: &[u8; 32]) -> LessSafeKey {
        let key: Zeroizing<[u8; 32]> = Zeroizing::new(blake3::keyed_hash(&self.of_chunks, id).into());
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &*key).expect("the key has the right length"))
    }
}

/// As photos and archives do. Only the bytes may decide: a chunk with two stored forms would use
/// its key and nonce twice.
fn looks_random(bytes: &[u8]) -> bool {
    const SAMPLES: usize = 1_024;
    // Random samples have 2,046 equal pairs, with a standard deviation of 45.
    const EQUAL_PAIRS_MAX: u32 = 2_250;
    let (mut counts, mut pairs) = ([0_u32; 256], 0);
    if bytes.len() < SAMPLES {
        return false;
    }
    for piece in bytes.chunks_exact(bytes.len() / (SAMPLES / 32)) {
        for byte in &piece[..32] {
            pairs += counts[usize::from(*byte)];
            counts[usize::from(*byte)] += 1;
        }
    }
    pairs <= EQUAL_PAIRS_MAX
}

/// Writes the stored form of chunks.
pub(crate) struct Sealer {
    pub(crate) keys: PointKeys,
    /// A key encrypts one content only, but another zstd may compress that differently.
    nonce: [u8; NONCE_LEN],
    compressor: Compressor<'static>,
    of_noise: Compressor<'static>,
    compressed: Vec<u8>,
}

impl Sealer {
    pub(crate) fn new(keys: PointKeys, nonce: [u8; NONCE_LEN]) -> Self {
        let [compressor, of_noise] =
            [ZSTD_LEVEL, ZSTD_LEVEL_OF_NOISE].map(|it| Compressor::new(it).expect("zstd has this level"));
        Self { keys, nonce, compressor, of_noise, compressed: Vec::new() }
    }

    /// One for another thread.
    pub(crate) fn fork(&self) -> Self {
        Self::new(self.keys.clone(), self.nonce)
    }

    /// Appends the stored form of `bytes`, which have this `id`.
    pub(crate) fn seal(&mut self, id: &[u8; 32], bytes: &[u8], out: &mut Vec<u8>) {
        self.compressed.clear();
        self.compressed.reserve(zstd::zstd_safe::compress_bound(bytes.len()));
        let compressor = if looks_random(bytes) { &mut self.of_noise } else { &mut self.compressor };
        let size = compressor.compress_to_buffer(bytes, &mut self.compressed);
        let (flag, body) = match size {
            Ok(size) if size < bytes.len() => (ZSTD, &self.compressed[..]),
            _ => (PLAIN, bytes),
        };
        out.extend_from_slice(&self.nonce);
        let start = out.len();
        out.push(flag);
        out.extend_from_slice(body);
        let nonce = Nonce::assume_unique_for_key(self.nonce);
        let tag = self.keys.cipher(id).seal_in_place_separate_tag(nonce, Aad::empty(), &mut out[start..]);
        out.extend_from_slice(tag.expect("a chunk is far shorter than the algorithm's limit").as_ref());
    }
}

/// Reads the stored form of chunks.
pub struct Opener {
    keys: PointKeys,
    decompressor: Decompressor<'static>,
}

impl fmt::Debug for Opener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Opener")
    }
}

impl Opener {
    pub fn new(keys: &PointKeys) -> Self {
        Self { keys: keys.clone(), decompressor: Decompressor::default() }
    }

    /// The bytes of a chunk.
    ///
    /// # Errors
    /// [`PointError::Damaged`] if `stored` is not what was stored for this chunk.
    pub fn open(&mut self, chunk: &Chunk, stored: &[u8]) -> Result<Vec<u8>, PointError> {
        self.open_as(&chunk.id, chunk.len, stored).ok_or(PointError::Damaged("a chunk was changed"))
    }

    /// The tag proves the id: only a holder of the keys can make it, and only for these bytes.
    pub(crate) fn open_as(&mut self, id: &[u8; 32], len: u32, stored: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = stored.split_first_chunk::<NONCE_LEN>()?;
        let (nonce, mut sealed) = (Nonce::assume_unique_for_key(*nonce), sealed.to_vec());
        let opened = self.keys.cipher(id).open_in_place(nonce, Aad::empty(), &mut sealed).ok()?;
        let bytes = match opened.split_first()? {
            (&PLAIN, body) => body.to_vec(),
            (&ZSTD, body) => self.decompressor.decompress(body, len as usize).ok()?,
            _ => return None,
        };
        (bytes.len() == len as usize).then_some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_noise_is_compressed_in_haste_and_its_repetitions_are_found() {
        let mut noise = vec![0; 32 << 10];
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        let (repeated, mut stored) = (noise[..4_099].repeat(8), Vec::new());
        Sealer::new(PointKeys::new([0; 16], b""), [0; NONCE_LEN]).seal(&[0; 32], &repeated, &mut stored);
        assert!(looks_random(&noise) && stored.len() < repeated.len() / 2, "{}", stored.len());
        assert!(!looks_random(&Vec::from_iter(noise.iter().map(|it| it & 0x7f))));
        noise[30 << 10..].fill(0);
        assert!(!looks_random(&noise) && !looks_random(&[]));
    }
}
