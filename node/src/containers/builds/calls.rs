//! Messages to fetch build contexts from other nodes.

use bincode::{Decode, Encode};
use bytes::Bytes;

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

/// The encoding of [`BuildReply::Piece`] before its chunk: the variant and the length.
pub(super) const PIECE_HEADER_BYTES: usize = 12;

fn piece_header(chunk_bytes: usize) -> Vec<u8> {
    [&2_u32.to_le_bytes()[..], &(chunk_bytes as u64).to_le_bytes()].concat()
}

/// Encodes a [`BuildReply::Piece`] without a copy. `reply` has room for the header, then the chunk.
pub(super) fn encode_piece(mut reply: Vec<u8>) -> Bytes {
    let (header, chunk) = reply.split_at_mut(PIECE_HEADER_BYTES);
    header.copy_from_slice(&piece_header(chunk.len()));
    reply.into()
}

/// The chunk of a [`BuildReply::Piece`], without a copy. `None` for any other reply.
pub(super) fn decode_piece(reply: &Bytes) -> Option<Bytes> {
    let (header, chunk) = reply.split_at_checked(PIECE_HEADER_BYTES)?;
    (header == piece_header(chunk.len())).then(|| reply.slice_ref(chunk))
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
    fn piece_without_a_copy_has_the_usual_encoding() {
        let usual = wire::encode_reply(&BuildReply::Piece(vec![7, 8]));
        assert_eq!(encode_piece([&[0; PIECE_HEADER_BYTES][..], &[7, 8]].concat()), usual);
        assert_eq!(decode_piece(&usual).unwrap(), [7, 8][..]);
        assert_eq!(decode_piece(&usual.slice(..usual.len() - 1)), None);
        assert_eq!(decode_piece(&wire::encode_reply(&BuildReply::Failed("no".into()))), None);
    }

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
