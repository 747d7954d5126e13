//! `longshore-sim replay --shrink`: runs the smaller plans in child processes, for a limited time.

use std::cell::{Cell, RefCell};
use std::path::Path;

use futures_util::future::LocalBoxFuture;
use longshore_core::Runtime;
use serde::Serialize;

use super::args::{Format, ReplayArgs};
use super::error::{CliError, interruptible};
use super::run::build_digest;
use super::{Console, Harness, execute, output, report};
use crate::batch::child::ChildRunner;
use crate::batch::shrink::{FailureTest, Signature, shrink};
use crate::capsule::Capsule;
use crate::plan::Plan;
use crate::result::{RunResult, Verdict};
use crate::story::describe;

struct Trials<'a, 'b> {
    children: ChildRunner,
    capsule: &'a Capsule,
    /// The children get their plans in files there.
    folder: &'a Path,
    tried: Cell<u64>,
    /// The smallest failure so far.
    best: RefCell<Option<RunResult>>,
    has_failed: tokio::sync::Notify,
    console: RefCell<&'a mut Console<'b>>,
}

impl Trials<'_, '_> {
    async fn failure_of(&self, plan: &Plan) -> Option<RunResult> {
        let file = self.folder.join(self.tried.replace(self.tried.get() + 1).to_string());
        if let Err(error) = std::fs::write(&file, output::json(plan)) {
            self.console.borrow_mut().report(&format!("warning: cannot write {}: {error}\n", file.display()));
            return None;
        }
        let ran = self
            .children
            .run(&["--plan", &file.to_string_lossy(), "--capsule", "none"].map(str::to_owned))
            .await;
        let result = ran.result().cloned().unwrap_or_else(|| RunResult {
            harness_error: self.capsule.harness_error.clone(),
            ..RunResult::empty(plan.clone())
        });
        let [wanted, found] = [&self.capsule.violation, &result.violation]
            .map(|it| Some(Signature::of(it.as_ref()?, &self.capsule.plan)));
        let is_same = wanted == found && (wanted.is_some() || ran.verdict() == Verdict::Harness);
        is_same.then_some(result)
    }
}

impl FailureTest for Trials<'_, '_> {
    fn failure<'a>(&'a self, plan: &'a Plan) -> LocalBoxFuture<'a, Option<RunResult>> {
        Box::pin(self.failure_of(plan))
    }

    fn keep(&self, failure: RunResult) {
        let faults = output::count(failure.plan.faults.len() as u64, "fault");
        self.best.replace(Some(failure));
        self.has_failed.notify_one();
        self.console.borrow_mut().report(&format!("try {}: still fails with {faults}\n", self.tried.get()));
    }
}

#[derive(Serialize)]
struct ShrinkReport<'a> {
    capsule: &'a Path,
    tried: u64,
    faults_before: usize,
    faults: usize,
    /// The time was up.
    is_cut_short: bool,
    result: &'a RunResult,
}

pub(super) fn shrink_capsule(
    harness: &Harness,
    args: &ReplayArgs,
    capsule: &Capsule,
    console: &mut Console<'_>,
) -> Result<Verdict, CliError> {
    if capsule.violation.is_none() && capsule.harness_error.is_none() {
        return Err(CliError::new("the capsule contains no failure to shrink"));
    }
    let output = args.output.clone().unwrap_or_else(|| args.capsule.with_extension("small.json"));
    execute::can_be_written(&output)?;
    let folder = tempfile::tempdir().map_err(|error| CliError::unwritable(&std::env::temp_dir(), &error))?;
    let children = ChildRunner { program: harness.program.clone(), timeout: args.children.timeout };
    let (tried, best, has_failed) = Default::default();
    let trials = Trials {
        children,
        capsule,
        folder: folder.path(),
        tried,
        best,
        has_failed,
        console: RefCell::new(console),
    };
    let search = async {
        // The time counts once the failure has been repeated.
        let limit = async {
            trials.has_failed.notified().await;
            Runtime::sleep(args.limit).await;
        };
        tokio::select! {
            biased;
            () = shrink(&capsule.plan, capsule.violation.as_ref(), &trials, args.children.jobs()) => false,
            () = limit => true,
        }
    };
    let is_cut_short = interruptible(async |stop| {
        tokio::select! {
            biased;
            () = stop => Err(CliError::interrupted()),
            ended = search => Ok(ended),
        }
    })??;
    let (Some(result), tried) = (trials.best.take(), trials.tried.get()) else {
        return Err(CliError::new("the capsule's plan no longer fails in the same way")
            .hint("`longshore-sim replay` without --shrink shows its outcome"));
    };
    Capsule::of(&result, &build_digest()?)
        .write(&output)
        .map_err(|error| CliError::unwritable(&output, &error))?;
    let (faults_before, faults) = (capsule.plan.faults.len(), result.plan.faults.len());
    let report =
        ShrinkReport { capsule: &output, tried, faults_before, faults, is_cut_short, result: &result };
    console.print(&if args.format.format == Format::Json { output::json(&report) } else { text(&report) })?;
    Ok(result.verdict())
}

fn text(
    ShrinkReport { capsule, tried, faults_before, faults, is_cut_short, result }: &ShrinkReport<'_>,
) -> String {
    let mut text =
        format!("{faults} of {faults_before} faults remain after {tried} tries: {}\n", capsule.display());
    text.extend(
        result.plan.faults.iter().map(|it| format!("  {:>8} ms  {}\n", it.at_ms, describe(&it.fault))),
    );
    text.extend(result.violation.iter().map(|it| report::violation(it) + "\n"));
    text.extend(is_cut_short.then(|| {
        format!("the time is up; go on with: longshore-sim replay {} --shrink\n", capsule.display())
    }));
    text
}
