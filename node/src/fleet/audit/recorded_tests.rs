//! Checks the encoding of audit calls and replies against that of release 0.5.0.

use longshore_core::GroupId;
use longshore_model::audit::{ChainPart, Checked, EventRange, SegmentId};

use super::calls::*;
use crate::recorded::{Records, each};
use crate::wire;

#[test]
fn calls_and_replies_match_the_recorded_encoding() {
    let mut records = Records::beside(file!());
    let group = GroupId(301);
    let calls = each![
        ("call.segment", AuditCall::Segment(SegmentId([7; 32]))),
        ("call.position", AuditCall::Position(group)),
        ("call.after", AuditCall::After { group, seq: 302 }),
        ("call.check", AuditCall::Check { group, index: 303, after: 304, until: 305 }),
    ];
    records.check(calls, |call| wire::encode(call).into(), wire::decode);
    let lost = vec![EventRange { first: 306, last: 307 }];
    let checked = Checked { heads: Vec::new(), events: 308, faults: vec!["a".into()], lost, is_last: true };
    let replies = each![
        ("reply.segment", AuditCallReply::Segment(vec![1, 2])),
        ("reply.missing", AuditCallReply::Missing),
        ("reply.position", AuditCallReply::Position(Position { index: 309, seq: 310 })),
        ("reply.after", AuditCallReply::After { start: 311, part: ChainPart::End }),
        ("reply.checked", AuditCallReply::Checked(checked)),
        ("reply.moved", AuditCallReply::Moved),
        ("reply.failed", AuditCallReply::Failed("why".into())),
    ];
    records.check(replies, |reply| wire::encode_reply(reply).into(), wire::decode_reply);
    records.finish();
}
