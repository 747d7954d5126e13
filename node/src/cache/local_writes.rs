//! Writes that this node accepts while their group has no quorum (`--on-quorum-loss accept`).
//!
//! They are durable in the journal, and this node's reads show them. The node proposes them as soon
//! as it can, and the group merges them (`merge.rs` of the model).
//!
//! Must never: let a later write of this node enter the log before them, or confirm a position of
//! its replica while it has some.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{GroupId, Instant, Runtime};
use longshore_model::keys::{KeyCommand, KeyError, KeyReply, LocalChange, LocalWrite, Stamp, StoredValue};
use longshore_model::partition::PartitionState;
use longshore_redis::reply::Reply;
use longshore_storage::Disk;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::combiner::BYTES_MAX;
use super::failure::{failure, timed_out};
use super::journal::{AppendError, Journal};
use crate::core::Core;
use crate::fleet::ring::{PartitionRouter, PartitionRouterError, Rules};
use crate::wire;

/// Most writes in one command.
const MERGED_AT_ONCE: usize = 256;
/// Pause after a merge has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The counters of a start of the node begin at its number, shifted by this.
const COUNTER_BITS: u32 = 40;

/// A record of the journal.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Record {
    write: LocalWrite,
    at: LogTime,
    /// What the key had, if the change depends on that.
    before: Option<StoredValue>,
}

impl Record {
    /// What the key has at `now`, after this write.
    fn value(&self, now: LogTime) -> Option<StoredValue> {
        let mut value = self.write.change.preview(self.at, self.before.as_ref()).ok()?.0?;
        if let Some(ttl_ms) = &mut value.ttl_ms {
            *ttl_ms = ttl_ms.checked_sub(now.0.saturating_sub(self.at.0)).filter(|left| *left > 0)?;
        }
        Some(value)
    }

    fn name(&self) -> (String, Vec<u8>) {
        (self.write.namespace.clone(), self.write.key.clone())
    }
}

#[derive(Default)]
struct Pending {
    /// In the order of their counters. A task merges each list until it is gone.
    by_group: BTreeMap<GroupId, VecDeque<Arc<Record>>>,
    last_by_key: BTreeMap<(String, Vec<u8>), Arc<Record>>,
}

/// The reply to each command. `None`: it needs a quorum.
type Replies = Vec<Option<Result<KeyReply, KeyError>>>;

/// Holds the writes that wait for their group's quorum to return. One per node.
pub(super) struct LocalWrites {
    core: Arc<Core>,
    router: PartitionRouter,
    /// Locked from the moment at which a write reads the replica until it is pending.
    journal: tokio::sync::Mutex<Journal>,
    pending: Mutex<Pending>,
    /// Spares reads the lock.
    has_pending: AtomicBool,
    /// Notified when all writes of a group are merged.
    merged: Notify,
    /// Writes that this process has accepted.
    accepted: AtomicU64,
    stop: CancellationToken,
}

impl LocalWrites {
    pub(super) async fn open(
        core: Arc<Core>,
        router: PartitionRouter,
        disk: Arc<dyn Disk>,
        stop: CancellationToken,
    ) -> io::Result<Arc<Self>> {
        let owner = format!("{}/{}", core.fleet, core.me);
        let (journal, records) = Runtime::blocking(move || Journal::open(disk, &owner)).await??;
        let (pending, has_pending, merged, accepted) = Default::default();
        let journal = journal.into();
        let this = Arc::new(Self { core, router, journal, pending, has_pending, merged, accepted, stop });
        let mut seen = 0;
        while !records.is_empty() && this.router.groups().is_err() {
            seen = this.core.group.changed(seen).await;
        }
        for record in records {
            let record: Record = wire::decode_reply(&record).map_err(io::Error::other)?;
            this.add(this.router.group_of(&record.write.key).map_err(io::Error::other)?, record);
        }
        Ok(this)
    }

