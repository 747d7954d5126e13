//! The rule: from a load to a number of copies. Up is fast, down is slow, and missing data never
//! removes a copy.

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

use super::forecast::Outlook;
use super::policy::{Cause, Decision, ForecastMode, ScalePolicy, Scaling};
use super::window::{Sample, Window};

/// A load this close to the goal changes nothing, as in Kubernetes.
const TOLERANCE: f64 = 0.1;
/// The share of a copy that rare and forecast peaks may use.
pub(super) const PEAK_SHARE: f64 = 0.9;
/// Above this share of the capacity, the cooldown does not delay a step up.
const URGENT_SHARE: f64 = 0.95;
/// With more than one unknown copy in so many, the load counts as unknown.
const UNKNOWN_ONE_IN: u32 = 5;

/// The load of a run.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct Reading {
    /// Of the measured copies together.
    pub load: f64,
    pub measured: u16,
    /// Copies that may carry load, but warm up or do not report.
    pub unknown: u16,
}

/// Why a run does not get the wanted number of copies now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Hold {
    Paused,
    Stopped,
    /// Too much of the load is unknown.
    Blind,
    /// Copies are starting, or are being replaced.
    Starting,
    /// Copies have no node.
    NoRoom,
    UpCooldown {
        left_ms: u64,
    },
    DownCooldown {
        left_ms: u64,
    },
    /// The load has not been known for a whole cooldown.
    Unwatched {
        left_ms: u64,
    },
    /// The present copies were wanted within the cooldown, or by the bursts of the last week.
    RecentlyWanted,
}

/// What a round knows about a run.
#[derive(Debug, Clone, Copy)]
pub struct Situation<'a> {
    pub policy: &'a ScalePolicy,
    /// Of one copy.
    pub capacity: f64,
    pub scaling: &'a Scaling,
    pub now: LogTime,
    pub copies: u16,
    pub reading: Reading,
    /// `Stopped`, `Starting` or `NoRoom`.
    pub hindrance: Option<Hold>,
    pub outlook: Option<Outlook>,
    /// The capacity that stays for bursts. It adds no copy.
    pub reserve: f64,
    pub window: &'a Window,
    /// On the clock of `window`.
    pub now_ms: u64,
}

/// The result of the rule, with its intermediate steps.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct Assessment {
    pub reading: Reading,
    /// Of one copy.
    pub capacity: f64,
    /// The 95th percentile of the last hour's load.
    pub percentile: f64,
    /// The copies for the present load, for that percentile, and for the forecast.
    pub now: u16,
    pub last_hour: u16,
    pub forecast: Option<u16>,
    pub wanted: u16,
    pub cause: Cause,
    pub copies: u16,
    /// The number after this round.
    pub to: u16,
    pub hold: Option<Hold>,
}

impl Reading {
    /// Whether too much is unknown to remove a copy.
    pub fn is_blind(&self) -> bool {
        longshore_core::mutant!("missing-data-is-no-load" => return false);
        self.measured == 0 || u32::from(self.unknown) * UNKNOWN_ONE_IN > u32::from(self.running())
    }

    fn running(&self) -> u16 {
        self.measured.saturating_add(self.unknown)
    }
}

impl Assessment {
    /// What later rounds must remember of this one.
    pub fn sample(&self) -> Option<Sample> {
        (!self.reading.is_blind()).then_some(Sample { load: self.reading.load as f32, wanted: self.wanted })
    }

    /// The entry for the log, if the number changes.
    pub fn decision(&self, at: LogTime, unix_ms: u64) -> Option<Decision> {
        let Self { copies: from, to, now, last_hour, forecast, cause, .. } = *self;
        let (load, capacity) = (self.reading.load, self.capacity * f64::from(self.reading.measured));
        let (load, capacity) = ((load * 1e3).round() as u64, (capacity * 1e3).round() as u64);
        (to != from).then_some(Decision {
            at,
            unix_ms,
            from,
            to,
            now,
            last_hour,
            forecast,
            load,
            capacity,
            cause,
        })
    }
}

/// Rounding errors must not add a copy.
pub(super) fn copies_for(load: f64, per_copy: f64) -> u16 {
    (load / per_copy - 1e-6).ceil() as u16
}

