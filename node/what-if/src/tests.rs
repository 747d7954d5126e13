//! What the simulator has no model of: folders, images, caches, addresses, room, and limits.

use longshore_api::types::*;
use longshore_api::what_if::page;
use longshore_core::{GroupId, NodeId};
use longshore_model::container::{Attachment, NetworkSpec};
use longshore_model::projects::{Deployment, Patience, ProjectChange, set_versions};
use longshore_model::rehearsal::Rehearsal;
use longshore_model::sessions::{
    ImageCopyId, JobRequest, Member, MirrorSetting, MirroredImage, Mode, NO_LOSS_MS, Record, SessionChange,
    Task,
};

use super::sample::{application, deployment};
use super::*;

const MAX_LOSS: Option<u64> = Some(1_200_000);

/// The project `shop` is on the last host.
fn with(
    hosts: u64,
    services: &[&str],
    max_loss_ms: Option<u64>,
    change: impl FnOnce(&mut Application),
) -> Fleet {
    let mut fleet = sample::fleet(hosts);
    let mut shop = application(&fleet, deployment("shop", services, hosts), max_loss_ms);
    change(&mut shop);
    fleet.set_applications(vec![shop]);
    fleet
}

fn ask(fleet: &Fleet, nodes: &[u64], limits: &Limits) -> Forecast {
    answer(
        fleet,
        &Event { kind: WhatIfEvent::Dies, nodes: nodes.iter().copied().map(NodeId).collect(), zone: None },
        limits,
    )
    .forecasts
    .remove(0)
}

fn dies(fleet: &Fleet, nodes: &[u64]) -> Forecast {
    ask(fleet, nodes, &Limits::default())
}

fn fixes(forecast: &Forecast) -> Vec<(FindingKind, &str)> {
    forecast
        .findings
        .iter()
        .map(|it| (it.kind, it.now.as_deref().or(it.lacks.as_deref()).unwrap_or_default()))
        .collect()
}

#[test]
fn line_about_a_host_names_the_others_that_are_silent() {
    let line_while_silent = |nodes: &[u64]| {
        let mut fleet = with(3, &["db"], MAX_LOSS, |_| {});
        fleet.silent = nodes.iter().copied().map(NodeId).collect();
        host_losses(&fleet, None).remove(0).line
    };
    let first = sample::fleet(3).names([NodeId(1)]).concat();
    assert!(line_while_silent(&[1]).contains(&format!(". {first} does not respond, and counts as dead")));
    assert!(!line_while_silent(&[]).contains("respond"));
    assert!(!line_while_silent(&[3]).contains("respond"), "that is the project's own host");
}

#[test]
fn fix_is_printed_only_for_what_it_removes() {
    let points = "longshore project set shop --points every=15m,keep=24h";
    let both = &*format!("{points} --failover auto --max-loss 20m");
    let [two, three] = [2, 3].map(|hosts| dies(&with(hosts, &["db"], None, |_| {}), &[hosts]));
    assert_eq!(fixes(&three), [(FindingKind::LosesAll, both), (FindingKind::StaysDown, both)]);
    assert_eq!(
        fixes(&two),
        [
            (FindingKind::LosesAll, points),
            (FindingKind::StaysDown, "three hosts, and three replicas of each group")
        ]
    );
    let folder = dies(&with(3, &["db", "files"], None, |_| {}), &[3]);
    assert_eq!(folder.projects[0].loses_all, ["folder /srv", "volume data"]);
    assert!(fixes(&folder).iter().all(|(_, lacks)| lacks.contains("backup: true")), "{folder:?}");
}

#[test]
fn udp_ports_are_said_to_change_their_address() {
    let notes = |port: &str| {
        let mut fleet = sample::fleet(3);
        let mut dns = deployment("dns", &["db"], 3);
        dns.services[0].container.ports.push(port.parse().unwrap());
        longshore_model::projects::set_versions(&mut dns.services);
        fleet.set_applications(vec![application(&fleet, dns, MAX_LOSS)]);
        dies(&fleet, &[3]).notes.concat()
    };
    assert!(notes("53:53/udp").contains("dns gets another address for the UDP ports of db"));
    assert!(!notes("53:53").contains("UDP"));
}

#[test]
fn deploy_after_the_point_is_said_to_be_repeated() {
    let notes = |fleet| dies(&fleet, &[3]).notes.concat();
    assert!(!notes(with(3, &["db"], MAX_LOSS, |_| {})).contains("once more"));
    let deployed = with(3, &["db"], MAX_LOSS, |it| {
        it.copy.at.time.0 += 1;
        let next = Deployment { after: 1, ..deployment("shop", &["db", "web"], 3) };
        it.copy.change(ProjectChange::Deploy(Box::new(next))).unwrap();
    });
    assert!(notes(deployed).contains("shop may stop once more after its failover, to repeat deploy 2"));
}

