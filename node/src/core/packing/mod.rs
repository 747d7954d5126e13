//! Compresses and encrypts values before they enter the log, and reverses that for readers.
//!
//! A packed value is:
//!
//! | Bytes | Content |
//! |---|---|
//! | 1 | flags: compressed (1), with the namespace's dictionary (2), encrypted (4), numbered (8) |
//! | 4 | if numbered: the data key; otherwise it is key 0 |
//! | 16 + 8 | if encrypted: the salt of the writer's subkey, and its counter as the nonce |
//! | 4 | if compressed: the original length, which limits decompression |
//! | rest | the value or its zstd frame. Encryption covers it and the length, and adds 16 bytes |
//!
//! Must never: use a nonce twice with a key, or store a value of an encrypted namespace as it is.

mod cipher;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use longshore_model::control::{ControlState, DICTIONARY_BYTES_MAX, Dictionary, NamespaceOptions};
use longshore_model::keys::limits::VALUE_BYTES_MAX;
use parking_lot::Mutex;
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::CParameter;

use self::cipher::{Cipher, NUMBERED};

const COMPRESSED: u8 = 1;
const WITH_DICTIONARY: u8 = 2;
const ENCRYPTED: u8 = 4;
/// zstd's fastest usual level. Higher ones save a few percent more, in twice the time.
const LEVEL: i32 = 1;
/// Shorter values stay as they are. That includes all numbers, which the state machine must read.
const COMPRESSED_BYTES_MIN: usize = 64;
/// Values that shrink by less stay as they are.
const SAVED_PERCENT_MIN: usize = 10;
/// Number of values that a dictionary is made from, and the bytes that count of each.
const SAMPLES: usize = 1_000;
const SAMPLE_BYTES_MAX: usize = 4 << 10;
/// Most namespaces whose contexts are kept. Each takes up to 5 MiB while it collects samples.
const PACKERS_MAX: usize = 64;
/// A dictionary is encrypted under this name, which no key can have.
const DICTIONARY_NAME: &[u8] = b"";

/// Why a stored value cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnpackError {
    #[error("this node has not received the dictionary of the namespace yet; try again")]
    NoDictionary,
    #[error("the value cannot be decrypted: the fleet was restored without its secrets; set the key again")]
    WrongKey,
    #[error("the value cannot be decompressed; set the key again, and report this bug")]
    Damaged,
}

/// The packers of the namespaces in use. One per node.
#[derive(Default)]
pub(crate) struct Packers(Mutex<BTreeMap<String, Arc<Packer>>>);

impl Packers {
    /// The packer of a namespace, with its dictionary if `state` has one.
    pub(crate) fn of(&self, state: &ControlState, namespace: &str) -> Arc<Packer> {
        let dictionary = state.cache.dictionary(namespace);
        let mut all = self.0.lock();
        let (count, number) = (state.data_keys().count(), state.data_key().map_or(0, |(number, _)| number));
        let is_current = |it: &&Arc<Packer>| {
            it.knows_dictionary == dictionary.is_some() && it.cipher.has_keys(count, number)
        };
        if let Some(known) = all.get(namespace).filter(is_current) {
            return Arc::clone(known);
        }
        let mut secrets: Vec<&[u8]> = state.data_keys().map(|key| &*key.key_pem).collect();
        secrets.resize(count.max(1), &[]);
        let packer = Arc::new(Packer::new(Cipher::new(&secrets, number, namespace), dictionary));
        // Before the fleet's record has arrived, there is no secret to keep.
        if state.fleet.is_some() {
            if all.len() >= PACKERS_MAX {
                all.pop_first();
            }
            all.insert(namespace.to_owned(), Arc::clone(&packer));
        }
        packer
    }

    /// The namespaces with enough samples for [`Packer::train`].
    pub(crate) fn with_samples(&self) -> Vec<(String, Arc<Packer>)> {
        let all = self.0.lock();
        let ready = all.iter().filter(|(_, packer)| packer.samples.lock().len() >= SAMPLES);
        ready.map(|(name, packer)| (name.clone(), Arc::clone(packer))).collect()
    }
}

/// Packs and unpacks the values of one namespace.
pub(crate) struct Packer {
    cipher: Cipher,
    knows_dictionary: bool,
    /// `None`: there is none, or it cannot be decrypted.
    dictionary: Option<Bytes>,
    /// Contexts are made on first use.
    compressor: Mutex<Option<Compressor<'static>>>,
    /// Without and with the dictionary.
    decompressors: [Mutex<Option<Decompressor<'static>>>; 2],
    /// Recent values, until there is a dictionary.
    samples: Mutex<Vec<Vec<u8>>>,
}

impl Packer {
    fn new(cipher: Cipher, dictionary: Option<&Dictionary>) -> Self {
        let open = |dictionary: &Dictionary| match dictionary.is_encrypted {
            true => cipher.open(*dictionary.bytes.first()?, DICTIONARY_NAME, dictionary.bytes.get(1..)?),
            false => Some(dictionary.bytes.0.clone()),
        };
        let (knows_dictionary, dictionary) = (dictionary.is_some(), dictionary.and_then(open));
        let (compressor, decompressors, samples) = Default::default();
        Self { cipher, knows_dictionary, dictionary, compressor, decompressors, samples }
    }

