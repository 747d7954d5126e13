//! The commands of the manual work as they stand.

use std::process::Command;
use std::time::Duration;

use longshore_client::api::types::EngineView;
use longshore_tests::cli::{Cli, Running};
use longshore_tests::fleet::{SETTLE_TIMEOUT, Sandbox};
use longshore_tests::hosts::Hosts;
use longshore_tests::manual::{ShownCommand, shown_commands, shown_compose_file, text_of};
use longshore_tests::protected::start_guard;
use longshore_tests::screen::PtySession;
use longshore_tests::tools::{Tool, compose, have};
use longshore_tests::{binary, eventually, machine};
use rustix::process::Signal;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The image of pages that show no compose file. Here it prints [`GREETING`], and waits.
const IMAGE: &str = "library/nginx:1.27";
const GREETING: &str = "ready for requests";
/// Files that pages mention, and do not show.
const FILES: [(&str, &str); 4] = [
    (
        "compose.yaml",
        "services: {web: {image: 'nginx:1.27', volumes: ['data:/data'], deploy: {update_config: {monitor: 1s}}}}\n\
         volumes: {data: {}}\n",
    ),
    ("prod.yaml", "services: {web: {environment: ['LEVEL=${LEVEL:?}']}}\n"),
    ("prod.env", "LEVEL=warn\n"),
    ("password.txt", "s3cr3t\n"),
];

/// Types the commands of pages on the first host, in the folder `shop`.
struct Reader {
    _guards: Vec<Running>,
    hosts: Hosts,
    /// The `export` lines so far.
    exports: String,
}

impl Reader {
    fn with_hosts(count: u8) -> Self {
        let hosts = Hosts::with_settings(count, "manual", &[]);
        for host in 0..count.into() {
            // The pages name public images.
            assert!(
                hosts
                    .within(host, "ip")
                    .args(["route", "del", "default"])
                    .status()
                    .expect("ip runs")
                    .success()
            );
        }
        let script = format!("trap exit TERM; echo {GREETING}; sleep 600 & wait");
        hosts.engines.publish_as_docker_hub(IMAGE, &script).expect("an image");
        std::os::unix::fs::symlink(binary::longshore(), hosts.fleet.sandbox.path("longshore"))
            .expect("a link");
        for (name, text) in FILES {
            hosts.write(&format!("shop/{name}"), text);
        }
        hosts.fleet.wait_ring_settled();
        Self { _guards: hosts.fleet.peers.iter().map(start_guard).collect(), hosts, exports: String::new() }
    }

    /// A shell for a line, with the hosts of this test in place of the manual's.
    fn command(&self, line: &str) -> Command {
        let Hosts { fleet, engines } = &self.hosts;
        let data_dir = &fleet.peers[0].spec.data_dir;
        let mut line =
            format!("{}{line}", self.exports).replace("//ash:", "//10.0.0.1:").replace("cedar", "p3");
        for host in 0..engines.count() {
            line = line.replace(&format!("10.0.0.{}:", host + 1), &format!("{}:", engines.address(host)));
        }
        let path = std::env::var("PATH").expect("there is a PATH");
        let mut command = self.hosts.within(0, "bash");
        command.args(["-c", &line.replace("/var/lib/longshore", &data_dir.to_string_lossy())]);
        command.current_dir(fleet.sandbox.path("shop")).env("no_proxy", "*");
        command.env("LONGSHORE_HOST", data_dir.join("longshore.sock"));
        command.env("PATH", format!("{}:{path}", fleet.sandbox.dir().display()));
        command
    }

    /// Runs a line to its end, and returns its standard output. A command that follows output is
    /// interrupted once it has shown some, and a shell in a container is left with `exit`.
    #[track_caller]
    fn enter(&self, line: &str) -> String {
        let command = self.command(line);
        if line.contains(" -it ") {
            let mut screen = PtySession::start(&command);
            screen.press("echo in-$((40+2))\r");
            screen.wait_shown("in-42", 0);
            screen.press("exit\r");
            screen.wait_exit(0);
            return String::new();
        }
        let (running, follows) = (Running::start(command), line.contains("logs -f"));
        if follows {
            eventually("the container's output", TIMEOUT, || running.stdout().contains(GREETING));
            running.signal(Signal::INT);
        }
        let ended = running.wait(TIMEOUT);
        println!("$ {line}\n{}{}", ended.stderr, ended.stdout);
        assert_eq!(ended.code, if follows { 130 } else { 0 }, "{ended}");
        ended.stdout
    }

    /// The test types faster than a person. On a busy machine an engine may not answer for some
    /// seconds, and the port for users opens just after the first one was added.
    fn is_ready_for(&self, line: &str) -> bool {
        let nodes = self.hosts.fleet.peers[0].http().nodes().expect("the node answers").nodes;
        let is_whole = self.hosts.fleet.running().count() == nodes.len();
        let engines_answer = nodes.iter().all(|node| matches!(node.engine, EngineView::Ready { .. }));
        let has_port = || std::net::TcpStream::connect((self.hosts.engines.address(0), 7443)).is_ok();
        (engines_answer || !is_whole) && (!line.contains("https://") || has_port())
    }

