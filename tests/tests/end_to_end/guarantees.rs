//! The promises of `docs/guarantees.md`, on real hosts.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use longshore_tests::cli::Cli;
use longshore_tests::hosts::Hosts;
use longshore_tests::measuring::number;
use longshore_tests::peer::Start;
use longshore_tests::protected::start_guard;
use longshore_tests::tools::{Tool, have};
use longshore_tests::wait::pause;
use longshore_tests::{eventually, machine};
use rustix::process::{Signal, kill_process};

use crate::deploy::server;

const WAIT: Duration = Duration::from_secs(60);
/// Longer than a lease, and than the fleet waits for its end.
const AFTER_A_LEASE: Duration = Duration::from_secs(12);

/// A project whose service `db` answers with its version, its secret, and the note in its volume.
pub(super) struct Shop {
    name: String,
    port: u16,
    file: PathBuf,
}

impl Shop {
    pub(super) fn deploy(hosts: &Hosts, number: u16, home: usize) -> Self {
        let (name, port) = (format!("shop{number}"), 8080 + number);
        let says = "busybox ln -sf /data/note /w/note; echo $$VERSION $$(cat /run/secrets/pw)";
        let more = format!(
            "    ports: ['{port}:80']\n    volumes: ['data:/data']\n    environment: [VERSION]\n    secrets: [pw]\n"
        );
        let rest = "volumes: {data: {}}\nsecrets: {pw: {environment: PW}}\n";
        let file = hosts.write(
            &format!("{name}/compose.yaml"),
            &format!("services:\n{}{rest}", server("db", says, &more)),
        );
        let shop = Self { name, port, file };
        shop.update(hosts, home, "1").arg(format!("--on=p{}", home + 1)).run().ok();
        shop.write(hosts, home, "kept");
        shop
    }

    pub(super) fn update(&self, hosts: &Hosts, through: usize, version: &str) -> Cli {
        hosts.deploy(through, &self.file).env("VERSION", version).env("PW", "s3cr3t")
    }

    pub(super) fn write(&self, hosts: &Hosts, home: usize, note: &str) {
        docker(hosts, home, &["exec", &self.container(), "sh", "-c", &format!("echo {note} > /data/note")]);
    }

    /// Its file with a second service, which has a volume of its own.
    fn with_archive(&self, says: &str) -> String {
        let archive = server("archive", says, "    volumes: ['old:/old']\n");
        let text = std::fs::read_to_string(&self.file).expect("the file exists");
        text.replace("volumes: {data: {}", &format!("{archive}volumes: {{data: {{}}, old: {{}}"))
    }

    fn container(&self) -> String {
        format!("{}-db", self.name)
    }

    fn started(&self, hosts: &Hosts, home: usize) -> String {
        docker(
            hosts,
            home,
            &["inspect", "--format", "{{.State.Status}} {{.State.StartedAt}}", &self.container()],
        )
    }

    #[track_caller]
    pub(super) fn await_answer(&self, hosts: &Hosts, through: usize, version: &str, note: &str) {
        let answers = || ["/", "/note"].map(|path| hosts.get(through, self.port, path));
        let expected = [Ok(format!("{version} s3cr3t")), Ok(note.to_owned())];
        eventually(&format!("{} to answer {expected:?}", self.name), WAIT, || answers() == expected);
    }
}

