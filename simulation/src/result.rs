//! The result of a run.
//!
//! All of it is a function of the plan and the build, except `cpu_ms` and `wall_ms`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::observation::exemptions::Excused;
use crate::observation::{Property, Verified, Violation};
use crate::plan::Plan;
use crate::story::{Fate, Story};
use crate::trace::TraceSummary;

/// The name under which violated conditions of the plan are reported as a checker.
const HOLD: &str = "hold";

/// Version of the product. All crates of the workspace have the same.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Executes a plan in a process of its own. With a file, the trace is written there.
pub type Runner = fn(&Plan, Option<std::fs::File>) -> RunResult;

/// The complete report of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunResult {
    pub plan: Plan,
    pub version: String,
    pub virtual_ms: u64,
    /// The times of the plan's faults count from here.
    #[serde(default)]
    pub faults_began_ms: u64,
    /// CPU and wall-clock time that the run took. Never hashed or compared.
    pub cpu_ms: u64,
    pub wall_ms: u64,
    pub trace: TraceSummary,
    /// Terms of the control group that had a leader.
    pub elections: u64,
    /// Number of replicas that were leader.
    pub leaders: u64,
    /// Longest time between two acknowledged writes.
    pub longest_outage_ms: u64,
    /// Faults by kind. Counts only those that had an effect.
    pub faults: BTreeMap<String, u64>,
    /// Exits of node processes that were not killed, by reason.
    pub ends: BTreeMap<String, u64>,
    /// Actions of the simulated operators, and refusals of them.
    pub operators: BTreeMap<String, u64>,
    /// Calls by kind (write, read, ...) and outcome (written, refused, unknown, ...).
    pub calls: BTreeMap<String, BTreeMap<String, u64>>,
    pub network: BTreeMap<String, u64>,
    pub disk: BTreeMap<String, u64>,
    #[serde(default)]
    pub projects: Vec<Fate>,
    /// Only in the process of the run.
    #[serde(skip)]
    pub story: Box<Story>,
    pub verified: Vec<Verified>,
    #[serde(default)]
    pub excused: Vec<Excused>,
    pub violation: Option<Violation>,
    /// An error of the simulator itself. The run says nothing about the product then.
    pub harness_error: Option<String>,
}

impl RunResult {
    /// A result without any data.
    pub fn empty(plan: Plan) -> Self {
        Self {
            plan,
            version: VERSION.to_owned(),
            virtual_ms: 0,
            faults_began_ms: 0,
            cpu_ms: 0,
            wall_ms: 0,
            trace: TraceSummary { hash: String::new(), events: 0 },
            elections: 0,
            leaders: 0,
            longest_outage_ms: 0,
            faults: BTreeMap::new(),
            ends: BTreeMap::new(),
            operators: BTreeMap::new(),
            calls: BTreeMap::new(),
            network: BTreeMap::new(),
            disk: BTreeMap::new(),
            projects: Vec::new(),
            story: Box::default(),
            verified: Vec::new(),
            excused: Vec::new(),
            violation: None,
            harness_error: None,
        }
    }

    /// A violation takes precedence over an error of the simulator, which takes precedence over
    /// undecided checks.
    pub fn verdict(&self) -> Verdict {
        match &self.violation {
            Some(Violation { promise: Property::Safety, .. }) => Verdict::Safety,
            Some(Violation { promise: Property::Liveness, .. }) => Verdict::Liveness,
            None if self.harness_error.is_some() => Verdict::Harness,
            None if self.undecided() > 0 => Verdict::Undecided,
            None => Verdict::Pass,
        }
    }

    /// Number of cases that checkers could not decide.
    pub fn undecided(&self) -> u64 {
        self.verified.iter().map(|verified| verified.undecided).sum()
    }

    /// Number of calls of this kind with this outcome.
    pub fn count_calls(&self, kind: &str, outcome: &str) -> u64 {
        self.calls.get(kind).and_then(|outcomes| outcomes.get(outcome)).copied().unwrap_or(0)
    }

