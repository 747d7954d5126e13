//! Attaches input and output to processes: commands in containers, and main processes.

use longshore_model::messages::api::CLIENT_HAS_LEFT;
use std::time::Duration;

use bollard::errors::Error as BollardError;
use bollard::exec::{CreateExecOptions, ResizeExecOptions};
use bollard::query_parameters::{ResizeContainerTTYOptionsBuilder, WaitContainerOptionsBuilder};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};

use super::super::classify::{self, Subject};
use super::super::connection::UpgradedConnection;
use super::super::{
    Container, ContainerState, EngineError, ExecSpec, Input, InputSource, OutputSink, Process, Talk,
    TerminalSize,
};
use super::BollardEngine;
use super::containers::checked;
use super::frames::FrameDecoder;

/// Docker writes this at the start of a command's output if it could not start the command.
const EXEC_FAILED: &[u8] = b"OCI runtime exec failed";
/// Largest chunk of output passed on.
const CHUNK_BYTES: usize = 64 << 10;

/// Used if the client does not send its terminal size.
const DEFAULT_SIZE: TerminalSize = TerminalSize { rows: 24, columns: 80 };
/// Retries for setting the terminal size: for one second in total.
const SIZE_ATTEMPTS: u32 = 50;
const SIZE_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Poll interval for the exit code of a container whose output has ended.
const EXIT_CODE_POLL: Duration = Duration::from_secs(1);
/// Ctrl-D. It makes a shell exit that waits for a command.
const END_OF_TRANSMISSION: &[u8] = &[4];

/// The attached process, as the engine identifies it.
enum AttachTarget<'a> {
    Command(String),
    Container(&'a str),
}

/// Why a stream of output ended without an error.
enum OutputEnd {
    /// The output is complete.
    Told,
    /// The receiver is gone or has detached.
    Unheard,
    /// The command did not start; this is Docker's error text.
    DidNotBegin(Bytes),
}

impl BollardEngine {
    /// Connects a process to `input` and `sink`, and returns its exit code. `input` is `None` for a
    /// process without standard input.
    pub(super) async fn attach(
        &self,
        key: &str,
        talk: &Talk,
        input: Option<InputSource>,
        sink: OutputSink,
    ) -> Result<i64, EngineError> {
        let key = checked(key)?;
        match &talk.process {
            Process::Command(command) => {
                let id = self.create_exec(key, command, talk.terminal, input.is_some()).await?;
                self.run_exec(key, command, id, talk.terminal, input, sink).await
            }
            Process::Main => self.attach_main(key, talk.terminal, input, sink).await,
            Process::Read { path } => self.read_files(key, path, &sink).await,
            Process::Write { folder } => self.write_files(key, folder, input).await,
        }
    }

    async fn create_exec(
        &self,
        key: &str,
        command: &ExecSpec,
        terminal: Option<TerminalSize>,
        has_input: bool,
    ) -> Result<String, EngineError> {
        let connection = self.connect().await?;
        // Docker does not set `TERM` for commands.
        let term = terminal.map(|_| "TERM=xterm".to_owned());
        let term = term.filter(|_| !command.env.iter().any(|var| var.starts_with("TERM=")));
        let options = CreateExecOptions {
            attach_stdin: Some(has_input),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            tty: Some(terminal.is_some()),
            cmd: Some(command.command.clone()),
            env: Some(command.env.iter().cloned().chain(term).collect()),
            user: command.user.clone(),
            working_dir: command.working_dir.clone(),
            privileged: command.is_privileged.then_some(true),
            ..CreateExecOptions::default()
        };
        let create = connection.docker.create_exec(key, options);
        Ok(self.request(Subject::of(key), self.limits.reply, create).await?.id)
    }

