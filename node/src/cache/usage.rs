//! How the clients of this node use each namespace: for INFO, for `longshore cache top`, and for
//! the leaders that choose keys to evict.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bincode::{Decode, Encode};
use futures_util::StreamExt;
use longshore_core::{Blob, FormatLevel, Instant, NodeId};
use parking_lot::Mutex;

use super::runner::Runner;

/// Rates are those of the last complete period of this length.
pub(crate) const WINDOW: Duration = Duration::from_secs(2);
/// Most keys that are sampled in a window, and the bytes that are kept of each.
const SAMPLES_MAX: usize = 512;
const SAMPLE_BYTES_MAX: usize = 128;
/// Most hot keys of a namespace, and most namespaces, in a report.
const HOT_KEYS_MAX: usize = 16;
const REPORTED_MAX: usize = 256;
/// The leader learns of one hit in 2^4, up to this many bytes between two reports.
const HIT_LEVEL: u32 = 4;
const HIT_BYTES_MAX: usize = 256 << 10;
/// Namespaces above this number are forgotten once no connection uses them.
const NAMESPACES_MAX: usize = 1_024;
/// Nodes that are asked at the same time, and how long each may take.
const ASKED_AT_ONCE: usize = 64;
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Numbers of keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Counts {
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    pub(crate) writes: u64,
    pub(crate) evicted: u64,
}

impl Counts {
    fn add(&mut self, more: Self) {
        self.hits += more.hits;
        self.misses += more.misses;
        self.writes += more.writes;
        self.evicted += more.evicted;
    }
}

/// What happened to a namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct NamespaceActivity {
    /// In the last [`WINDOW`].
    pub(crate) recent: Counts,
    /// Since the start of the nodes.
    pub(crate) total: Counts,
    /// Estimated requests in the last [`WINDOW`] for the keys with most, and their first bytes.
    pub(crate) hot: Vec<(u64, Vec<u8>)>,
}

/// The activity of each namespace.
pub(crate) type Activity = BTreeMap<String, NamespaceActivity>;

/// Adds the counts of equal keys, and returns the highest.
fn hottest(keys: impl Iterator<Item = (u64, Vec<u8>)>) -> Vec<(u64, Vec<u8>)> {
    let mut counts: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
    keys.for_each(|(count, key)| *counts.entry(key).or_default() += count);
    let mut hot: Vec<_> = counts.into_iter().map(|(key, count)| (count, key)).collect();
    hot.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
    hot.truncate(HOT_KEYS_MAX);
    hot
}

#[derive(Debug, Default)]
struct Window {
    counts: Counts,
    /// Each request has a level, and `n` or more with the chance 2^-n. Those from `level` on are
    /// sampled, and `level` rises when there are too many.
    samples: Vec<(u32, Box<[u8]>)>,
    level: u32,
}

#[derive(Debug)]
struct Tally {
    begun: Instant,
    present: Window,
    last: Window,
    /// Without the present window.
    total: Counts,
    requests: u64,
    hits: Vec<Blob>,
    hit_bytes: usize,
}

impl Tally {
    fn advance(&mut self) -> &mut Self {
        let windows = self.begun.elapsed().as_millis() / WINDOW.as_millis();
        if windows > 0 {
            let ended = std::mem::take(&mut self.present);
            self.total.add(ended.counts);
            self.last = if windows == 1 { ended } else { Window::default() };
            self.begun += WINDOW * windows as u32;
        }
        self
    }

    /// Returns the level of the request. Fibonacci hashing follows no rhythm of a client.
    fn sample(&mut self, key: &[u8]) -> u32 {
        self.requests += 1;
        let (level, window) =
            (self.requests.wrapping_mul(0x9E37_79B9_7F4A_7C15).leading_zeros(), &mut self.present);
        if level >= window.level {
            window.samples.push((level, key[..key.len().min(SAMPLE_BYTES_MAX)].into()));
            if window.samples.len() > SAMPLES_MAX {
                window.level += 1;
                window.samples.retain(|(level, _)| *level >= window.level);
            }
        }
        level
    }

    fn total(&self) -> Counts {
        let mut total = self.total;
        total.add(self.present.counts);
        total
    }
}

/// The use of one namespace through this node.
#[derive(Debug)]
pub(super) struct NamespaceUsage {
    tally: Mutex<Tally>,
    /// Reads that this node's replicas have answered, and the others.
    answered: [AtomicU64; 2],
}

impl NamespaceUsage {
    fn new() -> Self {
        let (present, last, total, hits) = Default::default();
        let tally = Tally { begun: Instant::now(), present, last, total, requests: 0, hits, hit_bytes: 0 };
        Self { tally: Mutex::new(tally), answered: Default::default() }
    }

