//! Changes of a keyspace. Entries of the log, snapshots and recovery points are all streams of
//! them.

use bincode::config::{self, Configuration, Limit, LittleEndian, Varint};
use bincode::error::DecodeError;
use bincode::{BorrowDecode, Encode};
use longshore_core::machine::LogTime;

use super::keyspace::Restored;
use super::value::{Expiry, Kind};

/// More than the largest effect needs.
const MEMORY_MAX: usize = 128 << 20;
const CODING: Configuration<LittleEndian, Varint, Limit<MEMORY_MAX>> = config::standard().with_limit();
/// Most bytes of a part. It fits into a command, and into a record of a snapshot.
pub(super) const PART_BYTES_MAX: usize = 512 << 10;
/// A part ends after this many keys and elements, which a replica applies in a few milliseconds.
const PART_ELEMENTS: usize = 2_000;

/// The number of a database, and a name in it.
pub type Key<'a> = (u8, &'a [u8]);

/// New variants go at the end, and need a new format level.
#[derive(Debug, Clone, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Effect<'a> {
    Set {
        key: Key<'a>,
        text: &'a [u8],
        expiry: Option<Expiry>,
    },
    /// Overwrites a part of a string, which grows with zeros as needed.
    Write {
        key: Key<'a>,
        offset: u32,
        text: &'a [u8],
    },
    /// Puts elements, and removes those without a value. The key goes with its last element.
    Elements {
        key: Key<'a>,
        kind: Kind,
        elements: Vec<(&'a [u8], Option<&'a [u8]>)>,
    },
    Expire {
        key: Key<'a>,
        expiry: Option<Expiry>,
    },
    Delete {
        key: Key<'a>,
    },
    Copy {
        from: Key<'a>,
        to: Key<'a>,
    },
    Flush {
        database: u8,
    },
    Swap {
        databases: [u8; 2],
    },
    /// The oldest scripts make room for it.
    Script {
        sha: &'a [u8],
        text: &'a [u8],
    },
    FlushScripts,
    /// See [`Receipt`](super::Receipt). `None` removes it.
    Receipt {
        sender: &'a [u8],
        receipt: Option<(u64, LogTime, &'a [u8])>,
    },
    Restored(Option<Restored>),
    /// Only in snapshots: the next effect gets the version after this one.
    Version(u64),
    /// Only in snapshots: see [`Keyspace::created`](super::Keyspace::created).
    Creations(Vec<u64>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the keys are damaged, or from a newer version of longshore")]
pub struct DamagedEffects;

impl<'a> Effect<'a> {
    pub fn write(&self, out: &mut Vec<u8>) {
        bincode::encode_into_std_write(self, out, CODING).expect("encoding to memory does not fail");
    }

    /// Takes the first effect from a stream. `None`: it is not complete.
    pub fn read(stream: &mut &'a [u8]) -> Result<Option<Self>, DamagedEffects> {
        match bincode::borrow_decode_from_slice(stream, CODING) {
            Ok((effect, used)) => {
                *stream = &stream[used..];
                Ok(Some(effect))
            }
            Err(DecodeError::UnexpectedEnd { .. }) => Ok(None),
            Err(_) => Err(DamagedEffects),
        }
    }
}

/// Cuts a stream for the log. There is at least one part.
pub fn parts_of(stream: &[u8]) -> Vec<&[u8]> {
    let (mut parts, mut start, mut rest, mut count) = (Vec::new(), stream, stream, 0);
    while let Ok(Some(effect)) = Effect::read(&mut rest) {
        count += if let Effect::Elements { elements, .. } = effect { elements.len() } else { 1 };
        if count >= PART_ELEMENTS {
            parts.extend(start[..start.len() - rest.len()].chunks(PART_BYTES_MAX));
            (start, count) = (rest, 0);
        }
    }
    parts.extend(start.chunks(PART_BYTES_MAX));
    if parts.is_empty() { vec![stream] } else { parts }
}
