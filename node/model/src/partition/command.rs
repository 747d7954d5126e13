//! Commands of a group that holds partitions, and their replies. The version of the state (see
//! `machine.rs`) is also their version.

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::ring::ChangeId;
use longshore_core::{FormatLevel, NodeId};

use super::{PartitionId, PartitionRange};
use crate::audit::{AuditCommand, AuditReply, EventKind, Subject};
use crate::image::ImageReference;
use crate::keys::{Evicts, KeyCommand, KeyError, KeyReply, LocalWrite, Share};
use crate::operations::{Client, OperationCommand, OperationReply, SessionId, SubmitError};
use crate::policy::LimitReached;
use crate::projects::{ProjectCommand, ProjectReply};
use crate::sessions::{SessionCommand, SessionError, SessionReply};
use crate::whole::WholeCommand;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Command {
    /// A client's request, proposed by the node that routes it.
    Request(Envelope),
    /// Removes expired keys. The leader proposes it. Only log time decides what has expired, so
    /// extra sweeps are harmless.
    Sweep { keys_max: u32 },
    /// Ends expired leases and overdue operations, and fails parts that are assigned to nodes that
    /// have left the fleet (`gone`). The leader proposes it.
    SweepOperations { gone: Vec<NodeId>, unix_ms: u64 },
    /// The control group's record of this group has a new epoch. An epoch below the known one
    /// changes nothing.
    SetEpoch { epoch: u64 },
    /// No later leader may continue this membership change or an earlier one.
    Forbid { change: ChangeId },
    /// The policy has this revision. An older one than the known one changes nothing. The leader
    /// proposes it.
    SetPolicyRevision { revision: u64 },
    /// Every replica has applied this entry, and had no writes of its own left to merge. The leader
    /// proposes it.
    ForgetHistories { index: u64 },
}

/// A command with the epoch and partition that its sender assumed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Envelope {
    /// The group's epoch in the sender's copy of the ring.
    pub epoch: u64,
    pub partition: PartitionId,
    pub command: PartitionCommand,
}

/// A command for one partition.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum PartitionCommand {
    Key(KeyCommand),
    Operation(OperationCommand),
    /// For the group's audit log.
    Audit(AuditCommand),
    /// For the group of a user's own session: the user begins or continues another session.
    OpenSession(Box<SessionOpening>),
    /// For the group of a user's own session.
    EngineRequest(Box<EngineRequest>),
    /// Commands on keys of any of the group's partitions, in this order. A command that is refused
    /// does not stop the others.
    Keys(KeyBatch),
    /// The same, in a namespace whose replicas accept writes without a quorum.
    StampedKeys(KeyBatch),
    /// Writes of one node to one namespace, in the order of their counters.
    Merge {
        writes: Vec<LocalWrite>,
        share: Option<Share>,
    },
    Session(Box<SessionCommand>),
    Project(Box<ProjectCommand>),
    /// A node offers its copy of an application after the group has restarted.
    Revive(Box<super::CatalogEntry>),
    /// Replaces an application whose hosts are lost by what one of its points has.
    Rebuild(Box<super::CatalogEntry>),
    Whole(Box<WholeCommand>),
}

/// Commands on keys.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct KeyBatch {
    pub commands: Vec<KeyCommand>,
    /// What the namespace of these keys may use in the group. `None`: it has no limit of its own.
    pub share: Option<Share>,
}

impl KeyBatch {
    /// The first format level that has all of it.
    pub fn level(&self) -> FormatLevel {
        let spares = self.share.is_some_and(|share| share.evicts == Evicts::Expiring);
        let least = if spares { FormatLevel::V0_9 } else { FormatLevel::V0_8 };
        self.commands.iter().map(KeyCommand::level).fold(least, FormatLevel::max)
    }
}

/// A user begins a session, or continues one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SessionOpening {
    pub session: SessionId,
    pub by: Client,
    pub unix_ms: u64,
}

/// An engine is about to get a request of a user, through Docker's own API. The group counts and
/// records it, or refuses it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EngineRequest {
    /// The user's own.
    pub session: SessionId,
    /// Without limits, the request is recorded but not counted.
    pub by: Client,
    /// What the event says about it.
    pub kind: EventKind,
    pub subject: Subject,
    /// The images that it names. Their tags count.
    pub images: Vec<ImageReference>,
    pub unix_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Reply {
    Key(Result<KeyReply, KeyError>),
    Operation(OperationReply),
    OperationsSwept,
    Swept {
        removed: u32,
        /// When the next key expires. Not after the command's own time if expired keys are left.
        next: Option<LogTime>,
    },
    Forbidden,
    /// The group's current epoch.
    Epoch {
        current: u64,
    },
    /// Nothing was changed: the sender's epoch is outdated. Refresh the ring until its epoch is at
    /// least `current`, then retry.
    WrongEpoch {
        current: u64,
    },
    /// Nothing was changed: the group holds other partitions. A bug in the sender, because a
    /// group's partitions never change.
    WrongPartition {
        carried: PartitionRange,
    },
    Audit(AuditReply),
    SessionOpened(Result<(), LimitReached>),
    /// The newest revision of the policy that the group knows.
    PolicyRevision {
        current: u64,
    },
    /// Whether the engine may get the request.
    EngineRequest(Result<(), SubmitError>),
    /// For each command, in order. A replica that has applied `index` shows the changes.
    Keys {
        index: u64,
        replies: Vec<Result<KeyReply, KeyError>>,
    },
    /// A replica that has applied `index` shows the merged writes. `refused`: those without room.
    Merged {
        index: u64,
        refused: u32,
    },
    HistoriesForgotten,
    Session(Result<SessionReply, SessionError>),
    Project(ProjectReply),
    Revived,
    /// False: another write has come first.
    Whole(bool),
}
