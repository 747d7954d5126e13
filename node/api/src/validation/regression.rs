//! The phase baseline: whether the fleet has become slower than in earlier validations.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::Runtime;

use super::baseline::{self, Measurement, RESULTS};
use super::fleet::patiently;
use super::plan::Phase;
use super::report::{Measure, PhaseReport, State, in_ms, number};
use super::stats::{deviation, median, quantile};
use super::trial::{Outcome, Trial, between};
use crate::types::*;

/// A regression is this many deviations slower.
const DEVIATIONS: f64 = 3.0;
/// As a share of the usual value. Seven results often agree better than the next one will.
const DEVIATION_MIN: f64 = 0.025;
/// The loads of a round: name, work, requests a second, and ms.
const LOADS: [(&str, LoadWork, u32, u64); 3] = [
    ("key put", LoadWork::Put, 100, 1_500),
    ("key get", LoadWork::Get, 100, 1_500),
    ("probe", LoadWork::Probe, 20, 2_000),
];
const HINT: &str =
    "if the fleet is meant to be this slow, accept it: `longshore validate baseline set REPORT.json`";

/// Judges each measure of `new` by the earlier results. With too few of them, all pass.
pub fn compare(new: &Measurement, earlier: &[Measurement]) -> Vec<Measure> {
    let judge = |(name, rounds): (&String, &Vec<f64>)| {
        let usual: Vec<f64> =
            earlier.iter().filter_map(|it| Some(median(it.rounds.get(name)?).value)).collect();
        let (now, middle) = (median(rounds), median(&usual).value);
        let measure = Measure::estimated(name, now, "ms");
        let note = if usual.is_empty() { String::new() } else { format!("usually {} ms", number(middle)) };
        if usual.len() < RESULTS {
            return Measure { note, ..measure };
        }
        let margin = DEVIATIONS * deviation(&usual).max(DEVIATION_MIN * middle);
        let (measure, noise) = (measure.at_most(middle + margin), (now.high - now.low) / 2.0);
        if noise <= margin || !(now.low..now.high).contains(&(middle + margin)) {
            return Measure { note, ..measure };
        }
        let enough = (rounds.len() as f64 * (noise / margin).powi(2)).ceil();
        Measure {
            state: State::Unknown,
            note: format!("cannot tell: {enough} rounds would be enough"),
            ..measure
        }
    };
    new.rounds.iter().map(judge).collect()
}

/// Returns the latencies of all rounds too.
async fn measure(trial: &Trial<'_>) -> Outcome<(Measurement, BTreeMap<&'static str, Vec<u32>>)> {
    let mut measurement = Measurement::new(&trial.first, trial.plan.profile, Runtime::unix_time_ms());
    let mut latencies: BTreeMap<_, Vec<u32>> = BTreeMap::new();
    let loads = LOADS.iter().filter(|(_, work, ..)| *work != LoadWork::Probe || !trial.workers().is_empty());
    // Round 0 wakes the groups, and does not count.
    for round in 0..=trial.plan.rounds {
        trial.step(Phase::Baseline, round, trial.plan.rounds + 1);
        let (before, mut values) = (trial.vitals().await?, Vec::new());
        for &(name, work, rate, ms) in loads.clone() {
            let result = trial.served(work, rate, Duration::from_millis(ms)).await?;
            values.push((name, Some(quantile(in_ms(&result.latencies_us), 0.5).value)));
            latencies.entry(name).or_default().extend(result.latencies_us.iter().filter(|_| round > 0));
        }
        let after = trial.vitals().await?;
        values.push(("commit", between(&before, &after, |node| node.commits).1));
        values.push(("log sync", between(&before, &after, |node| node.log_syncs).1));
        values.push(("round trip", between(&before, &after, |node| node.round_trips).1));
        for (name, value) in
            values.into_iter().filter_map(|(name, value)| Some((name, value.filter(|_| round > 0)?)))
        {
            measurement.rounds.entry(name.to_owned()).or_default().push(value);
        }
    }
    Ok((measurement, latencies))
}

fn summary(measures: &[Measure], earlier: usize) -> String {
    let unknown: Vec<&str> =
        measures.iter().filter(|it| it.state == State::Unknown).map(|it| it.name.as_str()).collect();
    match earlier {
        0..RESULTS => format!("recorded as result {} of the {RESULTS} that a comparison needs", earlier + 1),
        _ if unknown.is_empty() => format!("as fast as in the last {RESULTS} validations"),
        _ => format!("no regression found; too noisy to tell for {}", unknown.join(", ")),
    }
}

/// A result without a regression becomes a part of the baseline.
pub(super) async fn baseline(trial: &Trial<'_>) -> Outcome<(PhaseReport, Measurement)> {
    let (mut new, mut latencies) = measure(trial).await?;
    let mut earlier = patiently(|| baseline::read(trial.fleet, &new.kind)).await?;
    let mut measures = compare(&new, &earlier);
    let slower: Vec<String> =
        measures.iter().filter(|it| it.state == State::Failed).map(|it| it.name.clone()).collect();
    if !slower.is_empty() {
        (new, latencies) = measure(trial).await?;
        measures = compare(&new, &earlier);
        for once in measures.iter_mut().filter(|it| it.state == State::Failed && !slower.contains(&it.name)) {
            (once.state, once.note) = (State::Unknown, "slower in only one of two tries".to_owned());
        }
    }
    let summary = summary(&measures, earlier.len());
    let report = PhaseReport::judged(Phase::Baseline, measures, summary, HINT);
    if report.state == State::Passed {
        earlier.push(new.clone());
        patiently(|| baseline::write(trial.fleet, &new.kind, &earlier)).await?;
    }
    Ok((
        latencies.iter().fold(report, |report, (name, latencies)| report.with_latencies(name, latencies)),
        new,
    ))
}
