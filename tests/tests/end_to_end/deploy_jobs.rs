//! Jobs, health checks, hooks and shared namespaces of compose projects.

use std::path::PathBuf;
use std::time::Duration;

use longshore_tests::hosts::{Hosts, under_requests};
use longshore_tests::tools::{Tool, have};
use longshore_tests::{eventually, machine};

const WAIT: Duration = Duration::from_secs(60);
/// Commands that run until their stop signal, and then exit with 0.
const IDLE: &str = "trap 'exit 0' TERM; sleep 1000 & wait";
const SERVE: &str = "trap 'exit 0' TERM; mkdir -p /w; echo $$V > /w/index.html; httpd -f -h /w & wait";

/// A service that runs a script. `more`: further keys.
fn service(name: &str, script: &str, more: &str) -> String {
    format!(
        "  {name}: {{image: '${{IMAGE}}', command: [sh, -c, \"{script}\"], \
         deploy: {{update_config: {{monitor: 1s}}}}, {more}}}\n"
    )
}

fn project(hosts: &Hosts, name: &str, services: &[String]) -> PathBuf {
    let text = format!("services:\n{}volumes: {{d: {{}}}}\n", services.concat());
    hosts.write(&format!("{name}/compose.yaml"), &text)
}

/// The words that a script prints in a container.
fn ask(hosts: &Hosts, container: &str, script: &str) -> String {
    let output = hosts.fleet.peers[0].cli(["op", "exec", container, "sh", "-c", script]).run();
    output.stdout.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// A folder that containers on all hosts can write to, and its mount.
fn outbox(hosts: &Hosts, name: &str) -> (PathBuf, String) {
    let folder = hosts.write(&format!("{name}.out/log"), "").with_file_name("");
    (folder.clone(), format!("volumes: ['{}:/out']", folder.display()))
}

fn log(outbox: &std::path::Path) -> String {
    let text = std::fs::read_to_string(outbox.join("log")).expect("it was created");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn at_once(hosts: &Hosts, cases: &[fn(&Hosts)]) {
    std::thread::scope(|scope| {
        for case in cases {
            scope.spawn(move || case(hosts));
        }
    });
}

#[test]
fn jobs_run_once() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, mut hosts) = (machine::lock_shared(), Hosts::start("jobs"));
    at_once(&hosts, &[migration_runs_once_for_each_version, short_jobs_run_once, optional_job_may_fail]);
    job_ends_while_its_node_is_down(&mut hosts);
}

fn migration_runs_once_for_each_version(hosts: &Hosts) {
    let job = service("job", "echo ${V} >> /d/runs; sleep ${S:-0}; exit ${X:-0}", "volumes: ['d:/d']");
    let more = "volumes: ['d:/d'], depends_on: {job: {condition: service_completed_successfully}}";
    let file = project(hosts, "shop", &[job, service("app", IDLE, more)]);
    let first = hosts.deploy(0, &file).arg("--on=p1").env("V", "1").run();
    assert!(first.code == 0 && !first.stderr.contains("started again"), "{first}");
    hosts.run(0, "session move shop --to p2").ok();
    hosts.deploy(0, &file).env("V", "1").run().ok();
    assert_eq!(ask(hosts, "shop-app", "cat /d/runs"), "1", "after a move");

    let failed = hosts.deploy(0, &file).env("V", "2").env("S", "3").env("X", "4").run();
    failed.fails(1, &["rolled back", "shop-job", "exited with code 4"], &[]);
    hosts.deploy(0, &file).env("V", "1").run().ok();
    assert_eq!(ask(hosts, "shop-app", "cat /d/runs"), "1 2");
    let listed = hosts.run(0, "deploy ls");
    assert!(listed.ok().lines().any(|it| it.starts_with("shop") && it.contains(" 1/1 ")), "{listed}");
}

fn short_jobs_run_once(hosts: &Hosts) {
    let (out, mount) = outbox(hosts, "seeds");
    let jobs: Vec<String> =
        (0..16).map(|it| service(&format!("j{it}"), "echo x >> /out/log", &mount)).collect();
    hosts.deploy(2, &project(hosts, "seeds", &jobs)).run().ok();
    assert_eq!(log(&out), ["x"; 16].join(" "));
}

fn optional_job_may_fail(hosts: &Hosts) {
    let more = "depends_on: {job: {condition: service_completed_successfully, required: false}}";
    let services = [
        service("job", "exit 1", ""),
        service("app", IDLE, more),
        service("loop", "sleep 0.5", "restart: unless-stopped"),
    ];
    let deployed = hosts.deploy(0, &project(hosts, "lax", &services)).run();
    assert!(deployed.code == 0 && deployed.stderr.contains("warning: lax-job"), "{deployed}");
    assert_eq!(ask(hosts, "lax-app", "echo up"), "up");
}

/// Nothing waits for this job, so it has passed its gate like a server.
fn job_ends_while_its_node_is_down(hosts: &mut Hosts) {
    let (out, mount) = outbox(hosts, "import");
    let script = "echo run >> /out/log; until [ -e /out/end ]; do sleep 0.1; done";
    let file = project(hosts, "import", &[service("job", script, &mount), service("app", IDLE, &mount)]);
    hosts.deploy(2, &file).run().ok();
    hosts.fleet.peers[2].kill9();
    hosts.write("import.out/end", "");
    let mut wait = std::process::Command::new("docker");
    wait.arg("-H").arg(format!("unix://{}", hosts.engines.socket(2).display())).args(["wait", "import-job"]);
    assert_eq!(wait.output().expect("docker runs").stdout, b"0\n");
    hosts.fleet.peers[2].restart();
    eventually("the job to count as completed", WAIT, || {
        let mut containers = hosts.project(0, "import").services.into_iter().flat_map(|it| it.containers);
        containers.any(|it| it.name == "import-job" && it.state == "completed")
    });
    assert_eq!(log(&out), "run");

    // This one exits with 0 too, but has not chosen to.
    let started = |hosts: &Hosts| ask(hosts, "import-app", "busybox cut -d' ' -f22 /proc/1/stat");
    let before = started(hosts);
    hosts.fleet.peers[2].kill9();
    hosts.engines.stop(2).and_then(|()| hosts.engines.restart(2)).expect("the engine restarts");
    hosts.fleet.peers[2].restart();
    eventually("the server to come back", WAIT, || ![before.as_str(), ""].contains(&&*started(hosts)));
    assert_eq!(log(&out), "run");
}

