//! Keys in a snapshot: one record for each partition, namespace and key, in order, and one at the
//! end.
//!
//! Reading checks order, versions, limits and totals. Otherwise invalid state would cause failures
//! much later, and on all replicas at once.

use bincode::{Decode, Encode};
use longshore_core::Blob;
use longshore_core::machine::LogTime;
use longshore_core::ring::{PartitionId, PartitionRange, partition_of};

use super::eviction::Heat;
use super::limits::{GROUP_BYTES_MAX, check_namespace, check_stored, check_stored_key};
use super::shard::Entry;
use super::table::Keys;
use crate::blocks::{BlockError, BlockReader, BlockWriter};

/// Writers borrow the fields, readers own them; the encoding is the same. The order of variants is
/// part of the format: append new ones at the end.
#[derive(Debug, Encode, Decode)]
enum Record<N, K, V> {
    Partition { partition: PartitionId, last_version: u64, writes: u64 },
    Namespace { name: N },
    Key { key: K, value: V, version: u64, expires: Option<LogTime> },
    End { keys: u64 },
    // Since release 0.9.0.
    PackedKey { key: K, value: V, version: u64, expires: Option<LogTime> },
}

type Read = Record<String, Vec<u8>, Blob>;

impl Keys {
    /// Shares the entries, and lacks the index of expiries, which no snapshot has.
    pub(crate) fn copy_for_snapshot(&self) -> Self {
        let Self { range, shards, expiries: _, bytes, histories } = self;
        Self {
            range: *range,
            shards: shards.clone(),
            expiries: Default::default(),
            bytes: *bytes,
            histories: histories.clone(),
        }
    }

    pub(crate) fn write(&self, out: &mut BlockWriter) {
        type Written<'a> = Record<&'a str, &'a [u8], &'a [u8]>;
        for (partition, shard) in self.range.iter().zip(&self.shards) {
            let (last_version, writes) = (shard.last_version, shard.writes);
            out.record(&Written::Partition { partition, last_version, writes });
            for (name, namespace) in shard.namespaces() {
                out.record(&Written::Namespace { name });
                for (key, e) in namespace.entries.sorted() {
                    let (version, expires) = (e.version, e.expires);
                    out.record(&match e.is_packed {
                        true => Written::PackedKey { key, value: &e.value, version, expires },
                        false => Written::Key { key, value: &e.value, version, expires },
                    });
                }
            }
        }
        out.record(&Written::End { keys: self.shards.iter().map(|s| s.keys).sum() });
    }

    pub(crate) fn read(range: PartitionRange, from: &mut BlockReader<'_>) -> Result<Self, BlockError> {
        let mut keys = Self::new(range);
        let mut shards_seen = 0;
        let mut namespace: Option<String> = None;
        let mut last_key: Option<Vec<u8>> = None;
        loop {
            let record =
                from.record::<Read>()?.ok_or_else(|| invalid("the end record of the keys is missing"))?;
            let is_packed = matches!(record, Record::PackedKey { .. });
            match record {
                Record::Partition { partition, last_version, writes } => {
                    if shards_seen == keys.shards.len() || partition != range.at(shards_seen) {
                        return Err(invalid(format!("partition {partition} is out of order")));
                    }
                    let shard = &mut keys.shards[shards_seen];
                    (shard.last_version, shard.writes) = (last_version, writes);
                    shards_seen += 1;
                    (namespace, last_key) = (None, None);
                }
                Record::Namespace { name } => {
                    check_namespace(&name).map_err(invalid)?;
                    if shards_seen == 0 || namespace.as_ref().is_some_and(|n| *n >= name) {
                        return Err(invalid(format!("namespace {name} is out of order")));
                    }
                    (namespace, last_key) = (Some(name), None);
                }
                Record::Key { key, value, version, expires }
                | Record::PackedKey { key, value, version, expires } => {
                    let Some(namespace) = &namespace else {
                        return Err(invalid("a key has no namespace"));
                    };
                    if last_key.as_ref().is_some_and(|k| *k >= key) {
                        return Err(invalid("keys are out of order"));
                    }
                    keys.load(
                        shards_seen - 1,
                        namespace,
                        &key,
                        Entry { value: value[..].into(), version, expires, is_packed, heat: Heat::default() },
                    )?;
                    last_key = Some(key);
                }
                Record::End { keys: counted } => {
                    let loaded: u64 = keys.shards.iter().map(|s| s.keys).sum();
                    if counted != loaded || shards_seen != keys.shards.len() {
                        return Err(invalid(format!(
                            "the snapshot has {loaded} keys, but its end record says {counted}"
                        )));
                    }
                    return Ok(keys);
                }
            }
        }
    }

    /// Adds an entry from a snapshot.
    fn load(&mut self, shard: usize, namespace: &str, key: &[u8], entry: Entry) -> Result<(), BlockError> {
        check_stored_key(key).map_err(invalid)?;
        check_stored(&entry.value, entry.is_packed).map_err(invalid)?;
        let partition = self.range.at(shard);
        if partition_of(key) != partition {
            return Err(invalid(format!("a key of {} is stored in {partition}", partition_of(key))));
        }
        let (version, expires) = (entry.version, entry.expires);
        let shard = &mut self.shards[shard];
        if version == 0 || version > shard.last_version {
            return Err(invalid(format!(
                "version {version} of a key is not within 1 to {}, the partition's last",
                shard.last_version
            )));
        }
        let before = shard.bytes;
        let (location, _) = shard.put(namespace, key, entry);
        self.bytes = self.bytes - before + shard.bytes;
        if self.bytes > GROUP_BYTES_MAX {
            return Err(invalid(format!("more than {GROUP_BYTES_MAX} bytes of keys")));
        }
        if let (Some(at), Some(location)) = (expires, location)
            && self.expiries.insert((at, partition, version), location).is_some()
        {
            return Err(invalid(format!("two keys have version {version}")));
        }
        Ok(())
    }
}

fn invalid(why: impl ToString) -> BlockError {
    BlockError::Invalid(why.to_string())
}
