//! The time limits of a client's connection. One timer serves them all, and a request does not set
//! it.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// For the handshake, and for the head of a request.
pub(super) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

struct State {
    /// Requests, and those of them whose answers wait for the client.
    open: u32,
    unread: u32,
    /// When an answer has last made progress.
    moved: Instant,
    /// When the head of the next request has begun.
    head: Option<Instant>,
    /// Bytes between two requests can only be a head. HTTP/2 also has pings.
    is_http1: bool,
    /// It has become a WebSocket, which has no limits.
    is_released: bool,
}

pub(super) struct Activity(Mutex<State>);

/// A request, until its answer is sent.
pub(super) struct Exchange {
    of: Arc<Activity>,
    is_unread: bool,
}

impl Activity {
    pub(super) fn new() -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self(Mutex::new(State {
            open: 0,
            unread: 0,
            moved: now,
            head: Some(now),
            is_http1: false,
            is_released: false,
        })))
    }

    pub(super) fn begin(self: &Arc<Self>, is_http1: bool) -> Exchange {
        let mut state = self.0.lock();
        (state.open, state.head, state.is_http1) = (state.open + 1, None, is_http1);
        Exchange { of: self.clone(), is_unread: false }
    }

    pub(super) fn release(&self) {
        self.0.lock().is_released = true;
    }

    /// `None`: the connection waits for a container, which may take any time.
    fn deadline(&self) -> Option<Instant> {
        match *self.0.lock() {
            State { head: Some(begun), .. } => Some(begun + HEAD_TIMEOUT),
            State { open: 0, moved, .. } => Some(moved + IDLE_TIMEOUT),
            State { unread, moved, .. } => (unread > 0).then_some(moved + STALL_TIMEOUT),
        }
    }

    /// Resolves when a limit has passed. Poll it after the connection, in the same task.
    pub(super) async fn expired(&self) {
        let mut alarm = Instant::now() + HEAD_TIMEOUT;
        let mut timer = pin!(Runtime::sleep_until(alarm));
        std::future::poll_fn(|context| {
            loop {
                let deadline = self.deadline();
                if deadline.is_none_or(|it| it >= alarm) {
                    ready!(timer.as_mut().poll(context));
                }
                let now = Instant::now();
                alarm = deadline.unwrap_or(now + STALL_TIMEOUT);
                if alarm <= now {
                    return Poll::Ready(());
                }
                timer.set(Runtime::sleep_until(alarm));
            }
        })
        .await;
    }
}

impl Exchange {
    /// Whether the last part of its answer waits for the client.
    pub(super) fn set_unread(&mut self, is_unread: bool) {
        let mut state = self.of.0.lock();
        state.unread = state.unread + u32::from(is_unread) - u32::from(self.is_unread);
        (state.moved, self.is_unread) = (Instant::now(), is_unread);
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.set_unread(false);
        self.of.0.lock().open -= 1;
    }
}

/// A client's socket, which notes when a head begins.
pub(super) struct Watched {
    pub(super) socket: TcpStream,
    /// What was read together with a balancer's header.
    pub(super) first: Vec<u8>,
    pub(super) activity: Arc<Activity>,
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.first.len().min(buffer.remaining()) {
            0 => ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?,
            len => buffer.put_slice(self.first.drain(..len).as_slice()),
        }
        let mut state = self.activity.0.lock();
        if state.is_http1 && state.open == 0 {
            state.head.get_or_insert_with(Instant::now);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // send(2) is cheaper than writev(2).
        match data {
            [only] => self.poll_write(context, only),
            _ => Pin::new(&mut self.socket).poll_write_vectored(context, data),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Then discards what the client still sends, for [`HEAD_TIMEOUT`] at most. Unread bytes would
    /// reset the connection, and a client that uploads would never see its 401 or 413.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_shutdown(context))?;
        self.activity.0.lock().head.get_or_insert_with(Instant::now);
        let mut waste = [0; 16 << 10];
        while !self.activity.0.lock().is_released {
            let mut read = ReadBuf::new(&mut waste);
            ready!(Pin::new(&mut self.socket).poll_read(context, &mut read))?;
            if read.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}
