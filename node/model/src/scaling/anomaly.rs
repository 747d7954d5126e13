//! Finds loads that are unlike any of the last four weeks.
//!
//! It follows three quantities: the load, its distance from the usual load at that time of day, and
//! its change from one step to the next. Each is averaged over four lengths. What counts is how far
//! these twelve means are outside the ranges that they had. So no distribution is assumed, and a
//! load with regular spikes raises no alarms.

use std::collections::VecDeque;

use super::{DAY_S, KEPT_DAYS, mean};

/// In steps: from 5 minutes to 4 hours.
const LENGTHS: [usize; 4] = [1, 3, 12, 48];
/// The sum of the excesses that makes an anomaly, each as a share of its range.
const THRESHOLD: f64 = 0.22;
/// A range counts as at least this share of the largest load, or rounding would be an anomaly.
const RANGE_MIN: f64 = 1e-3;
/// At first nearly every load is new: nothing is reported before both limits.
const LEARNING_S: u32 = 2 * DAY_S;
const LEARNING_STEPS: u64 = 200;
/// Until this age ranges still grow by chance, so the threshold is higher in proportion.
const MATURE_S: u32 = 5 * DAY_S;
/// One event is reported once.
const SILENT_STEPS: u64 = 72;

/// The range of one mean.
#[derive(Debug, Clone, Default)]
struct Range {
    /// Number of the day, its lowest value, and its highest.
    days: VecDeque<(u32, f64, f64)>,
    /// Means that overlap the present one. An anomaly must not hide behind its own beginning.
    overlapping: VecDeque<f64>,
}

#[derive(Debug, Clone, Default)]
struct Quantity {
    values: VecDeque<f64>,
    ranges: [Range; LENGTHS.len()],
}

/// What a load is.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Finding {
    Usual,
    /// With a score between 0 and 1.
    New(f64),
    /// An anomaly soon after another.
    Continued,
}

/// Takes loads in the order of their times.
#[derive(Debug, Clone, Default)]
pub(super) struct Detector {
    quantities: [Quantity; 3],
    first_s: Option<u32>,
    steps: u64,
    silent_until: u64,
}

impl Range {
    fn limits(&self) -> Option<(f64, f64)> {
        self.days.iter().map(|(_, low, high)| (*low, *high)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }

    fn admit(&mut self, day: u32, value: f64) {
        self.days.drain(..self.days.partition_point(|(then, ..)| then + KEPT_DAYS < day));
        match self.days.back_mut() {
            Some((last, low, high)) if *last == day => (*low, *high) = (low.min(value), high.max(value)),
            _ => self.days.push_back((day, value, value)),
        }
    }
}

impl Quantity {
    /// Returns the sum of the excesses.
    fn add(&mut self, day: u32, value: f64, range_min: f64) -> f64 {
        self.values.push_front(value);
        self.values.truncate(LENGTHS[LENGTHS.len() - 1]);
        let mut sum = 0.0;
        for (length, range) in LENGTHS.into_iter().zip(&mut self.ranges) {
            if self.values.len() < length {
                break;
            }
            let present = mean(self.values.iter().take(length).copied()).unwrap_or(value);
            range.overlapping.push_back(present);
            if range.overlapping.len() > length
                && let Some(earlier) = range.overlapping.pop_front()
            {
                range.admit(day, earlier);
            }
            if let Some((low, high)) = range.limits() {
                sum += (present - high).max(low - present).max(0.0) / (high - low).max(range_min);
            }
        }
        sum
    }
}

impl Detector {
    /// `usual`: the load that is usual at this time of day, if known.
    pub(super) fn add(&mut self, at_s: u32, load: f64, usual: Option<f64>) -> Finding {
        let (loads, age_s) = (&self.quantities[0], at_s - *self.first_s.get_or_insert(at_s));
        let largest = loads.ranges[0].limits().map_or(0.0, |(low, high)| high.max(-low));
        let range_min = (RANGE_MIN * largest).max(f64::from(f32::MIN_POSITIVE));
        let change = loads.values.front().map(|last| (load - last).abs());
        let values = [Some(load), usual.map(|usual| load - usual), change];
        let excesses = values.into_iter().zip(&mut self.quantities);
        let excess: f64 = excesses
            .filter_map(|(value, quantity)| Some(quantity.add(age_s / DAY_S, value?, range_min)))
            .sum();
        self.steps += 1;
        let threshold = THRESHOLD * (f64::from(MATURE_S) / f64::from(age_s)).max(1.0);
        if excess <= threshold || age_s < LEARNING_S || self.steps < LEARNING_STEPS {
            return Finding::Usual;
        }
        if self.steps <= self.silent_until {
            return Finding::Continued;
        }
        self.silent_until = self.steps + SILENT_STEPS;
        // 0.5 at the threshold.
        Finding::New(excess / (excess + threshold))
    }
}
