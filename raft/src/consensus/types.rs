//! openraft's type configuration: our identifiers, one leader per term, and entries that carry many
//! commands.
//!
//! The state machine's type is erased behind [`super::state::Machine`], so that openraft is
//! compiled once, in this crate.

use std::fmt;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::Blob;
use longshore_core::format::Format;
use longshore_core::ids::{ClientId, NodeId, ReplicaId};
use longshore_core::machine::LogTime;
use openraft::impls::{BoxedErrorSource, InlineBatch, OneshotResponder};
use openraft::vote::leader_id_std;
use openraft::{ChangeMembers, EntryPayload, OptionalSend, RaftTypeConfig};

use super::openraft_runtime::OpenraftRuntime;

/// openraft's type configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

/// Standard Raft: at most one leader per term. openraft's other mode allows several. A standard log
/// id takes two words, and tests and status can speak of "the leader of term T".
pub(crate) type LeaderId = leader_id_std::LeaderId<u64, ReplicaId>;
pub(crate) type CommittedLeaderId = leader_id_std::CommittedLeaderId<u64>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type LogId = openraft::LogId<CommittedLeaderId>;
pub(crate) type Payload = EntryPayload<Batch, Membership>;
pub(crate) type Entry = openraft::Entry<CommittedLeaderId, Payload>;
pub(crate) type Membership = openraft::Membership<ReplicaId, NodeId>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership>;
/// A snapshot is held as encoded bytes, since a group's state is in memory anyway.
pub(crate) type Snapshot = openraft::Snapshot<CommittedLeaderId, Membership, Bytes>;

impl RaftTypeConfig for Types {
    type D = Batch;
    type R = Vec<OpReply>;
    type NodeId = ReplicaId;
    type Node = NodeId;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers<ReplicaId, NodeId>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = OpenraftRuntime;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

/// The payload of one log entry: all ops that were queued when the leader built it, with the
/// leader's log time.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Batch {
    pub(crate) time: LogTime,
    pub(crate) ops: Vec<Op>,
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ops at {} ms", self.ops.len(), self.time.0)
    }
}

/// Identifies one command of one client, so that a retry is recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CommandId {
    pub(crate) client: ClientId,
    pub(crate) seq: u64,
    /// The client no longer waits for replies below this sequence, so they can be dropped.
    pub(crate) acked_below: u64,
}

/// One operation of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Op {
    /// A command for the state machine. Without an id it is applied each time it is proposed.
    Command { id: Option<CommandId>, body: Blob },
    /// Registers a client. Its id is derived from the entry's index and the op's position in it.
    Register,
    /// Removes clients last seen before `unseen_since`.
    ExpireClients { unseen_since: LogTime },
    /// Raises the group's format level, from this entry on. Release 0.1.0 cannot decode this op, so
    /// it does not accept the entry into its log.
    Raise(Format),
}

impl Op {
    /// Bytes that count towards batch limits: the body and an allowance for its frame.
    pub(crate) fn weight(&self) -> usize {
        const FRAME_BYTES: usize = 48;
        FRAME_BYTES + if let Op::Command { body, .. } = self { body.len() } else { 0 }
    }
}

/// The result of one [`Op`]. It is decided when the op is applied, so every replica has the same.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum OpReply {
    /// The machine's encoded reply. A retry gets the reply of the first application.
    Done(Blob),
    Registered(ClientId),
    ClientsExpired(u32),
    /// The client is not registered, or no longer. Not applied now, but perhaps before.
    UnknownClient,
    /// The client has acknowledged this sequence. Not applied now, but perhaps before.
    Acknowledged,
    /// Applied before. The reply was dropped because the client's replies exceeded their limit.
    ReplyDropped,
    /// Not applied: the sequence is too far ahead of the client's oldest outstanding one.
    WindowFull,
    /// Not registered: the group has the maximum number of clients.
    ClientsFull,
    /// Not applied: the leader's version cannot decode the command.
    Undecodable(String),
    /// The group is at this format level, or at a higher one.
    Raised,
}
