//! Live output of containers, and of commands in them, from any node's engine.

use data_encoding::BASE64;
use futures_util::stream::{self, StreamExt};
use longshore_api::service::{ApiStream, OutputService};
use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::audit::{EventKind, Subject};
use tokio::sync::mpsc;

use super::engines::{call_error, container_view};
use super::entering::entry_of;
use crate::containers::engines::{EngineCall, EngineStream, OutputPiece, StreamEnd, StreamInput};
use crate::docker::{Container, ExecSpec, Input, LogQuery, Process, Stream, Talk, TerminalSize};
use crate::service::NodeApi;
use crate::service::views::name_of;

/// Most containers whose output one request can read.
const CONTAINERS_MAX: usize = 256;
/// Most lines that can be requested of each container.
const TAIL_MAX: u32 = 1_000_000;
/// Enough for `SIGRTMIN+15`.
const SIGNAL_BYTES_MAX: usize = 16;

/// Most pieces of input in one message to another node. A piece has at most 64 KiB.
const INPUT_AT_ONCE: usize = 16;
/// Most pieces of input that wait to be sent.
const INPUT_AHEAD: usize = 32;

/// A container, and the stream of its output.
struct Source {
    stream: EngineStream,
    node: String,
    container: String,
    ended: bool,
}

#[service]
impl OutputService for NodeApi {
    async fn logs(&self, name: String, query: LogsQuery) -> Result<ApiStream<OutputView>, ApiError> {
        let LogsQuery { follow, tail, since_ms, last_s, timestamps, on } = query;
        if tail.is_some_and(|tail| tail > TAIL_MAX) {
            let message = format!("at most {TAIL_MAX} lines can be requested");
            return Err(ApiError::new(ErrorCode::Invalid, message).hint("omit the number to get all lines"));
        }
        let found = self.containers_named(&[name], on.as_deref(), false).await?;
        if found.len() > CONTAINERS_MAX {
            let message = format!(
                "the name matches {} containers; at most {CONTAINERS_MAX} can be read at once",
                found.len()
            );
            return Err(ApiError::new(ErrorCode::Invalid, message)
                .hint("give the name of one container, or a node with --on"));
        }
        if since_ms.is_some() && last_s.is_some() {
            return Err(ApiError::new(ErrorCode::Invalid, "since_ms and last_s cannot be combined"));
        }
        for (node, container) in &found {
            self.permit_container(Permission::Logs, *node, container).await?;
        }
        let since_unix_s = match last_s {
            Some(last_s) => -i64::from(last_s),
            None => i64::try_from(since_ms.unwrap_or(0) / 1_000).unwrap_or(i64::MAX),
        };
        let query = LogQuery { follow, tail, since_unix_s, timestamps };
        let (mut sources, mut vanished) = (Vec::new(), 0);
        for (node, container) in &found {
            let call = EngineCall::Logs { container: container.id.clone(), query: query.clone() };
            match self.source(*node, container, call).await {
                // An update has removed it since it was listed.
                Err(error) if error.code == ErrorCode::NotFound && vanished + 1 < found.len() => {
                    vanished += 1
                }
                source => sources.push(source?.boxed()),
            }
        }
        Ok(self.while_permitted(Permission::Logs, Box::pin(stream::select_all(sources))))
    }

