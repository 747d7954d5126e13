//! The `points` profile: three applications with volumes, and an operator who takes points,
//! restores them, moves the applications and fails them over, whatever else happens.

use super::dice::Dice;
use super::episodes::{Episode, EpisodeContext, Kind};
use super::script::FaultSchedule;
use super::{Calm, Fault, Latency, Plan, PointLoad};

/// Default duration of the fault phase.
pub(super) const FAULT_MS: u64 = 40_000;

/// How one node departs, if any does. More could take all copies of a point with them, and three
/// must remain, so that a point can have two holders.
fn departure(plan: &Plan) -> Option<Kind> {
    let dice = &mut Dice::new(plan.seed, "departure of a holder");
    (plan.fleet.hosts.len() > 3 && dice.percent(50)).then(|| dice.pick(&[Kind::Leave, Kind::Remove]))
}

fn has_busy_guards(plan: &Plan) -> bool {
    Dice::new(plan.seed, "busy guards").percent(40)
}

/// The departure, and mostly an outage of the last host that lasts about as long as its lease or
/// longer. The application that fails over by itself begins there.
pub(super) fn episodes(plan: &Plan) -> Vec<Episode> {
    let dice = &mut Dice::new(plan.seed, "faults/points");
    let context = EpisodeContext { fleet: &plan.fleet, fault_ms: plan.fault_ms, number: 1 };
    let departure = departure(plan).map(|kind| kind.draw(dice, &context));
    let at_ms = dice.within(0..=plan.fault_ms / 4);
    let length_ms = dice.within(if has_busy_guards(plan) { 11_000..=16_000 } else { 4_000..=14_000 });
    let outage = Episode::outage(dice, plan.fleet.hosts.len() as u32, at_ms, length_ms);
    dice.percent(70).then_some(outage).into_iter().chain(departure).collect()
}

/// Rarely, the only trouble is a guard that forgets its containers while its engine is away. If its
/// node failed too, two copies could run; the manual names that limit.
fn let_a_guard_forget(plan: &mut Plan) {
    let dice = &mut Dice::new(plan.seed, "a guard forgets");
    if !dice.percent(4) {
        return;
    }
    let (host, mut script) = (plan.fleet.hosts.len() as u32, FaultSchedule::from(0));
    script.add(Fault::EngineDown { host });
    script.add(Fault::GuardForgets { host });
    script.at_ms = dice.within(plan.fault_ms / 8..=plan.fault_ms * 3 / 4);
    script.add(Fault::EngineUp { host });
    script.replace(plan);
}

/// The same with a target, which refuses a host whose clock is wrong.
pub(super) fn draw_with_target(plan: &mut Plan) {
    draw(plan);
    plan.load.points.iter_mut().for_each(|load| (load.has_target, load.rots) = (true, false));
    plan.fleet.hosts.iter_mut().for_each(|host| host.wall_ahead_ms = 0);
}

/// Adds the operator, and gives every host an engine.
pub(super) fn draw(plan: &mut Plan) {
    let dice = &mut Dice::new(plan.seed, "points");
    let think = Latency::even(0, dice.magnitude(500_000..=5_000_000));
    let rots = dice.percent(30) && departure(plan).is_none();
    plan.load.points = Some(PointLoad {
        think,
        rots,
        fences: dice.percent(30),
        has_busy_guards: has_busy_guards(plan),
        has_target: false,
    });
    (plan.load.clients, plan.load.think) = (1, Latency::even(50_000, 150_000));
    (plan.load.writes, plan.load.reads, plan.load.others) = (100, 100, 0);
    // The other client has only to show that the fleet serves again.
    plan.load.calms = vec![Calm { from_ms: 1_000, to_ms: plan.fault_ms }];
    if let Some(ring) = &mut plan.fleet.ring {
        ring.groups = ring.groups.min(2);
    }
    plan.fleet.hosts.iter_mut().for_each(|host| host.engine.present = true);
    let_a_guard_forget(plan);
}