    async fn run_exec(
        &self,
        key: &str,
        command: &ExecSpec,
        id: String,
        terminal: Option<TerminalSize>,
        input: Option<InputSource>,
        sink: OutputSink,
    ) -> Result<i64, EngineError> {
        let start = json!({ "Detach": false, "Tty": terminal.is_some() });
        let path = format!("/exec/{id}/start");
        let upgraded = self.connect().await?.upgrade(&path, "tcp", &[], &start);
        let upgraded = self.request(Subject::of(key), self.limits.silence, upgraded).await?;
        match self.relay(key, upgraded, &AttachTarget::Command(id.clone()), terminal, input, &sink).await? {
            OutputEnd::Unheard => Err(self.interrupted(CLIENT_HAS_LEFT.to_owned())),
            OutputEnd::Told => self.exit_code(&id).await,
            OutputEnd::DidNotBegin(message) => {
                let detail = String::from_utf8_lossy(&message).into_owned();
                let program = command.command.first().map_or("", String::as_str);
                Err(classify::exec_error(&self.endpoint(), key, program, &detail))
            }
        }
    }

    async fn attach_main(
        &self,
        key: &str,
        size: Option<TerminalSize>,
        input: Option<InputSource>,
        sink: OutputSink,
    ) -> Result<i64, EngineError> {
        let subject = Subject::of(key);
        let connection = self.connect().await?;
        let found = self.find(&connection, key).await?;
        let found = found.ok_or_else(|| EngineError::NoSuchContainer { container: key.to_owned() })?;
        let has_terminal = found.config.and_then(|config| config.tty).unwrap_or_default();
        let terminal = has_terminal.then(|| size.unwrap_or(DEFAULT_SIZE));
        let status = found.state.and_then(|state| state.status);
        let is_new = status == Some(bollard::models::ContainerStateStatusEnum::CREATED);

        let path = format!(
            "/containers/{key}/attach?stream=1&stdin={}&stdout=1&stderr=1",
            u8::from(input.is_some())
        );
        let empty = json!({});
        let upgraded = self.connect().await?.upgrade(&path, "tcp", &[], &empty);
        let upgraded = self.request(subject, self.limits.silence, upgraded).await?;
        let waiting = self.connect().await?;
        let condition = if is_new { "next-exit" } else { "not-running" };
        let options = WaitContainerOptionsBuilder::new().condition(condition).build();
        // No timeout: the process may run for weeks.
        let docker = waiting.docker.clone().with_timeout(Duration::MAX);
        let mut ended = Box::pin(docker.wait_container(key, Some(options)));
        let running = async {
            if is_new {
                self.start_container(key).await?;
            }
            self.relay(key, upgraded, &AttachTarget::Container(key), terminal, input, &sink).await
        };
        let mut running = Box::pin(running);
        // Poll the wait request first, so that it is sent before the process can end.
        let (output_end, code) = tokio::select! {
            biased;
            code = ended.next() => (running.await?, code),
            output_end = &mut running => {
                let output_end = output_end?;
                if let OutputEnd::Unheard = output_end {
                    return Err(self.interrupted("the client closed the container's output".to_owned()));
                }
                // The engine may have received the wait request after the process ended, and then
                // never answers.
                let code = tokio::select! {
                    biased;
                    code = ended.next() => code,
                    code = self.poll_exit_code(key) => return code,
                };
                (output_end, code)
            }
        };
        drop(output_end);
        match code {
            Some(Ok(reply)) => Ok(reply.status_code),
            Some(Err(BollardError::DockerContainerWaitError { code, .. })) => Ok(code),
            Some(Err(error)) => Err(self.container_error(subject, error)),
            None => Err(self.interrupted("the engine did not report the container's exit code".to_owned())),
        }
    }

    /// Polls until the engine reports the container's exit code.
    #[expect(clippy::disallowed_methods, reason = "the real implementation of `ContainerEngine`")]
    async fn poll_exit_code(&self, key: &str) -> Result<i64, EngineError> {
        loop {
            tokio::time::sleep(EXIT_CODE_POLL).await;
            match self.one_container(key).await? {
                Some(Container { state: ContainerState::Exited { code }, .. }) => return Ok(code),
                Some(_) => {}
                None => return Err(EngineError::NoSuchContainer { container: key.to_owned() }),
            }
        }
    }

