//! Runs tasks for keys: in order within each group, and in all groups at the same time.
//!
//! Changes that follow each other share a command. A connection waits for it before it sends the
//! next one to the same group, so that a change of leader cannot reorder them.
//!
//! A group pauses when its replies hold [`REPLY_BYTES_MAX`], until they were written to the client.
//! So a client that asks for gigabytes and reads nothing takes little memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures_util::future::join_all;
use longshore_core::ring::slot::partition_of;
use longshore_core::{GroupId, Instant};
use longshore_model::keys::KeyCommand;
use longshore_raft::transport::TransportRef;
use longshore_redis::reply::Reply;
use longshore_storage::Disk;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::combiner::Combiner;
use super::failure::{failure, outcome};
use super::floors::{Floors, GROUPS_MAX};
use super::local_writes::LocalWrites;
use super::near::NearCache;
use super::plan::{Action, KeyTask};
use super::scope::Scope;
use super::usage::Usage;
use super::whole::Wholes;
use crate::core::Core;
use crate::fleet::ring::PartitionRouter;
use crate::telemetry::counters::{KeyOutcome, KeyVerb};

/// A group's tasks pause while their unsent replies have this many bytes.
pub(super) const REPLY_BYTES_MAX: usize = 2 << 20;
/// Number of locks for updates. Keys share them by their hash.
const UPDATE_LOCKS: usize = 256;

/// Runs the reads and writes of Redis clients in the groups of their keys. One per node.
pub(crate) struct Runner {
    pub(super) core: Arc<Core>,
    pub(super) router: PartitionRouter,
    pub(super) transport: TransportRef,
    pub(super) combiner: Arc<Combiner>,
    pub(super) local_writes: Arc<LocalWrites>,
    pub(super) near: NearCache,
    pub(super) usage: Arc<Usage>,
    pub(crate) wholes: Arc<Wholes>,
    floors: Floors,
    /// For each group: held while its leader is asked to bring this node's replica up to date.
    pub(super) barriers: Vec<Mutex<()>>,
    /// Updates of one key take turns, so that only other nodes make them begin again.
    pub(super) updates: Vec<Mutex<()>>,
}

/// A task, and its position in the request.
pub(super) type Placed = (usize, KeyTask);

/// The tasks of one group.
#[derive(Default)]
pub(super) struct GroupRun {
    pub(super) tasks: VecDeque<Placed>,
    done: Vec<(usize, Reply)>,
    bytes: usize,
}

impl GroupRun {
    pub(super) fn reply(&mut self, at: usize, reply: Reply) {
        self.bytes += if let Reply::Text(text) = &reply { text.len() } else { 0 };
        self.done.push((at, reply));
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= REPLY_BYTES_MAX
    }
}

/// Tasks that were begun, and the replies that were not taken yet.
#[derive(Default)]
pub(super) struct Run {
    paused: BTreeMap<GroupId, GroupRun>,
    replies: Vec<Option<Reply>>,
    next: usize,
}

impl Run {
    /// Whether all tasks have their reply.
    pub(super) fn is_complete(&self) -> bool {
        self.paused.is_empty()
    }

    /// Like [`Runner::next_reply`], without a wait and without a move.
    pub(super) fn next_if_complete(&mut self) -> Option<&Reply> {
        let reply = self.replies.get(self.next)?.as_ref().filter(|_| self.paused.is_empty())?;
        self.next += 1;
        Some(reply)
    }

    fn collect(&mut self) {
        self.paused.retain(|_, group| {
            group.done.drain(..).for_each(|(at, reply)| self.replies[at] = Some(reply));
            group.bytes = 0;
            !group.tasks.is_empty()
        });
    }
}

impl Runner {
    /// Resumes the merging of writes that this node has accepted without a quorum, until `stop`.
    ///
    /// # Errors
    /// If the file with these writes cannot be read.
    pub(crate) async fn open(
        core: Arc<Core>,
        router: PartitionRouter,
        transport: TransportRef,
        disk: Arc<dyn Disk>,
        wholes: Arc<Wholes>,
        stop: CancellationToken,
    ) -> std::io::Result<Arc<Self>> {
        let locks = |count| (0..count).map(|_| Mutex::new(())).collect();
        Ok(Arc::new(Self {
            combiner: Combiner::new(router.clone()),
            local_writes: LocalWrites::open(Arc::clone(&core), router.clone(), disk, stop).await?,
            core,
            router,
            transport,
            near: NearCache::default(),
            usage: Arc::clone(&wholes.usage),
            wholes,
            floors: Floors::default(),
            barriers: locks(GROUPS_MAX),
            updates: locks(UPDATE_LOCKS),
        }))
    }

