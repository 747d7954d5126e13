//! Messages to read the audit logs of other nodes.

use bincode::{Decode, Encode};
use longshore_core::GroupId;
use longshore_model::audit::{ChainPart, Checked, SegmentId};

use crate::wire::{Kind, Message};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum AuditCall {
    /// Reads the node's copy of a closed segment.
    Segment(SegmentId),
    /// Where the replica of a group stands.
    Position(GroupId),
    /// Where the events after this one are, as the replica has applied the log.
    After { group: GroupId, seq: u64 },
    /// Verifies the events after number `after` up to number `until`, once the replica has applied
    /// the log entry `index`. May stop earlier.
    Check { group: GroupId, index: u64, after: u64, until: u64 },
}

/// Where a replica stands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Position {
    /// Index of the last applied log entry.
    pub(super) index: u64,
    /// Number of the last event.
    pub(super) seq: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum AuditCallReply {
    Segment(Vec<u8>),
    /// The node has no copy of the segment, or no replica of the group.
    Missing,
    Position(Position),
    /// `start`: number of the event before the first one of that part.
    After {
        start: u64,
        part: ChainPart,
    },
    Checked(Checked),
    /// The log has changed too much since the question. Ask for the position again.
    Moved,
    /// The text is for people.
    Failed(String),
}

impl Message for AuditCall {
    const KIND: Kind = Kind::Audit;
}

#[cfg(test)]
mod tests {
    use longshore_model::audit::event::EVENT_BYTES_MAX;
    use longshore_model::audit::segment::SEGMENT_BYTES;
    use longshore_raft::transport::Lane;

    use super::*;
    use crate::wire;

    #[test]
    fn calls_round_trip_and_the_largest_segment_fits() {
        let group = GroupId(7);
        for call in [
            AuditCall::Segment(SegmentId([7; 32])),
            AuditCall::Position(group),
            AuditCall::After { group, seq: 1 },
            AuditCall::Check { group, index: 1, after: 2, until: 3 },
        ] {
            wire::tests::survives(&call);
        }
        for reply in [
            AuditCallReply::Missing,
            AuditCallReply::Position(Position { index: 1, seq: 2 }),
            AuditCallReply::After { start: 1, part: ChainPart::End },
            AuditCallReply::Moved,
            AuditCallReply::Failed("why".into()),
        ] {
            wire::tests::reply_survives(&reply);
        }
        let largest = AuditCallReply::Segment(vec![255; SEGMENT_BYTES + EVENT_BYTES_MAX]);
        assert!(wire::encode_reply(&largest).len() <= Lane::Bulk.max_body_bytes());
    }
}
