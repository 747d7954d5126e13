//! Messages to fetch group images from other nodes.

use bincode::{Decode, Encode};
use longshore_core::GroupId;

use crate::wire::{Kind, Message};

/// Size of a chunk. With its message header it fits into a message of the bulk lane.
pub(super) const CHUNK_BYTES: usize = 512 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum GroupImageCall {
    /// Creates an image of a group and keeps it for a while. `stale`: read the local replica
    /// without confirming its state with the group.
    Take { group: GroupId, stale: bool },
    /// Reads a chunk of an image: [`CHUNK_BYTES`], or less at its end.
    Piece { image: u64, offset: u64 },
    /// Deletes an image.
    Drop { image: u64 },
}

/// Describes the content of an image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct GroupImageInfo {
    /// The last log entry that it includes.
    pub(crate) index: u64,
    pub(crate) keys: u64,
    pub(crate) key_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum GroupImageReply {
    Taken {
        image: u64,
        bytes: u64,
        facts: GroupImageInfo,
    },
    Piece(Vec<u8>),
    Dropped,
    /// The image does not exist, or the node has no replica of the group.
    Missing,
    /// The node still keeps an image for another node.
    Busy,
    /// The group has no quorum. The text is for users.
    NoQuorum(String),
    /// The text is for users.
    Failed(String),
}

impl Message for GroupImageCall {
    const KIND: Kind = Kind::Image;
}

#[cfg(test)]
mod tests {
    use longshore_raft::transport::Lane;

    use super::*;
    use crate::wire;

    #[test]
    fn calls_and_replies_round_trip() {
        for call in [
            GroupImageCall::Take { group: GroupId(7), stale: true },
            GroupImageCall::Piece { image: 1, offset: u64::MAX },
            GroupImageCall::Drop { image: 2 },
        ] {
            wire::tests::survives(&call);
        }
        let facts = GroupImageInfo { index: 1, keys: 2, key_bytes: 3 };
        for reply in [
            GroupImageReply::Taken { image: 1, bytes: 2, facts },
            GroupImageReply::Dropped,
            GroupImageReply::Missing,
            GroupImageReply::Busy,
            GroupImageReply::NoQuorum("why".into()),
            GroupImageReply::Failed("why".into()),
        ] {
            wire::tests::reply_survives(&reply);
        }
        let largest = GroupImageReply::Piece(vec![255; CHUNK_BYTES]);
        assert!(wire::encode_reply(&largest).len() <= Lane::Bulk.max_body_bytes());
    }
}
