//! A group's whole state as encoded in a snapshot, at each format level.

use std::sync::Arc;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::Blob;
use longshore_core::format::{Format, FormatLevel};
use longshore_core::machine::LogTime;

use super::{Applied, Machine, Unreadable};
use crate::consensus::clients::ClientSessions;
use crate::consensus::codec;
use crate::consensus::types::SnapshotMeta;

/// First byte of a snapshot at level 1, the format of release 0.1.0.
pub(super) const SNAPSHOT_VERSION: u8 = 1;
/// First byte from level 2 on. A [`Format`] comes next, for versions that cannot decode the rest.
const LEVELLED_VERSION: u8 = 2;

/// Everything that a snapshot holds. It shares the machine, which cannot change meanwhile.
pub(super) struct FrozenState {
    pub(super) machine: Arc<dyn Machine>,
    meta: SnapshotMeta,
    level: FormatLevel,
    time: LogTime,
    clients: ClientSessions,
}

/// A state at one log position, which no longer shares the group's machine.
pub(super) enum Captured {
    Encoded(SnapshotMeta, Bytes),
    Copied(FrozenState),
}

impl FrozenState {
    pub(super) fn of(applied: &Applied) -> Self {
        Self {
            machine: Arc::clone(&applied.machine),
            meta: SnapshotMeta { last_log_id: applied.last, last_membership: applied.membership.clone() },
            level: applied.level,
            time: applied.time,
            clients: applied.clients.clone(),
        }
    }

    /// Does the least that lets the group's machine change again.
    pub(super) fn capture(self) -> Captured {
        if let Some(machine) = self.machine.copy_for_snapshot() {
            return Captured::Copied(Self { machine, ..self });
        }
        let (meta, data) = self.encode();
        Captured::Encoded(meta, data)
    }

    pub(super) fn encode(self) -> (SnapshotMeta, Bytes) {
        let machine = self.machine.snapshot(self.level).into();
        (self.meta, Image { time: self.time, clients: self.clients, machine }.encode(self.level))
    }
}

#[derive(Encode, Decode)]
pub(super) struct Image {
    pub(super) time: LogTime,
    pub(super) clients: ClientSessions,
    pub(super) machine: Blob,
}

impl Image {
    pub(super) fn encode(&self, level: FormatLevel) -> Bytes {
        if level == FormatLevel::V0_1 {
            return codec::encode_versioned(SNAPSHOT_VERSION, self);
        }
        codec::encode_versioned(LEVELLED_VERSION, &(Format::from(level), self))
    }

    /// Decodes a state and its level. `known` is the highest level that this node can read.
    pub(super) fn decode(known: FormatLevel, bytes: &[u8]) -> Result<(FormatLevel, Self), Unreadable> {
        let damaged = |error: codec::CodecError| Unreadable::Damaged(error.to_string());
        if bytes.first() != Some(&LEVELLED_VERSION) {
            let image = codec::decode_versioned(SNAPSHOT_VERSION, bytes).map_err(damaged)?;
            return Ok((FormatLevel::V0_1, image));
        }
        let format: Format = codec::decode_front(LEVELLED_VERSION, bytes).map_err(damaged)?;
        if format.level > known {
            return Err(Unreadable::Newer(format.release));
        }
        let (format, image): (Format, Self) =
            codec::decode_versioned(LEVELLED_VERSION, bytes).map_err(damaged)?;
        Ok((format.level, image))
    }
}
