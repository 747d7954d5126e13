//! `compose logs`: the output of several services, also of the containers that come later.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use futures_util::stream::{self, BoxStream, SelectAll, StreamExt};
use longshore_api::client::{Client, ClientError, Watch};
use longshore_api::types::*;
use longshore_core::{Instant, Runtime};

use super::super::follow;
use super::files::Files;
use super::members::{Member, members};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_lookup::{is_not_found, is_rolling, last_known};
use crate::cli::since::{parse_since, whole_seconds};
use crate::cli::streams::Printer;

/// Between two looks for new containers.
pub(super) const POLL: Duration = Duration::from_millis(400);

#[derive(Debug, Args)]
pub(super) struct LogsOptions {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Keep showing new output, until all containers have ended
    #[arg(long, short)]
    follow: bool,
    /// Show only the last N lines of each container
    #[arg(long, short = 'n', value_name = "N", default_value = "all", value_parser = parse_tail)]
    tail: Tail,
    /// Show only output since a time such as 2026-03-01T14:00:00Z, or from within a duration
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<Duration>,
    /// Show the time of each line
    #[arg(long, short)]
    timestamps: bool,
    /// Only this container of the service, from 1
    #[arg(long, value_name = "N")]
    index: Option<u32>,
    /// Do not show the container's name before each line
    #[arg(long, alias = "no-prefix")]
    no_log_prefix: bool,
    /// Do not colour the names
    #[arg(long)]
    no_color: bool,
}

/// The value of `--tail`.
#[derive(Debug, Clone, Copy)]
struct Tail {
    /// `None`: all.
    lines: Option<u32>,
}

fn parse_tail(text: &str) -> Result<Tail, &'static str> {
    if text == "all" {
        return Ok(Tail { lines: None });
    }
    text.parse().map(|lines| Tail { lines: Some(lines) }).map_err(|_| "write a number of lines, or all")
}

/// `compose logs`: prints the logs of the selected services.
pub(super) async fn logs(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: LogsOptions,
) -> Result<(), CliError> {
    let Some(selection) = files.select(cli, &options.services).await? else { return Ok(()) };
    let query = LogsQuery {
        follow: options.follow,
        tail: options.tail.lines,
        last_s: options.since.map(whole_seconds),
        timestamps: options.timestamps,
        ..LogsQuery::default()
    };

    let colour = cli.terminal.stdout_colour && !options.no_color;
    let mut reader = LogReader::new(query, options.no_log_prefix, colour);
    reader.index = options.index;
    // `is_short`: the user has left out `compose`. Only the long form prints everything to standard
    // output, as Compose does.
    reader.merges_streams = !files.is_short;
    reader.print_all(cli, selection.view, &selection.services).await
}

/// For `longshore logs SERVICE SERVICE`.
pub(in crate::cli::deploy) async fn show_logs(
    cli: &mut CliContext<'_>,
    view: ProjectView,
    services: &[String],
    query: LogsQuery,
    no_prefix: bool,
) -> Result<(), CliError> {
    let mut reader = LogReader::new(query, no_prefix, cli.terminal.stdout_colour);
    reader.print_all(cli, view, services).await
}

/// What happens in the log of one container.
enum Event {
    Output(OutputView),
    /// With the id of the container.
    Ended(String),
    Failed(ClientError),
}

/// A container whose log is being read, or was.
struct Source {
    /// `None`: its earlier output was skipped.
    service: Option<String>,
    /// How often the container had restarted when its log was opened.
    restarts: u32,
    /// When its log has ended.
    ended: Option<Instant>,
}

/// Reads the log of each container once, and again from its end after a restart.
pub(super) struct LogReader {
    query: LogsQuery,
    /// Only this container of each service, from 1.
    index: Option<u32>,
    /// Compose prints all to standard output, so that `| grep` sees it.
    merges_streams: bool,
    printer: Printer,
    events: SelectAll<BoxStream<'static, Event>>,
    /// By the ids of the containers.
    sources: BTreeMap<String, Source>,
    /// Why some output is missing.
    lost: Option<String>,
}

/// The log of the container `id` as a stream, whose last event is always [`Event::Ended`].
fn events(id: String, watch: Watch<OutputView>) -> BoxStream<'static, Event> {
    let output = stream::unfold(Some(watch), |watch| async move {
        let mut watch = watch?;
        match watch.next().await {
            Ok(view) => Some((Event::Output(view?), Some(watch))),
            Err(error) => Some((Event::Failed(error), None)),
        }
    });
    output.chain(stream::iter([Event::Ended(id)])).boxed()
}

impl LogReader {
    /// A reader with no log open. Unless `no_prefix`, each line begins with its container's name.
    pub(super) fn new(query: LogsQuery, no_prefix: bool, colour: bool) -> Self {
        Self {
            query,
            index: None,
            merges_streams: false,
            // Only the container with the given name gets no prefix, and none has an empty name.
            printer: Printer::of_logs((!no_prefix).then(String::new), colour),
            events: SelectAll::new(),
            sources: BTreeMap::new(),
            lost: None,
        }
    }

