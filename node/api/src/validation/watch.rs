//! Ends a validation that harms the fleet's work, or that a fault of the fleet makes meaningless.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use longshore_core::Runtime;

use super::report::number;
use super::trial::Trial;
use crate::types::*;

const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// Looks in a row that must show the same. An election, or the stress phase, takes less.
const STRIKES: u32 = 3;
/// Fewer latencies have no meaningful 95th percentile.
const LATENCIES_MIN: u64 = 20;
/// Differences between shorter times are those of the hosts' schedulers.
const USUAL_MIN_US: u64 = 10_000;

/// Counts by the upper bounds of their buckets.
type Buckets = BTreeMap<u64, u64>;

fn other_work(vitals: &Vitals) -> Buckets {
    let mut all = Buckets::new();
    for (bound, count) in vitals.nodes.iter().flat_map(|node| &node.other_work) {
        *all.entry(*bound).or_default() += count;
    }
    all
}

/// Of what was counted after `before`.
fn p95_us(now: &Buckets, before: &Buckets) -> Option<u64> {
    let new =
        now.iter().map(|(bound, count)| (*bound, count.saturating_sub(*before.get(bound).unwrap_or(&0))));
    let all: u64 = new.clone().map(|(_, count)| count).sum();
    let mut slower = all;
    let mut new = new.filter(|_| all >= LATENCIES_MIN);
    new.find_map(|(bound, count)| {
        slower -= count;
        (20 * slower <= all).then_some(bound)
    })
}

/// Why the fleet must get no load.
pub(super) fn shortage(vitals: &Vitals) -> Option<String> {
    let MissingNode { node, why } = vitals.short_of_room.first()?;
    Some(format!("{node} is too full to be tested: {why}"))
}

/// A fault that may be over at the next look.
fn fault(vitals: &Vitals) -> Option<String> {
    let missing = vitals.missing.first().map(|it| format!("{} does not answer: {}", it.node, it.why));
    let leaderless = vitals.nodes.iter().find(|node| node.groups_without_leader > 0);
    missing.or(leaderless.map(|node| format!("a group with a replica on {} has lost its leader", node.name)))
}

fn restart(first: &Vitals, vitals: &Vitals) -> Option<String> {
    let is_new = |node: &&NodeVitals| {
        first.nodes.iter().any(|it| it.name == node.name && it.incarnation != node.incarnation)
    };
    vitals.nodes.iter().find(is_new).map(|node| format!("{} has restarted", node.name))
}

/// The latencies of other clients.
struct OtherWork {
    /// Since the starts of the nodes, before the validation.
    usual_us: u64,
    judged: Buckets,
    strikes: u32,
}

impl OtherWork {
    fn suffers(&mut self, vitals: &Vitals) -> Option<String> {
        let now = other_work(vitals);
        let p95_us = p95_us(&now, &self.judged)?;
        self.judged = now;
        self.strikes = if p95_us > 2 * self.usual_us { self.strikes + 1 } else { 0 };
        let [now, limit] = [p95_us, 2 * self.usual_us].map(|us| number(us as f64 / 1e3));
        (self.strikes >= STRIKES)
            .then(|| format!("gave way to other clients: their p95 rose to {now} ms (limit: {limit} ms)"))
    }
}

/// Returns when the validation must end, with the reason.
pub(super) async fn until_harmful(trial: &Trial<'_>) -> String {
    let judged = other_work(&trial.first);
    let usual_us = p95_us(&judged, &Buckets::new()).unwrap_or(0).max(USUAL_MIN_US);
    let (mut others, mut faults) = (OtherWork { usual_us, judged, strikes: 0 }, 0);
    loop {
        Runtime::sleep(LOOK_INTERVAL).await;
        let looked = trial.fleet.vitals(&trial.nodes()).await;
        if trial.disturbs.load(Ordering::Relaxed) {
            (others.judged, faults) = (looked.as_ref().map(other_work).unwrap_or(others.judged), 0);
            continue;
        }
        let fault = looked.as_ref().map_or_else(|error| Some(error.to_string()), fault);
        faults = if fault.is_some() { faults + 1 } else { 0 };
        let harm = looked.ok().and_then(|vitals| {
            let is_whole = vitals.missing.is_empty();
            let lasting = shortage(&vitals).or_else(|| restart(&trial.first, &vitals));
            lasting.or_else(|| is_whole.then(|| others.suffers(&vitals))?)
        });
        if let Some(why) = harm.or(fault.filter(|_| faults >= STRIKES)) {
            return why;
        }
    }
}
