//! Positions of the nodes' logs. Peers use them to detect an outdated data folder.

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::NodeId;

use super::Lineage;
use crate::wire::{self, Kind, Message};

/// The position of the sender's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Position {
    /// Id of the sender's start.
    start: u64,
    position: u64,
}

impl Message for Position {
    const KIND: Kind = Kind::Position;
}

impl Lineage {
    /// The message with the position of this node's log, or `None` if it equals `reported`, the
    /// last position that peers were sent.
    pub(crate) fn position_update(&self, reported: &mut u64) -> Option<Bytes> {
        let position = self.log.position();
        let is_new = std::mem::replace(reported, position) != position;
        is_new.then(|| wire::encode(&Position { start: self.incarnation(), position }))
    }

    /// Records the position of a peer's log.
    pub(crate) fn record_position(&self, from: NodeId, message: &[u8]) -> Result<(), String> {
        let Position { start, position } = wire::decode(message)?;
        self.register.record_position(from, start, position);
        Ok(())
    }
}
