//! The append requests from a leader to one replica.
//!
//! Many are in flight, and their replies are taken in order. The first failure ends the pipeline,
//! and openraft starts another one after the last acknowledged entry. A request that only announces
//! a commit waits a moment for one with entries (`news.rs`) and is answered together with it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use longshore_core::Runtime;
use longshore_core::ids::NodeId;
use openraft::error::RPCError;
use openraft::network::RPCTypes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};

use super::acknowledged::Acknowledged;
use super::changes::ChangeNotifier;
use super::config::{APPEND_PIPELINE_BYTES_MAX, APPEND_PIPELINE_MAX};
use super::laggards::LaggingFollowers;
use super::link::{LinkError, ReplicaLink};
use super::news::News;
use super::router::Router;
use super::spare::SparePauses;
use super::types::{Entry, LogId, Op, Payload, Types, Vote};
use super::wire::{Append, GroupBody, Refusal, Reply};
use crate::transport::{self, Lane};

/// Maximum commit announcements that one request may replace.
const MERGED_MAX: usize = 64;
/// How long a request is awaited once a later one has its reply. A replica answers in order, so
/// either that reply has taken a faster way, or this request is lost.
const OVERTAKEN_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type RpcError = RPCError<Types>;
/// One result of a pipeline.
pub(super) type Appended = Result<AppendResult<Types>, RpcError>;

/// Holds back requests that a suspect would not answer. Attempts would cost a quiescent group
/// timers and messages for as long as a member is dead.
pub(super) struct Gate {
    /// Resolves when a learner may get its first message from a new leader.
    turn: Option<transport::BoxFuture<()>>,
    /// `None`: suspects get requests, too.
    router: Option<Arc<Router>>,
    node: NodeId,
    laggards: Arc<LaggingFollowers>,
    /// [`LaggingFollowers::version`] when sending began.
    purges_seen: u64,
    role_changes: Arc<ChangeNotifier>,
    /// True when the suspect is trusted again, false if the pipeline has to end first.
    wait: Option<transport::BoxFuture<bool>>,
}

impl Gate {
    pub(super) fn new(
        turn: Option<transport::BoxFuture<()>>,
        router: Option<Arc<Router>>,
        node: NodeId,
        laggards: Arc<LaggingFollowers>,
        role_changes: Arc<ChangeNotifier>,
    ) -> Self {
        Self { turn, router, node, purges_seen: laggards.version(), laggards, role_changes, wait: None }
    }

    /// Whether to send. False: do not wait for the suspect any longer.
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        if let Some(turn) = &mut self.turn {
            std::task::ready!(turn.as_mut().poll(cx));
            self.turn = None;
        }
        let Some(router) = &self.router else { return Poll::Ready(true) };
        if self.wait.is_none() && router.is_suspect(self.node) {
            let (router, node) = (router.clone(), self.node);
            let laggards = self.laggards.clone();
            let seen = laggards.version();
            let role_changes = Arc::clone(&self.role_changes);
            let role_seen = role_changes.version();
            self.wait = Some(Box::pin(async move {
                tokio::select! {
                    biased;
                    () = router.until_trusted(node) => true,
                    () = laggards.next_purge(seen) => false,
                    // openraft polls a pipeline to its end even if it no longer needs it. A wait for
                    // a dead node would then keep the replica's state in memory for good.
                    _ = role_changes.after(role_seen) => false,
                }
            }));
        }
        if let Some(wait) = &mut self.wait {
            let is_trusted = std::task::ready!(wait.as_mut().poll(cx));
            self.wait = None;
            return Poll::Ready(is_trusted);
        }
        Poll::Ready(true)
    }
}

pub(super) struct PipelineParts {
    pub(super) link: ReplicaLink,
    pub(super) lane: Lane,
    /// Time limit for each request.
    pub(super) timeout: Duration,
    /// Replaces `timeout` for the first request.
    pub(super) first_timeout: Option<Duration>,
    pub(super) session: u64,
    pub(super) gate: Gate,
    pub(super) pauses: SparePauses,
    pub(super) news: Arc<News>,
    pub(super) acknowledged: Arc<Acknowledged>,
    pub(super) router: Arc<Router>,
}

/// Append requests in flight to one replica, oldest first.
pub(super) struct Pipeline<S> {
    parts: PipelineParts,
    /// `None` after the input ended or a request failed.
    input: Option<S>,
    /// The end of the log that was sent so far.
    sent: Option<LogId>,
    delayed: Option<DelayedAppend>,
    /// The vote of this replica in its requests. `None` before the first one.
    leader: Option<Vote>,
    in_flight: VecDeque<InFlightAppend>,
    in_flight_bytes: usize,
    /// Results of requests that were answered together with another one.
    results: VecDeque<Option<LogId>>,
    /// Resolves when a suspect is trusted again that was sent a request meanwhile.
    until_returned: Option<transport::BoxFuture<()>>,
}