#[track_caller]
fn docker(hosts: &Hosts, host: usize, args: &[&str]) -> String {
    let output = hosts.engines.docker(host).args(args).output().expect("docker runs");
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Waits until a command prints a text, and returns all that it prints.
#[track_caller]
fn await_text(hosts: &Hosts, host: usize, words: &str, text: &str) -> String {
    let mut printed = String::new();
    eventually(&format!("`{words}` to say {text:?}"), WAIT, || {
        printed = hosts.run(host, words).stdout;
        printed.contains(text)
    });
    printed
}

fn lose(hosts: &mut Hosts, host: usize) {
    hosts.set_link(host, false);
    hosts.fleet.peers[host].kill9();
}

#[test]
fn survivor_of_two_hosts_lists_and_restores_all_points_with_the_printed_command() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    // Only the first has a vote, and it has all groups.
    for (lost, left) in [(0, 1), (1, 0)] {
        let mut hosts = Hosts::of(2, "two-hosts");
        let _guards: Vec<_> = hosts.fleet.peers.iter().map(start_guard).collect();
        hosts.fleet.wait_ring_settled();
        let count = number("LONGSHORE_PROJECTS", 3) as u16;
        let shops: Vec<Shop> = (0..count).map(|number| Shop::deploy(&hosts, number, lost)).collect();
        let refused = hosts.run(left, "session set shop0 --points every=1h --failover auto --max-loss 2h");
        refused.fails(1, &["needs three hosts"], &[]);
        shops.iter().for_each(|shop| _ = hosts.run(left, &format!("point create {}", shop.name)).ok());
        lose(&mut hosts, lost);

        let hint = if lost == 0 { "recover apply --failover" } else { "project failover shop0" };
        await_text(&hosts, left, "status", &format!("longshore {hint}"));
        for shop in &shops {
            assert_eq!(hosts.run(left, &format!("point ls {} -q", shop.name)).ok().lines().count(), 1);
        }
        let listed = hosts.run(left, "deploy ls");
        assert_eq!(listed.code == 4, lost == 0, "{listed}");
        assert!(shops.iter().all(|it| listed.stdout.contains(&it.name)), "{listed}");
        let recovered = hosts.run(left, "recover apply --failover --yes");
        assert!(recovered.ok().contains("shop0 runs on"), "{recovered}");
        assert!(!recovered.stdout.contains("project undo"), "the removed host cannot return: {recovered}");
        shops.iter().for_each(|shop| shop.await_answer(&hosts, left, "1", "kept"));
        shops[0].update(&hosts, left, "2").run().ok();
        shops[0].await_answer(&hosts, left, "2", "kept");
    }
}

#[test]
fn host_without_a_quorum_restarts_its_containers_also_after_a_reboot() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, mut hosts) = (machine::lock_shared(), Hosts::start("alone"));
    let (shop, stopped) = (Shop::deploy(&hosts, 0, 2), Shop::deploy(&hosts, 1, 2));
    hosts.run(0, "op stop shop1-db").ok();
    let notes = hosts.fleet.peers[2].spec.data_dir.join("wanted");
    eventually("one container to be noted", WAIT, || notes.read_dir().is_ok_and(|all| all.count() == 1));
    [0, 1].into_iter().for_each(|host| lose(&mut hosts, host));

    docker(&hosts, 2, &["kill", &shop.container()]);
    shop.await_answer(&hosts, 2, "1", "kept");

    let format = "{{range .Mounts}}{{if eq .Destination \"/run/secrets/pw\"}}{{.Source}}{{end}}{{end}}";
    let secret = docker(&hosts, 2, &["inspect", "--format", format, &shop.container()]);
    hosts.fleet.peers[2].kill9();
    hosts.fleet.peers[2]
        .proxies()
        .into_iter()
        .for_each(|it| kill_process(it, Signal::KILL).expect("it runs"));
    hosts.engines.stop(2).expect("the engine stops");
    std::fs::remove_file(secret).expect("a reboot empties the memory");
    hosts.engines.restart(2).expect("the engine starts");
    let watch = longshore_tests::wait::Stopwatch::start();
    hosts.fleet.peers[2].respawn(&Start::Run);
    shop.await_answer(&hosts, 2, "1", "kept");
    println!("it serves {:?} after the engine's start", watch.elapsed());
    assert!(stopped.started(&hosts, 2).starts_with("exited"));
    assert!(await_text(&hosts, 2, "status", "none known").contains("recover plan"));
    assert_eq!(hosts.run(2, "exec shop0 db cat /data/note").ok(), "kept\n");
    hosts.run(2, "logs shop0 db").ok();

    docker(&hosts, 2, &["rm", "--force", &shop.container()]);
    await_text(&hosts, 2, "health", "containers on p3 are down or unhealthy: shop0/db");
}

