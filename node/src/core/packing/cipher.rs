//! ChaCha20-Poly1305 for the values of one namespace.
//!
//! The key of the namespace is derived from a data key of the fleet. Each [`Cipher`] draws a subkey
//! of its own and counts its nonces, so nodes and their starts need not agree on anything.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use longshore_core::Runtime;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use zeroize::Zeroizing;

/// Context for the key derivation of blake3.
const CONTEXT: &str = "longshore 2026-12-25 values of a namespace";

/// The flag of a value that names its data key. Those with key 0 do not.
pub(super) const NUMBERED: u8 = 8;

type Salt = [u8; 16];

pub(super) struct Cipher {
    /// One for each data key.
    keys: Vec<Zeroizing<[u8; 32]>>,
    /// The one for new values.
    number: u32,
    salt: Salt,
    counter: AtomicU64,
}

impl Cipher {
    /// `number`: one of `secrets`.
    pub(super) fn new(secrets: &[&[u8]], number: u32, namespace: &str) -> Self {
        let of_fleet = secrets.iter().map(|secret| Zeroizing::new(blake3::derive_key(CONTEXT, secret)));
        let keys = of_fleet
            .map(|key| Zeroizing::new(blake3::keyed_hash(&key, namespace.as_bytes()).into()))
            .collect();
        let mut salt = Salt::default();
        Runtime::entropy(&mut salt);
        Self { keys, number, salt, counter: AtomicU64::new(0) }
    }

    pub(super) fn has_keys(&self, count: usize, number: u32) -> bool {
        (self.keys.len(), self.number) == (count, number)
    }

    fn subkey(key: &[u8; 32], salt: &Salt) -> LessSafeKey {
        let key: Zeroizing<[u8; 32]> = Zeroizing::new(blake3::keyed_hash(key, salt).into());
        LessSafeKey::new(
            UnboundKey::new(&CHACHA20_POLY1305, &*key).expect("the key has the algorithm's length"),
        )
    }

    /// Returns the header and the encrypted `body`. It opens only with the same flags
    /// and under the same `name`, so values cannot be swapped.
    pub(super) fn seal(&self, flags: u8, name: &[u8], body: &[u8]) -> Vec<u8> {
        let counter = self.counter.fetch_add(1, Ordering::Relaxed).to_le_bytes();
        let number = self.number.to_le_bytes();
        let (flags, number) =
            if self.number == 0 { (flags, &[][..]) } else { (flags | NUMBERED, &number[..]) };
        let mut sealed = Vec::with_capacity(body.len() + 48);
        [&[flags][..], number, &self.salt, &counter, body]
            .iter()
            .for_each(|part| sealed.extend_from_slice(part));
        let start = sealed.len() - body.len();
        let key = Self::subkey(&self.keys[self.number as usize], &self.salt);
        let tag =
            key.seal_in_place_separate_tag(nonce(counter), associated(flags, name), &mut sealed[start..]);
        sealed.extend_from_slice(tag.expect("a value is far shorter than the algorithm's limit").as_ref());
        sealed
    }

    /// `sealed`: what follows the flags.
    pub(super) fn open(&self, flags: u8, name: &[u8], sealed: &[u8]) -> Option<Bytes> {
        let (number, sealed) =
            if flags & NUMBERED == 0 { (&[0; 4], sealed) } else { sealed.split_first_chunk()? };
        let key = self.keys.get(u32::from_le_bytes(*number) as usize)?;
        let (salt, rest) = sealed.split_first_chunk()?;
        let (counter, rest) = rest.split_first_chunk()?;
        let mut body = rest.to_vec();
        let opened =
            Self::subkey(key, salt).open_in_place(nonce(*counter), associated(flags, name), &mut body);
        let len = opened.ok()?.len();
        body.truncate(len);
        Some(body.into())
    }
}

fn nonce(counter: [u8; 8]) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&counter);
    Nonce::assume_unique_for_key(nonce)
}

fn associated(flags: u8, name: &[u8]) -> Aad<Vec<u8>> {
    Aad::from([&[flags], name].concat())
}
