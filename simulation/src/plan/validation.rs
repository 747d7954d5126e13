//! The profiles `validation` and `projects`, whose clients need a quiet fleet with engines.

use super::{Calm, Latency, Plan};

/// Quiets the usual clients, and gives every host an engine.
pub(super) fn draw(plan: &mut Plan) {
    (plan.load.clients, plan.load.think) = (1, Latency::even(300_000, 700_000));
    (plan.load.writes, plan.load.reads, plan.load.others) = (100, 100, 0);
    // The other client has only to show that the fleet serves again.
    plan.load.calms = vec![Calm { from_ms: 1_000, to_ms: plan.fault_ms }];
    if let Some(ring) = &mut plan.fleet.ring {
        ring.groups = ring.groups.min(2);
    }
    plan.fleet.hosts.iter_mut().for_each(|host| host.engine.present = true);
}
