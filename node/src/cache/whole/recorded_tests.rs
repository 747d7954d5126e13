//! Messages about whole namespaces, as release 0.22.0 encodes them.

use longshore_model::keys::{Condition, KeyCommand, KeyReply, Page, Scan};
use longshore_redis::{KeyAnswer, KeyWork, Sizes, Step, Watch, Words, Work};

use super::peers::{Call, Piece};
use super::*;
use crate::recorded::{Records, each};
use crate::wire;

fn check<T: Encode + Decode<()> + PartialEq>(records: &mut Records, values: Vec<(&str, T)>) {
    records.check(values, |it| wire::encode_reply(it).into(), wire::decode_reply);
}

#[test]
fn messages_match_the_recorded_encoding() {
    let (mut records, blob, words) =
        (Records::beside(file!()), || Blob::from(vec![1]), || Words(vec!["a".into()]));
    let piece = Piece { number: 2, is_last: true, bytes: blob() };
    let calls =
        each![("call.order", Call::Order { id: 3, piece }), ("call.more", Call::More { id: 4, number: 5 })];
    records.check(calls, |call| wire::encode(call).into(), wire::decode);
    let ticket = Ticket { sender: 6, number: 7, is_repeated: true };
    check(
        &mut records,
        vec![(
            "order",
            Order { namespace: "ns".into(), ticket, timeout_ms: 8, request: Request::Tidy.into() },
        )],
    );
    let requests = each![
        (
            "request.run",
            Request::Run(vec![Unit { work: Work::Sizes, database: 9, is_resp3: true, keeps_reply: false }])
        ),
        ("request.freeze", Request::Freeze(10)),
        ("request.dump", Request::Dump(11)),
        ("request.restore", Request::Restore { job: 12, switch: 13, dump: blob() }),
        ("request.undo", Request::Undo { job: 14, switch: 15 }),
        ("request.tidy", Request::Tidy),
        ("request.freeze-replaced", Request::FreezeReplaced { id: 1026, switch: 1027 }),
    ];
    check(&mut records, requests);
    let answers = each![
        ("answer.done", Answer::Done(vec![blob()])),
        ("answer.elsewhere", Answer::Elsewhere(Some(NodeId(16)))),
        ("answer.unknown", Answer::Unknown),
        ("answer.refused", Answer::Refused("why".into())),
    ];
    check(&mut records, answers);
    let watched = vec![Watch { database: 17, key: blob(), exists: true, version: 18 }];
    let work = each![
        ("work.command", Work::Command(words())),
        (
            "work.transaction",
            Work::Transaction { watched, steps: vec![Step::Command(words()), Step::Answered(blob())] }
        ),
        ("work.watch", Work::Watch(words())),
        ("work.key", Work::Key(Box::new(KeyWork::Get(vec![19])))),
        ("work.sizes", Work::Sizes),
    ];
    check(&mut records, work);
    let delete = KeyCommand::Delete { namespace: "ns".into(), key: vec![20], condition: Condition::Always };
    let scan = Scan {
        namespace: "ns".into(),
        partition: None,
        prefix: vec![21],
        after: None,
        limit: 22,
        with_values: true,
    };
    check(&mut records, vec![("key.change", KeyWork::Change(delete)), ("key.scan", KeyWork::Scan(scan))]);
    let answers = each![
        ("key.found", KeyAnswer::Found(None)),
        ("key.changed", KeyAnswer::Changed(KeyReply::NotRetimed)),
        ("key.page", KeyAnswer::Page(Page { entries: Vec::new(), next: None })),
        ("key.no-string", KeyAnswer::NoString("set".into())),
    ];
    check(&mut records, answers);
    check(&mut records, vec![("sizes", Sizes { bytes: 23, keys: vec![(24, 25)] })]);
    records.finish();
}
