//! The commands of the manual work as they stand.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use longshore_client::api::types::EngineView;
use longshore_tests::cli::{Cli, Running};
use longshore_tests::docker_hosts::DockerHosts;
use longshore_tests::fleet::{Fleet, SETTLE_TIMEOUT, Sandbox};
use longshore_tests::manual::{ShownCommand, shown_commands};
use longshore_tests::screen::PtySession;
use longshore_tests::tools::{Tool, have};
use longshore_tests::{binary, eventually, machine};
use rustix::process::Signal;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The image that the manual uses.
const IMAGE: &str = "library/nginx:1.27";
/// What a container of that image prints in this test.
const GREETING: &str = "ready for requests";

/// Pages, and the beginnings of left out commands: they start nodes, need lost nodes, or write
/// outside the test.
const PAGES: [(&str, &[&str]); 6] = [
    ("README.md", &["scripts/", "apt ", "export ", "longshore init", "longshore join"]),
    ("docs/getting-started.md", &["longshore init"]),
    ("docs/keys.md", &[]),
    ("docs/redis.md", &["redis-cli"]),
    (
        "docs/administration.md",
        &[
            "longshore join",
            "longshore recover",
            "longshore snapshot save",
            "longshore point import",
            "longshore session failover",
        ],
    ),
    ("docs/monitoring.md", &["longshore metrics config", "longshore metrics rules"]),
];

/// Runs shown lines in a shell in which `longshore` is the binary under test.
struct Shell<'a> {
    sandbox: &'a Sandbox,
    socket: &'a Path,
}

impl Shell<'_> {
    fn new<'a>(sandbox: &'a Sandbox, socket: &'a Path) -> Shell<'a> {
        std::os::unix::fs::symlink(binary::longshore(), sandbox.path("longshore")).expect("a link");
        Shell { sandbox, socket }
    }

    fn command(&self, line: &str) -> Command {
        let path = std::env::var("PATH").expect("there is a PATH");
        let mut command = Command::new("bash");
        command.current_dir(self.sandbox.dir());
        command.args(["-c", line]).env("LONGSHORE_HOST", self.socket);
        command.env("PATH", format!("{}:{path}", self.sandbox.dir().display()));
        command
    }

    /// Runs the line to its end. Commands that follow something are interrupted once they have
    /// shown it, and a shell in a container is left with `exit`.
    #[track_caller]
    fn run(&self, shown: &ShownCommand) {
        let ShownCommand { place, line } = shown;
        let mut command = self.command(line);
        if line.contains(" -it ") {
            let mut screen = PtySession::start(&mut command);
            screen.press("echo in-$((40+2))\r");
            screen.wait_shown("in-42", 0);
            screen.press("exit\r");
            screen.wait_exit(0);
        } else if line.contains(" -f ") {
            let running = Running::start(command);
            eventually("the command to show the container's output", TIMEOUT, || {
                running.stdout().contains(GREETING)
            });
            running.signal(Signal::INT);
            assert_eq!(running.wait(TIMEOUT).code, 130, "{place}");
        } else {
            let ended = Running::start(command).wait(TIMEOUT);
            assert_eq!(ended.code, 0, "{place}\n{ended}");
        }
    }
}

