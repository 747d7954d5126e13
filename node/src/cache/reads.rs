//! Reads of keys: from this node's replica once it is recent enough, or else from another one.

use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::machine::{GroupError, LogTime};
use longshore_core::{FormatLevel, GroupId, Instant, Runtime, mutant};
use longshore_model::control::Consistency;
use longshore_model::keys::{KeyError, StoredValue};
use longshore_model::partition::{PartitionState, partition_of};
use longshore_redis::reply::Reply;

use super::failure::{failure, timed_out};
use super::floors::Floor;
use super::peers::{Found, KEYS_MAX, Read};
use super::plan::{Action, KeyTask, View};
use super::runner::{GroupRun, REPLY_BYTES_MAX, Runner};
use super::scope::Scope;
use crate::fleet::ring::{PartitionReplica, PartitionRouterError};
use crate::telemetry::counters::{KeyOutcome, KeyVerb};

/// How long another replica may take before the next one is asked.
const PEER_TIMEOUT: Duration = Duration::from_millis(600);
/// Pause after no replica has answered.
const PEER_PAUSE: Duration = Duration::from_millis(50);

/// How recent a replica must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Need {
    /// It has applied everything that was committed before the read.
    Barrier,
    /// It has applied this entry.
    Index(u64),
    /// It had every committed entry at most this long ago. `None`: any state will do.
    AgeMs(Option<u64>),
}

/// The values of the first keys of a read: of one at least.
type Values = Result<Vec<Option<StoredValue>>, PartitionRouterError>;

impl Runner {
    /// If all tasks read: answers the first ones of each group, as far as this node's replica can
    /// without waiting. Returns their number. A future for each group costs more than its reads.
    pub(super) fn read_at_once(
        &self,
        scope: &Scope,
        tasks: &[KeyTask],
        replies: &mut [Option<Reply>],
    ) -> usize {
        let only_reads =
            tasks.iter().all(|it| matches!(it.action, Action::Read(_)) && it.certain_miss().is_none());
        let (true, Ok(groups)) = (only_reads, self.router.groups()) else { return 0 };
        let (began, mut hits, mut bytes) = (Instant::now(), Vec::with_capacity(tasks.len()), 0);
        let mut order =
            Vec::from_iter(tasks.iter().map(|it| groups.group_of(partition_of(&it.key))).zip(0_usize..));
        order.sort_unstable();
        for places in order.chunk_by(|a, b| a.0 == b.0) {
            let (group, floor) = (places[0].0, scope.floors.of(places[0].0));
            let Some(replica) = self.router.serving_replica(group) else { continue };
            let (before, need) = (floor.before_read(), self.need(scope, floor, Some(&replica)));
            let read = |now, state: &PartitionState| {
                places.iter().try_for_each(|&(_, at)| {
                    let KeyTask { key, action: Action::Read(view) } = &tasks[at] else { return None };
                    let found = self.local_writes.get(now, state, &scope.namespace, key).ok()?;
                    if bytes >= REPLY_BYTES_MAX || found.as_ref().is_some_and(|it| it.is_packed) {
                        return None;
                    }
                    bytes += found.as_ref().map_or(0, |it| it.value.len());
                    hits.push((&key[..], found.is_some()));
                    replies[at] = Some(view.show(found));
                    Some(())
                })
            };
            if self.is_met(need, group, &replica) {
                self.read_now(&replica, read, |index| floor.after_read(before, need, index));
            }
        }
        scope.usage.read(hits.iter().copied());
        scope.usage.answered(true, hits.len());
        self.core.counters.keys_requested(KeyVerb::Get, KeyOutcome::Done, began.elapsed(), hits.len());
        hits.len()
    }

