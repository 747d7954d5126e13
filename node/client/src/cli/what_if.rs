//! `longshore what-if`: what a failure or a change would do.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use longshore_api::client::ClientError;
use longshore_api::types::*;
use longshore_api::what_if::{page, words};

use super::args::FormatArgs;
use super::args::parse_interval;
use super::cli_context::CliContext;
use super::deploy::{self, UpArgs};
use super::error::{CliError, Exit};
use super::new_file::NewFile;
use super::output::{self, one_line};

#[derive(Debug, Args)]
pub(super) struct WhatIfArgs {
    #[command(subcommand)]
    question: Option<Question>,
    /// Let each host die in turn, and each zone; the default
    #[arg(long)]
    all: bool,
    /// Write the fleet's shape to this file, for the simulator. It has none of your names
    #[arg(long, value_name = "FILE", conflicts_with_all = ["all", "html", "max_down", "max_loss", "allow"])]
    scenario: Option<PathBuf>,
    /// A longer outage is a finding
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_interval)]
    max_down: Option<Duration>,
    /// A greater loss is a finding [default: each project's own setting]
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_interval)]
    max_loss: Option<Duration>,
    /// Accept the findings of this project; may be repeated
    #[arg(long, global = true, value_name = "PROJECT")]
    allow: Vec<String>,
    /// Also write a page with a timeline to this file
    #[arg(long, global = true, value_name = "FILE")]
    html: Option<PathBuf>,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Subcommand)]
enum Question {
    /// These hosts lose power together, and do not return
    #[command(
        alias = "die",
        after_help = "Examples:\n  longshore what-if dies cedar\n  longshore what-if dies --zone rack-2"
    )]
    Dies(HostArgs),
    /// The link between two hosts breaks; or all links of one host, or of a zone
    #[command(after_help = "Examples:\n  longshore what-if cut cedar birch\n  longshore what-if cut cedar")]
    Cut(HostArgs),
    /// You drain these hosts
    #[command(after_help = "Examples:\n  longshore what-if drain cedar")]
    Drain(HostArgs),
    /// You deploy a compose file; also shows which failures become worse
    #[command(alias = "up", after_help = "Examples:\n  longshore what-if deploy -f compose.yaml")]
    Deploy(Box<UpArgs>),
}

#[derive(Debug, Args)]
struct HostArgs {
    /// Names or ids of nodes, or self
    #[arg(value_name = "NODE", required_unless_present = "zone")]
    nodes: Vec<String>,
    /// All hosts of this zone
    #[arg(long, value_name = "ZONE", conflicts_with = "nodes")]
    zone: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
}

fn list(all: &[String]) -> Option<String> {
    (!all.is_empty()).then(|| all.join(","))
}

fn save(path: &Path, text: &str) -> Result<(), CliError> {
    let saved = NewFile::create(path)
        .and_then(|file| (&file).write_all(text.as_bytes()).and_then(|()| file.commit(true)));
    saved.map_err(|error| CliError::new(Exit::Usage, format!("cannot write {}: {error}", path.display())))
}

/// A pipeline must be able to tell a misspelt host from a finding.
async fn ask(cli: &CliContext<'_>, query: &WhatIfQuery) -> Result<WhatIfReport, CliError> {
    cli.client.what_if(query).await.map_err(|error| match &error {
        ClientError::Api { error: api, .. } if api.code == ErrorCode::NotFound => {
            CliError { exit: Exit::Usage, ..error.into() }
        }
        _ => error.into(),
    })
}

pub(super) async fn what_if(cli: &mut CliContext<'_>, args: WhatIfArgs) -> Result<(), CliError> {
    let is_for_each = args.question.is_none();
    if !is_for_each && (args.all || args.scenario.is_some()) {
        return Err(CliError::new(Exit::Usage, "--all and --scenario are questions of their own"));
    }
    if let Some(path) = &args.scenario {
        save(path, &cli.client.fleet_scenario().await?.toml)?;
        return cli.print(&format!(
            "Draw faults for it: longshore sim sweep --seeds 0..100 --scenario {}\n",
            path.display()
        ));
    }
    let [max_down_ms, max_loss_ms] =
        [args.max_down, args.max_loss].map(|it| Some(it?.as_millis().try_into().unwrap_or(u64::MAX)));
    let query = WhatIfQuery { max_down_ms, max_loss_ms, allow: list(&args.allow), ..WhatIfQuery::default() };
    let about =
        |event, it: HostArgs| WhatIfQuery { event, hosts: list(&it.nodes), zone: it.zone, ..query.clone() };
    let (FormatArgs { format }, report) = match args.question {
        None => (args.format, ask(cli, &query).await?),
        Some(Question::Dies(it)) => (it.format, ask(cli, &about(WhatIfEvent::Dies, it)).await?),
        Some(Question::Cut(it)) => (it.format, ask(cli, &about(WhatIfEvent::Cut, it)).await?),
        Some(Question::Drain(it)) => (it.format, ask(cli, &about(WhatIfEvent::Drain, it)).await?),
        Some(Question::Deploy(it)) => (it.format, Box::pin(deploy::what_if(cli, *it, &query)).await?),
    };
    let format = if output::is_json(format) { format } else { args.format.format };
    cli.show(format, &report, |report, colour| render(report, is_for_each, colour))?;
    args.html.iter().try_for_each(|path| save(path, &page(&report, is_for_each).to_string()))?;
    match report.verdict {
        WhatIfVerdict::Safe => Ok(()),
        WhatIfVerdict::Unknown => Err(CliError::quiet(Exit::Partial)),
        WhatIfVerdict::Findings => Err(CliError::quiet(Exit::Failed)),
    }
}

fn line(text: &str) -> String {
    one_line(text) + "\n"
}

fn table(words::Table { head, rows }: words::Table, colour: bool) -> String {
    let rows = Vec::from_iter(rows.into_iter().map(|row| row.into_iter().map(Into::into).collect()));
    if rows.is_empty() { String::new() } else { output::table(&head, rows, colour) }
}

fn advice(forecasts: &[Forecast]) -> String {
    let step = |(label, text): &(&str, String)| format!("  {:<13}{}", format!("{label}:"), line(text));
    words::advice(forecasts)
        .iter()
        .map(|it| line(&it.what) + &String::from_iter(it.steps.iter().map(step)))
        .collect()
}

fn render(report: &WhatIfReport, is_for_each: bool, colour: bool) -> String {
    let mut parts = match report.forecasts.split_first().filter(|_| !is_for_each) {
        Some((first, worse)) => {
            let worse = worse.iter().map(|it| {
                line(&format!("It gets worse if {}:", it.title)) + &advice(std::slice::from_ref(it))
            });
            let notes = first.notes.iter().map(|it| line(it)).collect();
            let own = [
                line(&first.summary),
                table(words::projects(first), colour),
                advice(std::slice::from_ref(first)),
                notes,
            ];
            own.into_iter().chain(worse).collect()
        }
        None => vec![table(words::events(report), colour), advice(&report.forecasts)],
    };
    let has_times = report.forecasts.iter().flat_map(|it| &it.projects).any(|it| it.down_ms.is_some());
    parts.push(
        report
            .unknown
            .iter()
            .map(|it| line(&format!("Unknown: {it}")))
            .chain(has_times.then(|| line(words::ABOUT_TIMES)))
            .collect(),
    );
    parts.retain(|it| !it.is_empty());
    parts.join("\n")
}
