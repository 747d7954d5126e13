//! Limits the attempts that run at once, separately for each kind of work, so that pulls or probes
//! never delay a stop.
//!
//! A pool without a fixed size follows the engine: it grows by one while work waits and the engine
//! answers as usual, and halves when the engine is slow.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_api::config::WorkLimits;
use longshore_core::{Instant, Runtime};
use longshore_model::operations::{OperationKind, Operations, SubOperationId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::docker::ContainerEngine;

const POOLS: usize = 4;
const SIZES: RangeInclusive<usize> = 2..=32;
/// dockerd itself downloads three layers at a time.
const FIRST_SIZES: [usize; POOLS] = [4, 4, 2, 4];
/// Between two questions to the engine, and the time limit of one. None is asked without work.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Answers that count for the usual time: those of the last hour of work.
const ANSWERS_MAX: usize = 720;
/// Differences between shorter times are those of the host's scheduler.
const USUAL_MIN: Duration = Duration::from_millis(25);

/// A kind of work. The order is part of the format of offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Pool {
    Short,
    Transfer,
    Build,
    Probe,
}

impl Pool {
    /// In the order of the variants.
    pub(crate) const NAMES: [&str; POOLS] = ["short", "transfer", "build", "probe"];

    /// A run moves to `Transfer` if it needs a pull.
    pub(crate) fn of(kind: &OperationKind) -> Self {
        match kind {
            OperationKind::Pull { .. } | OperationKind::Push { .. } => Self::Transfer,
            OperationKind::Build(_) => Self::Build,
            OperationKind::Probe => Self::Probe,
            _ => Self::Short,
        }
    }

    pub(super) fn in_record(operations: &Operations, sub: SubOperationId) -> Self {
        operations.get(sub.operation).map_or(Self::Short, |operation| Self::of(&operation.kind))
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Workers {
    size: usize,
    is_fixed: bool,
    busy: usize,
    /// Work has found it full since the last probe.
    was_full: bool,
}

#[derive(Debug)]
struct State {
    pools: [Workers; POOLS],
    total_max: usize,
    /// Runs that wait for a transfer. They hold leases, so they go before new work.
    moving: usize,
    answers: VecDeque<Duration>,
}

/// The limits on concurrent attempts, one for each kind of work. One per node.
#[derive(Debug)]
pub(crate) struct Pools {
    state: Mutex<State>,
    /// For the executor, and for the runs that wait.
    changed: Notify,
    freed: Notify,
}

/// The right to run one attempt, until this is dropped.
#[derive(Debug)]
pub(super) struct Worker {
    pools: Arc<Pools>,
    /// `None` while it waits for a transfer.
    pool: Mutex<Option<Pool>>,
}

impl State {
    fn take(&mut self, pool: Pool) -> bool {
        let total: usize = self.pools.iter().map(|workers| workers.busy).sum();
        let workers = &mut self.pools[pool as usize];
        workers.was_full |= workers.busy >= workers.size;
        let has_room = workers.busy < workers.size && total < self.total_max;
        workers.busy += usize::from(has_room);
        has_room
    }

    fn leave(&mut self, pool: Option<Pool>) {
        *pool.map_or(&mut self.moving, |pool| &mut self.pools[pool as usize].busy) -= 1;
    }

    /// `answer`: how long the engine took, and its number of processors.
    fn adapt(&mut self, answer: Option<(Duration, usize)>) {
        self.answers.extend(answer.map(|(took, _)| took));
        self.answers.drain(..self.answers.len().saturating_sub(ANSWERS_MAX));
        let mut sorted: Vec<Duration> = self.answers.iter().copied().collect();
        sorted.sort_unstable();
        let usual = sorted.get(sorted.len() / 10).map_or(USUAL_MIN, |usual| USUAL_MIN.max(*usual));
        for (at, workers) in self.pools.iter_mut().enumerate().filter(|(_, workers)| !workers.is_fixed) {
            let has_queue = std::mem::take(&mut workers.was_full);
            let size = match answer {
                Some((took, _)) if took <= 2 * usual && has_queue => workers.size + 1,
                Some((took, _)) if took < 4 * usual => workers.size,
                _ if workers.busy == 0 => workers.size,
                _ => workers.size / 2,
            };
            let cpus = answer.filter(|_| at == Pool::Build as usize).map_or(usize::MAX, |(_, cpus)| cpus);
            workers.size = size.min(cpus).clamp(*SIZES.start(), *SIZES.end());
        }
    }
}

impl Pools {
    pub(crate) fn new(limits: &WorkLimits) -> Arc<Self> {
        Self::of([limits.short_operations, limits.transfers, limits.builds], limits.docker_operations)
    }

    fn of(fixed: [Option<usize>; 3], total_max: Option<usize>) -> Arc<Self> {
        // Probes show what short operations would get.
        let fixed = [fixed[0], fixed[1], fixed[2], fixed[0]];
        // Who has set a limit for all may use it for any kind of work, from the start.
        let pools = std::array::from_fn(|at| Workers {
            size: fixed[at].or(total_max).unwrap_or(FIRST_SIZES[at]),
            is_fixed: fixed[at].or(total_max).is_some(),
            ..Workers::default()
        });
        let state =
            State { pools, total_max: total_max.unwrap_or(usize::MAX), moving: 0, answers: VecDeque::new() };
        Arc::new(Self { state: Mutex::new(state), changed: Notify::new(), freed: Notify::new() })
    }

    /// The size of each pool, and its busy workers.
    pub(crate) fn sizes(&self) -> [(usize, usize); POOLS] {
        self.state.lock().pools.map(|workers| (workers.size, workers.busy))
    }

    /// `None`: the pool is full.
    pub(super) fn take(self: &Arc<Self>, pool: Pool) -> Option<Worker> {
        let mut state = self.state.lock();
        let has_room = (pool != Pool::Transfer || state.moving == 0) && state.take(pool);
        has_room.then(|| Worker { pools: Arc::clone(self), pool: Mutex::new(Some(pool)) })
    }

    /// Resolves when there may be room. Only one task may wait for this.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    fn notify(&self) {
        self.freed.notify_waiters();
        self.changed.notify_one();
    }

    /// Runs until the node stops.
    pub(crate) async fn follow(self: Arc<Self>, engine: Arc<dyn ContainerEngine>) {
        loop {
            Runtime::sleep(PROBE_INTERVAL).await;
            if self.state.lock().pools.iter().any(|workers| !workers.is_fixed && workers.busy > 0) {
                let asked = Instant::now();
                let info = Runtime::timeout(PROBE_INTERVAL, engine.info()).await.ok().and_then(Result::ok);
                self.state.lock().adapt(info.map(|info| (asked.elapsed(), info.cpus as usize)));
                self.notify();
            }
        }
    }
}

impl Worker {
    /// Leaves its pool, and waits for room among the transfers. Returns whether it had to wait.
    pub(super) async fn become_transfer(&self) -> bool {
        self.change_to(None, |state| {
            state.moving += 1;
            true
        });
        let mut has_waited = false;
        loop {
            let mut freed = std::pin::pin!(self.pools.freed.notified());
            freed.as_mut().enable();
            if self.change_to(Some(Pool::Transfer), |state| state.take(Pool::Transfer)) {
                return has_waited;
            }
            freed.await;
            has_waited = true;
        }
    }

