//! What the networks of projects mean for their addresses, hosts and updates.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use longshore_tests::hosts::Hosts;
use longshore_tests::protected::start_guard;
use longshore_tests::tools::{Tool, have};
use longshore_tests::{eventually, machine};

const WAIT: Duration = Duration::from_secs(60);
const EDGE: &str = "networks: {edge: {external: true}}\n";

/// A service that runs `script` until it is stopped, with the further keys `more`.
fn service(name: &str, script: &str, more: &str) -> String {
    let deploy = if more.contains("deploy:") { "" } else { "deploy: {update_config: {monitor: 1s}}," };
    let command = format!("[sh, -c, \"trap 'exit 0' TERM; ({script}) & wait\"]");
    format!("  {name}: {{image: '${{IMAGE}}', restart: always, command: {command}, {deploy} {more}}}\n")
}

/// Answers on a port that nothing declares: with `VERSION` after a moment, or with the client's address.
pub(super) fn server(name: &str, more: &str) -> String {
    let script = "mkdir -p /w/cgi-bin; echo up > /w/index.html; cd /w/cgi-bin; \
        echo 'echo; busybox sleep 0.3; echo v${VERSION:-1}' > version; echo 'echo; echo $$REMOTE_ADDR' > client; \
        busybox sed -i '1i#!/bin/sh' *; busybox chmod +x *; httpd -f -p 0.0.0.0:8000 -h /w";
    service(name, script, more)
}

/// Resolves `name` once, as nginx does, and then keeps asking that address.
fn client(name: &str, more: &str) -> String {
    let script = format!(
        "until busybox ping -c1 -W1 {name} > /ping; do :; done; a=$$(busybox awk -F'[()]' '{{print $$2; exit}}' /ping); \
         while :; do busybox timeout 3 busybox wget -qO- http://$$a:8000/cgi-bin/version || echo failed; done >> /answers"
    );
    service("front", &script, more)
}

pub(super) fn project(hosts: &Hosts, name: &str, services: &[String], rest: &str) -> PathBuf {
    hosts.write(&format!("{name}/compose.yaml"), &format!("services:\n{}{rest}", services.concat()))
}

fn on_host(hosts: &Hosts, host: usize, program: &str, words: &str) {
    let output = hosts.within(host, program).args(words.split(' ')).output().expect("it runs");
    assert!(output.status.success(), "{program} {words}: {output:?}");
}

pub(super) fn create_edge(hosts: &Hosts, host: usize) {
    let socket = hosts.engines.socket(host);
    on_host(hosts, host, "docker", &format!("-H unix://{} network create edge", socket.display()));
}

pub(super) fn exec(hosts: &Hosts, container: &str, words: &str) -> String {
    hosts.run(0, &format!("op exec {container} busybox {words}")).stdout.trim().to_owned()
}

/// Waits for `version` at a client, and returns all answers that it has had.
fn answers_until(hosts: &Hosts, container: &str, version: &str) -> BTreeSet<String> {
    let answers = || exec(hosts, container, "cat /answers");
    eventually(&format!("{container} to get {version}"), WAIT, || answers().ends_with(version));
    answers().lines().map(str::to_owned).collect()
}

/// The hosts of a service's containers.
fn hosts_of(hosts: &Hosts, project: &str, service: &str) -> BTreeSet<String> {
    let services = hosts.project(0, project).services.into_iter().filter(|it| it.name == service);
    services.flat_map(|it| it.containers).map(|it| it.node).collect()
}

