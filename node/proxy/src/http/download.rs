//! The body of an answer. It holds all that must last until the answer is sent.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::activity::Exchange;
use super::links::{Lease, Pool};
use super::upload::Fault;
use crate::traffic::Flight;

pub(super) type Answer = hyper::Response<Download>;
type Next = Option<hyper::Result<Frame<Bytes>>>;

/// What a container or another proxy sends.
pub(super) struct Relayed {
    pub(super) body: Incoming,
    pub(super) lease: Lease,
    pub(super) pool: Arc<Pool>,
    pub(super) fault: Fault,
    /// Ends an event stream.
    pub(super) end: Option<BoxFuture<'static, ()>>,
}

#[derive(Default)]
pub(super) struct Download {
    pub(super) page: Bytes,
    pub(super) relayed: Option<Box<Relayed>>,
    pub(super) exchange: Option<Exchange>,
    pub(super) flight: Option<Flight>,
}

impl Download {
    fn next(&mut self, context: &mut Context<'_>) -> Poll<Next> {
        let Some(relayed) = &mut self.relayed else {
            return Poll::Ready(
                (!self.page.is_empty()).then(|| Ok(Frame::data(std::mem::take(&mut self.page)))),
            );
        };
        if relayed.end.as_mut().is_some_and(|end| end.poll_unpin(context).is_ready()) {
            self.relayed = None;
            return Poll::Ready(None);
        }
        let next = ready!(
            relayed.lease.link.drive(context, |context| Pin::new(&mut relayed.body).poll_frame(context))
        );
        if matches!(next, Some(Err(_))) && relayed.fault.get().is_none() {
            relayed.lease.fail();
        }
        Poll::Ready(next)
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        if let Some(relayed) = self.relayed.take() {
            drop(relayed.body);
            relayed.pool.put(relayed.lease.link);
        }
    }
}

impl Body for Download {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Next> {
        let next = self.next(context);
        self.exchange.iter_mut().for_each(|it| it.set_unread(next.is_ready()));
        next
    }

    fn is_end_stream(&self) -> bool {
        self.relayed.as_ref().map_or(self.page.is_empty(), |it| it.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.relayed.as_ref().map_or(SizeHint::with_exact(self.page.len() as u64), |it| it.body.size_hint())
    }
}
