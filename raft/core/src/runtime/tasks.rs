//! Supervision of background tasks, by name.
//!
//! A *loop* runs until its process stops. If it panics or returns earlier, the process must not
//! continue without it: [`Tasks::failed`] resolves with the loop's name. A *worker* belongs to a
//! component that may be closed, such as a group, so it may return but not panic. Any other task
//! serves one request or event; its panic is logged and affects nothing else.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::Notify;

use super::Runtime;
use super::host::Task;

/// The background tasks of one process.
#[derive(Debug, Default)]
pub struct Tasks {
    state: Mutex<State>,
    changed: Notify,
    /// Each task holds a clone until it ends.
    alive: Arc<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The number of running loops by name.
    loops: BTreeMap<&'static str, usize>,
    /// Whether the process is stopping, so that loops may return.
    stopping: bool,
    /// Describes the first failure.
    failure: Option<String>,
}

impl Tasks {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Number of loops, workers and tasks that have not ended.
    pub fn running(&self) -> usize {
        Arc::strong_count(&self.alive) - 1
    }

    /// Lets loops return from now on, since the process is stopping.
    pub fn stop(&self) {
        self.state().stopping = true;
    }

    /// Resolves when a loop or worker has panicked or a loop has returned too early. The text names
    /// the task.
    pub async fn failed(&self) -> String {
        loop {
            let changed = self.changed.notified();
            if let Some(failure) = self.state().failure.clone() {
                return failure;
            }
            changed.await;
        }
    }

    /// Waits at most `timeout` until all loops have returned. Returns the names of those still
    /// running.
    pub async fn ended(&self, timeout: Duration) -> Vec<&'static str> {
        let all = async {
            loop {
                let changed = self.changed.notified();
                if self.state().loops.is_empty() {
                    return;
                }
                changed.await;
            }
        };
        // The returned names tell whether the time was enough.
        let _ = Runtime::timeout(timeout, all).await;
        self.state().loops.keys().copied().collect()
    }

    fn loop_started(&self, name: &'static str) {
        *self.state().loops.entry(name).or_default() += 1;
    }

    fn loop_returned(&self, name: &'static str) {
        let mut state = self.state();
        if let Some(count) = state.loops.get_mut(name) {
            *count -= 1;
            if *count == 0 {
                state.loops.remove(name);
            }
        }
        if !state.stopping {
            state.fail(name, "returned before the node stopped");
        }
        drop(state);
        self.changed.notify_waiters();
    }

    fn panicked(&self, name: &'static str) {
        self.state().fail(name, "panicked");
        self.changed.notify_waiters();
    }
}

impl State {
    /// Keeps the first failure only, since it is closest to the cause.
    fn fail(&mut self, name: &'static str, what_happened: &str) {
        self.failure.get_or_insert_with(|| format!("the background task {name:?} {what_happened}"));
    }
}

/// Decides what the end of a task means for the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Loop,
    Worker,
    Task,
}

pub(super) fn start(tasks: Arc<Tasks>, name: &'static str, kind: Kind, future: Task) {
    if kind == Kind::Loop {
        tasks.loop_started(name);
    }
    let alive = Arc::clone(&tasks.alive);
    drop(super::task::start(Box::pin(async move {
        let _alive = alive;
        let panicked = CatchUnwind(future).await.is_err();
        if panicked {
            tracing::error!(task = name, "a background task panicked");
        }
        match kind {
            Kind::Loop | Kind::Worker if panicked => tasks.panicked(name),
            Kind::Loop => tasks.loop_returned(name),
            Kind::Worker | Kind::Task => {}
        }
    })));
}

/// Turns a panic of the future into an error.
struct CatchUnwind(Task);

impl Future for CatchUnwind {
    type Output = Result<(), ()>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // `AssertUnwindSafe`: the future is not polled again after a panic.
        match catch_unwind(AssertUnwindSafe(|| self.0.as_mut().poll(cx))) {
            Ok(poll) => poll.map(Ok),
            Err(_) => Poll::Ready(Err(())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    #[tokio::test]
    async fn loop_that_panics_or_returns_is_named() {
        for (panics, what_happened) in [(true, "panicked"), (false, "returned before the node stopped")] {
            let tasks = Arc::new(Tasks::default());
            start(tasks.clone(), "other", Kind::Loop, Box::pin(std::future::pending()));
            start(
                tasks.clone(),
                "sweeper",
                Kind::Loop,
                Box::pin(async move { assert!(!panics, "on purpose") }),
            );
            let failed = Runtime::timeout(TIMEOUT, tasks.failed()).await.unwrap();
            assert_eq!(failed, format!("the background task \"sweeper\" {what_happened}"));
        }
    }

    #[tokio::test]
    async fn stopping_process_names_loops_still_running() {
        let tasks = Arc::new(Tasks::default());
        let stop = Arc::new(Notify::new());
        let stopped = stop.clone();
        start(tasks.clone(), "stops", Kind::Loop, Box::pin(async move { stopped.notified().await }));
        start(tasks.clone(), "hangs", Kind::Loop, Box::pin(std::future::pending()));
        tasks.stop();
        stop.notify_one();
        assert_eq!(tasks.ended(Duration::from_millis(50)).await, ["hangs"]);
        assert!(Runtime::timeout(Duration::from_millis(10), tasks.failed()).await.is_err());
    }

    #[tokio::test]
    async fn request_panic_and_worker_return_are_no_failures() {
        let tasks = Arc::new(Tasks::default());
        start(tasks.clone(), "request", Kind::Task, Box::pin(async { panic!("on purpose") }));
        start(tasks.clone(), "group", Kind::Worker, Box::pin(async {}));
        assert!(Runtime::timeout(Duration::from_millis(50), tasks.failed()).await.is_err());
        start(tasks.clone(), "group", Kind::Worker, Box::pin(async { panic!("on purpose") }));
        let failed = Runtime::timeout(TIMEOUT, tasks.failed()).await.unwrap();
        assert_eq!(failed, "the background task \"group\" panicked");
    }
}
