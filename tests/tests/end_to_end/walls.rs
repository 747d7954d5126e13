//! A container reaches the services with which it shares a network, and those that allow its
//! project.
//!
//! `scripts/soak team` runs more seeds, on one host and on three.

use std::collections::BTreeSet;
use std::time::Duration;

use longshore_tests::hosts::Hosts;
use longshore_tests::measuring::{is_benchmark, number};
use longshore_tests::tools::{Tool, have};
use longshore_tests::{eventually, machine};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::deploy_networks::{create_edge, exec, project, server};
use crate::upgrade;

const WAIT: Duration = Duration::from_secs(60);
/// Only containers that mention such a name ask the proxy.
const ASKS: &str = "environment: {ZONE: .internal}";
const PROJECTS: usize = 3;
const NETWORKS: &str = "networks: {front: {}, back: {}, edge: {external: true}}\n";

#[derive(Debug)]
struct Service {
    project: String,
    name: &'static str,
    networks: BTreeSet<&'static str>,
    allow: Vec<String>,
}

impl Service {
    fn draw(random: &mut SmallRng, projects: &[String], project: &str, name: &'static str) -> Self {
        let mut networks = BTreeSet::from([["front", "back"][random.random_range(0..2)]]);
        networks.extend(["back", "edge"].into_iter().filter(|_| random.random_bool(0.25)));
        let allow = projects.iter().filter(|it| *it != project && random.random_bool(0.3)).cloned().collect();
        Self { project: project.to_owned(), name, networks, allow }
    }

    fn text(&self) -> String {
        let (networks, allow) = (Vec::from_iter(&self.networks), &self.allow);
        server(
            self.name,
            &format!("{ASKS}, expose: [8000], networks: {networks:?}, x-longshore: {{allow: {allow:?}}}"),
        )
    }

    fn container(&self) -> String {
        format!("{}-{}", self.project, self.name)
    }

    /// Its name, and the address that it finds for that itself.
    fn targets(&self, hosts: &Hosts) -> [String; 2] {
        let name = format!("{}.{}.internal", self.name, self.project);
        let pinged = exec(hosts, &self.container(), &format!("ping -c1 -W1 {name}"));
        [name, pinged.split(['(', ')']).nth(1).expect("a service knows its own name").to_owned()]
    }

    fn admits(&self, client: &Self) -> bool {
        let mut shared = self.networks.intersection(&client.networks);
        shared.any(|it| *it == "edge" || self.project == client.project)
            || self.allow.contains(&client.project)
    }
}

/// The targets that answer a container. Those that are expected to get more time.
fn reached(hosts: &Hosts, container: &str, targets: &[(String, bool)]) -> BTreeSet<String> {
    let ask = |(target, is_expected): &(String, bool)| {
        let seconds = if *is_expected { 60 } else { 2 };
        format!(
            "(busybox timeout {seconds} busybox wget -qO/dev/null http://{target}:8000/ && echo {target}) & "
        )
    };
    let script = String::from_iter(targets.iter().map(ask)) + "wait";
    let said =
        hosts.fleet.peers[0].cli(["op", "exec", container, "sh", "-c", &script]).timeout(2 * WAIT).run();
    said.ok().lines().map(str::to_owned).collect()
}

/// Returns how many names and addresses have answered, and how many have not.
fn check_fleet(hosts: &Hosts, seed: u64) -> [usize; 2] {
    let (random, mut all) = (&mut SmallRng::seed_from_u64(seed), Vec::new());
    let names = Vec::from_iter((0..PROJECTS).map(|number| format!("s{seed}n{number}")));
    for (number, name) in names.iter().enumerate() {
        let services = ["web", "db"].map(|service| Service::draw(random, &names, name, service));
        let file = project(hosts, name, &services.each_ref().map(Service::text), NETWORKS);
        // Projects on one network need one host.
        let is_on_edge = services.iter().any(|it| it.networks.contains("edge"));
        let host = if is_on_edge { 0 } else { (number + 1) % hosts.engines.count() };
        hosts.deploy(0, &file).arg(format!("--on=p{}", host + 1)).run().ok();
        all.extend(services);
    }
    let (targets, mut counts) = (Vec::from_iter(all.iter().map(|it| (it, it.targets(hosts)))), [0, 0]);
    for client in &all {
        let asked =
            targets.iter().flat_map(|(it, both)| both.clone().map(|target| (target, it.admits(client))));
        let asked = Vec::from_iter(asked);
        let expected = BTreeSet::from_iter(asked.iter().filter(|it| it.1).map(|it| it.0.clone()));
        assert_eq!(reached(hosts, &client.container(), &asked), expected, "{client:?} among {targets:#?}");
        counts = [counts[0] + expected.len(), counts[1] + asked.len() - expected.len()];
    }
    names.iter().for_each(|name| _ = hosts.run(0, &format!("deploy rm {name}")).ok());
    counts
}

#[test]
fn containers_of_random_projects_reach_their_networks_and_what_allows_them() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    for count in if is_benchmark() { vec![1, 3] } else { vec![2] } {
        let hosts = Hosts::of(count, "walls");
        (0..count.into()).for_each(|host| create_edge(&hosts, host));
        for seed in 1..=u64::from(number("LONGSHORE_SEEDS", 1)) {
            let [open, closed] = check_fleet(&hosts, seed * 10 + u64::from(count));
            println!("{count} hosts, fleet {seed}: {open} names and addresses answer, {closed} do not");
        }
    }
}

#[test]
fn upgrade_leaves_a_service_open_until_its_file_says_whom_it_allows() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut hosts =
        Hosts::with(1, "open", |spec| upgrade::of_release(spec, "0.16.0").with(["--api", "none"]));
    let deploy =
        |hosts: &Hosts, name, more| hosts.deploy(0, &project(hosts, name, &[server("db", more)], "")).run();
    deploy(&hosts, "billing", "expose: [8000]").ok();
    deploy(&hosts, "shop", "environment: {URL: 'http://db.billing.internal:8000'}").ok();
    deploy(&hosts, "blog", ASKS).ok();
    let before = hosts.processes();
    upgrade::upgrade(&mut hosts.fleet.peers[0]);
    upgrade::wait_formats_raised(&hosts.fleet);

    let is_as_expected = |project: &str, reaches: bool| {
        let targets = [("db.billing.internal".to_owned(), reaches)];
        reached(&hosts, &format!("{project}-db"), &targets).len() == usize::from(reaches)
    };
    let line = "x-longshore: {allow: [shop]}";
    let same = deploy(&hosts, "billing", "expose: [8000]");
    assert!(same.code == 0 && same.stderr.contains(line), "{same}");
    eventually("doctor to name the line", WAIT, || hosts.run(0, "doctor").stdout.contains(line));
    deploy(&hosts, "new", ASKS).ok();
    assert!(is_as_expected("shop", true) && is_as_expected("blog", true) && is_as_expected("new", false));

    let closed = deploy(&hosts, "billing", "expose: [8000], x-longshore: {allow: [shop]}");
    assert!(closed.code == 0 && !closed.stderr.contains("is open"), "{closed}");
    eventually("the wall to stand", WAIT, || is_as_expected("blog", false));
    assert!(is_as_expected("shop", true) && hosts.processes().is_superset(&before));
}