/// Applies the rule. Takes time in proportion to the samples of the window.
pub fn assess(situation: &Situation<'_>) -> Assessment {
    let Situation { policy, capacity, copies, reading, window, now_ms, outlook, .. } = *situation;
    let (now, percentile) = (situation.for_present_load(), window.percentile(reading.load, now_ms));
    let for_peak = |load| copies_for(load, PEAK_SHARE * capacity);
    let outlook = outlook.filter(|_| policy.forecast != ForecastMode::Off);
    let forecast = outlook.and_then(|outlook| outlook.upper).map(for_peak);
    let acts = policy.forecast == ForecastMode::On && outlook.is_some_and(|outlook| outlook.is_proven);
    let (last_hour, ahead) = (for_peak(percentile), forecast.filter(|_| acts).unwrap_or(0));
    let (most, cause) = match now.max(last_hour).max(ahead) {
        most if most == now => (most, Cause::Now),
        most if most == last_hour => (most, Cause::LastHour),
        most => (most, Cause::Forecast),
    };
    let within = |number: u16| {
        longshore_core::mutant!("ignore-the-maximum" => return number.max(policy.min));
        number.min(policy.max).max(policy.min)
    };
    let wanted = within(most);
    let (step, cause) = match situation.hindrance {
        _ if situation.scaling.is_paused => (Err(Hold::Paused), cause),
        Some(Hold::Stopped) => (Err(Hold::Stopped), cause),
        _ if within(copies) != copies => (Ok(within(copies)), Cause::Bounds),
        _ if wanted > copies => (situation.step_up(wanted), cause),
        _ if wanted < copies => (situation.step_down(wanted), cause),
        Some(hindrance) => (Err(hindrance), cause),
        None if reading.is_blind() => (Err(Hold::Blind), cause),
        None => (Ok(copies), cause),
    };
    let (to, hold) = (step.unwrap_or(copies), step.err());
    Assessment { reading, capacity, percentile, now, last_hour, forecast, wanted, cause, copies, to, hold }
}

impl Situation<'_> {
    /// An unknown copy counts as idle for a step up, and as fully used for a step down.
    fn for_present_load(&self) -> u16 {
        let (per_copy, running) = (self.policy.goal.target() * self.capacity, self.reading.running());
        let needed = |load: f64| match (load / (per_copy * f64::from(running)) - 1.0).abs() <= TOLERANCE {
            true => running,
            false => copies_for(load, per_copy),
        };
        let least = needed(self.reading.load);
        longshore_core::mutant!("missing-data-is-no-load" => return least);
        let most = needed(self.reading.load + f64::from(self.reading.unknown) * self.capacity);
        match self.reading.is_blind() {
            true => least.max(self.copies),
            false => least.max(most.min(self.copies)),
        }
    }

    fn left_ms(&self, last: Option<LogTime>, cooldown_ms: u64) -> u64 {
        last.map_or(0, |last| (last.0 + cooldown_ms).saturating_sub(self.now.0))
    }

    fn step_up(&self, wanted: u16) -> Result<u16, Hold> {
        self.hindrance.map_or(Ok(()), Err)?;
        let is_urgent = self.reading.load > URGENT_SHARE * self.capacity * f64::from(self.reading.running());
        // Copies for a forecast must not delay those for a load.
        let was_forecast = self.scaling.decisions.back().is_some_and(|last| last.cause == Cause::Forecast);
        match self.left_ms(self.scaling.last_up, self.policy.up_after_ms) {
            left_ms if left_ms > 0 && !is_urgent && !was_forecast => Err(Hold::UpCooldown { left_ms }),
            _ => Ok(wanted.min(self.copies.saturating_mul(2))),
        }
    }

    fn step_down(&self, wanted: u16) -> Result<u16, Hold> {
        let (span_ms, last) = (self.policy.down_after_ms, self.scaling.last_up.max(self.scaling.last_down));
        let most = wanted
            .max(self.window.most_wanted(span_ms, self.now_ms))
            .max(copies_for(self.reserve, self.capacity));
        let to = most.max(self.copies.div_ceil(2));
        longshore_core::mutant!("forget-the-cooldown" => if most < self.copies { return Ok(to) });
        match (self.left_ms(last, span_ms), span_ms.saturating_sub(self.window.unbroken_ms(self.now_ms))) {
            _ if self.hindrance == Some(Hold::Starting) => Err(Hold::Starting),
            (left_ms @ 1.., _) => Err(Hold::DownCooldown { left_ms }),
            (_, left_ms @ 1..) => Err(Hold::Unwatched { left_ms }),
            _ if most >= self.copies => Err(Hold::RecentlyWanted),
            _ => Ok(to),
        }
    }
}
