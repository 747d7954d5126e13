//! Checks the encoding of build context calls and replies against that of release 0.1.0.

use super::calls::*;
use crate::recorded::{Records, each};
use crate::wire;

#[test]
fn calls_and_replies_match_the_recorded_encoding() {
    let digest = [7; 32];
    let mut records = Records::beside(file!());
    let calls = each![
        ("call.has", BuildCall::Has { digest }),
        ("call.piece", BuildCall::Piece { digest, offset: 301 }),
        ("call.doubt", BuildCall::Doubt { digest }),
    ];
    records.check(calls, |call| wire::encode(call).into(), wire::decode);
    let replies = each![
        ("reply.has", BuildReply::Has { bytes: 302 }),
        ("reply.missing", BuildReply::Missing),
        ("reply.piece", BuildReply::Piece(vec![1, 2])),
        ("reply.failed", BuildReply::Failed("why".into())),
    ];
    records.check(replies, |reply| wire::encode_reply(reply).into(), wire::decode_reply);
    records.finish();
}
