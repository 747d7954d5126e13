//! Reads the body of a request completely, within limits of size and time, before its handler runs.
//! Such a handler completes even if the client disconnects. On some routes the handler reads the
//! body as a stream instead; these requests end when the client disconnects.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use longshore_core::Runtime;
use tracing::Instrument;

use super::MiddlewareState;
use super::observe::internal;
use crate::endpoints::table::{BodyKind, Endpoint};
use crate::errors::Rejection;
use crate::timer::within;
use crate::types::{ApiError, ErrorCode};

pub(super) async fn read_whole_body(state: &MiddlewareState, request: Request, next: Next) -> Response {
    if request.method() == Method::GET || request.method() == Method::HEAD {
        return next.run(request).await;
    }
    let endpoint = Endpoint::of_request(request.method(), request.extensions());
    match endpoint.map_or(BodyKind::Whole, |it| it.options.body) {
        BodyKind::Whole => {}
        BodyKind::Stream => {
            let timeout = state.limits.body_timeout;
            return next.run(request.map(|body| with_idle_timeout(body, timeout))).await;
        }
        BodyKind::Conversation => return next.run(request).await,
    }
    let (parts, body) = request.into_parts();
    let announced =
        parts.headers.get(header::CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
    let bytes = match read_body(state, announced, body).await {
        Ok(bytes) => bytes,
        Err(rejection) => return rejection.into_response(),
    };
    let request = Request::from_parts(parts, Body::from(bytes));
    Completed(Some(Box::pin(next.run(request).in_current_span()))).await
}

/// A handler's future. If the client disconnects, which drops this, a task of its own completes the
/// change that has begun.
struct Completed<F: Future<Output = Response> + Send + 'static>(Option<Pin<Box<F>>>);

impl<F: Future<Output = Response> + Send + 'static> Future for Completed<F> {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Response> {
        // Taken out, so that a future that panics is not polled again.
        let Some(mut handler) = self.0.take() else {
            return Poll::Ready(internal("the request was already answered").into_response());
        };
        let polled = handler.as_mut().poll(cx);
        if polled.is_pending() {
            self.0 = Some(handler);
        }
        polled
    }
}

impl<F: Future<Output = Response> + Send + 'static> Drop for Completed<F> {
    fn drop(&mut self) {
        if let Some(handler) = self.0.take() {
            Runtime::run_task("request of a client that is gone", async move { drop(handler.await) });
        }
    }
}

/// The same body, which fails when no data arrives for `timeout`.
fn with_idle_timeout(body: Body, timeout: Duration) -> Body {
    Body::from_stream(stream::unfold(Some(body.into_data_stream()), move |body| async move {
        let mut body = body?;
        match within(timeout, body.next()).await {
            Some(piece) => piece.map(|piece| (piece, Some(body))),
            None => {
                let seconds = timeout.as_secs_f64();
                Some((Err(axum::Error::new(format!("no data arrived for {seconds} s"))), None))
            }
        }
    }))
}

async fn read_body(state: &MiddlewareState, announced: Option<u64>, body: Body) -> Result<Bytes, Rejection> {
    let limit = state.limits.body_max_bytes;
    // A body whose announced size exceeds the limit is refused unread.
    if announced.is_some_and(|length| length > limit as u64) {
        return Err(too_large(limit));
    }
    match within(state.limits.body_timeout, Limited::new(body, limit).collect()).await {
        Some(Ok(collected)) => Ok(collected.to_bytes()),
        Some(Err(error)) if error.is::<LengthLimitError>() => Err(too_large(limit)),
        Some(Err(error)) => Err(Rejection::invalid(format!("the body could not be read: {error}"))),
        None => {
            let seconds = state.limits.body_timeout.as_secs_f64();
            Err(Rejection::invalid(format!("the body did not arrive within {seconds} s")))
        }
    }
}

fn too_large(limit: usize) -> Rejection {
    ApiError::new(ErrorCode::TooLarge, format!("the body exceeds the limit of {limit} bytes")).into()
}
