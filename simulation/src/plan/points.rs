//! The `points` profile: three applications with volumes, and an operator who takes points,
//! restores them, moves the applications and fails them over, whatever else happens.

use super::dice::Dice;
use super::episodes::{Episode, EpisodeContext, Kind};
use super::{Calm, Latency, Plan, PointLoad};

/// Default duration of the fault phase.
pub(super) const FAULT_MS: u64 = 40_000;

/// How one node departs, if any does. More could take all copies of a point with them, and three
/// must remain, so that a point can have two holders.
fn departure(plan: &Plan) -> Option<Kind> {
    let dice = &mut Dice::new(plan.seed, "departure of a holder");
    (plan.fleet.hosts.len() > 3 && dice.percent(50)).then(|| dice.pick(&[Kind::Leave, Kind::Remove]))
}

/// The departure, and mostly an outage of the last host that lasts about as long as its lease or
/// longer. The application that fails over by itself begins there.
pub(super) fn episodes(plan: &Plan) -> Vec<Episode> {
    let dice = &mut Dice::new(plan.seed, "faults/points");
    let context = EpisodeContext { fleet: &plan.fleet, fault_ms: plan.fault_ms, number: 1 };
    let departure = departure(plan).map(|kind| kind.draw(dice, &context));
    let (at_ms, length_ms) = (dice.within(0..=plan.fault_ms / 4), dice.within(4_000..=14_000));
    let outage = Episode::outage(dice, plan.fleet.hosts.len() as u32, at_ms, length_ms);
    dice.percent(70).then_some(outage).into_iter().chain(departure).collect()
}

/// Adds the operator, and gives every host an engine.
pub(super) fn draw(plan: &mut Plan) {
    let dice = &mut Dice::new(plan.seed, "points");
    let think = Latency::even(0, dice.magnitude(500_000..=5_000_000));
    let rots = dice.percent(30) && departure(plan).is_none();
    plan.load.points =
        Some(PointLoad { think, rots, fences: dice.percent(30), has_busy_guards: dice.percent(40) });
    (plan.load.clients, plan.load.think) = (1, Latency::even(50_000, 150_000));
    (plan.load.writes, plan.load.reads, plan.load.others) = (100, 100, 0);
    // The other client has only to show that the fleet serves again.
    plan.load.calms = vec![Calm { from_ms: 1_000, to_ms: plan.fault_ms }];
    if let Some(ring) = &mut plan.fleet.ring {
        ring.groups = ring.groups.min(2);
    }
    plan.fleet.hosts.iter_mut().for_each(|host| host.engine.present = true);
}
