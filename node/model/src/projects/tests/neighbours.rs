//! A project among others on its network.

use super::*;
use crate::container::{Attachment, NetworkSpec};

/// As release 0.15.0 deploys it.
fn on_edge(mut service: Service) -> Service {
    let network = NetworkSpec { name: "edge".into(), is_external: true, ..NetworkSpec::default() };
    let attachment = Attachment { network, aliases: vec![service.name.clone()], ..Attachment::default() };
    service.container.service.as_deref_mut().unwrap().networks.push(attachment);
    Service { stays_home: Some(true).into(), ..service }
}

fn neighbour(name: &str, networks: &[&str], hold: Hold, home: u64) -> Neighbour {
    let networks = networks.iter().map(|name| name.to_string()).collect();
    Neighbour { name: name.into(), networks, hold, home: Some(NodeId(home)), mirror: None, standby: None }
}

fn beside(neighbours: Vec<Neighbour>, service: Service) -> Fleet {
    let mut fleet = Fleet { neighbours, ..Fleet::new(4) };
    assert_eq!(fleet.deploy(vec![service]), Phase::Deployed);
    fleet
}

#[test]
fn replicas_go_where_data_is_and_wait_for_its_host() {
    for home in 1..=4 {
        let proxy = neighbour("a-proxy", &["edge", "inner"], Hold::Nothing, 1);
        let all = vec![proxy, neighbour("wiki", &["inner"], Hold::Data, home)];
        let mut fleet = beside(all, on_edge(service("web", "web:1", 2)));
        let there = |home| vec![format!("web:1 h{home}"); 2];
        assert_eq!(fleet.running(), there(home));
        fleet.lose_home();
        assert_eq!(fleet.running(), there(home));
        assert!(fleet.plan().waits["web"].contains("stays with the project wiki"));
        fleet.neighbours[1].home = Some(NodeId(home % 4 + 1));
        fleet.rounds(5);
        assert_eq!(fleet.running(), there(home % 4 + 1));
    }
}

#[test]
fn the_first_by_name_chooses_the_next_host_and_the_standby() {
    for standby in 2..=4 {
        let standby = Some(NodeId(standby));
        let first = Neighbour { standby, ..neighbour("blog", &["edge"], Hold::Nothing, 1) };
        let mut fleet = beside(vec![first], on_edge(service("web", "web:1", 1)));
        assert_eq!(fleet.info().project.standby.map(|it| it.node), standby);
        fleet.states.insert(NodeId(1), HostState::Leaving);
        fleet.rounds(5);
        assert_eq!(fleet.running(), ["web:1 h1"]);
        fleet.neighbours[0].name = "wiki".into();
        fleet.rounds(5);
        assert_eq!(fleet.info().project.home, standby);
    }
}

#[test]
fn neither_data_nor_a_project_of_an_older_release_follows() {
    let old = Service { stays_home: None.into(), ..on_edge(service("web", "web:1", 1)) };
    for service in [on_edge(database("db:1")), old] {
        let mut fleet = beside(Vec::new(), service);
        let (before, home) = (fleet.running(), fleet.info().project.home.unwrap());
        fleet.neighbours = vec![neighbour("blog", &["edge"], Hold::Data, home.0 % 4 + 1)];
        fleet.rounds(5);
        assert_eq!(fleet.running(), before);
        let own = fleet.info().project.routes(fleet.state.operations()).neighbour().unwrap();
        assert_eq!(own.apart(&fleet.neighbours).count(), 1);
    }
}

#[test]
fn projects_with_data_rank_hosts_alike_and_those_of_each_other_first() {
    let mut all = ["blog", "shop", "wiki"].map(|name| neighbour(name, &["edge"], Hold::Data, 1));
    let ranked = |all: &[Neighbour], own: usize| {
        let mut hosts: Vec<NodeId> = (2..=9).map(NodeId).collect();
        hosts.rotate_left(own);
        all[own].rank_hosts(all, &mut hosts);
        hosts
    };
    assert_eq!([ranked(&all, 1), ranked(&all, 2)], [ranked(&all, 0), ranked(&all, 0)]);
    let last = ranked(&all, 0)[7];
    all[2].home = Some(last);
    assert_eq!(ranked(&all, 0)[0], last);
}

#[test]
fn projects_on_one_network_prefer_the_mirror_of_the_first_that_has_one() {
    for host in (2..=4).map(NodeId) {
        let mut all = ["blog", "forum", "wiki"].map(|name| neighbour(name, &["edge"], Hold::Data, 1));
        all[1].mirror = Some(host);
        all[2].mirror = Some(NodeId(5));
        for own in &all {
            let mut hosts = Vec::from_iter((2..=5).map(NodeId));
            own.rank_hosts(&all, &mut hosts);
            assert_eq!((own.shared_mirror(&all), hosts[0]), (Some(host), host));
        }

        let fleet = beside(vec![all[1].clone()], on_edge(service("web", "web:1", 1)));
        assert_eq!(fleet.info().project.standby.map(|it| it.node), Some(host));
    }
}

#[test]
fn project_is_alone_unless_another_is_on_one_of_its_networks() {
    let on = |name, networks: &[&str]| neighbour(name, networks, Hold::Nothing, 1);
    let all =
        Neighbourhood::from_iter([on("shop", &["a", "edge"]), on("blog", &["b"]), on("gate", &["edge"])]);
    assert!(all.is_alone(&on("blog", &["b", "new"])));
    assert!(!all.is_alone(&on("shop", &["a", "edge"])));
    assert!(!all.is_alone(&on("without-routes-yet", &["b"])));
}
