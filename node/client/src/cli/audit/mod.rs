//! `longshore audit ls | tail | verify | export`: who did what, and what was refused.

mod export;
mod tail;
mod verify;

use std::time::Duration;

use chrono::{DateTime, Local};
use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use comfy_table::Color;
use longshore_core::Runtime;
use longshore_model::audit::{EventKind, Severity};

use super::args::{Format, ListArgs};
use super::cli_context::CliContext;
use super::error::CliError;
use super::output::{self, Text};
use export::ExportArgs;
use longshore_api::config::units::parse_duration;
use longshore_api::types::*;
use tail::TailArgs;
use verify::VerifyArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// List events, newest first
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore audit ls
  longshore audit ls --severity warn --since 1h
  longshore audit ls --user alice --session 'ci-17' --format json
  longshore audit ls --kind BLOCKED_IMAGE --limit 1000"
    )]
    Ls(LsArgs),
    /// Show the last events, and new ones as they happen
    #[command(after_help = "\
Examples:
  longshore audit tail
  longshore audit tail --severity warn
  longshore audit tail --user ci --format json | jq .text")]
    Tail(TailArgs),
    /// Check that no event was changed, removed or added
    ///
    /// Compares the logs of all replicas, and recomputes all hashes on every node. Names the events
    /// that are damaged or missing, and the node.
    #[command(after_help = "\
Examples:
  longshore audit verify
  longshore audit verify --file audit.jsonl
  longshore audit export | longshore audit verify --file -

Exit codes: 0 complete and unchanged, 1 damaged")]
    Verify(VerifyArgs),
    /// Print events for a log collector, with the hashes that prove them
    ///
    /// A collector outside the fleet can prove later that events were changed, even by somebody who
    /// controls the fleet: keep the lines, and check them with `longshore audit verify --file`.
    #[command(after_help = "\
Examples:
  longshore audit export > audit.jsonl
  longshore audit export --since 1h --format jsonl
  longshore audit export --follow >> /mnt/archive/audit.jsonl")]
    Export(ExportArgs),
}

/// Which events to show.
#[derive(Debug, Clone, Args)]
pub(crate) struct EventFilterArgs {
    /// Only events of this severity or a higher one
    #[arg(long, value_name = "SEVERITY", value_parser = severity_parser())]
    severity: Option<String>,
    /// Only events of this kind
    #[arg(long, value_name = "KIND", ignore_case = true, value_parser = kind_parser())]
    kind: Option<String>,
    /// Only events of this user; also `root`, and `fleet` for the fleet itself
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Only events of this project or session
    #[arg(long, visible_alias = "project", value_name = "SESSION")]
    session: Option<String>,
    /// Only events of this last period, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct LsArgs {
    #[command(flatten)]
    filter: EventFilterArgs,
    /// Maximum number of events
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    list: ListArgs,
}

fn severity_parser() -> PossibleValuesParser {
    PossibleValuesParser::new(Severity::ALL.map(Severity::name))
}

fn kind_parser() -> PossibleValuesParser {
    PossibleValuesParser::new(EventKind::ALL.map(EventKind::name))
}

impl EventFilterArgs {
    fn query(self) -> AuditQuery {
        let Self { severity, kind, user, session, since } = self;
        let kind = kind.map(|kind| kind.to_ascii_uppercase());
        AuditQuery { severity, kind, user, session, since_ms: since_ms(since), ..AuditQuery::default() }
    }
}

/// The time this long ago, in milliseconds since the Unix epoch.
pub(super) fn since_ms(since: Option<Duration>) -> Option<u64> {
    let before = |since: Duration| u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
    since.map(|since| Runtime::unix_time_ms().saturating_sub(before(since)))
}

/// A time in the time zone of this host, to the second.
pub(super) fn local_time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(DateTime::from_timestamp_millis);
    time.map_or_else(
        || output::NONE.to_owned(),
        |time| time.with_timezone(&Local).format("%Y-%m-%d %H:%M:%S").to_string(),
    )
}

fn severity(event: &AuditEventView) -> Text {
    let color = match event.severity.as_str() {
        "critical" => Some(Color::Red),
        "warn" => Some(Color::Yellow),
        _ => None,
    };
    Text(event.severity.clone(), color)
}

pub(super) async fn audit(cli: &mut CliContext<'_>, command: AuditCommand) -> Result<(), CliError> {
    match command {
        AuditCommand::Ls(args) => list(cli, args).await,
        AuditCommand::Tail(args) => tail::tail(cli, args).await,
        AuditCommand::Verify(args) => verify::verify(cli, args).await,
        AuditCommand::Export(args) => export::export(cli, args).await,
    }
}

async fn list(cli: &mut CliContext<'_>, args: LsArgs) -> Result<(), CliError> {
    let LsArgs { filter, limit, list } = args;
    let (events, has_more) = read(cli, filter.query(), limit as usize).await?;
    if list.quiet {
        let ids: String = events.iter().map(|event| format!("{}\n", event.id)).collect();
        return cli.print(&ids);
    }
    cli.show(list.format, &events, |events, colour| render(events, colour))?;
    if has_more && list.format == Format::Table {
        cli.terminal.report("note: there are older events; show more with --limit, or fewer with --since\n");
    }
    Ok(())
}

/// Reads pages until there are enough events. Returns whether there are more.
async fn read(
    cli: &mut CliContext<'_>,
    mut query: AuditQuery,
    limit: usize,
) -> Result<(Vec<AuditEventView>, bool), CliError> {
    const PAGE_MAX: usize = 1_000;
    let mut events: Vec<AuditEventView> = Vec::new();
    loop {
        query.limit = Some((limit - events.len()).min(PAGE_MAX) as u32);
        let page = cli.client.list_events(&query).await?;
        for unread in &page.unread {
            cli.terminal.report(&format!("warning: {}\n", output::one_line(unread)));
        }
        events.extend(page.events);
        // An unread group stays in `next`, so this could repeat forever.
        let is_done = page.next.is_none() || events.len() >= limit || !page.unread.is_empty();
        query.after = page.next;
        if is_done {
            return Ok((events, query.after.is_some()));
        }
    }
}

fn render(events: &[AuditEventView], colour: bool) -> String {
    let rows = events.iter().map(|event| -> Vec<Text> {
        vec![
            local_time(event.at_ms).into(),
            severity(event),
            event.kind.as_str().into(),
            event.id.as_str().into(),
            event.text.as_str().into(),
        ]
    });
    output::table(&["TIME", "SEVERITY", "KIND", "ID", "EVENT"], rows.collect(), colour)
}
