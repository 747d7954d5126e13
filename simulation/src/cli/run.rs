//! `longshore-sim run`: runs one seed in this process.

use std::path::{Path, PathBuf};

use super::args::{Format, ProfileChoice, RunArgs};
use super::error::CliError;
use super::{Console, Harness, execute, output, report};
use crate::batch::child::Report;
use crate::capsule::{Capsule, this_build};
use crate::mutants;
use crate::plan::Plan;
use crate::plan::fair::check_fairness;
use crate::plan::profile::Profile;
use crate::result::{RunResult, Verdict};

/// Value of `--capsule` that disables the capsule.
const NONE: &str = "none";

pub(super) fn run(harness: &Harness, args: &RunArgs, console: &mut Console<'_>) -> Result<Verdict, CliError> {
    let (plan, reproduce) = plan(args)?;
    plan.check().map_err(|what| CliError::new(format!("invalid plan: {what}")))?;
    if let Err(what) = check_fairness(&plan) {
        console.report(&format!("warning: even a correct fleet cannot survive this plan: {what}\n"));
    }
    let capsule = match &args.capsule {
        Some(path) if path == Path::new(NONE) => None,
        Some(path) => {
            execute::can_be_written(path)?;
            Some(path.clone())
        }
        None => Some(PathBuf::from(format!("longshore-sim-{}.json", plan.seed))),
    };
    args.show.check()?;
    let trace = execute::create(args.trace.as_deref())?;
    let result = execute::execute(harness.simulate, &plan, trace);
    args.show.draw(&result, &reproduce)?;
    report_result(result, capsule, reproduce, args, console)
}

fn plan(args: &RunArgs) -> Result<(Plan, String), CliError> {
    if let Some(path) = &args.plan {
        let text = std::fs::read(path)
            .map_err(|error| CliError::new(format!("cannot read {}: {error}", path.display())))?;
        let mut plan: Plan = serde_json::from_slice(&text)
            .map_err(|error| CliError::new(format!("{} is not a valid plan: {error}", path.display())))?;
        let mut reproduce = format!("longshore-sim run --plan {}", path.display());
        if let Some(seed) = args.seed {
            plan.seed = seed;
            reproduce.push_str(&format!(" --seed {seed}"));
        }
        if let Some(name) = &args.what.mutant {
            plan.mutant = Some(mutants::find(name)?.name.to_owned());
            reproduce.push_str(&format!(" --mutant {name}"));
        }
        return Ok((plan, reproduce));
    }
    let seed = args.seed.expect("clap requires a seed or a plan");
    let profile = args.profile.unwrap_or(Profile::Swarm);
    let mut request = args.what.requests(ProfileChoice::One(profile), args.transport)?.remove(0);
    request.flip_payload = args.flip_payload;
    Ok((request.plan(seed), request.reproduce(seed)))
}

/// Prints the report of a run. Writes a capsule if the run failed.
pub(super) fn report_result(
    result: RunResult,
    capsule: Option<PathBuf>,
    reproduce: String,
    args: &RunArgs,
    console: &mut Console<'_>,
) -> Result<Verdict, CliError> {
    let verdict = result.verdict();
    let failed = !matches!(verdict, Verdict::Pass | Verdict::Undecided);
    let capsule = capsule.filter(|_| failed);
    let mut build = None;
    if let Some(path) = &capsule {
        let digest = build_digest()?;
        Capsule::of(&result, &digest).write(path).map_err(|error| CliError::unwritable(path, &error))?;
        build = Some(digest);
    }
    let report = Report { verdict, capsule, reproduce, result };
    console.print(&match args.format.format {
        Format::Json => output::json(&report),
        Format::Text => report::report(&report, build.as_deref(), args.show.details),
    })?;
    Ok(verdict)
}

pub(super) fn build_digest() -> Result<String, CliError> {
    this_build().map_err(|error| CliError::new(format!("cannot read this program's own file: {error}")))
}
