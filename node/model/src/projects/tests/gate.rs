//! What the health gate requires of ports, in drains, and after an outage.

use super::*;
use crate::ingress::Route;

pub(super) fn published(service: Service, targets: &[u16]) -> Service {
    let publish =
        |(port, target): (u16, &u16)| Published { ip: None, port, target: *target, proxy_protocol: false };
    Service { published: (8_000..).zip(targets).map(publish).collect(), ..service }
}

fn routed(image: &str, port: u16) -> Service {
    let route = Route { domain: "shop.test".into(), port: Some(port), ..Route::default() };
    Service { web: Web { routes: vec![route], canary: None }.into(), ..service("web", image, 1) }
}

fn with_port(image: &str, port: u16) -> Service {
    published(service("web", image, 1), &[port])
}

fn deployed(hosts: u64, services: Vec<Service>) -> Fleet {
    let mut fleet = Fleet::new(hosts);
    assert_eq!(fleet.deploy(services), Phase::Deployed);
    fleet
}

fn first_routes(fleet: &Fleet) -> ServiceRoutes {
    fleet.info().project.routes(fleet.state.operations()).services.remove(0)
}

/// The hosts whose containers of the first service by name get connections.
fn serving(fleet: &Fleet) -> Vec<NodeId> {
    first_routes(fleet).admitted.into_iter().map(|(node, _)| node).collect()
}

fn drain_home(fleet: &mut Fleet) -> NodeId {
    let home = fleet.info().project.home.unwrap();
    fleet.states.insert(home, HostState::Leaving);
    home
}

/// Deploys a service that must fail for its port, while clients notice nothing.
fn assert_refused(fleet: &mut Fleet, service: Service, port: u16) {
    let before = first_routes(fleet);
    fleet.begin(vec![service]);
    for _ in 0..80 {
        let now = first_routes(fleet);
        assert_eq!(
            (&now.admitted, &now.published, &now.web),
            (&before.admitted, &before.published, &before.web)
        );
        fleet.rounds(1);
    }
    let project = fleet.info().project.into_inner();
    assert_eq!(project.phase, Phase::RolledBack);
    assert!(project.failure.unwrap().why.contains(&format!("does not listen on port {port} after 60 s")));
}

#[test]
fn version_that_does_not_listen_never_serves_with_or_without_a_check() {
    for web in [routed, with_port] {
        for image in ["deaf:2", "deaf:checked"] {
            assert_refused(&mut deployed(1, vec![web("web:1", LISTENED)]), web(image, LISTENED), LISTENED);
        }
    }
}

#[test]
fn wrong_port_is_refused_with_the_same_container_or_a_new_one() {
    for web in [routed, with_port] {
        for image in ["web:1", "web:2"] {
            assert_refused(&mut deployed(1, vec![web("web:1", LISTENED)]), web(image, 81), 81);
        }
    }
}

#[test]
fn old_container_serves_until_a_late_one_listens() {
    let mut fleet = deployed(1, vec![routed("web:1", LISTENED)]);
    let before = first_routes(&fleet).admitted;
    fleet.begin(vec![routed("late:2", LISTENED)]);
    fleet.rounds(44);
    assert_eq!(first_routes(&fleet).admitted, before);
    fleet.rounds(6);
    assert_eq!(fleet.running(), ["late:2 h1"]);
}

#[test]
fn ports_of_a_container_that_stops_first_are_remembered() {
    // It begins to listen after its own deploy has ended.
    let mut fleet = deployed(1, vec![published(database("late:1"), &[LISTENED])]);
    assert_eq!(fleet.deploy(vec![published(database("deaf:2"), &[LISTENED])]), Phase::RolledBack);
    assert_eq!(fleet.running(), ["late:1 h1"]);
    assert_eq!(fleet.most_at_once(), 1);
}

