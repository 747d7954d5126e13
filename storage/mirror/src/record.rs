//! The record of an image: which copy is the home, which the mirror, and whether they are in sync.
//! Raft orders its changes. No data goes through it.

use std::fmt;

use bincode::{Decode, Encode};
use longshore_mutant::mutant;
use serde::{Deserialize, Serialize};

/// Names one copy of an image. It is never 0, and never used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct CopyId(pub u64);

impl fmt::Display for CopyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A copy, and the node that has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Member {
    pub node: u64,
    pub copy: CopyId,
}

/// Who may promote the mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// Only an operator. So the home needs no majority to go on without its mirror.
    Manual,
    /// Also the fleet, while the record says that the mirror is in sync.
    Automatic,
}

/// What a copy is for, according to a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Home,
    Mirror,
    /// The record does not name it.
    Retired,
}

/// The agreed state of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Record {
    /// Names the image. All its copies have it.
    pub image: u64,
    /// Rises with each promotion.
    pub term: u64,
    /// Rises with each change but [`Change::InSync`]. So within a version, `in_sync` only turns on.
    pub version: u64,
    pub mode: Mode,
    pub home: Member,
    pub mirror: Option<Member>,
    /// The home has pledged, in this version, to answer no flush without the mirror.
    pub in_sync: bool,
}

/// A change of a [`Record`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    InSync,
    /// Releases the home from its pledge, and lifts the mirror's seal.
    Behind,
    SetMirror(Option<Member>),
    SetMode(Mode),
    /// Makes the mirror the home. The mirror must be [sealed](crate::Replica::seal) first.
    Promote {
        is_by_operator: bool,
    },
}

/// A change that counts only at this version of the record. So a late or repeated one has no
/// effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Proposal {
    pub version: u64,
    pub change: Change,
}

/// Why a proposal has changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("the mirror's record has changed meanwhile")]
    Outdated,
    #[error("the image has no mirror")]
    NoMirror,
    #[error("the mirror must be another copy on another node than the home")]
    BesideTheHome,
    #[error("only an operator can promote a mirror that is behind, or whose failover is manual")]
    NeedsOperator,
}

impl Record {
    /// The record of a new image without a mirror.
    pub fn new(image: u64, home: Member, mode: Mode) -> Self {
        Self { image, term: 1, version: 1, mode, home, mirror: None, in_sync: false }
    }

    pub fn role_of(&self, copy: CopyId) -> Role {
        if self.home.copy == copy {
            Role::Home
        } else if self.mirror.is_some_and(|mirror| mirror.copy == copy) {
            Role::Mirror
        } else {
            Role::Retired
        }
    }

    /// Whether the log has produced this record after `other`.
    pub fn is_after(&self, other: &Self) -> bool {
        if self.version == other.version {
            return !other.in_sync && *self == Self { in_sync: true, ..*other };
        }
        let has_valid_ids = self.mirror.iter().chain([&self.home]).all(|member| member.copy.0 != 0);
        self.image == other.image && self.version > other.version && self.term >= other.term && has_valid_ids
    }

    /// Whether this record directly follows `other`, with nothing but another mode.
    pub(crate) fn changes_only_the_mode_of(&self, other: &Self) -> bool {
        let mut changed = *other;
        let proposal = Proposal { version: other.version, change: Change::SetMode(self.mode) };
        self.mode != other.mode && changed.apply(proposal).is_ok() && changed == *self
    }

    /// Whether the fleet may promote the mirror without an operator.
    pub fn may_promote(&self) -> bool {
        mutant!("promote-a-stale-mirror" => return self.mode == Mode::Automatic);
        self.mode == Mode::Automatic && self.in_sync
    }

    /// Applies a committed proposal.
    ///
    /// # Errors
    /// If it does not fit the record, which then stays as it is.
    pub fn apply(&mut self, Proposal { version, change }: Proposal) -> Result<(), Rejection> {
        mutant!("in-sync-at-any-version" => if change == Change::InSync && self.mirror.is_some() {
            self.in_sync = true;
            return Ok(());
        });
        if version != self.version {
            return Err(Rejection::Outdated);
        }

        match change {
            Change::InSync => {
                self.mirror.ok_or(Rejection::NoMirror)?;
                self.in_sync = true;
                return Ok(());
            }
            Change::Behind => {}
            Change::SetMirror(Some(new)) if new.copy.0 == 0 => return Err(Rejection::NoMirror),
            Change::SetMirror(Some(new)) if new.node == self.home.node || new.copy == self.home.copy => {
                return Err(Rejection::BesideTheHome);
            }
            Change::SetMirror(mirror) => self.mirror = mirror,
            Change::SetMode(mode) => self.mode = mode,
            Change::Promote { is_by_operator } => {
                let mirror = self.mirror.ok_or(Rejection::NoMirror)?;
                if !is_by_operator && !self.may_promote() {
                    return Err(Rejection::NeedsOperator);
                }
                self.home = mirror;
                self.mirror = None;
                self.term += 1;
            }
        }
        self.begin_version();
        Ok(())
    }

    /// Has the effect of [`Change::Behind`], for the log itself.
    pub fn begin_version(&mut self) {
        self.version += 1;
        self.in_sync = false;
    }
}
