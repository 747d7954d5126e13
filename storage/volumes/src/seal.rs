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

/// Writes the stored form of chunks.
pub(crate) struct Sealer {
    pub(crate) keys: PointKeys,
    /// A key encrypts one content only, but another zstd may compress that differently.
    nonce: [u8; NONCE_LEN],
    compressor: Compressor<'static>,
    compressed: Vec<u8>,
}

impl Sealer {
    pub(crate) fn new(keys: PointKeys, nonce: [u8; NONCE_LEN]) -> Self {
        let compressor = Compressor::new(ZSTD_LEVEL).expect("zstd has this level");
        Self { keys, nonce, compressor, compressed: Vec::new() }
    }

    /// One for another thread.
    pub(crate) fn fork(&self) -> Self {
        Self::new(self.keys.clone(), self.nonce)
    }

    /// Appends the stored form of `bytes`, which have this `id`.
    pub(crate) fn seal(&mut self, id: &[u8; 32], bytes: &[u8], out: &mut Vec<u8>) {
        self.compressed.clear();
        self.compressed.reserve(zstd::zstd_safe::compress_bound(bytes.len()));
        let size = self.compressor.compress_to_buffer(bytes, &mut self.compressed);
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
