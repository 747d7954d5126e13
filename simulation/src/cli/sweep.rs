//! `longshore-sim sweep`: runs many seeds.

use super::args::{Format, SweepArgs};
use super::error::CliError;
use super::progress::Progress;
use super::run::build_digest;
use super::{Console, Harness, output, report};
use crate::batch::child::ChildRunner;
use crate::batch::results::{Record, Results};
use crate::batch::sweep::{Summary, Sweep};
use crate::plan::TransportKind;
use crate::random;
use crate::request::Request;
use crate::result::{VERSION, Verdict};

pub(super) fn sweep(
    harness: &Harness,
    args: &SweepArgs,
    console: &mut Console<'_>,
) -> Result<Verdict, CliError> {
    let requests = args.what.requests(args.profile, args.transport)?;
    requests[0].plan(0).description.iter().for_each(|it| console.report(&format!("{it}\n")));
    let quic_percent = args.quic_percent;
    // Options depend on the seed only, so each part of a range gives the same results as the whole.
    let request = |seed: u64| {
        let mut request: Request = requests[(seed % requests.len() as u64) as usize].clone();
        if let Some(percent) = quic_percent {
            request.transport = Some(transport(seed, percent));
        }
        request
    };
    std::fs::create_dir_all(&args.capsules).map_err(|error| CliError::unwritable(&args.capsules, &error))?;
    let build = build_digest()?;
    let mut results = Results::open(&args.results, VERSION, &build)?;
    let children = ChildRunner { program: harness.program.clone(), timeout: args.children.timeout };
    let sweep = Sweep {
        children: &children,
        seeds: args.seeds,
        request: &request,
        jobs: args.children.jobs(),
        build: &build,
        capsules: args.capsules.clone(),
        keep: args.keep,
    };
    let to_run = sweep.seeds_to_run(&results).len() as u64;
    if to_run < args.seeds.count() {
        let with_result = output::count(args.seeds.count() - to_run, "seed");
        console.report(&format!(
            "{with_result} of {} already have results in {}\n",
            args.seeds,
            args.results.display()
        ));
    }
    let mut progress = Progress::new(to_run, "seeds", console);
    let mut failed = 0;
    let ran = super::error::interruptible(async |stop| {
        let mut on_result = |record: &Record, _left: u64| {
            if record.verdict != Verdict::Pass {
                failed += 1;
                progress.note(&failure(record), console);
            }
            progress.advance(&format!("{failed} did not pass"), console);
        };
        sweep.run(&mut results, stop, &mut on_result).await
    })?;
    progress.finish();
    ran?;
    let summary = sweep.summary(&results);
    console.print(&match args.format.format {
        Format::Json => output::json(&summary),
        Format::Text => text(&summary, args),
    })?;
    if summary.ran < summary.seeds {
        console.report("interrupted; repeat the command to continue\n");
        return Err(CliError::interrupted());
    }
    Ok(summary.verdict())
}

fn transport(seed: u64, quic_percent: u8) -> TransportKind {
    use rand::RngExt;
    let drawn: u8 = random::stream(seed, "sweep/transport").random_range(0..100);
    if drawn < quic_percent { TransportKind::Quic } else { TransportKind::Memory }
}

/// A line about a seed that did not pass.
fn failure(record: &Record) -> String {
    let why = match (&record.violation, &record.harness_error) {
        (Some(violation), _) => report::violation(violation),
        (None, Some(error)) => error.clone(),
        (None, None) => format!("{} undecided", record.undecided),
    };
    let capsule = record.capsule.as_ref().map_or_else(String::new, |path| format!("; {}", path.display()));
    let why = why.replace('\n', " ");
    format!("seed {} ({}): {}: {why}{capsule}", record.seed, record.what, record.verdict.name())
}

fn text(summary: &Summary, args: &SweepArgs) -> String {
    let mut text = format!(
        "{} of {}: {} passed, {} safety, {} liveness, {} harness, {} undecided\n",
        output::number(summary.ran),
        output::count(summary.seeds, "seed"),
        output::number(summary.passed),
        summary.safety,
        summary.liveness,
        summary.harness,
        summary.undecided,
    );
    let speed = summary.virtual_ms as f64 / summary.cpu_ms.max(1) as f64;
    text.push_str(&output::fields(&[
        (
            "time",
            format!(
                "{} virtual, {} CPU: {speed:.0} virtual seconds per CPU second",
                output::time(summary.virtual_ms),
                output::time(summary.cpu_ms)
            ),
        ),
        ("elections", output::number(summary.elections)),
        (
            "seeds with",
            format!(
                "an election {}, a crash {}, a partition {}",
                output::number(summary.with_election),
                output::number(summary.with_crash),
                output::number(summary.with_partition)
            ),
        ),
        ("faults", output::counts(&summary.faults)),
        (
            "excused",
            if summary.excused.is_empty() { "nothing".to_owned() } else { output::counts(&summary.excused) },
        ),
        ("operations", output::number(summary.calls)),
        ("events", output::number(summary.events)),
        ("results", args.results.display().to_string()),
    ]));
    for record in &summary.failures {
        text.push_str(&failure(record));
        text.push('\n');
    }
    text
}
