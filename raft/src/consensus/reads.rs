//! Linearizable reads: read indexes, barriers, and queries that a leader answers for nodes without
//! a replica.
//!
//! Reads use ReadIndex (Raft dissertation, section 6.4) and no leases: a quorum confirms the leader
//! for every read. Many reads can share one confirmation.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::ids::{NodeId, ReplicaId};
use longshore_core::machine::ANSWER_BYTES_MAX;
use longshore_core::machine::{GroupError, LogTime, Member};
use longshore_core::{Blob, Instant, Runtime};
use openraft::error::{LinearizableReadError, RaftError};
use openraft::{ReadPolicy, ServerState};

use super::client::{self, ProposalTarget, RetryBackoff};
use super::confirm::LeadershipConfirmer;
use super::core::Core;
use super::estimate::TimeReport;
use super::link::LinkError;
use super::types::Vote;
use super::wire::{GroupBody, LeadershipClaim, ReadIndexRequest, Refusal, Reply};
use crate::transport::BoxFuture;

/// Time limit for a peer's reply to a read index request or a query.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a read index request.
pub(crate) enum ReadIndex {
    At { index: u64, now: LogTime },
    NotLeader(Option<Member>),
    NoQuorum(String),
}

/// A leader's claim, and the voters that can confirm it.
struct LeaderQuorum {
    vote: Vote,
    /// Index of the last applied entry, which is from the leader's own term.
    index: u64,
    /// The other voters.
    others: Vec<Member>,
    /// How many of `others` make a quorum together with this replica.
    needed: usize,
}

impl From<ReadIndex> for Reply {
    fn from(read: ReadIndex) -> Self {
        match read {
            ReadIndex::At { index, now } => Reply::ReadIndex { index, now },
            ReadIndex::NotLeader(leader) => Reply::NotLeader { leader },
            ReadIndex::NoQuorum(_) => Reply::NoQuorum,
        }
    }
}

impl Core {
    /// Waits until this replica has applied everything that was committed anywhere before the call.
    /// Returns the index. The leader is asked to announce the next `ahead` commits after it at
    /// once.
    pub(crate) fn read_barrier(self: Arc<Self>, ahead: u8) -> BoxFuture<Result<u64, GroupError>> {
        Box::pin(async move { self.wait_for_commits(ahead).await })
    }

    async fn wait_for_commits(self: &Arc<Self>, ahead: u8) -> Result<u64, GroupError> {
        let (begun, mut backoff) = (Instant::now(), RetryBackoff::new(&**self));
        let index = self.read_index(&mut backoff, ahead).await?;
        loop {
            let seen = self.changes.version();
            if self.has_applied(index) {
                let mut current_at = self.current_at.lock();
                *current_at = current_at.max(Some(begun));
                return Ok(index);
            }
            if let Some(detail) = self.stopped() {
                return Err(client::stopped(self.group, detail, false));
            }
            let waited = Runtime::timeout_at(backoff.deadline, self.changes.after(seen)).await;
            if waited.is_err() && !self.has_applied(index) {
                let detail = format!("this replica has not applied entry {index} yet");
                return Err(GroupError::NoQuorum { group: self.group, detail });
            }
        }
    }

    fn has_applied(&self, index: u64) -> bool {
        self.state.applied.read().last.is_some_and(|last| last.index >= index)
    }

    async fn read_index(
        self: &Arc<Self>,
        backoff: &mut RetryBackoff<'_>,
        ahead: u8,
    ) -> Result<u64, GroupError> {
        loop {
            let seen = self.server_changes.version();
            let read = match self.leading_term() {
                Some(_) => self.read_index_as_leader().await,
                None => self.read_index_from_leader(ahead).await,
            };
            if let ReadIndex::At { index, .. } = read {
                return Ok(index);
            }
            if let Some(detail) = self.stopped() {
                return Err(client::stopped(self.group, detail, false));
            }
            if !matches!(read, ReadIndex::NotLeader(Some(_))) {
                self.clone().on_no_leader();
            }
            match read {
                ReadIndex::NotLeader(leader) if backoff.is_expired() => {
                    return Err(GroupError::NotLeader { group: self.group, leader });
                }
                ReadIndex::NoQuorum(detail) if backoff.is_expired() => {
                    return Err(GroupError::NoQuorum { group: self.group, detail });
                }
                ReadIndex::NotLeader(Some(_)) => backoff.follow_redirect(seen).await,
                _ => backoff.pause(seen).await,
            }
        }
    }