    fn change_to(&self, pool: Option<Pool>, enter: impl FnOnce(&mut State) -> bool) -> bool {
        let mut state = self.pools.state.lock();
        let has_entered = enter(&mut state);
        if has_entered {
            state.leave(std::mem::replace(&mut *self.pool.lock(), pool));
            self.pools.changed.notify_one();
        }
        has_entered
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.pools.state.lock().leave(*self.pool.get_mut());
        self.pools.notify();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn fill(pools: &Arc<Pools>, pool: Pool) -> Vec<Worker> {
        std::iter::from_fn(|| pools.take(pool)).collect()
    }

    /// The size after so many probes, while work waits.
    fn size_after(pools: &Arc<Pools>, pool: Pool, probes: usize, took_ms: u64) -> usize {
        for _ in 0..probes {
            let _busy = fill(pools, pool);
            pools.state.lock().adapt(Some((Duration::from_millis(took_ms), 6)));
        }
        pools.sizes()[pool as usize].0
    }

    #[test]
    fn runs_that_wait_for_a_pull_delay_no_stop() {
        let pools = Pools::of([Some(1), Some(2), None], None);
        let (mut pulls, run) = (fill(&pools, Pool::Transfer), pools.take(Pool::Short).unwrap());
        let mut moving = Box::pin(run.become_transfer());
        assert_eq!((&mut moving).now_or_never(), None);
        assert!(pools.take(Pool::Short).is_some());
        pulls.pop();
        assert!(pools.take(Pool::Transfer).is_none(), "the run goes first");
        assert_eq!(moving.now_or_never(), Some(true));
        drop((pulls, run));
        assert_eq!(pools.sizes().map(|(_, busy)| busy), [0; POOLS]);
    }

    #[test]
    fn limit_for_all_pools_holds() {
        let pools = Pools::of([None, Some(3), None], Some(8));
        let pulls = fill(&pools, Pool::Transfer);
        assert_eq!((pulls.len(), fill(&pools, Pool::Short).len()), (3, 5));
    }

    #[test]
    fn pool_recovers_within_two_minutes_from_a_slow_hour() {
        let pools = Pools::of([None; 3], None);
        assert_eq!(size_after(&pools, Pool::Transfer, 720, 30), 32);
        assert_eq!(size_after(&pools, Pool::Transfer, 600, 900), 2);
        assert_eq!(size_after(&pools, Pool::Transfer, 24, 30), 26);
        assert_eq!(pools.sizes()[Pool::Short as usize].0, 4, "nothing has waited for it");
        assert_eq!(size_after(&pools, Pool::Build, 24, 30), 6, "one for each processor");
    }
}
