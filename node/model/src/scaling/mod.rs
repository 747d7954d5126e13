//! How many copies a run should have. See `docs/design/scaling.md`.
//!
//! Only `policy` is replicated, and it has only integers. The rest runs on a group's leader, or on
//! a recorded load.
//!
//! Loads are in processors, in MiB, or in the user's own unit, as the [`Goal`] says.

mod anomaly;
mod bursts;
mod forecast;
mod means;
mod policy;
mod replay;
mod rule;
mod trend;
mod window;

#[cfg(test)]
mod rule_tests;
#[cfg(test)]
mod trend_tests;

pub use forecast::{FORECAST_AFTER_S, Outlook};
pub use means::{MEANS_MAX, Mean, Means, STEP_S};
pub use policy::*;
pub use replay::{Replay, ReplayStep, fitting_goal, replay};
pub use rule::{Assessment, Hold, Reading, Situation, assess};
pub use trend::Trend;
pub use window::{SAMPLES_MAX, Sample, Window};

const DAY_S: u32 = 86_400;
/// Forecasts and anomalies know four of each day of the week.
const KEPT_DAYS: u32 = 28;

/// The smallest value that this share of the values does not exceed. Reorders them.
fn quantile(values: &mut [f32], share: f64) -> Option<f64> {
    let last = values.len().checked_sub(1)?;
    let rank = ((values.len() as f64 * share).ceil() as usize).saturating_sub(1).min(last);
    Some(f64::from(*values.select_nth_unstable_by(rank, f32::total_cmp).1))
}

fn mean(values: impl Iterator<Item = f64>) -> Option<f64> {
    let (sum, count) = values.fold((0.0, 0_u32), |(sum, count), value| (sum + value, count + 1));
    (count > 0).then(|| sum / f64::from(count))
}
