//! `longshore-sim replay`: repeats a failed run.

use serde::Serialize;

use super::args::{Format, ReplayArgs};
use super::error::CliError;
use super::run::build_digest;
use super::shrink::shrink_capsule;
use super::{Console, Harness, execute, output, report};
use crate::batch::child::Report;
use crate::capsule::{Capsule, Replayed};
use crate::result::Verdict;

pub(super) fn replay(
    harness: &Harness,
    args: &ReplayArgs,
    console: &mut Console<'_>,
) -> Result<Verdict, CliError> {
    let capsule = Capsule::read(&args.capsule)?;
    if let Some(mutant) = &capsule.plan.mutant {
        crate::mutants::find(mutant)?;
    }
    args.show.check()?;
    if args.shrink {
        return shrink_capsule(harness, args, &capsule, console);
    }
    let trace = execute::create(args.trace.as_deref())?;
    let result = execute::execute(harness.simulate, &capsule.plan, trace);
    let build = build_digest()?;
    let compared = ReplayReport {
        replayed: capsule.compare(&result),
        same_build: capsule.build == build,
        report: Report {
            verdict: result.verdict(),
            capsule: None,
            reproduce: format!("longshore-sim replay {}", args.capsule.display()),
            result,
        },
    };
    args.show.draw(&compared.report.result, &compared.report.reproduce)?;
    console.print(&match args.format.format {
        Format::Json => output::json(&compared),
        Format::Text => {
            format!(
                "{}{}\n",
                report::report(&compared.report, Some(&build), args.show.details),
                compared.describe(&capsule)
            )
        }
    })?;
    Ok(compared.verdict())
}

/// The report of a replay.
#[derive(Debug, Serialize)]
struct ReplayReport {
    replayed: Replayed,
    same_build: bool,
    #[serde(flatten)]
    report: Report,
}

impl ReplayReport {
    /// If the same build produces another trace, the simulation is not deterministic, and the
    /// outcome proves nothing.
    fn verdict(&self) -> Verdict {
        if self.same_build && self.replayed != Replayed::Same {
            Verdict::Harness
        } else {
            self.report.verdict
        }
    }

    fn describe(&self, capsule: &Capsule) -> String {
        match (self.replayed, self.same_build) {
            (Replayed::Same, _) => "replayed: the trace is identical to that of the capsule".to_owned(),
            (_, true) => format!(
                "NOT replayed: this build wrote the capsule with trace {} over {} events, so the simulation \
                 is not deterministic",
                capsule.trace.hash, capsule.trace.events
            ),
            (Replayed::OtherTrace, false) => {
                format!("another build wrote the capsule ({}), but the failure is the same", capsule.build)
            }
            (Replayed::OtherOutcome, false) => {
                let before =
                    capsule.violation.as_ref().map_or_else(|| "no violation".into(), report::violation);
                format!("another build wrote the capsule ({}), with another outcome: {before}", capsule.build)
            }
        }
    }
}