#[test]
fn commands_of_the_manual_work_as_they_stand() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let hosts = DockerHosts::with_bridges(3).expect("engines start");
    hosts.publish_as_docker_hub(IMAGE, &format!("echo {GREETING}; exec sleep 600")).expect("an image");
    let fleet = Fleet::in_sandbox(Sandbox::new("manual"), 3, |spec| {
        let number: usize = spec.name[1..].parse().expect("peers are named p1, p2, ...");
        spec.docker(format!("unix://{}", hosts.socket(number - 1).display()))
    });
    // The commands expect three hosts that can run containers. On a busy machine, an engine may not
    // answer for some seconds, and its node then gets no new work.
    let all_engines_answer = || {
        let nodes = fleet.peers[0].http().nodes().expect("the node answers").nodes;
        nodes.iter().all(|node| matches!(node.engine, EngineView::Ready { .. }))
    };
    let socket = fleet.peers[1].spec.data_dir.join("longshore.sock");
    let shell = Shell::new(&fleet.sandbox, &socket);
    let compose = format!("name: shop\nservices: {{cms: {{image: '{IMAGE}', stop_grace_period: 1s}}}}\n");
    std::fs::write(fleet.sandbox.path("compose.yaml"), compose).expect("the file can be written");
    for (page, left_out) in PAGES {
        let commands = shown_commands(page);
        for prefix in left_out {
            assert!(commands.iter().any(|shown| shown.line.starts_with(prefix)), "{page} shows no {prefix}");
        }
        commands
            .iter()
            .filter(|shown| !left_out.iter().any(|prefix| shown.line.starts_with(prefix)))
            .for_each(|shown| {
                eventually("all engines to answer", TIMEOUT, all_engines_answer);
                shell.run(shown);
            });
        // Several pages use the same name.
        fleet.peers[0].cli(["op", "rm", "-f", "web"]).run();
        fleet.peers[0].cli(["deploy", "rm", "shop"]).run();
        eventually("the containers of the run to be gone", TIMEOUT, || {
            !fleet.peers[0].cli(["op", "ps", "--all"]).run().ok().contains("web.")
        });
    }
}

#[test]
fn a_team_is_set_up_in_ten_commands() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let hosts = DockerHosts::with_bridges(1).expect("an engine starts");
    hosts.publish_as_docker_hub(IMAGE, "exec sleep 600").expect("an image");
    let fleet = Fleet::in_sandbox(Sandbox::new("team"), 1, |spec| {
        spec.docker(format!("unix://{}", hosts.socket(0).display()))
    });
    fleet.peers[0].cli(["op", "run", "--name", "web", "nginx:1.27"]).start().wait(TIMEOUT).ok();
    let socket = fleet.peers[0].spec.data_dir.join("longshore.sock");
    let shell = Shell::new(&fleet.sandbox, &socket);
    let address = fleet.peers[0].spec.listen.ip().to_string();
    let commands = shown_commands("docs/security.md");
    assert_eq!(commands.len(), 10);
    for ShownCommand { place, line } in commands {
        let line = line.replace("//ash:", &format!("//{address}:"));
        eventually("the port for users to be open", TIMEOUT, || {
            !line.contains("https://") || std::net::TcpStream::connect((address.as_str(), 7443)).is_ok()
        });
        shell.run(&ShownCommand { place, line });
    }
}

/// The README forms a fleet on fixed addresses and in `/tmp`. Here both are the test's own.
#[test]
fn the_fleet_of_the_readme_forms() {
    let sandbox = Sandbox::new("readme");
    let net = sandbox.net().host(1).to_string();
    let net = net.strip_suffix('1').expect("the first host of the network");
    let commands = shown_commands("README.md");
    let mut token: Option<String> = None;
    let mut nodes = Vec::new();
    for shown in commands.iter().filter(|shown| shown.line.contains(" --data-dir /tmp/")) {
        let mut line = shown.line.replace("/tmp/", &format!("{}/", sandbox.dir().display()));
        line = line.replace("127.0.0.", net);
        if let Some(token) = &token {
            line = line.replace("LSJ1-...", token);
        }
        let (line, _comment) = line.split_once('#').unwrap_or((&line, ""));
        let words = line.split_whitespace().skip(1);
        let node = Cli::new(words).env("LONGSHORE_DOCKER", "none").start();
        eventually("the node to be ready", SETTLE_TIMEOUT, || node.stdout().contains("\nready\n"));
        let printed = node.stdout();
        let join = printed.split_whitespace().find(|word| word.starts_with("LSJ1-"));
        token = token.or(join.map(str::to_owned));
        nodes.push(node);
    }
    assert_eq!(nodes.len(), 3);
    let nodes = Cli::new(["node", "ls"]).env("LONGSHORE_HOST", sandbox.path("birch/longshore.sock")).run();
    for name in ["ash", "birch", "cedar"] {
        assert!(nodes.ok().contains(name), "{nodes}");
    }
}
