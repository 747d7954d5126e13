//! The interface of what a Raft group replicates: a deterministic state machine with typed
//! commands.

use bincode::{Decode, Encode};

use crate::format::FormatLevel;
use crate::ids::{ClientId, GroupId, NodeId, ReplicaId};

/// Most bytes of one encoded command or query. Store a larger payload as a blob, and name the blob
/// in the command.
pub const COMMAND_BYTES_MAX: usize = 1 << 20;
/// Most bytes of one encoded answer to a query: the largest message between nodes, minus its
/// envelope.
pub const ANSWER_BYTES_MAX: usize = (4 << 20) - (64 << 10);

/// Log time, in milliseconds. The leader stamps each command with the log time at its election plus
/// the monotonic time since then. So log time never goes back, advances in idle groups, and does
/// not depend on any wall clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct LogTime(pub u64);

/// The position and time at which a command is applied; the same on every replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApplyContext {
    /// Index of the entry in the log.
    pub index: u64,
    /// Position of the command in its entry. `(index, position)` is never reused.
    pub position: u32,
    pub time: LogTime,
    /// The group's format level. The state after this command must be encodable by
    /// [`StateMachine::snapshot`] at this level.
    pub level: FormatLevel,
}

/// A deterministic state machine. It must use no clock, no randomness, no I/O and no map with
/// random order.
pub trait StateMachine: Send + Sync + Sized + 'static {
    type Command: Encode + Decode<()> + Send + Sync + 'static;
    type Reply: Encode + Decode<()> + Send + Sync + 'static;

    /// Applies one committed command. Must not panic on any command: bad input is reported in the
    /// reply.
    fn apply(&mut self, at: ApplyContext, command: Self::Command) -> Self::Reply;
    /// Encodes the whole state at this format level. The bytes include a version.
    fn snapshot(&self, level: FormatLevel) -> Vec<u8>;
    /// A copy that is only good for [`Self::snapshot`], and far quicker to make. Commands are then
    /// applied while the copy is encoded. `None`: they wait.
    fn copy_for_snapshot(&self) -> Option<Self> {
        None
    }
    /// Decodes a snapshot of any format level. Fails if the version is unknown or the bytes are
    /// damaged.
    fn restore(bytes: &[u8]) -> Result<Self, String>;
    /// Called when an operator restarts a group that lost its majority from this copy of the state.
    /// Entries up to `index` that are not in this state are lost for good.
    fn restarted(&mut self, index: u64) {
        let _ = index;
    }
    /// The lowest format level whose replicas can decode the command.
    fn level_of(_: &Self::Command) -> FormatLevel {
        FormatLevel::V0_1
    }
}

/// A state machine that answers queries from other nodes. Separate from [`StateMachine`], since
/// not every machine needs this.
pub trait Queries: StateMachine {
    type Query: Encode + Decode<()> + Send + Sync + 'static;
    type Answer: Encode + Decode<()> + Send + Sync + 'static;

    /// Answers a query from the current state. `now` is the current log time; entries that have
    /// expired by then count as absent. Must not panic on any query: bad input is reported in the
    /// answer. Must be fast, since no command is applied meanwhile.
    fn query(&self, now: LogTime, query: Self::Query) -> Self::Answer;
}

/// A member of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Member {
    pub replica: ReplicaId,
    pub node: NodeId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    Learner,
    /// The group's core has stopped; `GroupStatus::fatal` says why.
    Stopped,
}

/// A group as seen by this replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub role: Role,
    pub term: u64,
    pub leader: Option<Member>,
    pub last_log: Option<u64>,
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    pub snapshot: Option<u64>,
    pub purged: Option<u64>,
    pub voters: Vec<Member>,
    pub learners: Vec<Member>,
    /// The group is in joint consensus: `voters` lists both the old and the new set, and each
    /// decision needs a majority of both.
    pub joint: bool,
    /// On the leader: the last log index that each member is known to hold.
    pub matched: Vec<(ReplicaId, Option<u64>)>,
    /// On the leader: milliseconds since a quorum last acknowledged its leadership.
    pub quorum_ack_ms: Option<u64>,
    pub fatal: Option<String>,
}

/// Why a command or a read failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum GroupError {
    /// The command was certainly not proposed. Retry it, on `leader` if known.
    #[error("the asked node does not lead group {group}; its leader is {}", leader_name(*leader))]
    NotLeader { group: GroupId, leader: Option<Member> },
    /// No quorum replied in time. The command had no effect.
    #[error("group {group} has no leader: {detail}")]
    NoQuorum { group: GroupId, detail: String },
    /// The command may take effect, at most once, or may have no effect.
    #[error("outcome unknown: {detail}")]
    OutcomeUnknown { detail: String },
    /// The client's registration expired, so a retry could apply the command twice. Register again.
    #[error("client {0} is not registered or has expired: outcome unknown")]
    ClientExpired(ClientId),
    /// A limit was reached. The command had no effect; retry after a pause.
    #[error("busy: {0}")]
    Busy(String),
    /// The command needs a newer format level than the group has; see [`FormatLevel`].
    #[error("every node of the fleet must run longshore {release} or later first")]
    NotYet { release: &'static str },
    #[error("a command, query or answer of {len} bytes is over the limit of {limit} bytes")]
    TooLarge { len: usize, limit: usize },
    /// The text names the rule that refuses the change.
    #[error("membership change refused: {0}")]
    Membership(String),
    /// The replica stopped after a disk failure, because its data is damaged, or at shutdown.
    #[error("the replica of group {group} has stopped: {detail}")]
    Stopped { group: GroupId, detail: String },
}

fn leader_name(leader: Option<Member>) -> String {
    leader.map_or("unknown".to_owned(), |member| format!("node {}", member.node))
}
