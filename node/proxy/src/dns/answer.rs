//! Decides how a DNS query is answered. Pure.

use std::net::IpAddr;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, RData, Record, RecordType};

use crate::table::Table;

/// A service keeps its address, so this only delays the end of a name.
const TTL_S: u32 = 30;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Ignore,
    Reply(Vec<u8>),
    /// Ask the upstreams, and reply with `failure` if none answers.
    Forward {
        failure: Vec<u8>,
    },
}

pub(super) fn decide(table: &Table, client: IpAddr, query: &[u8]) -> Decision {
    try_decide(table, client, query).unwrap_or(Decision::Ignore)
}

/// Whether a query is for a service that the client may not reach.
pub(super) fn is_withheld(table: &Table, client: IpAddr, query: &[u8]) -> bool {
    let (reach, from) = (&table.reach, table.origin(client));
    let name = Message::from_vec(query).ok().and_then(|query| query.queries.first().map(name_of));
    name.is_some_and(|name| !reach.candidates(&name, from).is_empty() && reach.resolve(&name, from).is_none())
}

fn name_of(question: &Query) -> String {
    let labels: Vec<_> = question.name.iter().map(String::from_utf8_lossy).collect();
    labels.join(".").to_ascii_lowercase()
}

fn try_decide(table: &Table, client: IpAddr, query: &[u8]) -> Option<Decision> {
    let query = table.is_inside(client).then(|| Message::from_vec(query).ok())??;
    if query.metadata.message_type != MessageType::Query {
        return None;
    }
    let mut reply = Message::response(query.metadata.id, query.metadata.op_code);
    reply.metadata.recursion_desired = query.metadata.recursion_desired;
    reply.metadata.recursion_available = true;
    let ([question], OpCode::Query) = (&query.queries[..], query.metadata.op_code) else {
        reply.metadata.response_code = ResponseCode::NotImp;
        return reply.to_vec().ok().map(Decision::Reply);
    };
    reply.add_query(question.clone());
    let (name, from) = (name_of(question), table.origin(client));
    let Some(address) = table.reach.resolve(&name, from) else {
        if table.reach.is_own_name(&name, from) {
            (reply.metadata.authoritative, reply.metadata.response_code) = (true, ResponseCode::NXDomain);
            return reply.to_vec().ok().map(Decision::Reply);
        }
        reply.metadata.response_code = ResponseCode::ServFail;
        return Some(Decision::Forward { failure: reply.to_vec().ok()? });
    };
    reply.metadata.authoritative = true;
    if (question.query_type, question.query_class) == (RecordType::A, DNSClass::IN) {
        reply.add_answer(Record::from_rdata(question.name.clone(), TTL_S, RData::A(address.into())));
    }
    reply.to_vec().ok().map(Decision::Reply)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use hickory_proto::rr::Name;
    use proptest::prelude::*;

    use super::*;
    use crate::routes::{Bridge, Routes, ServiceRoutes};
    use crate::test_cases::{damaged, seeded};

    const IN_SHOP: [u8; 4] = [172, 20, 0, 2];
    const IN_BLOG: [u8; 4] = [172, 21, 0, 2];

    fn table() -> Table {
        let service = |project: &str, host| ServiceRoutes {
            project: project.into(),
            name: "my_Web".into(),
            aliases: vec![format!("www.{project}.example")],
            address: Some(Ipv4Addr::new(198, 18, 0, host)),
            ..Default::default()
        };
        let bridge = |project: &str, net| Bridge {
            project: project.into(),
            network: project.into(),
            subnet: format!("172.{net}.0.0/16"),
            gateway: [172, net, 0, 1].into(),
            uses_names: true,
        };
        let (services, bridges) = (
            vec![service("shop", 1).into(), service("blog", 2).into()],
            vec![bridge("shop", 20), bridge("blog", 21)],
        );
        Table::new(&Routes { services, bridges, ..Default::default() })
    }

    fn query(name: &str, kind: RecordType) -> Vec<u8> {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_labels(name.split('.').map(str::as_bytes)).unwrap(), kind));
        message.to_vec().unwrap()
    }

    /// The records of the reply, or `None` if the query is forwarded.
    fn answers(client: [u8; 4], name: &str, kind: RecordType) -> Option<Vec<RData>> {
        let reply = match decide(&table(), client.into(), &query(name, kind)) {
            Decision::Reply(reply) => Message::from_vec(&reply).unwrap(),
            Decision::Forward { .. } => return None,
            Decision::Ignore => panic!("{name} was ignored"),
        };
        assert_eq!((reply.metadata.id, reply.metadata.response_code), (7, ResponseCode::NoError));
        Some(reply.answers.into_iter().map(|record| record.data).collect())
    }

    #[test]
    fn names_resolve_by_project_and_others_are_forwarded() {
        for (client, name, host) in [
            (IN_SHOP, "my_web", Some(1)),
            (IN_BLOG, "MY_WEB", Some(2)),
            (IN_BLOG, "my_web.Shop", Some(1)),
            ([127, 0, 0, 1], "my_web.blog.internal", Some(2)),
            (IN_SHOP, "www.shop.example", Some(1)),
            (IN_BLOG, "www.shop.example", None),
            ([127, 0, 0, 1], "my_web", None),
            (IN_SHOP, "example.org", None),
        ] {
            let expected = host.map(|host| vec![RData::A(Ipv4Addr::new(198, 18, 0, host).into())]);
            assert_eq!(answers(client, name, RecordType::A), expected, "{name}");
            for kind in [RecordType::AAAA, RecordType::MX] {
                assert_eq!(answers(client, name, kind), host.map(|_| vec![]), "{name}");
            }
        }
    }

    #[test]
    fn unknown_names_of_a_project_do_not_leave_the_host() {
        let decision = |name| decide(&table(), IN_SHOP.into(), &query(name, RecordType::A));
        let Decision::Reply(reply) = decision("gone.Shop.internal") else { panic!("it was forwarded") };
        assert_eq!(Message::from_vec(&reply).unwrap().metadata.response_code, ResponseCode::NXDomain);
        for name in ["db.corp.internal", "gone.workshop.internal", "example.shop"] {
            assert!(matches!(decision(name), Decision::Forward { .. }), "{name}");
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn replies_are_valid_and_never_answered(bytes in damaged(query("my_web.shop", RecordType::A))) {
            prop_assert_eq!(decide(&table(), [192, 0, 2, 9].into(), &bytes), Decision::Ignore);
            if let Decision::Reply(reply) | Decision::Forward { failure: reply } =
                decide(&table(), IN_SHOP.into(), &bytes)
            {
                prop_assert!(reply[..2] == bytes[..2] && reply.len() <= 512 && Message::from_vec(&reply).is_ok());
                prop_assert_eq!(decide(&table(), IN_SHOP.into(), &reply), Decision::Ignore);
            }
        }
    }
}
