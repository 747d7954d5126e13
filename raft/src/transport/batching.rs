//! A QUIC endpoint on tokio that sends with few system calls.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use longshore_core::Runtime;
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime, UdpPoller};

use super::train::Train;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// When the woken task of a connection runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    Usual,
    /// After all others that are ready. With several threads, tokio runs a woken task next, so each
    /// write to a stream would leave in a packet of its own. That costs more than a small request.
    Last,
}

pub(super) fn endpoint(
    config: quinn::EndpointConfig,
    server: Option<quinn::ServerConfig>,
    udp: Arc<dyn AsyncUdpSocket>,
    turn: Turn,
) -> io::Result<quinn::Endpoint> {
    let socket = Arc::new(BatchingSocket { udp, train: Mutex::default() });
    let runtime = Arc::new(BatchingRuntime { socket: OnceLock::new(), turn });
    let endpoint =
        quinn::Endpoint::new_with_abstract_socket(config, server, socket.clone(), runtime.clone())?;
    // Only now: the endpoint's own task must not wait, or the socket would overflow.
    runtime.socket.get_or_init(|| socket);
    Ok(endpoint)
}

#[derive(Debug)]
struct BatchingSocket {
    udp: Arc<dyn AsyncUdpSocket>,
    train: Mutex<Train>,
}

impl BatchingSocket {
    /// Polls the task of a connection, and sends what that has left in the [`Train`]. A poll fills
    /// half of one.
    fn drive(&self, mut poll: impl FnMut() -> Poll<()>) -> Poll<()> {
        let mut polled = poll();
        if polled.is_pending() && self.train.lock().len() > 0 {
            polled = poll();
        }
        // The next acknowledgement or timer sends what a full socket refuses.
        let _ = self.train.lock().flush(|it| self.udp.try_send(it));
        polled
    }
}

impl AsyncUdpSocket for BatchingSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.udp).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let is_kept = self.train.lock().add(transmit, |it| self.udp.try_send(it))?;
        if is_kept { Ok(()) } else { self.udp.try_send(transmit) }
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.udp.poll_recv(cx, bufs, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.udp.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.udp.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.udp.may_fragment()
    }
}

#[derive(Debug)]
struct BatchingRuntime {
    socket: OnceLock<Arc<BatchingSocket>>,
    turn: Turn,
}

async fn run_last(mut task: Task) {
    let mut turn = pin!(Runtime::let_others_run());
    std::future::poll_fn(|context| {
        if turn.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        turn.set(Runtime::let_others_run());
        task.as_mut().poll(context)
    })
    .await;
}

impl quinn::Runtime for BatchingRuntime {
    fn new_timer(&self, at: std::time::Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, mut task: Task) {
        let Some(socket) = self.socket.get().cloned() else { return TokioRuntime.spawn(task) };
        let driven = std::future::poll_fn(move |context| socket.drive(|| task.as_mut().poll(context)));
        match self.turn {
            Turn::Usual => TokioRuntime.spawn(Box::pin(driven)),
            Turn::Last => TokioRuntime.spawn(Box::pin(run_last(Box::pin(driven)))),
        }
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> std::time::Instant {
        TokioRuntime.now()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn writes_of_tasks_that_are_ready_leave_together() {
        let ((write, mut written), (report, batch)) = (mpsc::unbounded_channel(), oneshot::channel());
        let (begin, begun) = oneshot::channel();
        drop(Runtime::spawn(run_last(Box::pin(async move {
            begin.send(()).unwrap();
            report.send(written.recv_many(&mut Vec::new(), 100).await).unwrap();
        }))));
        drop(Runtime::spawn(async move {
            begun.await.unwrap();
            for write in std::iter::repeat_n(write, 8) {
                drop(Runtime::spawn(async move { write.send(()) }));
            }
        }));
        assert!(batch.await.unwrap() > 1);
    }
}
