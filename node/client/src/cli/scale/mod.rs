//! `longshore scale`: copies that follow the load. Also `op scale`.

mod explain;
mod history;
mod load_file;
mod plot;
mod resize;
mod trial;

use std::time::Duration;

use clap::{Args, Subcommand};
use longshore_model::scaling::{COPIES_MAX, LOAD_MAX};

pub(super) use resize::{ResizeArgs, check_started, resize, until_up};

use super::args::{FormatArgs, GlobalArgs, ListArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::terminal::Terminal;
use longshore_api::config::units::parse_duration;
use longshore_api::types::*;

#[derive(Debug, Subcommand)]
pub(super) enum ScaleCommand {
    #[command(flatten)]
    Fleet(FleetCommand),
    /// Show what the rule, the forecast and the detector of anomalies make of recorded loads
    #[command(after_help = "\
Each file is a table with a time and a load in each row, such as 2026-03-01 14:00:00,1840. \
It needs no fleet, and changes nothing.

Examples:
  longshore scale try load.csv
  longshore scale try load.csv --min 2 --max 20 --load 100 --forecast on
  longshore scale try *.csv --format json")]
    Try(trial::TryArgs),
}

#[derive(Debug, Subcommand)]
pub(super) enum FleetCommand {
    /// Scale a service by its load, or change how
    #[command(after_help = "\
A new policy needs --max, and one of --cpu, --memory and --load. Other settings stay as they are.

Examples:
  longshore scale set web --min 2 --max 20 --cpu 70%
  longshore scale set worker --max 50 --load 100 --down-after 30m
  longshore scale set web --forecast on")]
    Set(SetArgs),
    /// Report the load of all containers together, for a policy with --load; it counts for 60 s
    #[command(after_help = "\
Examples:
  longshore scale report worker 1840")]
    Report {
        /// Name or id of the service
        #[arg(value_name = "SERVICE")]
        run: String,
        /// Any measure that grows with the work, such as requests per second or waiting jobs
        #[arg(value_parser = parse_load, allow_negative_numbers = true)]
        load: f64,
    },
    /// Explain the number of a service's replicas
    #[command(after_help = "\
Examples:
  longshore scale explain web")]
    Explain(RunArgs),
    /// Plot the load and the replicas of a service, and list its changes and anomalies
    #[command(after_help = "\
Examples:
  longshore scale history web
  longshore scale history web --since 7d")]
    History {
        #[command(flatten)]
        run: RunArgs,
        /// How far to look back; loads are kept for 28 days
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1d")]
        since: Duration,
    },
    /// List the services that scale by load
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Keep the number of replicas as it is, and allow scaling by hand
    Pause(RunArgs),
    /// Let a paused policy decide again
    Resume(RunArgs),
    /// Remove the policy of a service; its containers stay
    #[command(alias = "remove")]
    Rm(RunArgs),
}

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// Name or id of the service, as listed by `longshore op runs`
    #[arg(value_name = "SERVICE")]
    run: String,
    #[command(flatten)]
    format: FormatArgs,
}

/// The settings that `set` and `try` share.
#[derive(Debug, Clone, Copy, Args)]
struct RuleArgs {
    /// Fewest replicas [default: 1]
    #[arg(long, value_name = "N", value_parser = parse_copies)]
    min: Option<u16>,
    /// Most replicas
    #[arg(long, value_name = "N", value_parser = parse_copies)]
    max: Option<u16>,
    /// The load that one container should have, in your own unit; it counts as 70 % of its
    /// capacity
    #[arg(long, value_name = "LOAD", value_parser = parse_load)]
    load: Option<f64>,
    /// Time between two steps up, unless the containers are full [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    up_after: Option<Duration>,
    /// Time for which fewer replicas must have been enough before a step down [default: 15m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    down_after: Option<Duration>,
    /// What forecasts do [default: watch]
    #[arg(long, value_enum, value_name = "MODE", ignore_case = true)]
    forecast: Option<Forecasting>,
}

#[derive(Debug, Args)]
pub(super) struct SetArgs {
    /// The share of its --cpus that each container should use, such as 70%
    #[arg(long, value_name = "PERCENT", value_parser = parse_share, conflicts_with_all = ["memory", "load"])]
    cpu: Option<f64>,
    /// The share of its --memory that each container should use, such as 80%
    #[arg(long, value_name = "PERCENT", value_parser = parse_share, conflicts_with = "load")]
    memory: Option<f64>,
    /// The requests by host name that each container should get in a second
    #[arg(long, value_name = "NUMBER", value_parser = parse_load, conflicts_with_all = ["cpu", "memory", "load"])]
    requests: Option<f64>,
    #[command(flatten)]
    rule: RuleArgs,
    /// Time after its start in which the usage of a container does not count [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    warmup: Option<Duration>,
    #[command(flatten)]
    run: RunArgs,
}

fn parse_copies(text: &str) -> Result<u16, String> {
    match text.trim().parse() {
        Ok(0) => Err("a service has at least 1 container; `longshore stop` stops all of them".to_owned()),
        Ok(copies @ ..=COPIES_MAX) => Ok(copies),
        _ => Err(format!("write a whole number from 1 to {COPIES_MAX}")),
    }
}

