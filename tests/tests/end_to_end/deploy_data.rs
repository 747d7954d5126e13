//! The data of projects outside named volumes, and the take-over from Compose.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use longshore_client::api::types::ProjectState;
use longshore_tests::hosts::Hosts;
use longshore_tests::protected::start_guard;
use longshore_tests::tools::{Tool, compose, have};
use longshore_tests::{eventually, machine};
use rustix::process::Signal;

const WAIT: Duration = Duration::from_secs(90);

/// A project whose service `app` runs `script` and then waits.
fn project(hosts: &Hosts, name: &str, script: &str, more: &str) -> PathBuf {
    let text = format!(
        "services:
  app:
    image: ${{IMAGE}}
    restart: always
    environment: [VERSION, CRASH]
    command: [sh, -c, \"[ $$CRASH ] && exit 7; {script}; sleep 9999 & wait\"]
    deploy: {{update_config: {{monitor: '${{MONITOR:-1s}}'}}}}
{more}"
    );
    hosts.write(&format!("{name}/compose.yaml"), &text)
}

const ENDS: &str = "trap 'exit 0' TERM";

fn shell(hosts: &Hosts, container: &str, script: &str) -> String {
    hosts.fleet.peers[0].cli(["op", "exec", container, "sh", "-c", script]).run().stdout.trim().to_owned()
}

fn until_it_says(hosts: &Hosts, container: &str, script: &str, text: &str) {
    eventually(&format!("{container} to say {text:?}"), WAIT, || shell(hosts, container, script) == text);
}

fn until_pinned(hosts: &Hosts, name: &str, count: usize) {
    eventually("the writes to be noticed", WAIT, || hosts.project(0, name).data.len() == count);
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).expect("the file exists").trim().to_owned()
}

fn in_parallel(hosts: &Hosts, cases: &[fn(&Hosts)]) {
    std::thread::scope(|scope| cases.iter().for_each(|case| drop(scope.spawn(|| case(hosts)))));
}

#[test]
fn anonymous_volumes_and_folders_outlive_updates_moves_and_restores() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, hosts) = (machine::lock_shared(), Hosts::start("data"));
    let _guards: Vec<_> = hosts.fleet.peers.iter().map(start_guard).collect();
    in_parallel(&hosts, &[anonymous_volume, folder_in_place, copied_folder, bad_input]);
    drain(&hosts);
}

fn anonymous_volume(hosts: &Hosts) {
    let more = "    volumes: [/data, /cache]\n    x-longshore: {scratch: [/cache]}\n";
    let file = project(hosts, "anon", "trap 'echo $$VERSION >> /data/ends; exit 0' TERM", more);
    let deploy = |version: &str| hosts.deploy(0, &file).arg("--on=p1").env("VERSION", version).run();
    deploy("1").ok();
    shell(hosts, "anon-app", "echo x > /cache/x");
    assert!(hosts.project(0, "anon").data.is_empty());
    let updated = deploy("2");
    assert!(updated.ok().contains("/data of app has data"), "{updated}");
    assert_eq!(shell(hosts, "anon-app", "cat /data/ends; ls /cache"), "1");
    assert!(hosts.run(0, "status").stdout.contains("anon-app: there is no recovery point"));

    hosts.run(0, "op stop anon-app").ok();
    hosts.run(0, "op start anon-app").ok();
    until_it_says(hosts, "anon-app", "cat /data/ends", "1\n2");
    hosts.run(0, "session move anon --to p2").ok();
    hosts.deploy(0, &file).env("VERSION", "3").run().ok();
    assert_eq!(
        (hosts.home(0, "anon"), shell(hosts, "anon-app", "echo $(cat /data/ends)")),
        (1, "1 2 2 2".into())
    );
}

