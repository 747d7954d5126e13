//! The simulated runtime: tokio on one thread with paused time, and one context per simulated
//! process.
//!
//! tokio's clock is the *global* clock of a run. It jumps to the next timer when no task can run.
//! Nodes see only the clock of their host.
//!
//! tokio's watch channel and unbiased `select!` use tokio's own random numbers, which cannot be
//! seeded. So nothing uses them: openraft gets `OrderedWatch`, in production too. The random numbers of
//! tokio's scheduler cannot be seeded either, so each process executes only one run.

mod clock;
mod context;

use std::cell::Cell;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_core::runtime::{Host, JoinHandle, Task, Tasks, install};

pub use self::clock::{EPOCH_UNIX_MS, HostClock};
pub use self::context::{Context, InContext, current, with_current};

thread_local! {
    /// tokio's time at the start of the run.
    static BEGIN: Cell<Option<tokio::time::Instant>> = const { Cell::new(None) };
    /// Nanoseconds since `BEGIN`. Paused time advances only while the thread is parked, so the
    /// value is updated when the thread unparks.
    static NOW_NS: Cell<u64> = const { Cell::new(0) };
}

/// True virtual time since the start of the run, in nanoseconds.
pub fn global_ns() -> u64 {
    debug_assert_eq!(NOW_NS.get(), read_ns(), "time does not advance while a task runs");
    NOW_NS.get()
}

fn read_ns() -> u64 {
    let begin = BEGIN.get().expect("only called within a run");
    now().duration_since(begin).as_nanos() as u64
}

/// Converts a global time for tokio's timers that are reset instead of created again.
pub fn instant_at(global_ns: u64) -> tokio::time::Instant {
    BEGIN.get().expect("only called within a run") + Duration::from_nanos(global_ns)
}

#[expect(clippy::disallowed_methods, reason = "this is the port's implementation: paused time")]
fn now() -> tokio::time::Instant {
    tokio::time::Instant::now()
}

/// Runs `main` in the context `world` until it completes. Virtual time starts at zero. Tasks that
/// are still running at the end are dropped.
pub fn run<F: Future>(world: &Arc<Context>, main: F) -> F::Output {
    SteppedRuntime::new(world).run(main)
}

/// A runtime that runs one step at a time, for test suites that are not async. Between two steps
/// nothing runs and no time passes.
#[derive(Debug)]
pub struct SteppedRuntime {
    /// `Some` until it is dropped.
    runtime: Option<tokio::runtime::Runtime>,
    world: Arc<Context>,
}

impl SteppedRuntime {
    pub fn new(world: &Arc<Context>) -> Self {
        install(&SimulatedHost);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .on_thread_unpark(|| NOW_NS.set(read_ns()))
            .build()
            .expect("a runtime without I/O can be built");
        {
            let _clock = runtime.enter();
            BEGIN.set(Some(now()));
            NOW_NS.set(0);
        }
        Self { runtime: Some(runtime), world: Arc::clone(world) }
    }

    fn runtime(&self) -> &tokio::runtime::Runtime {
        self.runtime.as_ref().expect("the runtime exists until it is dropped")
    }

    /// Runs all tasks until `main` completes.
    pub fn run<F: Future>(&self, main: F) -> F::Output {
        self.runtime().block_on(InContext::new(&self.world, main)).expect("nobody kills the world")
    }

    /// Runs `work` in the world's context between two steps.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _clock = self.runtime().enter();
        self.world.enter(work)
    }
}

impl Drop for SteppedRuntime {
    fn drop(&mut self) {
        // Destructors of tasks record events and read clocks. Their time is only virtual while
        // tokio's context is entered.
        let handle = self.runtime().handle().clone();
        let _virtual_time = handle.enter();
        let runtime = self.runtime.take();
        self.world.enter(|| drop(runtime));
    }
}

/// Spawns a task in another context. [`Runtime::spawn`] uses the current one.
pub fn spawn_in<F>(context: &Arc<Context>, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    context.enter(|| Runtime::spawn(future))
}

/// Sleeps for this long in global time.
#[expect(clippy::disallowed_methods, reason = "this is the port's implementation")]
pub fn sleep_global(duration: Duration) -> tokio::time::Sleep {
    tokio::time::sleep(duration)
}

/// Longest simulated duration of a piece of blocking work, in microseconds. Other tasks run in the
/// meantime.
const BLOCKING_MAX_US: u64 = 2_000;

/// Answers for the process of the current context.
#[derive(Debug)]
struct SimulatedHost;

impl Host for SimulatedHost {
    fn is_simulating(&self) -> bool {
        context::is_within()
    }

    fn now_ns(&self) -> u64 {
        let global_ns = global_ns();
        with_current(|context| context.clock().local_ns(global_ns))
    }

    fn unix_time_ms(&self) -> u64 {
        current().clock().unix_ms(global_ns())
    }

    fn entropy(&self, buf: &mut [u8]) {
        current().fill(buf);
    }

    fn on_true_clock(&self, duration: Duration) -> Duration {
        current().clock().to_global(duration)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the port's implementation")]
    fn spawn(&self, task: Task) {
        drop(tokio::spawn(InContext::new(&current(), task)));
    }

    fn tasks(&self) -> Arc<Tasks> {
        current().tasks()
    }

    fn blocking_time(&self) -> Duration {
        Duration::from_micros(current().random_u64() % BLOCKING_MAX_US)
    }
}

#[cfg(test)]
mod tests;
