//! Collects what an HTTP/2 connection writes, until its task has nothing more to do.
//!
//! h2 flushes after each frame of data. So each answer would cost a TLS record and a system call.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::links::Socket;

/// With this much, a write first waits for the socket.
const HELD_BYTES_MAX: usize = 32 << 10;

struct Held {
    socket: Box<dyn Socket>,
    bytes: BytesMut,
}

/// Its `poll_flush` does nothing: [`Self::send_for`] flushes.
#[derive(Clone)]
pub(super) struct Cork(Arc<Mutex<Held>>);

impl Held {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.bytes.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(context, &self.bytes))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.bytes.advance(written),
            }
        }
        // An idle connection keeps no buffer.
        self.bytes = BytesMut::new();
        Pin::new(&mut self.socket).poll_flush(context)
    }
}

impl Cork {
    pub(super) fn new(socket: Box<dyn Socket>) -> Self {
        Self(Arc::new(Mutex::new(Held { socket, bytes: BytesMut::new() })))
    }

    /// Runs the connection that writes to a clone. After each poll it sends what that has written.
    pub(super) async fn send_for(self, connection: impl Future<Output = ()>) {
        let mut connection = pin!(connection);
        std::future::poll_fn(|context| {
            let ended = connection.as_mut().poll(context);
            let is_broken = matches!(self.0.lock().poll_send(context), Poll::Ready(Err(_)));
            if is_broken { Poll::Ready(()) } else { ended }
        })
        .await;
    }
}

impl AsyncRead for Cork {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for Cork {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut held = self.0.lock();
        if held.bytes.len() >= HELD_BYTES_MAX {
            ready!(held.poll_send(context))?;
        }
        let len = parts.iter().map(|it| it.len()).sum();
        held.bytes.reserve(len);
        parts.iter().for_each(|part| held.bytes.extend_from_slice(part));
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut held = self.0.lock();
        ready!(held.poll_send(context))?;
        Pin::new(&mut held.socket).poll_shutdown(context)
    }
}
