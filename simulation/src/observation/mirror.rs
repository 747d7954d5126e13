//! What happens to a mirrored image, and what its copies hold.

use std::fmt;
use std::ops::Range;

use longshore_mirror::{CopyId, Progress, Record, Status};
use serde::Serialize;

/// What a block holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Value {
    /// The data of the write with this number. Numbers rise across all homes.
    Written(u32),
    /// Bytes that the application has not written, with their checksum.
    Other(u32),
}

/// The blocks of an image. Traces show only a digest.
#[derive(Clone, Default, PartialEq, Eq, Serialize)]
pub struct Blocks(pub Vec<Value>);

impl fmt::Debug for Blocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digest = self.0.iter().fold(0_u64, |digest, (Value::Written(word) | Value::Other(word))| {
            (digest ^ u64::from(*word)).wrapping_mul(0x100_0000_01b3)
        });
        write!(f, "{} blocks {digest:016x}", self.0.len())
    }
}

/// One copy at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CopyState {
    pub copy: CopyId,
    /// `None`: it has no process.
    pub status: Option<Status>,
    /// What reads return.
    pub cached: Blocks,
    /// What is left after a power cut that loses all unsynced writes.
    pub durable: Blocks,
}

/// The committed record and all copies at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Survey {
    pub record: Record,
    pub copies: Vec<CopyState>,
    /// The record's home is mounted, and has answered a flush of all its writes.
    pub is_idle: bool,
}

impl Survey {
    pub fn copy(&self, copy: CopyId) -> Option<&CopyState> {
        self.copies.iter().find(|state| state.copy == copy)
    }

    /// The mirror that the record's home waits for, according to its status.
    pub fn awaited_mirror(&self) -> Option<&CopyState> {
        let status = self.copy(self.record.home.copy)?.status?;
        if status.record.term != self.record.term || status.progress != Progress::Mirrored {
            return None;
        }
        self.copy(status.record.mirror?.copy)
    }
}

/// What decides how long a flush of the record's home may take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Conditions {
    pub term: u64,
    pub is_home_running: bool,
    pub is_mirror_running: bool,
    pub is_link_cut: bool,
    pub is_link_slow: bool,
    /// The home's failover is manual, or it has a majority that commits promptly.
    pub can_go_alone: bool,
}

/// An event of the profile `mirror`. Each `term` is that of the home which the application uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum MirrorEvent {
    Committed(Record),
    /// A copy has learned that it is the home. `sealed_ms`: what `seal` has told the operator who
    /// has promoted it.
    TookOver {
        term: u64,
        state: CopyState,
        sealed_ms: Option<u64>,
    },
    Mounted {
        term: u64,
        copy: CopyId,
        blocks: Blocks,
    },
    Unmounted {
        term: u64,
    },
    FormatBegan,
    FormatEnded,
    WriteBegan {
        term: u64,
        number: u32,
        blocks: Range<usize>,
    },
    Read {
        term: u64,
        first: usize,
        blocks: Blocks,
    },
    Grown {
        term: u64,
        blocks: usize,
    },
    FlushBegan {
        term: u64,
    },
    /// The oldest open flush is answered.
    Flushed {
        term: u64,
    },
    RequestFailed {
        term: u64,
        copy: CopyId,
        error: String,
    },
    DiskFailed {
        copy: CopyId,
    },
    /// Somebody else has changed or deleted its files.
    Tampered {
        copy: CopyId,
    },
    /// A copy that was tampered with equals the other one again.
    Repaired {
        copy: CopyId,
    },
    /// An operator has given up the writes that only this copy has.
    Discarded {
        copy: CopyId,
    },
    /// The connections have broken, or a bit has flipped in one.
    LinkDamaged,
    Conditions(Conditions),
    Surveyed(Survey),
}