fn folder_in_place(hosts: &Hosts) {
    let old = hosts.write("place/uploads/old", "old");
    hosts.write("place/src/code", "1");
    let file = project(hosts, "place", ENDS, "    volumes: ['./uploads:/up', './inbox:/in', './src:/src']\n");
    let deployed = hosts.deploy(0, &file).run();
    assert!(deployed.ok().contains("./uploads is used in place, at p1:"), "{deployed}");
    assert!(hosts.project(0, "place").data.is_empty());
    shell(hosts, "place-app", "echo new > /up/new");
    assert_eq!(read(&old.with_file_name("new")), "new");
    until_pinned(hosts, "place", 1);
    let is_unchanged =
        || hosts.deploy(0, &file).run().stderr.lines().any(|it| it.split_whitespace().eq(["app", "none"]));
    assert!(is_unchanged());

    hosts.run(0, "point create place").ok();
    shell(hosts, "place-app", "echo late > /up/late");
    let restored = hosts.run(0, "point restore place");
    assert!(restored.ok().contains("./uploads has data, at p1:"), "{restored}");
    assert_eq!(shell(hosts, "place-app", "echo $(ls /up)"), "new old");
    assert_eq!(read(&old.with_file_name("late")), "late", "a restore never writes to the user's folder");
    let moved = hosts.run(0, "session move place --to p2");
    assert!(moved.ok().contains("./uploads has data, at p2:"), "{moved}");
    assert!(is_unchanged(), "the copies of ./inbox and ./src have the same files");
    hosts.write("place/src/code", "2");
    assert!(!is_unchanged());
    assert_eq!(shell(hosts, "place-app", "cat /src/code"), "2");
    hosts.run(0, "rollback place").ok();
    assert_eq!(shell(hosts, "place-app", "cat /src/code"), "1", "a rollback brings back the files of a copy");

    hosts.write("place/uploads/mine", "mine");
    let again = hosts.deploy(0, &file).env("VERSION", "2").run();
    assert!(again.code == 0 && again.stderr.contains("it gets 1 changed file"), "{again}");
    assert_eq!(shell(hosts, "place-app", "echo $(ls /up)"), "mine new old");
}

fn copied_folder(hosts: &Hosts) {
    let write = |name: &str, text| hosts.write(&format!("copy/{name}"), text);
    let paths = ["site/a", "site/b", "site/gone", "state.json"].map(|name| write(name, "1"));
    let file = project(hosts, "copy", ENDS, "    volumes: ['./site:/site', './state.json:/state.json']\n");
    let all = || shell(hosts, "copy-app", "echo $(busybox grep . /site/* /state.json)");
    hosts.deploy(0, &file).arg("--on=p2").run().ok();
    write("site/a", "2");
    hosts.deploy(0, &file).env("CRASH", "yes").env("MONITOR", "10s").run().fails(1, &["rolled back"], &[]);
    assert_eq!(all(), "/site/a:1 /site/b:1 /site/gone:1 /state.json:1");
    assert!(hosts.project(0, "copy").data.is_empty());

    shell(hosts, "copy-app", "echo c > /site/b; echo c > /site/c; echo c > /state.json");
    fs::remove_file(&paths[2]).expect("it exists");
    let deployed = hosts.deploy(0, &file).run();
    assert!(deployed.ok().contains("./site has data, at p2:"), "{deployed}");
    assert_eq!(all(), "/site/a:2 /site/b:c /site/c:c /state.json:c");
    write("site/b", "3");
    hosts.deploy(0, &file).run().fails(
        1,
        &["both you and a container have changed ./site/b"],
        &["longshore cp"],
    );
    hosts.run(0, &format!("op cp copy-app:/site/b {}", paths[1].display())).ok();

    hosts.run(0, "session move copy --to p1").ok();
    write("site/a", "4");
    hosts.deploy(0, &file).run().ok();
    assert_eq!(all(), "/site/a:4 /site/b:c /site/c:c /state.json:c");
}

fn bad_input(hosts: &Hosts) {
    let large = fs::File::create(hosts.write("large/db/rows", "")).expect("it exists");
    large.set_len(50_000_000_000).expect("a sparse file");
    let file = project(hosts, "large", ENDS, "    volumes: ['./db:/db']\n");
    hosts.deploy(0, &file).arg("--on=p2").run().fails(
        2,
        &["compose.yaml:2", "./db cannot be sent"],
        &["--on self"],
    );
    let deployed = hosts.deploy(0, &file).arg("--on=self").run();
    assert!(deployed.ok().contains("./db has data, in place"), "{deployed}");

    let file = project(hosts, "outside", ENDS, "    volumes: ['../media:/media']\n");
    hosts.deploy(0, &file).arg("--on=p2").run().fails(2, &["../media is outside"], &["absolute path"]);
    let path = hosts.write("srv/none", "").with_file_name("");
    let file = project(hosts, "outside", ENDS, &format!("    volumes: ['{}:/media']\n", path.display()));
    hosts.deploy(0, &file).run().ok();
    assert!(hosts.run(0, "status").stdout.contains("app: no recovery point can have /"));
}

