//! Join messages, as release 0.1.0 sent them.

use std::collections::BTreeMap;

use longshore_core::membership::NodeProfile;
use longshore_core::token::TokenId;
use longshore_core::{FleetId, NodeId, ReplicaId};

use super::join_protocol::*;
use crate::recorded::{Records, each};

#[test]
fn join_messages_are_as_recorded() {
    let profile = NodeProfile {
        name: "birch".into(),
        address: ([192, 0, 2, 1], 7400).into(),
        zone: Some("a".into()),
        region: Some("b".into()),
        labels: BTreeMap::from([("disk".into(), "ssd".into())]),
        version: "0.1.0".into(),
        weight: 301,
    };
    let (token, csr_der) = (TokenId([1, 2, 3, 4, 5]), vec![6, 7]);
    let request = JoinRequest { token, secret: [8; 20], csr_der, profile };
    let grant = JoinGrant {
        fleet: FleetId([9; 16]),
        node: NodeId(302),
        replica: ReplicaId(303),
        certificate_der: vec![10],
        authority_der: vec![11, 12],
        peers: vec![(NodeId(304), ([192, 0, 2, 2], 7401).into())],
    };
    let mut records = Records::beside(file!());
    records.check(vec![("request", request)], encode, decode);
    let message = "why".to_owned();
    let replies = each![
        ("reply.granted", JoinReply::Granted(grant)),
        ("reply.turned-away", JoinReply::TurnedAway { why: JoinRejection::Denied, message }),
    ];
    records.check(replies, encode, decode);
    let reasons = each![
        ("turned-away.denied", JoinRejection::Denied),
        ("turned-away.name", JoinRejection::Name),
        ("turned-away.invalid", JoinRejection::Invalid),
        ("turned-away.unavailable", JoinRejection::Unavailable),
    ];
    records.check(reasons, encode, decode);
    records.finish();
}
