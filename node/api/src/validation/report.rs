//! The result of a validation. Its JSON is an interface: fields are only added.

use std::collections::BTreeMap;

use serde::Serialize;

use super::baseline::Measurement;
use super::plan::{Phase, Profile};
use super::stats::{Estimate, quantile};
use crate::types::{Finding, Severity};

pub const REPORT_SCHEMA: &str = "longshore.validation/1";
const NOT_READY_BELOW: u32 = 70;
const WARNINGS_BELOW: u32 = 90;
const BUCKETS_PER_DOUBLING: f64 = 4.0;

/// Whether a fleet is ready for production.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    NotReady,
    Inconclusive,
    ReadyWithWarnings,
    Ready,
}

/// How a phase or one of its measures has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Passed,
    Failed,
    /// It ran, and cannot tell.
    Unknown,
    Skipped,
    /// It began, and was ended early.
    Stopped,
}

/// One measured value.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Measure {
    pub name: String,
    pub state: State,
    pub value: f64,
    /// Such as `ms`. Empty for counts.
    pub unit: &'static str,
    /// With 95 % confidence. `None` for counts.
    pub interval: Option<[f64; 2]>,
    /// `None`: it is only shown.
    pub limit: Option<f64>,
    /// The limit is a minimum.
    pub at_least: bool,
    pub note: String,
}

/// Latencies, in ms.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Distribution {
    pub name: String,
    pub count: usize,
    pub p50: f64,
    pub p95: f64,
    pub p99: f64,
    pub max: f64,
    /// Upper bound and count of each bucket in ascending order, four for each doubling.
    pub buckets: Vec<(f64, u32)>,
}

/// Values at equal steps.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Chart {
    pub name: String,
    pub unit: &'static str,
    /// What a step is, such as `cycle`.
    pub step: &'static str,
    pub lines: BTreeMap<String, Vec<f64>>,
}

/// The result of a phase.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct PhaseReport {
    pub phase: Phase,
    pub state: State,
    /// The result in one line.
    pub summary: String,
    /// What to do, if it has not passed.
    pub hint: String,
    /// The nodes that caused a failure, if that is known. Otherwise those that took part.
    pub nodes: Vec<String>,
    pub duration_ms: u64,
    pub measures: Vec<Measure>,
    pub findings: Vec<Finding>,
    pub distributions: Vec<Distribution>,
    pub charts: Vec<Chart>,
}

/// The result of a validation.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    pub schema: &'static str,
    /// Id of the fleet, and version of the node. Empty if no node has answered.
    pub fleet: String,
    pub version: String,
    pub profile: Profile,
    pub started_at_ms: u64,
    pub duration_ms: u64,
    pub verdict: Verdict,
    /// The share of the profile's phases that passed, in percent.
    pub score: u32,
    pub phases: Vec<PhaseReport>,
    /// `None`: the baseline phase has no result.
    pub baseline: Option<Measurement>,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Self::NotReady => "not ready",
            Self::Inconclusive => "inconclusive",
            Self::ReadyWithWarnings => "ready with warnings",
            Self::Ready => "ready",
        }
    }

    /// The verdict and the score. `phases`: all of the profile.
    pub(super) fn of(phases: &[PhaseReport]) -> (Self, u32) {
        let passed = phases.iter().filter(|phase| phase.state == State::Passed).count();
        let score = (100 * passed / phases.len().max(1)) as u32;
        let is_fatal = |it: &PhaseReport| {
            it.state == State::Failed && matches!(it.phase, Phase::Health | Phase::Stress | Phase::Failover)
        };
        let mut findings = phases.iter().flat_map(|phase| &phase.findings);
        let verdict = if phases.iter().any(is_fatal) {
            Self::NotReady
        } else if phases.iter().any(|phase| !matches!(phase.state, State::Passed | State::Failed)) {
            Self::Inconclusive
        } else if score < NOT_READY_BELOW {
            Self::NotReady
        } else if score < WARNINGS_BELOW || findings.any(|finding| !finding.muted) {
            Self::ReadyWithWarnings
        } else {
            Self::Ready
        };
        (verdict, score)
    }
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
            Self::Skipped => "skipped",
            Self::Stopped => "stopped",
        }
    }

    pub(super) fn failed_if(is_bad: bool) -> Self {
        if is_bad { Self::Failed } else { Self::Passed }
    }
}

