//! Runs a line through the real command line, and finds the commands in what that prints.

use std::io::{self, Write};
use std::sync::Arc;

use clap::Parser;
use longshore_api::client::Client;
use longshore_client::cli::{self, Cli, Exit, Terminal};
use parking_lot::Mutex;

use crate::event;

const PROGRAM: &str = "longshore ";

/// What a command has printed, on both streams.
pub(super) struct Output {
    pub(super) is_done: bool,
    pub(super) text: String,
}

#[derive(Clone, Default)]
struct Screen(Arc<Mutex<Vec<u8>>>);

impl Write for Screen {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// # Errors
/// Why the line is no command.
pub(super) fn parse(line: &str) -> Result<Cli, String> {
    Cli::try_parse_from(line.split_whitespace())
        .map_err(|error| format!("`{line}` is no command: {}", error.kind()))
}

pub(super) async fn run(client: Client, line: &str) -> Result<Output, String> {
    let screen = Screen::default();
    let mut terminal = Terminal::of(Box::new(screen.clone()), Box::new(screen.clone()));
    let exit = cli::run_with(client, parse(line)?, &mut terminal).await;
    let text = String::from_utf8_lossy(&screen.0.lock()).into_owned();
    event!("typed {line}: {exit:?}\n{text}");
    Ok(Output { is_done: exit == Exit::Done, text })
}

/// The commands in a text: those in backticks, and those that end a line.
pub(super) fn commands_in(text: &str) -> Vec<String> {
    let in_line = |line: &str| -> Vec<String> {
        let quoted = line.split('`').skip(1).step_by(2).filter(|it| it.starts_with(PROGRAM));
        let last = line.rsplit(": ").next().map(str::trim).filter(|it| it.starts_with(PROGRAM));
        quoted.chain(last).map(str::to_owned).collect()
    };
    text.lines().flat_map(in_line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_where_people_see_them() {
        let text =
            "db: h1 is away\n    longshore node ls\nhint: longshore status\nsee `longshore health`, or `ls`";
        assert_eq!(commands_in(text), ["longshore node ls", "longshore status", "longshore health"]);
        assert!(parse("longshore node rm").is_err() && parse("longshore node rm h1").is_ok());
    }
}
