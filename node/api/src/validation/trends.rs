//! The phases leak and endurance: whether something keeps growing under a steady load.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join;
use longshore_core::{Instant, Runtime};

use super::load::{errors, p95};
use super::plan::Phase;
use super::report::{Chart, Measure, PhaseReport, State, number};
use super::stats::{median, slope, trend};
use super::trial::{Outcome, PIECE, Trial};
use crate::types::*;

const MIB: f64 = (1 << 20) as f64;
const CYCLE: Duration = Duration::from_secs(4);
const CYCLE_LOAD: Duration = Duration::from_secs(3);
/// The allocator returns freed pages only when their thread allocates again. These writes reach the
/// threads of the log.
const NUDGE: Duration = Duration::from_millis(100);
const RATE: u32 = 50;
const WARM_UP_RATE: u32 = 1_000;
const LEAK_MIB_PER_CYCLE: f64 = 0.1;
/// A stored byte may take so many in memory: in the table, the log and a snapshot.
const KEY_BYTE_FACTOR: f64 = 4.0;
/// What an entry of this load takes in the index and the cache of a log, as measured.
const ENTRY_BYTES: f64 = 256.0;
/// The p95 has a trend if it would rise by this share over all windows.
const P95_RISE: f64 = 0.5;
const HINT: &str =
    "run `longshore validate --phase leak` again; if it fails again, report it with `longshore debug bundle`";

/// The vitals of all nodes after each step.
#[derive(Debug, Default)]
struct Readings(Vec<Vec<NodeVitals>>);

impl Readings {
    fn of(&self, node: &str, value: impl Fn(&NodeVitals) -> Option<u64>) -> Vec<f64> {
        self.0.iter().flatten().filter(|it| it.name == node).filter_map(value).map(|it| it as f64).collect()
    }

    fn memory(&self, node: &str) -> Vec<f64> {
        self.of(node, |it| it.memory_bytes).into_iter().map(|bytes| bytes / MIB).collect()
    }

    /// In MiB since the first reading, without the Raft logs. They grow until each group's next
    /// snapshot, and later entries reuse that memory.
    fn growth(&self, node: &str) -> Vec<f64> {
        let entries = self.of(node, |it| Some(it.log_entries));
        let highest = entries.into_iter().scan(0.0_f64, |highest, entries| {
            *highest = highest.max(entries);
            Some(*highest)
        });
        let rest: Vec<f64> = self
            .memory(node)
            .into_iter()
            .zip(highest)
            .map(|(mib, entries)| mib - entries * ENTRY_BYTES / MIB)
            .collect();
        rest.iter().map(|mib| mib - rest[0]).collect()
    }

    /// What else grows on a node.
    fn growing(&self, node: &NodeVitals) -> String {
        let growth = |name: &String| {
            let (slope, lasts) = trend(&self.of(&node.name, |it| it.counts.get(name).copied()), 0.0);
            lasts.then(|| format!("{name} (+{})", number(slope.value)))
        };
        let growing: Vec<String> = node.counts.keys().filter_map(growth).collect();
        if growing.is_empty() {
            "no count grows with it".to_owned()
        } else {
            format!("also growing: {}", growing.join(", "))
        }
    }

    fn measure(&self, node: &NodeVitals, least: f64, unit: &'static str) -> Measure {
        let memory = self.growth(&node.name);
        let (growth, lasts) = trend(&memory, least);
        let keys = slope(&self.of(&node.name, |it| Some(it.key_bytes))).value / MIB;
        let (state, note) = match lasts {
            _ if memory.is_empty() => (State::Unknown, "its host does not tell its memory".to_owned()),
            true if KEY_BYTE_FACTOR * keys >= growth.value => {
                (State::Unknown, "the keys of other clients grow too".to_owned())
            }
            true => (State::Failed, self.growing(node)),
            false if growth.value > least => (State::Passed, "the growth does not last".to_owned()),
            false => (State::Passed, String::new()),
        };
        let name = format!("memory of {}", node.name);
        Measure { state, note, limit: Some(least), ..Measure::estimated(name, growth, unit) }
    }

