//! Plans that are a little simpler than a given one: fewer projects, services and hosts, less time.

use crate::plan::applications::{ProjectShape, Protection, Routine};
use crate::plan::{Fault, HostId, Latency, Plan};

/// The faults end this long after the last one at the earliest.
const TAIL_MS: u64 = 10_000;
/// Time before the first fault, in which the clients create data.
const LEAD_MS: u64 = 10_000;
/// A shorter pause between two faults stays.
const PAUSE_MIN_MS: u64 = 4_000;

pub(super) type Change = Box<dyn Fn(&mut Plan)>;

const OF_A_PROJECT: [fn(&mut ProjectShape); 6] = [
    |it| (it.web, it.has_names) = (false, false),
    |it| it.worker &= it.database.is_none(),
    |it| it.sidecar = false,
    |it| it.job_ms = None,
    |it| it.routine = Routine::default(),
    |it| it.protection = Protection::None,
];

const OF_THE_REST: [fn(&mut Plan); 10] = [
    |plan| plan.fault_ms = plan.fault_ms.min(plan.faults.last().map_or(0, |it| it.at_ms) + TAIL_MS),
    |plan| (plan.load.pulls, plan.load.others) = (0, 0),
    |plan| plan.load.clients = 1,
    |plan| plan.load.clients = plan.load.clients.min(2),
    |plan| plan.load.keys = 1,
    |plan| plan.fleet.network.loss_ppm = 0,
    |plan| (plan.fleet.network.duplicate_ppm, plan.fleet.network.reorder_ppm) = (0, 0),
    |plan| plan.fleet.hosts.iter_mut().for_each(|host| (host.drift_ppm, host.wall_ahead_ms) = (0, 0)),
    |plan| plan.fleet.hosts.iter_mut().for_each(|host| host.zone = None),
    |plan| plan.fleet.hosts.iter_mut().for_each(|host| host.disk.sync = Latency::even(100, 400)),
];

pub(super) fn names(plan: &Plan) -> Vec<String> {
    plan.load.applications.iter().flat_map(|it| &it.projects).map(|it| it.name.clone()).collect()
}

/// With their commands and mishaps.
pub(super) fn keep_projects(plan: &mut Plan, stays: impl Fn(&str) -> bool) {
    plan.load.applications.iter_mut().for_each(|it| it.projects.retain(|it| stays(&it.name)));
    plan.faults.retain(|it| !matches!(&it.fault, Fault::Order { project, .. } | Fault::Mishap { project, .. } if !stays(project)));
}

/// A plan that still names the host is invalid, and is not tried.
fn remove_last_host(plan: &mut Plan) {
    let last = plan.fleet.hosts.len() as HostId;
    plan.fleet.hosts.pop();
    plan.faults.retain(|it| it.fault.host() != Some(last));
    plan.unhealed.retain(|it| *it != last);
    for scheduled in &mut plan.faults {
        if let Fault::Recover { lost } = &mut scheduled.fault {
            lost.retain(|it| *it != last);
        }
    }
}

/// Leaves out most of the time before the first fault, which makes a try cheap.
pub(super) fn begin_early(plan: &mut Plan) {
    let ms = plan.faults.first().map_or(plan.fault_ms / 2, |it| it.at_ms.saturating_sub(LEAD_MS));
    plan.faults.iter_mut().for_each(|it| it.at_ms -= ms);
    plan.load.calms.retain_mut(|it| {
        (it.from_ms, it.to_ms) = (it.from_ms.saturating_sub(ms), it.to_ms.saturating_sub(ms));
        it.to_ms > 0
    });
    plan.fault_ms -= ms;
    plan.until_ms = plan.until_ms.map(|it| it.saturating_sub(ms));
}

/// Heals the fleet in place of the last fault, which is often a start or another repair.
pub(super) fn end_early(plan: &mut Plan) {
    if let Some(last) = plan.faults.pop() {
        plan.fault_ms = last.at_ms;
    }
}

/// Halves the pause before a fault, which shortens those that it ends.
fn advance(plan: &mut Plan, at: usize) {
    let before = plan.faults.iter().take(at).next_back().map_or(0, |it| it.at_ms);
    let ms =
        plan.faults.get(at).map(|it| it.at_ms - before).filter(|it| *it >= PAUSE_MIN_MS).unwrap_or(0) / 2;
    plan.faults.iter_mut().skip(at).for_each(|it| it.at_ms -= ms);
}

/// The most rewarding first.
pub(super) fn changes(plan: &Plan) -> Vec<Change> {
    let mut all: Vec<Change> = Vec::new();
    for name in names(plan) {
        all.push(Box::new(move |plan| keep_projects(plan, |it| it != name)));
    }
    all.extend(plan.fleet.hosts.iter().skip(1).map(|_| Box::new(remove_last_host) as Change));
    for change in OF_A_PROJECT {
        all.push(Box::new(move |plan| {
            plan.load.applications.iter_mut().flat_map(|it| &mut it.projects).for_each(change)
        }));
    }
    all.extend((0..plan.faults.len()).map(|at| Box::new(move |plan: &mut Plan| advance(plan, at)) as Change));
    all.extend(OF_THE_REST.map(|it| Box::new(it) as Change));
    all
}
