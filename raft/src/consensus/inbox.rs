//! The receiving side of a replica: requests of other nodes.
//!
//! The append requests of a peer go to openraft in the order in which they came, without waiting
//! for each other's flush. If one fails, the rest of its pipeline is void. The sender then starts
//! another pipeline, with another session number.
//! Must never: block the transport, queue without a limit, or accept a request for another replica.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use longshore_core::Runtime;
use longshore_core::ids::{GroupId, NodeId, ReplicaId};
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::core::Core;
use super::estimate::TimeReport;
use super::queue::{self, Outcome};
use super::router::RoutedReplica;
use super::snapshot_transfer::Receiver;
use super::state::State;
use super::types::{LogId, Op, OpReply, Snapshot, Types, Vote};
use super::wire::{self, Append, GroupBody, LeadershipClaim, Refusal, Reply, SnapshotPart};
use crate::transport::{Lane, Replier};

/// Maximum append requests of one peer that wait for openraft: four times what a sender has in
/// flight.
const APPENDS_WAITING_MAX: usize = 64;
/// Maximum other requests to one replica at a time. Each costs a task.
const REQUESTS_MAX: usize = 1024;

pub(crate) struct Inbox {
    raft: Raft<Types, State>,
    state: State,
    pipelines: Mutex<BTreeMap<NodeId, Pipeline>>,
    snapshot: Arc<Receiver>,
    running: Arc<Semaphore>,
}

/// The append requests of one peer's current session.
struct Pipeline {
    session: u64,
    requests: mpsc::Sender<(AppendEntriesRequest<Types>, Replier)>,
}

fn refuse(replier: Replier, refusal: Refusal) {
    replier.reply(wire::encode_reply(&Reply::Refused(refusal)));
}

impl Inbox {
    pub(crate) fn new(raft: Raft<Types, State>, state: State) -> Self {
        let running = Arc::new(Semaphore::new(REQUESTS_MAX));
        Self { raft, state, pipelines: Mutex::default(), snapshot: Arc::default(), running }
    }

    fn on_append(&self, from: NodeId, lane: Lane, append: Append, replier: Replier) {
        let session = append.session;
        let rpc = match append.into_rpc() {
            Ok(rpc) => rpc,
            Err(e) => return refuse(replier, Refusal::Invalid(e.to_string())),
        };
        if lane == Lane::Heartbeat {
            return self.on_heartbeat(rpc, replier);
        }
        let mut pipelines = self.pipelines.lock();
        let current = pipelines.get(&from).filter(|p| p.session == session);
        let sender = match current {
            Some(pipeline) => pipeline.requests.clone(),
            None => {
                let (requests, waiting) = mpsc::channel(APPENDS_WAITING_MAX);
                Runtime::run_worker("append pipeline", run_pipeline(self.raft.clone(), waiting));
                pipelines.insert(from, Pipeline { session, requests: requests.clone() });
                requests
            }
        };
        drop(pipelines);
        match sender.try_send((rpc, replier)) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full((_, replier))) => refuse(replier, Refusal::Busy),
            Err(mpsc::error::TrySendError::Closed((_, replier))) => refuse(replier, Refusal::BrokenPipeline),
        }
    }

    /// Heartbeats need no order: each stands alone and carries no entries.
    fn on_heartbeat(&self, rpc: AppendEntriesRequest<Types>, replier: Replier) {
        if !rpc.entries.is_empty() {
            return refuse(replier, Refusal::Invalid("a heartbeat must not carry entries".into()));
        }
        let raft = self.raft.clone();
        self.spawn_reply(replier, async move {
            match Box::pin(raft.append_entries(rpc)).await {
                Ok(result) => Reply::appended(result),
                Err(_) => Reply::Refused(Refusal::Stopped),
            }
        });
    }

    /// Replies from a new task, unless too many are running. openraft's futures are large and
    /// `answer` is moved several times on its way into the task, so callers box them.
    fn spawn_reply(&self, replier: Replier, answer: impl Future<Output = Reply> + Send + 'static) {
        let permit: OwnedSemaphorePermit = match self.running.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => return refuse(replier, Refusal::Busy),
        };
        Runtime::run_task("request to a group", async move {
            replier.reply(wire::encode_reply(&answer.await));
            drop(permit);
        });
    }

    fn on_snapshot(&self, part: SnapshotPart, replier: Replier) {
        match part {
            SnapshotPart::Begin { vote, last, hash, len } => {
                let metrics = self.raft.server_metrics();
                let mine: Vote = metrics.borrow_watched().vote;
                let last: Option<LogId> = last.map(Into::into);
                let reply = if mine > vote.into() {
                    Reply::HigherVote((&mine).into())
                } else if self.state.applied.read().last >= last {
                    Reply::SnapshotDone((&mine).into())
                } else {
                    self.snapshot.begin(hash, len)
                };
                replier.reply(wire::encode_reply(&reply));
            }
            SnapshotPart::Chunk { hash, offset, data } => {
                replier.reply(wire::encode_reply(&self.snapshot.chunk(hash, offset, &data)));
            }
            SnapshotPart::Install { vote, hash, meta } => {
                let mine: Vote = self.raft.server_metrics().borrow_watched().vote;
                let (data, installing) = match self.snapshot.take(hash) {
                    Ok(taken) => taken,
                    // The reply to an earlier request was lost, or its sender was.
                    Err(_) if self.state.applied.read().last >= meta.last_log_id() => {
                        return replier.reply(wire::encode_reply(&Reply::SnapshotDone((&mine).into())));
                    }
                    Err(reply) => return replier.reply(wire::encode_reply(&reply)),
                };
                let raft = self.raft.clone();
                self.spawn_reply(replier, async move {
                    let meta = match meta.try_into() {
                        Ok(meta) => meta,
                        Err(e) => return Reply::Refused(Refusal::Invalid(format!("{e}"))),
                    };
                    if !hash_matches(data.clone(), hash).await {
                        return Reply::Refused(Refusal::Invalid(
                            "the snapshot does not match its hash".into(),
                        ));
                    }
                    let snapshot = Snapshot { meta, snapshot: data };
                    let installed = Box::pin(raft.install_full_snapshot(vote.into(), snapshot)).await;
                    drop(installing);
                    match installed {
                        Ok(response) => Reply::SnapshotDone((&response.vote).into()),
                        Err(_) => Reply::Refused(Refusal::Stopped),
                    }
                });
            }
        }
    }
}

