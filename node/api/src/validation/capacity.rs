//! The phase scaling: how many probes one node carries, and all nodes together.

use std::collections::BTreeMap;
use std::time::Duration;

use super::load::{is_carried, p95};
use super::plan::Phase;
use super::report::{Chart, Measure, PhaseReport};
use super::trial::{Outcome, Trial, between};
use crate::types::*;

const FIRST_RATE: u32 = 25;
/// The last rate is 3,200 a second for each node.
const STEPS: u32 = 8;
const STEP: Duration = Duration::from_secs(3);
/// What each of N nodes must carry of the load of a single one, in percent.
const EFFICIENCY_PERCENT: u32 = 80;

/// The steps up to the first that was too much.
#[derive(Debug, Default)]
struct Climb {
    /// The highest rate that was carried, as were all below it.
    rate: u32,
    p95_ms: Vec<f64>,
    /// At the last step, engines took longer than the claim and the report together.
    engines_limit: bool,
}

/// `first`: the first rate. `done`: steps of the phase before these.
async fn climb(trial: &Trial<'_>, through: &[String], first: u32, done: u32) -> Outcome<Climb> {
    let mut climb = Climb::default();
    for step in 0..STEPS {
        trial.step(Phase::Scaling, done + step, 2 * STEPS);
        let (rate, before) = (first << step, trial.vitals().await?);
        let request = LoadRequest {
            through: through.to_vec(),
            local: true,
            ..trial.request(LoadWork::Probe, rate, STEP)
        };
        let (result, after) = (trial.send(&request).await?, trial.vitals().await?);
        climb.p95_ms.push(p95(&result).value);
        if !is_carried(&result) {
            let (engine, commit) =
                (between(&before, &after, |it| it.probes).1, between(&before, &after, |it| it.commits).1);
            climb.engines_limit = engine.zip(commit).is_some_and(|(engine, commit)| engine > 2.0 * commit);
            break;
        }
        climb.rate = rate;
    }
    Ok(climb)
}

pub(super) async fn scaling(trial: &Trial<'_>) -> Outcome {
    let workers = trial.workers();
    let nodes = workers.len() as u32;
    let one = climb(trial, workers.get(..1).ok_or("no engine is left")?, FIRST_RATE, 0).await?;
    // With these rates, all nodes must reach the same step as one.
    let together = |rate: u32| rate * nodes * EFFICIENCY_PERCENT / 100;
    let all = climb(trial, &workers, together(FIRST_RATE), STEPS).await?;
    let (wanted, limit) = match one.engines_limit {
        true => (together(one.rate), "the engines are the limit"),
        false => (together(FIRST_RATE), "the engines are not the limit"),
    };
    let measures = vec![
        Measure::exact("one node", one.rate, "probes/s").at_least(FIRST_RATE.into()),
        Measure {
            note: limit.to_owned(),
            ..Measure::exact("all nodes", all.rate, "probes/s").at_least(wanted.into())
        },
    ];
    let summary =
        format!("one node carries {} probes a second, and {nodes} carry {}; {limit}", one.rate, all.rate);
    let hint = "`longshore top` shows a slow host, or one that leads too many groups";
    let lines = BTreeMap::from([
        (format!("one node, from {FIRST_RATE}/s"), one.p95_ms),
        (format!("all nodes, from {}/s", together(FIRST_RATE)), all.p95_ms),
    ]);
    let charts =
        vec![Chart { name: "p95 while the rate doubles".to_owned(), unit: "ms", step: "step", lines }];
    Ok(PhaseReport { charts, nodes: workers, ..PhaseReport::judged(Phase::Scaling, measures, summary, hint) })
}
