//! The near cache: values that this node has read from other nodes, because it has no replica of
//! their group.
//!
//! This node hears of no changes. So a value is used for [`LIFE`] only, which is as long as a
//! follower may lag. After that, only `eventual` reads get it, if no replica answers.

use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::Instant;
use longshore_model::keys::StoredValue;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::{Cache, DefaultLifecycle};

use super::peers::Found;
use super::reads::Need;

/// How long a value from another node is used. A follower may lag for as long.
pub(super) const LIFE: Duration = Duration::from_millis(20);
/// Memory for the values of all namespaces.
const BYTES_MAX: u64 = 32 << 20;
/// Memory of a value besides its bytes and those of its key.
const OVERHEAD_BYTES: u64 = 256;

type Name = (Arc<str>, Box<[u8]>);

#[derive(Debug, Clone)]
struct Copied {
    value: Option<StoredValue>,
    /// The entry that the replica had applied.
    index: u64,
    /// When the replica was asked, and how old its state was.
    asked: Instant,
    age: Option<Duration>,
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<Name, Copied> for ByBytes {
    fn weight(&self, (_, key): &Name, copy: &Copied) -> u64 {
        OVERHEAD_BYTES + (key.len() + copy.value.as_ref().map_or(0, |found| found.value.len())) as u64
    }
}

/// The values that this node has recently read from other nodes. The hasher has no random key, so
/// that simulated runs can be repeated.
pub(super) struct NearCache(Mutex<Cache<Name, Copied, ByBytes, BuildHasherDefault<DefaultHasher>>>);

impl Default for NearCache {
    fn default() -> Self {
        let (hasher, lifecycle) = (BuildHasherDefault::default(), DefaultLifecycle::default());
        Self(Mutex::new(Cache::with(BYTES_MAX, ByBytes, hasher, lifecycle)))
    }
}

impl NearCache {
    /// What a key had, if that is recent enough. `floor`: `None` if no replica answers, so that the
    /// value may be older than [`LIFE`].
    pub(super) fn get(
        &self,
        namespace: &Arc<str>,
        key: &[u8],
        need: Need,
        floor: Option<u64>,
    ) -> Option<Option<StoredValue>> {
        let copy = self.0.lock().get(&(Arc::clone(namespace), key.into()))?.clone();
        let passed = copy.asked.elapsed();
        let is_met = match need {
            Need::Barrier => false,
            Need::Index(index) => copy.index >= index,
            Need::AgeMs(None) => true,
            Need::AgeMs(Some(ms)) => copy.age.is_some_and(|age| age + passed <= Duration::from_millis(ms)),
        };
        if !is_met || floor.is_some_and(|floor| passed > LIFE || copy.index < floor) {
            return None;
        }
        let Some(mut found) = copy.value else { return Some(None) };
        if let Some(ttl_ms) = &mut found.ttl_ms {
            *ttl_ms = ttl_ms.checked_sub(passed.as_millis() as u64).filter(|left| *left > 0)?;
        }
        Some(Some(found))
    }

    /// Keeps what a replica has answered to a request that was sent at `asked`.
    pub(super) fn insert(&self, namespace: &Arc<str>, keys: &[&Bytes], found: &Found, asked: Instant) {
        let (mut cache, age) = (self.0.lock(), found.age_ms.map(Duration::from_millis));
        for (key, value) in keys.iter().zip(&found.values) {
            let copy = Copied { value: value.clone(), index: found.index, asked, age };
            cache.insert((Arc::clone(namespace), key[..].into()), copy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn value_is_used_within_its_floor_its_life_and_the_staleness() {
        let (near, namespace, key) = (NearCache::default(), Arc::from("a"), Bytes::from("k"));
        let value = StoredValue { value: vec![1].into(), version: 1, ttl_ms: Some(5_000), is_packed: false };
        let found = Found { index: 7, age_ms: Some(100), values: vec![Some(value)] };
        near.insert(&namespace, &[&key], &found, Instant::now());
        let has = |need, floor| near.get(&namespace, &key, need, floor).is_some();
        assert!(has(Need::Index(7), Some(7)) && has(Need::AgeMs(Some(100)), Some(7)));
        assert!(!has(Need::Index(8), Some(8)) && !has(Need::Barrier, Some(0)));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(!has(Need::Index(7), Some(7)) && !has(Need::AgeMs(None), Some(7)));
        assert!(has(Need::AgeMs(Some(1_100)), None) && !has(Need::AgeMs(Some(1_099)), None));
        tokio::time::advance(Duration::from_secs(4)).await;
        assert!(!has(Need::AgeMs(None), None), "it has expired");
    }
}
