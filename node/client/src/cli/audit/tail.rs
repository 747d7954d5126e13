//! `longshore audit tail`.

use clap::Args;
use longshore_model::audit::{EventId, Positions};

use super::{EventFilterArgs, local_time, read};
use crate::cli::args::Format;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output;
use crate::cli::reconnection::Reconnection;
use longshore_api::types::*;

/// Number of earlier events that are shown first.
const EARLIER: u32 = 10;

#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    #[command(flatten)]
    filter: EventFilterArgs,
    /// Output format; json prints one event per line
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
}

pub(super) async fn tail(cli: &mut CliContext<'_>, args: TailArgs) -> Result<(), CliError> {
    let TailArgs { filter, format } = args;
    let is_limited = filter.since.is_none();
    let mut query = filter.query();
    // Where the watch begins must be known before the earlier events are read.
    let first = AuditQuery { limit: Some(1), ..AuditQuery::default() };
    let latest = cli.client.list_events(&first).await?.latest;
    let mut positions: Positions = latest.parse().map_err(|error| CliError::new(Exit::Failed, error))?;
    let limit = if is_limited { EARLIER as usize } else { usize::MAX };
    let (mut events, _) = read(cli, query.clone(), limit).await?;
    events.reverse();
    for event in events {
        print(cli, &mut positions, &event, format)?;
    }
    // Groups without a position begin here, even after the connection was lost.
    query.since_ms.get_or_insert_with(longshore_core::Runtime::unix_time_ms);
    let mut reconnection = Reconnection::default();
    loop {
        let after = Some(positions.to_string());
        let watch = cli.client.watch_events(&AuditQuery { after, ..query.clone() }).await;
        let mut watch = match watch {
            Ok(watch) => watch,
            Err(error) => {
                reconnection.wait(cli, Some(error)).await?;
                continue;
            }
        };
        reconnection.restored(cli);
        let error = loop {
            let next = tokio::select! {
                biased;
                () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
                next = watch.next() => next,
            };
            match next {
                Ok(Some(event)) => print(cli, &mut positions, &event, format)?,
                Ok(None) => break None,
                Err(error) => break Some(error),
            }
        };
        reconnection.wait(cli, error).await?;
    }
}

/// Prints an event, unless it was printed before, and remembers its position.
fn print(
    cli: &mut CliContext<'_>,
    positions: &mut Positions,
    event: &AuditEventView,
    format: Format,
) -> Result<(), CliError> {
    if let Ok(EventId { group, seq }) = event.id.parse() {
        let last = positions.0.entry(group).or_default();
        *last = seq.max(*last);
    }
    let line = match format {
        Format::Json => serde_json::to_string(event).expect("plain structs encode as JSON"),
        Format::Table => {
            let text = output::one_line(&event.text);
            format!("{}  {:8}  {text}  ({})", local_time(event.at_ms), event.severity, event.id)
        }
    };
    cli.print(&format!("{line}\n"))
}
