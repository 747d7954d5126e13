//! Time, random bytes and tasks: the only access to the machine that needs no port.
//!
//! [`Runtime`] is one concrete type, so that no other code is generic over the runtime. In
//! production it uses tokio and the operating system. A simulator installs a [`Host`], which
//! replaces both on threads that run a simulated process. All other threads use the real
//! implementation, since one test process may run both. The real clock is tokio's, so that tests
//! can pause it.

mod host;
mod instant;
mod task;
mod tasks;

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

pub use tokio::time::error::Elapsed;
pub use tokio::time::{Sleep, Timeout};

use self::host::simulated;
pub use self::host::{Host, Task, install};
pub use self::instant::Instant;
pub use self::task::{JoinError, JoinHandle};
use self::tasks::Kind;
pub use self::tasks::Tasks;

/// The only source of time, timers, random bytes and tasks. The enum is a namespace for functions
/// and has no values.
#[derive(Debug, Clone, Copy)]
pub enum Runtime {}

impl Runtime {
    /// The monotonic time. Timers use it, and so do state machines through log time.
    pub fn now() -> Instant {
        Instant::now()
    }

    /// The wall clock, in milliseconds since the Unix epoch. Use it only for certificates and for
    /// times shown to people.
    pub fn unix_time_ms() -> u64 {
        match simulated() {
            Some(host) => host.unix_time_ms(),
            None => real_unix_time_ms(),
        }
    }

    /// Fills `buf` with cryptographically secure random bytes.
    ///
    /// # Panics
    /// If the operating system provides none: no key would be safe.
    pub fn entropy(buf: &mut [u8]) {
        match simulated() {
            Some(host) => host.entropy(buf),
            None => real_entropy(buf),
        }
    }

    /// A random number from [`Runtime::entropy`].
    pub fn random_u64() -> u64 {
        let mut bytes = [0; 8];
        Self::entropy(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    /// The background tasks of this process.
    pub fn tasks() -> Arc<Tasks> {
        static REAL: LazyLock<Arc<Tasks>> = LazyLock::new(Arc::default);
        simulated().map_or_else(|| Arc::clone(&REAL), Host::tasks)
    }

    /// Starts a loop that runs until the process stops. If the loop panics or returns before that,
    /// the process exits.
    pub fn run_loop(name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        tasks::start(Self::tasks(), name, Kind::Loop, Box::pin(future));
    }

    /// Starts a task of a component that may be closed before the process stops. If the task
    /// panics, the process exits.
    pub fn run_worker(name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        tasks::start(Self::tasks(), name, Kind::Worker, Box::pin(future));
    }

    /// Starts a task that serves one request or event. A panic is logged and affects no other task.
    pub fn run_task(name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        tasks::start(Self::tasks(), name, Kind::Task, Box::pin(future));
    }

    /// Starts a task whose output the caller awaits. For tasks without an output, use
    /// [`Runtime::run_loop`], [`Runtime::run_worker`] or [`Runtime::run_task`].
    pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        task::spawn(future)
    }

    /// Resolves when all other tasks that are ready have run.
    pub async fn let_others_run() {
        tokio::task::yield_now().await;
    }

    /// Resolves after `duration` on this process's clock.
    #[expect(clippy::disallowed_methods, reason = "this is the real implementation")]
    #[track_caller]
    pub fn sleep(duration: Duration) -> Sleep {
        tokio::time::sleep(on_tokio_clock(duration))
    }

    /// Resolves at `deadline`, or immediately if that has passed.
    #[track_caller]
    pub fn sleep_until(deadline: Instant) -> Sleep {
        Self::sleep(deadline - Instant::now())
    }

    /// Runs `future`, and cancels it after `duration`.
    #[expect(clippy::disallowed_methods, reason = "this is the real implementation")]
    #[track_caller]
    pub fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
        tokio::time::timeout(on_tokio_clock(duration), future)
    }

    /// Runs `future`, and cancels it at `deadline`.
    #[track_caller]
    pub fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
        Self::timeout(deadline - Instant::now(), future)
    }

    /// Runs `work`, which may block, on a thread outside the async runtime.
    ///
    /// # Errors
    /// If `work` panics or the process is stopping.
    pub fn blocking<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + Send {
        task::blocking(work)
    }
}

/// Converts a duration on this process's clock to one on tokio's clock.
fn on_tokio_clock(duration: Duration) -> Duration {
    simulated().map_or(duration, |host| host.on_true_clock(duration))
}

#[expect(clippy::disallowed_methods, reason = "this is the real implementation")]
fn real_unix_time_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

#[expect(clippy::disallowed_methods, reason = "this is the real implementation")]
fn real_entropy(buf: &mut [u8]) {
    getrandom::fill(buf).expect("the operating system provides random bytes");
}
