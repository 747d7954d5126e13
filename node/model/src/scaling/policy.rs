//! What the log knows about the scaling of a run.

use std::collections::VecDeque;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

/// Most copies of a run.
pub const COPIES_MAX: u16 = 1_024;
/// Decisions that a run remembers.
pub const DECISIONS_MAX: usize = 32;
/// Longest warm-up and cooldown. It limits the samples that a leader keeps.
pub const WAIT_MAX_MS: u64 = 2 * 3_600_000;
/// Largest load. With thousandths, it fits into 64 bits.
pub const LOAD_MAX: f64 = 1e15;
/// A reported load per copy counts as this share of a copy's capacity.
const REPORTED_TARGET: f64 = 0.7;

/// The load that each copy should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Goal {
    /// Thousandths of the copy's `--cpus`.
    Cpu(u16),
    /// Thousandths of its memory limit.
    Memory(u16),
    /// Thousandths of the unit in which the user reports the load.
    Reported(u64),
    /// Thousandths of requests by host name a second. Since release 0.19.0.
    Requests(u64),
}

/// What forecasts do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum ForecastMode {
    Off,
    /// They are shown.
    Watch,
    /// They add copies, once they have proved themselves.
    On,
}

/// The settings of `longshore scale set`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ScalePolicy {
    pub min: u16,
    pub max: u16,
    pub goal: Goal,
    /// What a copy uses so soon after its start is no load.
    pub warmup_ms: u64,
    pub up_after_ms: u64,
    pub down_after_ms: u64,
    pub forecast: ForecastMode,
}

/// What has determined a number of copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Cause {
    Hand,
    /// The minimum or the maximum.
    Bounds,
    Now,
    LastHour,
    Forecast,
}

/// A change of the number of copies. One by hand has no figures but `from` and `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Decision {
    pub at: LogTime,
    /// For people only.
    pub unix_ms: u64,
    pub from: u16,
    pub to: u16,
    /// The copies that each step of the rule asked for.
    pub now: u16,
    pub last_hour: u16,
    pub forecast: Option<u16>,
    /// In thousandths: the load, and the capacity of the copies that were measured.
    pub load: u64,
    pub capacity: u64,
    pub cause: Cause,
}

/// Part of the record of a run, once it has been scaled or has got a policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Scaling {
    pub policy: Option<ScalePolicy>,
    pub is_paused: bool,
    /// Rises with every change, so that a decision about an earlier state is refused.
    pub revision: u64,
    pub last_up: Option<LogTime>,
    pub last_down: Option<LogTime>,
    /// Oldest first.
    pub decisions: VecDeque<Decision>,
}

/// Why a run is not scaled as requested.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Encode, Decode)]
pub enum ScaleError {
    #[error("the run was removed")]
    Unknown,
    #[error("a run has 1 to {COPIES_MAX} copies")]
    Copies,
    #[error("the maximum, {max}, is below the minimum, {min}")]
    Bounds { min: u16, max: u16 },
    #[error("the goal must be a share between 1 % and 100 %, or a load above 0")]
    Goal,
    #[error("warm-up and cooldowns last at most 2 h")]
    Wait,
    #[error("the run has no limit of processors, so there is no share of it")]
    NoCpus,
    #[error("the run has no limit of memory, so there is no share of it")]
    NoMemory,
    #[error("the run has named volumes: a new copy would not have their data")]
    Volumes,
    #[error("the run has a policy, which would undo the change")]
    HasPolicy,
    #[error("the run has no policy")]
    NoPolicy,
    #[error("the group of the run's session has no room for so many copies")]
    Full,
    #[error("the run has changed since the decision")]
    Outdated,
}

impl Goal {
    /// The share of a copy's capacity that should be used.
    pub fn target(self) -> f64 {
        match self {
            Self::Cpu(share) | Self::Memory(share) => f64::from(share) / 1e3,
            Self::Reported(_) | Self::Requests(_) => REPORTED_TARGET,
        }
    }

    /// The most load that a copy with these limits can carry.
    ///
    /// # Errors
    /// If it lacks the limit that the goal is a share of.
    pub fn capacity(self, cpu_millis: Option<u32>, memory_bytes: Option<u64>) -> Result<f64, ScaleError> {
        let (capacity, missing) = match self {
            Self::Cpu(_) => (cpu_millis.map(|millis| f64::from(millis) / 1e3), ScaleError::NoCpus),
            Self::Memory(_) => (memory_bytes.map(|bytes| bytes as f64 / 1_048_576.0), ScaleError::NoMemory),
            Self::Reported(load) | Self::Requests(load) => {
                (Some(load as f64 / 1e3 / REPORTED_TARGET), ScaleError::Goal)
            }
        };
        capacity.filter(|capacity| *capacity > 0.0).ok_or(missing)
    }

    /// Whether the loads of both goals have the same unit.
    pub fn measures_as(self, other: Self) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }
}

impl ScalePolicy {
    /// With the defaults for everything else.
    pub fn new(max: u16, goal: Goal) -> Self {
        let (warmup_ms, up_after_ms, down_after_ms) = (60_000, 300_000, 900_000);
        Self { min: 1, max, goal, warmup_ms, up_after_ms, down_after_ms, forecast: ForecastMode::Watch }
    }

    /// # Errors
    /// The first setting that is out of its range.
    pub fn check(&self) -> Result<(), ScaleError> {
        let Self { min, max, .. } = *self;
        match self.goal {
            _ if min == 0 || max > COPIES_MAX => Err(ScaleError::Copies),
            _ if max < min => Err(ScaleError::Bounds { min, max }),
            _ if self.warmup_ms.max(self.up_after_ms).max(self.down_after_ms) > WAIT_MAX_MS => {
                Err(ScaleError::Wait)
            }
            Goal::Cpu(10..=1_000) | Goal::Memory(10..=1_000) | Goal::Reported(1..) | Goal::Requests(1..) => {
                Ok(())
            }
            _ => Err(ScaleError::Goal),
        }
    }
}

impl Decision {
    /// A change by `longshore op scale`.
    pub fn by_hand(from: u16, to: u16, at: LogTime, unix_ms: u64) -> Self {
        let (now, last_hour, forecast, load, capacity) = (0, 0, None, 0, 0);
        Self { at, unix_ms, from, to, now, last_hour, forecast, load, capacity, cause: Cause::Hand }
    }
}

impl Scaling {
    /// The policy, unless it is paused.
    pub fn active(&self) -> Option<&ScalePolicy> {
        self.policy.as_ref().filter(|_| !self.is_paused)
    }

    /// Starts the cooldown of a change, and remembers it.
    pub fn note(&mut self, decision: Decision) {
        let last = if decision.to > decision.from { &mut self.last_up } else { &mut self.last_down };
        *last = Some(decision.at);
        if self.decisions.len() >= DECISIONS_MAX {
            self.decisions.pop_front();
        }
        self.decisions.push_back(decision);
    }
}
