//! The `scaling` profile: a load that doubles, halves, spikes, lies or falls silent.

use super::dice::Dice;
use super::{Calm, Demand, Latency, Plan, Reporting};

/// Default duration of the fault phase: several of the workload's short cooldowns.
pub(super) const FAULT_MS: u64 = 240_000;
/// In thousandths of a processor. The highest needs more than the most copies.
const LOAD_MIN: u64 = 300;
const LOAD_MAX: u64 = 12_000;

fn demands(dice: &mut Dice, fault_ms: u64) -> Vec<Demand> {
    let (mut all, mut at_ms, mut load) = (Vec::new(), 0, dice.within(LOAD_MIN..=4_000));
    while at_ms < fault_ms {
        let (next, reporting, length_ms) = match dice.within(0..=9) {
            0..=2 => (load * 2, Reporting::True, dice.within(30_000..=70_000)),
            3..=5 => (load / dice.pick(&[2, 8]), Reporting::True, dice.within(60_000..=120_000)),
            6 => (LOAD_MAX, Reporting::True, dice.within(2_000..=15_000)),
            7 => (load, Reporting::Absurd, dice.within(5_000..=30_000)),
            _ => (load, Reporting::Silent, dice.within(30_000..=140_000)),
        };
        let next = next.clamp(LOAD_MIN, LOAD_MAX);
        all.push(Demand { at_ms, load: next, reporting });
        // A spike passes.
        (at_ms, load) = (at_ms + length_ms, if next == LOAD_MAX { load } else { next });
    }
    all.push(Demand { at_ms: fault_ms, load, reporting: Reporting::True });
    all
}

/// Adds the load, and gives every host an engine.
pub(super) fn draw(plan: &mut Plan) {
    plan.load.demands = demands(&mut Dice::new(plan.seed, "demands"), plan.fault_ms);
    (plan.load.clients, plan.load.think) = (1, Latency::even(300_000, 700_000));
    (plan.load.writes, plan.load.reads, plan.load.others) = (100, 100, 0);
    // The other client has only to show that the fleet serves again.
    plan.load.calms = vec![Calm { from_ms: 1_000, to_ms: plan.fault_ms }];
    if let Some(ring) = &mut plan.fleet.ring {
        ring.groups = ring.groups.min(2);
    }
    plan.fleet.hosts.iter_mut().for_each(|host| host.engine.present = true);
}
