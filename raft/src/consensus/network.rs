//! openraft's network over the transport: one client per peer and purpose.
//!
//! Append requests go through a [`Pipeline`]. Heartbeats have a lane of their own, so that no
//! backlog of entries costs a leader its lease.
//! Must never: retry (openraft does), or grant a vote that the peer did not grant.

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use longshore_core::backoff::next_pause;
use longshore_core::ids::{GroupId, NodeId, ReplicaId};
use longshore_core::neighbours::SMALL_FLEET;
use longshore_core::{Instant, Runtime};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::error::{ReplicationClosed, StreamingError};
use openraft::network::{
    Backoff, NetAppend, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RPCTypes, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::acknowledged::Acknowledged;
use super::ballots::VoteTracker;
use super::changes::ChangeNotifier;
use super::config::{APPEND_TIMEOUT, FIRST_APPEND_TIMEOUT};
use super::estimate::TimeReport;
use super::introductions::Introductions;
use super::laggards::LaggingFollowers;
use super::link::{LinkError, ReplicaLink};
use super::news::News;
use super::pipeline::{Appended, Gate, Pipeline, PipelineParts, RpcError};
use super::promises::Promises;
use super::router::Router;
use super::snapshot_transfer;
use super::spare::SparePauses;
use super::state::State;
use super::types::{Snapshot, Types, Vote};
use super::wire::{GroupBody, Reply};
use crate::transport::{Lane, TransportRef};

/// Groups with neighbouring ids share a stream for entries, so that these leave in the same
/// packets. With more on each, a lost packet would delay more of them. The control group has its
/// own unless there are more than 24 others.
const GROUPS_PER_STREAM: u32 = 8;
/// Shortest interval between two heartbeats to a replica without a vote, in a large group. They
/// renew no lease. But after a restart, such a replica learns from them what is committed.
const LEARNER_HEARTBEAT: Duration = Duration::from_secs(1);
/// The interval grows by this for each member, so that a leader sends at most 200 per second.
const LEARNER_HEARTBEAT_STEP: Duration = Duration::from_millis(5);
/// First pause after a peer could not be reached. It doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// A peer that returns waits at most this long for its entries.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// What all clients of one replica share.
pub(crate) struct NetworkContext {
    pub(crate) vote_tracker: Arc<VoteTracker>,
    /// Set if suspects get only heartbeats and votes until they are trusted again. Nothing then
    /// tries to send them entries. The router knows the suspects.
    pub(crate) suspects: Option<Arc<Router>>,
    pub(crate) router: Arc<Router>,
    pub(crate) news: Arc<News>,
    pub(crate) laggards: Arc<LaggingFollowers>,
    /// Bumped when the vote or the members change, and when the replica stops.
    pub(crate) role_changes: Arc<ChangeNotifier>,
    pub(crate) introductions: Arc<Introductions>,
    pub(crate) promises: Arc<Promises>,
    pub(crate) state: State,
    /// See [`Timings`](super::config::Timings).
    pub(crate) snapshot_bytes_per_s: Option<NonZeroU64>,
}

/// Creates the clients of one replica.
pub(crate) struct Network {
    transport: TransportRef,
    group: GroupId,
    replica: ReplicaId,
    /// Numbers the pipelines. It starts at random, so that a restarted process does not continue a
    /// pipeline of its predecessor.
    sessions: Arc<AtomicU64>,
    /// By replica. openraft creates new clients while it leads.
    acknowledged: BTreeMap<ReplicaId, Arc<Acknowledged>>,
    context: Arc<NetworkContext>,
}

impl Network {
    pub(crate) fn new(
        transport: TransportRef,
        group: GroupId,
        replica: ReplicaId,
        context: NetworkContext,
    ) -> Self {
        let mut start = [0; 8];
        Runtime::entropy(&mut start);
        let sessions = Arc::new(AtomicU64::new(u64::from_le_bytes(start)));
        let (acknowledged, context) = (BTreeMap::new(), Arc::new(context));
        Self { transport, group, replica, sessions, acknowledged, context }
    }

    fn client(&mut self, to: ReplicaId, node: NodeId, lane: Lane) -> Client {
        let acknowledged = Arc::clone(self.acknowledged.entry(to).or_default());
        let link = ReplicaLink {
            transport: self.transport.clone(),
            group: self.group,
            from: self.replica,
            to,
            node,
        };
        let (sessions, context) = (Arc::clone(&self.sessions), Arc::clone(&self.context));
        Client { link, lane, sessions, acknowledged, context, last_heartbeat: None, has_appended: false }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: ReplicaId, node: &NodeId) -> Client {
        self.client(target, *node, Lane::Append { key: self.group.0.div_ceil(GROUPS_PER_STREAM) })
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, node: &NodeId) -> Client {
        self.client(target, *node, Lane::Heartbeat)
    }
}

/// Sends requests to one replica for one purpose.
pub(crate) struct Client {
    link: ReplicaLink,
    /// The lane for append requests. Other requests have lanes of their own.
    lane: Lane,
    sessions: Arc<AtomicU64>,
    acknowledged: Arc<Acknowledged>,
    context: Arc<NetworkContext>,
    last_heartbeat: Option<Instant>,
    /// Whether a pipeline to the peer was started before.
    has_appended: bool,
}

impl Client {
    /// The size of the group, if it is large and the peer is one of its learners.
    fn size_if_among_many_learners(&self) -> Option<usize> {
        let applied = self.context.state.applied.read();
        // A later entry may give the learner a vote. openraft would then count the answer that we
        // make up for a skipped heartbeat.
        if !self.context.promises.is_last_membership(applied.membership.log_id().as_ref()) {
            return None;
        }
        let group = applied.membership.membership();
        let is_learner =
            group.get_node(&self.link.to).is_some() && group.voter_ids().all(|v| v != self.link.to);
        is_learner.then(|| group.nodes().count()).filter(|size| *size > SMALL_FLEET)
    }

    fn has_vote(&self) -> bool {
        let applied = self.context.state.applied.read();
        applied.membership.membership().voter_ids().any(|voter| voter == self.link.to)
    }

    /// Whether the peer has to wait for its first message of this term.
    fn waits_for_its_turn(&self) -> bool {
        let NetworkContext { introductions, promises, .. } = &*self.context;
        let term = promises.last_vote().map_or(0, |vote| vote.leader_id.term);
        introductions.must_wait(term, self.link.node, || self.size_if_among_many_learners().is_some())
    }

    /// Whether the peer needs no heartbeat now.
    fn may_skip_heartbeat(&mut self) -> bool {
        let is_early = |last: Instant| {
            let interval = |size| LEARNER_HEARTBEAT.max(LEARNER_HEARTBEAT_STEP * size as u32);
            self.size_if_among_many_learners().is_some_and(|size| last.elapsed() < interval(size))
        };
        let skips = self.waits_for_its_turn() || self.last_heartbeat.is_some_and(is_early);
        if !skips {
            self.last_heartbeat = Some(Instant::now());
        }
        skips
    }

    async fn request(
        &self,
        body: GroupBody,
        action: RPCTypes,
        option: &RPCOption,
    ) -> Result<Reply, RpcError> {
        let timeout = option.hard_ttl();
        let reply = self.link.ask(Lane::Control, body, timeout).await;
        // A replica that has just caught up knows only the log time of old entries. It must not
        // lead with that.
        if let Ok(Reply::Voted { now, last, .. }) = &reply {
            let index = last.map_or(0, |last| last.index);
            self.context.state.observe_time(TimeReport::OfVoter { now: *now, index });
        }
        reply.map_err(|e| self.link.rpc_error(e, action, timeout))
    }

    fn gate(&self) -> Gate {
        let router = self.context.suspects.clone().filter(|_| self.lane != Lane::Heartbeat);
        let laggards = self.context.laggards.clone();
        let (node, introductions) = (self.link.node, Arc::clone(&self.context.introductions));
        let turn = self
            .waits_for_its_turn()
            .then(|| Box::pin(async move { introductions.until_turn(node).await }) as _);
        Gate::new(turn, router, node, laggards, Arc::clone(&self.context.role_changes))
    }

    fn unexpected(&self, action: RPCTypes) -> RpcError {
        self.link.rpc_error(LinkError::Unexpected, action, Duration::ZERO)
    }
}

impl NetVote<Types> for Client {
    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let vote_tracker = self.context.vote_tracker.clone();
        let pending_vote = vote_tracker.request(rpc.vote);
        let reply = self.request(GroupBody::vote(false, &rpc), RPCTypes::Vote, &option).await?;
        let response = reply.into_vote_response().map_err(|_| self.unexpected(RPCTypes::Vote))?;
        pending_vote.answered(response.vote_granted);
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let reply = self.request(GroupBody::vote(true, &rpc), RPCTypes::PreVote, &option).await?;
        reply.into_vote_response().map_err(|_| self.unexpected(RPCTypes::PreVote))
    }
}

