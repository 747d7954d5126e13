//! Forecasts, anomalies and bursts of one load.

use super::anomaly::{Detector, Finding};
use super::bursts::Bursts;
use super::forecast::{Forecaster, Outlook};
use super::policy::ScalePolicy;

/// Besides its warm-up, a new copy may need this long: a step of the data, and a pull.
const LEAD_S: u32 = 600;

/// Needs about 130 KB, however long it runs.
#[derive(Debug, Clone, Default)]
pub struct Trend {
    forecaster: Forecaster,
    detector: Detector,
    bursts: Bursts,
    last_s: Option<u32>,
}

impl Trend {
    /// Takes the mean load of a step, with its time in seconds since the Unix epoch. Ignores one
    /// that is not later than the last. Returns a score from 0.5 to 1 if an anomaly begins.
    pub fn add(&mut self, at_s: u32, load: f32) -> Option<f64> {
        if self.last_s >= Some(at_s) || !load.is_finite() {
            return None;
        }
        self.last_s = Some(at_s);
        self.bursts.add(at_s, load);
        let finding = self.detector.add(at_s, load.into(), self.forecaster.usual(at_s));
        self.forecaster.add(at_s, load.into(), finding != Finding::Usual);
        match finding {
            Finding::New(score) => Some(score),
            Finding::Usual | Finding::Continued => None,
        }
    }

    /// For the time from `at_s` until a copy that is added then could be of use.
    pub fn outlook(&self, at_s: u32, policy: &ScalePolicy) -> Outlook {
        self.forecaster.outlook(at_s, LEAD_S + (policy.warmup_ms / 1_000) as u32)
    }

    /// The capacity that the bursts of the last week are worth keeping.
    pub fn reserve(&mut self, policy: &ScalePolicy) -> f64 {
        self.bursts.reserve(policy.goal.target())
    }

    /// 1 - errors / load, of all forecasts so far, for means of 15 minutes that began 30 minutes
    /// later. `None` with less than a day of data, or without any load.
    pub fn accuracy(&self) -> Option<f64> {
        self.forecaster.accuracy()
    }
}
