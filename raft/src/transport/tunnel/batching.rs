//! Lets the task of a QUIC connection run after all others that are ready.
//!
//! tokio runs a woken task next, so each write to a stream would leave in a packet of its own. A
//! packet costs both proxies more than a small request does.

use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use longshore_core::Runtime;
use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime};

use super::socket::SharedSocket;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

#[derive(Debug, Default)]
pub(super) struct BatchingRuntime {
    socket: OnceLock<Arc<SharedSocket>>,
}

impl BatchingRuntime {
    /// Call it once the endpoint exists. Its own task must not wait, or the socket would overflow.
    pub(super) fn start_batching(&self, socket: &Arc<SharedSocket>) {
        self.socket.get_or_init(|| Arc::clone(socket));
    }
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
        TokioRuntime.spawn(Box::pin(run_last(Box::pin(driven))));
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