async fn hash_matches(data: Bytes, hash: [u8; 32]) -> bool {
    Runtime::blocking(move || blake3::hash(&data) == hash).await.unwrap_or(false)
}

/// Passes the requests of one session to openraft and its replies back, both in order.
async fn run_pipeline(
    raft: Raft<Types, State>,
    waiting: mpsc::Receiver<(AppendEntriesRequest<Types>, Replier)>,
) {
    let repliers: Arc<Mutex<VecDeque<Replier>>> = Arc::default();
    let taken = repliers.clone();
    let requests = futures_util::stream::unfold(waiting, move |mut waiting| {
        let taken = taken.clone();
        async move {
            let (rpc, replier) = waiting.recv().await?;
            taken.lock().push_back(replier);
            Some((rpc, waiting))
        }
    });
    let mut results = raft.stream_append(requests).boxed();
    while let Some(result) = results.next().await {
        let replier = repliers.lock().pop_front().expect("a request was taken for every result");
        match result {
            Ok(result) => replier.reply(wire::encode_reply(&Reply::appended(result))),
            Err(_) => refuse(replier, Refusal::Stopped),
        }
    }
    // The stream ended with a failure or with the session. Requests that are still queued are
    // dropped, which refuses them.
    let rest = std::mem::take(&mut *repliers.lock());
    rest.into_iter().for_each(|replier| refuse(replier, Refusal::BrokenPipeline));
}

impl Core {
    /// Queues ops from another node. The outcome is the reply.
    fn on_propose(&self, ops: Vec<Op>, replier: Replier) {
        if ops.len() > queue::BATCH_OPS_MAX {
            let why = format!("{} ops in one message, the limit is {}", ops.len(), queue::BATCH_OPS_MAX);
            return refuse(replier, Refusal::Invalid(why));
        }
        // In the log, such a command would stop every replica, and again after each restart.
        if self.leading_term().is_some()
            && let Err(why) = self.state.check(&ops)
        {
            tracing::warn!(group = %self.group, %why, "refused a command from another node");
            let refused = OpReply::Undecodable(why.to_string());
            return replier.reply(wire::encode_reply(&Reply::Proposed(vec![refused; ops.len()])));
        }
        let Some(pending) = self.queue.push(ops, true) else { return refuse(replier, Refusal::Busy) };
        self.inbox.spawn_reply(replier, async move {
            let outcome =
                pending.outcome.await.unwrap_or_else(|_| Outcome::Unknown("the replica stopped".into()));
            outcome.into()
        });
    }
}

impl Core {
    /// The reply that openraft gives while a lease is valid.
    fn decline_vote(&self) -> Reply {
        let vote = self.with_metrics(|m| m.vote);
        let applied = self.state.applied.read();
        let last = applied.last.as_ref().map(Into::into);
        Reply::Voted { vote: (&vote).into(), granted: false, last, now: applied.now() }
    }
}

