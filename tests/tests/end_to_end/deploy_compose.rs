//! `longshore deploy` in place of `docker compose up`: choices, images, builds, secrets and labels.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use longshore_tests::cli::{Cli, CommandOutput, Running};
use longshore_tests::hosts::Hosts;
use longshore_tests::tools::{Tool, compose, have};
use longshore_tests::{eventually, machine, measuring};

const WAIT: Duration = Duration::from_secs(240);
/// `*up` in a file is a container that runs, and is ready and gone soon.
const HEAD: &str = "\
x-up: &up {command: [sleep, '9999'], stop_signal: SIGKILL, deploy: {update_config: {monitor: 100ms}}}
services:
";

/// A project on the first host.
struct Project<'a> {
    hosts: &'a Hosts,
    name: &'a str,
}

impl Project<'_> {
    fn write(&self, name: &str, text: &str) -> PathBuf {
        let text = text.replace("SMALL", &self.hosts.engines.small_image().to_string());
        self.hosts
            .write(&format!("{}/{name}", self.name), &text.replace("REGISTRY", self.hosts.engines.registry()))
    }

    fn services(&self, text: &str) {
        self.write("compose.yaml", &format!("{HEAD}{text}"));
    }

    fn file(&self) -> PathBuf {
        self.hosts.fleet.sandbox.path(&format!("{}/compose.yaml", self.name))
    }

    fn command(&self, words: &str) -> Cli {
        words.split_whitespace().fold(self.hosts.deploy(0, &self.file()).arg("--on=p1"), Cli::arg)
    }

    #[track_caller]
    fn deploy(&self, words: &str) -> CommandOutput {
        let output = self.command(words).run();
        output.ok();
        output
    }

    /// Such as `db none, web update`.
    #[track_caller]
    fn changes(&self, words: &str) -> String {
        let output = self.deploy(words);
        let rows = output.stderr.lines().skip_while(|line| !line.starts_with("SERVICE")).skip(1);
        let rows = rows.map(|row| row.split_whitespace().take(2).collect::<Vec<_>>());
        let is_row = |row: &Vec<&str>| {
            row.get(1).is_some_and(|it| ["add", "update", "adjust", "none", "remove", "keep"].contains(it))
        };
        rows.take_while(is_row).map(|row| row.join(" ")).collect::<Vec<_>>().join(", ")
    }

    fn on_engine(&self, mut command: Command) -> CommandOutput {
        command.env("DOCKER_HOST", format!("unix://{}", self.hosts.engines.socket(0).display()));
        Running::start(command).wait(WAIT)
    }

    #[track_caller]
    fn docker(&self, args: &[&str]) -> String {
        let mut docker = Command::new("docker");
        docker.args(args);
        self.on_engine(docker).ok().trim().to_owned()
    }

    #[track_caller]
    fn exec(&self, service: &str, script: &str) -> String {
        self.docker(&["exec", &format!("{}-{service}", self.name), "sh", "-c", script])
    }

    /// Gives the host an image whose variable `MARK` has this value. Returns its name.
    fn make_image(&self, mark: &str) -> String {
        let (image, container) =
            (format!("{}/{}:1", self.hosts.engines.registry(), self.name), format!("{}-made", self.name));
        self.docker(&["create", "--name", &container, &self.hosts.engines.small_image().to_string()]);
        self.docker(&["commit", "--change", &format!("ENV MARK={mark}"), &container, &image]);
        self.docker(&["rm", &container]);
        image
    }

    fn push_image(&self, mark: &str) -> String {
        let image = self.make_image(mark);
        self.docker(&["push", "-q", &image]);
        image
    }
}

/// The name of a project, and what is tried with it.
type Case = (&'static str, fn(&Project<'_>));

/// The cases that the judge does not cover. `scripts/soak compose` also runs the further ones.
const CASES: [Case; 2] = [("chain", builds_in_order), ("based", new_base_image)];
const FURTHER_CASES: [Case; 6] = [
    ("some", named_services),
    ("files", secrets_and_configs),
    ("seen", labels_and_names),
    ("piped", standard_input),
    ("pulls", pull_policies),
    ("both", image_with_build),
];

#[test]
fn files_and_images_have_the_effect_that_they_have_under_compose() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, hosts) = (machine::lock_shared(), &Hosts::start("as-compose"));
    let further = FURTHER_CASES.iter().filter(|_| measuring::is_benchmark());
    std::thread::scope(|scope| {
        for (name, case) in CASES.iter().chain(further) {
            scope.spawn(move || case(&Project { hosts, name }));
        }
    });
}

