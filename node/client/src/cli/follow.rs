//! Follows an operation until it ends, even if the node that reports it restarts.

use std::time::Duration;

use futures_util::StreamExt;
use longshore_core::backoff::next_pause;
use longshore_core::{Instant, Runtime};

use super::args::Format;
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::images::sources;
use super::op_view::with_list_hint;
use super::output;
use super::output::is_json;
use super::progress::{self, Bars, Lines, Progress};
use longshore_api::client::Client;
use longshore_api::client::OperationWatch;
use longshore_api::types::{OperationState, OperationView};

/// How long to wait for a node that has stopped answering. A restart takes a few seconds.
pub(super) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// Pauses between attempts. Each is twice as long as the one before, up to `longest`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pauses {
    pub(super) next: Duration,
    pub(super) longest: Duration,
}

pub(super) const PAUSES: Pauses =
    Pauses { next: Duration::from_millis(200), longest: Duration::from_secs(2) };

impl Pauses {
    pub(super) async fn pause(&mut self) {
        Runtime::sleep(self.next).await;
        self.next = next_pause(self.next, self.longest);
    }
}

/// The current state of an operation. Waits up to [`RECONNECT_TIMEOUT`] for a node that does not
/// answer.
pub(super) async fn find(cli: &mut CliContext<'_>, id: &str) -> Result<OperationView, CliError> {
    let (since, mut pauses) = (Instant::now(), PAUSES);
    loop {
        let found = tokio::select! {
            biased;
            () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
            found = cli.client.inspect_operation(id) => found,
        };
        match found {
            Ok(operation) => return Ok(operation),
            Err(error) if error.is_transient() && since.elapsed() < RECONNECT_TIMEOUT => pauses.pause().await,
            Err(error) => return Err(with_list_hint(error)),
        }
    }
}

/// Shows the progress of `operation` until it ends, then its result. Returns an error if the
/// operation has not succeeded.
pub(super) async fn follow_to_end(
    cli: &mut CliContext<'_>,
    operation: OperationView,
    views: OperationFollower,
    format: Format,
    quiet: bool,
) -> Result<(), CliError> {
    let mut progress = if quiet {
        Progress::Silent
    } else if cli.terminal.stderr_is_terminal && cli.terminal.stdout_is_terminal {
        Progress::Bars(Bars::new(cli.terminal.stderr_colour))
    } else {
        Progress::Lines { lines: Lines::default(), to_stderr: is_json(format) }
    };
    let followed = follow(cli, operation, views, &mut progress).await;
    progress.finish(cli.terminal);
    let operation = followed?;
    match (format, quiet) {
        (_, true) => cli.print(&format!("{}\n", operation.id))?,
        (Format::Json, _) => cli.print(&output::json(&operation))?,
        (Format::Table, _) => {}
    }
    match failure(&operation, progress.has_shown_failures()) {
        Some(error) => Err(error),
        None if is_json(format) || quiet => Ok(()),
        None => cli.print(&format!("{}\n", progress::summary(&operation))),
    }
}

/// Like [`follow_to_end`], but prints nothing to standard output.
pub(super) async fn until_done(
    cli: &mut CliContext<'_>,
    operation: OperationView,
    quiet: bool,
) -> Result<OperationView, CliError> {
    let mut progress = match quiet {
        true => Progress::Silent,
        false if cli.terminal.stderr_is_terminal => Progress::Bars(Bars::new(cli.terminal.stderr_colour)),
        false => Progress::Lines { lines: Lines::default(), to_stderr: true },
    };
    let views = OperationFollower::of(cli.client.clone(), operation.id.clone(), None);
    let followed = follow(cli, operation, views, &mut progress).await;
    progress.finish(cli.terminal);
    let operation = followed?;
    failure(&operation, progress.has_shown_failures()).map_or(Ok(operation), Err)
}

