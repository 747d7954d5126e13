//! `--wait`, and `longshore project accept`.

use std::time::Duration;

use longshore_api::config::units::parse_duration;
use longshore_api::types::{FailoverDetails, FailoverEdit, SessionView};
use longshore_core::FormatLevel;
use longshore_model::sessions::{Term, WAIT_MS};

use crate::cli::args::Format;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, one_line, span};

pub(super) fn parse_wait(text: &str) -> Result<Duration, String> {
    let wait = parse_duration(text).map_err(|error| error.to_string())?;
    if !u64::try_from(wait.as_millis()).is_ok_and(|ms| WAIT_MS.contains(&ms)) {
        return Err("the wait is 10s to 1h".to_owned());
    }
    Ok(wait)
}

/// Call it before any change. Otherwise automatic failover could be turned on without its wait.
pub(in crate::cli) async fn check_fleet(
    cli: &CliContext<'_>,
    wait: Option<Duration>,
) -> Result<(), CliError> {
    if wait.is_some() && FormatLevel::known_by(&cli.client.status().await?.formats) < FormatLevel::V0_27 {
        return Err(CliError::new(Exit::Failed, "--wait needs release 0.27.0 on all nodes")
            .hint("nothing was changed; `longshore node ls` shows their versions"));
    }
    Ok(())
}

pub(in crate::cli) async fn set_wait(
    cli: &mut CliContext<'_>,
    name: &str,
    wait: Option<Duration>,
) -> Result<(), CliError> {
    let Some(wait) = wait else { return Ok(()) };
    let wait_ms = wait.as_millis() as u64;
    let details = cli.client.edit_failover(name, &FailoverEdit::wait(wait_ms)).await?;
    if details.wait_ms.is_some_and(|ms| ms > wait_ms) {
        cli.terminal.report(&format!(
            "note: the wait of {} applies once the host of {name} has learned of it\n",
            span(wait_ms)
        ));
    }
    Ok(())
}

/// For `project inspect`. Empty without automatic failover, and if the node is older than 0.27.0.
pub(super) async fn describe_wait(cli: &CliContext<'_>, view: &SessionView) -> String {
    if view.failover.is_none() {
        return String::new();
    }
    match cli.client.inspect_failover(&view.name).await {
        Ok(FailoverDetails { wait_ms: Some(wait_ms), lease_ms: Some(lease_ms), .. }) => {
            let mut text = format!(
                "{}; a host that is cut off freezes the containers after {}",
                span(wait_ms),
                span(lease_ms)
            );
            if (Term { lease_ms, wait_ms }).is_cut_short() {
                text += "; a larger --max-loss lets them run for longer";
            }
            text
        }
        _ => String::new(),
    }
}

pub(super) async fn accept(cli: &mut CliContext<'_>, name: &str, format: Format) -> Result<(), CliError> {
    let accepted = cli.client.edit_failover(name, &FailoverEdit::accept()).await?.set_aside;
    cli.show(format, &accepted, |accepted, _| {
        let mut text = String::new();
        for writes in accepted {
            let from = output::time(writes.from_at_ms);
            let until = output::time(writes.until_at_ms);
            text += &format!(
                "accepted the loss of the writes on {} from {from} to {until}\n",
                one_line(&writes.node)
            );
            text += &match &writes.point {
                Some(point) => format!("  {point} keeps them, until you run `longshore point pin --off {point}`\n"),
                None => format!(
                    "  no point is made of them; `longshore project generations {name}` shows when generation {} expires\n",
                    writes.generation
                ),
            };
        }
        if text.is_empty() { format!("no failover has set writes of {name} aside\n") } else { text }
    })
}