#[test]
fn clock_that_is_ahead_raises_the_bound_and_keeps_the_schedule() {
    let [right, ahead] = [0, 1_000_000].map(|ms| {
        dies(&with(3, &["db"], MAX_LOSS, |it| it.copy.unix_ms += ms), &[3]).projects[0].loss_max_ms.unwrap()
    });
    assert_eq!(ahead, right + 1_000_000);
}

#[test]
fn new_point_is_no_fix_for_a_clock_that_is_ahead() {
    let [right, ahead, far] = [0, 50_000, 1_000_000]
        .map(|ms| dies(&with(3, &["db"], Some(940_000), |it| it.copy.unix_ms += ms), &[3]));
    assert_eq!(fixes(&right), []);
    assert_eq!(fixes(&ahead)[0].1, "longshore project set shop --failover auto --max-loss 20m");
    assert!(fixes(&far)[0].1.ends_with("clocks that agree"), "{far:?}");
}

#[test]
fn removal_of_a_host_is_not_advised_while_it_has_the_only_data_of_another_project() {
    for (max_loss_ms, advice) in [(None, None), (MAX_LOSS, Some("longshore node rm h3"))] {
        let mut fleet = sample::fleet(3);
        let mut single = deployment("mail", &["worker"], 3);
        single.patience = Some(Patience::Endless).into();
        let shop = application(&fleet, deployment("shop", &["db"], 3), max_loss_ms);
        fleet.set_applications(vec![application(&fleet, single, None), shop]);
        let findings = dies(&fleet, &[3]).findings;
        let finding = findings.iter().find(|it| it.project.as_deref() == Some("mail")).unwrap();
        assert_eq!(finding.afterwards.as_deref(), advice);
    }
}

/// Lets an application on h3 allow no loss, and gives it a mirror.
fn add_mirror(application: &mut Application, mirror: u64, mode: Mode, in_sync: bool) {
    let member = |node| Member { node, copy: ImageCopyId(node) };
    let copy = &application.copy;
    let mut session = copy.session().unwrap().clone();
    session.failover.as_mut().unwrap().max_loss_ms = NO_LOSS_MS;
    *session.backup.settings.mirror = Some(MirrorSetting::default());
    session.volumes.insert("data".to_owned(), "data".to_owned());
    session.mirroring.images.push(MirroredImage {
        record: Record { mirror: Some(member(mirror)), in_sync, ..Record::new(3, member(3), mode) },
        size_bytes: 1 << 30,
        volumes: session.volumes.clone(),
        since: copy.at.time,
        since_ms: 0,
        faults: [].into(),
        is_spare: false.into(),
        superseded: None,
    });
    let runs = copy.runs().cloned().collect();
    application.copy =
        Rehearsal { at: copy.at, ..Rehearsal::new(session, copy.project().cloned(), runs, copy.at.time) };
}

/// `shop` runs on h3, and has its mirror on h2.
fn mirrored(mode: Mode, in_sync: bool) -> Fleet {
    with(3, &["db"], MAX_LOSS, |shop| add_mirror(shop, 2, mode, in_sync))
}

/// A project on h3 whose only service is on the network `edge`.
fn on_edge(fleet: &Fleet, name: &str, service: &str, mirror: Option<u64>) -> Application {
    let mut deployment = deployment(name, &[service], 3);
    let network = NetworkSpec { name: "edge".into(), ..NetworkSpec::default() };
    let setup = deployment.services[0].container.service.as_deref_mut().unwrap();
    setup.networks.push(Attachment { network, aliases: vec![name.into()], ..Attachment::default() });
    set_versions(&mut deployment.services);
    let max_loss = if service == "db" { MAX_LOSS } else { None };
    let mut application = application(fleet, deployment, max_loss);
    if let Some(mirror) = mirror {
        add_mirror(&mut application, mirror, Mode::Automatic, true);
    }
    application
}

#[test]
fn project_without_data_is_down_until_its_neighbour_has_failed_over() {
    let mut fleet = sample::fleet(3);
    fleet.set_applications(vec![
        on_edge(&fleet, "front", "app", None),
        on_edge(&fleet, "shop", "db", Some(2)),
    ]);
    let forecast = dies(&fleet, &[3]);
    let view = |name: &str| forecast.projects.iter().find(|it| it.name == name).unwrap();
    let [front, shop] = ["front", "shop"].map(|name| view(name).down_ms.unwrap());
    assert_eq!(view("front").hosts, ["h2"]);
    assert!(front[0] == shop[0] && front[1] >= shop[1], "{forecast:?}");
}

