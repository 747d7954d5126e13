//! Child processes. Their output is forwarded line by line, with the name of the child before each
//! line.
//!
//! Only the task that waits for a child signals it, and only until the wait returns: before that,
//! its process id cannot belong to another process.

use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use futures_util::StreamExt;
use longshore_core::Runtime;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncRead;
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio_util::codec::{FramedRead, LinesCodec, LinesCodecError};
use tokio_util::sync::CancellationToken;

use super::error::{CliError, Exit};
use super::terminal::Terminal;
use longshore_api::command::READY_LINE;
use longshore_api::timer::within;

/// Maximum number of lines that wait to be printed. Children block when there are more.
const LINES_QUEUED_MAX: usize = 256;

/// Maximum length of a forwarded line. A note replaces a longer one.
const LINE_MAX_BYTES: usize = 64 << 10;

/// A node stops within 5 s; one that takes twice as long is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How to start a child.
#[derive(Debug)]
pub(super) struct Spec {
    pub(super) name: String,
    pub(super) program: PathBuf,
    pub(super) args: Vec<String>,
    pub(super) variables: Vec<(&'static str, String)>,
}

/// A child that has ended.
struct Ended {
    name: String,
    /// How it failed, if it did. A clean exit after the child was ready is no failure: the node may
    /// have left its fleet.
    failure: Option<String>,
}

enum Event {
    Line { child: usize, text: String, is_error: bool },
    Ended { child: usize, status: std::io::Result<ExitStatus> },
}

struct Running {
    name: String,
    ready: bool,
    ended: bool,
    stop: CancellationToken,
    kill: CancellationToken,
}

pub(super) struct Children {
    children: Vec<Running>,
    name_width: usize,
    sender: mpsc::Sender<Event>,
    events: mpsc::Receiver<Event>,
}

impl Children {
    pub(super) fn new(name_width: usize) -> Self {
        let (sender, events) = mpsc::channel(LINES_QUEUED_MAX);
        Self { children: Vec::new(), name_width, sender, events }
    }

    pub(super) fn running(&self) -> usize {
        self.children.iter().filter(|child| !child.ended).count()
    }

    pub(super) fn start(&mut self, spec: Spec) -> Result<(), CliError> {
        let mut command = Command::new(&spec.program);
        command
            .args(&spec.args)
            .envs(spec.variables.iter().map(|(name, value)| (name, value)))
            // These would conflict with the arguments.
            .env_remove("LONGSHORE_JOIN_TOKEN_FILE")
            .env_remove("LONGSHORE_JOIN_PEERS")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // Keep Ctrl-C away from the children: this process stops them itself.
            .process_group(0)
            .kill_on_drop(true);
        let failed = |error| CliError::new(Exit::Failed, format!("cannot start {}: {error}", spec.name));
        let mut child = command.spawn().map_err(failed)?;
        let index = self.children.len();
        let output = child.stdout.take().expect("standard output is piped");
        let errors = child.stderr.take().expect("standard error is piped");
        let (stop, kill) = (CancellationToken::new(), CancellationToken::new());
        let out = Runtime::spawn(forward_lines(index, output, false, self.sender.clone()));
        let err = Runtime::spawn(forward_lines(index, errors, true, self.sender.clone()));
        let (sender, stop_asked, kill_asked) = (self.sender.clone(), stop.clone(), kill.clone());
        // Detached: it reports through the channel.
        drop(Runtime::spawn(async move {
            let status = wait(&mut child, &stop_asked, &kill_asked).await;
            // Forward all output before reporting the exit. Do not wait long: a grandchild may hold
            // the pipes open.
            let _ = within(Duration::from_secs(1), async {
                let _ = out.await;
                let _ = err.await;
            })
            .await;
            let _ = sender.send(Event::Ended { child: index, status }).await;
        }));
        self.children.push(Running { name: spec.name, ready: false, ended: false, stop, kill });
        Ok(())
    }

    /// Forwards output until all children are ready. Fails if one of them fails.
    pub(super) async fn until_ready(&mut self, terminal: &mut Terminal) -> Result<(), CliError> {
        while self.children.iter().any(|child| !child.ready) {
            self.step_unless_failed(terminal).await?;
        }
        Ok(())
    }

