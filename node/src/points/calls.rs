//! Requests between nodes about recovery points. Since release 0.10.0.
//!
//! Each reply is a `Result` with a [`Failure`](super::Failure).

use bincode::{Decode, Encode};
use longshore_core::{GroupId, NodeId};
use longshore_model::operations::SessionId;
use longshore_model::sessions::JobId;
use longshore_volumes::{PACK_BYTES_MAX, PackInfo};

use super::catalog::CatalogNews;
use super::deletion::Deletion;
use super::validate::Restoration;
use crate::wire::{self, Kind, Message};

/// Most bytes in the reply to one read. A lost one is asked for again by itself.
pub(super) const PIECE_BYTES: u32 = 512 << 10;
/// Most packs in one request.
pub(super) const PACKS_MAX: usize = 8_192;
/// Most ranges in one read, and most nodes to copy from.
pub(super) const RANGES_MAX: usize = 1_024;
pub(super) const SOURCES_MAX: usize = 32;

/// The name of a pack or root.
pub(super) type Digest = [u8; 32];

/// What a node may have to do for a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) enum Duty {
    /// A step of its job.
    Job,
    /// Checking or copying points, and removing retained volumes.
    Keep,
    /// Arming it for automatic failover. Since release 0.11.0.
    Cover,
    /// Fetching what its newest point needs. Only the node itself asks for that.
    Supply,
    /// Its copy to a target, or its drill. Since release 0.21.0, like the next.
    Chore,
    /// Applying its newest point to warm volumes.
    Warm,
}

/// A request. The names of the replies follow.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Call {
    /// `()`. A hint: the receiver reads the session's record.
    Look { session: SessionId, duty: Duty },
    /// `u64`: bytes that packs may still take.
    Room,
    /// `Option<Blob>`: these ranges of a pack (offset and length), one after the other.
    Read { pack: Digest, ranges: Vec<(u32, u32)> },
    /// `Vec<PackInfo>`: those that the receiver lacks. It keeps the others until the job has ended.
    Missing { job: Option<JobId>, packs: Vec<PackInfo> },
    /// `()`, once the pack is durable. The receiver keeps it until the job has ended.
    Copy { job: JobId, pack: PackInfo, from: Vec<NodeId> },
    /// `()`: as far as the receiver can tell, it could do this.
    Validate(Box<Restoration>),
    /// `Vec<Gap>`: what is not protected in these groups, as its replicas have it. Wakes no group.
    Gaps { groups: Vec<GroupId> },
    /// `bool`: the receiver has read the pack, and it is intact. A damaged one counts as missing.
    Check(PackInfo),
    /// `()`: the receiver has covered this session. `None`: it has a guard. Since release 0.11.0.
    Cover(Option<SessionId>),
    /// `()`, once it is durable. `generation`: the recoveries that the sender knows of. Since
    /// release 0.16.0, like the next.
    Catalog { generation: u64, news: Box<CatalogNews> },
    /// `bool`: the receiver has offered all its copies since this recovery.
    HasOffered(u64),
    /// `Vec<CopyFact>`, as with `Gaps`. Since release 0.21.0.
    Copies { groups: Vec<GroupId> },
    /// `()`: no lease of the receiver needs the vote of this node, which is about to stop. Since
    /// release 0.27.0.
    Stopping(NodeId),
    /// `Vec<OneCopy>`, as with `Gaps`. Since release 0.29.0.
    OneCopies { groups: Vec<GroupId> },
    /// `Option<Summary>`; none if the volume is missing. Since release 0.29.0, like the next.
    Summarize { project: SessionId, volume: String },
    /// `Fate`.
    Delete(Deletion),
}

impl Message for Call {
    const KIND: Kind = Kind::Points;

    fn check(&self) -> Result<(), String> {
        match self {
            Self::Read { ranges, .. } => {
                wire::at_most(ranges.len(), RANGES_MAX, "ranges")?;
                wire::at_most(
                    ranges.iter().map(|(_, len)| *len as usize).sum(),
                    PIECE_BYTES as usize,
                    "bytes",
                )
            }
            Self::Missing { packs, .. } => wire::at_most(packs.len(), PACKS_MAX, "packs"),
            Self::Copy { pack, from, .. } => {
                wire::at_most(pack.bytes as usize, PACK_BYTES_MAX, "bytes")?;
                wire::at_most(from.len(), SOURCES_MAX, "nodes")
            }
            Self::Check(pack) => wire::at_most(pack.bytes as usize, PACK_BYTES_MAX, "bytes"),
            Self::Gaps { groups } | Self::Copies { groups } | Self::OneCopies { groups } => {
                wire::at_most(groups.len(), 256, "groups")
            }
            Self::Catalog { .. } | Self::HasOffered(_) | Self::Stopping(_) => Ok(()),
            Self::Summarize { .. } | Self::Delete(_) => Ok(()),
            Self::Look { .. } | Self::Room | Self::Validate(_) | Self::Cover(_) => Ok(()),
        }
    }
}