    async fn exec(&self, name: String, request: ExecRequest) -> Result<ApiStream<OutputView>, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.exec(name, request).await;
        }
        let on = request.on.clone();
        let command = command(request)?;
        let (node, container) = self.one_container(name, on, Permission::Exec).await?;
        check_running(&container)?;
        self.record_entry((EventKind::Exec, Subject::command(&container.name, &command.command))).await?;
        let call = EngineCall::Exec { container: container.id.clone(), command };
        let output = Box::pin(self.source(node, &container, call).await?);
        Ok(self.while_permitted(Permission::Exec, output))
    }

    async fn signal(&self, name: String, request: SignalRequest) -> Result<ContainerView, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.signal(name, request).await;
        }
        let SignalRequest { signal, on, .. } = request;
        check_signal(&signal)?;
        self.require_format(FormatLevel::V0_29).await?;
        let (node, container) = self.one_container(name, on, Permission::Stop).await?;
        check_running(&container)?;

        let command = ["kill".to_owned(), "-s".to_owned(), signal.clone()];
        self.record_entry((EventKind::Exec, Subject::command(&container.name, &command))).await?;
        let call = EngineCall::Signal { container: container.id.clone(), signal };
        self.work.engines.ask_once(node, call).await.map_err(call_error)?;
        let node = self.core.group.with_state(|state| name_of(state, node));
        Ok(container_view(node, container, &self.core.fleet.to_string()))
    }

    async fn attach(
        &self,
        name: String,
        request: AttachRequest,
        input: ApiStream<InputView>,
    ) -> Result<ApiStream<OutputView>, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.attach(name, request, input).await;
        }
        let AttachRequest { exec, terminal, files } = request;
        self.require_format(FormatLevel::V0_3).await?;
        let (node, container) = self.one_container(name, exec.on.clone(), Permission::Exec).await?;
        let process = match files {
            Some(FilesView::Read { path }) => Process::Read { path },
            Some(FilesView::Write { folder }) => Process::Write { folder },
            None if exec.command.is_empty() => Process::Main,
            None => {
                check_running(&container)?;
                Process::Command(command(exec)?)
            }
        };
        self.record_entry(entry_of(&container.name, &process)).await?;
        let talk = Talk { process, terminal: terminal.map(size) };
        let call = EngineCall::Talk { container: container.id.clone(), talk };
        let stream =
            self.work.engines.open(node, call, self.core.formats.agreed()).await.map_err(call_error)?;
        Runtime::run_task("process input", forward_input(input, stream.typist()));
        let output = Box::pin(self.output_views(stream, node, &container));
        Ok(self.while_permitted(Permission::Exec, output))
    }

    async fn forward(
        &self,
        name: String,
        request: ForwardRequest,
        input: ApiStream<InputView>,
    ) -> Result<ApiStream<OutputView>, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.forward(name, request, input).await;
        }
        let port = request.port;
        if port == 0 {
            return Err(ApiError::new(ErrorCode::Invalid, "a port is a number from 1 to 65535"));
        }
        self.require_format(FormatLevel::V0_29).await?;
        let (node, container) = self.one_container(name, request.on, Permission::Exec).await?;
        check_running(&container)?;
        if request.dry_run {
            return Ok(Box::pin(stream::empty()));
        }

        self.record_entry((EventKind::Exec, Subject::forward(&container.name, port))).await?;
        let user = self.caller.actor.user().map(str::to_owned);
        let call = EngineCall::Forward { container: container.id.clone(), port, user };
        let stream =
            self.work.engines.open(node, call, self.core.formats.agreed()).await.map_err(call_error)?;
        Runtime::run_task("forwarded input", forward_input(input, stream.typist()));
        let output = Box::pin(self.output_views(stream, node, &container));
        Ok(self.while_permitted(Permission::Exec, output))
    }
}

/// Forwards input to the process, in messages of all pieces that are ready.
async fn forward_input(mut input: ApiStream<InputView>, mut typist: StreamInput) {
    // Keeps reading while earlier input is being sent.
    let (ahead, mut waiting) = mpsc::channel(INPUT_AHEAD);
    Runtime::run_task("read process input", async move {
        // An error ends the input like a normal end. The process decides what that means.
        while let Some(Ok(next)) = input.next().await {
            let Some(next) = parse_input(next) else { continue };
            if ahead.send(next).await.is_err() {
                return;
            }
        }
    });
    loop {
        let mut pieces = Vec::new();
        let is_all = waiting.recv_many(&mut pieces, INPUT_AT_ONCE).await == 0;
        if let Err(error) = typist.send(pieces, is_all).await {
            tracing::debug!(%error, "the process no longer reads its input");
            return;
        }
        if is_all {
            return;
        }
    }
}

fn parse_input(input: InputView) -> Option<Input> {
    match input {
        InputView::Data { data } => BASE64.decode(data.as_bytes()).ok().map(Input::Bytes),
        InputView::Size(view) => Some(Input::Size(size(view))),
        InputView::Leave => Some(Input::Leave),
    }
}

fn size(view: TerminalSizeView) -> TerminalSize {
    TerminalSize { rows: view.rows, columns: view.columns }
}

