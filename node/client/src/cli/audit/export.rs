//! `longshore audit export`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use longshore_core::GroupId;
use longshore_model::audit::Positions;
use serde::Deserialize;

use super::since_ms;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::reconnection::Reconnection;
use longshore_api::config::units::parse_duration;
use longshore_api::types::AuditExportQuery;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ExportFormat {
    /// One JSON value per line
    Jsonl,
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Begin with the events of this last period, such as 1h [default: all events]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// Continue with new events until interrupted, also when the node restarts
    #[arg(long, short)]
    follow: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = ExportFormat::Jsonl)]
    format: ExportFormat,
}

/// What all lines of an export have.
#[derive(Deserialize)]
struct LinePosition {
    group: u32,
    seq: u64,
}

pub(super) async fn export(cli: &mut CliContext<'_>, args: ExportArgs) -> Result<(), CliError> {
    let ExportArgs { since, follow, format: ExportFormat::Jsonl } = args;
    let (since_ms, mut positions) = (since_ms(since), Positions::default());
    let (mut reconnection, mut has_ended) = (Reconnection::default(), false);
    loop {
        let after = (!positions.is_empty()).then(|| positions.to_string());
        let query = AuditExportQuery { since_ms, after, follow };
        let mut lines = match cli.client.export_events(&query).await {
            Ok(lines) => lines,
            Err(error) => {
                has_ended = false;
                reconnection.wait(cli, Some(error)).await?;
                continue;
            }
        };
        reconnection.restored(cli);
        let mut is_empty = true;
        let error = loop {
            let next = tokio::select! {
                biased;
                () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
                next = lines.next() => next,
            };
            match next {
                Ok(Some(line)) => {
                    is_empty = false;
                    cli.print(&format!("{line}\n"))?;
                    if let Ok(LinePosition { group, seq }) = serde_json::from_str(&line) {
                        positions.0.insert(GroupId(group), seq);
                    }
                }
                Ok(None) => break None,
                Err(error) => break Some(error),
            }
        };
        match error {
            // The stream of a stopping node ends like a complete one, so ask once more.
            None if !follow && (is_empty || has_ended) => return Ok(()),
            None if !follow => has_ended = true,
            error => {
                has_ended = false;
                reconnection.wait(cli, error).await?;
            }
        }
    }
}
