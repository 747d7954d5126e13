//! The formats of messages and log records, and their conversion to and from openraft's types. No
//! other module converts them.
//!
//! Every message and record starts with one byte of format version.
//! Must never: trust a length, an index or an identifier that came in. Malformed input is an error,
//! not a panic.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::Blob;
use longshore_core::ids::{GroupId, NodeId, ReplicaId};
use longshore_core::machine::{LogTime, Member};
use longshore_core::rumours::Rumour;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};

use super::codec::{CodecError, decode_versioned, encode_versioned};
use super::types::{
    Batch, CommittedLeaderId, Entry, LogId, Membership, Op, OpReply, Payload, SnapshotMeta, StoredMembership,
    Types, Vote,
};

/// First byte of every message of this module. Other values belong to other protocols or versions.
pub(crate) const WIRE_VERSION: u8 = 0xC1;
/// First byte of every record in a log or snapshot.
pub(super) const DISK_VERSION: u8 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct WLogId {
    term: u64,
    pub(crate) index: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct WVote {
    term: u64,
    candidate: ReplicaId,
    committed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct WMembership {
    /// One set of voters, or several during a joint change.
    configs: Vec<Vec<ReplicaId>>,
    members: Vec<Member>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
enum WPayload {
    Blank,
    Batch(Batch),
    Membership(WMembership),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct WEntry {
    id: WLogId,
    payload: WPayload,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct WSnapshotMeta {
    last: Option<WLogId>,
    membership_at: Option<WLogId>,
    membership: WMembership,
}

impl WSnapshotMeta {
    /// The last entry that the snapshot covers.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.last.map(Into::into)
    }
}

/// A request of one node to another.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Message {
    Group(GroupRequest),
    Ping(Ping),
    /// Asks whether the receiver still supports these leaders. Answered with [`Reply::Confirmed`].
    Confirm(Vec<LeadershipClaim>),
    /// What the sender knows of other nodes. Answered with [`Reply::Heard`]. Since release 0.7.0.
    Rumours(Vec<Rumour>),
}

/// A leader's claim that it leads. It asks a replica on the receiving node to confirm that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct LeadershipClaim {
    pub(crate) group: GroupId,
    /// The replica that is asked.
    pub(crate) replica: ReplicaId,
    /// The vote by which the leader leads.
    pub(crate) vote: WVote,
}

/// The replica that asks for a read index, and its current vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ReadIndexRequest {
    pub(crate) replica: ReplicaId,
    pub(crate) vote: WVote,
    /// It wants to learn of this many commits after the index at once.
    pub(crate) ahead: u8,
}

/// A request to one replica.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct GroupRequest {
    pub(crate) group: GroupId,
    /// The replica that the request is meant for. An older or newer replica on the same node must
    /// refuse it. `None` only for [`GroupBody::Propose`], [`GroupBody::ReadIndex`],
    /// [`GroupBody::Query`] and [`GroupBody::HandOver`], to which any replica can give a correct
    /// answer.
    pub(crate) to: Option<ReplicaId>,
    pub(crate) body: GroupBody,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum GroupBody {
    Append(Append),
    Vote {
        pre: bool,
        vote: WVote,
        last: Option<WLogId>,
        leadership_transfer: bool,
    },
    TransferLeader {
        from: WVote,
        to: ReplicaId,
        last: Option<WLogId>,
        /// The old leader's log time. The new leader may need no other vote, and so learn it from
        /// nobody else.
        now: LogTime,
    },
    Snapshot(SnapshotPart),
    Propose(Vec<Op>),
    /// Answered with [`Reply::ReadIndex`]. If the sender states its vote, the leader may count it
    /// among those that confirm its leadership. Otherwise the leader proves its leadership by a
    /// round of heartbeats, for which it wakes.
    ReadIndex(Option<ReadIndexRequest>),
    /// The leader with this vote is about to quiesce the group: every member holds and has applied
    /// `at`. Answered with [`Reply::Quiesced`].
    Quiesce {
        vote: WVote,
        at: WLogId,
    },
    /// An encoded query of the state machine. The leader answers it linearizably, with
    /// [`Reply::Answer`].
    Query(Blob),
    /// Asks the leader to transfer leadership to this voter. Answered with
    /// [`Reply::TransferLeader`].
    HandOver(ReplicaId),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Append {
    /// The requests of one session are one pipeline: after the first failure, the rest of it is
    /// void.
    pub(crate) session: u64,
    vote: WVote,
    prev: Option<WLogId>,
    entries: Vec<WEntry>,
    commit: Option<WLogId>,
}

/// A step of a snapshot transfer. `hash`, the blake3 of the whole data, identifies the transfer.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum SnapshotPart {
    /// Asks where to continue. Answered with [`Reply::SnapshotNext`], or with
    /// [`Reply::SnapshotDone`] if the receiver has applied everything up to `last`.
    Begin { vote: WVote, last: Option<WLogId>, hash: [u8; 32], len: u64 },
    /// Answered with [`Reply::SnapshotNext`]: the next offset that the receiver wants.
    Chunk { hash: [u8; 32], offset: u64, data: Blob },
    /// Verifies and installs the snapshot. Answered with [`Reply::SnapshotDone`], or with
    /// [`Reply::SnapshotNext`] and the full length while the installation is in progress.
    Install { vote: WVote, hash: [u8; 32], meta: WSnapshotMeta },
}

/// Sent every 100 ms by the node with the lower id of a pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Ping {
    /// Identifies the sender's process. A new value means that it restarted.
    pub(crate) incarnation: u64,
    /// Age in milliseconds of the sender's oldest write that is not durable yet.
    pub(crate) unsynced_ms: u64,
    pub(crate) unix_ms: u64,
    /// Milliseconds since the sender last heard from the receiver, or first knew of it.
    pub(crate) deaf_ms: u64,
    /// How far the receiver's clock was ahead of the sender's at the last measurement, in
    /// milliseconds.
    pub(crate) skew_ms: Option<i64>,
}

