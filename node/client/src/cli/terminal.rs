//! The terminal, or what replaces it.

use std::fmt;
use std::io::{self, BufRead, IsTerminal, Read, Write};

use rustix::fs::{FileType, fstat};
use rustix::io::ioctl_fionread;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

use super::args::ColourChoice;
use super::error::{CliError, Exit};
use longshore_api::config::Variables;

/// Size of the read buffer: as much as a pipe holds.
const READ_BYTES: usize = 64 << 10;

/// Input, output and environment of a command. Tests replace them.
pub struct Terminal {
    pub stdin: Box<dyn BufRead + Send>,
    pub stdout: Box<dyn Write + Send>,
    pub stderr: Box<dyn Write + Send>,
    pub stdin_is_terminal: bool,
    /// Whether a pipe or file at standard input has unread bytes.
    pub has_input: fn() -> bool,
    pub stdout_is_terminal: bool,
    pub stderr_is_terminal: bool,
    /// The environment.
    pub variables: Variables,
    pub(super) stdout_colour: bool,
    pub(super) stderr_colour: bool,
}

/// The size of a terminal, in characters.
#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub(super) columns: u16,
    pub(super) rows: u16,
}

impl fmt::Debug for Terminal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Terminal")
    }
}

fn has_input() -> bool {
    let kind = fstat(io::stdin()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    matches!(kind, Ok(FileType::Fifo | FileType::RegularFile))
        && ioctl_fionread(io::stdin()).is_ok_and(|bytes| bytes > 0)
}

/// The terminal of this process does not echo input until this is dropped.
struct EchoOff(Option<Termios>);

impl EchoOff {
    fn begin() -> Self {
        let before = tcgetattr(io::stdin()).ok();
        if let Some(before) = &before {
            let mut silent = before.clone();
            silent.local_modes.remove(LocalModes::ECHO);
            let _ = tcsetattr(io::stdin(), OptionalActions::Flush, &silent);
        }
        Self(before)
    }
}

impl Drop for EchoOff {
    fn drop(&mut self) {
        if let Some(before) = &self.0 {
            let _ = tcsetattr(io::stdin(), OptionalActions::Flush, before);
        }
    }
}

impl Terminal {
    /// The terminal and environment of this process.
    pub fn system() -> Self {
        let variables = std::env::vars_os()
            // Variables that are not UTF-8 are not ours.
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        Self {
            stdin: Box::new(io::BufReader::with_capacity(READ_BYTES, io::stdin())),
            stdout: Box::new(io::stdout()),
            stderr: Box::new(io::stderr()),
            stdin_is_terminal: io::stdin().is_terminal(),
            has_input,
            stdout_is_terminal: io::stdout().is_terminal(),
            stderr_is_terminal: io::stderr().is_terminal(),
            variables,
            stdout_colour: false,
            stderr_colour: false,
        }
    }

    /// No input and no variables. Results and reports go to these writers.
    pub fn of(stdout: Box<dyn Write + Send>, stderr: Box<dyn Write + Send>) -> Self {
        Self {
            stdin: Box::new(io::empty()),
            stdout,
            stderr,
            stdin_is_terminal: false,
            has_input: || false,
            stdout_is_terminal: false,
            stderr_is_terminal: false,
            variables: Variables::default(),
            stdout_colour: false,
            stderr_colour: false,
        }
    }

    /// `NO_COLOR` (no-color.org) counts if it is set and not empty. `--color always` overrides it.
    pub(super) fn set_colour(&mut self, choice: ColourChoice) {
        let unwanted = self.variables.get("NO_COLOR").is_some_and(|value| !value.is_empty())
            || self.variables.get("TERM").is_some_and(|term| term == "dumb");
        let colour = |is_terminal: bool| match choice {
            ColourChoice::Always => true,
            ColourChoice::Never => false,
            ColourChoice::Auto => is_terminal && !unwanted,
        };
        self.stdout_colour = colour(self.stdout_is_terminal);
        self.stderr_colour = colour(self.stderr_is_terminal);
        if self.stdout_colour || self.stderr_colour {
            // crossterm colours the tables. By itself it would follow NO_COLOR and ignore `--color
            // always`.
            crossterm::style::force_color_output(true);
        }
    }

    /// The size of the terminal at standard error, if its cursor can return to earlier lines.
    pub(super) fn size_for_redrawing(&self) -> Option<Size> {
        let is_dumb = self.variables.get("TERM").is_some_and(|term| term == "dumb");
        if is_dumb || !self.stderr_is_terminal {
            return None;
        }
        // CI runners give their terminals no size, and keep a log of all that is written.
        let size = tcgetwinsize(io::stderr()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0)?;
        Some(Size { columns: size.ws_col, rows: size.ws_row })
    }

    /// Prints a result and flushes it. If the reader has gone (`| head`), the command ends without
    /// a message.
    pub(super) fn print(&mut self, text: &str) -> Result<(), CliError> {
        self.print_bytes(text.as_bytes())
    }

    /// The same for bytes.
    pub(super) fn print_bytes(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        let written = self.stdout.write_all(bytes).and_then(|()| self.stdout.flush());
        written.map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => CliError::quiet(Exit::Failed),
            _ => CliError::new(Exit::Failed, format!("cannot write to standard output: {error}")),
        })
    }

    /// Prints what somebody else has stored. A pipe gets it unchanged.
    pub(super) fn print_value(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        if self.stdout_is_terminal {
            self.print(&super::escapes::tame(bytes))
        } else {
            self.print_bytes(bytes)
        }
    }

    /// Reads all of standard input, at most `limit` bytes.
    pub(super) fn read_value(&mut self, limit: usize) -> Result<Vec<u8>, CliError> {
        let mut bytes = Vec::new();
        // One byte more than the limit, to detect a longer input.
        let read = (&mut self.stdin).take(limit as u64 + 1).read_to_end(&mut bytes);
        read.map_err(|error| CliError::new(Exit::Failed, format!("cannot read standard input: {error}")))?;
        match bytes.len() > limit {
            true => Err(CliError::new(
                Exit::Usage,
                format!("standard input has more than the limit of {limit} bytes"),
            )
            .hint("split it over several keys")),
            false => Ok(bytes),
        }
    }

    /// Prints to standard error. Ignores failures: there is no other place to report them.
    pub(super) fn report(&mut self, text: &str) {
        let _ = self.stderr.write_all(text.as_bytes()).and_then(|()| self.stderr.flush());
    }

    /// The same for bytes.
    pub(super) fn report_bytes(&mut self, bytes: &[u8]) {
        let _ = self.stderr.write_all(bytes).and_then(|()| self.stderr.flush());
    }

    /// Asks for a line on the terminal. Fails if standard input is not a terminal.
    pub(super) fn ask(&mut self, question: &str) -> Result<String, CliError> {
        if !self.stdin_is_terminal {
            let what = question.trim_end_matches([':', ' ']);
            let message = format!("cannot ask for {what}: standard input is not a terminal");
            return Err(CliError::new(Exit::Usage, message).hint("give it with a flag, such as --username"));
        }
        self.report(question);
        let mut answer = String::new();
        let read = self.stdin.read_line(&mut answer);
        read.map_err(|error| CliError::new(Exit::Failed, format!("cannot read the answer: {error}")))?;
        Ok(answer.trim_end_matches(['\r', '\n']).to_owned())
    }

    /// Like [`ask`](Self::ask), without echo.
    pub(super) fn ask_secret(&mut self, question: &str) -> Result<String, CliError> {
        let silent = EchoOff::begin();
        let answer = self.ask(question);
        drop(silent);
        self.report("\n");
        answer
    }

    /// Asks for confirmation of something that cannot be undone. Does not ask if standard input is
    /// not a terminal: scripts need no confirmation.
    pub(super) fn confirm(&mut self, question: &str, yes: bool) -> Result<(), CliError> {
        if yes || !self.stdin_is_terminal {
            return Ok(());
        }
        self.report(&format!("{question} [y/N] "));
        let mut answer = String::new();
        let read = self.stdin.read_line(&mut answer);
        read.map_err(|error| CliError::new(Exit::Failed, format!("cannot read the answer: {error}")))?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(CliError::new(Exit::Failed, "not confirmed; nothing was done")
                .hint("use --yes to skip the question")),
        }
    }
}
