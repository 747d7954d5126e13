//! Applies rule, forecast and detector to a recorded load, in steps of five minutes.
//!
//! A new copy is of use one step after its decision. A fleet decides every 10 s, so it follows a
//! load more closely than this.

use longshore_core::machine::LogTime;

use super::means::STEP_S;
use super::policy::{ForecastMode, Goal, ScaleError, ScalePolicy, Scaling};
use super::rule::{Reading, Situation, assess, copies_for};
use super::trend::Trend;
use super::window::Window;
use super::{DAY_S, quantile};

/// Without a goal, a copy is so large that a fixed pool needs this many.
const POOL_COPIES: f64 = 20.0;
/// A load lasts until the next one, unless that is so many usual intervals later: a gap.
const GAP_INTERVALS: u32 = 3;
/// Nor does it last longer than this.
const LASTS_MAX_S: u32 = 3 * 3_600;

/// Five minutes of a replay.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ReplayStep {
    pub at_s: u32,
    pub load: f32,
    pub copies: u16,
}

/// What a policy would have done. Shares are between 0 and 1, and leave out gaps.
#[derive(Debug, Clone, PartialEq)]
pub struct Replay {
    pub steps: Vec<ReplayStep>,
    /// The copies that the goal needs for the 99th percentile of the load.
    pub fixed_pool: u16,
    /// Against that pool. Negative if the policy needs more.
    pub copies_saved: f64,
    /// The share of the load that exceeded the capacity, and of the steps in which some did.
    pub overload: f64,
    pub overloaded_time: f64,
    pub changes_per_day: f64,
    /// See [`Trend::accuracy`].
    pub forecast_accuracy: Option<f64>,
    /// Index of a load, and the score.
    pub anomalies: Vec<(usize, f64)>,
}

fn percentile(loads: &[(u32, f32)], share: f64) -> f64 {
    let mut loads: Vec<f32> = loads.iter().map(|(_, load)| load.max(0.0)).collect();
    quantile(&mut loads, share).unwrap_or(0.0)
}

/// A goal for a load of any unit: one for which a fixed pool has 20 copies.
pub fn fitting_goal(loads: &[(u32, f32)]) -> Goal {
    let peak = [0.99, 1.0].into_iter().map(|share| percentile(loads, share)).find(|load| *load > 0.0);
    Goal::Reported((peak.unwrap_or(POOL_COPIES) / POOL_COPIES * 1e3).ceil() as u64)
}

/// How many steps each load lasts.
fn durations(loads: &[(u32, f32)]) -> Vec<u32> {
    let intervals = || loads.windows(2).map(|pair| pair[1].0.saturating_sub(pair[0].0));
    let usual = quantile(&mut intervals().map(|s| s as f32).collect::<Vec<_>>(), 0.5).unwrap_or(0.0) as u32;
    let lasts = |interval: u32| if interval / GAP_INTERVALS > usual { usual } else { interval };
    intervals().chain([usual]).map(|interval| (lasts(interval).min(LASTS_MAX_S) / STEP_S).max(1)).collect()
}

/// `loads`: seconds since the Unix epoch, rising, with at most one load in each step. A negative
/// load needs no copies. The goal must be [`Goal::Reported`].
///
/// # Errors
/// If the policy is invalid.
pub fn replay(loads: &[(u32, f32)], policy: &ScalePolicy) -> Result<Replay, ScaleError> {
    policy.check()?;
    let capacity = policy.goal.capacity(None, None)?;
    let needed = |load: f64| copies_for(load, policy.goal.target() * capacity);
    let mut copies =
        needed(loads.first().map_or(0.0, |(_, load)| f64::from(*load))).clamp(policy.min, policy.max);
    let (mut trend, mut scaling) = (Trend::default(), Scaling::default());
    let mut window = Window::new(2_000 * u64::from(STEP_S));
    let (mut steps, mut anomalies) = (Vec::new(), Vec::new());
    for (index, ((began_s, load), count)) in loads.iter().copied().zip(durations(loads)).enumerate() {
        anomalies.extend(trend.add(began_s, load).map(|score| (index, score)));
        for at_s in (0..count).map(|step| began_s.saturating_add(step * STEP_S)) {
            steps.push(ReplayStep { at_s, load: load.max(0.0), copies });
            let now_ms = u64::from(at_s) * 1_000;
            let assessment = assess(&Situation {
                policy,
                capacity,
                scaling: &scaling,
                now: LogTime(now_ms),
                copies,
                reading: Reading { load: load.max(0.0).into(), measured: copies, unknown: 0 },
                hindrance: None,
                reserve: trend.reserve(policy),
                outlook: (policy.forecast == ForecastMode::On).then(|| trend.outlook(at_s, policy)),
                window: &window,
                now_ms,
            });
            assessment.sample().into_iter().for_each(|sample| window.add(now_ms, sample, policy));
            assessment.decision(LogTime(now_ms), now_ms).into_iter().for_each(|made| scaling.note(made));
            copies = assessment.to;
        }
    }
    let fixed_pool = needed(percentile(loads, 0.99)).max(policy.min);
    Ok(Replay { forecast_accuracy: trend.accuracy(), anomalies, ..figures(steps, fixed_pool, capacity) })
}

fn figures(steps: Vec<ReplayStep>, fixed_pool: u16, capacity: f64) -> Replay {
    let excess = |step: &ReplayStep| (f64::from(step.load) - f64::from(step.copies) * capacity).max(0.0);
    let sum = |of: &dyn Fn(&ReplayStep) -> f64| steps.iter().map(of).sum::<f64>();
    let (count, load) = (steps.len().max(1) as f64, sum(&|step| step.load.into()));
    let changes = steps.windows(2).filter(|pair| pair[0].copies != pair[1].copies).count();
    Replay {
        fixed_pool,
        copies_saved: 1.0 - sum(&|step| step.copies.into()) / count / f64::from(fixed_pool),
        overload: if load > 0.0 { sum(&excess) / load } else { 0.0 },
        overloaded_time: sum(&|step| f64::from(excess(step) > 0.0)) / count,
        changes_per_day: changes as f64 * f64::from(DAY_S / STEP_S) / count,
        forecast_accuracy: None,
        anomalies: Vec::new(),
        steps,
    }
}