/// The reply to a [`Message`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Reply {
    Appended(Option<WLogId>),
    Conflict(WLogId),
    HigherVote(WVote),
    Voted {
        vote: WVote,
        granted: bool,
        last: Option<WLogId>,
        /// The voter's log time. A new leader must not be behind a log time that others have used.
        now: LogTime,
    },
    /// `None`: accepted. Otherwise the reason why not.
    TransferLeader(Option<String>),
    SnapshotNext(u64),
    SnapshotDone(WVote),
    Proposed(Vec<OpReply>),
    ReadIndex {
        index: u64,
        /// The leader's log time. A replica that was away may be behind it.
        now: LogTime,
    },
    /// Nothing was proposed or read.
    NotLeader {
        leader: Option<Member>,
    },
    /// The leader has no quorum; nothing was proposed or read.
    NoQuorum,
    /// The ops may or may not have been proposed.
    Unknown(String),
    Refused(Refusal),
    Pong {
        incarnation: u64,
        unsynced_ms: u64,
        unix_ms: u64,
    },
    /// Whether the receiver agrees that there is nothing left to do, and is quiescent now.
    Quiesced(bool),
    /// The machine's encoded answer to a query.
    Answer(Blob),
    /// For each claim, in order: whether the receiver has promised its vote to that leader and to
    /// nobody since.
    Confirmed(Vec<bool>),
    Heard,
}

/// Why a replica did not accept a request.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("this node has no replica of the group")]
    UnknownGroup,
    #[error("this node has {0}, not the replica that the request names")]
    WrongReplica(ReplicaId),
    #[error("an earlier request of the same pipeline failed")]
    BrokenPipeline,
    #[error("too many requests are waiting")]
    Busy,
    #[error("the replica has stopped")]
    Stopped,
    #[error("invalid request: {0}")]
    Invalid(String),
    #[error("the answer of {0} bytes is over the limit")]
    AnswerTooLarge(u64),
}

pub(crate) fn encode_message(message: &Message) -> Bytes {
    encode_versioned(WIRE_VERSION, message)
}
pub(crate) fn decode_message(bytes: &[u8]) -> Result<Message, CodecError> {
    decode_versioned(WIRE_VERSION, bytes)
}
pub(crate) fn encode_reply(reply: &Reply) -> Bytes {
    encode_versioned(WIRE_VERSION, reply)
}
pub(crate) fn decode_reply(bytes: &[u8]) -> Result<Reply, CodecError> {
    decode_versioned(WIRE_VERSION, bytes)
}

pub(crate) fn encode_entry(entry: &Entry) -> Bytes {
    encode_versioned(DISK_VERSION, &WEntry::from(entry))
}
pub(crate) fn decode_entry(bytes: &[u8]) -> Result<Entry, CodecError> {
    decode_versioned::<WEntry>(DISK_VERSION, bytes)?.try_into()
}
pub(crate) fn encode_log_id(id: &LogId) -> Bytes {
    encode_versioned(DISK_VERSION, &WLogId::from(id))
}
pub(crate) fn decode_log_id(bytes: &[u8]) -> Result<LogId, CodecError> {
    Ok(decode_versioned::<WLogId>(DISK_VERSION, bytes)?.into())
}
pub(crate) fn encode_vote(vote: &Vote) -> Bytes {
    encode_versioned(DISK_VERSION, &WVote::from(vote))
}
pub(crate) fn decode_vote(bytes: &[u8]) -> Result<Vote, CodecError> {
    Ok(decode_versioned::<WVote>(DISK_VERSION, bytes)?.into())
}
pub(crate) fn encode_snapshot_meta(meta: &SnapshotMeta) -> Bytes {
    encode_versioned(DISK_VERSION, &WSnapshotMeta::from(meta))
}
pub(crate) fn decode_snapshot_meta(bytes: &[u8]) -> Result<SnapshotMeta, CodecError> {
    decode_versioned::<WSnapshotMeta>(DISK_VERSION, bytes)?.try_into()
}

