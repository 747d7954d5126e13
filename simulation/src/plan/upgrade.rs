//! The `upgrade` profile: a rolling upgrade from an earlier release, while other hosts fail.
//!
//! Some hosts are downgraded again. As long as another host runs the earlier release, a downgraded
//! host takes part. After that it must refuse to start, and continue once it is upgraded again.

use longshore_node::ports::VERSION;

use super::dice::Dice;
use super::script::FaultSchedule;
use super::{Fault, HostId, Plan};

/// Initial version of the fleet: the current program, restricted to the formats of this release.
pub(super) const EARLIER: &str = "0.1.0";

/// Replaces the faults of a plan.
pub(super) fn draw(plan: &mut Plan) {
    let dice = &mut Dice::new(plan.seed, "upgrade");
    let hosts: Vec<HostId> = (1..=plan.fleet.hosts.len() as HostId).collect();
    let earlier = plan.fleet.version.clone().unwrap_or_else(|| EARLIER.to_owned());
    let mut script = FaultSchedule::from(dice.within(1_000..=8_000));
    for host in dice.shuffled(&hosts) {
        script.restart_with(dice, host, VERSION);
        if dice.percent(20) {
            script.restart_with(dice, host, &earlier);
            script.restart_with(dice, host, VERSION);
        }
        script.maybe_kill(dice, &hosts);
    }
    // The fleet switches to the new formats soon after the last upgrade.
    let last = dice.pick(&hosts);
    script.at_ms += dice.magnitude(10..=5_000);
    if dice.percent(50) {
        script.restart_with(dice, last, &earlier);
        script.at_ms += dice.within(1_000..=6_000);
        script.restart_with(dice, last, VERSION);
    }
    for _ in 0..3 {
        script.maybe_kill(dice, &hosts);
    }
    script.replace(plan);
}

impl FaultSchedule {
    fn restart_with(&mut self, dice: &mut Dice, host: HostId, version: &str) {
        self.add(Fault::Install { host, version: version.to_owned() });
        self.add(if dice.percent(70) { Fault::Stop { host } } else { Fault::Kill { host } });
        self.at_ms += dice.magnitude(100..=3_000);
        self.add(Fault::Start { host });
        self.at_ms += dice.magnitude(200..=6_000);
    }

    fn maybe_kill(&mut self, dice: &mut Dice, hosts: &[HostId]) {
        let host = dice.pick(hosts);
        if dice.percent(50) {
            self.add(Fault::Kill { host });
            self.at_ms += dice.magnitude(100..=3_000);
            self.add(Fault::Start { host });
        }
        self.at_ms += dice.magnitude(200..=4_000);
    }
}
