//! The bytes of requests about projects, as releases 0.14.0 to 0.19.0 encode them.

use longshore_core::machine::LogTime;
use longshore_core::{GroupId, NodeId};
use longshore_model::container::ContainerSpec;
use longshore_model::operations::{Origin, SubOperationId};
use longshore_model::projects::*;

use super::calls::*;
use crate::containers::projects::exits::ExitCounts;
use crate::containers::projects::{
    ContainerLog, FrontState, GroupRoutes, LogFilter, PortRemark, ProxyState, RemarkKind, RequestFilter,
    ServiceNames,
};
use crate::host::usage::{Span, StepMean};
use crate::recorded::{Records, each};
use crate::wire;

fn part() -> SubOperationId {
    SubOperationId { operation: "op-5-801-0".parse().expect("a valid id"), index: 802 }
}

fn routes() -> GroupRoutes {
    let service = ServiceRoutes {
        web: Default::default(),
        cache: Default::default(),
        name: "web".into(),
        aliases: ["www".to_owned()].into(),
        site: Default::default(),
        walls: Default::default(),
        address: Some([198, 18, 0, 1].into()),
        published: vec![Published { ip: None, port: 803, target: 804, proxy_protocol: true }],
        exposed: vec![805],
        admitted: vec![(NodeId(806), part())],
    };
    let project =
        ProjectRoutes { name: "shop".into(), services: vec![service], networks: ["net".to_owned()].into() };
    GroupRoutes { group: GroupId(7), age: (808, LogTime(809)), projects: vec![project.into()] }
}

fn seen() -> Seen {
    let container = |health| SeenContainer {
        requests: Default::default(),
        listening: Default::default(),
        knows_listening: Default::default(),
        watched_ms: Default::default(),
        undelivered: Default::default(),
        origin: Origin { sub: part(), token: 810, kept: None },
        id: "id".into(),
        created_unix_s: 0.into(),
        restarts: 0.into(),
        awaits_name: true,
        running_ms: Some(811),
        has_exited: false,
        exit_code: Some(812),
        health,
        health_limit_ms: 813,
        exposed: vec![814],
    };
    let prepared =
        [Preparation::Working("pull".into()), Preparation::Ready, Preparation::Failed("why".into())];
    let healths = [Health::Unchecked, Health::Starting, Health::Healthy, Health::Unhealthy];
    Seen { containers: healths.map(container).to_vec(), prepared: (815..).zip(prepared).collect() }
}

