//! Records ended operations from this node's replicas, and events that this node noted. Serves
//! queries for both.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::{GroupId, Instant, ReplicaId, Runtime};
use longshore_model::operations::table::ENDED_MAX;
use longshore_model::operations::{Operation, OperationId, Operations};
use longshore_raft::transport::Replier;
use longshore_storage::tables::{Opened, Tables, TablesError, TablesResult};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::calls::{HistoryCall, HistoryReply};
use super::events::{self, Event};
use super::records;
use crate::fleet::ring::Replicas;
use crate::ports::OpenTables;
use crate::wire;

/// Interval between checks of the replicas. A group drops an ended operation after [`ENDED_MAX`]
/// newer ones, which takes only a second at a thousand per second. A longer interval would miss
/// operations.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Old and surplus records are removed at this interval, or after this many new ones.
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);
const PRUNE_AFTER: usize = 1_000;
/// Interval between saves to disk. Losing the latest records is harmless, since the replicas have
/// the operations for a day.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
/// Pause before the tables are opened again after a failure.
const REOPEN_PAUSE: Duration = Duration::from_secs(60);
/// Time limit for the final save when the node stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Approximate limits for the number and total size of operations copied from a replica at a time,
/// since that blocks applying log entries.
const BATCH_MAX: usize = 128;
const BATCH_SIZE_MAX: usize = 4_096;
/// Most batches from one replica before the others get their turn.
const BATCHES_MAX: usize = 2 * ENDED_MAX / BATCH_MAX;
/// Most calls served at a time.
const CALLS_MAX: usize = 16;
/// Most events that wait to be recorded. Beyond, the oldest are lost.
const NOTED_MAX: usize = 10_000;

/// Called with operations that have ended; after a restart of the node, also with earlier ones.
pub(crate) type OnEnded = Box<dyn Fn(GroupId, &[Operation]) + Send + Sync>;

/// This node's record of ended operations and of events. One per node.
pub(crate) struct History {
    keep: Duration,
    open: OpenTables,
    /// `None` before they are opened and after an error.
    tables: RwLock<Option<Arc<dyn Tables>>>,
    /// Events that are not recorded yet.
    noted: Mutex<VecDeque<Event>>,
    on_ended: OnceLock<OnEnded>,
    permits: Semaphore,
}

/// Tracks which operations of a group are recorded.
#[derive(Debug, Default)]
pub(super) struct RecordedOperations {
    /// Recorded operations that the replica still has.
    ids: BTreeSet<OperationId>,
    /// The replica and version of its state at which all operations were recorded.
    complete_at: Option<(ReplicaId, u64)>,
}

impl RecordedOperations {
    /// Returns a batch of ended operations that were submitted since the given time and are not
    /// recorded yet, and whether it contains all of them. Marks them as recorded.
    pub(super) fn take_new(&mut self, operations: &Operations, since_unix_ms: u64) -> (Vec<Operation>, bool) {
        let (mut taken, mut size, mut all) = (Vec::new(), 0, true);
        let mut held = BTreeSet::new();
        for operation in
            operations.all().filter(|operation| operation.ended.is_some() && !operation.is_probe())
        {
            if self.ids.contains(&operation.id) {
                held.insert(operation.id);
            } else if operation.submitted_unix_ms >= since_unix_ms {
                if taken.len() >= BATCH_MAX || size >= BATCH_SIZE_MAX {
                    all = false;
                    continue;
                }
                size += operation.size();
                held.insert(operation.id);
                taken.push(operation.clone());
            }
        }
        self.ids = held;
        (taken, all)
    }
}

impl History {
    pub(crate) fn new(open: OpenTables, keep: Duration) -> Arc<Self> {
        Arc::new(Self {
            keep,
            open,
            tables: RwLock::new(None),
            noted: Mutex::default(),
            on_ended: OnceLock::new(),
            permits: Semaphore::new(CALLS_MAX),
        })
    }

