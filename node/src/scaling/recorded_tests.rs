//! The bytes of requests about the load of runs.

use longshore_model::scaling::{Assessment, Cause, Goal, Hold, Mean, Outlook, Reading, Sample};

use super::calls::*;
use crate::recorded::{Records, each};
use crate::wire;

fn status() -> Status {
    let assessment = Assessment {
        reading: Reading { load: 1.5, measured: 601, unknown: 602 },
        capacity: 2.5,
        percentile: 3.5,
        now: 603,
        last_hour: 604,
        forecast: Some(605),
        wanted: 606,
        cause: Cause::Now,
        copies: 607,
        to: 608,
        hold: Some(Hold::Blind),
    };
    let outlook = Some(Outlook { upper: Some(4.5), accuracy: Some(0.5), is_proven: true, data_s: 609 });
    let anomalies = vec![(610, 0.75)];
    Status { unix_ms: 611, goal: Goal::Cpu(612), assessment, outlook, wanted_since_ms: 613, anomalies }
}

#[test]
fn requests_about_loads_match_the_records() {
    let mut records = Records::beside(file!());
    let (run, means) = ("op-5-614-0".parse().unwrap(), vec![Mean { at_s: 615, load: 5.5, copies: 616 }]);
    let samples = vec![(617, Sample { load: 6.5, wanted: 618 })];
    let calls = each![
        ("call.requests", Call::Requests(vec!["id".into()])),
        ("usage", Call::Usage(vec!["id".into()])),
        ("report", Call::Report { run, load: 7.5 }),
        ("share", Call::Share(vec![(run, status(), Extent { means: 619, samples: 620 })])),
        ("exchange", Call::Exchange(run, Memory { goal: Goal::Memory(621), means: means.clone(), samples })),
        ("look", Call::Look { runs: vec![run], since_s: Some(622) }),
    ];
    records.check(calls, |call| wire::encode(call).to_vec(), wire::decode::<Call>);
    let usages = vec![("usages", Usages { incarnation: 623, at_ms: 624, used: vec![Some((625, 626))] })];
    records.check(usages, |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    let seen = vec![("seen", Seen { age_ms: 627, status: status(), means })];
    records.check(seen, |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    let holds = each![
        ("paused", Hold::Paused),
        ("stopped", Hold::Stopped),
        ("blind", Hold::Blind),
        ("starting", Hold::Starting),
        ("no-room", Hold::NoRoom),
        ("up-cooldown", Hold::UpCooldown { left_ms: 628 }),
        ("down-cooldown", Hold::DownCooldown { left_ms: 629 }),
        ("unwatched", Hold::Unwatched { left_ms: 630 }),
        ("recently-wanted", Hold::RecentlyWanted),
    ];
    records.check(holds, |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    records.finish();
}
