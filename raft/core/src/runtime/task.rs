//! Tasks and blocking work, real or simulated.
//!
//! Futures are boxed before they are started, so that tokio's generic code is compiled once and
//! not for each task.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::sync::oneshot;

use super::Runtime;
use super::host::{Host, Task, simulated};

/// Resolves to a task's output. Dropping the handle does not stop the task.
#[derive(Debug)]
pub struct JoinHandle<T> {
    /// `None` once the task has ended without an output.
    output: Option<oneshot::Receiver<T>>,
    /// The handle of a real task, which tells why there is no output. `None` if simulated.
    task: Option<tokio::task::JoinHandle<()>>,
}

/// Why a task has no output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error("the task panicked")]
    Panicked,
    #[error("the task was stopped with its process")]
    Stopped,
}

pub(super) fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let (done, output) = oneshot::channel();
    // Unboxed, the block below would have room for the future twice, and copy it between them.
    let future = Box::pin(future);
    let task = start(Box::pin(async move {
        // Without a receiver, the output must be dropped here: its destructor may start tasks.
        drop(done.send(future.await));
    }));
    JoinHandle { output: Some(output), task }
}

#[expect(clippy::disallowed_methods, reason = "this is the real implementation")]
pub(super) fn start(task: Task) -> Option<tokio::task::JoinHandle<()>> {
    match simulated() {
        Some(host) => {
            host.spawn(task);
            None
        }
        None => Some(tokio::spawn(task)),
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(output) = &mut self.output {
            if let Ok(output) = ready!(Pin::new(output).poll(cx)) {
                return Poll::Ready(Ok(output));
            }
            self.output = None;
        }
        Poll::Ready(Err(match &mut self.task {
            Some(task) => match ready!(Pin::new(task).poll(cx)) {
                Err(error) if error.is_panic() => JoinError::Panicked,
                _ => JoinError::Stopped,
            },
            None => JoinError::Stopped,
        }))
    }
}

pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (done, mut output) = oneshot::channel();
    run_on_blocking_thread(Box::new(move || drop(done.send(work())))).await?;
    output.try_recv().map_err(io::Error::other)
}

#[expect(clippy::disallowed_methods, reason = "this is the real implementation")]
async fn run_on_blocking_thread(work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    let Some(blocking_time) = simulated().map(Host::blocking_time) else {
        return tokio::task::spawn_blocking(work).await.map_err(io::Error::other);
    };
    Runtime::sleep(blocking_time).await;
    work();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn join_handle_returns_output_or_cause() {
        assert_eq!(spawn(async { 7 }).await, Ok(7));
        assert_eq!(spawn::<()>(async { panic!("on purpose") }).await, Err(JoinError::Panicked));
        let stopped = {
            let other = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let _inside = other.enter();
            let handle = spawn(std::future::pending::<()>());
            other.shutdown_background();
            handle
        };
        assert_eq!(stopped.await, Err(JoinError::Stopped));
    }

    #[tokio::test]
    async fn blocking_work_returns_output_or_error() {
        assert_eq!(blocking(|| 7).await.unwrap(), 7);
        assert!(blocking::<()>(|| panic!("on purpose")).await.is_err());
    }
}