/// With three significant digits, or none after the point.
pub(super) fn number(value: f64) -> String {
    match value.abs() {
        0.0..0.0005 => "0".to_owned(),
        size if size >= 100.0 || size.fract() == 0.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

pub(super) fn in_ms(latencies_us: &[u32]) -> impl Iterator<Item = f64> {
    latencies_us.iter().map(|us| f64::from(*us) / 1e3)
}

pub(super) fn is_error(finding: &Finding) -> bool {
    finding.severity >= Severity::Error && !finding.muted
}

impl Measure {
    /// A value without an interval or a limit.
    pub(super) fn exact(name: impl Into<String>, value: impl Into<f64>, unit: &'static str) -> Self {
        let (name, value, state) = (name.into(), value.into(), State::Passed);
        Self { name, state, value, unit, interval: None, limit: None, at_least: false, note: String::new() }
    }

    pub(super) fn estimated(name: impl Into<String>, estimate: Estimate, unit: &'static str) -> Self {
        Self { interval: Some([estimate.low, estimate.high]), ..Self::exact(name, estimate.value, unit) }
    }

    pub(super) fn at_most(self, limit: f64) -> Self {
        Self { limit: Some(limit), state: State::failed_if(self.value > limit), ..self }
    }

    pub(super) fn at_least(self, limit: f64) -> Self {
        Self { limit: Some(limit), at_least: true, state: State::failed_if(self.value < limit), ..self }
    }

    fn with_unit(&self, text: String) -> String {
        format!("{text} {}", self.unit).trim_end().to_owned()
    }

    /// Value, interval and limit for people. `-` for what it lacks.
    pub fn texts(&self) -> [String; 3] {
        let sign = if self.at_least { '≥' } else { '≤' };
        let interval = self.interval.map(|[low, high]| format!("{} to {}", number(low), number(high)));
        let limit = self.limit.map(|limit| self.with_unit(format!("{sign} {}", number(limit))));
        [Some(self.with_unit(number(self.value))), interval, limit].map(|text| text.unwrap_or("-".to_owned()))
    }
}

impl Distribution {
    /// `None` without latencies.
    pub(super) fn of(name: &str, latencies_us: &[u32]) -> Option<Self> {
        let mut counts: BTreeMap<i32, u32> = BTreeMap::new();
        for ms in in_ms(latencies_us) {
            *counts.entry((ms.max(0.001).log2() * BUCKETS_PER_DOUBLING).ceil() as i32).or_default() += 1;
        }
        let bucket =
            |at: i32| ((f64::from(at) / BUCKETS_PER_DOUBLING).exp2(), counts.get(&at).copied().unwrap_or(0));
        let buckets = (*counts.first_key_value()?.0..=*counts.last_key_value()?.0).map(bucket).collect();
        let [p50, p95, p99, max] =
            [0.5, 0.95, 0.99, 1.0].map(|share| quantile(in_ms(latencies_us), share).value);
        Some(Self { name: name.to_owned(), count: latencies_us.len(), p50, p95, p99, max, buckets })
    }
}

impl PhaseReport {
    pub(super) fn new(phase: Phase, state: State, summary: impl Into<String>) -> Self {
        Self {
            phase,
            state,
            summary: summary.into(),
            hint: String::new(),
            nodes: Vec::new(),
            duration_ms: 0,
            measures: Vec::new(),
            findings: Vec::new(),
            distributions: Vec::new(),
            charts: Vec::new(),
        }
    }

    /// A phase that fails if one of its measures does. Then the summary names those, and it has the
    /// hint.
    pub(super) fn judged(phase: Phase, measures: Vec<Measure>, summary: String, hint: &str) -> Self {
        let describe = |measure: &Measure| {
            let [value, _, limit] = measure.texts();
            format!("{}: {value} (limit: {limit})", measure.name)
        };
        let failed: Vec<String> =
            measures.iter().filter(|it| it.state == State::Failed).map(describe).collect();
        match failed.is_empty() {
            true => Self { measures, ..Self::new(phase, State::Passed, summary) },
            false => {
                Self { measures, hint: hint.to_owned(), ..Self::new(phase, State::Failed, failed.join("; ")) }
            }
        }
    }

    pub(super) fn with_latencies(mut self, name: &str, latencies_us: &[u32]) -> Self {
        self.distributions.extend(Distribution::of(name, latencies_us));
        self
    }
}