/// All three projects move, and the one that writes when it is stopped takes that along.
fn drain(hosts: &Hosts) {
    hosts.write("config/app.conf", "listen 80");
    let files = [
        project(hosts, "config", ENDS, "    volumes: ['./app.conf:/app.conf']\n"),
        project(hosts, "empty", ENDS, "    volumes: [/data]\n"),
        project(hosts, "memory", "trap 'echo saved > /data/dump; exit 0' TERM", "    volumes: [/data]\n"),
    ];
    let deploys = files.map(|file| hosts.deploy(0, &file).arg("--on=p3").start());
    for deploy in deploys {
        deploy.wait(WAIT).ok();
    }
    hosts.run(0, "node drain p3");
    let names = ["config", "empty", "memory"];
    eventually("all projects to move", WAIT, || names.iter().all(|it| hosts.home(0, it) != 2));
    until_it_says(hosts, "config-app", "cat /app.conf", "listen 80");
    until_it_says(hosts, "memory-app", "cat /data/dump", "saved");
}

fn on_engine(hosts: &Hosts, program: impl AsRef<std::ffi::OsStr>, file: &Path, words: &str) -> String {
    let mut command = Command::new(program);
    command.env("DOCKER_HOST", format!("unix://{}", hosts.engines.socket(1).display()));
    command.env("IMAGE", hosts.engines.small_image().to_string()).current_dir(file.with_file_name(""));
    let output = command.args(words.split(' ')).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[test]
fn take_over_keeps_the_data_of_compose_or_lets_it_run_again() {
    let Some(compose) = compose().filter(|_| have(Tool::Docker)) else { return };
    let (_machine, mut hosts) = (machine::lock_shared(), Hosts::start("take-over"));
    let more = "    container_name: the-app
    ports: ['8080:80']
    volumes: [/anonymous, 'named:/named', './data:/folder']
volumes: {named: {}}
";
    let script =
        "for it in anonymous named folder; do echo $$VERSION. >> /$$it/starts; done; httpd -h /folder";
    let file = project(&hosts, "shop", &format!("{ENDS}; {script}"), more);
    let docker = |hosts: &Hosts, words: &str| on_engine(hosts, "docker", &file, words);
    let containers = |hosts: &Hosts| docker(hosts, "ps -a --format {{.ID}},{{.Names}},{{.State}}");
    on_engine(&hosts, &compose, &file, "up -d");
    let before = containers(&hosts);
    hosts.deploy(0, &file).run().fails(
        1,
        &["Compose has containers of shop on p2: the-app"],
        &["--take-over"],
    );
    hosts.deploy(0, &file).arg("--take-over").arg("--on=p1").run().fails(
        1,
        &["Compose runs shop on p2"],
        &[],
    );
    hosts.deploy(1, &file).arg("--take-over").env("CRASH", "yes").env("MONITOR", "10s").run().fails(
        1,
        &["rolled back"],
        &[],
    );
    assert_eq!(containers(&hosts), before);
    assert_eq!(docker(&hosts, "inspect -f {{.HostConfig.RestartPolicy.Name}} the-app"), "always");

    let interrupted = hosts.deploy(1, &file).arg("--take-over").env("VERSION", "ours").start();
    eventually("Compose's container to stop", WAIT, || containers(&hosts) != before);
    interrupted.signal(Signal::INT);
    hosts.fleet.peers[1].kill9();
    hosts.fleet.peers[1].restart();
    eventually("the take-over to end", WAIT, || {
        hosts.project(0, "shop").state == ProjectState::Deployed && containers(&hosts).lines().count() == 1
    });
    for mount in ["anonymous", "named", "folder"] {
        let starts = shell(&hosts, "the-app", &format!("echo $(busybox uniq -c /{mount}/starts)"));
        assert!(starts.starts_with("2 . ") && starts.ends_with(" ours."), "{mount}: {starts}");
    }
    assert_eq!(hosts.get(0, 8080, "/starts"), Ok(read(&file.with_file_name("data/starts"))));
    until_pinned(&hosts, "shop", 3);

    docker(
        &hosts,
        &format!("run -d --name other -v shop_named:/x {} sleep 9999", hosts.engines.small_image()),
    );
    eventually("the other writer to be reported", WAIT, || {
        hosts.run(1, "health").stdout.contains("other can write to the volume shop_named of the project shop")
    });
    hosts.deploy(1, &file).run().fails(1, &["can write to the volume shop_named: other"], &["docker rm -f"]);
}