/// A commit announcement that waits for entries to travel with.
struct DelayedAppend {
    rpc: AppendEntriesRequest<Types>,
    /// Earlier announcements that this one replaces: the end of the log in each of them.
    merged: Vec<Option<LogId>>,
    until: transport::BoxFuture<()>,
}

struct InFlightAppend {
    /// The end of the log in each request that this one stands for. Its own comes last.
    ends: Vec<Option<LogId>>,
    bytes: usize,
    reply: transport::BoxFuture<Result<Reply, LinkError>>,
    is_overtaken: bool,
}

impl InFlightAppend {
    /// Whether the replica has dealt with all earlier requests that it has got. Keeps the reply.
    fn poll_is_answered(&mut self, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(reply) = self.reply.as_mut().poll(cx) else { return false };
        let is_answered = matches!(reply, Ok(_) | Err(LinkError::Refused(_)));
        self.reply = Box::pin(std::future::ready(reply));
        is_answered
    }

    fn overtaken(self) -> Self {
        let reply = Runtime::timeout(OVERTAKEN_TIMEOUT, self.reply);
        let reply = Box::pin(async { reply.await.unwrap_or(Err(Refusal::BrokenPipeline.into())) });
        Self { reply, is_overtaken: true, ..self }
    }
}

impl<S> Pipeline<S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Unpin,
{
    pub(super) fn new(parts: PipelineParts, input: S) -> Self {
        let (sent, delayed, leader, in_flight, results) = Default::default();
        let input = Some(input);
        Self {
            parts,
            input,
            sent,
            delayed,
            leader,
            in_flight,
            in_flight_bytes: 0,
            results,
            until_returned: None,
        }
    }

    /// Whether the replica's node has just returned. What it was sent in its absence is probably
    /// lost, and it must not wait for the timeout of that: its lease may be about to end.
    fn poll_has_returned(&mut self, cx: &mut Context<'_>) -> bool {
        self.until_returned.take_if(|returned| returned.as_mut().poll(cx).is_ready()).is_some()
    }

    fn has_room(&self) -> bool {
        self.in_flight.len() < APPEND_PIPELINE_MAX && self.in_flight_bytes < APPEND_PIPELINE_BYTES_MAX
    }

    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Appended>> {
        let gate = self.parts.gate.poll_open(cx);
        if gate == Poll::Ready(false) {
            return Poll::Ready(Some(Err(self.give_up())));
        }
        let open = gate.is_ready();
        // After a pause, openraft makes one request of all entries that have gathered.
        let takes_requests = open && self.parts.pauses.poll_end(cx).is_ready();
        while takes_requests && self.has_room() {
            let Some(input) = &mut self.input else { break };
            match input.poll_next_unpin(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => self.input = None,
                Poll::Ready(Some(rpc)) => self.submit(rpc),
            }
        }
        let due =
            open && self.delayed.as_mut().is_some_and(|delayed| delayed.until.as_mut().poll(cx).is_ready());
        if (due || self.input.is_none())
            && let Some(DelayedAppend { rpc, merged, .. }) = self.delayed.take()
        {
            self.send(&rpc, merged);
        }
        if let Some(end) = self.results.pop_front() {
            return Poll::Ready(Some(Ok(Ok(end))));
        }
        let Some(mut oldest) = self.in_flight.pop_front() else {
            return if self.input.is_none() { Poll::Ready(None) } else { Poll::Pending };
        };
        let Poll::Ready(reply) = oldest.reply.as_mut().poll(cx) else {
            let is_probably_lost = !oldest.is_overtaken
                && (self.poll_has_returned(cx)
                    || self.in_flight.back_mut().is_some_and(|it| it.poll_is_answered(cx)));
            if is_probably_lost {
                oldest = oldest.overtaken();
                cx.waker().wake_by_ref();
            }
            self.in_flight.push_front(oldest);
            return Poll::Pending;
        };
        self.in_flight_bytes -= oldest.bytes;
        self.until_returned.take_if(|_| self.in_flight.is_empty());
        let result = reply
            .and_then(|r| r.into_append_result().map_err(|_| LinkError::Unexpected))
            .map_err(|e| self.parts.link.rpc_error(e, RPCTypes::AppendEntries, self.parts.timeout));
        let expected = oldest.ends.last().copied().flatten();
        let result = self.compare_with_earlier(result);
        // Anything but full success voids the requests that were sent after this one.
        if !matches!(&result, Ok(Ok(last)) if *last == expected) {
            self.close();
            return Poll::Ready(Some(result));
        }
        if self.parts.gate.laggards.is_too_slow(self.parts.gate.purges_seen, expected.map(|last| last.index))
        {
            return Poll::Ready(Some(Err(self.give_up())));
        }
        self.parts.pauses.on_acknowledged(expected.map_or(0, |last| last.index));
        self.results.extend(oldest.ends);
        let first = self.results.pop_front().flatten();
        Poll::Ready(Some(Ok(Ok(first))))
    }

