//! The record of a recovery point: where its root is, and who holds its packs.

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_core::ring::PartitionId;

use crate::added::Added;
use crate::operations::OperationId;

/// Most points of a session.
pub const POINTS_MAX: usize = 1_000;
/// Most holders of a point: two, and those that replace them.
pub(super) const HOLDERS_MAX: usize = 4;
/// Most bytes of a point's label.
pub(super) const LABEL_BYTES_MAX: usize = 64;
/// Volumes that shrink by more than this factor may have been emptied by mistake.
const SHRINK_FACTOR: u64 = 10;
/// Smaller volumes count as shrunk only if nothing is left of them.
const COMPARED_BYTES_MIN: u64 = 1 << 20;

/// The place in the log at which the job began that made the point. Written as
/// `pt-<partition>-<index>`, and `-<position>` unless that is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct PointId(pub OperationId);

impl fmt::Display for PointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(OperationId { partition: PartitionId(partition), index, position }) = self;
        write!(f, "pt-{partition}-{index}")?;
        if *position > 0 {
            write!(f, "-{position}")?;
        }
        Ok(())
    }
}

impl FromStr for PointId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_id(text)
            .ok_or_else(|| format!("{text:?} is not the id of a recovery point, such as pt-171-4211"))
    }
}

/// Parses `pt-<partition>-<index>`, which `-<position>` may follow.
fn parse_id(text: &str) -> Option<PointId> {
    let mut numbers = text.strip_prefix("pt-")?.split('-');
    let partition = PartitionId(numbers.next()?.parse().ok()?);
    let index = numbers.next()?.parse().ok()?;
    let position = match numbers.next() {
        Some(position) => position.parse().ok()?,
        None => 0,
    };
    if numbers.next().is_some() {
        return None;
    }
    Some(PointId(OperationId { index, position, partition }))
}

/// Why a point exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum PointReason {
    /// The session's schedule has taken it.
    Policy,
    Manual,
    Move,
    Import,
    /// It saves the definition of a project without data, as of this revision. Since release
    /// 0.21.0.
    Deploy(u64),
    /// `down --volumes` has deleted the data that it shows. Since release 0.29.0.
    Deleted,
}

impl PointReason {
    /// Whether the point has volumes. Only a rebuild of the fleet needs a point without them.
    pub fn has_data(self) -> bool {
        !matches!(self, Self::Deploy(_))
    }

    /// Whether the point shows the session's own volumes, as of the time at which it entered the
    /// log.
    pub fn is_own(self) -> bool {
        self.has_data() && !self.is_import()
    }

    /// Whether it has other data than the session's: from a file or a target, or deleted data.
    pub fn is_import(self) -> bool {
        matches!(self, Self::Import | Self::Deleted)
    }
}

/// What a holder has of a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum HolderState {
    Complete,
    /// Complete as far as is known, and a user has asked it to read everything again.
    Checking,
    /// It lacks packs, and tries to get them from the others.
    Copying,
}

/// A node that stores a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Holder {
    pub node: NodeId,
    pub state: HolderState,
    /// The holder has written or read every pack since this time. A point inherits the time from
    /// the point whose packs it shares, so that old packs are checked although each point is young.
    pub checked: LogTime,
    /// Packs that it has replaced at its last check.
    pub repaired: u32,
}

/// A copy of a session at one moment. Its record takes less than 512 bytes.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Point {
    pub id: PointId,
    pub taken: LogTime,
    /// When it was taken, by the wall clock of its node.
    pub unix_ms: u64,
    /// The version of the session's state that it contains.
    pub state_version: u64,
    /// Digest and length of its root, from which all its packs are found.
    pub root: ([u8; 32], u32),
    /// Bytes of its volumes.
    pub bytes: u64,
    /// Bytes that had to be stored for it, because it shares them with no earlier point.
    pub new_bytes: u64,
    /// How long its containers were paused or stopped.
    pub paused_ms: u32,
    pub holders: Vec<Holder>,
    /// It contains the images that the fleet had, which a copy in a backup target needs. The point
    /// of a deploy then contains all of them. Since release 0.21.0.
    pub has_images: Added<bool, 2>,
    /// A pinned point does not expire, and cannot be removed.
    pub is_pinned: bool,
    /// No holder has an intact copy of one of its packs.
    pub is_damaged: bool,
    pub reason: PointReason,
    pub label: Option<String>,
}

