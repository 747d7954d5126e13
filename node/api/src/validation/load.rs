//! The phases load and stress: probes at a steady rate, and many at once.

use std::time::Duration;

use longshore_core::Runtime;

use super::plan::Phase;
use super::report::{Measure, PhaseReport, State, in_ms, number};
use super::stats::{Estimate, quantile, share};
use super::trial::{Outcome, PIECE, Trial, between};
use crate::types::*;

const RATE: u32 = 100;
/// Leaders offer waiting work once a second.
const REST: Duration = Duration::from_millis(1_500);
pub(super) const P95_MAX_MS: f64 = 300.0;
const ERRORS_MAX_PERCENT: f64 = 1.0;

pub(super) fn p95(result: &LoadResult) -> Measure {
    Measure::estimated("p95", quantile(in_ms(&result.latencies_us), 0.95), "ms").at_most(P95_MAX_MS)
}

pub(super) fn errors(result: &LoadResult) -> Measure {
    let Estimate { value, low, high } = share(result.failed + result.lost, result.sent());
    let percent = Estimate { value: 100.0 * value, low: 100.0 * low, high: 100.0 * high };
    let note = result.error.clone().unwrap_or_default();
    Measure { note, ..Measure::estimated("errors", percent, "%").at_most(ERRORS_MAX_PERCENT) }
}

pub(super) fn is_carried(result: &LoadResult) -> bool {
    [p95(result), errors(result)].iter().all(|measure| measure.state == State::Passed)
}

pub(super) async fn load(trial: &Trial<'_>) -> Outcome {
    let mut all = LoadResult::default();
    for piece in 0..trial.plan.pieces {
        trial.step(Phase::Load, piece, trial.plan.pieces);
        all.add(trial.load(LoadWork::Probe, RATE, PIECE).await?);
    }
    let (p95, errors) = (p95(&all), errors(&all));
    let summary =
        format!("{RATE} probes a second: p95 {} ms, {} % errors", number(p95.value), number(errors.value));
    let hint = "`longshore top` shows busy hosts, and `longshore metrics` the times of log syncs and engines";
    Ok(PhaseReport::judged(Phase::Load, vec![p95, errors], summary, hint)
        .with_latencies("probe", &all.latencies_us))
}

/// The vitals once engines answer no more probes. An interrupted validation may have left some.
async fn at_rest(trial: &Trial<'_>) -> Outcome<Vec<NodeVitals>> {
    let mut before = trial.vitals().await?;
    loop {
        Runtime::sleep(REST).await;
        let now = trial.vitals().await?;
        if between(&before, &now, |node| node.probes).0 == 0 {
            return Ok(now);
        }
        *trial.waits_for.lock() = "the end of the probes of another client".to_owned();
        before = now;
    }
}

pub(super) async fn stress(trial: &Trial<'_>) -> Outcome {
    trial.step(Phase::Stress, 0, 1);
    let (crowd, before) = (trial.plan.crowd, at_rest(trial).await?);
    let request =
        LoadRequest { work: LoadWork::Probe, through: trial.nodes(), local: false, count: crowd, over_ms: 0 };
    // Not repeated: engines would count the probes of both tries.
    let result = trial.fleet.load(&request).await.map_err(|error| error.to_string())?;
    // The records count attempts. This is the nodes' own count, which does not trust them.
    let (answered, _) = between(&before, &trial.vitals().await?, |node| node.probes);
    let twice = u64::from(result.repeated).max(answered.saturating_sub(crowd.into()));
    let ended = Measure::exact("succeeded", result.latencies_us.len() as u32, "").at_least(crowd.into());
    let measures = vec![
        Measure { note: result.error.clone().unwrap_or_default(), ..ended },
        Measure::exact("lost", result.lost, "").at_most(0.0),
        Measure::exact("run twice", twice as u32, "").at_most(0.0),
    ];
    let slowest = number(in_ms(&result.latencies_us).fold(0.0, f64::max) / 1e3);
    let summary = format!("{crowd} probes at once: all ended within {slowest} s, none twice");
    let hint =
        "see `longshore events`; if no host or engine has failed, report this with `longshore debug bundle`";
    Ok(PhaseReport::judged(Phase::Stress, measures, summary, hint)
        .with_latencies("probe", &result.latencies_us))
}