fn survives_updates_behind_a_firewall(hosts: &Hosts) {
    // As under ufw, and on an engine that has not loaded br_netfilter.
    on_host(hosts, 0, "iptables", "-A INPUT -i br+ -j DROP");
    on_host(hosts, 0, "busybox", "sysctl -ew net.bridge.bridge-nf-call-iptables=0");
    let back = "networks: {back: {internal: true}}\n";
    let services = [
        server("api", "networks: {back: {aliases: [Backend]}}"),
        client("backend", "networks: [default, back]"),
    ];
    let file = project(hosts, "wall", &services, back);
    hosts.deploy(0, &file).arg("--on=p1").run().ok();
    answers_until(hosts, "wall-front", "v1");
    hosts.deploy(0, &file).env("VERSION", "2").run().ok();
    assert_eq!(answers_until(hosts, "wall-front", "v2"), ["v1", "v2"].map(str::to_owned).into());

    let address = |container, name: &str| {
        exec(hosts, container, &format!("ping -c1 {name}")).split(['(', ')']).nth(1).map(str::to_owned)
    };
    let seen = exec(hosts, "wall-front", "wget -qO- http://wall-api-1:8000/cgi-bin/client");
    assert_eq!(Some(seen), address("wall-api", "front"), "a server can know its client by name");
    assert_eq!(address("wall-api", "api"), Some(exec(hosts, "wall-api", "hostname -i")));

    let changed = project(hosts, "wall", &services, &back.replace("true", "true, labels: {a: b}"));
    let refused = hosts.deploy(0, &changed).arg("api").run();
    refused.fails(1, &["network wall_back cannot change while the service front"], &["all services"]);
    assert_eq!(hosts.project(0, "wall").revision, 2);
    let deployed = hosts.deploy(0, &changed).env("VERSION", "3").run();
    assert!(deployed.code == 0 && deployed.stderr.contains("wall_back is created anew"), "{deployed}");
    answers_until(hosts, "wall-front", "v3");
    let missing = project(
        hosts,
        "lost",
        &[server("api", ""), server("db", "networks: [x]")],
        "networks: {x: {external: true}}",
    );
    hosts.deploy(0, &missing).arg("--on=p3").run().fails(
        1,
        &["p3 lacks the external network x"],
        &["docker network create"],
    );
}

fn survives_updates_in_another_project(hosts: &Hosts) {
    create_edge(hosts, 1);
    let app =
        |more: &str| project(hosts, "app", &[server("api", &format!("networks: [edge], {more}"))], EDGE);
    hosts.deploy(1, &app("")).arg("--on=p2").run().ok();
    let front = client("far", "networks: [default, edge], external_links: ['app-api:far']");
    hosts.deploy(2, &project(hosts, "edge", &[front], EDGE)).run().ok();
    answers_until(hosts, "edge-front", "v1");
    hosts.deploy(1, &app("")).env("VERSION", "2").run().ok();
    assert_eq!(answers_until(hosts, "edge-front", "v2"), ["v1", "v2"].map(str::to_owned).into());
    // The first update has freed a lower address, which Docker gives to this container.
    hosts.deploy(1, &app("labels: {route: new}")).env("VERSION", "3").run().ok();
    answers_until(hosts, "edge-front", "v3");
    assert!(
        exec(hosts, "edge-front", "nslookup -type=a far.").contains("Name:"),
        "Docker knows the link too"
    );
}

fn finds_what_only_one_host_knows(hosts: &Hosts) {
    let three = "deploy: {replicas: 3, update_config: {monitor: 1s}}";
    let linked =
        [server("db", "network_mode: bridge"), client("sql", "network_mode: bridge, links: ['db:sql']")];
    let blind = [server("cache", ""), service("api", "sleep 999", &format!("dns_opt: ['ndots:1'], {three}"))];
    let file = project(hosts, "near", &[linked, blind].concat(), "");
    let deployed = hosts.deploy(2, &file).arg("--on=p3").run();
    assert!(deployed.code == 0 && deployed.stderr.contains("api stays on the project's host"), "{deployed}");
    assert_eq!(hosts_of(hosts, "near", "api"), ["p3".to_owned()].into());
    answers_until(hosts, "near-front", "v1");

    let agent = service("agent", "sleep 999", "dns: [127.0.0.1], depends_on: [db], deploy: {mode: global}");
    let file = project(hosts, "blind", &[server("db", ""), agent], "");
    hosts.deploy(2, &file).run().fails(2, &["agent would not find db", "`dns`"], &["mode: global"]);
}

fn serves_ranges_and_single_addresses(hosts: &Hosts) {
    let ports = format!("ports: ['8100-8109:8000', '{}:8200-8202:8000-8002']", hosts.engines.address(2));
    let web = server("web", &format!("{ports}, deploy: {{replicas: 2, update_config: {{monitor: 1s}}}}"));
    hosts.deploy(2, &project(hosts, "ports", &[web], "")).run().ok();
    assert_eq!(hosts.get(1, 8101, "/"), Ok("up".into()));
    let view = hosts.project(0, "ports");
    let range = format!("{}:8200-8202->8000-8002", hosts.engines.address(2));
    assert_eq!((&view.services[0].ports[2..], &view.problems[..]), (&[range][..], &[][..]));
    assert!(!hosts.run(1, "health").stdout.contains("port-unserved"));
}