#[test]
fn pruned_volume_is_named_on_every_node_and_nothing_starts_empty() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, hosts) = (machine::lock_shared(), Hosts::start("pruned"));
    let (_guard, shop) = (start_guard(&hosts.fleet.peers[2]), Shop::deploy(&hosts, 0, 2));
    hosts.run(0, "point create shop0").ok();
    let prune = |through| {
        hosts.run(through, "op stop shop0-db").ok();
        eventually("the container to stop", WAIT, || docker(&hosts, 2, &["ps", "--quiet"]).is_empty());
        docker(&hosts, 2, &["container", "prune", "--force"]);
        let volume = docker(&hosts, 2, &["volume", "ls", "--quiet", "--filter", "name=shop0_data"]);
        docker(&hosts, 2, &["volume", "rm"].into_iter().chain(volume.lines()).collect::<Vec<_>>());
    };
    prune(0);
    let said = await_text(&hosts, 0, "health", "the volume shop0_data of shop0 has vanished from p3");
    assert!(said.contains("`longshore point restore shop0 --force`"), "{said}");
    let refused = shop.update(&hosts, 0, "2").run();
    assert!(refused.code != 0 && refused.stderr.contains("has vanished"), "{refused}");
    assert!(hosts.run(0, "point create shop0").stderr.contains("has vanished"));
    hosts.run(0, "point restore shop0 --force").ok();
    shop.await_answer(&hosts, 0, "1", "kept");

    prune(1);
    hosts.run(0, "deploy rm shop0").ok();
    assert!(hosts.run(0, "point restore shop0 --dry-run").ok().contains("shop0-db"), "it needs no deploy");
    shop.update(&hosts, 0, "3").run().ok();
    assert!(hosts.get(0, shop.port, "/note").is_err(), "the user has asked for an empty volume");
    eventually("the problem to go", WAIT, || !hosts.run(1, "health").stdout.contains("vanished"));
}

#[test]
fn deploy_that_needs_a_volume_left_behind_is_refused_and_its_hint_brings_the_data_back() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, hosts) = (machine::lock_shared(), Hosts::of(2, "behind"));
    let _guards: Vec<_> = hosts.fleet.peers.iter().map(start_guard).collect();
    let shop = Shop::deploy(&hosts, 0, 0);
    let without = std::fs::read_to_string(&shop.file).expect("the file exists");
    let with = shop.with_archive("echo old");
    let deploy = |text: &str| {
        hosts.write("shop0/compose.yaml", text);
        shop.update(&hosts, 0, "1").arg("--prune").run()
    };
    deploy(&with).ok();
    docker(&hosts, 0, &["exec", "shop0-archive", "sh", "-c", "echo kept > /old/note"]);
    deploy(&without).ok();
    hosts.run(0, "session move shop0 --to p2").ok();

    let hint = "project move shop0 --to p1";
    deploy(&with).fails(1, &["shop0_old has stayed on p1"], &[hint]);

    hosts.run(0, "deploy rm shop0").ok();
    deploy(&with).fails(1, &["shop0_old has stayed on p1"], &["first deploy the file without it", hint]);
    deploy(&without).ok();
    hosts.run(0, hint).ok();
    deploy(&with).ok();
    shop.await_answer(&hosts, 1, "1", "kept");
    assert_eq!(docker(&hosts, 0, &["exec", "shop0-archive", "cat", "/old/note"]), "kept");
}