    /// Reports the replica's node if the replica lacks an entry that it had before. openraft must
    /// not see such a conflict: it has already counted that entry.
    fn compare_with_earlier(&self, result: Appended) -> Appended {
        let Some(leader) = &self.leader else { return result };
        match &result {
            Ok(Ok(Some(last))) => self.parts.acknowledged.record(leader, last),
            Ok(Err(AppendError::Conflict { log_id: missing, .. }))
                if self.parts.acknowledged.had(leader, missing) =>
            {
                self.parts.router.report_rollback(self.parts.link.node);
                return Err(self.parts.link.rpc_error(
                    LinkError::RolledBack,
                    RPCTypes::AppendEntries,
                    self.parts.timeout,
                ));
            }
            _ => {}
        }
        result
    }

    fn close(&mut self) {
        self.input = None;
        self.delayed = None;
        self.in_flight.clear();
    }

    /// Ends the pipeline, so that openraft can purge entries that the replica lacks.
    fn give_up(&mut self) -> RpcError {
        self.close();
        self.parts.link.rpc_error(LinkError::GivenUp, RPCTypes::AppendEntries, Duration::ZERO)
    }

    /// Sends a request. If it only announces a commit, it is delayed until the next one replaces
    /// it.
    fn submit(&mut self, rpc: AppendEntriesRequest<Types>) {
        let mut merged = Vec::new();
        let mut until = None;
        if let Some(earlier) = self.delayed.take() {
            merged = earlier.merged;
            merged.push(earlier.rpc.prev_log_id);
            until = Some(earlier.until);
        }
        let commit = rpc.leader_commit.map_or(0, |commit| commit.index);
        // The first request of a session asks where the follower's log ends. It must not be
        // delayed.
        let is_announcement = rpc.entries.is_empty() && self.sent.is_some() && rpc.prev_log_id == self.sent;
        match self.parts.news.max_delay(commit).filter(|_| is_announcement && merged.len() < MERGED_MAX) {
            None => self.send(&rpc, merged),
            Some(delay) => {
                let news = self.parts.news.clone();
                let until = until.unwrap_or_else(|| {
                    Box::pin(async move {
                        tokio::select! {
                            biased;
                            () = news.until_requested(commit) => {}
                            () = Runtime::sleep(delay) => {}
                        }
                    })
                });
                self.delayed = Some(DelayedAppend { rpc, merged, until });
            }
        }
    }

    fn send(&mut self, rpc: &AppendEntriesRequest<Types>, merged: Vec<Option<LogId>>) {
        self.leader = Some(rpc.vote);
        self.parts.pauses.on_announced(rpc.leader_commit.map_or(0, |commit| commit.index));
        let end = rpc.entries.last().map(|e| e.log_id).or(rpc.prev_log_id);
        let body = GroupBody::Append(Append::new(self.parts.session, rpc));
        let timeout = self.parts.first_timeout.take().unwrap_or(self.parts.timeout);
        let reply = self.parts.link.ask(self.parts.lane, body, timeout);
        let bytes = rpc.entries.iter().map(weight).sum();
        self.in_flight_bytes += bytes;
        self.sent = end;
        let node = self.parts.link.node;
        if self.until_returned.is_none()
            && self.parts.lane != Lane::Heartbeat
            && self.parts.router.is_suspect(node)
        {
            let router = Arc::clone(&self.parts.router);
            self.until_returned = Some(Box::pin(async move { router.until_trusted(node).await }));
        }
        let mut ends = merged;
        ends.push(end);
        self.in_flight.push_back(InFlightAppend { ends, bytes, reply, is_overtaken: false });
    }
}

/// Approximate size of an entry on the wire.
fn weight(entry: &Entry) -> usize {
    match &entry.payload {
        Payload::Normal(batch) => batch.ops.iter().map(Op::weight).sum(),
        Payload::Blank | Payload::Membership(_) => 0,
    }
}
