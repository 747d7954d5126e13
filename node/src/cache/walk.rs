//! Commands on all keys of a namespace: SCAN, KEYS, DBSIZE, FLUSHDB.
//!
//! They visit one partition after another, in the order of their slots. The cursor of SCAN is a
//! partition and the version of the last key in it. It is below 2^53, above which some clients lose
//! digits.

use bytes::Bytes;
use futures_util::future::try_join_all;
use longshore_core::ring::PartitionId;
use longshore_model::control::Consistency;
use longshore_model::keys::limits::{BATCH_KEYS_MAX, SCAN_KEYS_MAX};
use longshore_model::keys::{VersionPage, VersionScan};
use longshore_model::partition::PartitionState;
use longshore_redis::arguments::{ScanOptions, cursor, flush_mode};
use longshore_redis::glob;
use longshore_redis::reply::{OK, Reply};

use super::evictor::deletion;
use super::failure::failure;
use super::runner::Runner;
use super::scope::Scope;
use crate::fleet::ring::PartitionRouterError;

/// Bits of the version in a cursor.
const VERSION_BITS: u32 = 45;
const PARTITIONS: u64 = 256;

/// The position of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    partition: u64,
    after: u64,
}

impl Place {
    fn of_cursor(cursor: u64) -> Option<Self> {
        let place = Self { partition: cursor >> VERSION_BITS, after: cursor & ((1 << VERSION_BITS) - 1) };
        (place.partition < PARTITIONS).then_some(place)
    }

    /// 0 after the last partition.
    fn cursor(self) -> u64 {
        if self.partition < PARTITIONS { self.partition << VERSION_BITS | self.after } else { 0 }
    }
}

impl Runner {
    /// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
    pub(super) async fn scan(&self, scope: &Scope, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let place = Place::of_cursor(cursor(&arguments[0])?).ok_or_else(|| Reply::error("invalid cursor"))?;
        let options = ScanOptions::parse(&arguments[1..], true)?;
        let count = options.count.min(SCAN_KEYS_MAX) as u32;
        let (mut place, mut found, mut examined) = (place, Vec::new(), 0);
        while examined < count && place.partition < PARTITIONS {
            let page = self.page(scope, place, count - examined).await.map_err(|e| failure(&e))?;
            examined += page.keys.len() as u32;
            found.extend(page.keys.into_iter().map(|(_, key)| Bytes::from_owner(key)));
            place = next(place, page.next);
        }
        found.retain(|key| options.finds(key, "string"));
        Ok(Reply::page(place.cursor(), found.into_iter().map(Reply::Text).collect()))
    }

    /// `KEYS pattern`.
    pub(super) async fn keys(&self, scope: &Scope, pattern: &[u8]) -> Result<Reply, Reply> {
        let (mut place, mut found) = (Place { partition: 0, after: 0 }, Vec::new());
        while place.partition < PARTITIONS {
            let page = self.page(scope, place, SCAN_KEYS_MAX as u32).await.map_err(|e| failure(&e))?;
            place = next(place, page.next);
            let keys = page.keys.into_iter().map(|(_, key)| Bytes::from_owner(key));
            found.extend(keys.filter(|key| glob::matches(pattern, key)).map(Reply::Text));
            // A namespace can have millions of keys.
            longshore_core::Runtime::let_others_run().await;
        }
        Ok(Reply::List(found))
    }

    /// `DBSIZE`.
    pub(super) async fn count(&self, scope: &Scope) -> Result<Reply, Reply> {
        let groups = self.router.groups().map_err(|error| failure(&error))?;
        let counts = groups.groups().filter(|group| scope.covers(*group)).map(|group| async move {
            let count = |now, state: &PartitionState| state.key_count(now, &scope.namespace);
            match self.read_here(scope, group, scope.deadline(), count).await? {
                Some(count) => Ok(count),
                None => self.router.namespace_size_in(group, &scope.namespace).await.map(|size| size.0),
            }
        });
        let counts = try_join_all(counts).await.map_err(|error| failure(&error))?;
        Ok(Reply::Int(counts.into_iter().sum::<u64>() as i64))
    }

    /// `FLUSHDB`. Deletes the keys that exist when their partition is visited, unless they are
    /// written at that moment.
    pub(super) async fn flush(&self, scope: &Scope, options: &[Bytes]) -> Result<Reply, Reply> {
        flush_mode(options)?;
        // Also those that were just written through other hosts.
        let scope = &Scope { chosen: Some(Consistency::Strong), slots: None, ..scope.clone() };
        let mut place = Place { partition: 0, after: 0 };
        while place.partition < PARTITIONS {
            let page = self.page(scope, place, SCAN_KEYS_MAX as u32).await.map_err(|e| failure(&e))?;
            place = next(place, page.next);
            let deletions: Vec<_> = page.keys.iter().map(|key| deletion(&scope.namespace, key)).collect();
            for some in deletions.chunks(BATCH_KEYS_MAX) {
                let group = self.router.group_of(some[0].key()).map_err(|error| failure(&error))?;
                let changed = self.router.change_all(some.to_vec(), Some(scope.deadline())).await;
                scope.changed(group, changed.map_err(|error| failure(&error))?.0);
            }
        }
        Ok(OK)
    }

    async fn page(
        &self,
        scope: &Scope,
        place: Place,
        about: u32,
    ) -> Result<VersionPage, PartitionRouterError> {
        let partition = PartitionId(place.partition as u8);
        let scan =
            VersionScan { namespace: scope.namespace.to_string(), partition, after: place.after, about };
        let group = self.router.groups()?.group_of(partition);
        if !scope.covers(group) {
            return Ok(VersionPage::default());
        }
        match self
            .read_here(scope, group, scope.deadline(), |now, state| state.scan_versions(now, &scan))
            .await?
        {
            Some(page) => Ok(page?),
            None => self.router.scan_versions(scan.clone()).await,
        }
    }
}

/// The place after a page.
fn next(place: Place, next: Option<u64>) -> Place {
    match next {
        Some(after) => Place { after, ..place },
        None => Place { partition: place.partition + 1, after: 0 },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_keep_the_place_and_stay_below_2_to_the_53() {
        let last = Place { partition: PARTITIONS - 1, after: (1 << VERSION_BITS) - 1 };
        for place in [Place { partition: 0, after: 5 }, last] {
            assert_eq!(Place::of_cursor(place.cursor()), Some(place));
            assert!(place.cursor() < 1 << 53);
        }
        assert_eq!(next(last, None).cursor(), 0, "the scan is complete");
        assert_eq!(Place::of_cursor(PARTITIONS << VERSION_BITS), None);
    }

    #[test]
    fn options_of_scan_are_checked() {
        let parse = |line: &str| {
            let words: Vec<Bytes> =
                line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
            let finds =
                |it: &ScanOptions| [it.finds(b"a", "hash"), it.finds(b"b", "hash"), it.finds(b"a", "string")];
            ScanOptions::parse(&words, true).map(|options| (options.count, finds(&options)))
        };
        assert_eq!(parse("count 50 MATCH a* type hash"), Ok((50, [true, false, false])));
        assert_eq!(parse("count 99999"), Ok((99_999, [true; 3])));
        for wrong in ["count 0", "count", "what 1", "count x"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
