//! Reads: one key, or pages of keys in order.
//!
//! A page says up to which key it is complete, so that pages of several groups can be merged up to
//! the lowest such key. Invariant: a page has a bounded number of keys and bytes, and takes bounded
//! time even if many keys have expired. Only the first scan of a namespace sorts its keys.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Bound;
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::Blob;
use longshore_core::machine::LogTime;
use longshore_core::ring::PartitionId;

use super::entries::{KeyName, Range};
use super::limits::{
    KEY_BYTES_MAX, KeyError, SCAN_BYTES_MAX, SCAN_EXAMINED_MAX, SCAN_KEYS_MAX, check_namespace,
    check_stored_key,
};
use super::shard::{Entry, Namespace};
use super::table::Keys;

/// The value of a key. It shares its bytes with the state, without a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredValue {
    pub value: Blob,
    pub version: u64,
    /// Remaining lifetime. None: the key never expires.
    pub ttl_ms: Option<u64>,
    /// The value is compressed or encrypted, and not what the client wrote.
    pub is_packed: bool,
}

/// Which keys of a namespace to list.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Scan {
    pub namespace: String,
    /// Only keys of this partition. None: all partitions of the group.
    pub partition: Option<PartitionId>,
    /// Only keys that begin with this.
    pub prefix: Vec<u8>,
    /// Only keys after this one: [`Page::next`] of the previous page.
    pub after: Option<Vec<u8>>,
    /// Most keys, 1 to [`SCAN_KEYS_MAX`].
    pub limit: u32,
    pub with_values: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageEntry {
    pub key: Arc<[u8]>,
    /// None unless [`Scan::with_values`] is set.
    pub value: Option<Blob>,
    pub version: u64,
    pub ttl_ms: Option<u64>,
    /// As in [`StoredValue`].
    pub is_packed: bool,
}

/// A part of a scan's result, in key order. It may have fewer keys than the limit, or none,
/// although more pages follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Page {
    pub entries: Vec<PageEntry>,
    /// The page has all matching keys up to and including this one, and more may follow. None: this
    /// is the last page.
    pub next: Option<Arc<[u8]>>,
}

impl Page {
    /// Merges the pages that groups of disjoint partitions returned for the same scan. The result
    /// ends where the first of them ends, and has at most `limit` keys (at least one) and
    /// [`SCAN_BYTES_MAX`] bytes.
    pub fn merge(pages: Vec<Page>, limit: usize) -> Page {
        let complete_until = pages.iter().filter_map(|p| p.next.clone()).min();
        let mut entries: Vec<_> = pages.into_iter().flat_map(|p| p.entries).collect();
        entries.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        let mut bytes = 0;
        let fits = |(i, entry): (usize, &PageEntry)| {
            bytes += entry.bytes();
            i == 0 || i < limit && bytes <= SCAN_BYTES_MAX
        };
        let fitting = entries.iter().enumerate().map(fits).take_while(|fits| *fits).count();
        let complete = entries.partition_point(|e| complete_until.as_ref().is_none_or(|c| e.key <= *c));
        if fitting < complete {
            entries.truncate(fitting);
            let next = entries.last().map(|e| e.key.clone());
            return Page { entries, next };
        }
        entries.truncate(complete);
        Page { entries, next: complete_until }
    }
}

impl PageEntry {
    fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, |v| v.len())
    }
}

/// The remaining keys of one partition.
struct Cursor<'a> {
    head: (&'a KeyName, &'a Entry),
    rest: Range<'a, Entry>,
}

impl<'a> Cursor<'a> {
    fn new(namespace: &'a Namespace, from: Bound<&[u8]>) -> Option<Self> {
        let mut rest = namespace.entries.range_from(from);
        Some(Self { head: rest.next()?, rest })
    }
}

impl Keys {
    /// The value of a key at `now`, if the key exists then.
    pub fn get(&self, now: LogTime, namespace: &str, key: &[u8]) -> Result<Option<StoredValue>, KeyError> {
        let found = self.find(now, namespace, key)?;
        if let Some(entry) = found {
            entry.heat.rise();
        }
        Ok(found.map(|e| StoredValue {
            value: e.blob(),
            version: e.version,
            ttl_ms: e.ttl_ms(now),
            is_packed: e.is_packed,
        }))
    }

    /// The next page of a scan at `now`: at most `limit` keys and [`SCAN_BYTES_MAX`] bytes of keys
    /// and values.
    pub fn scan(&self, now: LogTime, scan: &Scan) -> Result<Page, KeyError> {
        let mut cursors = self.cursors(scan)?;
        // The next key of each partition. A key is in one partition only.
        let mut heads: BinaryHeap<Reverse<(&[u8], usize)>> =
            cursors.iter().enumerate().map(|(at, cursor)| Reverse((&**cursor.head.0, at))).collect();
        let limit = scan.limit as usize;
        let mut page = Page::default();
        let (mut bytes, mut examined, mut last) = (0, 0, None);
        let until = |mut page: Page, last: Option<&KeyName>| {
            page.next = last.map(|key| Arc::from(&**key));
            page
        };
        while let Some(Reverse((_, at))) = heads.pop() {
            let cursor = &mut cursors[at];
            let (key, entry) = cursor.head;
            if page.entries.len() == limit || examined == SCAN_EXAMINED_MAX {
                return Ok(until(page, last));
            }
            if entry.is_live(now) {
                let value = scan.with_values.then(|| entry.blob());
                let (version, ttl_ms) = (entry.version, entry.ttl_ms(now));
                let found =
                    PageEntry { key: Arc::from(&**key), value, version, ttl_ms, is_packed: entry.is_packed };
                bytes += found.bytes();
                if bytes > SCAN_BYTES_MAX {
                    assert!(!page.entries.is_empty(), "any single key fits into a page");
                    return Ok(until(page, last));
                }
                page.entries.push(found);
            }
            examined += 1;
            last = Some(key);
            if let Some(head) = cursor.rest.next().filter(|head| head.0.starts_with(&scan.prefix)) {
                cursor.head = head;
                heads.push(Reverse((head.0, at)));
            }
        }
        Ok(page)
    }

    /// A cursor at the start of the scan for each partition that has matching keys.
    fn cursors(&self, scan: &Scan) -> Result<Vec<Cursor<'_>>, KeyError> {
        check_namespace(&scan.namespace)?;
        if scan.prefix.len() > KEY_BYTES_MAX {
            return Err(KeyError::KeyLength { len: scan.prefix.len() as u64 });
        }
        scan.after.as_deref().map_or(Ok(()), check_stored_key)?;
        if !(1..=SCAN_KEYS_MAX).contains(&(scan.limit as usize)) {
            return Err(KeyError::PageLimit { limit: u64::from(scan.limit) });
        }
        let shards = match scan.partition {
            None => &self.shards[..],
            Some(partition) => match self.range.index_of(partition) {
                Some(i) => &self.shards[i..=i],
                None => return Err(KeyError::NotHere { partition }),
            },
        };
        let from = match scan.after.as_deref() {
            Some(after) if after >= scan.prefix.as_slice() => Bound::Excluded(after),
            _ => Bound::Included(scan.prefix.as_slice()),
        };
        let namespaces = shards.iter().filter_map(|s| s.namespace(&scan.namespace));
        let cursors = namespaces.filter_map(|n| Cursor::new(n, from));
        Ok(cursors.filter(|c| c.head.0.starts_with(&scan.prefix)).collect())
    }
}
