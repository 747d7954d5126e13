//! Output of the fake fleet's containers.

use async_trait::async_trait;
use data_encoding::BASE64;
use futures_util::{StreamExt, stream};

use super::FakeFleet;
use crate::service::{ApiStream, OutputService};
use crate::types::*;

fn piece(container: &str, stream: OutputStream, text: &str) -> OutputView {
    let data = BASE64.encode(text.as_bytes());
    OutputView::Piece { node: "alpha".into(), container: container.to_owned(), stream, data }
}

#[async_trait]
impl OutputService for FakeFleet {
    async fn logs(&self, container: String, query: LogsQuery) -> Result<ApiStream<OutputView>, ApiError> {
        let argument = format!("{container} {} {:?} {:?}", query.follow, query.tail, query.last_s);
        self.enter("logs", &argument).await?;
        if container == "cut" {
            let why = "the engine cannot read it to its end".to_owned();
            let lost = OutputView::Lost { node: "alpha".into(), container, why };
            return Ok(stream::iter([Ok(lost)]).boxed());
        }
        let pieces = [
            piece("web.1", OutputStream::Stdout, "one\ntw"),
            piece("web.2", OutputStream::Stderr, "uh\n"),
            piece("web.1", OutputStream::Stdout, "o\nlast"),
        ];
        Ok(stream::iter(pieces.map(Ok)).boxed() as ApiStream<OutputView>)
    }

    async fn exec(&self, container: String, request: ExecRequest) -> Result<ApiStream<OutputView>, ApiError> {
        let words: Vec<String> = request.env.into_iter().chain(request.command).collect();
        self.enter("exec", &format!("{container} {}", words.join(" "))).await?;
        let output = [
            piece(&container, OutputStream::Stdout, "out\n"),
            piece(&container, OutputStream::Stderr, "err\n"),
            OutputView::Exit { code: 3 },
        ];
        Ok(stream::iter(output.map(Ok)).boxed() as ApiStream<OutputView>)
    }

    /// Returns its input as output.
    async fn attach(
        &self,
        container: String,
        request: AttachRequest,
        input: ApiStream<InputView>,
    ) -> Result<ApiStream<OutputView>, ApiError> {
        let words = request.exec.command.join(" ");
        self.enter("attach", &format!("{container} {words} {:?}", request.terminal)).await?;
        let echoed = input.map(move |input| {
            Ok(match input? {
                InputView::Data { data } => OutputView::Piece {
                    node: "alpha".into(),
                    container: container.clone(),
                    stream: OutputStream::Stdout,
                    data,
                },
                InputView::Leave => OutputView::Exit { code: 0 },
                InputView::Size(size) => piece(&container, OutputStream::Stdout, &format!("{size:?}")),
            })
        });
        let end = stream::iter([Ok(OutputView::Exit { code: 0 })]);
        Ok(echoed.chain(end).boxed() as ApiStream<OutputView>)
    }

    /// Each port returns what it gets.
    async fn forward(
        &self,
        container: String,
        request: ForwardRequest,
        input: ApiStream<InputView>,
    ) -> Result<ApiStream<OutputView>, ApiError> {
        self.enter("forward", &format!("{container} {}", request.port)).await?;
        let end = stream::iter([Ok(piece(&container, OutputStream::Stdout, ""))]);
        let echoed = input.map(move |input| match input? {
            InputView::Data { data } => Ok(OutputView::Piece {
                node: "alpha".into(),
                container: container.clone(),
                stream: OutputStream::Stdout,
                data,
            }),
            _ => Err(ApiError::new(ErrorCode::Invalid, "a connection takes only data")),
        });
        Ok(echoed.chain(end).boxed() as ApiStream<OutputView>)
    }
}
