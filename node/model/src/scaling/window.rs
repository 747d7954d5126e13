//! The samples of the last hour, or of the cooldown if that is longer.

use std::collections::VecDeque;

use bincode::{Decode, Encode};

use super::policy::{ScalePolicy, WAIT_MAX_MS};
use super::quantile;

const HOUR_MS: u64 = 3_600_000;
/// One every 10 s for the longest cooldown, and as many again from a second leader.
pub const SAMPLES_MAX: usize = 2 * (WAIT_MAX_MS / 10_000) as usize;

/// One round in which the load was known.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct Sample {
    pub load: f32,
    pub wanted: u16,
}

/// Times are in ms on any monotonic clock.
#[derive(Debug, Clone)]
pub struct Window {
    samples: VecDeque<(u64, Sample)>,
    gap_max_ms: u64,
    /// The first sample after the last longer gap.
    unbroken_since_ms: u64,
}

impl Window {
    /// `gap_max_ms`: a longer time without a sample may have had any load.
    pub fn new(gap_max_ms: u64) -> Self {
        Self { samples: VecDeque::new(), gap_max_ms, unbroken_since_ms: 0 }
    }

    /// Also forgets what `policy` needs no more.
    pub fn add(&mut self, at_ms: u64, sample: Sample, policy: &ScalePolicy) {
        if self.unbroken_ms(at_ms) == 0 {
            self.unbroken_since_ms = at_ms;
        }
        let is_old = |(then_ms, _): &(u64, Sample)| then_ms + HOUR_MS.max(policy.down_after_ms) < at_ms;
        while self.samples.len() >= SAMPLES_MAX || self.samples.front().is_some_and(is_old) {
            self.samples.pop_front();
        }
        self.samples.push_back((at_ms, sample));
    }

    /// With their ages in ms, oldest first.
    pub fn samples(&self, now_ms: u64) -> impl DoubleEndedIterator<Item = (u64, Sample)> + ExactSizeIterator {
        self.samples.iter().map(move |(at_ms, sample)| (now_ms.saturating_sub(*at_ms), *sample))
    }

    /// For how long the load has been known.
    pub fn unbroken_ms(&self, now_ms: u64) -> u64 {
        match self.samples.back() {
            Some((last_ms, _)) if now_ms <= last_ms + self.gap_max_ms => {
                now_ms.saturating_sub(self.unbroken_since_ms)
            }
            _ => 0,
        }
    }

    fn within(&self, span_ms: u64, now_ms: u64) -> impl Iterator<Item = Sample> {
        self.samples(now_ms).rev().take_while(move |(age_ms, _)| *age_ms < span_ms).map(|(_, sample)| sample)
    }

    /// The 95th percentile of the last hour's loads, the present one included.
    pub(super) fn percentile(&self, load: f64, now_ms: u64) -> f64 {
        let mut loads = Vec::with_capacity(self.samples.len() + 1);
        loads.extend(self.within(HOUR_MS, now_ms).map(|sample| sample.load).chain([load as f32]));
        quantile(&mut loads, 0.95).unwrap_or(load)
    }

    pub(super) fn most_wanted(&self, span_ms: u64, now_ms: u64) -> u16 {
        self.within(span_ms, now_ms).map(|sample| sample.wanted).max().unwrap_or(0)
    }
}