fn parse_load(text: &str) -> Result<f64, String> {
    let load = text.trim().parse().ok().filter(|load| (0.0..=LOAD_MAX).contains(load));
    load.ok_or_else(|| format!("write a number from 0 to {LOAD_MAX:e}, such as 1840 or 12.5"))
}

/// Without the sign, 1 and less could be a share or a percentage.
fn parse_share(text: &str) -> Result<f64, String> {
    let number = text.trim().strip_suffix('%');
    let percent = number.unwrap_or(text).trim().parse::<f64>().ok();
    let percent =
        percent.filter(|percent| (1.0..=100.0).contains(percent) && (number.is_some() || *percent > 1.0));
    percent
        .map(|percent| percent / 100.0)
        .ok_or_else(|| "write a percentage from 1% to 100%, such as 70%".to_owned())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl RuleArgs {
    fn edit(self) -> ScaleEdit {
        let Self { min, max, forecast, .. } = self;
        let (up_after_ms, down_after_ms) = (self.up_after.map(millis), self.down_after.map(millis));
        let goal = self.load.map(ScaleGoal::Load);
        ScaleEdit { min, max, goal, up_after_ms, down_after_ms, forecast, ..ScaleEdit::default() }
    }
}

pub(super) fn scale(
    global: &GlobalArgs,
    command: ScaleCommand,
    terminal: &mut Terminal,
) -> Result<(), CliError> {
    match command {
        ScaleCommand::Try(args) => trial::run(&args, terminal),
        ScaleCommand::Fleet(command) => {
            CliContext::with(global, terminal, async |cli| in_fleet(cli, command).await)
        }
    }
}

impl FleetCommand {
    fn service(&mut self) -> Option<&mut String> {
        match self {
            Self::Set(SetArgs { run, .. })
            | Self::History { run, .. }
            | Self::Explain(run)
            | Self::Pause(run)
            | Self::Resume(run)
            | Self::Rm(run) => Some(&mut run.run),
            Self::Report { run, .. } => Some(run),
            Self::Ls(_) => None,
        }
    }
}

async fn in_fleet(cli: &mut CliContext<'_>, mut command: FleetCommand) -> Result<(), CliError> {
    if let Some(name) = command.service()
        && let Some(project) = super::project_source::own_services(cli, std::slice::from_ref(name)).await
    {
        *name = format!("{}-{name}", project.name);
    }
    let paused = |paused| ScaleEdit { paused: Some(paused), ..ScaleEdit::default() };
    match command {
        FleetCommand::Set(SetArgs { cpu, memory, requests, rule, warmup, run }) => {
            let goal = cpu
                .map(ScaleGoal::Cpu)
                .or(memory.map(ScaleGoal::Memory))
                .or(requests.map(ScaleGoal::Requests))
                .or(rule.edit().goal);
            let asked = ScaleEdit { goal, warmup_ms: warmup.map(millis), ..rule.edit() };
            if asked == ScaleEdit::default() {
                return Err(CliError::new(Exit::Usage, "no setting is given")
                    .hint(format!("such as `longshore scale set {} --max 10 --cpu 70%`", run.run)));
            }
            edit(cli, run, asked).await
        }
        FleetCommand::Pause(run) => edit(cli, run, paused(true)).await,
        FleetCommand::Resume(run) => edit(cli, run, paused(false)).await,
        FleetCommand::Rm(RunArgs { run, format }) => {
            let view = cli.client.remove_scaling(&run).await?;
            cli.show(format.format, &view, |view, _| explain::policy(view))
        }
        FleetCommand::Report { run, load } => Ok(cli.client.report_load(&run, load).await.map(drop)?),
        FleetCommand::Explain(RunArgs { run, format }) => {
            let view = cli.client.inspect_scaling(&run, None).await?;
            cli.show(format.format, &view, |view, _| explain::explain(view))
        }
        FleetCommand::History { run: RunArgs { run, format }, since } => {
            let mut view = cli.client.inspect_scaling(&run, Some(millis(since))).await?;
            let first_ms = longshore_core::Runtime::unix_time_ms().saturating_sub(millis(since));
            view.decisions.retain(|decision| decision.at_ms >= first_ms);
            view.anomalies.retain(|anomaly| anomaly.at_ms >= first_ms);
            cli.show(format.format, &view, history::render)
        }
        FleetCommand::Ls(list) => {
            let all = cli.client.list_scaling().await?;
            match list.quiet {
                true => cli.print(&all.iter().map(|view| format!("{}\n", view.run)).collect::<String>()),
                false => cli.show(list.format, &all, |all, colour| explain::list(all, colour)),
            }
        }
    }
}

async fn edit(cli: &mut CliContext<'_>, args: RunArgs, edit: ScaleEdit) -> Result<(), CliError> {
    let view = cli.client.edit_scaling(&args.run, &edit).await?;
    cli.show(args.format.format, &view, |view, _| explain::policy(view))?;
    if let Some(ScaleGoal::Load(_)) = edit.goal {
        let run = args.run;
        cli.terminal
            .report(&format!("note: run `longshore scale report {run} LOAD` at least twice a minute\n"));
    }
    Ok(())
}
