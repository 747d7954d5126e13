//! Forecasts a load from the usual load at that time, and from how far it is from it at present.
//!
//! Medians and a limited factor cannot diverge, whatever the data.

use std::collections::VecDeque;

use bincode::{Decode, Encode};

use super::means::STEP_S;
use super::{DAY_S, KEPT_DAYS, mean, quantile};

/// Forecasts add no copies before there is so much data.
pub const FORECAST_AFTER_S: u32 = 2 * DAY_S;
/// Which earlier days tell the usual load: the last week's, or the same weekday of four weeks.
const PATTERNS: [&[u32]; 2] = [&[1, 2, 3, 4, 5, 6, 7], &[7, 14, 21, 28]];
/// A load this close to a time of day stands for it.
const NEAR_S: u32 = 900;
/// The present level is the mean of this time.
const LEVEL_S: u32 = 1_800;
/// The methods, of which the one that has erred least is used: a pattern, and how much of a
/// deviation from it lasts, as an exponent. Without a pattern, the present level lasts.
const METHODS: [Option<(usize, f64)>; 5] =
    [Some((0, 0.7)), Some((1, 0.7)), Some((0, 0.3)), Some((1, 0.3)), None];
/// The most by which a deviation changes the usual load.
const FACTOR_MAX: f64 = 1.5;
/// Accuracy is measured for means of `JUDGED_S` that begin `AHEAD_S` after the forecast.
const JUDGED_S: u32 = 900;
const AHEAD_S: u32 = 1_800;
/// An older level tells nothing.
const STALE_S: u32 = 7_200;
/// The upper bound is at most so many times the forecast.
const MARGIN_MAX: f64 = 2.0;

/// What is expected of the next minutes.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct Outlook {
    /// A load that nine in ten forecasts of the last day would not have exceeded.
    pub upper: Option<f64>,
    /// Over the last day: 1 - errors / load.
    pub accuracy: Option<f64>,
    /// There is enough data, and over the last day forecasts beat the guess of a constant load.
    pub is_proven: bool,
    /// From the first load to the last.
    pub data_s: u32,
}

/// A recent load, with all that a forecast at its time would have used.
#[derive(Debug, Clone, Copy)]
struct Moment {
    at_s: u32,
    load: f64,
    usual: [Option<f64>; 2],
    /// Of the last half hour: the mean load, and its ratio to the usual one of each pattern.
    level: f64,
    ratios: [f64; 2],
    method: usize,
}

#[derive(Debug, Clone, Copy)]
struct Outcome {
    at_s: u32,
    load: f64,
    forecast: f64,
    constant: f64,
}

/// Takes loads in the order of their times, which are in seconds since the Unix epoch.
#[derive(Debug, Clone, Default)]
pub(super) struct Forecaster {
    past: VecDeque<(u32, f32)>,
    recent: VecDeque<Moment>,
    /// Of the last day.
    outcomes: VecDeque<Outcome>,
    /// Of each method, fading within a week.
    errors: [f64; METHODS.len()],
    /// Of all forecasts.
    error_sum: f64,
    load_sum: f64,
}

fn accuracy(errors: f64, loads: f64) -> Option<f64> {
    (loads > 0.0).then(|| (1.0 - errors / loads).max(0.0))
}

impl Moment {
    /// For a time with these usual loads. The daily pattern stands in for a missing weekly one.
    fn forecast(&self, method: usize, usual: [Option<f64>; 2]) -> Option<f64> {
        let Some((pattern, persistence)) = METHODS[method] else { return usual[0].map(|_| self.level) };
        let pattern = if usual[pattern].is_some() { pattern } else { 0 };
        Some(usual[pattern]? * self.ratios[pattern].powf(persistence).clamp(1.0 / FACTOR_MAX, FACTOR_MAX))
    }
}

impl Forecaster {
    fn near(&self, at_s: u32) -> Option<f32> {
        let after = self.past.partition_point(|(then_s, _)| *then_s < at_s);
        let both = self.past.range(after.saturating_sub(1)..self.past.len().min(after + 1));
        let (then_s, load) = both.min_by_key(|(then_s, _)| then_s.abs_diff(at_s))?;
        (then_s.abs_diff(at_s) <= NEAR_S).then_some(*load)
    }

    fn usual_by(&self, pattern: usize, at_s: u32) -> Option<f64> {
        let earlier = PATTERNS[pattern].iter().filter_map(|days| self.near(at_s.checked_sub(days * DAY_S)?));
        let mut loads: Vec<f32> = earlier.collect();
        loads.sort_by(f32::total_cmp);
        let upper = *loads.get(loads.len() / 2)?;
        Some(f64::midpoint(f64::from(upper), f64::from(loads[(loads.len() - 1) / 2])))
    }