    /// Relays input and output until the output ends or the receiver is gone.
    async fn relay(
        &self,
        key: &str,
        upgraded: UpgradedConnection,
        target: &AttachTarget<'_>,
        terminal: Option<TerminalSize>,
        input: Option<InputSource>,
        sink: &OutputSink,
    ) -> Result<OutputEnd, EngineError> {
        let UpgradedConnection { stream, driver } = upgraded;
        let (reader, writer) = tokio::io::split(stream);
        let forwarding = async {
            if let Some(size) = terminal {
                self.set_size(target, size).await;
            }
            let has_detached = match input {
                Some(input) => self.forward_input(writer, target, terminal.is_some(), input).await,
                None => false,
            };
            if !has_detached {
                // Only the input has ended; the process continues.
                std::future::pending::<()>().await;
            }
        };
        let ended = tokio::select! {
            biased;
            ended = self.forward_output(key, reader, terminal.is_some(), sink) => ended,
            () = forwarding => Ok(OutputEnd::Unheard),
        };
        drop(driver);
        ended
    }

    /// Returns whether the client detached, as opposed to closing the input.
    async fn forward_input(
        &self,
        mut process: WriteHalf<TokioIo<Upgraded>>,
        target: &AttachTarget<'_>,
        has_terminal: bool,
        mut input: InputSource,
    ) -> bool {
        while let Some(next) = input.recv().await {
            match next {
                // A failed write is not an error: the process may stop reading but still write
                // output.
                Input::Bytes(bytes) => drop(process.write_all(&bytes).await),
                Input::Size(size) => self.set_size(target, size).await,
                Input::Leave => return true,
            }
        }
        let ended = match (has_terminal, target) {
            // The client's terminal is gone, and Docker cannot attach to a command again. Without
            // Ctrl-D it would run forever.
            (true, AttachTarget::Command(_)) => process.write_all(END_OF_TRANSMISSION).await,
            (true, AttachTarget::Container(_)) => return true,
            (false, _) => process.shutdown().await,
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "cannot close the input of the process");
        }
        false
    }

    /// Retries, because the engine refuses until the process has started, and does not report when
    /// it has. The client sends each size only once, so no other failure may lose one either.
    #[expect(clippy::disallowed_methods, reason = "the real implementation of `ContainerEngine`")]
    async fn set_size(&self, target: &AttachTarget<'_>, size: TerminalSize) {
        for _ in 0..SIZE_ATTEMPTS {
            if self.resize(target, size).await {
                return;
            }
            tokio::time::sleep(SIZE_RETRY_PAUSE).await;
        }
    }

    /// Returns whether the terminal was resized. A failure is only logged, since the process can
    /// continue.
    async fn resize(&self, target: &AttachTarget<'_>, size: TerminalSize) -> bool {
        let TerminalSize { rows, columns } = size;
        let resized = async {
            let connection = self.connect().await?;
            let docker = &connection.docker;
            let options = ResizeContainerTTYOptionsBuilder::new().h(rows.into()).w(columns.into()).build();
            self.query(async {
                match target {
                    AttachTarget::Command(id) => {
                        docker.resize_exec(id, ResizeExecOptions { height: rows, width: columns }).await
                    }
                    AttachTarget::Container(key) => docker.resize_container_tty(key, options).await,
                }
            })
            .await
        };
        match resized.await {
            Ok(reply) => reply.is_some(),
            Err(error) => {
                tracing::debug!(%error, "cannot resize the terminal");
                false
            }
        }
    }

    async fn forward_output(
        &self,
        key: &str,
        mut process: ReadHalf<TokioIo<Upgraded>>,
        has_terminal: bool,
        sink: &OutputSink,
    ) -> Result<OutputEnd, EngineError> {
        let mut frames = FrameDecoder::default();
        let mut buffer = BytesMut::new();
        let mut is_first = true;
        loop {
            buffer.reserve(CHUNK_BYTES);
            let read = tokio::select! {
                biased;
                () = sink.closed() => return Ok(OutputEnd::Unheard),
                read = process.read_buf(&mut buffer) => read,
            };
            let is_end = read.map_err(|error| self.interrupted(error.to_string()))? == 0;
            while let Some(output) = frames.next(&mut buffer, has_terminal) {
                let output = output.map_err(|message| {
                    classify::container_error(&self.endpoint(), Subject::of(key), &message)
                })?;
                if std::mem::take(&mut is_first) && output.bytes.starts_with(EXEC_FAILED) {
                    return Ok(OutputEnd::DidNotBegin(output.bytes));
                }
                if sink.send(output).await.is_err() {
                    return Ok(OutputEnd::Unheard);
                }
            }
            if is_end {
                return Ok(OutputEnd::Told);
            }
        }
    }
}