impl From<&LogId> for WLogId {
    fn from(id: &LogId) -> Self {
        Self { term: id.leader_id.term, index: id.index }
    }
}
impl From<WLogId> for LogId {
    fn from(id: WLogId) -> Self {
        LogId::new(CommittedLeaderId::new(id.term), id.index)
    }
}

impl From<&Vote> for WVote {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, candidate: vote.leader_id.voted_for, committed: vote.committed }
    }
}
impl From<WVote> for Vote {
    fn from(vote: WVote) -> Self {
        let new = if vote.committed { Vote::new_committed } else { Vote::new };
        new(vote.term, vote.candidate)
    }
}

impl From<&Membership> for WMembership {
    fn from(membership: &Membership) -> Self {
        Self {
            configs: membership.get_joint_config().iter().map(|c| c.iter().copied().collect()).collect(),
            members: membership.nodes().map(|(&replica, &node)| Member { replica, node }).collect(),
        }
    }
}
impl TryFrom<WMembership> for Membership {
    type Error = CodecError;
    fn try_from(wire: WMembership) -> Result<Self, CodecError> {
        if wire.configs.is_empty() && wire.members.is_empty() {
            return Ok(Membership::default());
        }
        // openraft accepts such a membership, although no quorum of it can ever form.
        if wire.configs.iter().any(Vec::is_empty) {
            return Err(CodecError::Malformed("a membership has no voters".to_owned()));
        }
        let configs: Vec<BTreeSet<ReplicaId>> =
            wire.configs.into_iter().map(|c| c.into_iter().collect()).collect();
        let nodes: std::collections::BTreeMap<ReplicaId, NodeId> =
            wire.members.into_iter().map(|m| (m.replica, m.node)).collect();
        Membership::new(configs, nodes).map_err(|e| CodecError::Malformed(e.to_string()))
    }
}

impl From<&Entry> for WEntry {
    fn from(entry: &Entry) -> Self {
        let payload = match &entry.payload {
            Payload::Blank => WPayload::Blank,
            Payload::Normal(batch) => WPayload::Batch(batch.clone()),
            Payload::Membership(m) => WPayload::Membership(m.into()),
        };
        Self { id: (&entry.log_id).into(), payload }
    }
}
impl TryFrom<WEntry> for Entry {
    type Error = CodecError;
    fn try_from(wire: WEntry) -> Result<Self, CodecError> {
        let payload = match wire.payload {
            WPayload::Blank => Payload::Blank,
            WPayload::Batch(batch) => Payload::Normal(batch),
            WPayload::Membership(m) => Payload::Membership(m.try_into()?),
        };
        Ok(Entry { log_id: wire.id.into(), payload })
    }
}

impl From<&SnapshotMeta> for WSnapshotMeta {
    fn from(meta: &SnapshotMeta) -> Self {
        Self {
            last: meta.last_log_id.as_ref().map(Into::into),
            membership_at: meta.last_membership.log_id().as_ref().map(Into::into),
            membership: meta.last_membership.membership().into(),
        }
    }
}
impl TryFrom<WSnapshotMeta> for SnapshotMeta {
    type Error = CodecError;
    fn try_from(wire: WSnapshotMeta) -> Result<Self, CodecError> {
        let membership_at = wire.membership_at.map(Into::into);
        Ok(SnapshotMeta {
            last_log_id: wire.last.map(Into::into),
            last_membership: StoredMembership::new(membership_at, wire.membership.try_into()?),
        })
    }
}

impl Append {
    pub(crate) fn new(session: u64, rpc: &AppendEntriesRequest<Types>) -> Self {
        Self {
            session,
            vote: (&rpc.vote).into(),
            prev: rpc.prev_log_id.as_ref().map(Into::into),
            entries: rpc.entries.iter().map(Into::into).collect(),
            commit: rpc.leader_commit.as_ref().map(Into::into),
        }
    }

    /// The vote by which the sender leads.
    pub(crate) fn vote(&self) -> Vote {
        self.vote.into()
    }

