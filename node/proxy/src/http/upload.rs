//! The body of a request: its limits, and whether its client has failed.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use longshore_core::Runtime;

use super::activity::{HEAD_TIMEOUT, STALL_TIMEOUT};

/// The status for what a client has done wrong. The container is not blamed for it.
#[derive(Clone, Default)]
pub(super) struct Fault(Option<Arc<OnceLock<StatusCode>>>);

impl Fault {
    pub(super) fn get(&self) -> Option<StatusCode> {
        self.0.as_ref()?.get().copied()
    }
}

struct Flowing {
    body: Incoming,
    bytes_left: u64,
    is_http2: bool,
    stall: Option<BoxFuture<'static, ()>>,
    fault: Arc<OnceLock<StatusCode>>,
}

/// Empty by default.
#[derive(Default)]
pub(super) struct Upload(Option<Box<Flowing>>);

impl Upload {
    pub(super) fn new(body: Incoming, is_http2: bool) -> Self {
        Self((!body.is_end_stream()).then(|| {
            Box::new(Flowing { body, bytes_left: u64::MAX, is_http2, stall: None, fault: Arc::default() })
        }))
    }

    pub(super) fn limit(&mut self, bytes_max: u64) {
        self.0.iter_mut().for_each(|it| it.bytes_left = bytes_max);
    }

    pub(super) fn fault(&self) -> Fault {
        Fault(self.0.as_ref().map(|it| it.fault.clone()))
    }
}

/// Discards the rest for a while. Otherwise the stream is reset, and curl then drops its 401 or
/// 413.
impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(mut rest) = self.0.take().filter(|it| it.is_http2 && !it.body.is_end_stream()) {
            drop(Runtime::spawn(async move {
                Runtime::timeout(HEAD_TIMEOUT, async { while let Some(Ok(_)) = rest.body.frame().await {} })
                    .await
            }));
        }
    }
}

impl Flowing {
    fn next(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, StatusCode>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            ready!(
                self.stall.get_or_insert_with(|| Runtime::sleep(STALL_TIMEOUT).boxed()).poll_unpin(context)
            );
            return Poll::Ready(Err(StatusCode::REQUEST_TIMEOUT));
        };
        let frame = frame.transpose().map_err(|_| StatusCode::BAD_REQUEST)?;
        let len = frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        self.bytes_left = self.bytes_left.checked_sub(len as u64).ok_or(StatusCode::PAYLOAD_TOO_LARGE)?;
        self.stall = None;
        Poll::Ready(Ok(frame))
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Some(flowing) = &mut self.0 else { return Poll::Ready(None) };
        let next = ready!(flowing.next(context)).inspect_err(|status| _ = flowing.fault.set(*status));
        Poll::Ready(next.map_err(|_| io::ErrorKind::ConnectionAborted.into()).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|it| it.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |it| it.body.size_hint())
    }
}
