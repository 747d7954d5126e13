//! Commands on keys, and their replies.
//!
//! Replies carry no values, to stay small: a group keeps every unacknowledged reply, also in its
//! snapshots.

use bincode::{Decode, Encode};

use longshore_core::{Blob, FormatLevel};

use super::limits::TTL_MAX_MS;

/// A precondition, checked at the command's log time. An expired key counts as absent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum Condition {
    #[default]
    Always,
    IfAbsent,
    IfPresent,
    /// Compare-and-set: the key must have this version.
    IfVersion(u64),
}

impl Condition {
    /// Whether the condition holds for a key with this version (None: absent).
    pub fn holds(self, current: Option<u64>) -> bool {
        match self {
            Self::Always => true,
            Self::IfAbsent => current.is_none(),
            Self::IfPresent => current.is_some(),
            Self::IfVersion(version) => current == Some(version),
        }
    }
}

/// The lifetime that a write gives to a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum Lifetime {
    #[default]
    Forever,
    /// Keeps the previous expiry. A new key never expires.
    Keep,
    /// Expires this many milliseconds after the command's log time.
    ForMs(u64),
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum KeyCommand {
    Set {
        namespace: String,
        key: Vec<u8>,
        value: Blob,
        lifetime: Lifetime,
        condition: Condition,
    },
    /// Succeeds on an absent key if the condition holds.
    Delete {
        namespace: String,
        key: Vec<u8>,
        condition: Condition,
    },
    /// Gives an existing key a new lifetime from now on (None: it never expires). The version stays
    /// the same, because it identifies the value: renewing a key must not make another client's
    /// compare-and-set fail.
    Expire {
        namespace: String,
        key: Vec<u8>,
        ttl_ms: Option<u64>,
        condition: Condition,
    },
    /// Adds to the whole number that the value is the text of. An absent key counts as 0. The
    /// expiry stays. Since release 0.8.0.
    Add {
        namespace: String,
        key: Vec<u8>,
        by: i64,
    },
    /// Like `Expire`, depending on the present expiry. Since release 0.8.0. Since 0.22.0, a life
    /// of 0 deletes the key.
    Retime {
        namespace: String,
        key: Vec<u8>,
        ttl_ms: Option<u64>,
        when: Expiring,
    },
    /// Like `Set`, with a value that a node has compressed or encrypted. Since release 0.9.0.
    SetPacked {
        namespace: String,
        key: Vec<u8>,
        value: Blob,
        lifetime: Lifetime,
        condition: Condition,
    },
}

/// The present expiry that a [`KeyCommand::Retime`] requires. A key that never expires counts as
/// expiring after all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Expiring {
    Never,
    AtSomeTime,
    /// Before the new one.
    Earlier,
    /// After the new one.
    Later,
    /// `Later` and `AtSomeTime`. Since release 0.22.0.
    AtALaterTime,
}

impl KeyCommand {
    pub fn namespace(&self) -> &str {
        match self {
            Self::Set { namespace, .. }
            | Self::SetPacked { namespace, .. }
            | Self::Delete { namespace, .. }
            | Self::Expire { namespace, .. }
            | Self::Add { namespace, .. }
            | Self::Retime { namespace, .. } => namespace,
        }
    }

    pub fn key(&self) -> &[u8] {
        match self {
            Self::Set { key, .. }
            | Self::SetPacked { key, .. }
            | Self::Delete { key, .. }
            | Self::Expire { key, .. }
            | Self::Add { key, .. }
            | Self::Retime { key, .. } => key,
        }
    }

    /// The first format level that has the command.
    pub fn level(&self) -> FormatLevel {
        match self {
            _ if self.key().is_empty() || self.ttl_ms() > Some(TTL_MAX_MS) => FormatLevel::V0_22,
            Self::Retime { ttl_ms: Some(0), .. } | Self::Retime { when: Expiring::AtALaterTime, .. } => {
                FormatLevel::V0_22
            }
            Self::Set { .. } | Self::Delete { .. } | Self::Expire { .. } => FormatLevel::V0_1,
            Self::Add { .. } | Self::Retime { .. } => FormatLevel::V0_8,
            Self::SetPacked { .. } => FormatLevel::V0_9,
        }
    }

    fn ttl_ms(&self) -> Option<u64> {
        match self {
            Self::Set { lifetime: Lifetime::ForMs(ms), .. }
            | Self::SetPacked { lifetime: Lifetime::ForMs(ms), .. } => Some(*ms),
            Self::Expire { ttl_ms, .. } | Self::Retime { ttl_ms, .. } => *ttl_ms,
            _ => None,
        }
    }

    pub fn condition(&self) -> Condition {
        match self {
            Self::Set { condition, .. }
            | Self::SetPacked { condition, .. }
            | Self::Delete { condition, .. }
            | Self::Expire { condition, .. } => *condition,
            Self::Add { .. } | Self::Retime { .. } => Condition::Always,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum KeyReply {
    Set {
        version: u64,
        /// Version of the replaced value, unless it had expired.
        replaced: Option<u64>,
        ttl_ms: Option<u64>,
    },
    Deleted {
        /// Version of the deletion: above all earlier versions of the key, below all later ones.
        /// None if the key was absent.
        version: Option<u64>,
    },
    Expires {
        version: u64,
        ttl_ms: Option<u64>,
    },
    Added {
        version: u64,
        /// The new number.
        sum: i64,
    },
    /// The key's present expiry is not the required one, so it stays.
    NotRetimed,
}