    pub(crate) fn commit(&self) -> Option<LogId> {
        self.commit.map(Into::into)
    }

    /// The end of the follower's log after this request: its last entry, or the one before it.
    pub(crate) fn last(&self) -> Option<WLogId> {
        self.entries.last().map(|entry| entry.id).or(self.prev)
    }

    /// Converts this to openraft's type. Refuses entries that do not directly follow `prev`, since
    /// openraft asserts that they do.
    pub(crate) fn into_rpc(self) -> Result<AppendEntriesRequest<Types>, CodecError> {
        let mut next = self.prev.map_or(Some(0), |p| p.index.checked_add(1));
        for entry in &self.entries {
            if Some(entry.id.index) != next {
                return Err(CodecError::Malformed("entries are not consecutive".into()));
            }
            next = entry.id.index.checked_add(1);
        }
        Ok(AppendEntriesRequest {
            vote: self.vote.into(),
            prev_log_id: self.prev.map(Into::into),
            entries: self.entries.into_iter().map(Entry::try_from).collect::<Result<_, _>>()?,
            leader_commit: self.commit.map(Into::into),
        })
    }
}

impl Reply {
    pub(crate) fn appended(result: AppendResult<Types>) -> Self {
        match result {
            Ok(last) => Reply::Appended(last.as_ref().map(Into::into)),
            // Released nodes would not decode the hint. Without it, the leader searches the log.
            Err(AppendError::Conflict { log_id, hint: _ }) => Reply::Conflict((&log_id).into()),
            Err(AppendError::HigherVote(vote)) => Reply::HigherVote((&vote).into()),
        }
    }

    /// The append result in this reply. If there is none, returns the reply itself.
    pub(crate) fn into_append_result(self) -> Result<AppendResult<Types>, Reply> {
        match self {
            Reply::Appended(last) => Ok(Ok(last.map(Into::into))),
            Reply::Conflict(id) => Ok(Err(AppendError::Conflict { log_id: id.into(), hint: None })),
            Reply::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote.into()))),
            other => Err(other),
        }
    }

    pub(crate) fn voted(resp: &VoteResponse<Types>, now: LogTime) -> Self {
        Reply::Voted {
            vote: (&resp.vote).into(),
            granted: resp.vote_granted,
            last: resp.last_log_id.as_ref().map(Into::into),
            now,
        }
    }

    pub(crate) fn into_vote_response(self) -> Result<VoteResponse<Types>, Reply> {
        match self {
            Reply::Voted { vote, granted, last, .. } => Ok(VoteResponse {
                vote: vote.into(),
                vote_granted: granted,
                last_log_id: last.map(Into::into),
            }),
            other => Err(other),
        }
    }
}

impl GroupBody {
    /// Whether the request need not name a replica.
    pub(crate) fn any_can_answer(&self) -> bool {
        matches!(self, Self::Propose(_) | Self::ReadIndex(_) | Self::Query(_) | Self::HandOver(_))
    }

    pub(crate) fn vote(pre: bool, rpc: &VoteRequest<Types>) -> Self {
        GroupBody::Vote {
            pre,
            vote: (&rpc.vote).into(),
            last: rpc.last_log_id.as_ref().map(Into::into),
            leadership_transfer: rpc.leadership_transfer_from.is_some(),
        }
    }

    pub(crate) fn transfer_leader(rpc: &TransferLeaderRequest<Types>, now: LogTime) -> Self {
        GroupBody::TransferLeader {
            from: rpc.from_leader().into(),
            to: *rpc.to_node_id(),
            last: rpc.last_log_id().map(Into::into),
            now,
        }
    }
}

/// Converts a vote request for a replica whose own vote is `own_vote`.
///
/// A transfer overrides only the lease of the leader that asked for it, and the message does not
/// name that leader. But a successor campaigns in the very next term, and a term has one leader.
pub(crate) fn vote_request(
    vote: WVote,
    last: Option<WLogId>,
    leadership_transfer: bool,
    own_vote: Option<Vote>,
) -> VoteRequest<Types> {
    let led_the_term_before =
        |own: &Vote| own.committed && vote.term.checked_sub(1) == Some(own.leader_id.term);
    let leadership_transfer_from =
        if leadership_transfer { own_vote.filter(led_the_term_before) } else { None };
    VoteRequest { vote: vote.into(), last_log_id: last.map(Into::into), leadership_transfer_from }
}

pub(crate) fn transfer_request(
    from: WVote,
    to: ReplicaId,
    last: Option<WLogId>,
) -> TransferLeaderRequest<Types> {
    TransferLeaderRequest::new(from.into(), to, last.map(Into::into))
}

#[cfg(test)]
mod recorded_tests;
#[cfg(test)]
mod tests;