    /// Forwards output until all children have exited. Fails if one of them fails.
    pub(super) async fn until_none_runs(&mut self, terminal: &mut Terminal) -> Result<(), CliError> {
        while self.running() > 0 {
            self.step_unless_failed(terminal).await?;
        }
        Ok(())
    }

    async fn step_unless_failed(&mut self, terminal: &mut Terminal) -> Result<(), CliError> {
        match self.step(terminal).await? {
            Some(Ended { name, failure: Some(how) }) => {
                Err(CliError::new(Exit::Failed, format!("{name} {how}"))
                    .hint("see its last output above; all other nodes were stopped"))
            }
            Some(Ended { name, failure: None }) => {
                terminal.report(&format!("{name} has stopped\n"));
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Stops all children, and forwards their output until they have exited. Kills those that take
    /// too long.
    pub(super) async fn stop_all(&mut self, terminal: &mut Terminal) {
        for child in &self.children {
            child.stop.cancel();
        }
        if within(STOP_TIMEOUT, self.until_all_ended(terminal)).await.is_none() {
            for child in self.children.iter().filter(|child| !child.ended) {
                terminal.report(&format!("{} does not stop; killing it\n", child.name));
                child.kill.cancel();
            }
            self.until_all_ended(terminal).await;
        }
    }

    async fn until_all_ended(&mut self, terminal: &mut Terminal) {
        while self.running() > 0 {
            // Go on if standard output is closed: no child may be left behind.
            if let Ok(Some(Ended { name, failure: Some(how) })) = self.step(terminal).await {
                terminal.report(&format!("{name} {how}\n"));
            }
        }
    }

    /// Handles one event.
    async fn step(&mut self, terminal: &mut Terminal) -> Result<Option<Ended>, CliError> {
        let event = self.events.recv().await.expect("this has a sender of its own");
        match event {
            Event::Line { child, text, is_error } => {
                let child = &mut self.children[child];
                child.ready |= !is_error && text == READY_LINE;
                let line = format!("{:width$} | {text}\n", child.name, width = self.name_width);
                if is_error {
                    terminal.report(&line);
                } else {
                    terminal.print(&line)?;
                }
                Ok(None)
            }
            Event::Ended { child, status } => {
                let child = &mut self.children[child];
                child.ended = true;
                let failure = match status {
                    Ok(status) if status.success() && child.ready => None,
                    Ok(status) if status.success() => Some("ended before it was ready".to_owned()),
                    Ok(status) => Some(format!("died: {status}")),
                    Err(error) => Some(format!("cannot be waited for: {error}")),
                };
                Ok(Some(Ended { name: child.name.clone(), failure }))
            }
        }
    }
}

/// Waits until a child exits, and signals it on request.
async fn wait(
    child: &mut Child,
    stop: &CancellationToken,
    kill: &CancellationToken,
) -> std::io::Result<ExitStatus> {
    let mut stopping = false;
    loop {
        tokio::select! {
            biased;
            status = child.wait() => return status,
            () = kill.cancelled() => {
                child.start_kill()?;
                return child.wait().await;
            }
            () = stop.cancelled(), if !stopping => {
                stopping = true;
                // It has an id until it has been waited for.
                let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
                if let Some(pid) = pid {
                    kill_process(pid, Signal::TERM)?;
                }
            }
        }
    }
}

/// Forwards lines until the stream ends.
async fn forward_lines(
    child: usize,
    stream: impl AsyncRead + Unpin,
    is_error: bool,
    sender: mpsc::Sender<Event>,
) {
    let mut lines = FramedRead::new(stream, LinesCodec::new_with_max_length(LINE_MAX_BYTES));
    while let Some(line) = lines.next().await {
        let text = match line {
            Ok(text) => text,
            Err(LinesCodecError::MaxLineLengthExceeded) => "(a line that is too long)".to_owned(),
            Err(LinesCodecError::Io(error)) => format!("(output lost: {error})"),
        };
        if sender.send(Event::Line { child, text, is_error }).await.is_err() {
            return;
        }
    }
}