impl NetTransferLeader<Types> for Client {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RpcError> {
        let body = GroupBody::transfer_leader(&req, self.context.state.applied.read().now());
        match self.request(body, RPCTypes::TransferLeader, &option).await? {
            Reply::TransferLeader(None) => Ok(Ok(())),
            // The reason is in the peer's log. openraft only needs to know that the transfer was
            // declined.
            Reply::TransferLeader(Some(_)) => {
                let expected = req.last_log_id().copied();
                Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }))
            }
            _ => Err(self.unexpected(RPCTypes::TransferLeader)),
        }
    }
}

impl NetBackoff<Types> for Client {
    fn backoff(&self) -> Option<Backoff> {
        let delays = std::iter::successors(Some(BACKOFF_MIN), |last| Some(next_pause(*last, BACKOFF_MAX)));
        Some(Backoff::new(delays))
    }
}

impl NetSnapshot<Types> for Client {
    type SnapshotData = Bytes;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let send = async {
            if let Some(router) = self.context.suspects.as_ref().filter(|r| r.is_suspect(self.link.node)) {
                // Frees its memory while this waits. By then there is a later snapshot, and
                // openraft reads that one.
                drop(snapshot);
                router.until_trusted(self.link.node).await;
                let error =
                    self.link.rpc_error(LinkError::GivenUp, RPCTypes::InstallSnapshot, Duration::ZERO);
                return Err(error.into());
            }
            snapshot_transfer::send(&self.link, vote, snapshot, self.context.snapshot_bytes_per_s).await
        };
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = send => sent,
            // A request from the time of its absence would end only with its time limit.
            () = self.context.router.until_returned(self.link.node) => {
                Err(self.link.rpc_error(LinkError::GivenUp, RPCTypes::InstallSnapshot, Duration::ZERO).into())
            }
        }
    }
}

