//! The behaviour of the fake's containers: their output, exit codes, and commands in them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use longshore_core::Runtime;

use super::super::{
    Container, ContainerEngine, ContainerState, EngineError, ExecSpec, Input, InputSource, LogQuery,
    NewContainer, Output, OutputSink, Process, Stream, Talk,
};
use super::{FakeEngine, interrupted};

/// Size limit of a container's log. The oldest lines are dropped first.
pub const WRITTEN_BYTES_MAX: usize = 1 << 20;
/// Exit code of a program that SIGTERM ends.
const TERMINATED: i64 = 143;

/// What a container does after its start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    /// Written at the start.
    pub output: Vec<Output>,
    /// If set, it exits at once with this code.
    pub ends: Option<i64>,
    /// Exit code after SIGTERM; `None` if it ignores that signal.
    pub on_term: Option<i64>,
    /// Written before it exits after SIGTERM.
    pub last_words: Vec<Output>,
}

/// Writes nothing and runs until SIGTERM.
impl Default for Program {
    fn default() -> Self {
        Self { output: Vec::new(), ends: None, on_term: Some(TERMINATED), last_words: Vec::new() }
    }
}

/// Returns what a container does. Called at each start.
pub type Programs = Arc<dyn Fn(&NewContainer) -> Program + Send + Sync>;

/// The result of a command in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecResult {
    pub output: Vec<Output>,
    /// Afterwards it copies its input to its output, until the input ends.
    pub copies: bool,
    pub code: i64,
}

/// Returns what a command in a container does. An error means that the engine could not start it.
pub type Commands = Arc<dyn Fn(&Container, &ExecSpec) -> Result<ExecResult, EngineError> + Send + Sync>;

/// Prints the command line and succeeds.
pub(super) fn echo(_: &Container, command: &ExecSpec) -> Result<ExecResult, EngineError> {
    let bytes = format!("{}\n", command.command.join(" ")).into();
    Ok(ExecResult { output: vec![Output { stream: Stream::Stdout, bytes }], ..ExecResult::default() })
}

struct Line {
    at_ms: u64,
    output: Output,
}

/// The log of a container, split into lines. The last one may be incomplete.
#[derive(Default)]
pub(super) struct ContainerLog {
    lines: VecDeque<Line>,
    /// Number of dropped lines, and so the number of the first line kept.
    dropped: u64,
    bytes: usize,
}

impl ContainerLog {
    pub(super) fn push(&mut self, output: Output, now_ms: u64) {
        let mut rest = output.bytes;
        while !rest.is_empty() {
            let length = rest.iter().position(|byte| *byte == b'\n').map_or(rest.len(), |at| at + 1);
            let bytes = rest.split_to(length);
            self.bytes += bytes.len();
            self.lines.push_back(Line { at_ms: now_ms, output: Output { stream: output.stream, bytes } });
        }
        while self.bytes > WRITTEN_BYTES_MAX {
            let Some(oldest) = self.lines.pop_front() else { break };
            self.bytes -= oldest.output.bytes.len();
            self.dropped += 1;
        }
    }

    /// The number of the next line.
    fn end(&self) -> u64 {
        self.dropped + self.lines.len() as u64
    }

    /// The lines from number `from` on that match the query.
    fn since(&self, from: u64, query: &LogQuery) -> Vec<Output> {
        let skipped = usize::try_from(from.saturating_sub(self.dropped)).unwrap_or(usize::MAX);
        let since_ms = u64::try_from(query.since_unix_s).unwrap_or(0).saturating_mul(1000);
        let lines = self.lines.iter().skip(skipped).filter(|line| line.at_ms >= since_ms);
        lines.map(|line| if query.timestamps { with_timestamp(line) } else { line.output.clone() }).collect()
    }

    /// The number of the first line for a query.
    fn begin(&self, query: &LogQuery) -> u64 {
        query.tail.map_or(self.dropped, |tail| self.end().saturating_sub(tail.into()).max(self.dropped))
    }
}

fn with_timestamp(line: &Line) -> Output {
    let at = humantime::format_rfc3339_nanos(UNIX_EPOCH + Duration::from_millis(line.at_ms));
    let mut bytes = format!("{at} ").into_bytes();
    bytes.extend_from_slice(&line.output.bytes);
    Output { stream: line.output.stream, bytes: Bytes::from(bytes) }
}

