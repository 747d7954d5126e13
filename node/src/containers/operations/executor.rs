//! Claims the work that this node was offered, runs a limited number of attempts, and reports their
//! progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_model::operations::{OperationCommand, OperationReply, Progress, SubOperationId};
use longshore_model::partition::PartitionId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::attempt::{self, AttemptOutcome, AttemptTools, ClaimOutcome, EngineContact};
use super::breaker::{Breaker, Gate};
use super::lease::HeldLease;
use super::offers::Offers;
use super::pools::{Pools, Worker};
use crate::core::Core;
use crate::fleet::ring::PartitionRouter;

/// How long the engine may take to answer a trial.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// When to check again if no work is due.
const IDLE_WAIT: Duration = Duration::from_secs(3_600);
/// Interval of the progress reports: short enough to watch, long enough to spare the log.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The loop that claims offered work, and runs its attempts on this node. One per node.
pub(crate) struct Executor {
    core: Arc<Core>,
    router: PartitionRouter,
    offers: Arc<Offers>,
    tools: AttemptTools,
    pools: Arc<Pools>,
    breaker: Mutex<Breaker<Instant>>,
    slots: Mutex<BTreeMap<SubOperationId, Slot>>,
    /// Notified when an attempt ended or got its lease.
    changed: Notify,
    /// Partitions with a report under way.
    reporting: Mutex<BTreeSet<PartitionId>>,
    stop: CancellationToken,
}

/// The progress of an attempt, with its lease.
type Reported = (Progress, Arc<HeldLease>);

enum Slot {
    Claiming,
    Running(Arc<HeldLease>),
}