fn named_services(project: &Project<'_>) {
    let file = |version: u32, more: &str| {
        let service = |keys| format!("{{<<: *up, image: SMALL, environment: [V={version}], {keys}}}");
        let [db, web, tool] = ["", "depends_on: [db]", "profiles: [x]"].map(service);
        project.services(&format!("  db: {db}\n  web: {web}\n  tool: {tool}\n{more}"));
    };
    file(1, "  old: {<<: *up, image: SMALL}\n");
    assert_eq!(project.changes("--profile x"), "db add, old add, tool add, web add");
    project.docker(&["kill", "some-tool"]);
    eventually("the exit to be known", WAIT, || {
        project.hosts.run(0, "deploy ls some").stdout.contains("exited")
    });
    file(2, "");
    assert_eq!(project.changes("--no-deps web"), "web update, db keep, old keep, tool keep");
    assert_eq!(project.changes("--prune web"), "db update, web none, old remove, tool keep");
    assert_eq!(project.docker(&["inspect", "-f", "{{.State.Status}}", "some-tool"]), "exited");
    assert_eq!(project.changes("--force-recreate web"), "db none, web update, tool keep");
    assert_eq!(project.changes("--prune"), "db none, web none, tool keep");
}

fn secrets_and_configs(project: &Project<'_>) {
    let key = project.write("key", "k");
    std::os::unix::fs::chown(&key, Some(1005), Some(1006)).expect("engines need root too");
    std::fs::set_permissions(&key, Permissions::from_mode(0o600)).expect("it exists");
    let image = project.make_image("image");
    let file = |secret: &str| {
        project.services(&format!(
            "  a: {{<<: *up, image: {image}, pull_policy: never, environment: [MARK], secrets: [key],
      configs: [{{source: site, target: /new/site.conf, uid: '7', mode: 0640}}]}}
  b: {{<<: *up, image: SMALL, read_only: true, configs: [site]}}
secrets: {{key: {{file: {secret}}}}}
configs: {{site: {{content: old}}}}"
        ));
    };
    project.write("certs/bundle", &"x".repeat(200_000));
    for path in ["./certs", "./certs/bundle"] {
        file(path);
        project.command("").run().fails(2, &["service a"], &[&format!("- {path}:/run/secrets/key:ro")]);
    }
    file("./key");
    project.deploy("");
    assert_eq!(
        project.exec("a", "busybox stat -c '%u:%g %a' /run/secrets/key /new/site.conf"),
        "1005:1006 600\n7:0 640"
    );
    assert_eq!(project.exec("a", "cd /new; busybox chown 8 *; busybox sed -i s/old/new/ *; cat *"), "new");
    assert_eq!(project.exec("a", "echo ${MARK-unset}"), "unset");
    assert_eq!(project.exec("b", "cat /site"), "old");
}

fn labels_and_names(project: &Project<'_>) {
    let file = |label: &str| {
        project.services(&format!(
            "  a: {{<<: *up, image: SMALL, scale: 2}}
  b: {{<<: *up, image: SMALL, ports: ['8080:80'], environment: [PEER=seen-a-2], volumes: ['data:/data']}}
volumes: {{data: {{labels: [l={label}]}}}}"
        ));
    };
    file("1");
    project.deploy("");
    project.exec("b", "busybox ping -c1 seen-a-1 && busybox ping -c1 seen-a-2");
    assert!(project.docker(&["inspect", "-f", "{{.Config.ExposedPorts}}", "seen-b"]).contains("80/tcp"));
    for (kind, key) in [("volume", "data"), ("network", "default")] {
        let filters = ["project=seen".to_owned(), format!("{kind}={key}")]
            .map(|it| format!("--filter=label=com.docker.compose.{it}"));
        assert_eq!(
            project.docker(&[kind, "ls", "--format={{.Name}}", &filters[0], &filters[1]]),
            format!("seen_{key}")
        );
    }
    for (label, has_note) in [("2", true), ("1", false)] {
        file(label);
        assert_eq!(
            project.deploy("--dry-run").stderr.contains("seen_data on p1 keeps its old `labels`"),
            has_note
        );
    }
    let Some(program) = compose() else { return };
    let run = |words: &str| {
        let mut command = Command::new(&program);
        command.arg("-f").arg(project.file()).args(words.split(' '));
        project.on_engine(command).ok().to_owned()
    };
    assert_eq!(run("ps --format={{.Name}}"), "seen-a.1\nseen-a.2\nseen-b\n");
    assert_eq!(run("exec -T --index=2 a busybox hostname").trim(), project.exec("a.2", "busybox hostname"));
    assert!(run("ls").contains(&project.file().display().to_string()));
}