impl FakeEngine {
    /// Sets what containers do, from their next start on.
    pub fn set_programs(&self, programs: Programs) {
        self.state.lock().programs = programs;
    }

    /// Sets what commands in containers do. By default they print their command line and exit with
    /// 0.
    pub fn set_commands(&self, commands: Commands) {
        self.state.lock().commands = commands;
    }

    /// Makes a container write output.
    pub fn write(&self, container: &str, output: Output) -> Result<(), EngineError> {
        self.change(|state, now_ms| {
            state.containers.get_mut(container)?.written.push(output, now_ms);
            Ok(())
        })
    }

    pub(super) async fn stream_logs(
        &self,
        key: String,
        query: LogQuery,
        sink: OutputSink,
    ) -> Result<(), EngineError> {
        let since_unix_s = i64::try_from(query.since(Runtime::unix_time_ms() / 1_000)).unwrap_or(i64::MAX);
        let query = LogQuery { since_unix_s, ..query };
        let (id, run, epoch, mut next) = {
            let state = self.up()?;
            let container = state.containers.get(&key)?;
            (container.id.clone(), container.run, state.epoch, container.written.begin(&query))
        };
        loop {
            // New lines, and the next line number if more may follow.
            let next_lines = self.wait_until(|state| {
                let Ok(container) = state.containers.get(&id) else { return Some((Vec::new(), None)) };
                let lines = container.written.since(next, &query);
                let may_continue = query.follow && container.run == run && container.state.is_up();
                let is_complete = container.written.end() == next;
                (!is_complete || !may_continue)
                    .then(|| (lines, may_continue.then(|| container.written.end())))
            });
            let (lines, end) = tokio::select! {
                biased;
                () = sink.closed() => return Ok(()),
                next_lines = self.unless_down(epoch, next_lines) => next_lines?,
            };
            for output in lines {
                // A dropped receiver has cancelled the call, which is no error.
                let Ok(()) = self.unless_down(epoch, sink.send(output)).await? else { return Ok(()) };
            }
            match end {
                Some(end) => next = end,
                None => return Ok(()),
            }
        }
    }

    pub(super) async fn run_exec(
        &self,
        key: String,
        command: ExecSpec,
        mut input: InputSource,
        sink: OutputSink,
    ) -> Result<i64, EngineError> {
        let (container, commands, epoch) = {
            let state = self.up()?;
            let missing = || EngineError::NoSuchContainer { container: key.clone() };
            let container = state.containers.view(&key).ok_or_else(missing)?;
            (container, state.commands.clone(), state.epoch)
        };
        if container.state != ContainerState::Running {
            return Err(EngineError::NotRunning { container: key });
        }
        let ExecResult { output, copies, code } = commands(&container, &command)?;
        for output in output {
            if self.unless_down(epoch, sink.send(output)).await?.is_err() {
                return Err(interrupted());
            }
        }
        while let Some(next) = self.unless_down(epoch, input.recv()).await? {
            let bytes = match next {
                Input::Bytes(bytes) => bytes,
                Input::Size(_) => continue,
                Input::Leave => return Err(interrupted()),
            };
            let output = Output { stream: Stream::Stdout, bytes: bytes.into() };
            if copies && self.unless_down(epoch, sink.send(output)).await?.is_err() {
                return Err(interrupted());
            }
        }
        Ok(code)
    }

    pub(super) async fn attach(
        &self,
        key: String,
        talk: Talk,
        input: InputSource,
        sink: OutputSink,
    ) -> Result<i64, EngineError> {
        match talk.process {
            Process::Command(command) => self.run_exec(key, command, input, sink).await,
            Process::Read { path } => self.read_files(&key, &path, &sink).await,
            Process::Write { folder } => self.write_files(&key, folder, input).await,
            Process::Main => {
                self.start(&key).await?;
                self.stream_logs(key.clone(), LogQuery { follow: true, ..LogQuery::default() }, sink).await?;
                match self.inspect_container(&key).await?.map(|container| container.state) {
                    Some(ContainerState::Exited { code }) => Ok(code),
                    _ => Err(interrupted()),
                }
            }
        }
    }
}
