//! JSON types of the scaling of runs. Loads are in processors, in MiB, or in the user's own unit,
//! as the goal says.

use longshore_model::scaling::{ForecastMode, Goal, ScalePolicy};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The load that each copy should have.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ScaleGoal {
    /// A share of the copy's limit of processors, from 0.01 to 1.
    Cpu(f64),
    /// A share of its limit of memory.
    Memory(f64),
    /// In the unit of `PUT /v1/runs/{run}/load`; at least 0.001.
    Load(f64),
    /// Requests by host name a second, for a service with a route.
    Requests(f64),
}

/// What forecasts do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
pub enum Forecasting {
    /// Nothing
    Off,
    /// They are shown
    Watch,
    /// They add copies, once they have two days of data and beat the guess of a constant load
    On,
}

/// How the number of a run's copies follows its load.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ScalePolicyView {
    pub min: u16,
    pub max: u16,
    pub goal: ScaleGoal,
    /// What a copy uses so soon after its start is no load.
    pub warmup_ms: u64,
    /// Between two steps up, unless the copies are full.
    pub up_after_ms: u64,
    /// Between any change and a step down.
    pub down_after_ms: u64,
    pub forecast: Forecasting,
}

/// Changes a policy. A new one needs `max` and `goal`. Times are at most 2 hours.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ScaleEdit {
    pub min: Option<u16>,
    pub max: Option<u16>,
    pub goal: Option<ScaleGoal>,
    pub warmup_ms: Option<u64>,
    pub up_after_ms: Option<u64>,
    pub down_after_ms: Option<u64>,
    pub forecast: Option<Forecasting>,
    pub paused: Option<bool>,
}

/// Sets the number of a run's copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CopyCount {
    /// From 1 to 1024.
    pub copies: u16,
}

/// The load of all copies of a run together. It counts for 60 s.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LoadReport {
    pub load: f64,
}

/// Selects the recorded load of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ScaleQuery {
    /// Also returns the load of so many ms, as far back as four weeks.
    pub span_ms: Option<u64>,
}

/// What has determined a number of copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ScaleCause {
    Hand,
    /// The minimum or the maximum.
    Bounds,
    Now,
    LastHour,
    Forecast,
}

/// A change of the number of copies.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DecisionView {
    pub at_ms: u64,
    /// On the clock of the run's group, by which cooldowns count.
    pub log_time_ms: u64,
    pub from: u16,
    pub to: u16,
    pub cause: ScaleCause,
    /// The load, and the capacity of the copies that were measured. 0 for a change by hand.
    pub load: f64,
    pub capacity: f64,
}

/// Why the number of copies stays as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HoldReason {
    Paused,
    Stopped,
    /// The load of more than a fifth of the copies is unknown.
    Blind,
    Starting,
    NoRoom,
    UpCooldown,
    DownCooldown,
    /// The load has not been known for a whole cooldown.
    Unwatched,
    /// The present copies were wanted within the cooldown.
    RecentlyWanted,
}

/// What delays a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HoldView {
    pub reason: HoldReason,
    pub left_ms: Option<u64>,
    /// For `no-room`: what is missing.
    pub detail: Option<String>,
}

/// The forecast for the time until a new copy could be of use.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ForecastView {
    /// `null` with less than a day of data, or if forecasts are off.
    pub copies: Option<u16>,
    /// The upper bound of the load.
    pub load: Option<f64>,
    /// Over the last day: 1 - errors / load.
    pub accuracy: Option<f64>,
    /// In the mode `on`, it adds copies.
    pub proven: bool,
    /// The length of the recorded load.
    pub data_ms: u64,
}

/// The last time that the rule was applied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoundView {
    pub age_ms: u64,
    pub wanted: u16,
    /// Unix time in ms.
    pub wanted_since_ms: u64,
    /// Of the measured copies together.
    pub load: Option<f64>,
    /// Of one copy.
    pub capacity: f64,
    pub measured: u16,
    /// Copies that warm up or do not report.
    pub unknown: u16,
    /// Too much is unknown to remove a copy.
    pub blind: bool,
    /// The copies for the present load.
    pub now: u16,
    /// The copies for `percentile`, the 95th of the last hour's load.
    pub last_hour: u16,
    pub percentile: f64,
    pub forecast: Option<ForecastView>,
    pub held: Option<HoldView>,
}

/// The beginning of a load that is unlike any of the four weeks before.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AnomalyView {
    pub at_ms: u64,
    /// From 0.5 to 1.
    pub score: f64,
}

/// The five minutes from `at_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MeanLoadView {
    pub at_ms: u64,
    pub load: f64,
    pub copies: u16,
}

/// The number of a run's copies, and the reasons for it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ScaleView {
    /// The run's id.
    pub run: String,
    /// Its name, or else its id.
    pub name: String,
    pub copies: u16,
    pub up: u16,
    pub policy: Option<ScalePolicyView>,
    pub paused: bool,
    /// `null` without a policy, and in its first 10 s.
    pub round: Option<RoundView>,
    /// The last 32, oldest first.
    pub decisions: Vec<DecisionView>,
    /// The last 8, oldest first.
    pub anomalies: Vec<AnomalyView>,
    /// Empty without `span_ms`. Times without data are missing.
    pub loads: Vec<MeanLoadView>,
}

impl From<ScaleGoal> for Goal {
    /// A value out of range gives a goal that the policy's check refuses.
    fn from(goal: ScaleGoal) -> Self {
        match goal {
            ScaleGoal::Cpu(share) => Self::Cpu((share * 1e3).round() as u16),
            ScaleGoal::Memory(share) => Self::Memory((share * 1e3).round() as u16),
            ScaleGoal::Requests(rate) => Self::Requests((rate * 1e3).round() as u64),
            ScaleGoal::Load(load) => Self::Reported((load * 1e3).round() as u64),
        }
    }
}

impl From<ScalePolicy> for ScalePolicyView {
    fn from(policy: ScalePolicy) -> Self {
        let ScalePolicy { min, max, warmup_ms, up_after_ms, down_after_ms, .. } = policy;
        let goal = match policy.goal {
            Goal::Cpu(_) => ScaleGoal::Cpu(policy.goal.target()),
            Goal::Memory(_) => ScaleGoal::Memory(policy.goal.target()),
            Goal::Requests(rate) => ScaleGoal::Requests(rate as f64 / 1e3),
            Goal::Reported(load) => ScaleGoal::Load(load as f64 / 1e3),
        };
        let forecast = match policy.forecast {
            ForecastMode::Off => Forecasting::Off,
            ForecastMode::Watch => Forecasting::Watch,
            ForecastMode::On => Forecasting::On,
        };
        Self { min, max, goal, warmup_ms, up_after_ms, down_after_ms, forecast }
    }
}

impl ScaleEdit {
    /// The result is not checked.
    pub fn applied_to(&self, policy: ScalePolicy) -> ScalePolicy {
        ScalePolicy {
            min: self.min.unwrap_or(policy.min),
            max: self.max.unwrap_or(policy.max),
            goal: self.goal.map_or(policy.goal, Goal::from),
            warmup_ms: self.warmup_ms.unwrap_or(policy.warmup_ms),
            up_after_ms: self.up_after_ms.unwrap_or(policy.up_after_ms),
            down_after_ms: self.down_after_ms.unwrap_or(policy.down_after_ms),
            forecast: match self.forecast {
                None => policy.forecast,
                Some(Forecasting::Off) => ForecastMode::Off,
                Some(Forecasting::Watch) => ForecastMode::Watch,
                Some(Forecasting::On) => ForecastMode::On,
            },
        }
    }
}
