//! A bucket in memory, with faults, for tests and the simulator.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use longshore_core::Runtime;
use parking_lot::Mutex;

use crate::error::{ErrorKind, Result, TargetError};
use crate::objects::{Entry, Listing, Objects, Page, PutOptions, check_key, check_put, part_of};
use crate::pace::{STALL, stalled};

/// Keys in a page. Few, so that most listings have several pages.
const PAGE_KEYS: usize = 7;

/// What goes wrong. By default, nothing.
#[derive(Debug, Clone, Default)]
pub struct Faults {
    pub down: bool,
    pub read_only: bool,
    pub revoked: bool,
    /// Each request fails after a minute.
    pub stall: bool,
    /// Listings end after this many keys, and claim to be complete. 0 gives empty ones.
    pub cut_listings: Option<usize>,
    /// Listings leave out the keys that contain this.
    pub unlisted: Option<String>,
    /// Listings of versions fail with this.
    pub version_lists: Option<ErrorKind>,
    /// Reads that name a version fail with this.
    pub version_reads: Option<ErrorKind>,
    /// The share of requests that fail. Half of those take effect first.
    pub fail_percent: u8,
    /// Each request takes this long.
    pub latency: Duration,
    pub clock_ahead_ms: i64,
}

/// How many requests have reached the bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Requests {
    pub puts: u64,
    pub gets: u64,
    pub lists: u64,
    pub deletes: u64,
    pub lock_reads: u64,
    pub lock_writes: u64,
}

struct Version {
    id: u64,
    bytes: Bytes,
    written_ms: u64,
    locked_until_ms: Option<u64>,
    is_archived: bool,
}

#[derive(Default)]
struct Object {
    /// Oldest first.
    versions: Vec<Version>,
    is_deleted: bool,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Object>,
    has_locks: bool,
    faults: Faults,
    requests: Requests,
}

impl State {
    fn current(&mut self, key: &str) -> Result<&mut Version> {
        self.objects
            .get_mut(key)
            .filter(|it| !it.is_deleted)
            .and_then(|it| it.versions.last_mut())
            .ok_or_else(missing)
    }

    fn check_locks(&self) -> Result<()> {
        if self.has_locks { Ok(()) } else { Err(refused("InvalidRequest: the bucket has no object lock")) }
    }

    fn page(&self, Listing { prefix, shallow, versions, after }: Listing<'_>) -> Page {
        // A token is the number of keys so far, and the last of them.
        let (before, after) = after.and_then(|it| it.split_once(' ')).unwrap_or(("0", ""));
        let before: usize = before.parse().unwrap_or(0);
        let (mut page, mut last, mut count) = (Page::default(), after, before);
        for (key, object) in self.objects.range(prefix.max(after).to_owned()..) {
            let Some(rest) = key.strip_prefix(prefix) else { break };
            let folder = rest.find('/').filter(|_| shallow).map(|end| &key[..=prefix.len() + end]);
            let is_unlisted = self.faults.unlisted.as_ref().is_some_and(|part| key.contains(part));
            if folder.unwrap_or(key) <= last || is_unlisted || (object.is_deleted && !versions) {
                continue;
            } else if self.faults.cut_listings.is_some_and(|most| count >= most) {
                break;
            } else if count == before + PAGE_KEYS {
                page.next = Some(format!("{count} {last}"));
                break;
            }
            (last, count) = (folder.unwrap_or(key), count + 1);
            if let Some(folder) = folder {
                page.folders.push(folder.to_owned());
                continue;
            }
            let listed = object.versions.iter().rev().take(if versions { usize::MAX } else { 1 });
            page.entries.extend(listed.map(|it| Entry {
                key: key.clone(),
                bytes: it.bytes.len() as u64,
                written_unix_ms: it.written_ms,
                version: (versions && self.has_locks).then(|| it.id.to_string()),
                is_archived: it.is_archived,
            }));
        }
        page
    }
}

fn missing() -> TargetError {
    ErrorKind::Missing.because("NoSuchKey: the key does not exist")
}

