//! Counters and histograms without locks: writing to them takes nanoseconds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the buckets of a [`Histogram`], in microseconds.
const BOUNDS_US: [u64; 12] = [
    1_000, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 5_000_000,
    10_000_000,
];
/// Further ones for what can take minutes.
const LONG_BOUNDS_US: [u64; 4] = [30_000_000, 120_000_000, 600_000_000, 1_800_000_000];

/// A number that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// How long something took, each time.
#[derive(Debug)]
pub struct Histogram {
    /// One more than there are bounds.
    counts: Vec<AtomicU64>,
    sum_us: AtomicU64,
}

/// What a [`Histogram`] has counted.
#[derive(Debug, Clone, PartialEq)]
pub struct Distribution {
    /// Upper bound of each bucket in seconds, with the number of times in this bucket alone. The
    /// last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
    pub sum_s: f64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self::with_bounds(BOUNDS_US.len())
    }
}

impl Histogram {
    /// With further buckets for what can take minutes.
    pub fn long() -> Self {
        Self::with_bounds(BOUNDS_US.len() + LONG_BOUNDS_US.len())
    }

    fn with_bounds(count: usize) -> Self {
        Self { counts: (0..=count).map(|_| AtomicU64::new(0)).collect(), sum_us: AtomicU64::new(0) }
    }

    /// The bounds of all buckets but the last one.
    fn bounds(&self) -> impl Iterator<Item = u64> {
        BOUNDS_US.into_iter().chain(LONG_BOUNDS_US).take(self.counts.len() - 1)
    }

    pub fn observe(&self, took: Duration) {
        self.observe_many(took, 1);
    }

    pub fn observe_many(&self, took: Duration, count: u64) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = self.bounds().take_while(|bound| us > *bound).count();
        self.counts[bucket].fetch_add(count, Ordering::Relaxed);
        self.sum_us.fetch_add(us.saturating_mul(count), Ordering::Relaxed);
    }

    pub fn read(&self) -> Distribution {
        let bounds = self.bounds().map(|us| us as f64 / 1e6).chain([f64::INFINITY]);
        Distribution {
            buckets: bounds.zip(self.counts.iter().map(|count| count.load(Ordering::Relaxed))).collect(),
            sum_s: self.sum_us.load(Ordering::Relaxed) as f64 / 1e6,
        }
    }
}

/// Times in fine buckets, from which a reader can tell whether a percentile has doubled.
#[derive(Debug)]
pub struct FineHistogram([AtomicU64; Self::BUCKETS]);

impl Default for FineHistogram {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl FineHistogram {
    /// Four for each doubling, from 1 ms to about a minute.
    const BUCKETS: usize = 64;

    pub fn observe(&self, took: Duration) {
        self.observe_many(took, 1);
    }

    pub fn observe_many(&self, took: Duration, count: u64) {
        let quarters = (took.as_micros() / 250).clamp(4, u128::from(u32::MAX)) as u32;
        let doublings = quarters.ilog2() - 2;
        let bucket = (4 * doublings + (quarters >> doublings) - 4) as usize;
        self.0[bucket.min(Self::BUCKETS - 1)].fetch_add(count, Ordering::Relaxed);
    }

    /// The upper bound in microseconds and the count of each bucket that is not empty.
    pub fn read(&self) -> impl Iterator<Item = (u64, u64)> {
        let buckets = self.0.iter().zip(0_u64..);
        let read =
            buckets.map(|(count, at)| (((at % 4 + 5) * 250) << (at / 4), count.load(Ordering::Relaxed)));
        read.filter(|(_, count)| *count > 0)
    }
}

impl Distribution {
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fine_bounds_are_at_most_a_quarter_above_the_time() {
        for us in [1_000, 1_249, 1_250, 1_999, 2_000, 37_000, 999_999, 60_000_000] {
            let fine = FineHistogram::default();
            fine.observe(Duration::from_micros(us));
            let [(bound, 1)] = fine.read().collect::<Vec<_>>()[..] else {
                panic!("{us} is not in one bucket")
            };
            assert!(us < bound && bound <= us + us / 4, "{us} {bound}");
        }
    }

    #[test]
    fn times_are_in_the_first_bucket_whose_bound_they_do_not_exceed() {
        let (short, long) = (Histogram::default(), Histogram::long());
        for ms in [0, 1, 2, 10_000, 10_001, 3_600_000] {
            short.observe(Duration::from_millis(ms));
            long.observe(Duration::from_millis(ms));
        }
        let filled = |of: &Histogram| -> Vec<(f64, u64)> {
            of.read().buckets.into_iter().filter(|(_, count)| *count > 0).collect()
        };
        assert_eq!(filled(&short), [(0.001, 2), (0.005, 1), (10.0, 1), (f64::INFINITY, 2)]);
        assert_eq!(filled(&long), [(0.001, 2), (0.005, 1), (10.0, 1), (30.0, 1), (f64::INFINITY, 1)]);
        assert_eq!((short.read().count(), short.read().sum_s), (6, 3_620.004));
        assert!(long.read().buckets.is_sorted_by(|a, b| a.0 < b.0));
    }
}