    /// Runs the reads at the front of `run`, or some of them.
    pub(super) async fn read(&self, scope: &Scope, group: GroupId, run: &mut GroupRun, deadline: Instant) {
        let reads = run.tasks.iter().take_while(|(_, task)| matches!(task.action, Action::Read(_)));
        let keys: Vec<&Bytes> = reads.take(KEYS_MAX).map(|(_, task)| &task.key).collect();
        let values = match self.values(scope, group, &keys, deadline).await {
            Ok(values) => values,
            Err(error) => {
                for _ in 0..keys.len() {
                    run.tasks.pop_front().into_iter().for_each(|(at, _)| run.reply(at, failure(&error)));
                }
                return;
            }
        };
        scope.usage.read(keys.iter().zip(&values).map(|(key, found)| (&key[..], found.is_some())));
        for mut found in values {
            let Some((at, task)) = run.tasks.pop_front() else { return };
            let Action::Read(view) = task.action else { continue };
            let needs_value = matches!(view, View::Value | View::Length);
            let unpacked = match found.as_mut().filter(|found| found.is_packed && needs_value) {
                Some(found) => Box::pin(self.router.unpack(&scope.namespace, &task.key, found)).await,
                None => Ok(()),
            };
            run.reply(at, unpacked.map_or_else(|error| failure(&error), |()| view.show(found)));
            if run.is_full() {
                return;
            }
        }
    }

    async fn values(&self, scope: &Scope, group: GroupId, keys: &[&Bytes], deadline: Instant) -> Values {
        let get_all = |now, state: &PartitionState| -> Result<Vec<_>, KeyError> {
            keys.iter().map(|key| self.local_writes.get(now, state, &scope.namespace, key)).collect()
        };
        let here = self.read_here(scope, group, deadline, get_all).await?;
        scope.usage.answered(here.is_some(), keys.len());
        match here {
            Some(values) => Ok(values?),
            None => Box::pin(self.values_from_afar(scope, group, keys, deadline)).await,
        }
    }

    fn need(&self, scope: &Scope, floor: &Floor, replica: Option<&PartitionReplica>) -> Need {
        // A client of a cluster moves between nodes without a token, so only the leader is sure to
        // have its writes.
        let is_shared = scope.slots.as_ref().is_some_and(|slots| slots.is_shared()) && !scope.reads_any_slot;
        let has_passed_barrier = || replica.is_some_and(|replica| replica.has_age());
        match scope.consistency() {
            Consistency::Strong => {
                mutant!("strong-reads-from-any-replica" => return Need::AgeMs(None));
                Need::Barrier
            }
            Consistency::Session if is_shared && !replica.is_some_and(|r| r.is_leader()) => Need::Barrier,
            // It has just been opened, and may lack what WAIT has seen on all replicas.
            Consistency::Session if replica.is_some() && !has_passed_barrier() => Need::Barrier,
            Consistency::Session if floor.needs_barrier(has_passed_barrier) => Need::Barrier,
            Consistency::Session => Need::Index(floor.index()),
            Consistency::Eventual => Need::AgeMs(scope.rules.options.staleness_max_ms),
        }
    }

    /// Reads from this node's replica. `None`: it has none that can answer.
    pub(super) async fn read_here<T>(
        &self,
        scope: &Scope,
        group: GroupId,
        deadline: Instant,
        read: impl Fn(LogTime, &PartitionState) -> T,
    ) -> Result<Option<T>, PartitionRouterError> {
        let Some(replica) = self.router.serving_replica(group) else { return Ok(None) };
        let floor = scope.floors.of(group);
        let (before, need) = (floor.before_read(), self.need(scope, floor, Some(&replica)));
        if !self.is_met(need, group, &replica) {
            let met = Runtime::timeout_at(deadline, Box::pin(self.meet(need, group, &replica))).await;
            match met.unwrap_or_else(|_| Err(timed_out(group))) {
                Ok(()) => {}
                // It has moved to another node.
                Err(GroupError::Stopped { .. }) => return Ok(None),
                Err(error) => return Err(self.router.explain(group, error)),
            }
        }
        Ok(Some(self.read_now(&replica, read, |index| floor.after_read(before, need, index))))
    }

