//! What the parts of a node count. `metrics` shows it to Prometheus.
//!
//! Must never: have a label whose values clients choose without a limit.

mod call_log;
mod labels;

use std::sync::Arc;
use std::time::Duration;

use longshore_core::measure::{Counter, FineHistogram, Histogram};
use longshore_model::operations::OperationKind;

use crate::docker::EngineError;
pub(crate) use call_log::{CallLog, LoggedCall};
use labels::action;
pub(crate) use labels::{EngineCall, KeyOutcome, KeyVerb, Outcome, Reason};

const ACTIONS: usize = OperationKind::NAMES.len();

/// The counters behind this node's metrics. One per node.
#[derive(Debug)]
pub(crate) struct Counters {
    pub(crate) operations: [[Counter; Outcome::NAMES.len()]; ACTIONS],
    pub(crate) errors: [[Counter; Reason::NAMES.len()]; ACTIONS],
    pub(crate) durations: [Histogram; ACTIONS],
    pub(crate) overhead: Histogram,
    pub(crate) engine_calls: [Histogram; EngineCall::NAMES.len()],
    pub(crate) keys: [[Counter; KeyOutcome::NAMES.len()]; KeyVerb::NAMES.len()],
    pub(crate) key_durations: [Histogram; KeyVerb::NAMES.len()],
    /// The engine's part of each attempt at a probe.
    pub(crate) probes: Histogram,
    /// Requests for keys and the overhead of operations, without those of validations.
    pub(crate) other_work: FineHistogram,
    /// Completed failovers to a mirror on this node: the fleet's own, and those of operators.
    pub(crate) automatic_promotions: Counter,
    pub(crate) ordered_promotions: Counter,
    /// Each open request of the API holds a clone.
    pub(crate) open_requests: Arc<()>,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            operations: Default::default(),
            errors: Default::default(),
            durations: std::array::from_fn(|_| Histogram::long()),
            overhead: Histogram::default(),
            engine_calls: Default::default(),
            keys: Default::default(),
            key_durations: Default::default(),
            probes: Histogram::default(),
            other_work: FineHistogram::default(),
            automatic_promotions: Counter::default(),
            ordered_promotions: Counter::default(),
            open_requests: Arc::default(),
        }
    }
}

impl Counters {
    /// A sub-operation ended on this node. `kind`: one of [`OperationKind::NAMES`]. `engine`: the
    /// part of the time in which the engine worked.
    pub(crate) fn ended(&self, kind: &str, outcome: Outcome, took: Duration, engine: Duration) {
        self.operations[action(kind)][outcome as usize].add(1);
        self.durations[action(kind)].observe(took);
        if kind != OperationKind::Probe.name() {
            self.overhead.observe(took.saturating_sub(engine));
            self.other_work.observe(took.saturating_sub(engine));
        }
    }

    /// An attempt at a sub-operation failed. Another one may follow.
    pub(crate) fn failed(&self, kind: &str, error: &EngineError) {
        self.errors[action(kind)][Reason::of(error) as usize].add(1);
    }

    pub(crate) fn engine_called(&self, called: LoggedCall) {
        self.engine_calls[called.call as usize].observe(called.took);
        call_log::log(called);
    }

    pub(crate) fn keys_requested(&self, verb: KeyVerb, outcome: KeyOutcome, took: Duration, count: usize) {
        self.keys[verb as usize][outcome as usize].add(count as u64);
        self.key_durations[verb as usize].observe_many(took, count as u64);
        self.other_work.observe_many(took, count as u64);
    }
}