#[test]
fn failover_with_one_sick_service_keeps_the_writes_of_the_others() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, mut hosts) = (machine::lock_shared(), Hosts::start("sick"));
    let (_guard, shop) = (start_guard(&hosts.fleet.peers[2]), Shop::deploy(&hosts, 0, 2));
    hosts.fleet.wait_ring_settled();
    hosts.write("shop0/compose.yaml", &shop.with_archive("test -e /old/sick && sleep 600; echo old"));
    shop.update(&hosts, 0, "1").run().ok();
    docker(&hosts, 2, &["exec", "shop0-archive", "sh", "-c", "echo > /old/sick"]);
    hosts.run(0, "point create shop0").ok();
    lose(&mut hosts, 2);
    await_text(&hosts, 0, "status", "longshore project failover shop0");

    hosts.run(0, "session failover shop0 --to p1 --confirmed-off --yes --detach").ok();
    shop.await_answer(&hosts, 0, "1", "kept");
    shop.write(&hosts, 0, "new");
    let has_ended = || {
        hosts.run(0, "session inspect shop0").stdout.contains("shop0-archive on p1 fails its health check")
    };
    eventually("the failover to give up", 2 * WAIT, has_ended);
    shop.await_answer(&hosts, 0, "1", "new");
}

#[test]
fn broken_link_and_stalled_guard_kill_nothing_and_a_failover_keeps_the_last_deploy() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, mut hosts) = (machine::lock_shared(), Hosts::start("one-link"));
    let guards: Vec<_> = hosts.fleet.peers.iter().map(start_guard).collect();
    let (leader, shop) = (hosts.fleet.leader(), Shop::deploy(&hosts, 0, (hosts.fleet.leader() + 1) % 3));
    let (home, third) = ((leader + 1) % 3, (leader + 2) % 3);
    hosts.run(0, "session set shop0 --points every=1h --failover auto --max-loss 2h --wait 10s").ok();
    hosts.run(0, "point create shop0").ok();
    await_text(&hosts, 0, "session inspect shop0 --format json", "\"guarded\": true");
    let started = shop.started(&hosts, home);

    let route = |verb: &str| {
        let to = hosts.engines.address(leader).to_string();
        assert!(
            hosts
                .within(home, "ip")
                .args(["route", verb, "blackhole", &to])
                .status()
                .expect("ip runs")
                .success()
        );
    };
    route("add");
    let said = await_text(&hosts, third, "health", "is broken");
    assert!([home, leader].iter().all(|host| said.contains(&format!("p{}", host + 1))), "{said}");
    pause(AFTER_A_LEASE);
    hosts.run(leader, "point create shop0").ok();
    route("del");
    guards[home].signal(Signal::STOP);
    pause(AFTER_A_LEASE);
    guards[home].signal(Signal::CONT);
    await_text(&hosts, 0, "session inspect shop0 --format json", "\"guarded\": true");
    shop.await_answer(&hosts, third, "1", "kept");
    assert_eq!(shop.started(&hosts, home), started);

    // Without a schedule, the deploy ends with no point. The holders have the image of the old one.
    hosts.run(0, "session set shop0 --no-points").ok();
    // No point has the image of this service.
    let web = server("web", "echo", "").replace("${IMAGE}", &hosts.engines.other_small_image().to_string());
    let text = std::fs::read_to_string(&shop.file).expect("the file exists");
    hosts.write("shop0/compose.yaml", &text.replace("services:\n", &format!("services:\n{web}")));
    shop.update(&hosts, 0, "2").run().ok();
    let standby = hosts.project(0, "shop0").standby;
    shop.write(&hosts, home, "lost");
    hosts.engines.stop_registry().expect("the registry stops");
    lose(&mut hosts, home);
    hosts.run(third, "session failover shop0 --confirmed-off --yes").ok();
    shop.await_answer(&hosts, third, "2", "kept");
    assert_eq!(hosts.project(third, "shop0").host, standby);
    await_text(&hosts, third, "deploy ls", "running");
}