#[test]
fn projects_on_one_network_follow_a_mirror_or_are_said_to_part() {
    let after_the_loss = |mirror_of_blog, mirror_of_shop| {
        let mut fleet = sample::fleet(3);
        let blog = on_edge(&fleet, "blog", "db", mirror_of_blog);
        let shop = on_edge(&fleet, "shop", "db", Some(mirror_of_shop));
        fleet.set_applications(vec![blog, shop]);
        dies(&fleet, &[3])
    };
    let apart = "blog on h1 and shop on h2 are then apart, although they share the network edge.".to_owned();
    for mirror in [1, 2] {
        let forecast = after_the_loss(None, mirror);
        assert!(forecast.projects.iter().all(|it| it.hosts == [format!("h{mirror}")]), "{forecast:?}");
        assert!(!forecast.notes.iter().any(|note| note.contains("apart")));
    }
    assert!(after_the_loss(Some(1), 2).notes.contains(&apart));
}

#[test]
fn only_a_mirror_in_sync_takes_over_by_itself_and_loses_nothing() {
    let shop = |fleet: &Fleet| dies(fleet, &[3]).projects.remove(0);
    let ready = shop(&mirrored(Mode::Automatic, true));
    assert_eq!(
        (ready.comeback, ready.hosts, ready.loss_ms),
        (Comeback::ByItself, vec!["h2".to_owned()], None)
    );

    let behind = shop(&mirrored(Mode::Automatic, false));
    assert_eq!((behind.comeback, behind.loss_ms.is_some()), (Comeback::WhenYouAct, true));

    let manual = dies(&mirrored(Mode::Manual, true), &[3]);
    assert_eq!((manual.projects[0].comeback, manual.projects[0].loss_ms), (Comeback::WhenYouAct, None));
    assert_eq!(
        manual.findings[0].afterwards.as_deref(),
        Some("longshore project failover shop --confirmed-off")
    );
}

#[test]
fn standby_is_chosen_as_if_only_the_mirror_had_a_point() {
    for mirror in [1, 2] {
        let fleet = with(3, &["db"], MAX_LOSS, |shop| add_mirror(shop, mirror, Mode::Automatic, true));
        assert_eq!(*fleet.applications[0].copy.project_info().unwrap().holders, [NodeId(mirror)]);
    }
}

#[test]
fn manual_mirror_is_advised_a_failover_without_a_loss() {
    let mut fleet = mirrored(Mode::Manual, true);
    let mut shop = Application::clone(&fleet.applications[0]);
    shop.copy.change_session(SessionChange::SetFailover { max_loss_ms: None }).unwrap();
    fleet.set_applications(vec![shop]);
    assert_eq!(
        fixes(&dies(&fleet, &[3])),
        [(FindingKind::StaysDown, "longshore project set shop --failover auto --max-loss 0s")]
    );
}

#[test]
fn limits_count_for_the_worst_moment() {
    let fleet = with(3, &["db", "web"], MAX_LOSS, |_| {});
    let Forecast { verdict, projects, .. } = dies(&fleet, &[3]);
    assert_eq!(
        (verdict, projects[0].loss_ms, projects[0].loss_max_ms),
        (WhatIfVerdict::Safe, Some(0), Some(902_000))
    );
    let mut limits = Limits { max_loss_ms: Some(300_000), ..Limits::default() };
    assert_eq!(
        fixes(&ask(&fleet, &[3], &limits)),
        [(FindingKind::LosesTooMuch, "longshore project set shop --points every=4m,keep=24h")]
    );
    limits.allowed.insert("shop".into());
    assert_eq!(ask(&fleet, &[3], &limits).verdict, WhatIfVerdict::Safe);
    let tight = dies(&with(3, &["db"], Some(905_000), |_| {}), &[3]);
    assert_eq!(
        fixes(&tight),
        [(FindingKind::MayStayDown, "longshore project set shop --failover auto --max-loss 20m")]
    );
    assert_eq!(
        tight.findings[0].afterwards.as_deref(),
        Some("longshore project failover shop --confirmed-off")
    );
}

#[test]
fn lost_control_group_kills_leased_containers_on_other_hosts() {
    let forecast = dies(&with(4, &["db", "worker"], MAX_LOSS, |_| {}), &[1, 2]);
    assert_eq!(
        (&forecast.projects[0].stopped[..], &forecast.lost_groups[..]),
        (&["db".to_owned()][..], &[0, 1][..])
    );
    assert!(
        forecast.findings[0].what.contains("7 keys besides those of whole namespaces. So shop"),
        "{forecast:?}"
    );
}

