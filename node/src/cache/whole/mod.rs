//! Whole namespaces on this node.
//!
//! ```text
//! connections --> sender: one call at a time --> executor on the leader --> the group's log
//! ```
//!
//! - [`sender`] collects the units of all connections, finds the leader, and repeats a lost call.
//! - [`peers`] carries requests and answers of any size to another node.
//! - [`executor`] runs them on a copy of the keys, and commits the effects.
//!
//! Must never: reply before all that the reply depends on is committed, or run a command on the
//! node's own thread.

mod executor;
mod peers;
#[cfg(test)]
mod recorded_tests;
mod sender;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::{Blob, GroupId, Instant, NodeId, Runtime};
use longshore_model::control::WholeRecord;
use longshore_model::partition::PartitionState;
use longshore_raft::transport::TransportRef;
use longshore_redis::{Ticket, Unit};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::usage::Usage;
use crate::core::Core;
use crate::fleet::ring::{PartitionRouter, PartitionRouterError};
use crate::ports::NewInterpreter;

/// How long an expired key may take up memory before its group wakes to remove it.
const TIDY_DELAY_MS: u64 = 5_000;
/// How long `health` names a missing command after its last use.
const MISSING_SHOWN: Duration = Duration::from_secs(600);

/// What the leader of a namespace is asked.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Request {
    /// Answered with the replies to the first units.
    Run(Vec<Unit>),
    /// Keeps the present keys under this id, which costs nothing.
    Freeze(u64),
    /// Answered with the dump of those.
    Dump(u64),
    /// See [`longshore_model::whole::Restored`].
    Restore {
        job: u64,
        switch: u64,
        dump: Blob,
    },
    Undo {
        job: u64,
        switch: u64,
    },
    /// Removes what has expired.
    Tidy,
    /// [`Self::Freeze`] for the keys that a switch has replaced. Since release 0.26.0.
    FreezeReplaced {
        id: u64,
        switch: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Order {
    namespace: String,
    ticket: Ticket,
    /// After this time its sender no longer waits.
    timeout_ms: u64,
    request: Arc<Request>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
enum Answer {
    Done(Vec<Blob>),
    /// This attempt has no effect. With the leader, if the node knows it.
    Elsewhere(Option<NodeId>),
    /// It may take effect.
    Unknown,
    /// No attempt will succeed, for this reason.
    Refused(String),
}

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum WholeError {
    #[error(transparent)]
    Group(#[from] PartitionRouterError),
    #[error("{0}")]
    Refused(String),
}

/// Runs requests for whole namespaces, here or on the leader of their group. One per node.
pub(crate) struct Wholes {
    core: Arc<Core>,
    router: PartitionRouter,
    transport: TransportRef,
    /// That of all other namespaces too.
    pub(super) usage: Arc<Usage>,
    new_interpreter: NewInterpreter,
    stop: CancellationToken,
    /// These three are by namespace.
    senders: Mutex<BTreeMap<String, sender::Queue>>,
    executors: Mutex<BTreeMap<String, executor::Inbox>>,
    missing: Mutex<BTreeMap<String, (&'static str, Instant)>>,
    transfers: peers::Transfers,
}

impl Wholes {
    pub(crate) fn new(
        core: Arc<Core>,
        router: PartitionRouter,
        transport: TransportRef,
        new_interpreter: NewInterpreter,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let (usage, senders, executors, missing, transfers) = Default::default();
        Arc::new(Self {
            core,
            router,
            transport,
            usage,
            new_interpreter,
            stop,
            senders,
            executors,
            missing,
            transfers,
        })
    }

    /// According to this node's copy of the control state.
    pub(crate) fn record(&self, namespace: &str) -> Option<WholeRecord> {
        self.core.group.with_state(|state| state.wholes.get(namespace).cloned())
    }

    fn locate(&self, namespace: &str) -> Result<(GroupId, WholeRecord), WholeError> {
        let record = self
            .record(namespace)
            .ok_or_else(|| WholeError::Refused(format!("namespace {namespace} was removed")))?;
        Ok((self.router.groups()?.group_of(record.partition), record))
    }

    fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let work = self.stop.clone().run_until_cancelled_owned(Box::pin(work));
        Runtime::run_task(name, async { work.await.unwrap_or_default() });
    }

    /// A client has sent a command that only a real Redis has. The first one stays on record.
    pub(super) fn note_missing(&self, namespace: &str, command: &'static str) {
        self.missing.lock().entry(namespace.to_owned()).or_insert((command, Instant::now())).1 =
            Instant::now();
    }

    /// The namespaces with such a command.
    pub(crate) fn missing_commands(&self) -> Vec<(String, &'static str)> {
        let mut all = self.missing.lock();
        all.retain(|_, (_, at)| at.elapsed() < MISSING_SHOWN);
        all.iter().map(|(namespace, (command, _))| (namespace.clone(), *command)).collect()
    }

    /// One round of the work in the background.
    pub(super) async fn keep_up(self: &Arc<Self>) {
        let names = self.core.group.with_state(|state| Vec::from_iter(state.wholes.keys().cloned()));
        self.senders.lock().retain(|name, queue| queue.is_busy || names.binary_search(name).is_ok());
        self.transfers.forget_old();
        names.iter().filter(|name| self.is_untidy(name) == Some(true)).for_each(|name| self.tidy(name));
        let replicas = self.router.all_replicas().into_iter();
        let garbage =
            Vec::from_iter(replicas.flat_map(|(_, it)| it.with_state(|state| state.wholes().take_garbage())));
        if !garbage.is_empty() {
            let _ = Runtime::blocking(move || drop(garbage)).await;
        }
    }

    fn is_untidy(&self, namespace: &str) -> Option<bool> {
        let (group, record) = self.locate(namespace).ok()?;
        let replica = self.router.replica(group).filter(|it| it.is_leader())?;
        let overdue = replica.log_time().0.saturating_sub(TIDY_DELAY_MS);
        replica.with_state(|state: &PartitionState| {
            let keys = state.wholes().get(namespace)?;
            let mut times =
                keys.next_expiry().map(|it| it.0).into_iter().chain(keys.restored().map(|it| it.until));
            let is_too_full = keys.bytes() > record.settings.bytes_max;
            Some(times.any(|it| it.0 < overdue) || is_too_full || state.wholes().has_staged_parts(namespace))
        })
    }
}