    /// `raise_floor` gets an index that covers what was seen.
    fn read_now<T>(
        &self,
        replica: &PartitionReplica,
        read: impl FnOnce(LogTime, &PartitionState) -> T,
        raise_floor: impl FnOnce(u64),
    ) -> T {
        let now = replica.log_time();
        mutant!("expire-by-the-wall-clock" => {
            let now = LogTime(now.0.saturating_add_signed(self.core.monitor.ahead_ms().unwrap_or(0)));
            return replica.with_state(|state| read(now, state))
        });
        let found = replica.with_state(|state| read(now, state));
        raise_floor(replica.applied_index());
        found
    }

    fn is_met(&self, need: Need, group: GroupId, replica: &PartitionReplica) -> bool {
        match (need, replica) {
            (Need::Barrier, _) => false,
            (Need::Index(index), _) => replica.applied_index() >= index,
            (Need::AgeMs(Some(ms)), _) => replica.age().is_some_and(|age| age <= Duration::from_millis(ms)),
            // After a start, the state can be days old.
            (Need::AgeMs(None), _) => replica.has_age() || !self.router.may_have_quorum(group),
        }
    }

    /// Waits until the replica is recent enough. A leader holds back the news of a commit for some
    /// milliseconds, so it is asked. If an index does not exist, a barrier replaces it.
    pub(super) async fn meet(
        &self,
        need: Need,
        group: GroupId,
        replica: &PartitionReplica,
    ) -> Result<(), GroupError> {
        if need == Need::Barrier {
            return replica.read_barrier().await.map(drop);
        }
        let until_met = async {
            loop {
                let seen = replica.version();
                if self.is_met(need, group, replica) {
                    return;
                }
                replica.changed(seen).await;
            }
        };
        let ask = async {
            // One answer is usually enough for all that wait.
            let _turn = self.barriers[group.0 as usize % self.barriers.len()].lock().await;
            match self.is_met(need, group, replica) {
                true => Ok(()),
                false => replica.read_barrier().await.map(drop),
            }
        };
        tokio::select! {
            biased;
            () = until_met => Ok(()),
            asked = ask => asked,
        }
    }

    /// Reads without a replica: from the near cache, or from other nodes.
    async fn values_from_afar(
        &self,
        scope: &Scope,
        group: GroupId,
        keys: &[&Bytes],
        deadline: Instant,
    ) -> Values {
        let floor = scope.floors.of(group);
        let (before, need) = (floor.before_read(), self.need(scope, floor, None));
        let late = |_| self.router.explain(group, timed_out(group));
        if !self.router.knows(FormatLevel::V0_9) {
            floor.read_elsewhere();
            let found = self.router.get(scope.namespace.to_string(), keys[0].to_vec());
            return Ok(vec![Runtime::timeout_at(deadline, found).await.map_err(late)??]);
        }
        let near = |key: &&Bytes| self.near.get(&scope.namespace, key, need, Some(floor.index()));
        let values: Vec<_> = keys.iter().map_while(near).collect();
        if !values.is_empty() {
            return Ok(values);
        }
        let call = Read::new(group, &scope.namespace, keys, need);
        let is_eventual = matches!(need, Need::AgeMs(_));
        loop {
            let asked = Instant::now();
            if let Some(found) =
                Runtime::timeout_at(deadline, self.ask_replicas(group, &call)).await.ok().flatten()
            {
                floor.after_read(before, need, found.index);
                if scope.consistency() != Consistency::Strong {
                    self.near.insert(&scope.namespace, keys, &found, asked);
                }
                return Ok(found.values);
            }
            let older = is_eventual.then(|| self.near.get(&scope.namespace, keys[0], need, None));
            if let Some(value) = older.flatten() {
                return Ok(vec![value]);
            }
            Runtime::timeout_at(deadline, Runtime::sleep(PEER_PAUSE)).await.map_err(late)?;
        }
    }

    /// Asks the living replicas of a group one after another, its leader first.
    pub(super) async fn ask_replicas(&self, group: GroupId, call: &Read) -> Option<Found> {
        for node in self.router.living_replicas(group).into_iter().filter(|node| *node != self.core.me) {
            if let Some(found) = self.read_at(node, call, PEER_TIMEOUT).await {
                return Some(found);
            }
        }
        None
    }
}