#[test]
fn fleet_that_is_lost_whole_returns_with_an_export_or_the_folders_of_a_holder() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, mut hosts) = (machine::lock_shared(), Hosts::of(2, "total-loss"));
    let _guard = start_guard(&hosts.fleet.peers[0]);
    let shops = [0, 1].map(|number| Shop::deploy(&hosts, number, 0));
    let [snapshot, export] =
        ["fleet.age", "shop0.point"].map(|name| hosts.fleet.sandbox.path(name).display().to_string());
    let secret =
        format!("--passphrase-file {}", hosts.write("passphrase", "correct horse battery staple").display());
    hosts.run(0, "point create shop0").ok();
    hosts.run(0, &format!("point export shop0 {export}")).ok();
    hosts.run(0, "session rm shop0 --force --yes").ok();
    hosts.run(0, &format!("snapshot save {snapshot} {secret}")).ok();
    hosts.run(0, "point create shop1").ok();
    lose(&mut hosts, 0);
    hosts.fleet.peers[1].kill9();
    hosts.fleet.peers[1]
        .proxies()
        .into_iter()
        .for_each(|it| kill_process(it, Signal::KILL).expect("it runs"));

    let mut spec = hosts.fleet.peers[1].spec.clone();
    let old = std::mem::replace(&mut spec.data_dir, hosts.fleet.sandbox.path("fresh"));
    let place = |folder: &Path| OsString::from(format!("/var/lib/longshore={}", folder.display()));
    *spec.wrapper.iter_mut().find(|word| **word == place(&old)).expect("it runs as a service") =
        place(&spec.data_dir);
    let words = format!("snapshot restore {snapshot} {secret}");
    Cli::new(words.split(' ').map(Into::into).chain(spec.args(&Start::Run).into_iter().skip(1)))
        .timeout(WAIT)
        .run()
        .ok();
    let copied = Command::new("cp")
        .arg("-a")
        .args([old.join("points"), old.join("catalog")])
        .arg(&spec.data_dir)
        .status();
    assert!(copied.expect("cp runs").success());
    hosts.fleet.peers[1] = spec.start(&Start::Run);
    hosts.run(1, &format!("point import {export}")).ok();
    // The session's name stands for its import, since it has no other point.
    hosts.run(1, "point pin shop0").ok();
    for shop in &shops {
        let hint = format!("project failover {}", shop.name);
        await_text(&hosts, 1, "status", &hint);
        hosts.run(1, &hint).fails(1, &["may still run"], &[&format!("{hint} --confirmed-off")]);
        hosts.run(1, &format!("{hint} --confirmed-off --yes")).ok();
        shop.await_answer(&hosts, 1, "1", "kept");
    }
}

#[test]
fn death_of_a_node_starts_no_second_worker_and_a_manual_project_waits_for_the_operator() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, mut hosts) = (machine::lock_shared(), Hosts::start("twice"));
    for (name, failover) in [("usual", "auto"), ("single", "manual")] {
        let text =
            format!("x-longshore: {{failover: {failover}}}\nservices:\n{}", server("worker", "echo", ""));
        hosts.deploy(0, &hosts.write(&format!("{name}/compose.yaml"), &text)).arg("--on=p3").run().ok();
    }
    let elsewhere =
        |hosts: &Hosts| [0, 1].map(|host| docker(hosts, host, &["ps", "--format", "{{.Names}}"])).concat();
    hosts.fleet.peers[2].kill9();
    pause(Duration::from_secs(6));
    assert_eq!(elsewhere(&hosts), "", "the proxy of p3 answers");

    hosts.set_link(2, false);
    eventually("the usual project to move", WAIT, || elsewhere(&hosts) == "usual-worker");
    await_text(&hosts, 0, "deploy ls", "run `longshore node rm p3`");
    await_text(&hosts, 0, "status", "incident: p3 does not respond, and 1 project is down");
    assert_eq!(elsewhere(&hosts), "usual-worker");
    hosts.run(0, "node rm p3 --yes").ok();
    eventually("the manual project to move", WAIT, || elsewhere(&hosts).contains("single-worker"));
}
