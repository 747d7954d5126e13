//! `longshore project generations`, `project undo` and `point create --generation`.

use clap::Args;
use longshore_api::types::*;

use super::jobs::{self, JobArgs};
use super::{render, replacing};
use crate::cli::args::Format;
use crate::cli::cli_context::CliContext;
use crate::cli::data_jobs;
use crate::cli::error::CliError;
use crate::cli::output::{self, Text, one_line};

#[derive(Debug, Args)]
pub(in crate::cli) struct UndoArgs {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    session: String,
    /// Generation to return to [default: the one that was replaced last]
    #[arg(long, value_name = "N")]
    to: Option<u32>,
    /// Check everything and show what would be set aside, without a change
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    job: JobArgs,
}

/// Whether a conversion for the mirror has created a generation. Any other move changes the node.
fn is_converted(view: &GenerationView, all: &[GenerationView]) -> bool {
    let mut replaced = all.iter().filter(|old| old.replaced_at_ms == view.began_at_ms);
    view.origin == Some(JobKind::Move) && replaced.any(|old| old.node == view.node)
}

fn row(view: &GenerationView, all: &[GenerationView]) -> Vec<Text> {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let time = |unix_ms: Option<u64>| or_dash(unix_ms.map(output::time));
    let role = match (view.present, view.undo) {
        (true, _) => " (present)",
        (false, true) => " (undo)",
        (false, false) => "",
    };
    let away = if view.responds { "" } else { " (away)" };
    let kind = |kind| if is_converted(view, all) { "conversion".to_owned() } else { data_jobs::kind(kind) };
    let origin = view.origin.map(|origin| format!("{} ({})", time(view.began_at_ms), kind(origin)));
    let cells = [
        format!("{}{role}", view.number),
        or_dash(view.node.clone()) + away,
        or_dash(origin),
        time(view.replaced_at_ms),
        time(view.lacks_since_at_ms),
        or_dash(view.expires_in_ms.map(output::span)),
    ];
    cells.map(Text::from).into()
}

fn table(all: &[GenerationView], colour: bool) -> String {
    let head = ["GENERATION", "NODE", "CREATED", "REPLACED", "LACKS WRITES SINCE", "EXPIRES IN"];
    let mut by_number = Vec::from_iter(all);
    by_number.sort_by_key(|view| view.number);
    let mut text = output::table(&head, by_number.into_iter().map(|view| row(view, all)).collect(), colour);
    for view in all.iter().filter(|view| !view.present) {
        let kept = Vec::from_iter(view.volumes.iter().filter(|it| it.kept).map(|it| it.on_engine.as_str()));
        if !kept.is_empty() {
            text += &format!("not deleted with generation {}: {}\n", view.number, one_line(&kept.join(", ")));
        }
    }
    text
}

pub(super) async fn list(cli: &mut CliContext<'_>, name: &str, format: Format) -> Result<(), CliError> {
    let all = cli.client.list_generations(name).await?;
    cli.show(format, &all, |all, colour| table(all, colour))
}

/// Makes a recovery point of a retained generation.
pub(super) async fn save(
    cli: &mut CliContext<'_>,
    name: &str,
    number: u32,
    args: JobArgs,
) -> Result<(), CliError> {
    let asked = JobSubmission { kind: JobKind::Point, ..JobSubmission::default() };
    let plan = jobs::begin_with(cli, name, &asked, Some(number)).await?;
    jobs::finish(cli, &plan, args).await
}

/// Shows what the undo sets aside before it begins.
pub(super) async fn undo(cli: &mut CliContext<'_>, args: UndoArgs) -> Result<(), CliError> {
    let name = &args.session;
    let mut all = replacing::known_generations(cli, name).await;
    if args.to.is_none() && all.len() > 2 {
        cli.terminal.report(&table(&all, cli.terminal.stderr_colour));
        cli.terminal.report("note: --to N returns to another of these generations\n");
    }
    // A switch while the question is open must not change where the undo goes.
    let number = args.to.or(all.iter().find(|view| view.undo).map(|view| view.number));
    let trial = JobSubmission { kind: JobKind::Undo, dry_run: true, ..JobSubmission::default() };
    let plan = jobs::begin_with(cli, name, &trial, number).await?;
    all.retain(|view| view.present);
    replacing::report_notes(cli, name, &all);
    if args.dry_run {
        return jobs::finish(cli, &plan, args.job).await;
    }

    cli.terminal.report(&render::plan(&plan));
    cli.terminal.confirm("Undo, and set these writes aside?", args.yes)?;
    let plan = jobs::begin_with(cli, name, &JobSubmission { dry_run: false, ..trial }, number).await?;
    jobs::finish(cli, &plan, args.job).await
}
