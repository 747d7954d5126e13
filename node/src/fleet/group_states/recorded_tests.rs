//! Checks the encoding of group image calls and replies against that of release 0.2.0.

use longshore_core::GroupId;

use super::calls::*;
use crate::recorded::{Records, each};
use crate::wire;

#[test]
fn calls_and_replies_match_the_recorded_encoding() {
    let mut records = Records::beside(file!());
    let calls = each![
        ("call.take", GroupImageCall::Take { group: GroupId(301), stale: true }),
        ("call.piece", GroupImageCall::Piece { image: 302, offset: 303 }),
        ("call.drop", GroupImageCall::Drop { image: 304 }),
    ];
    records.check(calls, |call| wire::encode(call).into(), wire::decode);
    let facts = GroupImageInfo { index: 305, keys: 306, key_bytes: 307 };
    let replies = each![
        ("reply.taken", GroupImageReply::Taken { image: 308, bytes: 309, facts }),
        ("reply.piece", GroupImageReply::Piece(vec![1, 2])),
        ("reply.dropped", GroupImageReply::Dropped),
        ("reply.missing", GroupImageReply::Missing),
        ("reply.busy", GroupImageReply::Busy),
        ("reply.no_quorum", GroupImageReply::NoQuorum("who".into())),
        ("reply.failed", GroupImageReply::Failed("why".into())),
    ];
    records.check(replies, |reply| wire::encode_reply(reply).into(), wire::decode_reply);
    records.finish();
}