/// The engine knows which names there are. It would take an empty one for SIGKILL.
fn check_signal(signal: &str) -> Result<(), ApiError> {
    let is_word = signal.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-".contains(&byte));
    if is_word && (1..=SIGNAL_BYTES_MAX).contains(&signal.len()) {
        return Ok(());
    }
    Err(ApiError::new(ErrorCode::Invalid, "that is not a signal").hint("write one such as SIGHUP, HUP or 1"))
}

fn check_running(container: &Container) -> Result<(), ApiError> {
    match container.state.is_up() {
        true => Ok(()),
        false => {
            let message = format!("container {} is not running", container.name);
            Err(ApiError::new(ErrorCode::Conflict, message).hint("`longshore logs` shows its output"))
        }
    }
}

fn command(request: ExecRequest) -> Result<ExecSpec, ApiError> {
    let ExecRequest { command, env, user, working_dir, on: _ } = request;
    if command.first().is_none_or(String::is_empty) {
        return Err(ApiError::new(ErrorCode::Invalid, "the command is missing"));
    }
    match env.iter().find(|var| var.is_empty() || var.starts_with('=')) {
        Some(bad) => {
            Err(ApiError::new(ErrorCode::Invalid, format!("{bad:?} is not a variable such as LEVEL=debug")))
        }
        None => Ok(ExecSpec { command, env, user, working_dir, ..ExecSpec::default() }),
    }
}

impl NodeApi {
    /// The container with this name, if the client has the permission for it.
    async fn one_container(
        &self,
        name: String,
        on: Option<String>,
        permission: Permission,
    ) -> Result<(NodeId, Container), ApiError> {
        let found = self.containers_named(std::slice::from_ref(&name), on.as_deref(), true).await?;
        let [(node, container)] = &found[..] else {
            let names: Vec<&str> = found.iter().map(|(_, container)| container.name.as_str()).collect();
            let message = format!("{name:?} matches several containers: {}", names.join(", "));
            return Err(ApiError::new(ErrorCode::Conflict, message).hint("give the name of one container"));
        };
        self.permit_container(permission, *node, container).await?;
        Ok((*node, container.clone()))
    }

    async fn source(
        &self,
        node: NodeId,
        container: &Container,
        call: EngineCall,
    ) -> Result<impl futures_util::Stream<Item = Result<OutputView, ApiError>> + Send + use<>, ApiError> {
        let stream =
            self.work.engines.open(node, call, self.core.formats.agreed()).await.map_err(call_error)?;
        Ok(self.output_views(stream, node, container))
    }

    /// Converts the output of a stream for the API.
    fn output_views(
        &self,
        stream: EngineStream,
        node: NodeId,
        container: &Container,
    ) -> impl futures_util::Stream<Item = Result<OutputView, ApiError>> + Send + use<> {
        let name = self.core.group.with_state(|state| name_of(state, node));
        let source = Source { stream, node: name, container: container.name.clone(), ended: false };
        stream::unfold(source, Source::next).flat_map(stream::iter)
    }
}

impl Source {
    /// The next items. There may be none, so that a disconnected client is noticed.
    async fn next(mut self) -> Option<(Vec<Result<OutputView, ApiError>>, Self)> {
        if self.ended {
            return None;
        }
        let views = match self.stream.more().await {
            Ok((pieces, end)) => {
                let mut views: Vec<_> = pieces.into_iter().map(|piece| self.piece(piece)).collect();
                self.ended = end.is_some();
                match end {
                    None | Some(StreamEnd::Done) => {}
                    Some(StreamEnd::Exit(code)) => views.push(OutputView::Exit { code }),
                    Some(StreamEnd::Failed(error)) => views.push(self.lost(error.message)),
                }
                views
            }
            Err(error) => {
                self.ended = true;
                vec![self.lost(error.message)]
            }
        };
        Some((views.into_iter().map(Ok).collect(), self))
    }

    fn piece(&self, piece: OutputPiece) -> OutputView {
        OutputView::Piece {
            node: self.node.clone(),
            container: self.container.clone(),
            stream: match piece.stream {
                Stream::Stdout => OutputStream::Stdout,
                Stream::Stderr => OutputStream::Stderr,
            },
            data: BASE64.encode(&piece.bytes),
        }
    }

    fn lost(&self, why: String) -> OutputView {
        OutputView::Lost { node: self.node.clone(), container: self.container.clone(), why }
    }
}
