//! The `images` profile: an operator brings new images, while blobs rot and the registry fails.

use super::dice::Dice;
use super::episodes::Episode;
use super::expand::add_fair;
use super::fair::check_fairness;
use super::script::FaultSchedule;
use super::{EngineShape, Fault, HostId, ImageLoad, Latency, Plan, UNUSED_RING};
use crate::observation::images::COPIES;

/// Default duration of the fault phase: a few times the grace of an unneeded image.
pub(super) const FAULT_MS: u64 = 18_000;
/// Long enough for the fleet to replace a holder.
const OUTAGE_MS: u64 = 14_000;

pub(super) fn engine(dice: &mut Dice, engine: &mut EngineShape) {
    engine.step = Latency::even(1_000, dice.magnitude(5_000..=200_000));
    engine.has_containerd = dice.percent(30);
}

/// Adds the operator, and the faults of blobs and of the registry.
pub(super) fn draw(plan: &mut Plan) {
    let dice = &mut Dice::new(plan.seed, "images");
    let think = Latency::even(0, dice.magnitude(200_000..=3_000_000));
    plan.load.images = Some(ImageLoad { think, grace_ms: dice.within(4_000..=7_000) });
    plan.fleet.ring = Some(UNUSED_RING);
    let hosts = plan.fleet.hosts.len() as u64;
    if hosts > COPIES as u64 && dice.percent(60) {
        let (host, at_ms) = (dice.within(1..=hosts) as HostId, dice.within(0..=plan.fault_ms / 3));
        add_fair(vec![Episode::outage(dice, host, at_ms, OUTAGE_MS)], plan);
    }
    let fair = plan.clone();
    let mut script = FaultSchedule { at_ms: 0, faults: std::mem::take(&mut plan.faults) };
    for _ in 0..dice.within(0..=3) {
        script.at_ms = dice.within(0..=plan.fault_ms);
        let host = dice.within(1..=hosts) as HostId;
        script.add(Fault::DamageLayers { host, all: dice.percent(40), vanish: dice.percent(30) });
    }
    if dice.percent(50) {
        script.at_ms = dice.within(0..=plan.fault_ms);
        script.add(Fault::RegistryDown);
        script.at_ms += dice.magnitude(1_000..=15_000);
        script.add(Fault::RegistryUp);
    }
    script.replace(plan);
    // They may have ended the calm in which a damaged host gets its vote back.
    if check_fairness(plan).is_err() {
        *plan = fair;
    }
}
