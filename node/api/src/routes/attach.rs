//! Route that attaches a client to a process: request body and reply are streamed at the same time.

use std::collections::VecDeque;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use serde::de::DeserializeOwned;

use super::*;
use crate::timer::within;

/// Maximum length of a line. Clients send much shorter ones.
const LINE_BYTES_MAX: usize = 1 << 20;
/// Time limit for the first line.
const FIRST_LINE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a command with input from the client, or attaches to the container's main process.
///
/// The request body has one JSON value per line: first an `AttachRequest`, then an `InputView` for
/// each piece of input. The end of the body closes the input. The reply begins after the first
/// line. It streams the output and finally the exit code, as one JSON value per line.
#[utoipa::path(post, path = "/v1/containers/{container}/attach", tag = "engines", params(("container" = String, Path)),
    request_body(content = AttachRequest, content_type = "application/x-ndjson"), responses(
    (status = 200, body = OutputView, content_type = "application/x-ndjson"),
    (status = "default", body = ApiError)))]
pub(crate) async fn attach_to_container(
    api: FleetAccess,
    PathSegment(container): PathSegment,
    body: Body,
) -> Result<Response, ApiError> {
    let mut lines = LineReader { body: body.into_data_stream(), buffer: Vec::new(), lines: VecDeque::new() };
    let first = match within(FIRST_LINE_TIMEOUT, lines.next::<AttachRequest>()).await {
        Some(Some(first)) => first?,
        Some(None) | None => {
            return Err(ApiError::new(ErrorCode::Invalid, "the first line did not arrive in time"));
        }
    };
    let input = stream::unfold(lines, async |mut lines| Some((lines.next::<InputView>().await?, lines)));
    let output = api.service.attach(container, first, input.boxed()).await?;
    Ok(watch_response(output, &api.shutdown))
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