    /// Keys that were read, and whether each was found.
    pub(super) fn read<'a>(&self, keys: impl Iterator<Item = (&'a [u8], bool)>) {
        let mut tally = self.tally.lock();
        tally.advance();
        for (key, is_found) in keys {
            tally.present.counts.hits += u64::from(is_found);
            tally.present.counts.misses += u64::from(!is_found);
            if tally.sample(key) >= HIT_LEVEL && is_found && tally.hit_bytes < HIT_BYTES_MAX {
                tally.hit_bytes += key.len() + size_of::<Blob>();
                tally.hits.push(key.to_vec().into());
            }
        }
    }

    pub(super) fn wrote<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        let mut tally = self.tally.lock();
        tally.advance();
        for key in keys {
            tally.present.counts.writes += 1;
            tally.sample(key);
        }
    }

    pub(super) fn evicted(&self, keys: u64) {
        self.tally.lock().advance().present.counts.evicted += keys;
    }

    pub(super) fn answered(&self, is_here: bool, keys: usize) {
        self.answered[usize::from(!is_here)].fetch_add(keys as u64, Ordering::Relaxed);
    }

    /// Since the node's start: the counts, the reads that its replicas answered, and the others.
    pub(super) fn totals(&self) -> (Counts, [u64; 2]) {
        (self.tally.lock().total(), self.answered.each_ref().map(|count| count.load(Ordering::Relaxed)))
    }

    /// A sample of the keys that were found since the last call.
    pub(super) fn take_hits(&self) -> Vec<Blob> {
        let mut tally = self.tally.lock();
        tally.hit_bytes = 0;
        std::mem::take(&mut tally.hits)
    }

    fn activity(&self) -> NamespaceActivity {
        let mut tally = self.tally.lock();
        let Window { counts, samples, level } = &tally.advance().last;
        let (recent, mut hot) = (*counts, hottest(samples.iter().map(|(_, key)| (1 << level, key.to_vec()))));
        // Among many keys, some are in the sample once or twice by chance.
        hot.retain(|(count, _)| *level == 0 || *count > 2 << level);
        NamespaceActivity { recent, total: tally.total(), hot }
    }
}

/// The use of all namespaces through this node.
#[derive(Debug, Default)]
pub(super) struct Usage(Mutex<BTreeMap<String, Arc<NamespaceUsage>>>);

impl Usage {
    pub(super) fn of(&self, namespace: &str) -> Arc<NamespaceUsage> {
        let mut all = self.0.lock();
        if all.len() >= NAMESPACES_MAX && !all.contains_key(namespace) {
            all.retain(|_, usage| Arc::strong_count(usage) > 1);
        }
        Arc::clone(all.entry(namespace.to_owned()).or_insert_with(|| Arc::new(NamespaceUsage::new())))
    }

    pub(super) fn all(&self) -> Vec<(String, Arc<NamespaceUsage>)> {
        self.0.lock().iter().map(|(name, usage)| (name.clone(), Arc::clone(usage))).collect()
    }

    /// That of the busiest namespaces.
    pub(super) fn activity(&self) -> Activity {
        let mut all: Vec<_> = self.all().into_iter().map(|(name, usage)| (name, usage.activity())).collect();
        all.retain(|(_, activity)| activity.total != Counts::default());
        all.sort_by_key(|(_, one)| {
            std::cmp::Reverse(one.recent.hits + one.recent.misses + one.recent.writes)
        });
        all.into_iter().take(REPORTED_MAX).collect()
    }
}

impl Runner {
    /// The activity of all nodes together, and the nodes that did not tell theirs.
    pub(crate) async fn fleet_activity(&self) -> (Activity, Vec<NodeId>) {
        let nodes: Vec<NodeId> =
            self.core.group.with_state(|s| s.membership.members().map(|n| n.id).collect());
        let ask = |node: NodeId| async move {
            let may_ask =
                node == self.core.me || (self.core.is_alive(node) && self.router.knows(FormatLevel::V0_9));
            (node, if may_ask { self.activity_at(node, ASK_TIMEOUT).await } else { None })
        };
        let mut answers = futures_util::stream::iter(nodes.into_iter().map(ask)).buffered(ASKED_AT_ONCE);
        let (mut all, mut silent) = (Activity::new(), Vec::new());
        while let Some((node, activity)) = answers.next().await {
            silent.extend(activity.is_none().then_some(node));
            for (name, one) in activity.into_iter().flatten() {
                let sum = all.entry(name).or_default();
                sum.recent.add(one.recent);
                sum.total.add(one.total);
                sum.hot = hottest(std::mem::take(&mut sum.hot).into_iter().chain(one.hot));
            }
        }
        (all, silent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hot_keys_are_found_among_many_and_rates_end_with_their_window() {
        let usage = Usage::default();
        let keys: Vec<String> =
            (0..100_000).map(|n| if n % 4 == 1 { "hot".into() } else { n.to_string() }).collect();
        usage.of("a").read(keys.iter().map(|key| (key.as_bytes(), key == "hot")));
        tokio::time::advance(WINDOW).await;
        let NamespaceActivity { recent, total, hot } = usage.activity()["a"].clone();
        assert_eq!((recent.hits, recent.misses, total), (25_000, 75_000, recent));
        assert!(hot[0].1 == b"hot" && hot[0].0.abs_diff(25_000) < 5_000, "{:?}", hot[0]);
        assert!(usage.of("a").take_hits().len().abs_diff(25_000 / 16) < 100);
        tokio::time::advance(WINDOW).await;
        assert_eq!(usage.activity()["a"], NamespaceActivity { total, ..Default::default() });
    }
}
