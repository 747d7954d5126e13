//! The placement's view of a node.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::NodeId;

use super::super::load::{Load, MEMORY_BYTES_MAX};

/// A node with everything that placement considers.
#[derive(Debug, Clone)]
pub struct Candidate {
    pub node: NodeId,
    pub name: String,
    pub zone: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// As its engine last reported it, even if the engine is unavailable now. `None`: never
    /// reported.
    pub capacity: Option<Capacity>,
    /// `None`: not reported recently.
    pub load: Option<Load>,
    /// Whether its engine has the operation's images: one value for each piece of work, one value
    /// for all of the work, or none if the work needs no image.
    pub has: Vec<bool>,
    /// Capacity relative to other nodes; 0 counts as 1.
    pub weight: u32,
    /// Unfinished parts that are assigned to it.
    pub open: u32,
    /// Parts that were assigned a moment ago and are not yet counted in `open`.
    pub placed: u32,
    /// The failure detector suspects it: it does not respond at the moment.
    pub is_suspect: bool,
    /// Why it cannot take work now, if so: `is dead`, `has no Docker engine`.
    pub unable: Option<Ineligible>,
}

/// A node's hardware and engine, as the engine reports them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Capacity {
    pub cpus: u32,
    pub memory_bytes: u64,
    pub arch: String,
    pub capabilities: BTreeSet<String>,
}

/// Plausible maximum of a host. A larger reported value is an error.
const CPUS_MAX: u32 = 65_536;

impl Capacity {
    /// Limits all values to plausible ones.
    pub fn bounded(self) -> Self {
        Self { cpus: self.cpus.min(CPUS_MAX), memory_bytes: self.memory_bytes.min(MEMORY_BYTES_MAX), ..self }
    }
}

/// Why a node is not eligible. The text follows the node's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ineligible {
    /// It misses a requirement, or takes no work: it has no engine, or is paused.
    Unfit(String),
    /// It is unavailable at the moment: it is dead, or its engine does not respond.
    Away(String),
    /// It has not reported yet whether it meets the requirements.
    Untold(String),
}

impl Ineligible {
    pub fn why(&self) -> &str {
        match self {
            Self::Unfit(why) | Self::Away(why) | Self::Untold(why) => why,
        }
    }

    /// Whether the node may become eligible without any user action.
    pub fn may_pass(&self) -> bool {
        !matches!(self, Self::Unfit(_))
    }
}

impl Candidate {
    /// Whether this many bytes of its memory are free, as far as is known.
    pub fn has_memory(&self, bytes: u64) -> bool {
        self.load.is_none_or(|load| load.memory_bytes == 0 || load.memory_free_bytes >= bytes)
    }
}
