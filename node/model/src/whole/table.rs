//! The whole namespaces of a group: their writes, and their part of a snapshot.
//!
//! Each write has a random id, and names the write on whose result it was computed. It takes effect
//! only right after that one. So it does not matter who has computed it, or how late it arrives.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bincode::{Decode, Encode};
use longshore_core::Blob;
use longshore_core::ring::{PartitionId, PartitionRange};

use super::effect::{DamagedEffects, PART_BYTES_MAX};
use super::keyspace::{Garbage, Keyspace};
use crate::blocks::{BlockError, BlockReader, BlockWriter};
use crate::keys::limits::check_namespace;

/// Most pieces of garbage that wait for the node. Further ones are freed at once.
const GARBAGE_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct WholeCommand {
    pub namespace: String,
    pub change: WholeChange,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum WholeChange {
    Write(Part),
    Remove,
}

/// A piece of a write's effects. They take effect together, with the last one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Part {
    /// The ids of the write, and of the one before it; 0 in a new namespace.
    pub id: u64,
    pub after: u64,
    /// From 0, which discards the parts of any other write.
    pub number: u32,
    pub is_last: bool,
    pub effects: Blob,
}

/// Applies a stream that is cut anywhere.
#[derive(Clone, Default, PartialEq, Eq)]
struct Builder {
    keyspace: Keyspace,
    rest: Vec<u8>,
}

impl Builder {
    fn feed(&mut self, part: &[u8], bin: &Bin) -> Result<(), DamagedEffects> {
        self.rest.extend_from_slice(part);
        let left = self.keyspace.apply_all(&self.rest, |it| bin.add(it))?.len();
        self.rest.drain(..self.rest.len() - left);
        Ok(())
    }
}

#[derive(Clone, PartialEq, Eq)]
struct Namespace {
    partition: PartitionId,
    last_write: u64,
    keyspace: Keyspace,
    /// The parts of an unfinished write, and a copy of the keyspace with their effects.
    staged: Option<(Vec<Part>, Builder)>,
}

impl std::fmt::Debug for Namespace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Namespace({} bytes after write {:x})", self.keyspace.bytes(), self.last_write)
    }
}

impl Namespace {
    fn write(&mut self, part: Part, bin: &Bin) -> Option<()> {
        let Part { id, number, is_last, .. } = part;
        if let Some((_, builder)) = self.staged.take_if(|_| number == 0) {
            bin.add(Box::new(builder.keyspace));
        }
        if number == 0 && is_last {
            self.last_write = id;
            return self.keyspace.apply_all(&part.effects, |it| bin.add(it)).ok().map(drop);
        }
        let (mut parts, mut builder) = match number {
            0 => (Vec::new(), Builder { keyspace: self.keyspace.clone(), rest: Vec::new() }),
            _ => self.staged.take_if(|(parts, _)| (parts[0].id, parts.len()) == (id, number as usize))?,
        };
        builder.feed(&part.effects, bin).ok()?;
        if is_last {
            self.last_write = id;
            bin.add(Box::new(std::mem::replace(&mut self.keyspace, builder.keyspace)));
        } else {
            parts.push(part);
            self.staged = Some((parts, builder));
        }
        Some(())
    }
}

/// No part of the replicated state.
#[derive(Debug, Clone, Default)]
struct Bin(Arc<Mutex<Vec<Garbage>>>);

impl Bin {
    fn add(&self, garbage: Garbage) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() < GARBAGE_MAX {
            all.push(garbage);
        }
    }
}

impl PartialEq for Bin {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Bin {}

/// The keyspaces of all whole namespaces in one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WholeKeys {
    namespaces: BTreeMap<String, Namespace>,
    bin: Bin,
}

impl WholeKeys {
    /// Returns false if another write has come first.
    pub fn apply(
        &mut self,
        partition: PartitionId,
        WholeCommand { namespace, change }: WholeCommand,
    ) -> bool {
        let WholeChange::Write(part) = change else {
            self.bin.add(Box::new(self.namespaces.remove(&namespace)));
            return true;
        };
        if !self.is_next(&namespace, &part) || check_namespace(&namespace).is_err() {
            return false;
        }
        let new = || Namespace { partition, last_write: 0, keyspace: Keyspace::default(), staged: None };
        self.namespaces.entry(namespace).or_insert_with(new).write(part, &self.bin).is_some()
    }

    fn is_next(&self, namespace: &str, part: &Part) -> bool {
        longshore_core::mutant!("apply-effects-of-an-old-state" => return true);
        part.after == self.last_write(namespace)
    }

    pub fn last_write(&self, namespace: &str) -> u64 {
        self.namespaces.get(namespace).map_or(0, |it| it.last_write)
    }

    /// `None` before its first write.
    pub fn get(&self, namespace: &str) -> Option<&Keyspace> {
        self.namespaces.get(namespace).map(|it| &it.keyspace)
    }

    pub fn has_staged_parts(&self, namespace: &str) -> bool {
        self.namespaces.get(namespace).is_some_and(|it| it.staged.is_some())
    }

    /// What was deleted since the last call. The caller drops it where that delays nothing.
    pub fn take_garbage(&self) -> Vec<Garbage> {
        std::mem::take(&mut self.bin.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The namespaces of these partitions.
    pub(crate) fn part(&self, range: PartitionRange) -> Self {
        let mut part = self.clone();
        part.namespaces.retain(|_, it| range.contains(it.partition));
        part
    }

    pub(crate) fn write(&self, out: &mut BlockWriter) {
        out.record(&(self.namespaces.len() as u32));
        for (name, Namespace { partition, last_write, keyspace, staged }) in &self.namespaces {
            let (parts, mut stream) = (staged.as_ref().map_or(&[][..], |it| &it.0), Vec::new());
            out.record(&(name, partition, last_write, parts.len() as u32));
            keyspace.describe(&mut |effect| {
                effect.write(&mut stream);
                if stream.len() >= PART_BYTES_MAX {
                    stream.chunks(PART_BYTES_MAX).for_each(|piece| out.record(&(piece, false)));
                    stream.clear();
                }
            });
            out.record(&(stream, true));
            parts.iter().for_each(|part| out.record(part));
        }
    }

    pub(crate) fn read(range: PartitionRange, from: &mut BlockReader<'_>) -> Result<Self, BlockError> {
        let damaged = || BlockError::Invalid("a whole namespace is truncated or damaged".to_owned());
        let mut all = Self::default();
        for _ in 0..from.record::<u32>()?.ok_or_else(damaged)? {
            let (name, partition, last_write, parts): (String, _, _, u32) =
                from.record()?.ok_or_else(damaged)?;
            let (mut builder, mut is_complete) = (Builder::default(), false);
            while !is_complete {
                let piece: Vec<u8>;
                (piece, is_complete) = from.record()?.ok_or_else(damaged)?;
                builder.feed(&piece, &all.bin).map_err(|_| damaged())?;
            }
            if !builder.rest.is_empty() || !range.contains(partition) {
                return Err(damaged());
            }
            let mut namespace = Namespace { partition, last_write, keyspace: builder.keyspace, staged: None };
            for _ in 0..parts {
                namespace.write(from.record()?.ok_or_else(damaged)?, &all.bin).ok_or_else(damaged)?;
            }
            all.namespaces.insert(name, namespace);
        }
        Ok(all)
    }
}
