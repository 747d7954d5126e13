//! Commands on operations, and their replies.

use bincode::{Decode, Encode};
use longshore_core::{FormatLevel, NodeId};

use super::id::{OperationId, SubOperationId};
use super::origin::Origin;
use super::record::{Failure, Progress};
use super::requester::Requester;
use super::resize::ScaleChange;
use super::table::{CancelError, ClaimReply, Submission, SubmitError};
use super::upkeep::{CopyNews, Move, Replaced, UpkeepChange, UpkeepError};
use crate::image::ImageReference;
use crate::scaling::ScaleError;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum OperationCommand {
    /// Starts an operation. The proposing node has already chosen and checked the nodes.
    Submit(Box<Submission>),
    /// A node requests the lease of a part that is assigned to it.
    Claim { sub: SubOperationId, node: NodeId, incarnation: u64, unix_ms: u64 },
    /// Progress of a node's attempts: part, token, progress. Renews their leases.
    Report { reports: Vec<(SubOperationId, u32, Progress)> },
    /// Cancels all unfinished parts.
    Cancel { operation: OperationId, by: Requester, unix_ms: u64 },
    /// Reports the end of an attempt. `Ok` has the result.
    Finish {
        sub: SubOperationId,
        token: u32,
        progress: Progress,
        outcome: Result<String, Failure>,
        unix_ms: u64,
    },
    /// Assigns parts to other nodes, because their own nodes cannot do them. The leader proposes
    /// it.
    Relocate { moves: Vec<Move> },
    /// Starts an operation that replaces a copy of a kept run. The leader proposes it.
    Repair { submission: Box<Submission>, replaced: Replaced },
    /// A node reports a change of a container that belongs to a kept run.
    CopyNews { origin: Origin, node: NodeId, news: CopyNews },
    /// Stops, starts or releases a kept run. Since release 0.5.0 only [`Self::ChangeRun`] is used.
    Upkeep { run: OperationId, change: UpkeepChange, unix_ms: u64 },
    /// As [`Self::Upkeep`], with who requested it.
    ChangeRun { run: OperationId, change: UpkeepChange, by: Requester, unix_ms: u64 },
    /// The attempt `token` at a part has asked the registry for the digest of its image.
    Pin { sub: SubOperationId, token: u32, digest: String },
    /// Ends parts whose nodes have been dead for a while. The leader proposes it.
    GiveUp { parts: Vec<SubOperationId>, unix_ms: u64 },
    /// Changes the number of copies of a kept run, or its policy for that.
    Scale { run: OperationId, change: ScaleChange, unix_ms: u64 },
}

impl OperationCommand {
    /// The lowest format level that can encode the command.
    pub fn level(&self) -> FormatLevel {
        match self {
            Self::Submit(submission) | Self::Repair { submission, .. } => {
                submission.kind.level().max(submission.submitted_by.level())
            }
            Self::CopyNews { news: CopyNews::Exited { .. }, .. } => FormatLevel::V0_14,
            Self::CopyNews { news: CopyNews::Listens { .. }, .. } => FormatLevel::V0_26,
            Self::Scale { change, .. } => change.level(),
            Self::Cancel { by, .. } => by.level(),
            Self::ChangeRun { .. } | Self::Pin { .. } | Self::GiveUp { .. } => FormatLevel::V0_5,
            Self::CopyNews { news: CopyNews::Unhealthy | CopyNews::Healthy, .. } => FormatLevel::V0_3,
            _ => FormatLevel::V0_1,
        }
    }
}

impl OperationCommand {
    /// Wall clock of the proposing node; 0 for commands that cannot end an operation.
    pub(crate) fn unix_ms(&self) -> u64 {
        match self {
            Self::Submit(submission) | Self::Repair { submission, .. } => submission.unix_ms,
            Self::Claim { unix_ms, .. }
            | Self::Cancel { unix_ms, .. }
            | Self::Finish { unix_ms, .. }
            | Self::Upkeep { unix_ms, .. }
            | Self::ChangeRun { unix_ms, .. }
            | Self::Scale { unix_ms, .. }
            | Self::GiveUp { unix_ms, .. } => *unix_ms,
            Self::Report { .. } | Self::Relocate { .. } | Self::CopyNews { .. } | Self::Pin { .. } => 0,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum OperationReply {
    Submitted(Result<OperationId, SubmitError>),
    Claimed(ClaimReply),
    /// Also succeeds if the operation was already cancelled.
    Cancelled(Result<(), CancelError>),
    /// Parts whose lease the node no longer holds. It must stop their work.
    Reported {
        lost: Vec<SubOperationId>,
    },
    /// Reply to the end of an attempt.
    Finished {
        /// False if the node no longer held the lease: the result is ignored.
        counted: bool,
        /// The attempt failed, and the next one may start after this time.
        again_ms: Option<u64>,
    },
    /// Number of parts that were reassigned.
    Relocated(u32),
    /// `None`: the copy need not be replaced, or not yet.
    Repaired(Option<Result<OperationId, SubmitError>>),
    /// Whether the report changed the record. See `Operations::copy_news`.
    Noted(bool),
    Upkept(Result<(), UpkeepError>),
    /// The image with the digest that all nodes use. `None`: the attempt no longer counts.
    Pinned(Option<ImageReference>),
    /// The nodes that have containers to remove.
    Scaled(Result<Vec<NodeId>, ScaleError>),
}