fn refused(text: &str) -> TargetError {
    ErrorKind::Refused.because(text)
}

/// A fake bucket in memory, into which tests can inject faults. Clones share the bucket.
#[derive(Clone)]
pub struct MemoryObjects {
    state: Arc<Mutex<State>>,
    clock: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl fmt::Debug for MemoryObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryObjects").finish_non_exhaustive()
    }
}

impl Default for MemoryObjects {
    fn default() -> Self {
        Self { state: Arc::default(), clock: Arc::new(Runtime::unix_time_ms) }
    }
}

impl MemoryObjects {
    /// A bucket without versions and locks.
    pub fn new() -> Self {
        Self::default()
    }

    /// A bucket with versions and locks.
    pub fn with_locks() -> Self {
        let bucket = Self::new();
        bucket.state.lock().has_locks = true;
        bucket
    }

    /// Gives the server a clock of its own, in Unix milliseconds. By default it has the caller's.
    #[must_use]
    pub fn with_clock(self, clock: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self { clock: Arc::new(clock), ..self }
    }

    pub fn set_faults(&self, faults: Faults) {
        self.state.lock().faults = faults;
    }

    pub fn requests(&self) -> Requests {
        self.state.lock().requests
    }

    /// The keys that are not deleted.
    pub fn keys(&self) -> Vec<String> {
        self.state
            .lock()
            .objects
            .iter()
            .filter(|(_, it)| !it.is_deleted)
            .map(|(key, _)| key.clone())
            .collect()
    }

    pub fn bytes(&self, key: &str) -> Option<Bytes> {
        self.state.lock().current(key).ok().map(|it| it.bytes.clone())
    }

    pub fn locked_until_ms(&self, key: &str) -> Option<u64> {
        self.state.lock().current(key).ok()?.locked_until_ms
    }

    /// Flips a bit of the current version, as a bad disk does. Returns whether it has one.
    pub fn damage(&self, key: &str) -> bool {
        let mut state = self.state.lock();
        let Some(version) = state.current(key).ok().filter(|it| !it.bytes.is_empty()) else { return false };
        let mut bytes = version.bytes.to_vec();
        bytes[version.bytes.len() / 2] ^= 1;
        version.bytes = bytes.into();
        true
    }

    /// Moves the current version to an archive, as a lifecycle rule does. Returns whether it has
    /// one.
    pub fn archive(&self, key: &str) -> bool {
        self.state.lock().current(key).map(|version| version.is_archived = true).is_ok()
    }

    /// Loses a key with all its versions, despite locks. Returns whether it had any.
    pub fn remove(&self, key: &str) -> bool {
        self.state.lock().objects.remove(key).is_some()
    }

    /// Moves all dates and locks into the past, as if that time had gone by.
    pub fn age(&self, by: Duration) {
        let earlier = |ms: u64| ms.saturating_sub(by.as_millis() as u64);
        for it in self.state.lock().objects.values_mut().flat_map(|it| &mut it.versions) {
            (it.written_ms, it.locked_until_ms) = (earlier(it.written_ms), it.locked_until_ms.map(earlier));
        }
    }

    /// Removes the old versions that no lock holds, as a lifecycle rule or an intruder does.
    pub fn expire_versions(&self) {
        let (now, mut state) = (self.now(), self.state.lock());
        state.objects.retain(|_, object| {
            let current = object.versions.last().filter(|_| !object.is_deleted).map(|it| it.id);
            object.versions.retain(|it| Some(it.id) == current || it.locked_until_ms > Some(now));
            !object.versions.is_empty()
        });
    }

    fn now(&self) -> u64 {
        let now = (self.clock)();
        now.saturating_add_signed(self.state.lock().faults.clock_ahead_ms)
    }

