//! The public API of a replica: one member of a group that agrees on a typed state machine.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::ids::{GroupId, NodeId, ReplicaId};
use longshore_core::machine::{GroupError, GroupStatus, LogTime, Member, Queries, StateMachine};
use longshore_core::{FormatLevel, Instant};
use longshore_storage::LogStore;

use super::client;
use super::config::Timings;
use super::core::{Core, CoreOptions};
use super::restart::GroupImage;
use super::router::Router;
use super::snapshots::Snapshots;
use super::state::TypedMachine;
use crate::transport::TransportRef;

/// What a replica is opened with.
pub struct GroupOptions<M> {
    pub group: GroupId,
    /// The id of this replica: allocated once, never reused. Its log and snapshot are stored under
    /// it.
    pub replica: ReplicaId,
    /// The node it runs on.
    pub node: NodeId,
    /// The state before the first entry. It must be the same on every replica.
    pub machine: M,
    pub log: Arc<dyn LogStore>,
    pub snapshots: Arc<dyn Snapshots>,
    pub transport: TransportRef,
    pub router: Arc<Router>,
    pub timings: Timings,
    /// Nodes that may have a replica of this group. A replica that has no membership yet asks them.
    pub hints: Vec<NodeId>,
}

impl<M> fmt::Debug for GroupOptions<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupOptions")
            .field("group", &self.group)
            .field("replica", &self.replica)
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// One replica of a group. It runs until [`Group::shutdown`], even after all handles are dropped.
pub struct Group<M: StateMachine> {
    core: Arc<Core>,
    machine: PhantomData<fn() -> M>,
}

