//! The `points` profile: two applications with volumes, and an operator who takes points, restores
//! them, moves the applications and fails them over, whatever else happens.

use super::dice::Dice;
use super::{Calm, Latency, Plan, PointLoad};

/// Default duration of the fault phase.
pub(super) const FAULT_MS: u64 = 40_000;

/// Adds the operator, and gives every host an engine.
pub(super) fn draw(plan: &mut Plan) {
    let dice = &mut Dice::new(plan.seed, "points");
    let think = Latency::even(0, dice.magnitude(500_000..=5_000_000));
    plan.load.points = Some(PointLoad { think, rots: dice.percent(30) });
    (plan.load.clients, plan.load.think) = (1, Latency::even(50_000, 150_000));
    (plan.load.writes, plan.load.reads, plan.load.others) = (100, 100, 0);
    // The other client has only to show that the fleet serves again.
    plan.load.calms = vec![Calm { from_ms: 1_000, to_ms: plan.fault_ms }];
    if let Some(ring) = &mut plan.fleet.ring {
        ring.groups = ring.groups.min(2);
    }
    plan.fleet.hosts.iter_mut().for_each(|host| host.engine.present = true);
}