/// The error for an operation that has not succeeded. `are_shown`: the failed parts were printed
/// already.
fn failure(operation: &OperationView, are_shown: bool) -> Option<CliError> {
    let exit = match operation.state {
        OperationState::Succeeded => return None,
        OperationState::Partial => Exit::Partial,
        OperationState::Failed | OperationState::Cancelled => Exit::Failed,
        OperationState::Planned | OperationState::Running => {
            unreachable!("an operation is followed until its state is terminal")
        }
    };
    let mut message = progress::summary(operation);
    if !are_shown {
        message.push_str(&progress::failures(operation));
    }
    Some(CliError::new(exit, message).hint(format!("longshore op inspect {}", operation.id)))
}

/// Watches the operation until it ends, even if the node restarts.
async fn follow(
    cli: &mut CliContext<'_>,
    mut operation: OperationView,
    mut views: OperationFollower,
    progress: &mut Progress,
) -> Result<OperationView, CliError> {
    let started = Instant::now();
    let now_ms = || started.elapsed().as_millis() as u64;
    progress.update(&operation, now_ms(), cli.terminal);
    let mut sources = Box::pin(sources::news(cli.client.clone(), operation.clone()));
    while !operation.state.is_terminal() {
        let next = tokio::select! {
            biased;
            () = &mut cli.interrupt => {
                progress.finish(cli.terminal);
                let text = format!("The operation goes on. Follow it with: longshore op watch {}\n", operation.id);
                cli.terminal.report(&text);
                return Err(CliError::quiet(Exit::Interrupted));
            }
            next = views.next() => next?,
            Some(line) = sources.next(), if !matches!(progress, Progress::Silent) => {
                progress.note(&line, cli.terminal);
                continue;
            }
        };
        match next {
            Next::View(view) => {
                operation = *view;
                progress.update(&operation, now_ms(), cli.terminal);
            }
            Next::Lost(why) => progress.note(&format!("note: {why}; trying again"), cli.terminal),
        }
    }
    Ok(operation)
}

enum Next {
    View(Box<OperationView>),
    /// The node does not answer. Returned once until the next view.
    Lost(String),
}

/// The views of one operation. Opens a new watch when the node ends one.
pub(super) struct OperationFollower {
    client: Client,
    id: String,
    watch: Option<OperationWatch>,
    /// When the node stopped answering.
    lost: Option<Instant>,
    pauses: Pauses,
}

impl OperationFollower {
    /// Continues `watch`, or opens a new one.
    pub(super) fn of(client: Client, id: String, watch: Option<OperationWatch>) -> Self {
        Self { client, id, watch, lost: None, pauses: PAUSES }
    }

    /// The next view. Dropping the future loses no view.
    async fn next(&mut self) -> Result<Next, CliError> {
        loop {
            let outcome = match &mut self.watch {
                Some(watch) => watch.next().await,
                None => match self.client.watch_operation(&self.id).await {
                    Ok(watch) => {
                        self.watch = Some(watch);
                        continue;
                    }
                    Err(error) => Err(error),
                },
            };
            let why = match outcome {
                Ok(Some(view)) => {
                    self.lost = None;
                    self.pauses = PAUSES;
                    return Ok(Next::View(Box::new(view)));
                }
                Ok(None) => "the node has stopped".to_owned(),
                Err(error) if error.is_transient() => error.to_string(),
                Err(error) => return Err(with_list_hint(error)),
            };
            self.watch = None;
            match &self.lost {
                None => {
                    self.lost = Some(Instant::now());
                    return Ok(Next::Lost(why));
                }
                Some(lost) if lost.elapsed() > RECONNECT_TIMEOUT => {
                    let message = format!("cannot follow operation {} any longer: {why}", self.id);
                    return Err(CliError::new(Exit::Failed, message).hint(format!(
                        "the operation goes on; follow it with: longshore --host HOST op watch {}",
                        self.id
                    )));
                }
                Some(_) => {}
            }
            self.pauses.pause().await;
        }
    }
}
