//! The `rotation` profile. Some seeds add the load or the faults of another profile.

use super::dice::Dice;
use super::episodes::{EpisodeContext, Kind};
use super::expand::add_fair;
use super::{Plan, cache, points, upgrade, validation};

/// Default duration of the fault phase. A rotation takes less than a second.
pub(super) const FAULT_MS: u64 = 12_000;
/// The last release without rotations.
const EARLIER: &str = "0.16.0";

pub(super) fn draw(plan: &mut Plan) {
    let dice = &mut Dice::new(plan.seed, "rotation");
    plan.load.rotates = true;
    match dice.within(1..=20) {
        1 => return points::draw(plan),
        2 => return cache::draw(plan),
        3..=7 => {
            plan.fleet.version = Some(EARLIER.to_owned());
            // The upgrade must end, however long it takes.
            plan.fault_ms = u64::MAX;
            upgrade::draw(plan);
            plan.fault_ms = plan.faults.last().map_or(0, |last| last.at_ms) + FAULT_MS / 4;
        }
        _ => {
            let context = EpisodeContext { fleet: &plan.fleet, fault_ms: plan.fault_ms, number: 1 };
            let kind = dice.pick(&[Kind::Remove, Kind::Leave, Kind::PowerLossAll, Kind::FullDisk]);
            add_fair(vec![kind.draw(dice, &context)], plan);
        }
    }
    validation::draw(plan);
}