#[test]
fn requests_and_replies_are_encoded_as_recorded() {
    let (mut records, image) = (Records::beside(file!()), || "web:1".parse().unwrap());
    let archive = longshore_model::build::BuildContext { digest: [3; 32], bytes: 860, holder: NodeId(861) };
    let calls = each![
        ("look", Call::Look { project: "shop".into(), revision: 818 }),
        ("call.look_at_many", Call::LookAtMany([("shop".into(), 863)].into())),
        ("prepare", Call::Prepare { revision: 819, containers: vec![ContainerSpec::of(image())] }),
        ("output", Call::Output("id".into())),
        ("routes", Call::Routes(routes())),
        ("proxy", Call::Proxy),
        ("resolve", Call::Resolve { image: image(), asks_registry: true }),
        ("failing", Call::Failing("shop".into())),
        ("volumes", Call::Volumes(vec!["shop_data".into()])),
        ("paths", Call::Paths(vec!["/srv".into()])),
        ("foreign_volumes", Call::ForeignVolumes { project: "shop".into(), networks: vec!["net".into()] }),
        ("tend", Call::Tend { project: "shop".into(), stops: true }),
        (
            "survey",
            Call::Survey {
                project: "shop".into(),
                containers: vec![ContainerSpec::of(image())],
                compares: true
            }
        ),
        ("locate", Call::Locate("shop/data/d".into())),
        ("hand-over", Call::HandOver("shop".into())),
        ("restart", Call::Restart { container: "id".into(), older_than_ms: 824 }),
        ("services-down", Call::ServicesDown),
        ("call.front", Call::Front { name: "a".into(), thumbprint: "b".into() }),
        ("call.find_volumes", Call::FindVolumes(vec!["a".into()])),
        ("call.missing_subfolders", Call::MissingSubfolders { volume: "a".into(), paths: vec!["b".into()] }),
        (
            "call.compare_files",
            Call::CompareFiles { volume: "a".into(), archive: archive.clone(), detached_ms: 862 }
        ),
        ("call.add_files", Call::AddFiles { volume: "a".into(), archive, detached_ms: 862 }),
        ("call.traffic", Call::Traffic),
        ("call.usage.hour", Call::Usage { project: "shop".into(), span: Span::Hour }),
        ("call.usage.day", Call::Usage { project: "shop".into(), span: Span::Day }),
        ("call.access_log", Call::AccessLog { project: "shop".into(), count: 830 }),
        (
            "call.requests",
            Call::Requests(RequestFilter { project: "shop".into(), owner: "o".into(), count: 832 })
        ),
        (
            "call.is_same_image",
            Call::IsSameImage { old: "a:1".parse().unwrap(), new: "a:2".parse().unwrap() }
        ),
        ("call.log_copies", Call::LogCopies(vec![ContainerLog::example(1, 2)])),
        ("call.logs", Call::Logs(LogFilter { tail: Some(8), after_unix_ns: 9, ..LogFilter::default() })),
    ];
    records.check(calls, |call| wire::encode(call).to_vec(), wire::decode::<Call>);
    let proxy = ProxyState {
        conflicts: vec![("shop".into(), 820, "why".into())],
        problems: vec!["what".into()],
        remarks: Default::default(),
        is_down: true,
    };
    let remark =
        |kind| PortRemark { project: "shop".into(), kind, what: "what".into(), remedy: "how".into() };
    let remarks = [RemarkKind::Note, RemarkKind::Closed, RemarkKind::Exposed].map(remark).to_vec().into();
    let with_remarks = vec![("proxy-with-remarks", ProxyState { remarks, ..proxy.clone() })];
    records.check(with_remarks, |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    let resolved = Resolved { local_id: Some("sha256:9".into()), ..Resolved::of(Ok("sha256:8".into())) };
    let replies = vec![("replies", (seen(), proxy, resolved))];
    records.check(replies, |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    let failing = vec![("failing-reply", Failing::from([(part(), 821)]))];
    records.check(failing, |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    let down = vec![("services-down-reply", Some(ServiceNames::from([("shop".into(), "db".into())])))];
    records.check(down, |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    let site = |hold| Site {
        names: [("net".to_owned(), ["www".to_owned()].into())].into(),
        hold,
        home: Some(NodeId(822)),
        mirror: None.into(),
        standby: Some(NodeId(823)),
    };
    let with_site =
        |hold| ServiceRoutes { site: Some(site(hold)).into(), ..routes().projects[0].services[0].clone() };
    let sites = vec![("routes-with-sites", [Hold::Data, Hold::Settings, Hold::Nothing].map(with_site))];
    records.check(sites, |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    let mirrored = Site { mirror: Some(NodeId(840)).into(), ..site(Hold::Data) };
    records.check_stored(vec![("site-with-mirror", mirrored)]);
    let walls = Walls { allow: vec!["ci-*".into()], is_closed: true, is_of_new_project: false }.into();
    let walled = vec![("routes-with-walls", ServiceRoutes { walls, ..with_site(Hold::Data) })];
    records.check(walled, |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    let cache = Some(CacheRoute { password: None }).into();
    records.check_stored(vec![("routes-with-cache", ServiceRoutes { cache, ..with_site(Hold::Nothing) })]);
    let aged =
        SeenContainer { created_unix_s: 825.into(), restarts: 826.into(), ..seen().containers.remove(0) };
    records.check(
        vec![("container-with-age", aged)],
        |reply| wire::encode_reply(reply).to_vec(),
        wire::decode_reply,
    );
    records.check_stored(vec![(
        "exit-counts",
        ExitCounts { restarts: 827, failures: 828, last_code: Some(829) },
    )]);
    let web = WebRoutes { canary: Some((NodeId(831), part(), 5)), stops_first: true, ..WebRoutes::default() }
        .into();
    let counted = SeenContainer {
        requests: Requests { total: 832, answered: 833, errors: 834 }.into(),
        ..seen().containers.remove(0)
    };
    let front = FrontState { listens: true, can_hold: false, proves: true };
    records.check_stored(vec![(
        "web-replies",
        (ServiceRoutes { web, ..with_site(Hold::Data) }, counted, front),
    )]);
    let listens = SeenContainer { listening: vec![835].into(), ..seen().containers.remove(0) };
    let watched =
        SeenContainer { knows_listening: true.into(), watched_ms: Some(836).into(), ..listens.clone() };
    let undelivered = SeenContainer { undelivered: "./data/page".to_owned().into(), ..listens.clone() };
    records.check_stored(vec![("listening", listens), ("watched", watched), ("undelivered", undelivered)]);
    let mean = StepMean { steps_ago: 837, cpu_us_a_second: 838, memory_bytes: 839, requests_an_hour: 840 };
    records.check(
        vec![("usage-reply", vec![mean])],
        |reply| wire::encode_reply(reply).to_vec(),
        wire::decode_reply,
    );
    records.finish();
}
