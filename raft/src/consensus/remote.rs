//! A group as seen by a node that has no replica of it: commands and queries go to the leader,
//! wherever it is.
//!
//! It keeps the promises of a replica: commands are applied exactly once, and queries are
//! linearizable. It remembers only the replica that served it last, and this node's client session
//! with the group. An idle handle costs one waiting task.
//! Must never: answer from a copy, or let a request be forwarded twice. A replica that does not
//! lead declines the request and names the leader.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::ids::{GroupId, NodeId};
use longshore_core::machine::{ANSWER_BYTES_MAX, COMMAND_BYTES_MAX};
use longshore_core::machine::{GroupError, Member, Queries, StateMachine};
use longshore_core::{Blob, Instant, Runtime};
use tokio::sync::mpsc;

use super::changes::ChangeNotifier;
use super::client::{self, ProposalTarget, RetryBackoff};
use super::codec;
use super::config::Timings;
use super::link::LinkError;
use super::proposer::IN_FLIGHT_MAX;
use super::queue::{self, Item, Outcome, ProposalQueue};
use super::reads::READ_TIMEOUT;
use super::route::{LeaderRoute, NO_TARGET};
use super::router::Router;
use super::session::Session;
use super::wire::{GroupBody, Refusal, Reply};
use crate::transport::{BoxFuture, TransportRef};

/// What a handle is created with.
pub struct RemoteOptions {
    pub group: GroupId,
    /// This node.
    pub node: NodeId,
    pub transport: TransportRef,
    pub router: Arc<Router>,
    pub timings: Timings,
    /// Nodes that have replicas according to the ring; see [`RemoteGroup::set_hints`].
    pub hints: Vec<NodeId>,
}

impl fmt::Debug for RemoteOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteOptions")
            .field("group", &self.group)
            .field("hints", &self.hints)
            .finish_non_exhaustive()
    }
}

/// A group of which this node has no replica.
pub struct RemoteGroup<M: StateMachine> {
    remote: Arc<Remote>,
    types: PhantomData<fn() -> M>,
}

impl<M: StateMachine> fmt::Debug for RemoteGroup<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteGroup").field("group", &self.remote.route.group).finish_non_exhaustive()
    }
}

struct Remote {
    route: Arc<LeaderRoute>,
    queue: ProposalQueue,
    session: Arc<Session>,
    retry_timeout: Duration,
}

impl ProposalTarget for Remote {
    fn group(&self) -> GroupId {
        self.route.group
    }
    fn retry_timeout(&self) -> Duration {
        self.retry_timeout
    }
    fn queue(&self) -> &ProposalQueue {
        &self.queue
    }
    fn session(&self) -> &Arc<Session> {
        &self.session
    }
    fn retry_signal(&self) -> &ChangeNotifier {
        &self.route.router.suspect_changes
    }
    /// There is nothing here that could stop. Requests in flight fail on their own when the handle
    /// is dropped.
    fn stopped(&self) -> Option<String> {
        None
    }
    fn on_no_leader(self: Arc<Self>) {}
}

impl<M: StateMachine> RemoteGroup<M> {
    pub fn new(options: RemoteOptions) -> Self {
        let RemoteOptions { group, node, transport, router, timings, hints } = options;
        let route = LeaderRoute::new(node, group, transport, router, hints);
        let (queue, items) = ProposalQueue::new();
        Runtime::run_worker("proposals to another node", forward(route.clone(), items));
        let remote =
            Remote { route, queue, session: Arc::default(), retry_timeout: timings.propose_deadline };
        Self { remote: Arc::new(remote), types: PhantomData }
    }

    /// Applies a command exactly once; see [`Group::propose`](super::group::Group::propose).
    pub async fn propose(&self, command: M::Command) -> Result<M::Reply, GroupError> {
        self.propose_until(command, None).await
    }

    /// Like [`Self::propose`], but gives up at `deadline` if there is one.
    pub async fn propose_until(
        &self,
        command: M::Command,
        deadline: Option<Instant>,
    ) -> Result<M::Reply, GroupError> {
        client::propose::<M>(self.remote.clone(), &self.remote.route.router, command, deadline).await
    }

    pub(super) fn route(&self) -> &Arc<LeaderRoute> {
        &self.remote.route
    }