#[test]
fn image_needs_a_holder_or_a_source() {
    let limits = Limits { max_down_ms: Some(60_000), ..Limits::default() };
    for (holder, source, verdict) in [
        (1, Source::User, WhatIfVerdict::Safe),
        (3, Source::User, WhatIfVerdict::Findings),
        (3, Source::Registry, WhatIfVerdict::Unknown),
        (3, Source::Build([NodeId(1)].into()), WhatIfVerdict::Unknown),
        (3, Source::Build([NodeId(3)].into()), WhatIfVerdict::Findings),
    ] {
        let supply = Supply {
            service: "worker".into(),
            what: "it".into(),
            bytes: 1,
            holders: [NodeId(holder)].into(),
            ready: [].into(),
            source,
        };
        assert_eq!(
            ask(&with(3, &["worker"], None, |it| it.supplies.push(supply)), &[3], &limits).verdict,
            verdict
        );
    }
}

#[test]
fn cache_and_floating_address_go_with_their_only_host() {
    let mut fleet = with(5, &["worker"], None, |it| _ = it.caches.insert("redis".into(), GroupId(2)));
    fleet.groups.insert(GroupId(2), Group { voters: vec![NodeId(4)], keys: 0 });
    fleet.front.float = Some(([192, 0, 2, 1].into(), NodeId(4)));
    let kinds = |fleet: &Fleet| Vec::from_iter(dies(fleet, &[4]).findings.iter().map(|it| it.kind));
    assert_eq!(
        kinds(&fleet),
        [FindingKind::NoMajority, FindingKind::NoAddress, FindingKind::LosesAll, FindingKind::StaysDown]
    );
    fleet.front.can_hold.insert(NodeId(1));
    assert!(!kinds(&fleet).contains(&FindingKind::NoAddress));
}

#[test]
fn room_is_made_by_a_move_and_is_never_assumed() {
    let mut fleet = with(3, &["worker"], None, |it| _ = it.memory_bytes.insert("worker".into(), 5 << 30));
    let shop = Application::clone(&fleet.applications[0]);
    let standby = shop.copy.project().unwrap().standby.unwrap().node.0;
    assert_eq!(fixes(&dies(&fleet, &[3])), [(FindingKind::NoRoom, "a larger host, or a further one")]);
    let blog = application(&fleet, deployment("blog", &["db"], standby), None);
    fleet.set_applications(vec![shop, Application { memory_bytes: [("db".into(), 2 << 30)].into(), ..blog }]);
    assert_eq!(fixes(&dies(&fleet, &[3]))[0].1, format!("longshore project move blog --to h{}", 3 - standby));
    assert_eq!(
        dies(&with(3, &["worker"], None, |it| it.memory_bytes.clear()), &[3]).verdict,
        WhatIfVerdict::Unknown
    );
}

#[test]
fn names_stay_text_on_the_page_and_out_of_the_scenario() {
    let mut fleet = with(4, &["db", "web"], MAX_LOSS, |_| {});
    fleet.hosts.candidates[2..]
        .iter_mut()
        .for_each(|it| (it.name, it.zone) = (format!("\"><script>{}", it.node), Some("<script>".into())));
    let text = page(&answer_for_each(&fleet, &Limits::default(), true), true).to_string();
    assert!(text.contains("zone &#60;script&#62; dies") && !text.contains("<script"), "{text}");
    assert!(!scenario(&fleet).contains("script>") && !scenario(&fleet).contains("shop"));
}

#[test]
fn schedule_for_a_limit_leaves_room_for_the_usual_wait() {
    let limits = Limits { max_loss_ms: Some(600_000), ..Limits::default() };
    let mut fleet = with(3, &["db"], None, |_| {});
    fleet.timings.values_mut().for_each(|timing| timing.is_explicit = false);
    let forecast = ask(&fleet, &[3], &limits);
    let fix = "longshore project set shop --points every=8m,keep=24h --failover auto --max-loss 10m";
    assert_eq!(fixes(&forecast)[0], (FindingKind::LosesAll, fix));
}

#[test]
fn failover_that_is_under_way_is_said_to_happen() {
    let waiting = with(3, &["db"], MAX_LOSS, |it| {
        let session = it.copy.session().unwrap();
        let request = JobRequest {
            task: Task::AutoFailover { epoch: session.epoch_at(NodeId(3)).unwrap() },
            source: session.newest().cloned(),
            target: Some(NodeId(1)),
            is_bounded: true.into(),
            may_retarget: true,
            checked: None,
        };
        it.copy.change_session(SessionChange::Begin(Box::new(request))).unwrap();
    });
    assert_eq!(dies(&waiting, &[3]).projects[0].comeback, Comeback::ByItself);
}
