//! The reserve for a load that rises faster than copies can start.
//!
//! A *burst* is a step whose load exceeds the capacity that the hour before it asked for.

use std::collections::VecDeque;

use super::DAY_S;
use super::rule::PEAK_SHARE;

const KEPT_S: u32 = 7 * DAY_S;
const HOUR_S: u32 = 3_600;
/// The share of all load that may exceed the capacity without a reserve.
const EXCESS_MAX: f64 = 0.005;
/// A copy is kept only if a burst needs it in one of so many steps in which it would be gone.
const STEPS_PER_USE_MAX: f64 = 100.0;
/// Fewer bursts are accidents.
const BURSTS_MIN: usize = 3;

#[derive(Debug, Clone, Copy)]
struct Step {
    at_s: u32,
    load: f32,
    /// Of the step before it, and the highest of the hour before it.
    last: f32,
    peak: f32,
}

/// The last week of a load. Takes loads in the order of their times.
#[derive(Debug, Clone, Default)]
pub(super) struct Bursts {
    steps: VecDeque<Step>,
    /// With its hour and target. The rule itself keeps the copies of a burst for an hour.
    reserve: Option<((u32, f64), f64)>,
}

impl Bursts {
    pub(super) fn add(&mut self, at_s: u32, load: f32) {
        self.steps.drain(..self.steps.partition_point(|it| at_s - it.at_s >= KEPT_S));
        let load = load.max(0.0);
        let last = self.steps.back().map_or(load, |it| it.load);
        let hour = self.steps.iter().rev().take_while(|it| at_s - it.at_s <= HOUR_S);
        let peak = hour.map(|it| it.load).fold(last, f32::max);
        self.steps.push_back(Step { at_s, load, last, peak });
    }

    /// The capacity to keep; 0 for a load that is not bursty. `target`: the goal's share of a copy.
    pub(super) fn reserve(&mut self, target: f64) -> f64 {
        let basis = (self.steps.back().map_or(0, |it| it.at_s / HOUR_S), target);
        self.reserve.take_if(|it| it.0 != basis);
        self.reserve.get_or_insert_with(|| (basis, cheapest_reserve(&self.steps, target))).1
    }
}

fn cheapest_reserve(steps: &VecDeque<Step>, target: f64) -> f64 {
    let capacity = |it: &Step| (f64::from(it.last) / target).max(f64::from(it.peak) / PEAK_SHARE);
    let steps = Vec::from_iter(steps.iter().map(|it| (capacity(it), f64::from(it.load))));
    let mut bursts = Vec::from_iter(steps.iter().copied().filter(|(capacity, load)| load > capacity));
    bursts.sort_by(|a, b| b.1.total_cmp(&a.1));
    let allowed = EXCESS_MAX * steps.iter().map(|(_, load)| load).sum::<f64>();
    let cost = |reserve: f64| {
        let excess: f64 = bursts.iter().map(|(capacity, load)| (load - capacity.max(reserve)).max(0.0)).sum();
        let idle: f64 = steps.iter().map(|(capacity, _)| (reserve - capacity).max(0.0)).sum();
        excess.max(allowed) + idle / STEPS_PER_USE_MAX
    };
    let levels = [0.0].into_iter().chain(bursts.iter().skip(BURSTS_MIN - 1).map(|(_, load)| *load));
    levels.map(|it| (cost(it), it)).min_by(|a, b| a.0.total_cmp(&b.0)).map_or(0.0, |it| it.1)
}