impl RoutedReplica for Core {
    fn core(self: Arc<Self>) -> Arc<Core> {
        self
    }

    fn group(&self) -> GroupId {
        self.group
    }

    fn replica_id(&self) -> ReplicaId {
        self.replica
    }

    fn deliver(self: Arc<Self>, from: NodeId, lane: Lane, body: GroupBody, replier: Replier) {
        if self.is_stopped() {
            return refuse(replier, Refusal::Stopped);
        }
        self.wake_for_message(lane, &body);
        if matches!(body, GroupBody::Propose(_) | GroupBody::ReadIndex(_))
            && let Some(term) = self.leading_term()
        {
            self.introductions.has_asked(term, from);
        }
        let core = self.clone();
        match body {
            GroupBody::Append(append) => self.inbox.on_append(from, lane, append, replier),
            GroupBody::Snapshot(part) => self.inbox.on_snapshot(part, replier),
            GroupBody::Propose(ops) => self.on_propose(ops, replier),
            GroupBody::ReadIndex(None) => {
                self.inbox.spawn_reply(replier, async move { Box::pin(core.prove_leadership()).await.into() })
            }
            GroupBody::ReadIndex(Some(request)) => match self.index_confirmed_by(from, request) {
                Some(index) => replier.reply(wire::encode_reply(&self.read_index_at(index).into())),
                None => self.inbox.spawn_reply(replier, async move {
                    Box::pin(core.read_index_for_follower(request.ahead)).await.into()
                }),
            },
            GroupBody::Quiesce { vote, at } => {
                let agrees = self.on_quiesce(from, vote.into(), at.into());
                replier.reply(wire::encode_reply(&Reply::Quiesced(agrees)));
            }
            GroupBody::Query(query) => {
                self.inbox.spawn_reply(replier, async move { core.on_query(&query).await })
            }
            GroupBody::HandOver(to) => {
                self.inbox.spawn_reply(replier, async move { core.on_hand_over(to).await })
            }
            GroupBody::Vote { pre, vote, last, leadership_transfer } => {
                self.inbox.spawn_reply(replier, async move {
                    let candidate = Vote::from(vote).leader_id.voted_for;
                    if pre && (core.hears_another_leader(candidate) || core.leader_is_healthy().await) {
                        return core.decline_vote();
                    }
                    core.give_up_inherited_lease().await;
                    let rpc = wire::vote_request(vote, last, leadership_transfer, core.promises.last_vote());
                    if pre && !leadership_transfer {
                        match core.promised_vote(candidate).await {
                            Ok(None) => {}
                            Ok(Some(vote)) => {
                                let now = core.state.applied.read().now();
                                return Reply::voted(&VoteResponse::new(vote, None, false), now);
                            }
                            Err(_) => return Reply::Refused(Refusal::Stopped),
                        }
                    }
                    let response = match pre {
                        true => Box::pin(core.raft.pre_vote(rpc)).await,
                        false => Box::pin(core.raft.vote(rpc)).await,
                    };
                    let Ok(response) = response else { return Reply::Refused(Refusal::Stopped) };
                    if pre && response.vote_granted {
                        core.vote_tracker.pre_vote_granted();
                    }
                    Reply::voted(&response, core.state.applied.read().now())
                })
            }
            GroupBody::TransferLeader { from, to, last, now } => {
                self.inbox.spawn_reply(replier, async move {
                    let index = last.map_or(0, |last| last.index);
                    core.state.observe_time(TimeReport::OfLeader { now, index });
                    let rpc = wire::transfer_request(from, to, last);
                    match Box::pin(core.raft.handle_transfer_leader(rpc)).await {
                        Ok(result) => Reply::TransferLeader(result.err().map(|e| e.to_string())),
                        Err(_) => Reply::Refused(Refusal::Stopped),
                    }
                })
            }
        }
    }

    fn confirms(&self, claim: &LeadershipClaim) -> bool {
        let leader = Vote::from(claim.vote).leader_id;
        claim.replica == self.replica && !self.is_stopped() && self.promises.supports(leader)
    }

    fn on_node_returned(self: Arc<Self>, node: NodeId) {
        self.wake_for_member(node);
    }

    fn on_node_lost(self: Arc<Self>, node: NodeId, restarted: bool) {
        self.replace_leader(node, restarted);
    }

    fn transfer_leadership(self: Arc<Self>, avoid: &dyn Fn(NodeId) -> bool) {
        self.transfer_away(avoid);
    }

    fn on_suspects_changed(&self) {
        self.server_changes.bump();
    }
}