    /// Prints the logs of these services. If the query follows them, also prints those of later
    /// containers, until all have ended.
    async fn print_all(
        &mut self,
        cli: &mut CliContext<'_>,
        mut view: ProjectView,
        services: &[String],
    ) -> Result<(), CliError> {
        let is_meant = |service: &&ServiceView| services.contains(&service.name);
        loop {
            let found = members(&cli.client, &view, services).await?;
            self.open(&cli.client, &found).await?;
            let have_ended = view.services.iter().filter(is_meant).all(follow::has_stopped);
            if !self.query.follow || have_ended && !is_rolling(&view) {
                break;
            }

            self.print_for(cli, POLL).await?;
            match last_known(&cli.client, &view.name).await {
                Ok(next) => view = next,
                Err(error) if error.is_transient() => {}
                Err(error) if is_not_found(&error) => break,
                Err(error) => return Err(error.into()),
            }
        }
        self.print_rest(cli).await?;

        let mut containers = view.services.iter().filter(is_meant).flat_map(|service| &service.containers);
        let unreachable = containers.find(|container| container.state == "unknown");
        let silent_host = unreachable.map(|container| format!("{} does not answer", container.node));
        match self.lost.take().or(silent_host) {
            Some(why) => Err(CliError::new(Exit::Partial, format!("the output is not complete: {why}"))),
            None => Ok(()),
        }
    }

    /// Begins to read these containers, but only the lines that they write from now on.
    pub(super) async fn skip_past_output(
        &mut self,
        client: &Client,
        members: &[Member],
    ) -> Result<(), CliError> {
        self.query.tail = Some(0);
        self.open(client, members).await?;
        self.query.tail = None;
        for source in self.sources.values_mut() {
            // So `has_read` does not count these logs, whose beginning was skipped.
            source.service = None;
        }
        Ok(())
    }

    /// Whether the log of a container of this service was read from its beginning.
    pub(super) fn has_read(&self, service: &str) -> bool {
        self.sources.values().any(|source| source.service.as_deref() == Some(service))
    }

    /// Begins to read the logs of those containers that are new, or have restarted.
    pub(super) async fn open(&mut self, client: &Client, members: &[Member]) -> Result<(), CliError> {
        for Member { service, number, restarts, container } in members {
            let is_meant = self.index.is_none_or(|index| index == *number)
                && self.query.on.as_ref().is_none_or(|node| *node == container.node);
            if !is_meant || container.state == ContainerStateView::Created {
                continue;
            }

            let mut query = LogsQuery { on: Some(container.node.clone()), ..self.query.clone() };
            match self.sources.get(&container.id) {
                None => {}
                // A restart ends the log's stream, so read on from that moment.
                Some(Source { restarts: before, ended: Some(at), .. }) if before < restarts => {
                    query.tail = None;
                    query.last_s = Some(whole_seconds(at.elapsed()));
                }
                // Its log is open, or was read to its end.
                Some(_) => continue,
            }

            let watch = match client.logs(&container.id, &query).await {
                // An update has removed it since it was listed.
                Err(error) if is_not_found(&error) => continue,
                watch => watch?,
            };
            self.events.push(events(container.id.clone(), watch));
            let source = Source { service: Some(service.name.clone()), restarts: *restarts, ended: None };
            self.sources.insert(container.id.clone(), source);
        }
        Ok(())
    }

    /// Prints what arrives within this time.
    pub(super) async fn print_for(
        &mut self,
        cli: &mut CliContext<'_>,
        time: Duration,
    ) -> Result<(), CliError> {
        let mut pause = std::pin::pin!(Runtime::sleep(time));
        loop {
            let event = tokio::select! {
                biased;
                () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
                () = &mut pause => return Ok(()),
                Some(event) = self.events.next() => event,
            };
            self.handle(cli, event)?;
        }
    }

    /// Prints until all logs have ended.
    pub(super) async fn print_rest(&mut self, cli: &mut CliContext<'_>) -> Result<(), CliError> {
        loop {
            let event = tokio::select! {
                biased;
                () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
                event = self.events.next() => event,
            };
            let Some(event) = event else { return self.printer.finish(cli) };
            self.handle(cli, event)?;
        }
    }

    /// Prints a piece of output, or notes that a log has ended or is incomplete.
    fn handle(&mut self, cli: &mut CliContext<'_>, event: Event) -> Result<(), CliError> {
        match event {
            Event::Output(OutputView::Piece { node, container, stream, data }) => {
                let stream = if self.merges_streams { OutputStream::Stdout } else { stream };
                self.printer.print(cli, &node, &container, stream, &data)?;
            }
            Event::Output(OutputView::Lost { node, container, why }) => {
                self.lost = Some(format!("{container} on {node}: {why}"));
            }
            Event::Output(OutputView::Exit { .. }) => {}
            Event::Ended(id) => {
                self.sources.entry(id).and_modify(|source| source.ended = Some(Instant::now()));
            }
            Event::Failed(error) => {
                cli.terminal.report(&format!("warning: the output of a container has broken off: {error}\n"));
                self.lost = Some(error.to_string());
            }
        }
        Ok(())
    }
}
