//! Interactive sessions with processes in containers: `longshore exec -it` and `op run -it`.

use std::convert::Infallible;
use std::io::{self, BufRead};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use data_encoding::BASE64;
use futures_util::stream;
use tokio::sync::mpsc;

use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::signals::{self, ResizeSignal};
use super::streams::{self, Printer, StreamEnd};
use super::terminal::Terminal;
use longshore_api::types::{AttachRequest, ExecRequest, InputView, TerminalSizeView};

/// Maximum number of input pieces in flight.
const TYPED_MAX: usize = 8;
/// Maximum size of a piece.
const PIECE_BYTES: usize = 64 << 10;
/// The keys that detach from a process and leave it running, as in Docker: Ctrl-P, then Ctrl-Q.
const DETACH_KEYS: [u8; 2] = [16, 17];

/// What of this terminal a process is connected to.
#[derive(Debug, Clone, Copy)]
pub(super) struct AttachOptions {
    pub(super) input: bool,
    pub(super) terminal: bool,
}

impl AttachOptions {
    /// Always input, and a terminal if the user is at one.
    pub(super) fn like_compose(terminal: &Terminal) -> Self {
        Self { input: true, terminal: terminal.stdin_is_terminal && terminal.stdout_is_terminal }
    }

    /// Input from a pipe or a file, and a terminal only where it takes nothing away: it would merge
    /// redirected errors into the output, and stop a job in the background.
    pub(super) fn implied(terminal: &Terminal) -> Self {
        let is_at_terminal = terminal.stdin_is_terminal
            && terminal.stdout_is_terminal
            && terminal.stderr_is_terminal
            && rustix::termios::tcgetpgrp(std::io::stdin()) == Ok(rustix::process::getpgrp());
        Self { input: is_at_terminal || !terminal.stdin_is_terminal, terminal: is_at_terminal }
    }

    /// # Errors
    /// If a terminal is requested and standard input is not one.
    pub(super) fn check(self, cli: &CliContext<'_>) -> Result<(), CliError> {
        match self.terminal && self.input && !cli.terminal.stdin_is_terminal {
            true => Err(CliError::new(Exit::Usage, "standard input is not a terminal")
                .hint("omit -t: -i alone passes a pipe or a file on")),
            false => Ok(()),
        }
    }
}

/// The terminal of this process is in raw mode until this is dropped.
struct RawMode;

impl RawMode {
    fn begin() -> Result<Self, CliError> {
        let raw = crossterm::terminal::enable_raw_mode();
        raw.map_err(|error| CliError::new(Exit::Failed, format!("the terminal cannot be used: {error}")))?;
        Ok(Self)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = crossterm::terminal::disable_raw_mode();
    }
}

/// Connects the terminal to a process until the process ends, or until the user detaches. After
/// that the process keeps running.
pub(super) async fn run_interactive(
    cli: &mut CliContext<'_>,
    container: &str,
    exec: ExecRequest,
    attached: AttachOptions,
    printer: &mut Printer,
) -> Result<StreamEnd, CliError> {
    let (typed, input) = mpsc::channel(TYPED_MAX);
    let input = stream::unfold(input, async |mut input| Some((input.recv().await?, input)));
    // Before the size is read: the window may change while the process starts.
    let resized = attached.terminal.then(signals::resized);
    let request = AttachRequest { exec, terminal: attached.terminal.then(size), files: None };
    let watch = cli.client.attach(container, &request, input).await.map_err(streams::with_list_hint)?;
    let raw = if attached.terminal && attached.input { Some(RawMode::begin()?) } else { None };
    let has_detached = Arc::new(AtomicBool::new(false));
    if attached.input {
        spawn_input_reader(cli, attached, typed.clone(), Arc::clone(&has_detached));
    }
    let end = tokio::select! {
        biased;
        end = streams::show(cli, watch, printer) => end,
        never = follow_size(typed, resized) => match never {},
    };
    drop(raw);
    if has_detached.load(Ordering::Relaxed) {
        cli.terminal.report(&format!("\nDetached; {container} keeps running.\n"));
        return Ok(StreamEnd::Exit(0));
    }
    end
}

#[expect(
    clippy::disallowed_methods,
    reason = "a task that waits for a key would delay the end of the program"
)]
fn spawn_input_reader(
    cli: &mut CliContext<'_>,
    attached: AttachOptions,
    typed: mpsc::Sender<InputView>,
    has_detached: Arc<AtomicBool>,
) {
    let keyboard = std::mem::replace(&mut cli.terminal.stdin, Box::new(io::empty()));
    std::thread::spawn(move || forward_input(keyboard, &typed, attached.terminal, &has_detached));
}

fn size() -> TerminalSizeView {
    let (columns, rows) = crossterm::terminal::size().unwrap_or((80, 24));
    TerminalSizeView { rows, columns }
}

/// Sends changes of the window's size to the process.
async fn follow_size(typed: mpsc::Sender<InputView>, resized: Option<ResizeSignal>) -> Infallible {
    if let Some(mut resized) = resized {
        while resized.next().await {
            let _ = typed.send(InputView::Size(size())).await;
        }
    }
    drop(typed);
    std::future::pending().await
}

/// Forwards input until it ends, or until the detach keys are typed.
fn forward_input(
    mut keyboard: impl BufRead,
    typed: &mpsc::Sender<InputView>,
    has_detach_keys: bool,
    has_detached: &AtomicBool,
) {
    let mut last = None;
    loop {
        let piece = match keyboard.fill_buf() {
            Ok(piece) => &piece[..piece.len().min(PIECE_BYTES)],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(_) => return,
        };
        if piece.is_empty() {
            return;
        }
        let length = piece.len();
        let detaches = has_detach_keys && detaches(last, piece);
        let data = BASE64.encode(piece);
        last = piece.last().copied();
        // Set this first: the answer to the input can come at once.
        has_detached.store(detaches, Ordering::Relaxed);
        let next = if detaches { InputView::Leave } else { InputView::Data { data } };
        if typed.blocking_send(next).is_err() || detaches {
            return;
        }
        keyboard.consume(length);
    }
}

fn detaches(last: Option<u8>, piece: &[u8]) -> bool {
    piece.windows(2).any(|keys| keys == DETACH_KEYS)
        || last == Some(DETACH_KEYS[0]) && piece.first() == Some(&DETACH_KEYS[1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_keys_are_found_within_and_across_pieces() {
        assert!(detaches(None, b"ls\n\x10\x11"));
        assert!(detaches(Some(16), b"\x11"));
        assert!(!detaches(Some(16), b"a\x11"));
        assert!(!detaches(None, b"\x11\x10"));
    }
}