    /// The median at this time of day over the last week.
    pub(super) fn usual(&self, at_s: u32) -> Option<f64> {
        self.usual_by(0, at_s)
    }

    fn within(&self, span_s: u32, at_s: u32) -> impl Iterator<Item = &Moment> {
        self.recent.iter().filter(move |moment| at_s - moment.at_s < span_s)
    }

    /// `is_anomaly`: it will not be part of the usual load.
    pub(super) fn add(&mut self, at_s: u32, load: f64, is_anomaly: bool) {
        let usual = [0, 1].map(|pattern| self.usual_by(pattern, at_s));
        let elapsed_s = self.recent.back().map_or(0, |last| at_s - last.at_s);
        self.errors = self.errors.map(|sum| sum * (-f64::from(elapsed_s) / f64::from(7 * DAY_S)).exp());
        self.recent.retain(|moment| at_s - moment.at_s <= STALE_S);
        let moment = Moment { at_s, load, usual, level: load, ratios: [1.0; 2], method: 0 };
        self.recent.push_back(moment);
        self.judge(at_s);
        let level = mean(self.within(LEVEL_S, at_s).map(|moment| moment.load)).unwrap_or(load);
        let ratios = [0, 1].map(|pattern| {
            let usual = mean(self.within(LEVEL_S, at_s).filter_map(|moment| moment.usual[pattern]));
            usual.filter(|usual| *usual > 0.0).map_or(1.0, |usual| level.max(0.0) / usual)
        });
        let method =
            (0..METHODS.len()).min_by(|a, b| self.errors[*a].total_cmp(&self.errors[*b])).unwrap_or(0);
        self.recent.pop_back();
        self.recent.push_back(Moment { level, ratios, method, ..moment });
        if !is_anomaly {
            self.past.push_back((at_s, load as f32));
        }
        let first_s = at_s.saturating_sub(KEPT_DAYS * DAY_S);
        self.past.drain(..self.past.partition_point(|(then_s, _)| *then_s < first_s));
    }

    /// Compares the last minutes with what was forecast for them.
    fn judge(&mut self, at_s: u32) -> Option<()> {
        self.outcomes.drain(..self.outcomes.partition_point(|outcome| at_s - outcome.at_s >= DAY_S));
        let first_s = self.within(JUDGED_S, at_s).next()?.at_s;
        let then = *self.recent.iter().rfind(|moment| first_s.saturating_sub(moment.at_s) >= AHEAD_S)?;
        let load = mean(self.within(JUDGED_S, at_s).map(|moment| moment.load))?;
        let usual =
            [0, 1].map(|pattern| mean(self.within(JUDGED_S, at_s).filter_map(|it| it.usual[pattern])));
        let forecast = then.forecast(then.method, usual)?;
        for (method, errors) in self.errors.iter_mut().enumerate() {
            *errors += (then.forecast(method, usual)? - load).abs();
        }
        self.outcomes.push_back(Outcome { at_s, load, forecast, constant: then.level });
        self.error_sum += (forecast - load).abs();
        self.load_sum += load.abs();
        Some(())
    }

    /// Of all forecasts so far.
    pub(super) fn accuracy(&self) -> Option<f64> {
        accuracy(self.error_sum, self.load_sum)
    }

    /// For the time from `at_s` until `lead_s` later.
    pub(super) fn outlook(&self, at_s: u32, lead_s: u32) -> Outlook {
        let sum = |of: fn(&Outcome) -> f64| self.outcomes.iter().map(|it| of(it).abs()).sum::<f64>();
        let errors = sum(|outcome| outcome.forecast - outcome.load);
        let ratios = self.outcomes.iter().filter(|outcome| outcome.forecast > 0.0);
        let mut ratios: Vec<f32> = ratios.map(|outcome| (outcome.load / outcome.forecast) as f32).collect();
        let margin = quantile(&mut ratios, 0.9).map_or(1.0, |ratio| ratio.clamp(1.0, MARGIN_MAX));
        let upper = self.recent.back().filter(|last| at_s.abs_diff(last.at_s) <= STALE_S).and_then(|last| {
            let times = (at_s..=at_s.saturating_add(lead_s)).step_by(STEP_S as usize);
            let usual = times.map(|at_s| [0, 1].map(|pattern| self.usual_by(pattern, at_s)));
            usual.filter_map(|usual| last.forecast(last.method, usual)).reduce(f64::max)
        });
        let data_s = self.past.back().zip(self.past.front()).map_or(0, |(last, first)| last.0 - first.0);
        Outlook {
            upper: upper.map(|load| load.max(0.0) * margin),
            accuracy: accuracy(errors, sum(|outcome| outcome.load)),
            is_proven: data_s >= FORECAST_AFTER_S && errors < sum(|outcome| outcome.constant - outcome.load),
            data_s,
        }
    }
}