    /// The counter that a key of `hold.at_least` names. An unknown one is 0, and so fails.
    fn counter(&self, key: &str) -> u64 {
        let of = |counts: &BTreeMap<String, u64>, name: &str| counts.get(name).copied().unwrap_or(0);
        match Vec::from_iter(key.split('/'))[..] {
            ["faults", name] => of(&self.faults, name),
            ["ends", name] => of(&self.ends, name),
            ["operators", name] => of(&self.operators, name),
            ["network", name] => of(&self.network, name),
            ["disk", name] => of(&self.disk, name),
            ["calls", kind, outcome] => self.count_calls(kind, outcome),
            ["verified", name] => {
                self.verified.iter().filter(|it| it.checker == name).map(|it| it.events).sum()
            }
            ["projects", "outages"] => self.projects.iter().map(|it| it.outages).sum(),
            ["projects", "lost_writes"] => self.projects.iter().map(|it| it.lost_writes).sum(),
            _ => 0,
        }
    }

    /// Checks the plan's conditions, unless there is a violation or an error already.
    pub fn check_conditions(&mut self) {
        if self.violation.is_none() && self.harness_error.is_none() {
            self.violation = self.broken_condition();
        }
    }

    /// The first condition of the plan that the result violates.
    fn broken_condition(&self) -> Option<Violation> {
        let hold = &self.plan.hold;
        let faults: u64 = self.faults.values().sum();
        let at_least = [
            ("min_writes", hold.min_writes, self.count_calls("write", "written")),
            ("min_reads", hold.min_reads, self.count_calls("read", "value")),
            ("min_operations", hold.min_operations, self.count_calls("submit", "submitted")),
            ("min_elections", hold.min_elections, self.elections),
            ("min_faults", hold.min_faults, faults),
        ];
        let at_most = [
            ("max_elections", hold.max_elections, self.elections),
            ("no_unavailability_over_ms", hold.no_unavailability_over_ms, self.longest_outage_ms),
        ];
        let too_few = at_least.into_iter().filter_map(|(name, limit, is)| Some((name, limit?, is)));
        let too_many = at_most.into_iter().filter_map(|(name, limit, is)| Some((name, limit?, is)));
        let counters = hold.at_least.iter().map(|(key, limit)| (key.as_str(), *limit, self.counter(key)));
        let broken = too_few
            .chain(counters)
            .filter(|(_, limit, is)| is < limit)
            .chain(too_many.filter(|(_, limit, is)| is > limit))
            .next();
        broken.map(|(name, limit, is)| Violation {
            promise: Property::Liveness,
            checker: HOLD.to_owned(),
            at_ns: self.virtual_ms.saturating_mul(1_000_000),
            what: format!("{name} is {limit}, but the run had {is}"),
        })
    }

    /// Virtual seconds per second of CPU time.
    pub fn speed(&self) -> f64 {
        self.virtual_ms as f64 / self.cpu_ms.max(1) as f64
    }
}

/// The outcome of a run. Scripts rely on the exit codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Pass,
    Safety,
    Liveness,
    Harness,
    Undecided,
}