    /// `least`: the slope in MiB for each step from which on it is a leak.
    fn report(&self, phase: Phase, mut measures: Vec<Measure>, least: f64, summary: String) -> PhaseReport {
        let (step, unit) =
            if phase == Phase::Leak { ("cycle", "MiB/cycle") } else { ("window", "MiB/window") };
        let nodes = self.0.last().map_or(&[][..], Vec::as_slice);
        let memory: Vec<Measure> = nodes.iter().map(|node| self.measure(node, least, unit)).collect();
        let leaking = nodes.iter().zip(&memory).filter(|(_, it)| it.state == State::Failed);
        let leaking = leaking.map(|(node, _)| node.name.clone()).collect();
        let unknown = memory
            .iter()
            .find(|it| it.state == State::Unknown)
            .map(|it| format!("cannot judge the {}: {}", it.name, it.note));
        measures.extend(memory);
        let mut report =
            PhaseReport { nodes: leaking, ..PhaseReport::judged(phase, measures, summary, HINT) };
        if let Some(why) = unknown.filter(|_| report.state == State::Passed) {
            (report.state, report.summary) = (State::Unknown, why);
        }
        let lines = nodes.iter().map(|node| (node.name.clone(), self.memory(&node.name))).collect();
        report.charts.push(Chart { name: "memory".to_owned(), unit: "MiB", step, lines });
        let lines = nodes.iter().map(|node| (node.name.clone(), self.growth(&node.name))).collect();
        report.charts.push(Chart {
            name: "growth without the Raft logs".to_owned(),
            unit: "MiB",
            step,
            lines,
        });
        report
    }
}

pub(super) async fn leak(trial: &Trial<'_>) -> Outcome {
    let (warm_ups, cycles, mut readings) = (trial.plan.warm_ups, trial.plan.cycles, Readings::default());
    // The queues of each replica grow with its first use, and that is no leak.
    for piece in 0..warm_ups {
        trial.step(Phase::Leak, piece, warm_ups + cycles);
        trial.served(LoadWork::Put, WARM_UP_RATE, PIECE).await?;
    }
    // A fleet without engines is a store of keys.
    let work = if trial.workers().is_empty() { LoadWork::Get } else { LoadWork::Probe };
    for cycle in 0..cycles {
        trial.step(Phase::Leak, warm_ups + cycle, warm_ups + cycles);
        let begun = Instant::now();
        try_join(trial.served(work, RATE, CYCLE_LOAD), trial.served(LoadWork::Put, RATE, CYCLE_LOAD)).await?;
        Runtime::sleep_until(begun + (CYCLE - NUDGE)).await;
        trial.load(LoadWork::Put, 10 * VALIDATED_NODES_MAX as u32, NUDGE).await?;
        readings.0.push(trial.vitals().await?);
    }
    Ok(readings.report(
        Phase::Leak,
        Vec::new(),
        LEAK_MIB_PER_CYCLE,
        format!("no node's memory keeps growing over {cycles} cycles"),
    ))
}

fn trend_of(name: &str, values: &[f64], least: f64, unit: &'static str) -> Measure {
    let (slope, lasts) = trend(values, least);
    Measure { state: State::failed_if(lasts), limit: Some(least), ..Measure::estimated(name, slope, unit) }
}

pub(super) async fn endurance(trial: &Trial<'_>) -> Outcome {
    let (windows, mut readings, mut all) = (trial.plan.cycles, Readings::default(), LoadResult::default());
    let (window, mut p95_ms, mut error_percent) = (trial.plan.endurance / windows, Vec::new(), Vec::new());
    let pieces = window.div_duration_f64(PIECE).ceil().max(1.0) as u32;
    for at in 0..windows {
        let mut result = LoadResult::default();
        for piece in 0..pieces {
            trial.step(Phase::Endurance, at * pieces + piece, windows * pieces);
            result.add(trial.load(LoadWork::Probe, RATE, window / pieces).await?);
        }
        p95_ms.push(p95(&result).value);
        error_percent.push(errors(&result).value);
        readings.0.push(trial.vitals().await?);
        all.add(result);
    }
    let measures = vec![
        p95(&all),
        errors(&all),
        trend_of(
            "trend of the p95",
            &p95_ms,
            P95_RISE * median(&p95_ms).value / f64::from(windows),
            "ms/window",
        ),
        trend_of("trend of the errors", &error_percent, 0.0, "%/window"),
    ];
    // Longer windows find slower leaks, but the estimate of the logs' memory errs more in them.
    let least = LEAK_MIB_PER_CYCLE * window.div_duration_f64(CYCLE).max(1.0).sqrt();
    let summary = format!("{} probes: no trend in latency, errors or memory", all.sent());
    let mut report = readings.report(Phase::Endurance, measures, least, summary);
    let lines = BTreeMap::from([("p95".to_owned(), p95_ms)]);
    report.charts.push(Chart { name: "latency".to_owned(), unit: "ms", step: "window", lines });
    Ok(report.with_latencies("probe", &all.latencies_us))
}