    /// A namespace, with reads as its settings say.
    pub(super) fn scope(&self, namespace: &str) -> Scope {
        Scope {
            namespace: namespace.into(),
            floors: self.floors.of(namespace),
            usage: self.usage.of(namespace),
            rules: self.router.rules(namespace),
            whole: None,
            is_upgraded: false,
            chosen: None,
            written: Arc::default(),
            slots: None,
            reads_any_slot: false,
        }
    }

    /// Runs the tasks, as far as their replies fit into memory.
    pub(super) async fn start(&self, scope: &Scope, tasks: Vec<KeyTask>) -> Run {
        let mut run = Run { replies: vec![None; tasks.len()], ..Run::default() };
        if self.read_at_once(scope, &tasks, &mut run.replies) == tasks.len() {
            return run;
        }
        let groups = self.router.groups();
        for (at, task) in tasks.into_iter().enumerate() {
            match groups.as_ref().map(|it| it.group_of(partition_of(&task.key))) {
                _ if run.replies[at].is_some() => {}
                _ if let Some(miss) = task.certain_miss() => run.replies[at] = Some(miss),
                Ok(group) => run.paused.entry(group).or_default().tasks.push_back((at, task)),
                Err(error) => run.replies[at] = Some(failure(error)),
            }
        }
        let is_one = run.paused.len() == 1;
        let mut all = run.paused.iter_mut().map(|(group, tasks)| self.run_group(scope, *group, tasks));
        match is_one {
            true => all.next().expect("there is one").await,
            false => drop(join_all(all).await),
        }
        run.collect();
        run
    }

    /// The reply to the next task. Resumes its group if that has paused.
    pub(super) async fn next_reply(&self, scope: &Scope, run: &mut Run) -> Reply {
        let at = run.next;
        run.next += 1;
        let is_due =
            |(_, group): &(&GroupId, &mut GroupRun)| group.tasks.front().is_some_and(|task| task.0 == at);
        if let Some((group, tasks)) = run.paused.iter_mut().find(is_due) {
            Box::pin(self.run_group(scope, *group, tasks)).await;
            run.collect();
        }
        run.replies
            .get_mut(at)
            .and_then(Option::take)
            .unwrap_or_else(|| Reply::error("the request had no effect"))
    }

    async fn run_group(&self, scope: &Scope, group: GroupId, run: &mut GroupRun) {
        let (mut begun, mut deadline) = (Instant::now(), scope.deadline());
        while let Some((_, task)) = run.tasks.front().filter(|_| !run.is_full()) {
            let first = run.done.len();
            let verb = match &task.action {
                Action::Read(_) => KeyVerb::Get,
                Action::Change(KeyCommand::Delete { .. }, _) => KeyVerb::Del,
                Action::Change(..) | Action::Update(_) => KeyVerb::Set,
            };
            match &task.action {
                Action::Read(_) => self.read(scope, group, run, deadline).await,
                Action::Change(..) => Box::pin(self.change(scope, group, run, deadline)).await,
                Action::Update(_) => Box::pin(self.update(scope, group, run, deadline)).await,
            }
            let (took, mut has_answered) = (begun.elapsed(), verb != KeyVerb::Get);
            for alike in run.done[first..].chunk_by(|a, b| outcome(&a.1) == outcome(&b.1)) {
                let outcome = outcome(&alike[0].1);
                has_answered &= !matches!(outcome, KeyOutcome::Unavailable | KeyOutcome::Unknown);
                self.core.counters.keys_requested(verb, outcome, took, alike.len());
            }
            begun += took;
            // Without a quorum, a pipeline waits once, and not for each of its requests.
            if has_answered {
                deadline = scope.deadline();
            }
        }
    }
}
