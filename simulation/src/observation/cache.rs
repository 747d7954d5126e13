//! What the simulated Redis clients do and see.

use serde::Serialize;

use super::{HostId, Serial};

/// Bytes of each value in [`Space::Full`], and of that namespace's share of a group.
pub const LARGE_BYTES: usize = 100_000;
pub const SHARE_BYTES: u64 = longshore_model::control::SHARE_BYTES_MIN;

/// A namespace. Each is for one promise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Space {
    /// Registers with `strong` reads, compressed and encrypted.
    Strong,
    /// Counters with `session` reads.
    Session,
    /// Registers and counters with `eventual` reads, which replicas accept without a quorum.
    Merged,
    /// Large values in one group, more than fit.
    Full,
    /// Keys that are written once, and expire.
    Brief,
}

impl Space {
    pub const ALL: [Self; 5] = [Self::Strong, Self::Session, Self::Merged, Self::Full, Self::Brief];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Strong => "strong",
            Self::Session => "session",
            Self::Merged => "merged",
            Self::Full => "full",
            Self::Brief => "brief",
        }
    }
}

/// A command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Op {
    Get,
    /// A GET after all faults and writes.
    LastGet,
    Set(Serial),
    /// A SET with a time to live in milliseconds.
    SetBrief(u64),
    Del,
    Incr,
    /// WAIT, after an INCR with this result.
    Wait(u64),
    /// DBSIZE.
    Count,
}

/// The reply to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Answer {
    Ok,
    Nil,
    /// A number, or the value with this serial.
    Number(u64),
    /// `CLUSTERDOWN`: nothing was done.
    Unavailable,
    /// No reply, or one that says so.
    Unknown,
    /// Another error, or a value that no client wrote.
    Wrong(String),
}

/// A command with its reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CacheCall {
    /// Changes when a client moves to another host without its token.
    pub session: u64,
    pub host: HostId,
    pub space: Space,
    pub key: u64,
    pub op: Op,
    pub answer: Answer,
    /// The number of the event, and its time in nanoseconds.
    pub began: (u64, u64),
    pub ended: (u64, u64),
}

impl CacheCall {
    /// Whether the command was carried out.
    pub fn is_done(&self) -> bool {
        matches!(self.answer, Answer::Ok | Answer::Nil | Answer::Number(_))
    }

    /// Whether it was answered before `later` began.
    pub fn precedes(&self, later: &Self) -> bool {
        self.is_done() && self.ended < later.began
    }

    /// What a read has found. `None`: it failed.
    pub fn found(&self) -> Option<Option<u64>> {
        match self.answer {
            Answer::Nil => Some(None),
            Answer::Number(number) => Some(Some(number)),
            _ => None,
        }
    }
}

impl std::fmt::Display for CacheCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, space, key, op, answer, began, ended, .. } = self;
        let (from, to) = (began.1 as f64 / 1e9, ended.1 as f64 / 1e9);
        write!(f, "{op:?} of {}/{key} at host {host} ({from:.3} to {to:.3} s): {answer:?}", space.name())
    }
}

/// A transaction or a script on the chain of `workload/transactions.rs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ChainCall {
    pub host: HostId,
    /// `None`: it only reads.
    pub appends: Option<Serial>,
    pub outcome: ChainOutcome,
    /// Places among the events of all calls.
    pub began: u64,
    pub ended: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum ChainOutcome {
    /// The chain before the call's own write. `last` is 0 if that is empty.
    Found {
        count: u64,
        last: Serial,
        members: u64,
    },
    NoEffect,
    Unknown,
    Wrong(String),
}