    /// Writes that this process has accepted, and those that wait.
    pub(super) fn counts(&self) -> (u64, usize) {
        (
            self.accepted.load(Ordering::Relaxed),
            self.pending.lock().by_group.values().map(VecDeque::len).sum(),
        )
    }

    /// Reads a key from a replica's state, or from a write that it does not have yet.
    pub(super) fn get(
        &self,
        now: LogTime,
        state: &PartitionState,
        namespace: &str,
        key: &[u8],
    ) -> Result<Option<StoredValue>, KeyError> {
        if self.has_pending.load(Ordering::Acquire)
            && let Some(last) = self.pending.lock().last_by_key.get(&(namespace.to_owned(), key.to_vec()))
            && last.write.counter > state.keys().merged_from(self.core.me)
        {
            return Ok(last.value(now));
        }
        state.get(now, namespace, key)
    }

    fn waits(&self, group: GroupId) -> bool {
        self.has_pending.load(Ordering::Acquire) && self.pending.lock().by_group.contains_key(&group)
    }

    /// Waits until no write to this group is left.
    pub(super) async fn until_merged(
        &self,
        group: GroupId,
        deadline: Instant,
    ) -> Result<(), PartitionRouterError> {
        loop {
            let merged = self.merged.notified();
            if !self.waits(group) {
                return Ok(());
            }
            let late = |_| self.router.explain(group, timed_out(group));
            Runtime::timeout_at(deadline, merged).await.map_err(late)?;
        }
    }

    /// The last entry that this node's replica has applied, if the node has no write to merge.
    pub(super) fn confirm(&self, group: GroupId) -> Option<u64> {
        let _no_write_begins = self.journal.try_lock().ok()?;
        Some(self.router.replica(group).filter(|_| !self.waits(group))?.applied_index())
    }

    /// Accepts commands on keys of one namespace. `floor`: the last entry its sessions saw.
    ///
    /// # Errors
    /// The reply to all of them.
    pub(super) async fn accept(
        self: &Arc<Self>,
        group: GroupId,
        rules: Rules,
        floor: u64,
        mut commands: Vec<KeyCommand>,
    ) -> Result<Replies, Reply> {
        let Some(replica) = self.router.serving_replica(group) else {
            return Err(failure(&self.router.explain(group, timed_out(group))));
        };
        self.router.pack(rules.options, &mut commands);
        let mut journal = self.journal.lock().await;
        let (now, index) = (replica.log_time(), replica.applied_index().max(floor));
        let (mut records, mut replies): (Vec<Record>, Replies) = (Vec::new(), Vec::new());
        for command in &commands {
            let change = LocalChange::of(command, now, rules.share.and_then(|share| share.ttl_ms));
            let made = |change| {
                replica.with_state(|state| self.record(state, (now, index), command, change, &mut records))
            };
            replies.push(change.map(made));
        }
        let encoded: Vec<Vec<u8>> = records.iter().map(|record| wire::encode_reply(record).into()).collect();
        if !encoded.is_empty() {
            journal.append(&encoded).await.map_err(|error| match error {
                AppendError::Full => Reply::Error(format!("OOM {error}")),
                AppendError::Closed => Reply::Error(format!("CLUSTERDOWN {error}")),
                AppendError::Failed(_) => Reply::error(error),
            })?;
        }
        records.into_iter().for_each(|record| self.add(group, record));
        Ok(replies)
    }