    /// The value as it is stored under `key`. `None`: it is stored as it is.
    pub(crate) fn pack(&self, options: NamespaceOptions, key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let is_worth_it = options.compresses && value.len() >= COMPRESSED_BYTES_MIN;
        let compressed = is_worth_it.then(|| self.compress(value)).flatten();
        if !options.encrypts {
            return compressed;
        }
        let (flags, body) = compressed.as_deref().and_then(<[u8]>::split_first).unwrap_or((&0, value));
        Some(self.cipher.seal(flags | ENCRYPTED, key, body))
    }

    /// With the flags. `None`: it saves too little.
    fn compress(&self, value: &[u8]) -> Option<Vec<u8>> {
        if !self.knows_dictionary {
            let mut samples = self.samples.lock();
            if samples.len() < SAMPLES {
                samples.push(value[..value.len().min(SAMPLE_BYTES_MAX)].to_vec());
            }
        }
        let mut compressor = self.compressor.lock();
        if compressor.is_none() {
            let mut new =
                Compressor::with_dictionary(LEVEL, self.dictionary.as_deref().unwrap_or(&[])).ok()?;
            // Our header has both.
            new.set_parameter(CParameter::ContentSizeFlag(false)).ok()?;
            new.set_parameter(CParameter::DictIdFlag(false)).ok()?;
            *compressor = Some(new);
        }
        let frame = compressor.as_mut()?.compress(value).ok()?;
        let flags = if self.dictionary.is_some() { COMPRESSED | WITH_DICTIONARY } else { COMPRESSED };
        let packed = [&[flags][..], &(value.len() as u32).to_le_bytes(), &frame].concat();
        (packed.len() * 100 <= value.len() * (100 - SAVED_PERCENT_MIN)).then_some(packed)
    }

    /// The inverse of [`Self::pack`].
    pub(crate) fn unpack(&self, key: &[u8], packed: &Bytes) -> Result<Bytes, UnpackError> {
        let flags = *packed.first().ok_or(UnpackError::Damaged)?;
        let body = match flags & ENCRYPTED {
            0 if flags & NUMBERED != 0 => return Err(UnpackError::Damaged),
            0 => packed.slice(1..),
            _ => self.cipher.open(flags, key, &packed[1..]).ok_or(UnpackError::WrongKey)?,
        };
        match flags & !(ENCRYPTED | NUMBERED) {
            0 => Ok(body),
            COMPRESSED => self.decompress(&body, None),
            flags if flags == COMPRESSED | WITH_DICTIONARY => match &self.dictionary {
                Some(dictionary) => self.decompress(&body, Some(dictionary)),
                None if self.knows_dictionary => Err(UnpackError::WrongKey),
                None => Err(UnpackError::NoDictionary),
            },
            _ => Err(UnpackError::Damaged),
        }
    }

    fn decompress(&self, body: &[u8], dictionary: Option<&[u8]>) -> Result<Bytes, UnpackError> {
        let (len, frame) = body.split_first_chunk().ok_or(UnpackError::Damaged)?;
        let len = u32::from_le_bytes(*len) as usize;
        let mut decompressor = self.decompressors[usize::from(dictionary.is_some())].lock();
        if decompressor.is_none() {
            *decompressor = Decompressor::with_dictionary(dictionary.unwrap_or(&[])).ok();
        }
        let decompressor = decompressor.as_mut().filter(|_| len <= VALUE_BYTES_MAX);
        let value = decompressor.and_then(|decompressor| decompressor.decompress(frame, len).ok());
        value.filter(|value| value.len() == len).map(Bytes::from).ok_or(UnpackError::Damaged)
    }

    /// Makes a dictionary from the samples, and forgets them. It blocks for up to 100 ms. `None`:
    /// they have too little in common, so that it would not pay.
    pub(crate) fn train(&self, encrypts: bool) -> Option<Dictionary> {
        let samples = std::mem::take(&mut *self.samples.lock());
        let bytes = zstd::dict::from_samples(&samples, DICTIONARY_BYTES_MAX).ok()?;
        let bytes = if encrypts { self.cipher.seal(ENCRYPTED, DICTIONARY_NAME, &bytes) } else { bytes };
        Some(Dictionary { bytes: bytes.into(), is_encrypted: encrypts })
    }
}