impl Executor {
    pub(crate) fn new(
        core: Arc<Core>,
        router: PartitionRouter,
        offers: Arc<Offers>,
        tools: AttemptTools,
        pools: Arc<Pools>,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            core,
            router,
            offers,
            tools,
            pools,
            breaker: Mutex::new(Breaker::new()),
            slots: Mutex::default(),
            changed: Notify::new(),
            reporting: Mutex::default(),
            stop,
        })
    }

    /// Starts due work, and reports running work, until stopped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut next_report = Instant::now();
        loop {
            let wake = self.start_due();
            let to_report = self.slots.lock().values().any(|s| matches!(s, Slot::Running(_)));
            let wake = if to_report { wake.min(next_report) } else { wake };
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = self.offers.changed() => {}
                () = self.changed.notified() => {}
                () = self.pools.changed() => {}
                () = Runtime::sleep_until(wake) => {}
            }
            let has_doubts = self.doubt_recalled();
            if has_doubts || (to_report && Instant::now() >= next_report) {
                next_report = Instant::now() + REPORT_INTERVAL;
                self.report();
            }
        }
    }

    /// Whether running work was recalled. Then the log must be asked whether its lease is still
    /// held.
    fn doubt_recalled(&self) -> bool {
        let recalled = self.offers.recalled();
        let slots = self.slots.lock();
        let mut has_doubts = false;
        for sub in recalled {
            if let Some(Slot::Running(lease)) = slots.get(&sub) {
                lease.doubt();
                has_doubts = true;
            }
        }
        has_doubts
    }

    /// Starts attempts for due sub-operations. Returns when to check again if nothing changes
    /// before.
    fn start_due(self: &Arc<Self>) -> Instant {
        // Only one lock at a time. That is enough, since no other code begins attempts.
        let busy: BTreeSet<SubOperationId> = self.slots.lock().keys().copied().collect();
        let due = self.offers.due(|sub| busy.contains(sub));
        let mut breaker = self.breaker.lock();
        let is_open = match breaker.gate(Instant::now()) {
            Gate::Open => true,
            Gate::Trial if !due.now.is_empty() => {
                breaker.begin_trial();
                let this = Arc::clone(self);
                Runtime::run_task("engine trial", async move { this.try_engine().await });
                false
            }
            Gate::Trial => false,
            Gate::Closed(until) => {
                let until = until.filter(|_| !due.now.is_empty());
                return until.or(due.next).unwrap_or_else(|| Instant::now() + IDLE_WAIT);
            }
        };
        drop(breaker);
        for (sub, pool) in due.now.into_iter().filter(|_| is_open) {
            let Some(worker) = self.pools.take(pool) else { continue };
            self.slots.lock().insert(sub, Slot::Claiming);
            let this = Arc::clone(self);
            Runtime::run_task("attempt", async move { this.attempt(sub, worker).await });
        }
        due.next.unwrap_or_else(|| Instant::now() + IDLE_WAIT)
    }

    /// Checks whether the engine answers again.
    async fn try_engine(&self) {
        let answers = match &self.core.engine {
            Some(engine) => matches!(Runtime::timeout(TRIAL_TIMEOUT, engine.info()).await, Ok(Ok(_))),
            None => true,
        };
        let mut breaker = self.breaker.lock();
        match answers {
            true => breaker.answered(),
            false => breaker.trial_failed(Instant::now()),
        }
        drop(breaker);
        self.changed.notify_one();
    }

    async fn attempt(self: Arc<Self>, sub: SubOperationId, worker: Worker) {
        let again = match attempt::claim(&self.core, &self.router, sub).await {
            ClaimOutcome::Granted(lease, work) => {
                self.slots.lock().insert(sub, Slot::Running(Arc::clone(&lease)));
                self.update_running();
                self.changed.notify_one();
                let Self { core, router, tools, .. } = &*self;
                let stop = self.stop.clone();
                let (trace, is_probe) = (work.trace.clone(), work.is_probe());
                let attempt = attempt::carry_out(core, router, tools, (lease, worker), work, stop);
                let AttemptOutcome { again, met } = match trace {
                    Some(trace) => trace.follow(core, attempt).await,
                    None => attempt.await,
                };
                let mut breaker = self.breaker.lock();
                match met {
                    EngineContact::Nothing => {}
                    EngineContact::NoEngine => breaker.failed(Instant::now()),
                    EngineContact::Engine => breaker.answered(),
                }
                drop(breaker);
                // It may have left a container, which the container reconciler looks for.
                if !is_probe {
                    self.tools.expected.look();
                }
                again
            }
            ClaimOutcome::Later(wait) => Some(wait),
            ClaimOutcome::Unanswered => {
                self.offers.back_off(sub);
                return self.free(sub);
            }
            ClaimOutcome::Nothing => None,
        };
        match again {
            Some(wait) => self.offers.put_off(sub, wait),
            None => self.offers.forget(sub),
        }
        self.free(sub);
    }

    fn free(&self, sub: SubOperationId) {
        self.slots.lock().remove(&sub);
        self.update_running();
        self.changed.notify_one();
    }

    fn update_running(&self) {
        let running = self.slots.lock().values().filter(|slot| matches!(slot, Slot::Running(_))).count();
        self.core.loads.set_running(running as u32);
    }

    /// Reports due progress, with one task for each partition. Without a quorum, a report takes as
    /// long as a proposal, and must not delay new work or other partitions.
    fn report(self: &Arc<Self>) {
        let sent = Instant::now();
        let mut by_partition: BTreeMap<PartitionId, Vec<Reported>> = BTreeMap::new();
        for slot in self.slots.lock().values() {
            let Slot::Running(lease) = slot else { continue };
            if let Some(progress) = lease.due_report(sent) {
                let partition = lease.key.operation.partition;
                by_partition.entry(partition).or_default().push((progress, Arc::clone(lease)));
            }
        }
        for (partition, reported) in by_partition {
            if !self.reporting.lock().insert(partition) {
                continue;
            }
            let this = Arc::clone(self);
            Runtime::run_task("progress report", async move {
                this.report_to(partition, reported, sent).await;
                this.reporting.lock().remove(&partition);
            });
        }
    }

    async fn report_to(&self, partition: PartitionId, reported: Vec<Reported>, sent: Instant) {
        let reports = reported.iter().map(|(progress, lease)| (lease.key, lease.token, *progress)).collect();
        let lost = match self.router.operate(partition, OperationCommand::Report { reports }).await {
            Ok(OperationReply::Reported { lost }) => lost,
            Ok(other) => {
                tracing::error!(?other, "unexpected reply to a progress report");
                return;
            }
            Err(error) => {
                tracing::debug!(%error, "cannot report progress; retrying until the leases end");
                return;
            }
        };
        for (progress, lease) in reported {
            if lost.contains(&lease.key) {
                lease.lose();
            } else {
                lease.renewed(progress, sent);
            }
        }
    }
}