    /// `left_out`: beginnings of commands that start nodes, need lost ones, or write outside the
    /// test. Returns each command with its output.
    #[track_caller]
    fn follow(&mut self, page: &str, left_out: &[&str]) -> Vec<(ShownCommand, String)> {
        let mut commands = shown_commands(page);
        for prefix in left_out {
            assert!(commands.iter().any(|shown| shown.line.starts_with(prefix)), "{page} shows no {prefix}");
            commands.retain(|shown| !shown.line.starts_with(prefix));
        }
        let enter = |shown: ShownCommand| {
            eventually(&format!("the fleet to be ready for {}", shown.place), TIMEOUT, || {
                self.is_ready_for(&shown.line)
            });
            if shown.line.ends_with("# cedar is off") {
                self.hosts.set_link(2, false);
                self.hosts.fleet.peers[2].kill9();
                eventually("the fleet to notice", TIMEOUT, || {
                    self.hosts.run(0, "health").stdout.contains("nodes-away")
                });
            } else if shown.line.ends_with("# on a host") {
                self.exports.clear();
            } else if shown.line.starts_with("export ") {
                self.exports += &format!("{}\n", shown.line);
            }
            let printed = self.enter(&shown.line);
            (shown, printed)
        };
        commands.into_iter().map(enter).collect()
    }
}

/// With the page's own compose file and the real program. Outputs must be those on the page.
fn follow_as_a_newcomer(page: &str, image: &str, left_out: &[&str]) {
    if !have(Tool::Docker) || !have(Tool::AppImages) {
        return;
    }
    let (_machine, mut reader) = (machine::lock_shared(), Reader::with_hosts(3));
    reader.hosts.engines.push_app_images(&[image]).expect("the image is pushed");
    reader.hosts.write("shop/compose.yaml", &shown_compose_file(page).expect("the page shows a file"));
    let mut seen = text_of("README.md") + &text_of(page);
    for (shown, printed) in reader.follow(page, left_out) {
        assert!(shown.output.is_empty() || shown.output == printed, "{shown:?} prints {printed:?}");
        assert!(shown.line != "longshore ps" || printed.contains("8080->80"), "{printed}");
        seen += &printed;
    }
    for word in seen.to_lowercase().split(|it: char| !it.is_alphabetic()) {
        assert!(
            !["ring", "group", "session"].contains(&word.trim_end_matches('s')),
            "a newcomer meets {word:?}"
        );
    }
}

#[test]
fn getting_started_ends_with_an_application_that_has_survived_its_host() {
    follow_as_a_newcomer("docs/first-steps/getting-started.md", "nginx", &["longshore init"]);
}

#[test]
fn database_of_the_guide_gets_its_table_back() {
    follow_as_a_newcomer("docs/guides/database.md", "postgres", &[]);
}

#[test]
fn commands_of_the_manual_work_as_they_stand() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, mut reader) = (machine::lock_shared(), Reader::with_hosts(3));
    reader.follow("docs/guides/advanced/cache.md", &[]);
    reader.follow("docs/guides/redis.md", &["redis-cli"]);
    reader.follow("docs/reference/api.md", &[]);
    reader.follow("docs/guides/hosts.md", &["longshore join", "longshore recover"]);
    reader.follow("docs/guides/advanced/containers.md", &[]);
    reader.enter("longshore scale web=3 && longshore rm --force web");
    reader.follow("README.md", &["scripts/", "apt ", "longshore init", "longshore join"]);
    reader.follow("docs/guides/troubleshooting.md", &[]);
    reader.follow(
        "docs/guides/monitoring.md",
        &["longshore metrics config", "longshore metrics rules", "longshore notify"],
    );
}

#[test]
fn project_is_deployed_backed_up_and_failed_over_as_the_manual_says() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, mut reader) = (machine::lock_shared(), Reader::with_hosts(3));
    reader.enter("longshore up --on p1 && longshore exec shop-web sh -c 'echo kept >/data/note'");
    reader.follow("docs/guides/deploy.md", &[]);
    reader.follow("docs/guides/backups.md", &[]);
    assert_eq!(reader.enter("longshore exec shop-web cat /data/note"), "kept\n");
}

#[test]
fn project_comes_from_compose_and_is_then_deployed_by_ci() {
    let Some(compose) = compose().filter(|_| have(Tool::Docker)) else { return };
    let (_machine, mut reader) = (machine::lock_shared(), Reader::with_hosts(1));
    let compose =
        format!("DOCKER_HOST=unix://{} {}", reader.hosts.engines.socket(0).display(), compose.display());
    reader.enter(&format!("{compose} up -d && {compose} exec -T web sh -c 'echo kept >/data/note'"));
    reader.follow("docs/guides/from-compose.md", &[]);
    reader.follow("docs/guides/ci.md", &[]);

    let before = reader.enter("longshore ps -q");
    reader.enter("longshore restart shop-web");
    assert_ne!(reader.enter("longshore ps -q"), before);
    assert_eq!(reader.enter("longshore exec shop-web cat /data/note"), "kept\n");
    reader.enter("longshore run --name plain nginx:1.27 && longshore restart plain --idempotency-key a");
    eventually("a second start", TIMEOUT, || {
        reader.enter("longshore logs plain").matches(GREETING).count() == 2
    });
    reader.hosts.run(0, "op inspect plain").fails(2, &[], &["longshore ps"]);

    let namesake = reader.hosts.write("other/shop/compose.yaml", "services: {a: {image: '${UNSET:?}'}}");
    let refused = reader.hosts.run(0, &format!("down -f {}", namesake.display()));
    refused.fails(1, &["was deployed from"], &["longshore down shop"]);
    reader.enter("longshore down shop");
}

#[test]
fn a_team_is_set_up_in_ten_commands() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, mut reader) = (machine::lock_shared(), Reader::with_hosts(1));
    reader.enter("longshore run --name web nginx:1.27");
    assert_eq!(reader.follow("docs/guides/security.md", &[]).len(), 10);
}

/// The manual forms a fleet on fixed addresses and in `/tmp`. Here both are the test's own.
#[test]
fn three_nodes_form_a_fleet_on_one_machine() {
    let sandbox = Sandbox::new("readme");
    let net = sandbox.net().host(1).to_string();
    let net = net.strip_suffix('1').expect("the first host of the network");
    let commands = shown_commands("docs/first-steps/install.md");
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