    /// The read index, as leader. If peers confirm that they still support this leader, it needs no
    /// heartbeats, and a quiescent leader stays quiescent.
    pub(crate) async fn read_index_as_leader(self: &Arc<Self>) -> ReadIndex {
        match self.confirmed_index().await {
            Some(index) => self.read_index_at(index),
            None => self.prove_leadership().await,
        }
    }

    /// The read index for a follower. The follower will wait until it has applied that entry and
    /// `ahead` more.
    pub(crate) async fn read_index_for_follower(self: &Arc<Self>, ahead: u8) -> ReadIndex {
        let read = self.read_index_as_leader().await;
        if let ReadIndex::At { index, .. } = read {
            self.news.request(index + u64::from(ahead));
        }
        read
    }

    pub(crate) fn read_index_at(&self, index: u64) -> ReadIndex {
        ReadIndex::At { index, now: self.state.applied.read().now() }
    }

    /// The quorum that can confirm this leader without openraft. `None`: only openraft can confirm
    /// it.
    fn leader_quorum(&self) -> Option<LeaderQuorum> {
        let applied = self.state.applied.read().last?;
        let (vote, membership) = self.with_metrics(|m| {
            let leads = m.state == ServerState::Leader && m.vote.committed;
            let mine = leads && m.vote.leader_id.voted_for == self.replica;
            mine.then(|| (m.vote, Arc::clone(&m.membership_config)))
        })?;
        let leader = vote.leader_id;
        let settled = applied.leader_id.term == leader.term
            && self.promises.supports(leader)
            && self.promises.is_last_membership(membership.log_id().as_ref());
        let [voters] = membership.membership().get_joint_config().as_slice() else { return None };
        if !settled || self.is_stopped() || self.quiescence.is_silent() {
            return None;
        }
        let member = |&replica: &ReplicaId| {
            membership.membership().get_node(&replica).map(|&node| Member { replica, node })
        };
        let others: Vec<Member> = voters.iter().filter(|&&v| v != self.replica).filter_map(member).collect();
        let needed = voters.len() / 2 + 1 - usize::from(voters.contains(&self.replica));
        Some(LeaderQuorum { vote, index: applied.index, others, needed })
    }

    /// The read index for a node that sent its own vote, if that completes the quorum. Asks nobody.
    pub(crate) fn index_confirmed_by(&self, from: NodeId, request: ReadIndexRequest) -> Option<u64> {
        let _guard = self.quiescence.begin_request();
        let quorum = self.leader_quorum()?;
        let sender = Member { replica: request.replica, node: from };
        let confirms =
            quorum.others.contains(&sender) && Vote::from(request.vote).leader_id == quorum.vote.leader_id;
        (quorum.needed <= usize::from(confirms)).then(|| {
            self.news.request(quorum.index + u64::from(request.ahead));
            quorum.index
        })
    }

    /// The read index, if enough peers for a quorum confirm this leader.
    ///
    /// ReadIndex (Raft dissertation, section 6.4) asks a quorum whether the leader still leads.
    /// openraft asks by heartbeats, through the core of each group. This asks for the fact behind
    /// the answer: has a quorum promised its vote to nobody since?
    ///
    /// A replica records a promise before it writes it, and the candidate learns of it only after
    /// that. So if a quorum confirms, no later leader was elected before the question, and nothing
    /// after `index` was acknowledged before the read began. `index` is the last entry applied
    /// here, from the leader's own term. That is enough: a leader acknowledges only what it has
    /// applied, and the first entry of its term follows everything that earlier leaders committed.
    async fn confirmed_index(self: &Arc<Self>) -> Option<u64> {
        let _guard = self.quiescence.begin_request();
        let LeaderQuorum { vote, index, others, needed } = self.leader_quorum()?;
        longshore_mutant::mutant!("read-by-lease" => return Some(index));
        // Asks the next nodes by id, going round. That spreads the questions over all nodes, and
        // each node asks the same few peers for all of its groups, in one message.
        let later = others.iter().filter(|m| m.node > self.node);
        let earlier = others.iter().filter(|m| m.node < self.node);
        let usable = later.chain(earlier).filter(|m| !self.router.is_suspect(m.node));
        let claim = |m: &Member| {
            let claim = LeadershipClaim { group: self.group, replica: m.replica, vote: (&vote).into() };
            LeadershipConfirmer::ask(&self.router, &self.route.transport, m.node, claim)
        };
        let asked: Vec<_> = usable.take(needed).map(claim).collect();
        if asked.len() < needed {
            return None;
        }
        for answer in asked {
            if answer.await != Ok(true) {
                return None;
            }
        }
        Some(index)
    }

