//! Gives each request an id, a span and a log line, and turns panics into errors.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::{IntoResponse, Response};
use data_encoding::HEXLOWER;
use futures_util::FutureExt;
use longshore_core::{Instant, Runtime};
use tracing::Instrument;

use crate::limits::REQUEST_ID_MAX_CHARS;
use crate::types::{ApiError, ErrorCode};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

const KEYS_PATH: &str = "/v1/keys/";

/// Makes ids of requests that are unique on this node: a number drawn at its start, and a count.
/// Random bytes for each request would take a system call.
#[derive(Debug)]
pub(super) struct RequestIds(AtomicU64);

impl RequestIds {
    pub(super) fn new() -> Self {
        Self(AtomicU64::new(Runtime::random_u64()))
    }

    fn next(&self) -> String {
        // An odd factor gives each count another id, and neighbours ids that differ at a glance.
        let count = self.0.fetch_add(1, Ordering::Relaxed);
        HEXLOWER.encode(&count.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes())
    }
}

pub(super) async fn observe<F: Future<Output = Response>>(
    ids: &RequestIds,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let started = Instant::now();
    let id = request_id(request.headers()).map_or_else(|| ids.next(), str::to_owned);
    let method = request.method().clone();
    let (path, is_data) = (logged_path(request.uri().path()).to_owned(), is_data(request.uri().path()));
    let span = match is_data {
        true => tracing::debug_span!("request", request_id = id, %method, path),
        false => tracing::info_span!("request", request_id = id, %method, path),
    };
    let mut response = async {
        let reply = AssertUnwindSafe(next(request)).catch_unwind().await;
        let response = reply.unwrap_or_else(|_| {
            tracing::error!("the handler panicked");
            internal("the request caused a panic in longshore; see the node's log").into_response()
        });
        let status = response.status();
        let latency_ms = started.elapsed().as_secs_f64() * 1000.0;
        if status.is_server_error() {
            // Requests for keys may have no span.
            let (request_id, path) = (is_data.then_some(id.as_str()), is_data.then_some(path.as_str()));
            tracing::warn!(status = status.as_u16(), latency_ms, request_id, path, "request failed");
        } else if method.is_safe() || is_data {
            tracing::debug!(status = status.as_u16(), latency_ms, "request");
        } else {
            tracing::info!(status = status.as_u16(), latency_ms, "request");
        }
        response
    }
    .instrument(span)
    .await;
    let value = HeaderValue::from_str(&id).expect("request ids are plain ASCII");
    response.headers_mut().insert(REQUEST_ID, value);
    response
}

/// Whether the request reads or writes a key. These are logged at a lower level, since there can be
/// thousands per second.
fn is_data(path: &str) -> bool {
    path.starts_with(KEYS_PATH)
}

/// The path without the name of a key, which may be personal data and must not be logged.
fn logged_path(path: &str) -> &str {
    let key = path.strip_prefix(KEYS_PATH).and_then(|rest| rest.find('/'));
    key.map_or(path, |at| &path[..KEYS_PATH.len() + at])
}

pub(super) fn internal(message: &str) -> ApiError {
    ApiError::new(ErrorCode::Internal, message)
}

/// The client's id, if it is short and plain enough for the log.
fn request_id(headers: &HeaderMap) -> Option<&str> {
    let given = headers.get(REQUEST_ID).and_then(|value| value.to_str().ok());
    let is_loggable = |id: &&str| {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        (1..=REQUEST_ID_MAX_CHARS).contains(&id.len()) && id.chars().all(plain)
    };
    given.filter(is_loggable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_keys_are_not_logged() {
        for (path, logged) in [
            ("/v1/keys/sessions/jane", "/v1/keys/sessions"),
            ("/v1/keys/sessions/", "/v1/keys/sessions"),
            ("/v1/keys/sessions", "/v1/keys/sessions"),
            ("/v1/nodes/web-1", "/v1/nodes/web-1"),
        ] {
            assert_eq!(logged_path(path), logged);
        }
        assert!(is_data("/v1/keys/a/b") && !is_data("/v1/groups/g1/transfer"));
    }
}
