//! The phases health and security, which judge what `doctor` finds.

use super::plan::Phase;
use super::report::{Measure, PhaseReport, State, is_error};
use crate::types::{Checkup, Finding};

/// Whether a node that has just started, or an election, cannot explain anything in it.
pub(super) fn is_settled(checkup: &Checkup) -> bool {
    checkup.unknown.is_empty() && !checkup.findings.iter().any(|it| is_error(it) && !it.security)
}

pub(super) fn judge(phase: Phase, checkup: &Checkup) -> PhaseReport {
    let is_security = phase == Phase::Security;
    let findings: Vec<Finding> =
        checkup.findings.iter().filter(|it| it.security == is_security).cloned().collect();
    let codes = |errors: bool| -> Vec<&str> {
        findings.iter().filter(|it| !it.muted && is_error(it) == errors).map(|it| it.code.as_str()).collect()
    };
    let (errors, warnings, unknown) = (codes(true), codes(false), &checkup.unknown);
    let mut report = match (findings.iter().find(|it| is_error(it)), unknown.first()) {
        (Some(first), _) => PhaseReport {
            hint: if first.remedy.is_empty() { first.what.clone() } else { first.remedy.clone() },
            nodes: first.nodes.clone(),
            ..PhaseReport::new(phase, State::Failed, errors.join(", "))
        },
        (None, Some(first)) => PhaseReport {
            hint: "see `longshore doctor` and `longshore node ls`".to_owned(),
            nodes: unknown.iter().map(|it| it.node.clone()).collect(),
            ..PhaseReport::new(phase, State::Unknown, format!("cannot examine {}: {}", first.node, first.why))
        },
        _ if is_security && !checkup.security_checked => {
            PhaseReport::new(phase, State::Skipped, "this needs the permission admin")
        }
        _ if warnings.is_empty() => PhaseReport::new(phase, State::Passed, "no problems"),
        _ => PhaseReport::new(phase, State::Passed, format!("warnings: {}", warnings.join(", "))),
    };
    report.measures = vec![
        Measure::exact("errors", errors.len() as u32, "").at_most(0.0),
        Measure::exact("warnings", warnings.len() as u32, ""),
        Measure::exact("nodes examined", checkup.nodes.saturating_sub(unknown.len() as u32), ""),
    ];
    PhaseReport { findings, ..report }
}
