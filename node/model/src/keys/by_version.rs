//! Reads the keys of a partition in the order of their versions.
//!
//! A place in this order is a single number, as the cursors of Redis clients are. A key that is
//! written meanwhile moves to the end, so a key that exists all the time is never missed.

use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::ring::PartitionId;

use super::limits::{KeyError, SCAN_KEYS_MAX, check_namespace};
use super::table::Keys;

/// A page has at least this share of the remaining keys, so that small pages do not examine all of
/// them too often.
const SHARE_MIN: usize = 16;

/// Which keys to read next.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct VersionScan {
    pub namespace: String,
    pub partition: PartitionId,
    /// Only keys with a higher version: [`VersionPage::next`] of the previous page, or 0.
    pub after: u64,
    /// Approximate number of keys, 1 to [`SCAN_KEYS_MAX`].
    pub about: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct VersionPage {
    /// The version of each key, and the key.
    pub keys: Vec<(u64, Arc<[u8]>)>,
    /// Where the next page begins. `None`: this is the last one.
    pub next: Option<u64>,
}

impl Keys {
    /// The next page at `now`. Examines all keys that the partition has in the namespace.
    pub fn scan_versions(&self, now: LogTime, scan: &VersionScan) -> Result<VersionPage, KeyError> {
        check_namespace(&scan.namespace)?;
        let shard = self.range.index_of(scan.partition);
        let shard = &self.shards[shard.ok_or(KeyError::NotHere { partition: scan.partition })?];
        let entries =
            shard.namespace(&scan.namespace).into_iter().flat_map(|namespace| namespace.entries.unordered());
        let remaining = entries.filter(|(_, entry)| entry.version > scan.after && entry.is_live(now));
        let mut keys: Vec<_> = remaining.map(|(key, entry)| (entry.version, key)).collect();
        let wanted = (scan.about as usize).max(keys.len() / SHARE_MIN).clamp(1, SCAN_KEYS_MAX);
        let mut next = None;
        if keys.len() > wanted {
            keys.select_nth_unstable(wanted - 1);
            keys.truncate(wanted);
            next = keys.last().map(|(version, _)| *version);
        }
        keys.sort_unstable();
        Ok(VersionPage {
            keys: keys.into_iter().map(|(version, key)| (version, Arc::from(&**key))).collect(),
            next,
        })
    }

    /// Number of keys in a namespace at `now`. Examines the expired ones that no sweep has removed
    /// yet.
    pub fn count(&self, now: LogTime, namespace: &str) -> u64 {
        let stored = self.shards.iter().filter_map(|shard| shard.namespace(namespace));
        let expired = self.expiries.iter().take_while(|((at, ..), _)| *at <= now);
        let expired = expired.filter(|(_, location)| *location.namespace == *namespace).count();
        stored.map(|namespace| namespace.entries.len() as u64).sum::<u64>() - expired as u64
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::ring::{PartitionRange, partition_of};

    use super::super::{Condition, KeyCommand, Lifetime};
    use super::*;

    fn put(keys: &mut Keys, key: &str, lifetime: Lifetime) {
        let (namespace, value) = ("ns".to_owned(), b"v".to_vec().into());
        let (key, condition) = (key.as_bytes().to_vec(), Condition::Always);
        let partition = partition_of(&key);
        let set = KeyCommand::Set { namespace, key, value, lifetime, condition };
        keys.apply(LogTime(0), partition, set).unwrap();
    }

    #[test]
    fn every_key_that_exists_throughout_is_read() {
        let mut keys = Keys::new(PartitionRange::new(0..=255).unwrap());
        let names: Vec<String> = (0..3_000).map(|n| format!("{{a}}{n}")).collect();
        names.iter().for_each(|name| put(&mut keys, name, Lifetime::Forever));
        put(&mut keys, "{a}expired", Lifetime::ForMs(1));
        put(&mut keys, "b", Lifetime::Forever);
        let count = |now, namespace| keys.count(LogTime(now), namespace);
        assert_eq!((count(0, "ns"), count(1, "ns"), count(0, "other")), (3_002, 3_001, 0));
        let partition = partition_of(b"a");
        let (mut after, mut pages, mut seen) = (0, 0, std::collections::BTreeSet::new());
        loop {
            let scan = VersionScan { namespace: "ns".into(), partition, after, about: 10 };
            let page = keys.scan_versions(LogTime(1), &scan).unwrap();
            assert!(page.keys.len() <= SCAN_KEYS_MAX && page.keys.is_sorted());
            seen.extend(page.keys.into_iter().map(|(_, key)| key));
            // A key that is not read yet moves to the end.
            put(&mut keys, &names[2_999 - pages], Lifetime::Forever);
            pages += 1;
            match page.next {
                Some(next) => after = next,
                None => break,
            }
        }
        assert!(pages < 100, "{pages} pages");
        assert!(names.iter().all(|name| seen.contains(name.as_bytes())) && seen.len() == names.len());
        let scan = VersionScan { namespace: "B".into(), partition, after: 0, about: 10 };
        assert!(keys.scan_versions(LogTime(1), &scan).is_err());
    }
}