impl NetAppend<Types> for Client {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RpcError> {
        let requests = futures_util::stream::iter([rpc]);
        let result = self.stream_append(requests, option).await?.next().await;
        result.unwrap_or_else(|| Err(self.unexpected(RPCTypes::AppendEntries)))
    }
}

impl NetStreamAppend<Types> for Client {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        if self.lane == Lane::Heartbeat && self.may_skip_heartbeat() {
            let answers: BoxStream<'s, _> = Box::pin(input.map(|rpc| Ok(Ok(rpc.prev_log_id))));
            return Box::pin(async move { Ok(answers) });
        }
        let is_first = !std::mem::replace(&mut self.has_appended, true);
        let NetworkContext { news, router, state, .. } = &*self.context;
        // openraft sends no further heartbeat to a replica while one is in flight. So a lost
        // heartbeat must time out when the next one is due.
        let timeout = if self.lane == Lane::Heartbeat { option.hard_ttl() } else { APPEND_TIMEOUT };
        let parts = PipelineParts {
            timeout,
            first_timeout: (is_first && !self.has_vote()).then(|| timeout.min(FIRST_APPEND_TIMEOUT)),
            link: self.link.clone(),
            lane: self.lane,
            session: self.sessions.fetch_add(1, Ordering::Relaxed),
            gate: self.gate(),
            pauses: SparePauses::new(state.clone(), Arc::clone(news)),
            news: Arc::clone(news),
            acknowledged: Arc::clone(&self.acknowledged),
            router: Arc::clone(router),
        };
        let pipeline = Pipeline::new(parts, input);
        let replies = futures_util::stream::unfold(pipeline, |mut pipeline| async move {
            let next = poll_fn(|cx| pipeline.poll_next(cx)).await;
            next.map(|result| (result, pipeline))
        });
        let replies: BoxStream<'s, _> = Box::pin(replies);
        Box::pin(async move { Ok(replies) })
    }
}