#[test]
fn health_checks_hooks_and_namespaces_work_as_in_compose() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, hosts) = (machine::lock_shared(), Hosts::start("lifecycle"));
    at_once(
        &hosts,
        &[
            rare_check_is_run_early_and_a_bad_update_is_rolled_back,
            check_may_call_its_own_port_and_a_start_may_be_slow,
            hooks_surround_every_start_and_stop,
            sharers_follow_their_owner,
        ],
    );
    drain_waits_for_the_containers(&hosts);
}

fn rare_check_is_run_early_and_a_bad_update_is_rolled_back(hosts: &Hosts) {
    let more = "environment: [V], ports: ['8080:80'], healthcheck: {test: '${TEST}', interval: 1h}";
    let file = project(hosts, "rare", &[service("web", SERVE, more)]);
    hosts.deploy(0, &file).env("V", "1").env("TEST", "busybox wget -qO- http://127.0.0.1/").run().ok();
    let answers = under_requests(&[hosts.engines.address(0)], 8080, || {
        let failed = hosts.deploy(0, &file).env("V", "2").env("TEST", "no-such-program").run();
        failed.fails(1, &["rolled back", "health check"], &["start_period", "healthcheck: {disable: true}"]);
    });
    assert!(!answers.is_empty() && answers.iter().all(|it| *it == Ok("1".into())), "{answers:?}");
}

fn check_may_call_its_own_port_and_a_start_may_be_slow(hosts: &Hosts) {
    let own = format!(
        "ports: ['8081:80'], healthcheck: {{test: 'busybox wget -qO- http://{}:8081/', interval: 1s}}",
        hosts.engines.address(0)
    );
    let slow = "healthcheck: {test: '[ -e /up ]', interval: 200ms, retries: 1}";
    let services = [service("own", SERVE, &own), service("slow", &format!("sleep 3; : > /up; {IDLE}"), slow)];
    let services = services.map(|it| it.replace("monitor: 1s", "monitor: 10s"));
    hosts.deploy(0, &project(hosts, "checks", &services)).run().ok();
}

fn hooks_surround_every_start_and_stop(hosts: &Hosts) {
    let (out, mount) = outbox(hosts, "hooks");
    let more = format!(
        "{mount}, restart: always, user: '1000', \
         post_start: [{{command: 'sh -c \"echo $$W >> log; exit ${{X:-0}}\"', user: '0', working_dir: /out, \
         environment: [W=start]}}], \
         pre_stop: [{{command: [sh, -c, 'busybox grep -q CapEff.*fff /proc/self/status && echo stop >> /out/log'], user: '0', privileged: true}}]"
    );
    let file = project(hosts, "hooks", &[service("app", IDLE, &more)]);
    hosts.deploy(0, &file).run().ok();
    assert_eq!(log(&out), "start");
    ask(hosts, "hooks-app", "kill 1");
    eventually("the restart", WAIT, || log(&out) == "start start");
    hosts.run(0, "op stop hooks-app").ok();
    eventually("the stop", WAIT, || log(&out) == "start start stop");
    hosts.deploy(0, &file).env("X", "3").run().fails(
        1,
        &["rolled back", "post_start exited with code 3"],
        &[],
    );
    hosts.run(0, "deploy rm hooks").ok();
    assert_eq!(log(&out), "start start stop start stop start stop");
}

fn sharers_follow_their_owner(hosts: &Hosts) {
    let services = [
        service("vpn", IDLE, "restart: always, ports: ['8082:80']"),
        service("app", SERVE, "network_mode: 'service:vpn', environment: [V=hi]"),
    ];
    hosts.deploy(0, &project(hosts, "tunnel", &services)).arg("--on=p2").run().ok();
    let namespace = |name: &str| ask(hosts, name, "busybox cat /sys/class/net/eth0/iflink");
    let crash = || drop(ask(hosts, "tunnel-vpn", "kill 1"));
    let recreate =
        || ["stop", "start"].iter().for_each(|it| _ = hosts.run(0, &format!("op {it} tunnel-vpn")).ok());
    for restart in [&crash as &dyn Fn(), &recreate] {
        let before = namespace("tunnel-vpn");
        restart();
        eventually("both to be in a new network", WAIT, || {
            let now = namespace("tunnel-vpn");
            !now.is_empty() && now != before && now == namespace("tunnel-app")
        });
        eventually("the port to answer", WAIT, || hosts.get(0, 8082, "/") == Ok("hi".into()));
    }
}

fn drain_waits_for_the_containers(hosts: &Hosts) {
    let slow = service("app", "trap 'sleep 4; exit 0' TERM; sleep 1000 & wait", "");
    hosts.deploy(0, &project(hosts, "slow", &[slow])).arg("--on=p3").run().ok();
    hosts.run(0, "node drain p3").ok();
    let left = hosts.run(0, "op ps --on p3");
    assert!(!left.ok().contains("running"), "{left}");
}
