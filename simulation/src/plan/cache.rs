//! The `cache` profile: Redis clients on hosts whose clocks are an hour apart.
//!
//! Runs are short, since everything of interest happens within seconds of a fault. In a quarter of
//! them the only fault is one long partition. Then the checker can predict which write wins.

use super::dice::Dice;
use super::{CacheLoad, Calm, Fault, HostId, Latency, Plan, ScheduledFault, TransactionLoad, episodes};

/// Default duration of the fault phase.
pub(super) const FAULT_MS: u64 = 20_000;
const HOUR_MS: i64 = 3_600_000;

/// Adds the clients and the clocks. May replace the faults.
pub(super) fn draw(plan: &mut Plan) {
    let dice = &mut Dice::new(plan.seed, "cache");
    let (think_us, has_one_partition) = (dice.magnitude(30_000..=400_000), dice.percent(25));
    let (clients, fills) = (dice.within(3..=5) as u32, dice.percent(15));
    plan.load.cache =
        Some(CacheLoad { clients, think: Latency::even(0, 2 * think_us), fills, has_one_partition });
    (plan.load.clients, plan.load.think) = (1, Latency::even(50_000, 150_000));
    (plan.load.writes, plan.load.reads, plan.load.others) = (100, 100, 0);
    // The other client has only to show that the fleet serves again.
    plan.load.calms = vec![Calm { from_ms: 1_000, to_ms: plan.fault_ms }];
    if let Some(ring) = &mut plan.fleet.ring {
        ring.groups = ring.groups.min(if dice.percent(80) { 2 } else { 8 });
    }
    if fills {
        // A segment must hold the largest entry.
        plan.fleet.segment_bytes = 2 << 20;
    }
    for (host, hours) in plan.fleet.hosts.iter_mut().zip([0, 1, -1].into_iter().cycle()) {
        host.wall_ahead_ms += hours * HOUR_MS;
        host.engine.present = false;
    }
    if has_one_partition {
        plan.faults = one_partition(dice, plan, false);
    } else if dice.percent(20) {
        plan.faults = one_partition(dice, plan, true);
    }
}

/// The `transactions` profile: the same fleet and faults, with clients of a whole namespace.
pub(super) fn draw_transactions(plan: &mut Plan) {
    draw(plan);
    plan.load.transactions =
        plan.load.cache.take().map(|it| TransactionLoad { clients: it.clients, think: it.think });
    plan.fleet.segment_bytes = plan.fleet.segment_bytes.max(128 << 10);
}

/// Cuts one host off until the faults end. It may lose power while only it has some writes.
fn one_partition(dice: &mut Dice, plan: &Plan, loses_power: bool) -> Vec<ScheduledFault> {
    let host = dice.within(1..=plan.fleet.hosts.len() as u64) as HostId;
    let at_ms = dice.within(1_000..=plan.fault_ms / 2);
    let mut faults = episodes::isolate("cut off", host, at_ms, plan.fault_ms);
    if loses_power {
        let at_ms = dice.within(plan.fault_ms * 2 / 3..=plan.fault_ms - 1_000);
        faults.push(ScheduledFault { at_ms, fault: Fault::PowerLoss { host, at_call: 0 } });
        faults.push(ScheduledFault { at_ms: at_ms + 500, fault: Fault::Start { host } });
        faults.sort_by_key(|fault| fault.at_ms);
    }
    faults
}
