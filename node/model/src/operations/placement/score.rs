//! Compares the eligible nodes for a piece of work, in integers.
//!
//! A node's *burden* is its work including this piece, relative to its capacity: (open parts + 1) /
//! (weight x free share). The free share is that of processors or memory, whichever is lower. The
//! processors' share changes every second, so it counts as at least a quarter: a busy host still
//! gets work. A host without free memory gets almost none.
//!
//! Other disadvantages count as additional open parts: the image is missing although another node
//! has it; the engine is slow; the node does not respond at the moment. So they matter less on a
//! large or idle host, and not at all if they apply to every node.
//!
//! The node with the lowest burden gets the piece. Ties go to the node with more free resources,
//! then to a pseudo-random one.

use std::cmp::Ordering;

use super::super::load::FULL_SHARE;
use super::candidate::Candidate;

/// Smallest free share of the processors that is used, in per mille.
const CPU_FREE_MIN: u32 = FULL_SHARE / 4;
/// Free share of a node that does not report its load, in per mille. A node that hangs must not
/// look better than a busy one.
const FREE_UNKNOWN: u32 = CPU_FREE_MIN;
/// Smallest free share of the memory that is used, in per mille.
const MEMORY_FREE_MIN: u32 = FULL_SHARE / 100;
/// Penalties, in halves of an open part: a missing image counts as much as one and a half parts.
const IMAGE_MISSING_PENALTY: u64 = 3;
const SLOW_ENGINE_PENALTY: u64 = 2;
const VERY_SLOW_ENGINE_PENALTY: u64 = 8;
const SUSPECT_PENALTY: u64 = 8;
/// Response times from which an engine counts as slow, and as very slow.
const SLOW_MS: u32 = 500;
const VERY_SLOW_MS: u32 = 2_000;

/// A pseudo-random number: a hash of these parts, so the same parts always give the same number.
pub fn lot(parts: &[&[u8]]) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    let mut first = [0; 8];
    hasher.finalize_xof().fill(&mut first);
    u64::from_le_bytes(first)
}

/// An eligible candidate, with the values that stay the same while work is distributed.
#[derive(Debug, Clone, Copy)]
pub(super) struct EligibleNode<'a> {
    pub(super) candidate: &'a Candidate,
    pub(super) is_preferred: bool,
    /// Weight x free share.
    capacity: u64,
    /// Free resources, for ties in the burden.
    free_total: u32,
    /// Penalty for a slow engine or a node that does not respond.
    health_penalty: u64,
    /// For nodes that are equal in everything else.
    tie_break: u64,
}

impl<'a> EligibleNode<'a> {
    pub(super) fn new(candidate: &'a Candidate, preferred_zone: Option<&String>) -> Self {
        let load = candidate.load.as_ref();
        let free = load.map_or(FREE_UNKNOWN, |load| {
            load.cpu_free().max(CPU_FREE_MIN).min(load.memory_free().max(MEMORY_FREE_MIN))
        });
        let slow = match load.and_then(|load| load.engine_ms).unwrap_or(0) {
            VERY_SLOW_MS.. => VERY_SLOW_ENGINE_PENALTY,
            SLOW_MS.. => SLOW_ENGINE_PENALTY,
            _ => 0,
        };
        Self {
            candidate,
            is_preferred: preferred_zone.is_some() && candidate.zone.as_ref() == preferred_zone,
            capacity: u64::from(candidate.weight.max(1)) * u64::from(free),
            free_total: load.map_or(FULL_SHARE, |load| load.cpu_free() + load.memory_free()),
            health_penalty: slow + if candidate.is_suspect { SUSPECT_PENALTY } else { 0 },
            tie_break: candidate.node.0,
        }
    }

    /// Derives the tie-break from the operation's number and the node.
    pub(super) fn set_tie_break(&mut self, operation: u64) {
        self.tie_break = lot(&[&operation.to_le_bytes(), &self.candidate.node.0.to_le_bytes()]);
    }

    /// Its penalty for this piece of work, in halves of a part.
    pub(super) fn penalty(&self, work: u32) -> u64 {
        self.health_penalty + if self.has(work) == Some(false) { IMAGE_MISSING_PENALTY } else { 0 }
    }

    /// Its penalty for all of the work.
    pub(super) fn penalty_for_all(&self) -> u64 {
        let missing = self.candidate.has.iter().filter(|has| !**has).count();
        self.health_penalty + IMAGE_MISSING_PENALTY * missing as u64
    }

    /// Whether it has the image of this piece of work. `None`: the work needs no image.
    fn has(&self, work: u32) -> Option<bool> {
        match &self.candidate.has[..] {
            [of_all] => Some(*of_all),
            of_each => of_each.get(work as usize).copied(),
        }
    }

    /// The reasons for choosing it, for people.
    pub(super) fn reasons(&self, open: u32, work: u32) -> String {
        let image = if self.has(work) == Some(true) { ", has the image" } else { "" };
        format!("{}{image}", self.factors(open))
    }

    pub(super) fn reasons_for_all(&self, open: u32) -> String {
        let has = &self.candidate.has;
        let image = match (has.iter().filter(|has| **has).count(), has.len()) {
            (0, _) => String::new(),
            (1, 1) => ", has the image".to_owned(),
            (there, all) if there == all => ", has the images".to_owned(),
            (there, all) => format!(", has {there} of {all} images"),
        };
        format!("{}{image}", self.factors(open))
    }

    fn factors(&self, open: u32) -> String {
        let mut text = format!("weight {}, {open} under way", self.candidate.weight);
        if let Some(load) = &self.candidate.load {
            text.push_str(&format!(", {} % free", load.free() * 100 / FULL_SHARE));
            if let Some(ms) = load.engine_ms.filter(|ms| *ms >= SLOW_MS) {
                text.push_str(&format!(", its engine takes {ms} ms to answer"));
            }
        }
        if self.candidate.is_suspect {
            text.push_str(", not responding at the moment");
        }
        text
    }

    /// `, zone a`; empty if it has no zone.
    pub(super) fn in_zone(&self) -> String {
        let preferred = if self.is_preferred { "preferred " } else { "" };
        self.candidate.zone.as_ref().map_or(String::new(), |zone| format!(", {preferred}zone {zone}"))
    }
}

/// A node in the comparison for a piece of work.
#[derive(Debug, Clone, Copy)]
pub(super) struct RankedNode<'a> {
    pub(super) node: &'a EligibleNode<'a>,
    /// Its open parts.
    pub(super) open: u32,
    /// Its penalty above the lowest penalty of all nodes.
    pub(super) penalty: u64,
}

impl RankedNode<'_> {
    /// Orders by burden, as the top of this file defines it.
    pub(super) fn cmp(&self, other: &Self) -> Ordering {
        let parts = |ranked: &Self| u128::from(2 * (u64::from(ranked.open) + 1) + ranked.penalty);
        let (mine, theirs) = (&self.node, &other.node);
        (parts(self) * u128::from(theirs.capacity))
            .cmp(&(parts(other) * u128::from(mine.capacity)))
            .then(theirs.free_total.cmp(&mine.free_total))
            .then(mine.tie_break.cmp(&theirs.tie_break))
            .then(mine.candidate.node.cmp(&theirs.candidate.node))
    }
}

/// Subtracts the lowest penalty from all: what applies to every node does not matter.
pub(super) fn above_lowest(penalties: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut penalties: Vec<u64> = penalties.collect();
    let lowest = penalties.iter().copied().min().unwrap_or(0);
    penalties.iter_mut().for_each(|penalty| *penalty -= lowest);
    penalties
}
