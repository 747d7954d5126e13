//! Pure rules by which peers detect a node that runs on a copy or an old backup of its data folder.
//!
//! Every start of a node's process has a random id. The data folder keeps the ids of its last
//! starts. Each peer remembers the last start that it was connected to, and the log position that
//! the node had reached. A folder that does not list that start is a copy. A folder whose log ends
//! before that position is an old backup. A node on such a folder must not vote or acknowledge
//! anything, because the folder lacks votes and acknowledgements that the node has already given.
//!
//! Invariant: if two starts do not descend from each other, a peer accepts only one of them.

use bincode::{Decode, Encode};

use crate::mutant;

/// Most starts in a claim. A data folder remembers the 42 that fit in one record of the log. A peer
/// that missed more starts than that can no longer detect a copy.
pub const STARTS_MAX: usize = 48;

/// One start of a node's process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Start {
    /// The number of starts recorded in the data folder, this one included.
    pub number: u64,
    /// Random, so that two copies of a folder never have the same start.
    pub id: u64,
}

/// Identifies a state of a node's data: the start that wrote it, and the position of its log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct DataVersion {
    pub start: Start,
    /// The number of durable writes to the node's log since the node was created. Never decreases.
    pub position: u64,
}

/// A start as recorded in the data folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct StartRecord {
    pub start: Start,
    /// The log position when this start began, which is where the previous start ended.
    pub from: u64,
}

/// What a node sends to a peer that has not accepted its current start yet.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Claim {
    /// The starts recorded in its data folder, oldest first. The last one is the current start.
    pub lives: Vec<StartRecord>,
    /// As in [`DataVersion`].
    pub position: u64,
}

/// Why a peer refuses a start of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Refusal {
    /// Another process runs as this node, and still answers.
    Runs,
    /// The node has since been started from another copy of this folder.
    Copy,
    /// The folder is an old backup: the peer knows a later log position.
    Older,
    /// This same start had already reported the given log position. The report may have overtaken
    /// the claim. If the start has not reached that position, its data was rolled back while it
    /// ran.
    Behind(u64),
    /// Another copy of this folder is starting at the same time.
    Rival(Start),
    /// The node is no longer in the fleet. Peers check this before they look at the claim.
    Removed,
}

/// What a node remembers about a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct PeerRecord {
    /// The last start of the peer that was connected.
    current: Option<Start>,
    /// A start that was accepted and has not connected yet.
    next: Option<Start>,
    /// The highest log position that the peer is known to have reached.
    position: u64,
}

impl Claim {
    /// The start that makes the claim. `None` if the claim is malformed.
    pub fn start(&self) -> Option<Start> {
        let ordered = self.lives.is_sorted_by_key(|life| life.start.number);
        let last = self.lives.last().filter(|_| ordered && self.lives.len() <= STARTS_MAX);
        last.map(|life| life.start)
    }

    /// The log position of this folder when `start` ended, or now if it is the current start.
    /// Later writes do not count, since a copy may have made them while it ran alone. `None` if the
    /// folder does not descend from `start`.
    fn reached_in(&self, start: Start) -> Option<u64> {
        if self.lives.first().is_some_and(|first| start.number < first.start.number) {
            // The folder no longer records starts that old, so assume that it descends from it.
            return Some(self.position);
        }
        let at = self.lives.iter().position(|life| life.start == start)?;
        Some(self.lives.get(at + 1).map_or(self.position, |next| next.from))
    }
}

/// Injected bugs: peers accept every process that claims to be the node.
fn accepts_every_start() -> bool {
    mutant!("let-copies-in" => return true);
    mutant!("reuse-replica-id" => return true);
    false
}

impl PeerRecord {
    /// Checks a claim against this record. `rivals` is whether a start that was accepted before may
    /// still connect.
    ///
    /// # Errors
    /// The reason why the start is refused.
    pub fn judge(&self, claim: &Claim, rivals: bool) -> Result<(), Refusal> {
        if accepts_every_start() {
            return Ok(());
        }
        let is_current = self.current.is_some() && claim.start() == self.current;
        if let Some(current) = self.current {
            match claim.reached_in(current) {
                None => return Err(Refusal::Copy),
                Some(reached) if reached >= self.position => {}
                Some(_) if is_current => return Err(Refusal::Behind(self.position)),
                Some(_) => return Err(Refusal::Older),
            }
        }
        match self.next {
            // The current start has no rivals: they are refused because it runs.
            Some(next) if rivals && !is_current && claim.reached_in(next).is_none() => {
                Err(Refusal::Rival(next))
            }
            _ => Ok(()),
        }
    }

    /// Whether this start was the last one connected, so that no other process runs as the node.
    pub fn is_current(&self, start: Start) -> bool {
        self.current == Some(start)
    }

    /// Accepts a start that passed [`PeerRecord::judge`]. It replaces the current start when it
    /// connects.
    pub fn agree(&mut self, start: Start) {
        self.next = (!self.is_current(start)).then_some(start);
    }

    /// Whether a process with this data version may connect; if not, it has to claim first. The
    /// first start ever seen of a node needs no claim.
    pub fn connect(&mut self, shown: DataVersion) -> bool {
        let accepted = self.current.is_none() || self.next == Some(shown.start);
        let is_known = accepted || self.is_current(shown.start);
        if !accepts_every_start() && (!is_known || shown.position < self.position) {
            return false;
        }
        *self = Self { current: Some(shown.start), next: None, position: shown.position };
        true
    }

    /// Records the node's log position. Returns whether it is higher than before.
    pub fn reach(&mut self, start: u64, position: u64) -> bool {
        mutant!("forget-positions" => return false);
        let is_news = self.current.is_some_and(|at| at.id == start) && position > self.position;
        if is_news {
            self.position = position;
        }
        is_news
    }

    /// Records a log position that was stored before this process started.
    pub fn reached_before(&mut self, position: u64) {
        self.position = self.position.max(position);
    }

    pub fn position(&self) -> u64 {
        self.position
    }
}

#[cfg(test)]
#[path = "lineage_tests.rs"]
mod tests;