    /// Sets a function that is called with ended operations.
    pub(crate) fn tell_ended(&self, on_ended: OnEnded) {
        let _ = self.on_ended.set(on_ended);
    }

    /// Notes that something happened. Returns at once.
    pub(crate) fn note(&self, event: Event) {
        let mut noted = self.noted.lock();
        if noted.len() >= NOTED_MAX {
            noted.pop_front();
        }
        noted.push_back(event);
    }

    fn take_noted(&self) -> Vec<Event> {
        std::mem::take(&mut *self.noted.lock()).into()
    }

    /// Records operations and events until stopped. After a failure, such as a full disk, it opens
    /// the tables again; until then, the replicas keep the operations.
    pub(crate) async fn run(self: Arc<Self>, replicas: Arc<Replicas>, stop: CancellationToken) {
        loop {
            if self.open_tables().await {
                self.record_while_open(&replicas, &stop).await;
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(REOPEN_PAUSE) => {}
            }
        }
    }

    async fn record_while_open(&self, replicas: &Replicas, stop: &CancellationToken) {
        let mut known: BTreeMap<GroupId, RecordedOperations> = BTreeMap::new();
        let (mut pruned, mut saved): (Option<Instant>, _) = (None, Instant::now());
        let (mut is_dirty, mut is_first, mut unpruned) = (false, true, 0);
        // Save concurrently, since a slow disk must not delay the next check: groups may drop
        // operations.
        let mut saving = FuturesUnordered::new();
        loop {
            let recorded = self.record_new(replicas, &mut known).await;
            let Ok(recorded) = recorded else { return };
            let noted = self.take_noted();
            is_dirty |= recorded > 0 || !noted.is_empty();
            if !noted.is_empty() && self.access(move |tables| events::record(tables, &noted)).await.is_err() {
                return;
            }
            unpruned += recorded;
            if unpruned >= PRUNE_AFTER || pruned.is_none_or(|at| Instant::now() >= at + PRUNE_INTERVAL) {
                (pruned, unpruned) = (Some(Instant::now()), 0);
                let Ok(removed) = self.prune().await else { return };
                is_dirty |= removed > 0;
            }
            let is_due = is_first || Instant::now() >= saved + CHECKPOINT_INTERVAL;
            if is_dirty && is_due && saving.is_empty() {
                (saved, is_dirty, is_first) = (Instant::now(), false, false);
                saving.push(self.access(|tables| tables.checkpoint()));
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(saved) = saving.next() => if saved.is_err() { return },
                () = Runtime::sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Saves the records to disk.
    pub(crate) async fn close(&self) {
        let (tables, noted) = (self.tables.write().take(), self.take_noted());
        if let Some(tables) = tables {
            let save = move || events::record(&*tables, &noted).and_then(|()| tables.checkpoint());
            let saved = Runtime::timeout(CLOSE_TIMEOUT, Runtime::blocking(save)).await;
            if !matches!(saved, Ok(Ok(Ok(())))) {
                tracing::debug!(?saved, "cannot save the history; it will be updated from the replicas");
            }
        }
    }

    pub(super) async fn open_tables(&self) -> bool {
        let open = Arc::clone(&self.open);
        let opened = Runtime::blocking(move || {
            let (tables, opened) = open()?;
            let count = records::count(&*tables)?;
            Ok::<_, TablesError>((tables, opened, count))
        });
        match opened.await.map_err(|error| error.to_string()).and_then(|o| o.map_err(|e| e.to_string())) {
            Ok((tables, opened, count)) => {
                match opened {
                    Opened::Kept => tracing::info!(operations = count, "the history is open"),
                    Opened::Fresh => {
                        tracing::info!("there is no history yet; building it from the replicas")
                    }
                    Opened::SetAside { to, why } => tracing::warn!(
                        to = %to.display(),
                        %why,
                        "the history was damaged and moved aside; rebuilding it from the replicas"
                    ),
                }
                *self.tables.write() = Some(tables);
                true
            }
            Err(error) => {
                tracing::error!(%error, "cannot open the history; trying again in a minute");
                false
            }
        }
    }

    /// Runs blocking `work` on the tables, outside the async runtime. An error closes the history.
    async fn access<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Tables) -> TablesResult<T> + Send + 'static,
    ) -> Result<T, String> {
        let Some(tables) = self.tables.read().clone() else {
            return Err("the history is not open".to_owned());
        };
        let done = match Runtime::blocking(move || work(&*tables)).await {
            Ok(done) => done.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        done.inspect_err(|error| {
            if self.tables.write().take().is_some() {
                tracing::error!(%error, "the history failed; opening it again in a minute");
            }
        })
    }

    /// Records new operations from all replicas. Returns their number.
    async fn record_new(
        &self,
        replicas: &Replicas,
        known: &mut BTreeMap<GroupId, RecordedOperations>,
    ) -> Result<usize, String> {
        // Collect only ids, since holding a replica would block its removal.
        let all: BTreeSet<GroupId> = replicas.all().into_iter().map(|(group, _)| group).collect();
        known.retain(|group, _| all.contains(group));
        let since = self.kept_since_ms();
        let mut recorded = 0;
        for group in all {
            let known = known.entry(group).or_default();
            for _ in 0..BATCHES_MAX {
                let Some(replica) = replicas.get(group) else { break };
                // Read the version before the state, so that the next check notices later changes.
                let version = (replica.replica(), replica.version());
                if known.complete_at == Some(version) {
                    break;
                }
                let (new, all) = replica.with_state(|machine| known.take_new(machine.operations(), since));
                known.complete_at = all.then_some(version);
                drop(replica);
                if !new.is_empty() {
                    if let Some(on_ended) = self.on_ended.get() {
                        on_ended(group, &new);
                    }
                    recorded += self.access(move |tables| records::record(tables, &new)).await?;
                }
                if all {
                    break;
                }
            }
        }
        Ok(recorded)
    }

    /// Operations submitted before this time are not kept. Uses this node's wall clock.
    fn kept_since_ms(&self) -> u64 {
        Runtime::unix_time_ms().saturating_sub(u64::try_from(self.keep.as_millis()).unwrap_or(u64::MAX))
    }

    /// Removes old and surplus operations. Returns their number.
    pub(super) async fn prune(&self) -> Result<u64, String> {
        let since = self.kept_since_ms();
        let events_since = Runtime::unix_time_ms().saturating_sub(events::KEPT_MS);
        self.access(move |tables| {
            events::prune(tables, events_since, events::EVENTS_MAX)?;
            records::prune(tables, since, records::RECORDS_MAX)
        })
        .await
    }

    /// Handles a call from another node. Returns at once.
    pub(crate) fn receive(self: &Arc<Self>, body: &Bytes, replier: Replier) {
        let call = match wire::decode::<HistoryCall>(body) {
            Ok(call) => call,
            Err(error) => return replier.refuse(error),
        };
        let this = Arc::clone(self);
        Runtime::run_task("history call", async move {
            replier.reply(wire::encode_reply(&this.answer(call).await))
        });
    }

    pub(super) async fn answer(&self, call: HistoryCall) -> HistoryReply {
        let Ok(_permit) = self.permits.try_acquire() else {
            return HistoryReply::Unavailable(format!(
                "the node already serves {CALLS_MAX} history calls, its limit"
            ));
        };
        let reply = self.access(move |tables| {
            Ok(match call {
                HistoryCall::Page { listing, before } => {
                    HistoryReply::Page(records::page(tables, &listing, before)?)
                }
                HistoryCall::Find(id) => HistoryReply::Found(records::find(tables, id)?.map(Box::new)),
                HistoryCall::Events { age_ms, limit } => {
                    let now_unix_ms = Runtime::unix_time_ms();
                    let events = events::read(tables, now_unix_ms.saturating_sub(age_ms), limit)?;
                    HistoryReply::Events { now_unix_ms, events }
                }
            })
        });
        reply.await.unwrap_or_else(HistoryReply::Unavailable)
    }
}
