//! Turns off openraft's internal histograms, by taking the place of `base2histogram`.
//!
//! openraft fills them even without its feature `runtime-stats`, the only way to read them. For the
//! first one, `base2histogram` 0.2 builds the tables of all 16 precisions, which take 25 MiB in
//! every node. Delete this crate when either has changed. It has only the items that openraft names.

use std::fmt;
use std::marker::PhantomData;

/// Discards its samples.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    pub fn new() -> Self {
        Self(PhantomData)
    }

    pub fn record(&mut self, _value: u64) {}

    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct PercentileStats {
    pub samples: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not recorded")
    }
}

/// It cannot be drawn, so openraft does not compile with `runtime-stats`.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    pub fn new() -> Self {
        Self
    }

    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