#[test]
fn port_that_never_had_a_listener_is_not_required() {
    let web = |image| published(service("web", image, 1), &[LISTENED, 443]);
    assert_eq!(deployed(1, vec![web("web:1")]).deploy(vec![web("web:2")]), Phase::Deployed);
}

#[test]
fn host_that_cannot_see_listeners_requires_none() {
    let mut fleet = deployed(1, vec![routed("web:1", LISTENED)]);
    fleet.adjust_seen = |seen| *seen.knows_listening = false;
    assert_eq!(fleet.deploy(vec![routed("deaf:2", LISTENED)]), Phase::Deployed);
}

#[test]
fn first_deploy_without_a_listener_succeeds_with_a_warning() {
    for (web, warning) in [
        (routed("web:1", 81), Some(81)),
        (with_port("deaf:1", LISTENED), Some(LISTENED)),
        (published(service("web", "web:1", 1), &[LISTENED, 443]), None),
    ] {
        let fleet = deployed(1, vec![web.clone()]);
        assert_eq!(fleet.seen(&fleet.info())[&NodeId(1)].containers[0].unserved_port(&web), warning);
    }
}

#[test]
fn drained_container_serves_until_its_successor_listens() {
    let mut fleet = deployed(2, vec![routed("late:1", LISTENED)]);
    let old = drain_home(&mut fleet);
    fleet.rounds(44);
    assert_eq!(serving(&fleet), [old]);
    fleet.rounds(6);
    assert_eq!(serving(&fleet), [NodeId(old.0 % 2 + 1)]);
    assert!(fleet.plan().is_idle);
}

#[test]
fn successor_that_fails_holds_up_the_drain_until_the_old_host_is_lost() {
    let mut fleet = deployed(2, vec![routed("web:1", LISTENED)]);
    let old = drain_home(&mut fleet);
    fleet.adjust_seen = |seen| {
        if seen.running_ms < Some(100 * STEP_MS) {
            seen.listening.clear();
        }
    };
    fleet.rounds(80);
    assert_eq!(serving(&fleet), [old]);
    assert!(fleet.plan().waits["web"].starts_with(&format!("stays on h{}", old.0)));

    fleet.states.insert(old, HostState::Lost);
    fleet.rounds(3);
    assert_eq!(serving(&fleet), [NodeId(old.0 % 2 + 1)]);
}

#[test]
fn drained_container_stays_for_those_that_depend_on_it() {
    let mut fleet = deployed(2, vec![service("db", "db:1", 1), after_db(routed("late:1", LISTENED))]);
    let old = drain_home(&mut fleet);
    fleet.rounds(40);
    assert!(serving(&fleet).contains(&old));
    fleet.rounds(20);
    assert!(!serving(&fleet).contains(&old));
}

#[test]
fn fleet_with_older_nodes_gets_no_step_that_they_lack() {
    let mut fleet = Fleet::new(2);
    fleet.adjust = |hosts| hosts.know_0_26 = false;
    fleet.deploy(vec![routed("web:1", LISTENED)]);
    drain_home(&mut fleet);
    assert!(fleet.info().project.listened.is_empty());
    assert!(ProjectChange::Steps { edits: 0, steps: fleet.plan().steps }.level() < FormatLevel::V0_26);
}

#[test]
fn deploy_during_an_outage_succeeds_once_the_host_is_back() {
    let mut fleet = deployed(1, vec![database("db:1")]);
    let home = fleet.lose_home();
    assert_eq!(fleet.deploy(vec![database("db:1")]), Phase::Deploying);

    let restart = (Rehearsal::id_of(&fleet.info().runs[0].copies[0]), fleet.at.time);
    fleet.restarts.push(restart);
    fleet.states.insert(home, HostState::Ready);
    fleet.adjust_seen = |seen| {
        seen.has_exited = true;
        *seen.watched_ms = seen.running_ms;
    };
    fleet.rounds(15);
    assert_eq!(fleet.info().project.phase, Phase::Deployed);
}
