//! `longshore validate`: tests under load whether the fleet is ready for production.

mod baselines;
mod render;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::FutureExt;

use self::baselines::{BaselineArgs, CompareArgs};
use self::render::Progress;
use super::args::{FormatArgs, GlobalArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::new_file::NewFile;
use super::output;
use super::terminal::Terminal;
use longshore_api::config::units::parse_duration;
use longshore_api::validation::{self, Phase, Plan, Profile, Report, Verdict};

const ENDURANCE: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(60)..=Duration::from_secs(24 * 3_600);
const CALLER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct ValidateArgs {
    #[command(subcommand)]
    command: Option<ValidateCommand>,
    /// Which phases to run [default: default, or full if another option needs it]
    #[arg(long, value_enum)]
    profile: Option<Profile>,
    /// Only this phase; can be repeated. The verdict is at best inconclusive
    #[arg(long = "phase", value_enum, value_name = "PHASE", value_delimiter = ',')]
    phases: Vec<Phase>,
    /// Duration of the endurance phase, from 1m to 24h [default: 10m]
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_endurance)]
    endurance: Option<Duration>,
    /// Rounds of the baseline phase, of 5 s each
    #[arg(long, value_name = "N", default_value_t = Plan::default().rounds, value_parser = clap::value_parser!(u32).range(3..=200))]
    rounds: u32,
    /// Kill this node's process in the failover phase. Only its service manager starts it again
    #[arg(long, value_name = "NODE")]
    kill: Option<String>,
    /// Write the report to this .json or .html file; can be repeated
    #[arg(long = "report", value_name = "FILE", value_parser = parse_report)]
    reports: Vec<PathBuf>,
    /// Exit with 1 also if the fleet is ready with warnings
    #[arg(long)]
    strict: bool,
    /// Show the phases, their durations and what they may disturb; do nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: FormatArgs,
}

#[derive(Debug, Subcommand)]
enum ValidateCommand {
    /// Compare a report with the fleet's baseline
    #[command(after_help = "\
Examples:
  longshore validate compare report.json

Exit codes: 1 something is slower, 5 the baseline has too few results or the report too much noise")]
    Compare(CompareArgs),
    /// List, set and export what earlier validations have measured
    #[command(after_help = "\
Examples:
  longshore validate baseline
  longshore validate baseline set report.json
  longshore validate baseline export > baselines.json")]
    Baseline(BaselineArgs),
}

fn parse_endurance(text: &str) -> Result<Duration, String> {
    Some(parse_duration(text)?)
        .filter(|it| ENDURANCE.contains(it))
        .ok_or_else(|| "it must be from 1m to 24h".to_owned())
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(wanted))
}

fn parse_report(text: &str) -> Result<PathBuf, String> {
    let is_known = ["json", "html", "htm"].iter().any(|known| has_extension(Path::new(text), known));
    is_known.then(|| text.into()).ok_or_else(|| "its name must end with .json or .html".to_owned())
}

impl ValidateArgs {
    fn plan(&self) -> Result<Plan, CliError> {
        let needed = [
            (self.kill.is_some(), Phase::Failover, "--kill"),
            (self.endurance.is_some(), Phase::Endurance, "--for"),
        ];
        let needs_full =
            needed.iter().any(|(is, ..)| *is) || self.phases.iter().any(|phase| *phase > Phase::Leak);
        let profile = self.profile.unwrap_or(if needs_full { Profile::Full } else { Profile::Default });
        if needs_full && profile != Profile::Full {
            let error =
                CliError::new(Exit::Usage, "scaling, failover and endurance are not in the default profile");
            return Err(error.hint("use --profile full"));
        }
        let (usual, only, kill) = (Plan::default(), self.phases.clone(), self.kill.clone());
        let plan = Plan {
            profile,
            only,
            kill,
            rounds: self.rounds,
            endurance: self.endurance.unwrap_or(usual.endurance),
            ..usual
        };
        match needed.iter().find(|(is, phase, _)| *is && !plan.includes(*phase)) {
            Some((_, phase, option)) => {
                Err(CliError::new(Exit::Usage, format!("{option} needs --phase {}", phase.name())))
            }
            None => Ok(plan),
        }
    }
}

pub(super) fn validate(
    global: &GlobalArgs,
    args: ValidateArgs,
    terminal: &mut Terminal,
) -> Result<(), CliError> {
    match args.command {
        Some(ValidateCommand::Compare(args)) => {
            CliContext::with(global, terminal, async |cli| baselines::compare(cli, args).await)
        }
        Some(ValidateCommand::Baseline(args)) => {
            CliContext::with(global, terminal, async |cli| baselines::baseline(cli, args).await)
        }
        None if args.dry_run => terminal.print(&render::plan(&args.plan()?, args.output.format)),
        None => {
            let plan = args.plan()?;
            // Before minutes of work.
            args.reports.iter().try_for_each(|path| {
                NewFile::create(path).map(drop).map_err(|error| unwritable(path, &error))
            })?;
            CliContext::with(global, terminal, async |cli| run(cli, plan, &args).await)
        }
    }
}

fn unwritable(path: &Path, error: &std::io::Error) -> CliError {
    CliError::new(Exit::Usage, format!("cannot write {}: {error}", path.display()))
}

fn save(report: &Report, path: &Path) -> std::io::Result<()> {
    let text = if has_extension(path, "json") { output::json(report) } else { validation::html(report) };
    let file = NewFile::create(path)?;
    (&file).write_all(text.as_bytes())?;
    file.commit(true)
}

async fn run(cli: &mut CliContext<'_>, plan: Plan, args: &ValidateArgs) -> Result<(), CliError> {
    let caller = cli.client.clone().with_reply_timeout(CALLER_TIMEOUT).caller().await;
    let plan = Plan { by: caller.map_or_else(|_| "a client".to_owned(), |caller| caller.name), ..plan };
    let (sender, mut events) = tokio::sync::mpsc::unbounded_channel();
    let (mut progress, mut is_interrupted) = (Progress::new(&plan, args.output.format), false);
    let CliContext { client, terminal, interrupt, .. } = cli;
    let report = {
        let on = |event| drop(sender.send(event));
        let mut validating =
            Box::pin(validation::validate(client, &plan, &on, interrupt.map(|()| is_interrupted = true)));
        loop {
            tokio::select! {
                biased;
                Some(event) = events.recv() => progress.show(&event, terminal),
                report = &mut validating => break report,
            }
        }
    };
    while let Ok(event) = events.try_recv() {
        progress.show(&event, terminal);
    }
    let report = report?;
    let saved = args
        .reports
        .iter()
        .try_for_each(|path| save(&report, path).map_err(|error| unwritable(path, &error)));
    cli.show(args.output.format, &report, render::verdict)?;
    saved?;
    match report.verdict {
        _ if is_interrupted => Err(CliError::quiet(Exit::Interrupted)),
        Verdict::Ready => Ok(()),
        Verdict::ReadyWithWarnings if !args.strict => Ok(()),
        Verdict::ReadyWithWarnings | Verdict::NotReady => Err(CliError::quiet(Exit::Failed)),
        Verdict::Inconclusive => Err(CliError::quiet(Exit::Partial)),
    }
}
