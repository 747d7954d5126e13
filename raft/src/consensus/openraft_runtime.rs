//! Adapts [`Runtime`] to openraft's runtime traits.

use std::io;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;

use longshore_core::Runtime;
use longshore_core::runtime::{Elapsed, Instant, JoinError, JoinHandle, Sleep, Timeout};
use openraft_rt::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::TokioRuntime;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::watch::OrderedWatch;

/// openraft's runtime: time, randomness and tasks come from [`Runtime`], and its channels wake
/// their receivers in a fixed order.
#[derive(Debug)]
pub(crate) struct OpenraftRuntime(tokio::runtime::Runtime);

/// An [`Instant`] as openraft's trait requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OpenraftInstant(pub(crate) Instant);

impl Add<Duration> for OpenraftInstant {
    type Output = Self;
    fn add(self, by: Duration) -> Self {
        Self(self.0 + by)
    }
}

impl AddAssign<Duration> for OpenraftInstant {
    fn add_assign(&mut self, by: Duration) {
        self.0 += by;
    }
}

impl Sub<Duration> for OpenraftInstant {
    type Output = Self;
    fn sub(self, by: Duration) -> Self {
        Self(self.0 - by)
    }
}

impl SubAssign<Duration> for OpenraftInstant {
    fn sub_assign(&mut self, by: Duration) {
        self.0 -= by;
    }
}

impl Sub for OpenraftInstant {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.0 - earlier.0
    }
}

impl openraft_rt::Instant for OpenraftInstant {
    fn now() -> Self {
        Self(Instant::now())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        // `Instant` saturates, so a result out of range is nearer than `duration`.
        let later = *self + duration;
        (later - *self == duration).then_some(later)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        let earlier = *self - duration;
        (*self - earlier == duration).then_some(earlier)
    }
}

impl AsyncRuntime for OpenraftRuntime {
    type JoinError = JoinError;
    type JoinHandle<T: OptionalSend + 'static> = JoinHandle<T>;
    type Sleep = Sleep;
    type Instant = OpenraftInstant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = OrderedWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        Runtime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Runtime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Runtime::sleep_until(deadline.0)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Runtime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Runtime::timeout_at(deadline.0, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        *error == JoinError::Panicked
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        SmallRng::seed_from_u64(Runtime::random_u64())
    }

    /// Only openraft's own tests call this: a node runs on the runtime that started it.
    fn new(threads: usize) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build();
        Self(runtime.expect("a tokio runtime can be built"))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }

    async fn spawn_blocking<F, T>(work: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Runtime::blocking(work).await
    }
}

#[cfg(test)]
mod tests {
    use openraft_rt::testing::Suite;

    use super::*;

    #[test]
    fn runtime_passes_openraft_suite() {
        Suite::<OpenraftRuntime>::test_all();
    }
}
