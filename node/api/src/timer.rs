//! Implements hyper's timer with [`Runtime`], so that its timeouts use the runtime's clock, which
//! tests and the simulation control.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use longshore_core::Runtime;
use longshore_core::runtime::{self, Sleep};
use parking_lot::Mutex;

/// hyper needs values of `std::time::Instant`. They are an arbitrary origin plus the time that has
/// passed on the runtime's clock.
#[derive(Debug, Clone)]
pub struct RuntimeTimer {
    origin: Instant,
    begin: runtime::Instant,
}

impl RuntimeTimer {
    /// Begins at this moment.
    #[expect(clippy::disallowed_methods, reason = "an opaque origin: only differences to it are ever used")]
    pub fn new() -> Self {
        Self { origin: Instant::now(), begin: runtime::Instant::now() }
    }
}

impl Default for RuntimeTimer {
    fn default() -> Self {
        Self::new()
    }
}

impl hyper::rt::Timer for RuntimeTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(RuntimeSleep(Mutex::new(Box::pin(Runtime::sleep(duration)))))
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }

    fn now(&self) -> Instant {
        self.origin + self.begin.elapsed()
    }
}

/// hyper requires `Sync`, which tokio's sleeps are not. The lock adds it and is never contended.
struct RuntimeSleep(Mutex<Pin<Box<Sleep>>>);

impl Future for RuntimeSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.get_mut().as_mut().poll(cx)
    }
}

impl hyper::rt::Sleep for RuntimeSleep {}

/// The output of `future`, or `None` if it takes longer than `limit`. With `Runtime::timeout`,
/// futures that borrow from their caller would not be `Send`.
pub async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    let mut future = std::pin::pin!(future);
    let mut sleep = std::pin::pin!(Runtime::sleep(limit));
    tokio::select! {
        biased;
        output = future.as_mut() => Some(output),
        () = sleep.as_mut() => None,
    }
}