/// A change of listed points.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum PointChange {
    Pin(bool),
    Remove,
    /// All holders must read the point again.
    Check,
    /// The node must copy the point. The leader proposes it.
    Recruit(NodeId),
    /// The node no longer holds the point.
    Dismiss(NodeId),
    /// The node has read all packs, after it has replaced `repaired` of them.
    Intact {
        node: NodeId,
        repaired: u32,
    },
    /// The node lacks a pack. `is_lost`: so do all other holders.
    Incomplete {
        node: NodeId,
        is_lost: bool,
    },
}

/// Whether volumes have shrunk so much that they may have been emptied by mistake.
pub fn is_far_smaller(bytes: u64, earlier_bytes: u64) -> bool {
    let is_emptied = bytes == 0 && earlier_bytes > 0;
    let has_shrunk = earlier_bytes >= COMPARED_BYTES_MIN && bytes < earlier_bytes / SHRINK_FACTOR;
    is_emptied || has_shrunk
}

impl Point {
    pub fn holder(&self, node: NodeId) -> Option<&Holder> {
        self.holders.iter().find(|holder| holder.node == node)
    }

    /// Compares the bytes of all volumes together.
    pub fn is_far_smaller_than(&self, earlier: &Self) -> bool {
        is_far_smaller(self.bytes, earlier.bytes)
    }

    /// The holders that have all packs of the point.
    pub fn complete(&self) -> impl Iterator<Item = NodeId> {
        self.holders.iter().filter(|holder| holder.state != HolderState::Copying).map(|holder| holder.node)
    }

    /// Whether the point would be lost with the node `leaver`, because no node that `stays` has it.
    pub fn is_only_on(&self, leaver: NodeId, stays: impl Fn(NodeId) -> bool) -> bool {
        let has_others = self.complete().any(|node| node != leaver && stays(node));
        !self.is_damaged && !has_others && self.complete().any(|node| node == leaver)
    }

    fn holder_mut(&mut self, node: NodeId) -> Option<&mut Holder> {
        self.holders.iter_mut().find(|holder| holder.node == node)
    }

    /// Applies a change to this point. A removal does nothing here: the caller takes the point off
    /// its list.
    pub(super) fn change(&mut self, change: PointChange, now: LogTime) {
        match change {
            PointChange::Pin(is_pinned) => self.is_pinned = is_pinned,
            PointChange::Remove => {}
            PointChange::Check => {
                for holder in &mut self.holders {
                    if holder.state == HolderState::Complete {
                        holder.state = HolderState::Checking;
                    }
                }
            }
            PointChange::Recruit(node) => {
                if self.holder(node).is_none() && self.holders.len() < HOLDERS_MAX {
                    self.holders.push(Holder {
                        node,
                        state: HolderState::Copying,
                        checked: now,
                        repaired: 0,
                    });
                }
            }
            PointChange::Dismiss(node) => {
                self.holders.retain(|holder| holder.node != node);
                self.is_damaged |= self.holders.is_empty();
            }
            PointChange::Intact { node, repaired } => {
                if let Some(holder) = self.holder_mut(node) {
                    *holder = Holder { node, state: HolderState::Complete, checked: now, repaired };
                    self.is_damaged = false;
                }
            }
            PointChange::Incomplete { node, is_lost } => {
                if let Some(holder) = self.holder_mut(node) {
                    holder.state = HolderState::Copying;
                    self.is_damaged |= is_lost;
                }
            }
        }
    }
}
