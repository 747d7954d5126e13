//! What a key has, and how much memory that takes.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

use super::trie::{Timed, Trie};

/// Memory of a key, a collection and an element besides their texts, with their share of the trie.
const KEY_BYTES: u64 = 168;
const COLLECTION_BYTES: u64 = 48;
const ELEMENT_BYTES: u64 = 96;
/// A [`Text`] of up to this length needs no allocation.
const INLINE_BYTES: usize = 20;

pub type Text = byteview::ByteView;

impl Timed for Text {
    fn time(&self) -> Option<u64> {
        None
    }
}

/// With the count of references, and the allocator's rounding.
fn heap_bytes(text: &[u8]) -> u64 {
    if text.len() <= INLINE_BYTES { 0 } else { (text.len() + text.len() / 16 + 16) as u64 }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Kind {
    Hash,
    Set,
}

/// The fields of a hash, or the members of a set, whose values are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Collection {
    elements: Trie<Text>,
    bytes: u64,
}

impl std::ops::Deref for Collection {
    type Target = Trie<Text>;

    fn deref(&self) -> &Trie<Text> {
        &self.elements
    }
}

impl Collection {
    pub(super) fn put(&mut self, name: &[u8], value: Option<&[u8]>) {
        let bytes =
            |value: Option<&[u8]>| value.map_or(0, |it| ELEMENT_BYTES + heap_bytes(name) + heap_bytes(it));
        let old = self.elements.edit(name, |slot| std::mem::replace(slot, value.map(Text::from)));
        self.bytes = self.bytes + bytes(value) - bytes(old.as_deref());
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Text(Text),
    /// Never empty.
    Collection(Kind, Collection),
}

/// The last moment of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Expiry {
    /// Only this decides.
    pub at: LogTime,
    /// The same by the clock of the leader that has set it: for EXPIRETIME, and for restores.
    pub unix_ms: i64,
}

/// The keyspace's version at the last read, above a byte that counts reads. It is not replicated.
#[derive(Debug, Default)]
struct Reads(AtomicU64);

impl Clone for Reads {
    fn clone(&self) -> Self {
        Self(self.0.load(Relaxed).into())
    }
}

impl PartialEq for Reads {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Reads {}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub value: Value,
    pub expiry: Option<Expiry>,
    /// That of the keyspace after the key's last change.
    pub version: u64,
    reads: Reads,
}

impl Timed for Entry {
    fn time(&self) -> Option<u64> {
        self.expiry.map(|it| it.at.0)
    }
}

impl Entry {
    pub(super) fn new(value: Value, expiry: Option<Expiry>) -> Self {
        Self { value, expiry, version: 0, reads: Reads::default() }
    }

    pub fn is_live(&self, now: LogTime) -> bool {
        self.expiry.is_none_or(|it| now <= it.at)
    }

    pub(super) fn bytes(&self, name: &[u8]) -> u64 {
        let value = match &self.value {
            Value::Text(text) => heap_bytes(text),
            Value::Collection(_, all) => COLLECTION_BYTES + all.bytes,
        };
        KEY_BYTES + heap_bytes(name) + value
    }

    /// How often this replica has seen it read, and the keyspace's version at its last use.
    pub fn usage(&self) -> (u8, u64) {
        let reads = self.reads.0.load(Relaxed);
        (reads as u8, self.version.max(reads >> u8::BITS))
    }

    pub fn set_usage(&self, reads: u8, version: u64) {
        self.reads.0.store(version << u8::BITS | u64::from(reads), Relaxed);
    }
}
