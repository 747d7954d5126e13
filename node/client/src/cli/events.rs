//! `longshore events`: what happens in the fleet.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use longshore_core::Runtime;

use super::args::Format;
use super::audit::{local_time, since_ms};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output;
use super::reconnection::Reconnection;
use longshore_api::config::units::parse_duration;
use longshore_api::types::*;

/// Interval between two questions while following.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(super) struct EventsArgs {
    /// Continue with new events until interrupted
    #[arg(long, short)]
    follow: bool,
    /// Begin with the events of this last period; nodes keep those of a day
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1h")]
    since: Duration,
    /// Output format; json prints one event per line
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
}

/// What has been printed: the last time of each sentence.
#[derive(Debug, Default)]
struct Printed(BTreeMap<String, u64>);

impl Printed {
    /// Whether the event is new. Notes that it is not from now on.
    fn is_new(&mut self, event: &FleetEventView) -> bool {
        let known = self.0.get(&event.what).is_some_and(|at| at.abs_diff(event.at_ms) <= SAME_EVENT_MS);
        if !known {
            self.0.insert(event.what.clone(), event.at_ms);
        }
        !known
    }

    /// Where the next question begins: late enough to forget what is older.
    fn resume(&mut self) -> Option<u64> {
        let since = self.0.values().max()?.saturating_sub(2 * SAME_EVENT_MS);
        self.0.retain(|_, at| *at + SAME_EVENT_MS >= since);
        Some(since)
    }
}

pub(super) async fn events(cli: &mut CliContext<'_>, args: EventsArgs) -> Result<(), CliError> {
    let EventsArgs { follow, since, format } = args;
    let mut query = FleetEventQuery { since_ms: since_ms(Some(since)), limit: None };
    let (mut printed, mut reconnection, mut missing) = (Printed::default(), Reconnection::default(), None);
    loop {
        match cli.client.fleet_events(&query).await {
            Ok(list) => {
                reconnection.restored(cli);
                for event in list.events.iter().filter(|event| printed.is_new(event)) {
                    cli.print(&line(event, format))?;
                }
                if missing.as_ref() != Some(&list.missing) {
                    report_missing(cli, &list.missing);
                    missing = Some(list.missing);
                }
            }
            Err(error) if follow => {
                reconnection.wait(cli, Some(error)).await?;
                continue;
            }
            Err(error) => return Err(error.into()),
        }
        if !follow {
            return Ok(());
        }
        query.since_ms = printed.resume().or(query.since_ms);
        tokio::select! {
            biased;
            () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
            () = Runtime::sleep(INTERVAL) => {}
        }
    }
}

fn report_missing(cli: &mut CliContext<'_>, missing: &[String]) {
    if !missing.is_empty() {
        let names = output::one_line(&missing.join(", "));
        cli.terminal.report(&format!("note: without what only {names} noticed, which does not answer\n"));
    }
}

fn line(event: &FleetEventView, format: Format) -> String {
    match format {
        Format::Json => format!("{}\n", serde_json::to_string(event).expect("plain structs encode as JSON")),
        Format::Table => format!("{}  {}\n", local_time(event.at_ms), output::one_line(&event.what)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(at_ms: u64, what: &str) -> FleetEventView {
        FleetEventView { at_ms, what: what.to_owned(), nodes: Vec::new() }
    }

    #[test]
    fn events_are_printed_once_however_many_nodes_tell_them() {
        let mut printed = Printed::default();
        assert_eq!(printed.resume(), None);
        assert!(printed.is_new(&event(100_000, "cedar does not respond")));
        assert!(!printed.is_new(&event(98_500, "cedar does not respond")));
        assert!(printed.is_new(&event(111_000, "cedar does not respond")));
        assert!(printed.is_new(&event(150_000, "cedar responds again")));
        assert_eq!(printed.resume(), Some(130_000));
        assert_eq!(printed.0.len(), 1, "what can no longer come is forgotten");
    }
}