    /// Adds the record of a command to those before it, and returns its reply.
    fn record(
        &self,
        state: &PartitionState,
        (now, index): (LogTime, u64),
        command: &KeyCommand,
        change: LocalChange,
        records: &mut Vec<Record>,
    ) -> Result<KeyReply, KeyError> {
        let (namespace, key) = (command.namespace(), command.key());
        let before = match records.iter().rfind(|earlier| earlier.write.key == key) {
            Some(earlier) => earlier.value(now),
            None => self.get(now, state, namespace, key)?,
        };
        let (_, reply) = change.preview(now, before.as_ref())?;
        let before =
            before.filter(|_| matches!(change, LocalChange::Add { .. } | LocalChange::Expire { .. }));
        let write = LocalWrite {
            counter: (self.core.incarnation << COUNTER_BITS)
                + self.accepted.fetch_add(1, Ordering::Relaxed)
                + 1,
            stamp: Stamp::at(now, self.core.me),
            namespace: namespace.to_owned(),
            key: key.to_vec(),
            change,
            observed: state.keys().observe(now, index, namespace, key),
        };
        records.push(Record { write, at: now, before });
        Ok(reply)
    }

    fn add(self: &Arc<Self>, group: GroupId, record: Record) {
        let (record, mut pending) = (Arc::new(record), self.pending.lock());
        pending.last_by_key.insert(record.name(), Arc::clone(&record));
        let of_group = pending.by_group.entry(group).or_default();
        of_group.push_back(record);
        self.has_pending.store(true, Ordering::Release);
        if of_group.len() == 1 {
            let (this, stop) = (Arc::clone(self), self.stop.clone());
            Runtime::run_task("merge of writes", async move {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => {}
                    () = this.merge_all(group) => {}
                }
            });
        }
    }

    async fn merge_all(&self, group: GroupId) {
        loop {
            let writes = self.next_writes(group);
            let count = writes.len();
            match self.merge(group, writes).await {
                Ok(()) if self.remove(group, count) => {}
                Ok(()) => break,
                Err(error) => {
                    tracing::debug!(%group, %error, "cannot merge writes; retrying");
                    Runtime::sleep(RETRY_PAUSE).await;
                }
            }
        }
        self.merged.notify_waiters();
        let mut journal = self.journal.lock().await;
        if !self.has_pending.load(Ordering::Acquire)
            && let Err(error) = journal.clear().await
        {
            tracing::error!(%error, "cannot empty the file of writes without a quorum");
        }
    }

    /// The oldest writes to a group, as many of one namespace as fit into a command.
    fn next_writes(&self, group: GroupId) -> Vec<LocalWrite> {
        let (pending, mut writes, mut bytes) = (self.pending.lock(), Vec::<LocalWrite>::new(), 0);
        for Record { write, .. } in pending.by_group.get(&group).into_iter().flatten().map(|record| &**record)
        {
            bytes += write.key.len()
                + if let LocalChange::Set { value, .. } = &write.change { value.len() } else { 0 };
            let fits = |first: &LocalWrite| first.namespace == write.namespace && bytes <= BYTES_MAX;
            if writes.len() == MERGED_AT_ONCE || !writes.first().is_none_or(fits) {
                break;
            }
            writes.push(write.clone());
        }
        writes
    }

    async fn merge(&self, group: GroupId, writes: Vec<LocalWrite>) -> Result<(), PartitionRouterError> {
        let (_, refused) = self.router.merge(writes).await?;
        if refused > 0 {
            tracing::warn!(%group, refused, "the group had no room for writes without a quorum: their keys are deleted");
        }
        // Reads must find them in the replica from now on.
        match self.router.serving_replica(group) {
            Some(replica) => Ok(replica.read_barrier().await.map(drop)?),
            None => Ok(()),
        }
    }

    /// Forgets the oldest writes to a group. Returns whether more are left.
    fn remove(&self, group: GroupId, count: usize) -> bool {
        let Pending { by_group, last_by_key } = &mut *self.pending.lock();
        let Some(of_group) = by_group.get_mut(&group) else { return false };
        for record in of_group.drain(..count) {
            if last_by_key.get(&record.name()).is_some_and(|last| Arc::ptr_eq(last, &record)) {
                last_by_key.remove(&record.name());
            }
        }
        let has_more = !of_group.is_empty();
        by_group.retain(|_, records| !records.is_empty());
        self.has_pending.store(!by_group.is_empty(), Ordering::Release);
        has_more
    }
}
