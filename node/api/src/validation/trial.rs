//! What the phases that put load on a fleet share.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;

use super::fleet::{Fleet, patiently, until};
use super::plan::{Phase, Plan};
use super::report::PhaseReport;
use crate::types::*;

/// The longest piece of a load. The fleet is at rest this soon after a validation has ended.
pub(super) const PIECE: Duration = Duration::from_secs(5);

/// What a validation tells while it runs.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// From here on, no other validation can put load on the fleet.
    Locked,
    /// A phase has done so many of its steps.
    Step {
        phase: Phase,
        done: u32,
        of: u32,
    },
    Ended(Box<PhaseReport>),
    /// It sends no more load.
    Unlocking,
}

/// The result of a phase, or why it was stopped.
pub(super) type Outcome<T = PhaseReport> = Result<T, String>;

/// A validation that has the lock.
pub(super) struct Trial<'a> {
    pub(super) fleet: &'a dyn Fleet,
    pub(super) plan: &'a Plan,
    pub(super) on: &'a (dyn Fn(Event) + Sync),
    /// The nodes before the first load.
    pub(super) first: Vitals,
    /// The validation itself moves leaders or kills a node.
    pub(super) disturbs: AtomicBool,
    pub(super) killed: Mutex<Option<String>>,
    pub(super) waits_for: Mutex<String>,
}

impl Trial<'_> {
    fn taking_part(&self, is: impl Fn(&NodeVitals) -> bool) -> Vec<String> {
        let killed = self.killed.lock();
        let nodes = self.first.nodes.iter().filter(|node| is(node) && killed.as_ref() != Some(&node.name));
        nodes.map(|node| node.name.clone()).collect()
    }

    pub(super) fn nodes(&self) -> Vec<String> {
        self.taking_part(|_| true)
    }

    /// The nodes whose engines take probes.
    pub(super) fn workers(&self) -> Vec<String> {
        self.taking_part(|node| node.takes_work)
    }

    pub(super) fn step(&self, phase: Phase, done: u32, of: u32) {
        (self.on)(Event::Step { phase, done, of });
    }

    /// So many requests a second, through all nodes.
    pub(super) fn request(&self, work: LoadWork, rate: u32, over: Duration) -> LoadRequest {
        let over_ms = over.as_millis() as u32;
        LoadRequest { work, through: self.nodes(), local: false, count: rate * over_ms / 1_000, over_ms }
    }

    pub(super) async fn send(&self, request: &LoadRequest) -> Outcome<LoadResult> {
        *self.waits_for.lock() = format!("the load through {}", request.through.join(", "));
        patiently(|| self.fleet.load(request)).await
    }

    pub(super) async fn load(&self, work: LoadWork, rate: u32, over: Duration) -> Outcome<LoadResult> {
        self.send(&self.request(work, rate, over)).await
    }

    /// A load that only prepares a measurement, which says nothing if most requests fail.
    pub(super) async fn served(&self, work: LoadWork, rate: u32, over: Duration) -> Outcome<LoadResult> {
        let result = self.load(work, rate, over).await?;
        match 2 * result.latencies_us.len() as u32 > result.sent() {
            true => Ok(result),
            false => Err(format!("most requests fail: {}", result.error.unwrap_or_default())),
        }
    }

    /// Of all nodes that take part, in the same order each time.
    pub(super) async fn vitals(&self) -> Outcome<Vec<NodeVitals>> {
        let nodes = self.nodes();
        *self.waits_for.lock() = format!("the vitals of {}", nodes.join(", "));
        let asked = until(|vitals: &Vitals| vitals.missing.is_empty(), || self.fleet.vitals(&nodes));
        let vitals = asked.await.map_err(|error| error.to_string())?;
        match vitals.missing.first() {
            Some(MissingNode { node, why }) => Err(format!("{node} does not answer: {why}")),
            None => Ok(vitals.nodes),
        }
    }
}

/// How often something happened on all nodes between two readings, and its mean time in ms.
pub(super) fn between(
    before: &[NodeVitals],
    after: &[NodeVitals],
    of: fn(&NodeVitals) -> TimeTotal,
) -> (u64, Option<f64>) {
    let total = |nodes: &[NodeVitals]| {
        nodes.iter().map(of).fold((0, 0.0), |(count, sum), it| (count + it.count, sum + it.sum_s))
    };
    let ((count_before, sum_before), (count_after, sum_after)) = (total(before), total(after));
    let count = count_after.saturating_sub(count_before);
    (count, (count > 0).then(|| (sum_after - sum_before).max(0.0) * 1e3 / count as f64))
}
