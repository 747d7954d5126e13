//! Messages to fetch build contexts from other nodes.

use bincode::{Decode, Encode};

use crate::wire::{Kind, Message};

/// Size of a chunk. With its message header it fits into a message of the bulk lane.
pub(super) const CHUNK_BYTES: u32 = 512 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum BuildCall {
    /// Asks whether the node has a context.
    Has { digest: [u8; 32] },
    /// Reads a chunk of a context: [`CHUNK_BYTES`], or less at its end.
    Piece { digest: [u8; 32], offset: u64 },
    /// The context arrived damaged. The node verifies its copy and deletes it if it is damaged.
    Doubt { digest: [u8; 32] },
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum BuildReply {
    /// The node has the context, with this size.
    Has {
        bytes: u64,
    },
    Missing,
    Piece(Vec<u8>),
    /// The text is for users.
    Failed(String),
}

impl Message for BuildCall {
    const KIND: Kind = Kind::Build;
}

#[cfg(test)]
mod tests {
    use longshore_raft::transport::Lane;

    use super::*;
    use crate::wire;

    #[test]
    fn calls_and_replies_round_trip() {
        let digest = [7; 32];
        for call in [
            BuildCall::Has { digest },
            BuildCall::Piece { digest, offset: u64::MAX },
            BuildCall::Doubt { digest },
        ] {
            wire::tests::survives(&call);
        }
        for reply in [BuildReply::Has { bytes: 9 }, BuildReply::Missing, BuildReply::Failed("why".into())] {
            wire::tests::reply_survives(&reply);
        }
        let largest = BuildReply::Piece(vec![255; CHUNK_BYTES as usize]);
        assert!(wire::encode_reply(&largest).len() <= Lane::Bulk.max_body_bytes());
    }
}
