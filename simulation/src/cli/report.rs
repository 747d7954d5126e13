//! The text report of a run.

use std::collections::BTreeMap;

use longshore_api::what_if::words::Table;

use super::output::{count, counts, fields, number, table, time};
use crate::batch::child::Report;
use crate::observation::exemptions::Excused;
use crate::observation::{Property, Violation};
use crate::plan::Plan;
use crate::result::RunResult;
use crate::story::fates_table;

/// The complete report. After a failure it includes the command that repeats the run.
pub(super) fn report(report: &Report, build: Option<&str>, has_details: bool) -> String {
    let result = &report.result;
    let mut text = format!("seed {}, {}: {}\n", result.plan.seed, fleet(&result.plan), report.verdict.name());
    let mut lines = overview(result);
    lines.extend(if has_details { details(result) } else { Vec::new() });
    if let Some(description) = &result.plan.description {
        lines.insert(0, ("situation", description.clone()));
    }
    if let Some(violation) = &result.violation {
        lines.push(("violation", self::violation(violation)));
    }
    if let Some(error) = &result.harness_error {
        lines.push(("harness", error.clone()));
    }
    let failed = result.violation.is_some() || result.harness_error.is_some();
    if failed {
        let build = build.map_or_else(String::new, |build| format!(" (build {build})"));
        lines.push(("version", format!("longshore-sim {}{build}", result.version)));
        lines.push(("configuration", configuration(&result.plan)));
        if let Some(capsule) = &report.capsule {
            lines.push(("capsule", capsule.display().to_string()));
        }
    }
    text.push_str(&fields(&lines));
    if failed {
        text.push_str(&format!("reproduce with: {}\n", report.reproduce));
    }
    text
}

/// `swarm, 5 hosts, memory`.
fn fleet(plan: &Plan) -> String {
    let hosts = count(plan.fleet.hosts.len() as u64, "host");
    let mutant = plan.mutant.as_ref().map_or_else(String::new, |mutant| format!(", mutant {mutant}"));
    format!("{}, {hosts}, {}{mutant}", plan.profile, plan.transport.name())
}

fn overview(result: &RunResult) -> Vec<(&'static str, String)> {
    let Table { head, rows } = fates_table(&result.projects);
    let first = match (rows.is_empty(), result.longest_outage_ms) {
        (false, _) => Some(("projects", table(&head, &rows).trim_end().to_owned())),
        (true, 0) => None,
        (true, ms) => Some(("outage", format!("at most {} without an acknowledged write", time(ms)))),
    };
    let open = result.verified.iter().filter(|it| it.undecided > 0).map(|it| ("undecided", it.claim.clone()));
    let excused = result.excused.iter().map(|it| ("excused", exemption(it)));
    first.into_iter().chain([("faults", counts(&result.faults))]).chain(excused).chain(open).collect()
}

/// `departure: shop on h2 from 9.00 s to 1 min 14 s, used 3 times by uptime`.
fn exemption(excused: &Excused) -> String {
    let Excused { checker, reason, host, project, .. } = excused;
    let from = time(excused.from_ms);
    let until = excused.until_ms.map_or_else(|| "the end".to_owned(), time);
    let uses = count(excused.uses, "time");
    format!("{reason}: {project} on h{host} from {from} to {until}, used {uses} by {checker}")
}

fn details(result: &RunResult) -> Vec<(&'static str, String)> {
    let wall = time(result.wall_ms);
    let speed = format!(
        "{} virtual, {} CPU, {wall} real: {:.0} virtual seconds per CPU second",
        time(result.virtual_ms),
        time(result.cpu_ms),
        result.speed()
    );
    let elections = format!("{}, with {}", number(result.elections), count(result.leaders, "leader"));
    vec![
        ("time", speed),
        ("elections", elections),
        ("ends", counts(&result.ends)),
        ("operators", counts(&result.operators)),
        ("operations", calls(&result.calls)),
        ("network", counts(&result.network)),
        ("disks", counts(&result.disk)),
        ("verified", verified(result)),
        ("trace", format!("{} over {}", result.trace.hash, count(result.trace.events, "event"))),
    ]
}

fn calls(calls: &BTreeMap<String, BTreeMap<String, u64>>) -> String {
    let each: Vec<String> =
        calls.iter().map(|(kind, outcomes)| format!("{kind}: {}", counts(outcomes))).collect();
    each.join("\n")
}

fn verified(result: &RunResult) -> String {
    let each = result.verified.iter().map(|verified| {
        let undecided = match verified.undecided {
            0 => String::new(),
            undecided => format!(", {} UNDECIDED", number(undecided)),
        };
        format!("{}: {} ({}{undecided})", verified.checker, verified.claim, count(verified.events, "event"))
    });
    each.collect::<Vec<_>>().join("\n")
}

pub(super) fn violation(violation: &Violation) -> String {
    let promise = match violation.promise {
        Property::Safety => "safety",
        Property::Liveness => "liveness",
    };
    format!(
        "{promise}, by {} at {}: {}",
        violation.checker,
        time(violation.at_ns / 1_000_000),
        violation.what
    )
}

/// A summary of the plan. The capsule has all details.
fn configuration(plan: &Plan) -> String {
    let late = plan.fleet.hosts.iter().filter(|host| host.late).count();
    let late = if late > 0 { format!(", {late} late") } else { String::new() };
    let unhealed = match plan.unhealed.as_slice() {
        [] => String::new(),
        hosts => format!(", hosts {hosts:?} stay broken"),
    };
    format!(
        "{}{late}; {} of faults ({} planned), {} to settle{unhealed}; {}; segments of {} KiB, snapshots \
         every {} entries",
        fleet(plan),
        time(plan.fault_ms),
        plan.faults.len(),
        time(plan.settle_ms),
        count(u64::from(plan.load.clients), "client"),
        plan.fleet.segment_bytes >> 10,
        number(plan.fleet.snapshot_entries),
    )
}
