//! The page that `--html` writes.

use longshore_api::what_if::timeline::*;

use crate::result::{RunResult, Verdict};
use crate::story::{fates_table, timeline};

/// What is shown of the time before a violation.
const LEAD_MS: i64 = 45_000;

/// It begins with the violation, if there is one.
pub(super) fn page(result: &RunResult, reproduce: &str) -> Page {
    let (plan, verdict) = (&result.plan, result.verdict());
    let broken_at = result.violation.as_ref().map(|it| (it.at_ns / 1_000_000) as i64);
    let whole = timeline(&result.story, plan, broken_at, result.virtual_ms as i64);
    let title = match (&result.violation, verdict) {
        (Some(it), _) => format!("The promise “{}” is broken", it.checker),
        (None, Verdict::Pass) => format!("{}: every promise is kept", plan.profile),
        (None, _) => format!("{}: {}", plan.profile, verdict.name()),
    };
    let planted = plan
        .mutant
        .as_ref()
        .and_then(|name| crate::mutants::find(name).ok())
        .map(|it| format!("This run has a planted bug: {}.", it.description));
    let is_allowed = verdict == Verdict::Pass && !result.story.losses.is_empty();
    let allowed =
        is_allowed.then(|| "A failover or a restore loses the writes since its recovery point.".to_owned());
    let sentences = [
        result.violation.as_ref().map(|it| it.what.clone()),
        result.harness_error.clone(),
        planted,
        plan.description.clone(),
        allowed,
    ];
    let from = whole.from.max(if result.violation.is_some() { whole.to - LEAD_MS } else { whole.from });
    let first = Section {
        title,
        is_bad: verdict != Verdict::Pass,
        sentences: sentences.into_iter().flatten().collect(),
        table: fates_table(&result.projects),
        timeline: Some(Timeline { from, ..whole.clone() }),
        notes: vec![format!("A simulated fleet. Repeat the run with: {reproduce}")],
        advice: Vec::new(),
    };
    let rest = (from > whole.from).then(|| Section {
        title: "The whole run".to_owned(),
        timeline: Some(whole),
        ..Section::default()
    });
    Page { sections: [first].into_iter().chain(rest).collect() }
}