impl<M: StateMachine> fmt::Debug for Group<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("group", &self.core.group)
            .field("replica", &self.core.replica)
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> Group<M> {
    /// Opens a replica. A new one then waits to be bootstrapped or to be added by a leader. An
    /// existing one rebuilds its state from its snapshot and log before this returns.
    pub async fn open(options: GroupOptions<M>) -> Result<Arc<Self>, GroupError> {
        Self::open_with(options, TypedMachine::without_queries).await
    }

    async fn open_with(
        options: GroupOptions<M>,
        typed: fn(M) -> TypedMachine<M>,
    ) -> Result<Arc<Self>, GroupError> {
        let GroupOptions { group, replica, node, machine, log, snapshots, transport, router, timings, hints } =
            options;
        let machine = Box::new(typed(machine));
        let options =
            CoreOptions { group, replica, node, machine, log, snapshots, transport, router, timings, hints };
        Ok(Arc::new(Self { core: Core::open(options).await?, machine: PhantomData }))
    }

    /// A separate handle of the same replica, for observers: the reference count of this handle
    /// does not include it.
    pub fn twin(&self) -> Arc<Self> {
        Arc::new(Self { core: self.core.clone(), machine: PhantomData })
    }

    /// Makes this new replica a group of one and waits until it leads. If that was done before,
    /// this only waits: the caller may have crashed before its next step. Fails if the replica has
    /// the log of a group that others founded.
    pub async fn bootstrap(&self) -> Result<(), GroupError> {
        self.core.clone().bootstrap().await
    }

    /// Whether this replica has neither a log nor a vote. [`Group::status`] cannot tell: just after
    /// the opening, it is that of an empty replica.
    pub async fn is_new(&self) -> bool {
        self.core.raft.is_initialized().await.is_ok_and(|is_initialized| !is_initialized)
    }

    /// Reads the state as applied on this replica. This is cheap, and the state may be stale. Keep
    /// `read` short: no entry is applied meanwhile.
    pub fn with_state<T>(&self, read: impl FnOnce(&M) -> T) -> T {
        read(Self::typed(self.core.state.applied.read().machine.as_any()))
    }

    fn typed(machine: &dyn std::any::Any) -> &M {
        machine.downcast_ref().expect("the machine is of the type that the group was opened with")
    }

    /// Index of the last applied entry. 0: none.
    pub fn applied_index(&self) -> u64 {
        self.core.state.applied.read().last.map_or(0, |last| last.index)
    }

    /// Commands that this process has applied to its replica.
    pub fn commands_applied(&self) -> u64 {
        self.core.state.applied.read().commands
    }

    /// Log time as estimated by this replica: that of the last applied entry plus the time since.
    pub fn log_time(&self) -> LogTime {
        self.core.state.applied.read().now()
    }

    /// Index of the last applied entry, and a hash of everything that the log decided up to it:
    /// machine, client sessions, log time and membership. Replicas at the same index have the same
    /// hash.
    pub fn digest(&self) -> (Option<u64>, [u8; 32]) {
        self.core.state.digest()
    }

    /// The whole applied state, and what `read` finds in it. A group can be restarted from it, see
    /// [`RestartOptions`](super::restart::RestartOptions).
    pub async fn image<T: Send + 'static>(
        &self,
        read: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Result<(GroupImage, T), GroupError> {
        let taken = self.core.state.group_image(|machine| read(Self::typed(machine.as_any()))).await;
        taken.map_err(|error| GroupError::Stopped { group: self.core.group, detail: error.to_string() })
    }

    pub fn status(&self) -> GroupStatus {
        self.core.status()
    }

    pub fn replica(&self) -> ReplicaId {
        self.core.replica
    }

    /// Why the replica has stopped. `None`: it has not. Unlike [`Group::status`], this costs the
    /// same in a group of any size.
    pub fn fatal(&self) -> Option<String> {
        self.core.fatal()
    }

    /// Whether the replica is quiescent ([`Timings::quiescence`]): it does nothing until a request
    /// arrives.
    pub fn is_quiescent(&self) -> bool {
        self.core.quiescence.quiesced_vote().is_some()
    }

    /// On the leader of a quiescent group: the members that were dead when the group became
    /// quiescent and may lack entries. Otherwise empty.
    pub fn absent(&self) -> Vec<Member> {
        self.core.quiescence.absent().unwrap_or_default()
    }

    /// The leader that this replica knows.
    pub fn leader(&self) -> Option<Member> {
        self.core.leader()
    }

    pub fn is_leader(&self) -> bool {
        self.core.leading_term().is_some()
    }

    /// Increases when entries are applied, when role, term, leader or membership changes, and when
    /// the replica stops.
    pub fn version(&self) -> u64 {
        self.core.changes.version()
    }

    /// Waits until [`Group::version`] is above `seen` and returns it.
    pub async fn changed(&self, seen: u64) -> u64 {
        self.core.changes.after(seen).await
    }

    /// Waits until the status meets a condition, at most for [`Timings::propose_deadline`].
    pub async fn wait_for(&self, condition: impl Fn(&GroupStatus) -> bool) -> Result<(), GroupError> {
        self.core.wait_for(condition).await
    }

    /// Applies a command exactly once, wherever the leader is, and returns the machine's reply.
    /// Works on any replica, including learners and replicas that are not members yet (see
    /// [`GroupOptions::hints`]). Retries through leader changes until
    /// [`Timings::propose_deadline`]. Dropping the future does not cancel the command.
    ///
    /// # Errors
    /// [`GroupError::NotYet`] for a command that some member of the fleet may not know; see
    /// [`Formats`](super::formats::Formats).
    pub async fn propose(&self, command: M::Command) -> Result<M::Reply, GroupError> {
        self.propose_until(command, None).await
    }

    /// Like [`Group::propose`], but gives up at `deadline` if there is one.
    pub async fn propose_until(
        &self,
        command: M::Command,
        deadline: Option<Instant>,
    ) -> Result<M::Reply, GroupError> {
        client::propose::<M>(self.core.clone(), &self.core.router, command, deadline).await
    }

    /// The format level at which the group's state is encoded, as far as this replica has applied
    /// its log.
    pub fn level(&self) -> FormatLevel {
        self.core.state.applied.read().level
    }

    /// Makes all replicas encode their state at this level, from one entry on. Every member of the
    /// fleet must know the level.
    pub async fn raise(&self, level: FormatLevel) -> Result<(), GroupError> {
        client::raise(self.core.clone(), level).await
    }

    /// Waits until this replica has applied everything that was committed anywhere before the call.
    /// A read with [`Group::with_state`] after it is linearizable. Returns the index. Works on any
    /// replica.
    pub async fn read_barrier(&self) -> Result<u64, GroupError> {
        self.core.clone().read_barrier(0).await
    }

    /// How old this replica's state is at most: the time since the last read barrier began that it
    /// has passed. `None`: it has passed none since it was opened.
    pub fn age(&self) -> Option<Duration> {
        self.core.current_at.lock().map(|at| at.elapsed())
    }

    /// Whether [`Self::age`] is known. Reads no clock.
    pub fn has_age(&self) -> bool {
        self.core.current_at.lock().is_some()
    }

    /// Adds a member without a vote, and returns when the change is committed. The member then
    /// catches up ([`GroupStatus::matched`]). Like all membership changes, this works on the leader
    /// only.
    pub async fn add_learner(&self, member: Member) -> Result<(), GroupError> {
        self.core.clone().add_learner(member).await
    }

    /// Makes exactly these members the voters. All of them must be members. openraft uses joint
    /// consensus, unless each old majority overlaps each new one. Former voters stay as learners,
    /// and a leader among them transfers leadership. If leadership is lost half way, call this
    /// again on the new leader.
    pub async fn change_voters(&self, voters: BTreeSet<ReplicaId>) -> Result<(), GroupError> {
        self.core.clone().change_voters(voters).await
    }

    /// Removes a member that has no vote. Its replica id is never reused.
    pub async fn remove_learner(&self, replica: ReplicaId) -> Result<(), GroupError> {
        self.core.clone().remove_learner(replica).await
    }

    /// Transfers leadership to another voter, and waits until this replica no longer leads.
    pub async fn transfer_leader(&self, to: ReplicaId) -> Result<(), GroupError> {
        self.core.clone().transfer_leader(to).await
    }

    /// Requests a snapshot of the applied state, and does not wait for it.
    pub async fn trigger_snapshot(&self) -> Result<(), GroupError> {
        let asked = self.core.raft.trigger().snapshot().await;
        asked.map_err(|e| self.core.failed(&e))
    }

    /// Requests the removal of all log entries up to `index` that a snapshot covers, and does not
    /// wait for it.
    pub async fn trigger_purge(&self, index: u64) -> Result<(), GroupError> {
        let asked = self.core.raft.trigger().purge_log(index).await;
        asked.map_err(|e| self.core.failed(&e))
    }

    /// Replaces [`GroupOptions::hints`].
    pub fn set_hints(&self, hints: Vec<NodeId>) {
        self.core.route.set_hints(hints);
    }

    /// Stops the replica and waits until it has stopped. Everything it acknowledged is durable;
    /// pending requests fail.
    pub async fn shutdown(&self) {
        self.core.clone().shutdown().await;
    }

    pub(super) fn core(&self) -> &Arc<Core> {
        &self.core
    }
}

impl<M: Queries> Group<M> {
    /// As [`Group::open`], for a replica that answers queries, also from nodes without a replica.
    pub async fn open_answering(options: GroupOptions<M>) -> Result<Arc<Self>, GroupError> {
        Self::open_with(options, TypedMachine::with_queries).await
    }

    /// Answers a query from this replica's state, linearizably.
    pub async fn query(&self, query: M::Query) -> Result<M::Answer, GroupError> {
        self.query_ahead(query, 0).await
    }

    /// As [`Group::query`], for callers that then wait for the next change ([`Group::changed`]). A
    /// leader on another node announces the next commit to this replica at once, instead of with
    /// the next entries.
    pub async fn query_and_follow(&self, query: M::Query) -> Result<M::Answer, GroupError> {
        self.query_ahead(query, 1).await
    }

    async fn query_ahead(&self, query: M::Query, ahead: u8) -> Result<M::Answer, GroupError> {
        self.core.clone().read_barrier(ahead).await?;
        let now = self.log_time();
        Ok(self.with_state(|machine| machine.query(now, query)))
    }
}
