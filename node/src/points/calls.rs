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
use super::mirror::MirrorCall;
use super::validate::Restoration;
use crate::wire::{self, Kind, Message};

/// Most bytes in the reply to one read. A lost one is asked for again by itself.
pub(super) const PIECE_BYTES: u32 = 512 << 10;
/// Most packs in one request.
pub(super) const PACKS_MAX: usize = 8_192;
/// Most ranges in one read, and most nodes to copy from.
pub(super) const RANGES_MAX: usize = 1_024;
pub(super) const SOURCES_MAX: usize = 32;
/// Most groups in one request.
const GROUPS_MAX: usize = 256;

/// The name of a pack or root.
pub(super) type Digest = [u8; 32];

/// A part of a pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ByteRange {
    pub(super) offset: u32,
    pub(super) len: u32,
}

impl ByteRange {
    pub(super) fn all_of(pack: PackInfo) -> Self {
        Self { offset: 0, len: pack.bytes }
    }
}

/// What a node may have to do for a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) enum Duty {
    /// A step of its job.
    Job,
    /// Checking or copying points, and removing retained volumes.
    Keep,
    /// Arming it for automatic failover. Since release 0.11.0.
    Cover,
    /// Fetching the images and files that its newest point needs. Only the node itself asks for
    /// that.
    Supply,
    /// An off-site task: its copy to a target, or its drill. The log prints this name. Since
    /// release 0.21.0, like the next.
    OffsiteTask,
    /// Applying its newest point to warm volumes.
    Warm,
    /// Following the record of its mirrored images. Since release 0.30.0.
    Mirror,
}

/// One duty for one session. A node runs at most one task for each.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionDuty {
    pub(super) session: SessionId,
    pub(super) duty: Duty,
}

/// The state of a duty whose task runs.
pub(super) struct RunningDuty {
    /// A reminder has arrived, perhaps after the task had read the session's record.
    pub(super) must_repeat: bool,
}

/// A request to another node. The comment of each variant begins with the type of its reply.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Call {
    /// `()`. A hint: the receiver reads the session's record.
    Look { session: SessionId, duty: Duty },
    /// `u64`: bytes that packs may still take.
    Room,
    /// `Option<Blob>`: these ranges of a pack, one after the other.
    Read { pack: Digest, ranges: Vec<ByteRange> },
    /// `Vec<PackInfo>`: those that the receiver lacks. It keeps the others until the job has ended.
    Missing { job: Option<JobId>, packs: Vec<PackInfo> },
    /// `()`, once the pack is durable. The receiver keeps it until the job has ended.
    Copy { job: JobId, pack: PackInfo, from: Vec<NodeId> },
    /// `()`: the receiver sees no obstacle to this restore.
    Validate(Box<Restoration>),
    /// `Vec<Gap>`: what is not protected in these groups, as its replicas have it. Wakes no group.
    Gaps { groups: Vec<GroupId> },
    /// `bool`: the receiver has read the pack, and it is intact. A damaged one counts as missing.
    Check(PackInfo),
    /// `()`: the receiver has armed this session for automatic failover. `None` only asks whether
    /// its guard runs. Since release 0.11.0.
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
    /// `Fate`: whether the receiver has deleted the volume.
    Delete(Deletion),
    /// Since release 0.30.0.
    Mirror(MirrorCall),
    /// `Vec<MirrorFacts>`. Since release 0.30.0, like the next.
    MirrorFacts { groups: Vec<GroupId> },
    /// `u64`: the microseconds of a round trip between the receiver and this node.
    RoundTrip(NodeId),
}

impl Message for Call {
    const KIND: Kind = Kind::Points;

    /// Fails if a list or a size in the call is over its limit.
    fn check(&self) -> Result<(), String> {
        match self {
            Self::Read { ranges, .. } => {
                wire::at_most(ranges.len(), RANGES_MAX, "ranges")?;
                let bytes = ranges.iter().map(|range| range.len as usize).sum();
                wire::at_most(bytes, PIECE_BYTES as usize, "bytes")
            }
            Self::Missing { packs, .. } => wire::at_most(packs.len(), PACKS_MAX, "packs"),
            Self::Copy { pack, from, .. } => {
                wire::at_most(pack.bytes as usize, PACK_BYTES_MAX, "bytes")?;
                wire::at_most(from.len(), SOURCES_MAX, "nodes")
            }
            Self::Check(pack) => wire::at_most(pack.bytes as usize, PACK_BYTES_MAX, "bytes"),
            Self::Gaps { groups }
            | Self::Copies { groups }
            | Self::OneCopies { groups }
            | Self::MirrorFacts { groups } => wire::at_most(groups.len(), GROUPS_MAX, "groups"),
            Self::Catalog { .. } | Self::HasOffered(_) | Self::Stopping(_) => Ok(()),
            Self::Summarize { .. } | Self::Delete(_) | Self::Mirror(_) | Self::RoundTrip(_) => Ok(()),
            Self::Look { .. } | Self::Room | Self::Validate(_) | Self::Cover(_) => Ok(()),
        }
    }
}