fn shows_clients_and_names_what_keeps_them_out(hosts: &Hosts) {
    let networks = "networks: {a: {internal: true}, \
        own: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}}";
    let services = [
        server("web", "ports: ['8300:8000'], networks: [a, default]"),
        server("admin", "ports: ['8301:8000'], networks: [own]"),
    ];
    hosts.deploy(1, &project(hosts, "seen", &services, networks)).arg("--on=p2").run().ok();
    let [a, b, c, _] = hosts.engines.address(0).octets();
    for host in 0..3 {
        let url = format!("http://{}:8300/cgi-bin/client", hosts.engines.address(host));
        let seen =
            Command::new("busybox").args(["wget", "-Y", "off", "-qO-", &url]).output().expect("it runs");
        assert_eq!(String::from_utf8_lossy(&seen.stdout).trim(), format!("{a}.{b}.{c}.1"));
        assert!(hosts.get(host, 8301, "/").is_err_and(|why| why.contains("refused")));
    }
    on_host(hosts, 2, "busybox", "wget -Y off -qO- http://127.0.0.1:8301/");
    assert!(exec(hosts, "seen-web", "ip route").contains("/22 dev"), "its subnets are small");

    on_host(hosts, 2, "iptables", "-I INPUT -p tcp --dport 8300 -j DROP");
    on_host(hosts, 0, "iptables", "-I DOCKER-USER -i eth0 -p tcp -m conntrack --ctorigdstport 8300 -j DROP");
    let findings = [(2, "port-closed on p3"), (0, "port-exposed on p1")];
    for (host, finding) in findings {
        eventually(finding, WAIT, || hosts.run(host, "health").stdout.contains(finding));
    }
    let problems = hosts.project(1, "seen").problems.concat();
    assert!(problems.contains("on p3, the firewall drops connections to port 8300"), "{problems}");
}

#[test]
fn clients_keep_reaching_their_services() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, hosts) = (machine::lock_shared(), Hosts::start("names"));
    let cases = [
        survives_updates_behind_a_firewall,
        survives_updates_in_another_project,
        finds_what_only_one_host_knows,
        serves_ranges_and_single_addresses,
        shows_clients_and_names_what_keeps_them_out,
    ];
    std::thread::scope(|scope| {
        for case in cases {
            let hosts = &hosts;
            scope.spawn(move || case(hosts));
        }
    });
}

#[test]
fn projects_on_one_network_move_together() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, hosts) = (machine::lock_shared(), Hosts::start("together"));
    let _guards: Vec<_> = hosts.fleet.peers.iter().map(start_guard).collect();
    (0..3).for_each(|host| create_edge(&hosts, host));
    let with_data = |name| {
        let db = server(name, "networks: [edge], volumes: ['data:/data']");
        project(&hosts, name, &[db], &format!("{EDGE}volumes: {{data: {{}}}}\n"))
    };
    let front = client("shop", "networks: [edge], deploy: {replicas: 2, update_config: {monitor: 1s}}");
    let edge = project(&hosts, "edge", &[front], EDGE);
    hosts.deploy(0, &with_data("shop")).arg("--on=p2").run().ok();
    hosts.deploy(0, &edge).arg("--on=p1").run().fails(
        1,
        &["with shop, which is on p2"],
        &["project move shop"],
    );
    for file in [&edge, &with_data("blog")] {
        hosts.deploy(0, file).run().ok();
    }
    let are_on = |host: &str| {
        let services = [("shop", "shop"), ("blog", "blog"), ("edge", "front")];
        services
            .iter()
            .all(|(project, service)| hosts_of(&hosts, project, service) == [host.to_owned()].into())
    };
    assert!(are_on("p2"));

    let moved = hosts.run(0, "session move shop --to p3");
    assert!(moved.code == 0 && moved.stderr.contains("blog shares a network with it"), "{moved}");
    eventually("all to move", WAIT, || are_on("p3"));
    answers_until(&hosts, "edge-front.2", "v1");

    let folder = hosts.fleet.sandbox.path("logs");
    std::fs::create_dir(&folder).expect("the folder can be made");
    let logs = server("logs", &format!("networks: [edge], volumes: ['{}:/logs']", folder.display()));
    hosts.deploy(0, &project(&hosts, "logs", &[logs], EDGE)).run().ok();
    let apart = "logs on p1 and shop on p3 are apart";
    assert!(hosts.project(0, "logs").problems.iter().any(|problem| problem.contains(apart)));
    eventually("health to tell", WAIT, || hosts.run(1, "health").stdout.contains("projects-apart"));
}