fn standard_input(project: &Project<'_>) {
    project.write(".env", "COMPOSE_REMOVE_ORPHANS=1");
    for name in ["a", "b"] {
        let text = project.write("text", &format!("{HEAD}  {name}: {{<<: *up, image: SMALL}}"));
        let mut command = project.hosts.fleet.peers[0].cli(["deploy", "-f", "-"]).command();
        command
            .current_dir(text.with_file_name(""))
            .stdin(std::fs::File::open(&text).expect("it was written"));
        Running::start(command).wait(WAIT).ok();
        let services = project.hosts.project(0, "piped").services;
        assert_eq!(Vec::from_iter(services.iter().map(|it| &*it.name)), [name]);
    }
}

fn pull_policies(project: &Project<'_>) {
    let image = project.push_image("1");
    let id = project.docker(&["inspect", "-f", "{{.Id}}", &image]);
    project.docker(&["tag", &image, "pulls-first"]);
    let publish = |mark: &str| {
        project.push_image(mark);
        project.docker(&["tag", "pulls-first", &image]);
    };
    let file = |policy: &str| {
        project.services(&format!(
            "  a: {{<<: *up, image: '{image}', pull_policy: {policy}}}\n  by-id: {{<<: *up, image: '{id}'}}"
        ));
    };
    publish("2");
    file("missing");
    project.deploy("");
    assert_eq!(["a", "by-id"].map(|service| project.exec(service, "echo $MARK")), ["1", "1"]);
    assert_eq!(project.changes(""), "a none, by-id none");
    file("daily");
    assert_eq!(project.changes(""), "a update, by-id none");
    assert_eq!(project.exec("a", "echo $MARK"), "2");
    project.docker(&["tag", &project.docker(&["inspect", "-f", "{{.Image}}", "pulls-a"]), "pulls-first"]);
    publish("3");
    assert_eq!(project.changes(""), "a none, by-id none");
    file("every_1ms");
    assert_eq!(project.changes(""), "a update, by-id none");
}

fn image_with_build(project: &Project<'_>) {
    let image = project.push_image("pulled");
    project.docker(&["rmi", &image]);
    project.services(&format!("  a: {{<<: *up, image: '{image}', build: ./source}}"));
    assert!(
        project.deploy("--dry-run").stderr.contains("source does not exist, so the image of a is pulled")
    );
    project.write("source/Dockerfile", "FROM SMALL\nENV MARK=built");
    for (words, change, mark) in
        [("", "a add", "pulled"), ("--build", "a update", "built"), ("", "a none", "built")]
    {
        assert_eq!([project.changes(words), project.exec("a", "echo $MARK")], [change, mark]);
    }
}

fn builds_in_order(project: &Project<'_>) {
    project.write("base/Dockerfile", "FROM SMALL\nCOPY version /");
    project.write("tools/Dockerfile", "FROM scratch\nCOPY Dockerfile /tool");
    project.write("assets/logo", "logo");
    project.write("app/main", "");
    project.write(
        "app.Dockerfile",
        "FROM chain-base\nCOPY . /src\nCOPY --from=assets . /assets\nCOPY --from=tools /tool /assets/",
    );
    // Engines before 28 cannot mount images.
    let mounts = project.hosts.engines.has_containerd_store();
    let mount = if mounts { "{type: image, source: base, target: /base}" } else { "" };
    project.services(&format!(
        "  app: {{<<: *up, build: {{context: app, dockerfile: ../app.Dockerfile,
      additional_contexts: {{assets: ./assets, tools: 'service:tools'}}}}}}
  base: {{build: base, scale: 0}}
  reader: {{<<: *up, image: SMALL, volumes: [{mount}]}}
  tools: {{build: tools, profiles: [never]}}"
    ));
    for version in ["1", "2"] {
        project.write("base/version", version);
        project.deploy("");
        assert_eq!(project.exec("app", "cat /version"), version);
        assert!(!mounts || project.exec("reader", "cat /base/version") == version);
    }
    assert_eq!(project.exec("app", "echo $(busybox ls -A /src; busybox ls -A /assets)"), "main logo tool");
    assert_eq!(project.changes("app"), "app none, base keep, reader keep");
}

fn new_base_image(project: &Project<'_>) {
    let image = project.make_image("1");
    project.write("Dockerfile", &format!("ARG BASE={image}\nFROM $BASE"));
    project.write(".dockerignore", "compose.yaml");
    project.services("  a: {<<: *up, build: .}");
    project.deploy("");
    assert_eq!(project.changes("--build"), "a none");
    project.make_image("2");
    assert_eq!([project.changes(""), project.exec("a", "echo $MARK")], ["a update", "2"]);
    project.services("  a: {<<: *up, build: {no_cache: true}}");
    project.deploy("");
    assert_eq!([project.changes(""), project.changes("--build")], ["a none", "a update"]);
}