    /// The read index as leader, confirmed by a round of heartbeats. A quiescent leader wakes and
    /// regains its lease.
    pub(crate) async fn prove_leadership(self: &Arc<Self>) -> ReadIndex {
        let _guard = self.quiescence.begin_request();
        if self.leading_term().is_some() {
            self.wake("a read");
        }
        if self.quiescence.is_silent() {
            return ReadIndex::NoQuorum("the leader lost its quorum and lets others campaign".into());
        }
        let membership = || self.with_metrics(|m| *m.membership_config.log_id());
        let confirmed = loop {
            let before = membership();
            // openraft ends a read only when a follower answers. A leader that has become the only
            // member would wait for that until its lease ends.
            tokio::select! {
                biased;
                confirmed = self.raft.get_read_log_id(read_policy()) => break confirmed,
                () = self.until(|| membership() != before) => {}
            }
        };
        match confirmed {
            Ok((id, _)) => {
                self.quiescence.confirm();
                self.read_index_at(id.index())
            }
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                let leader = forward.leader_id.zip(forward.leader_node);
                ReadIndex::NotLeader(leader.map(|(replica, node)| Member { replica, node }))
            }
            Err(e) => ReadIndex::NoQuorum(e.to_string()),
        }
    }

    async fn read_index_from_leader(self: &Arc<Self>, ahead: u8) -> ReadIndex {
        let Some(target) = self.target() else {
            return ReadIndex::NoQuorum("no leader is known".into());
        };
        let request = self.promises.last_vote().map(|vote| ReadIndexRequest {
            replica: self.replica,
            vote: (&vote).into(),
            ahead,
        });
        let successor = self.clone().until_succeeded(target);
        let body = GroupBody::ReadIndex(request);
        let reply = self.route.ask_leader(target, body, READ_TIMEOUT, successor).await;
        let (read, leader) = match reply {
            Ok(Reply::ReadIndex { index, now }) => {
                self.route.served(target);
                self.state.observe_time(TimeReport::OfLeader { now, index });
                return ReadIndex::At { index, now };
            }
            Ok(Reply::NotLeader { leader }) => (ReadIndex::NotLeader(leader), leader),
            Ok(Reply::NoQuorum) => (ReadIndex::NoQuorum("the leader has no quorum".into()), None),
            Ok(_) => (ReadIndex::NoQuorum(LinkError::Unexpected.to_string()), None),
            Err(e) => (ReadIndex::NoQuorum(e.to_string()), None),
        };
        self.route.declined(target, leader);
        read
    }

    /// Answers another node's query as leader. Other replicas only name the leader: a read barrier
    /// would cost them a round trip, and this way the asking node learns where to ask.
    pub(crate) async fn on_query(self: &Arc<Self>, query: &Blob) -> Reply {
        if self.leading_term().is_none() {
            return Reply::NotLeader { leader: self.leader() };
        }
        match Runtime::timeout(READ_TIMEOUT, self.wait_for_commits(0)).await {
            Ok(Ok(_)) => {}
            Ok(Err(GroupError::NotLeader { leader, .. })) => return Reply::NotLeader { leader },
            Ok(Err(_)) | Err(_) => return Reply::NoQuorum,
        }
        let applied = self.state.applied.read();
        let answer = applied.machine.answer(applied.now(), query);
        drop(applied);
        match answer {
            Ok(answer) if answer.len() > ANSWER_BYTES_MAX => {
                Reply::Refused(Refusal::AnswerTooLarge(answer.len() as u64))
            }
            Ok(answer) => Reply::Answer(answer.into()),
            Err(why) => Reply::Refused(Refusal::Invalid(why)),
        }
    }
}

fn read_policy() -> ReadPolicy {
    longshore_mutant::mutant!("read-by-lease" => return ReadPolicy::LeaseRead);
    ReadPolicy::ReadIndex
}