impl Verdict {
    pub const ALL: [Self; 5] = [Self::Pass, Self::Safety, Self::Liveness, Self::Harness, Self::Undecided];

    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Pass => 0,
            Self::Safety => 1,
            Self::Liveness => 2,
            Self::Harness => 3,
            Self::Undecided => 4,
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Pass => "passed",
            Self::Safety => "safety violated",
            Self::Liveness => "liveness violated",
            Self::Harness => "the simulator failed",
            Self::Undecided => "undecided",
        }
    }

    /// The worst verdict of several runs, in this order: safety, liveness, harness, undecided,
    /// pass.
    pub fn worst(verdicts: impl IntoIterator<Item = Self>) -> Self {
        let rank = |verdict: &Self| match verdict {
            Self::Pass => 0,
            Self::Undecided => 1,
            Self::Harness => 2,
            Self::Liveness => 3,
            Self::Safety => 4,
        };
        verdicts.into_iter().max_by_key(rank).unwrap_or(Self::Pass)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::expand::{Options, expand};
    use crate::plan::hold::Hold;

    #[test]
    fn violations_outrank_harness_errors_and_undecided_checks() {
        let violation = |promise| Violation { promise, checker: "c".into(), at_ns: 1, what: "w".into() };
        let verified = |undecided| Verified { checker: "c".into(), claim: "x".into(), events: 3, undecided };
        let mut result = RunResult::empty(expand(1, &Options::default()));
        assert_eq!(result.verdict(), Verdict::Pass);
        result.verified = vec![verified(0), verified(2)];
        assert_eq!((result.verdict(), result.undecided()), (Verdict::Undecided, 2));
        result.harness_error = Some("no".into());
        assert_eq!(result.verdict(), Verdict::Harness);
        result.violation = Some(violation(Property::Liveness));
        assert_eq!(result.verdict(), Verdict::Liveness);
        result.violation = Some(violation(Property::Safety));
        assert_eq!(result.verdict(), Verdict::Safety);
        let codes: Vec<u8> = Verdict::ALL.into_iter().map(Verdict::exit_code).collect();
        assert_eq!(codes, [0, 1, 2, 3, 4]);
    }

    #[test]
    fn worst_verdict_of_several_runs() {
        use Verdict::*;
        for (verdicts, worst) in [
            (vec![], Pass),
            (vec![Pass, Undecided], Undecided),
            (vec![Harness, Undecided], Harness),
            (vec![Harness, Liveness, Pass], Liveness),
            (vec![Liveness, Safety, Harness], Safety),
        ] {
            assert_eq!(Verdict::worst(verdicts), worst);
        }
    }

    #[test]
    fn result_round_trips_through_json() {
        let mut result = RunResult::empty(expand(3, &Options::default()));
        result.calls.entry("write".into()).or_default().insert("written".into(), 7);
        let text = serde_json::to_string(&result).unwrap();
        assert_eq!(serde_json::from_str::<RunResult>(&text).unwrap(), result);
        assert_eq!((result.count_calls("write", "written"), result.count_calls("read", "value")), (7, 0));
    }

    /// A condition, and the expected violation.
    type Case = (fn(&mut Hold), Option<&'static str>);

    #[test]
    fn violated_conditions_are_reported() {
        let mut result = RunResult::empty(expand(1, &Options::default()));
        for (kind, outcome, count) in
            [("write", "written", 9), ("read", "value", 8), ("submit", "submitted", 2)]
        {
            result.calls.entry(kind.into()).or_default().insert(outcome.into(), count);
        }
        (result.elections, result.longest_outage_ms) = (3, 900);
        result.faults.insert("kill".into(), 4);
        let hold = |set: fn(&mut Hold)| {
            let mut result = result.clone();
            set(&mut result.plan.hold);
            result.broken_condition().map(|violation| violation.what)
        };
        let cases: [Case; 17] = [
            (|_| {}, None),
            (|h| h.at_least = [("faults/kill".into(), 4)].into(), None),
            (|h| h.at_least = [("calls/read/value".into(), 8)].into(), None),
            (
                |h| h.at_least = [("faults/kill".into(), 5)].into(),
                Some("faults/kill is 5, but the run had 4"),
            ),
            (|h| h.at_least = [("typo".into(), 1)].into(), Some("typo is 1, but the run had 0")),
            (|h| h.min_writes = Some(9), None),
            (|h| h.min_writes = Some(10), Some("min_writes is 10, but the run had 9")),
            (|h| h.min_reads = Some(9), Some("min_reads is 9, but the run had 8")),
            (|h| h.min_operations = Some(3), Some("min_operations is 3, but the run had 2")),
            (|h| h.min_elections = Some(3), None),
            (|h| h.min_elections = Some(4), Some("min_elections is 4, but the run had 3")),
            (|h| h.max_elections = Some(3), None),
            (|h| h.max_elections = Some(2), Some("max_elections is 2, but the run had 3")),
            (|h| h.min_faults = Some(4), None),
            (|h| h.min_faults = Some(5), Some("min_faults is 5, but the run had 4")),
            (|h| h.no_unavailability_over_ms = Some(900), None),
            (
                |h| h.no_unavailability_over_ms = Some(899),
                Some("no_unavailability_over_ms is 899, but the run had 900"),
            ),
        ];
        for (set, broken) in cases {
            assert_eq!(hold(set).as_deref(), broken);
        }
    }

    #[test]
    fn earlier_violations_and_errors_are_kept() {
        let mut result = RunResult::empty(expand(1, &Options::default()));
        result.plan.hold.min_writes = Some(1);
        let mut broken = result.clone();
        broken.check_conditions();
        assert_eq!(broken.violation.as_ref().map(|v| v.checker.as_str()), Some(HOLD));
        result.harness_error = Some("no".into());
        result.check_conditions();
        assert_eq!(result.violation, None);
    }
}