    /// Replaces [`RemoteOptions::hints`], after the ring has changed.
    pub fn set_hints(&self, hints: Vec<NodeId>) {
        self.remote.route.set_hints(hints);
    }
}

impl<M: Queries> RemoteGroup<M> {
    /// Asks the leader, which answers linearizably. A query is safe to repeat, so this retries
    /// until the deadline.
    pub async fn query(&self, query: M::Query) -> Result<M::Answer, GroupError> {
        let query = codec::encode(&query);
        if query.len() > COMMAND_BYTES_MAX {
            return Err(GroupError::TooLarge { len: query.len(), limit: COMMAND_BYTES_MAX });
        }
        let answer = self.remote.clone().answer(query.into()).await?;
        codec::decode(&answer)
            .map_err(|e| GroupError::Busy(format!("this version cannot decode the answer: {e}")))
    }
}

impl Remote {
    fn answer(self: Arc<Self>, query: Blob) -> BoxFuture<Result<Blob, GroupError>> {
        Box::pin(async move { self.ask_until_answered(query).await })
    }

    async fn ask_until_answered(&self, query: Blob) -> Result<Blob, GroupError> {
        let group = self.route.group;
        let mut backoff = RetryBackoff::new(self);
        loop {
            let seen = self.retry_signal().version();
            let failure = match self.ask(query.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            match failure {
                Failure::Final(error) => return Err(error),
                Failure::NotLeader(leader) if backoff.is_expired() => {
                    return Err(GroupError::NotLeader { group, leader });
                }
                Failure::NoAnswer(detail) if backoff.is_expired() => {
                    return Err(GroupError::NoQuorum { group, detail });
                }
                Failure::NotLeader(Some(_)) => backoff.follow_redirect(seen).await,
                Failure::NotLeader(None) | Failure::NoAnswer(_) => backoff.pause(seen).await,
            }
        }
    }

    async fn ask(&self, query: Blob) -> Result<Blob, Failure> {
        let Some(target) = self.route.target(None, []) else {
            return Err(Failure::NoAnswer(NO_TARGET.into()));
        };
        let successor = self.route.clone().find_successor(target);
        let reply = self.route.ask_leader(target, GroupBody::Query(query), READ_TIMEOUT, successor).await;
        let busy = |detail: String| Failure::Final(GroupError::Busy(detail));
        let failure = match reply {
            Ok(Reply::Answer(answer)) => {
                self.route.served(target);
                return Ok(answer);
            }
            Ok(Reply::NotLeader { leader }) => Failure::NotLeader(leader),
            Ok(Reply::NoQuorum) => Failure::NoAnswer("the leader has no quorum".into()),
            Ok(_) => Failure::NoAnswer(LinkError::Unexpected.to_string()),
            Err(LinkError::Refused(Refusal::Invalid(why))) => {
                busy(format!("the leader refuses the query: {why}"))
            }
            Err(LinkError::Refused(Refusal::AnswerTooLarge(len))) => {
                Failure::Final(GroupError::TooLarge { len: len as usize, limit: ANSWER_BYTES_MAX })
            }
            Err(e) => Failure::NoAnswer(e.to_string()),
        };
        let leader = if let Failure::NotLeader(leader) = &failure { *leader } else { None };
        self.route.declined(target, leader);
        Err(failure)
    }
}

/// Why a query was not answered.
enum Failure {
    /// A retry would not help.
    Final(GroupError),
    NotLeader(Option<Member>),
    NoAnswer(String),
}

/// Forwards queued items: all that wait at one time go in one message. Ends when the handle is
/// dropped.
async fn forward(route: Arc<LeaderRoute>, mut queue: mpsc::Receiver<Item>) {
    let mut in_flight = FuturesUnordered::new();
    loop {
        let room = in_flight.len() < IN_FLIGHT_MAX;
        tokio::select! {
            biased;
            Some(()) = in_flight.next() => {}
            Some(first) = queue.recv(), if room => {
                let items = queue::take_batch(first, &mut queue);
                if items.is_empty() {
                    continue;
                }
                match route.target(None, []) {
                    Some(target) => {
                        let successor = route.clone().find_successor(target);
                        in_flight.push(route.forward(target, items, successor));
                    }
                    None => {
                        let detail = NO_TARGET.into();
                        queue::answer(queue::unzip(items).1, Outcome::NoQuorum(detail));
                    }
                }
            }
            else => return,
        }
    }
}
