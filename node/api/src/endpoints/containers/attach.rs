//! Attaches a client to a process or a port: request body and reply are streamed at the same time.

use std::collections::VecDeque;
use std::convert::Infallible;

use axum::body::BodyDataStream;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde::de::DeserializeOwned;

use crate::endpoints::prelude::*;
use crate::timer::within;

/// Maximum length of a line. Clients send much shorter ones.
const LINE_BYTES_MAX: usize = 1 << 20;
/// Time limit for the first line.
const FIRST_LINE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn attach_to_container(
    api: FleetAccess,
    PathSegment(container): PathSegment,
    body: Body,
) -> Result<Response, ApiError> {
    let (request, input) = read_conversation(body).await?;
    let output = api.service.attach(container, request, input).await?;
    Ok(output::Watch::send(output, &api))
}

pub(super) async fn forward_to_container(
    api: FleetAccess,
    PathSegment(container): PathSegment,
    body: Body,
) -> Result<Response, ApiError> {
    let (request, input) = read_conversation(body).await?;
    let output = api.service.forward(container, request, input).await?;
    Ok(output::Watch::send(output, &api))
}

/// The request in the first line, and the input that follows it.
async fn read_conversation<T: DeserializeOwned>(body: Body) -> Result<(T, ApiStream<InputView>), ApiError> {
    let mut lines = LineReader { body: body.into_data_stream(), buffer: Vec::new(), lines: VecDeque::new() };
    let first = match within(FIRST_LINE_TIMEOUT, lines.next::<T>()).await {
        Some(Some(first)) => first?,
        Some(None) | None => {
            return Err(ApiError::new(ErrorCode::Invalid, "the first line did not arrive in time"));
        }
    };
    let input = stream::unfold(lines, async |mut lines| Some((lines.next::<InputView>().await?, lines)));
    Ok((first, input.boxed()))
}

struct LineReader {
    body: BodyDataStream,
    /// The beginning of an incomplete line.
    buffer: Vec<u8>,
    /// Complete lines that have not been returned yet.
    lines: VecDeque<Vec<u8>>,
}

impl LineReader {
    async fn next<T: DeserializeOwned>(&mut self) -> Option<Result<T, ApiError>> {
        let invalid = |why: &dyn std::fmt::Display| {
            ApiError::new(ErrorCode::Invalid, format!("the input is invalid: {why}"))
        };
        while self.lines.is_empty() {
            match self.body.next().await {
                Some(Ok(piece)) => self.take(&piece),
                Some(Err(error)) => return Some(Err(invalid(&error))),
                // The last line may have no line end.
                None if self.buffer.iter().all(u8::is_ascii_whitespace) => return None,
                None => self.lines.push_back(std::mem::take(&mut self.buffer)),
            }
            if self.buffer.len() > LINE_BYTES_MAX {
                return Some(Err(invalid(&format!("a line of more than {LINE_BYTES_MAX} bytes"))));
            }
        }
        let line = self.lines.pop_front().expect("the loop ends only with a line");
        Some(serde_json::from_slice(&line).map_err(|error| invalid(&error)))
    }

    fn take(&mut self, piece: &Bytes) {
        let mut parts = piece.split(|byte| *byte == b'\n');
        self.buffer.extend_from_slice(parts.next().unwrap_or_default());
        for part in parts {
            self.lines.push_back(std::mem::replace(&mut self.buffer, part.to_vec()));
        }
        self.lines.retain(|line| !line.iter().all(u8::is_ascii_whitespace));
    }
}

fn line(json: Bytes) -> Result<Frame<Bytes>, Infallible> {
    Ok(Frame::data([&json[..], b"\n"].concat().into()))
}

impl Client {
    /// Attaches to a process: sends it `input`, and returns its output and exit code. Input is sent
    /// until its stream ends or the watch is dropped.
    pub async fn attach(
        &self,
        container: &str,
        request: &AttachRequest,
        input: impl Stream<Item = InputView> + Send + 'static,
    ) -> Result<Watch<OutputView>, ClientError> {
        let path = format!("/v1/containers/{}/attach", encode(container));
        self.converse(&path, body(request), input.boxed(), "the process did not start in time").await
    }

    /// Connects to a port of a container: sends it `input`, and returns what it sends. Each
    /// direction ends on its own: the input with its stream, the output with a piece without data.
    pub async fn forward(
        &self,
        container: &str,
        request: &ForwardRequest,
        input: impl Stream<Item = InputView> + Send + 'static,
    ) -> Result<Watch<OutputView>, ClientError> {
        let path = format!("/v1/containers/{}/forward", encode(container));
        self.converse(&path, body(request), input.boxed(), "the container did not answer in time").await
    }

    async fn converse(
        &self,
        path: &str,
        request: Bytes,
        input: BoxStream<'static, InputView>,
        if_late: &'static str,
    ) -> Result<Watch<OutputView>, ClientError> {
        let mut sender = self.connect_for().await?;
        let lines = stream::iter([request]).chain(input.map(|input| body(&input))).map(line);
        let lines: BoxStream<'static, _> = lines.boxed();
        let request = self
            .request(Method::POST, path)
            .header(header::CONTENT_TYPE, "application/x-ndjson")
            .body(StreamBody::new(lines))
            .map_err(|error| self.unexpected_reply(error))?;
        let response = match within(self.reply_timeout, sender.send_request(request)).await {
            Some(reply) => reply.map_err(|error| self.no_reply(error))?,
            None => return Err(self.interrupted(if_late)),
        };
        self.read_watch(response).await
    }
}