    async fn serve<T>(&self, writes: bool, work: impl FnOnce(&mut State, u64) -> Result<T>) -> Result<T> {
        let faults = self.state.lock().faults.clone();
        if !faults.latency.is_zero() {
            Runtime::sleep(faults.latency).await;
        }
        if faults.down {
            return Err(ErrorKind::Unavailable.because("connection refused"));
        } else if faults.stall {
            Runtime::sleep(STALL).await;
            return Err(stalled(STALL));
        } else if faults.revoked {
            return Err(refused("InvalidAccessKeyId: the access key does not exist"));
        } else if faults.read_only && writes {
            return Err(refused("AccessDenied: access denied"));
        }
        let now = self.now();
        if faults.fail_percent > 0 && Runtime::random_u64() % 100 < faults.fail_percent.into() {
            if Runtime::random_u64().is_multiple_of(2) {
                let _ = work(&mut self.state.lock(), now);
            }
            return Err(ErrorKind::Unavailable.because("connection reset"));
        }
        work(&mut self.state.lock(), now)
    }
}

#[async_trait]
impl Objects for MemoryObjects {
    async fn put(&self, key: &str, bytes: Bytes, options: PutOptions<'_>) -> Result<()> {
        check_put(key, &bytes)?;
        if let Some(pace) = options.pace {
            pace.admit(bytes.len()).await;
        }
        self.serve(true, |state, now| {
            state.requests.puts += 1;
            options.retain_until_ms.map_or(Ok(()), |_| state.check_locks())?;
            let object = state.objects.entry(key.to_owned()).or_default();
            if !state.has_locks {
                object.versions.clear();
            }
            let id = state.requests.puts;
            object.versions.push(Version {
                id,
                bytes,
                written_ms: now,
                locked_until_ms: options.retain_until_ms,
                is_archived: false,
            });
            object.is_deleted = false;
            Ok(())
        })
        .await
    }

    async fn get(&self, key: &str, version: Option<&str>, range: Option<Range<u64>>) -> Result<Bytes> {
        check_key(key)?;
        self.serve(false, |state, _| {
            state.requests.gets += 1;
            let found = match version {
                None => &*state.current(key)?,
                Some(id) => {
                    if let Some(kind) = state.faults.version_reads {
                        return Err(kind.because("no version can be read"));
                    }
                    let mut versions = state.objects.get(key).into_iter().flat_map(|it| &it.versions);
                    versions.find(|it| it.id.to_string() == id).ok_or_else(missing)?
                }
            };
            if found.is_archived {
                return Err(ErrorKind::Archived.because("InvalidObjectState"));
            }
            Ok(found.bytes.slice(part_of(found.bytes.len() as u64, range)?))
        })
        .await
    }

    async fn list(&self, listing: Listing<'_>) -> Result<Page> {
        self.serve(false, |state, _| {
            state.requests.lists += 1;
            match state.faults.version_lists {
                Some(kind) if listing.versions => Err(kind.because("no version can be listed")),
                _ => Ok(state.page(listing)),
            }
        })
        .await
    }

    async fn delete(&self, key: &str) -> Result<()> {
        check_key(key)?;
        self.serve(true, |state, _| {
            state.requests.deletes += 1;
            match state.objects.get_mut(key) {
                Some(object) if state.has_locks => object.is_deleted = true,
                _ => drop(state.objects.remove(key)),
            }
            Ok(())
        })
        .await
    }

    async fn retention(&self, key: &str) -> Result<Option<u64>> {
        self.serve(false, |state, _| {
            state.requests.lock_reads += 1;
            Ok(state.current(key)?.locked_until_ms)
        })
        .await
    }

    async fn retain(&self, key: &str, until_ms: u64) -> Result<()> {
        self.serve(true, |state, _| {
            state.requests.lock_writes += 1;
            state.check_locks()?;
            let version = state.current(key)?;
            // Some servers also refuse the same date.
            if version.locked_until_ms >= Some(until_ms) {
                return Err(refused("AccessDenied: a lock can only be extended"));
            }
            version.locked_until_ms = Some(until_ms);
            Ok(())
        })
        .await
    }

    async fn time(&self) -> Result<u64> {
        self.serve(false, |_, now| Ok(now)).await
    }
}
