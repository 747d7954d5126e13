//! What a replica reports.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::doubt::Doubt;
use crate::header::Contents;
use crate::record::{CopyId, Proposal, Record, Role};

/// The state of one copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub copy: CopyId,
    /// The latest one that it has seen.
    pub record: Record,
    pub role: Role,
    pub size: u64,
    pub contents: Contents,
    pub doubt: Option<Doubt>,
    /// It may have writes that no other copy has, so it refuses to become a mirror.
    pub has_own_writes: bool,
    pub may_mount: bool,
    pub progress: Progress,
    /// Why the home's last link has ended. `None` once it is mirrored again, unless the routine
    /// check has found [`Trouble::Unreadable`].
    pub trouble: Option<Trouble>,
    /// What the home asks the log to commit.
    pub proposal: Option<Proposal>,
    /// A whole mirror has all flushes that the home has answered until this time.
    pub whole_until_ms: u64,
    /// Bytes of chunks that this process has sent to let its mirror catch up.
    pub resent_bytes: u64,
}

/// How far the two copies are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum Progress {
    /// It has no link, and nothing waits for one.
    Alone,
    /// The home has compared this many bytes. The mirror is unchanged so far.
    Comparing { done_bytes: u64 },
    /// The home has this many bytes left to send.
    CatchingUp { missing_bytes: u64 },
    /// The home answers no flush without its mirror.
    Mirrored,
    /// The mirror has a link to its home.
    Following,
}

/// Why a mirror has ended a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    #[error("it is not the mirror of this home")]
    Stranger,
    #[error("its version speaks another protocol")]
    Protocol,
    #[error("it is about to be promoted")]
    Sealed,
    #[error("it may have writes that no other copy has")]
    HasOwnWrites,
    #[error("it has newer data than the home")]
    HomeIsOlder,
    #[error("its host has no room for the image")]
    NoSpace,
    #[error("{0}")]
    Doubted(Doubt),
}

/// Why a home has no link, or has lost it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Trouble {
    #[error("the mirror cannot be reached")]
    Unreachable,
    #[error("the mirror is silent")]
    Silent,
    #[error("the mirror has sent a damaged or unexpected message")]
    Garbled,
    #[error("the mirror must be compared with the home")]
    NeedsComparison,
    #[error("the home cannot read its image")]
    Unreadable,
    #[error("the home's host has no room for the size of the mirror's image")]
    NoSpace,
    #[error("the mirror refuses: {0}")]
    Refused(Refusal),
}
