//! `longshore top`: a live view of the fleet.
//!
//! This module has the main loop. [`overview`](longshore_api::overview) builds the displayed data from
//! replies, `state` handles keys, `view` draws, and `screen` owns the terminal.
//! Must never: change anything in the fleet, or wake a group that is at rest.

mod details;
mod screen;
mod state;
#[cfg(test)]
mod tests;
mod view;

use std::time::Duration;

use clap::Args;
use crossterm::event::{Event, EventStream, KeyEventKind};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::{Instant, Runtime};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
pub(super) use screen::Screen;
use state::{Answer, Flow, Part, State};

use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::signals;
use longshore_api::client::Client;
use longshore_api::overview::Query;
use longshore_api::types::OperationQuery;

/// Pause between an answer and the next request, and the longest time between two frames.
const REFRESH: Duration = Duration::from_secs(1);

/// The list of projects costs a read in every group, and a call to every host.
const PROJECTS_REFRESH: Duration = Duration::from_secs(3);

/// Time limit for an answer. A node that cannot reach a quorum takes a while to say so.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of running operations to show, the newest first.
const OPERATIONS_MAX: u32 = 100;

/// Width of a frame that is not printed to a terminal.
const COLUMNS: u16 = 100;

#[derive(Debug, Args)]
pub(super) struct TopArgs {
    /// Print one frame as text and exit
    #[arg(long)]
    once: bool,
}

pub(super) async fn top(cli: &mut CliContext<'_>, args: TopArgs) -> Result<(), CliError> {
    let client = cli.client.clone().with_reply_timeout(REPLY_TIMEOUT);
    let mut state = State::new(client.place(), cli.terminal.stdout_colour);
    if args.once {
        return once(cli, &client, state).await;
    }
    let is_dumb = cli.terminal.variables.get("TERM").is_some_and(|term| term == "dumb");
    if is_dumb || !(cli.terminal.stdin_is_terminal && cli.terminal.stdout_is_terminal) {
        return Err(CliError::new(Exit::Usage, "there is no terminal for the live view").hint(
            "use `longshore top --once` to print one frame, or `longshore status` and `longshore node ls`",
        ));
    }
    // Request the status first: if the node is not running, the error is the same as in other
    // commands.
    let status = tokio::select! {
        biased;
        () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
        status = client.status() => status?,
    };
    state.take(Answer::Status(Box::new(status)), 0);
    let mut screen = Screen::open(&mut cli.terminal.stdout).map_err(no_terminal)?;
    live(&client, &mut state, &mut screen).await
}

fn no_terminal(error: std::io::Error) -> CliError {
    CliError::new(Exit::Failed, format!("the terminal cannot be used: {error}"))
        .hint("use `longshore top --once` to print one frame")
}

async fn live(client: &Client, state: &mut State, screen: &mut Screen<'_>) -> Result<(), CliError> {
    let watch = Instant::now();
    let now_ms = || u64::try_from(watch.elapsed().as_millis()).unwrap_or(u64::MAX);
    let mut stop = std::pin::pin!(signals::stop_requested());
    let mut keys = EventStream::new();
    let mut answers: FuturesUnordered<_> =
        Part::all().map(|part| ask(client, part, Duration::ZERO)).collect();
    loop {
        screen.draw(|frame| view::draw(frame, state, now_ms())).map_err(no_terminal)?;
        tokio::select! {
            biased;
            _ = &mut stop => return Err(CliError::quiet(Exit::Interrupted)),
            event = keys.next() => match event {
                Some(Ok(Event::Key(key))) if key.kind != KeyEventKind::Release => {
                    if state.press(key, usize::from(screen.height() / 2)) == Flow::Quit {
                        return Ok(());
                    }
                }
                // The next frame takes the new size of the terminal.
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(no_terminal(error)),
                None => return Ok(()),
            },
            Some(answer) = answers.next() => {
                let (part, answer) = answer;
                state.take(answer, now_ms());
                let pause = if part == Part::Projects { PROJECTS_REFRESH } else { REFRESH };
                answers.push(ask(client, part, pause));
            }
            // Redraw without new answers, too: the ages on the screen change.
            () = Runtime::sleep(REFRESH) => {}
        }
    }
}

/// Sends one query, `after` a pause.
async fn ask(client: &Client, part: Part, after: Duration) -> (Part, Answer) {
    if !after.is_zero() {
        Runtime::sleep(after).await;
    }
    let answer = match part {
        Part::Projects => client.list_projects().await.map(Answer::Projects),
        Part::Fleet(Query::Status) => client.status().await.map(|status| Answer::Status(Box::new(status))),
        Part::Fleet(Query::Nodes) => client.list_nodes().await.map(Answer::Nodes),
        Part::Fleet(Query::Ring) => client.ring().await.map(|ring| Answer::Ring(Box::new(ring))),
        Part::Fleet(Query::Operations) => {
            let limit = Some(OPERATIONS_MAX);
            let query = OperationQuery { limit, active: true, ..OperationQuery::default() };
            client.list_operations(&query).await.map(Answer::Operations)
        }
    };
    (part, answer.unwrap_or_else(|error| Answer::Failed(part, error.to_string())))
}

/// Prints one frame as text.
async fn once(cli: &mut CliContext<'_>, client: &Client, mut state: State) -> Result<(), CliError> {
    let answered = async {
        state.take(Answer::Status(Box::new(client.status().await?)), 0);
        let rest = Part::all().filter(|part| *part != Part::STATUS);
        let mut answers: FuturesUnordered<_> = rest.map(|part| ask(client, part, Duration::ZERO)).collect();
        while let Some((_, answer)) = answers.next().await {
            state.take(answer, 0);
        }
        Ok::<(), CliError>(())
    };
    tokio::select! {
        biased;
        () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
        answered = answered => answered?,
    }
    let columns = match cli.terminal.stdout_is_terminal {
        true => crossterm::terminal::size().map_or(COLUMNS, |(columns, _)| columns),
        false => COLUMNS,
    };
    let text = frame_as_text(&state, columns, view::height_of_all(&state), 0);
    // The last line lists keys, which do nothing here.
    let without_keys = text.trim_end().rsplit_once('\n').map_or("", |(above, _)| above);
    cli.print(&format!("{}\n", without_keys.trim_end()))
}

/// A frame of this size as text, without trailing spaces.
fn frame_as_text(state: &State, columns: u16, lines: u16, now_ms: u64) -> String {
    let Ok(mut terminal) = Terminal::new(TestBackend::new(columns, lines));
    let Ok(_) = terminal.draw(|frame| view::draw(frame, state, now_ms));
    let buffer = terminal.backend().buffer();
    let cells = buffer.content().chunks(usize::from(columns.max(1)));
    let line = |cells: &[ratatui::buffer::Cell]| cells.iter().map(|cell| cell.symbol()).collect::<String>();
    cells.map(|cells| line(cells).trim_end().to_owned() + "\n").collect()
}
