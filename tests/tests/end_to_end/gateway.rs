//! `docker` and `docker-compose` print the same through the gateway as without it, within the
//! user's limits.

use std::fs::{self, Permissions};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use longshore_client::api::types::AuditEventView;
use longshore_tests::cli::{Cli, clean_environment};
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::Testbed;
use longshore_tests::tools::{Tool, compose, have};
use longshore_tests::{eventually_value, machine, measuring};

/// Run in this order. `IMAGE` is a busybox, `DIR` a folder. Some of them fail. A shell runs those
/// that begin with `$`.
const COMMANDS: &[&str] = &[
    "version --format {{.Server.Version}}",
    "info --format {{.Driver}}",
    "pull -q IMAGE",
    "images --format {{.Repository}}:{{.Tag}}",
    "image inspect --format {{.Os}} IMAGE",
    "history --no-trunc --format {{.CreatedBy}} IMAGE",
    "tag IMAGE copy:1",
    // These engines have no bridge, and Engine 28 cannot rename a container without its network.
    "create --network none --name web IMAGE sleep 600",
    "start web",
    "ps --format {{.Names}}:{{.Image}}",
    "inspect --format {{.State.Running}} web",
    "exec web echo hello",
    "exec web sh -c echo${IFS}out;echo${IFS}err>&2;exit${IFS}7",
    "exec -i web cat",
    "exec -e A=1 -w /bin web sh -c pwd;echo${IFS}$A",
    "exec -d web true",
    // A terminal whose user types nothing.
    "$ mkfifo in; script -qec 'docker exec -it web sh -c \"echo terminal; exit 4\"' /dev/null 0<>in; exit $?",
    "$ rm in",
    "$ busybox seq 100000 | docker exec -i web busybox wc -l",
    "$ busybox seq 100000 | docker run --rm -i IMAGE busybox head -n 1",
    "$ docker run --rm IMAGE busybox seq 100000 | head -n 1",
    "exec web busybox touch /file",
    "top web -o comm",
    "stats --no-stream --format {{.Name}} web",
    "cp web:/file DIR/file",
    "cp DIR/file web:/again",
    "diff web",
    "export -o DIR/web.tar web",
    "save -o DIR/image.tar IMAGE",
    "run --name once IMAGE echo once",
    "wait once",
    "logs once",
    "logs --tail 0 once",
    "run --rm IMAGE sh -c exit${IFS}3",
    "run --rm -i IMAGE cat",
    "run --rm -v data:/data IMAGE busybox touch /data/file",
    "run --rm -v data:/data IMAGE busybox ls /data",
    "volume create more",
    "volume ls --format {{.Name}}",
    "volume inspect --format {{.Driver}} data",
    "volume rm more",
    "run --rm -v made:/made IMAGE true",
    "volume rm made",
    "network create --label a=b net",
    "network ls --format {{.Name}}",
    "network inspect --format {{.Driver}} net",
    "network rm net",
    "commit web new:1",
    "rename web renamed",
    "pause renamed",
    "unpause renamed",
    "restart -t 0 renamed",
    "update --cpu-shares 512 renamed",
    "events --since 1 --until 2",
    "exec missing true",
    "inspect missing",
    "run --pull never missing:1",
    // The gateway sends the id instead of the name, and Engine 28 repeats that in its error.
    "$ docker rm $(docker inspect --format {{.Id}} renamed)",
    "kill renamed",
    "stop -t 0 renamed",
    "rm renamed once",
    "rmi copy:1 new:1 IMAGE",
];

/// Exit code, standard output and standard error, without what differs each time.
type Outcome = (Option<i32>, String, String);

/// Runs a line of [`COMMANDS`].
fn run_line(line: &str, socket: &Path, image: &str, dir: &Path) -> Outcome {
    let named = |text: &str| text.replace("IMAGE", image).replace("DIR", dir.to_str().expect("UTF-8"));
    match line.strip_prefix("$ ") {
        Some(script) => run("sh", socket, &["-c".to_owned(), named(script)], dir),
        None => run("docker", socket, &line.split(' ').map(named).collect::<Vec<_>>(), dir),
    }
}

/// Runs a client of Docker with a configuration of its own.
fn run(program: &str, socket: &Path, args: &[String], dir: &Path) -> Outcome {
    let mut command = Command::new(program);
    command.args(args).current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    clean_environment(&mut command);
    command.env("DOCKER_HOST", format!("unix://{}", socket.display())).env("DOCKER_CONFIG", dir);
    let mut child = command.spawn().unwrap_or_else(|error| panic!("{program}: {error}"));
    // It fails if the command reads no input and has ended.
    let _ = child.stdin.take().expect("it is piped").write_all(b"typed\n");
    let output = child.wait_with_output().expect("it ends");
    (output.status.code(), comparable(&output.stdout), comparable(&output.stderr))
}

/// Replaces ids. Sorts the lines: `docker-compose` works on several containers at once.
fn comparable(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let is_id = |word: &str| word.len() >= 12 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let word = |word: &str| if is_id(word) { "ID".to_owned() } else { word.to_owned() };
    let line =
        |line: &str| line.split([' ', ':', '/', '.', '=', '"']).map(word).collect::<Vec<_>>().join(" ");
    // `compose run` ends the name of its container with a random id.
    let text = text.replace("-run-", "-run ");
    let mut lines: Vec<String> = text.lines().map(line).collect();
    lines.sort();
    lines.join("\n")
}

/// Opens a socket for a new user with this role, at the first node.
fn install(testbed: &Testbed, user: &str, role: &str) -> PathBuf {
    testbed.fleet.peers[0].cli(["access", "user", "add", user, "--role", role]).run().ok();
    open_socket(testbed, 0, &["--name", user, "--user", user]).join(format!("gateway/{user}.sock"))
}

/// Opens a socket of the gateway. Returns the folder for the sockets of this node.
fn open_socket(testbed: &Testbed, peer: usize, options: &[&str]) -> PathBuf {
    let data_dir = &testbed.fleet.peers[peer].spec.data_dir;
    let install = ["--data-dir", data_dir.to_str().expect("UTF-8"), "gateway", "install"];
    // The command creates a docker context for the user who runs it.
    let config = testbed.fleet.sandbox.path("docker-config");
    Cli::new(install.iter().chain(options)).env("DOCKER_CONFIG", config).run().ok();
    data_dir.join("run")
}

/// Sets a policy that allows each session so many operations.
fn limit_operations(testbed: &Testbed, rate: &str) {
    let file = testbed.fleet.sandbox.path("policy.toml");
    // The registry of the tests has an address instead of a name.
    let references = "[references]\nliteral_hosts = \"allow\"";
    let images = "[images]\ndefault = \"allow\"";
    let text = format!("format = 1\n{images}\n{references}\n[limits]\noperations = {rate:?}\n");
    fs::write(&file, text).expect("the folder is writable");
    testbed.fleet.peers[0].cli(["policy", "set", file.to_str().expect("UTF-8")]).run().ok();
}

fn events(testbed: &Testbed, filter: &[&str]) -> Vec<AuditEventView> {
    let list = ["audit", "ls", "--limit", "1000", "--format", "json"];
    let listed = testbed.fleet.peers[0].cli(list.iter().chain(filter).copied()).run();
    serde_json::from_str(listed.ok()).expect("JSON")
}

#[test]
fn docker_commands_print_the_same_through_the_gateway() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(1, "gateway", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let through = install(&testbed, "alice", "developer");
    limit_operations(&testbed, "1000/min");
    let folder = tempfile::tempdir().expect("a folder");
    let run_all = |socket: &Path| -> Vec<Outcome> {
        COMMANDS.iter().map(|line| run_line(line, socket, &image, folder.path())).collect()
    };
    let (directly, gateway) = (run_all(testbed.hosts.socket(0)), run_all(&through));
    let mut differences = Vec::new();
    for ((line, directly), gateway) in COMMANDS.iter().zip(directly).zip(gateway) {
        if directly != gateway {
            differences.push(format!("docker {line}\n  directly {directly:?}\n  gateway  {gateway:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn operator_loads_any_archive_but_one_with_a_reserved_tag() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(1, "loads", UNLIMITED);
    let (direct, through) = (testbed.hosts.socket(0), install(&testbed, "olga", "operator"));
    let folder = tempfile::tempdir().expect("a folder");
    for (tag, code) in [("1".to_owned(), Some(0)), (format!("longshore-{}", "a".repeat(64)), Some(1))] {
        let image = format!("{}:{tag}", testbed.hosts.small_image().name());
        let docker = |socket: &Path, line: &str| run_line(line, socket, &image, folder.path());
        let save = "$ touch a; tar -c a | docker import - IMAGE && docker save -o saved IMAGE";
        assert_eq!(docker(direct, save).0, Some(0));
        assert_eq!(docker(direct, "rmi IMAGE").0, Some(0));
        for program in ["cat", "gzip", "xz"] {
            let loaded = docker(&through, &format!("$ {program} <saved | docker load"));
            assert_eq!((loaded.0, docker(direct, "rmi IMAGE").0), (code, code), "{program}: {loaded:?}");
        }
    }
}

#[test]
fn developer_reaches_neither_the_host_nor_containers_of_others() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(1, "confined", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let through = install(&testbed, "alice", "developer");
    let folder = tempfile::tempdir().expect("a folder");
    let direct = testbed.hosts.socket(0);
    let paths = [direct, &testbed.fleet.peers[0].spec.data_dir].map(|path| path.to_str().expect("UTF-8"));
    let docker = |socket: &Path, line: &str| {
        let line = line.replace("ENGINE", paths[0]).replace("DATA", paths[1]);
        run_line(&line, socket, &image, folder.path())
    };
    assert_eq!(docker(direct, "run -d --name root IMAGE sleep 600").0, Some(0));
    assert_eq!(docker(direct, "volume create -o type=none -o o=bind -o device=/ all").0, Some(0));
    for (line, why) in [
        ("create -v DIR:/host IMAGE true", "does not allow containers to mount"),
        ("create -v ENGINE:/engine.sock IMAGE true", "does not allow containers to mount"),
        (
            "create --mount type=bind,source=DATA,target=/data IMAGE true",
            "does not allow containers to mount",
        ),
        ("create -v all:/host IMAGE true", "does not allow containers to mount"),
        ("volume create -o type=none -o o=bind -o device=DATA own", "does not allow containers to mount"),
        ("create --volumes-from root IMAGE true", "only own containers"),
        ("create --pid container:root IMAGE true", "only own containers"),
        ("plugin ls", "needs the permission engine"),
        ("plugin disable longshore", "needs the permission engine"),
        ("create --privileged IMAGE true", "full control of the host"),
        ("exec root true", "only own containers"),
        ("stop root", "only own containers"),
        ("system prune -f", "permission"),
    ] {
        let (code, _, error) = docker(&through, line);
        assert!(code != Some(0) && error.contains(why), "{line}: {code:?} {error}");
    }
    let log = testbed.fleet.peers[0].stderr();
    assert!(!log.contains("panicked"), "{log}");
}

/// Neither the audit log nor any other file of the fleet has values of variables, arguments or
/// passwords.
#[test]
fn secrets_of_requests_are_not_stored() {
    const SECRET: &str = "canary7351";
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(1, "secrets", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let through = install(&testbed, "alice", "developer");
    let folder = tempfile::tempdir().expect("a folder");
    for (line, code) in [
        ("run --rm -e TOKEN=SECRET IMAGE echo SECRET", 0),
        ("run --rm --privileged -e TOKEN=SECRET IMAGE echo SECRET", 125),
        ("login -u alice -p SECRET 127.0.0.1:1", 1),
    ] {
        let (ended, _, error) = run_line(&line.replace("SECRET", SECRET), &through, &image, folder.path());
        assert_eq!(ended, Some(code), "{line}: {error}");
    }
    let files_with = |word: &str| {
        let found = Command::new("grep").args(["-rlF", word]).arg(testbed.fleet.sandbox.dir()).output();
        String::from_utf8(found.expect("grep runs").stdout).expect("UTF-8")
    };
    assert_ne!(files_with("alice"), "", "the search finds what is stored");
    assert_eq!(files_with(SECRET), "");
}

const COMPOSE_FILE: &str = r#"
services:
  web:
    image: IMAGE
    command: ["sh", "-c", "echo web; sleep 600"]
    depends_on: [db]
    environment: { A: "1" }
    stop_grace_period: 0s
  db:
    image: IMAGE
    command: ["sleep", "600"]
    volumes: ["data:/data"]
    stop_grace_period: 0s
volumes:
  data: {}
"#;

const COMPOSE_COMMANDS: &[&str] = &[
    "pull -q",
    "up -d",
    "ps -q",
    "exec -T web busybox env",
    "exec -T db busybox touch /data/file",
    "logs --no-color web",
    "restart -t 0 web",
    "run --rm --no-deps db busybox ls /data",
    "up -d --scale web=2",
    "down -v -t 0",
];

#[test]
fn compose_file_works_through_the_gateway() {
    if !have(Tool::Docker) {
        return;
    }
    let Some(compose) = compose() else { return };
    let compose = compose.to_str().expect("UTF-8");
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(1, "compose", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let through = install(&testbed, "alice", "developer");
    limit_operations(&testbed, "1000/min");
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("docker-compose.yml");
    std::fs::write(file, COMPOSE_FILE.replace("IMAGE", &image)).expect("it can be written");
    let run_all = |socket: &Path| -> Vec<Outcome> {
        let args = |line: &str| -> Vec<String> {
            ["-p", "app"].into_iter().chain(line.split(' ')).map(str::to_owned).collect()
        };
        COMPOSE_COMMANDS.iter().map(|line| run(compose, socket, &args(line), folder.path())).collect()
    };
    let directly = run_all(testbed.hosts.socket(0));
    for (line, outcome) in COMPOSE_COMMANDS.iter().zip(&directly) {
        assert_eq!(outcome.0, Some(0), "without the gateway, docker-compose {line} fails: {outcome:?}");
    }
    for ((line, directly), gateway) in COMPOSE_COMMANDS.iter().zip(directly).zip(run_all(&through)) {
        assert_eq!(directly, gateway, "docker-compose {line}");
    }
}

/// Prints what a command in a container writes, also without the header `Upgrade`, which some
/// clients do not send.
const PYTHON: &str = r#"
import docker
client = docker.DockerClient(base_url="unix://SOCKET")
web = client.containers.run("IMAGE", ["sleep", "600"], name="python", detach=True)
print(web.exec_run(["sh", "-c", "echo out; exit 3"]))
api = client.api
command = api.exec_create("python", ["sh", "-c", "echo out; echo err >&2"])["Id"]
reply = api._post_json(api._url("/exec/{0}/start", command), data={"Tty": False, "Detach": False}, stream=True)
print(reply.status_code, sorted(reply.raw.read().split(b"\n")))
print(api.exec_inspect(command)["ExitCode"])
web.remove(force=True)
"#;

#[test]
fn docker_py_works_through_the_gateway() {
    if !have(Tool::Docker) || !have(Tool::DockerPy) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(1, "python", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let through = install(&testbed, "alice", "developer");
    let folder = tempfile::tempdir().expect("a folder");
    let python = |socket: &Path| {
        let script = PYTHON.replace("SOCKET", socket.to_str().expect("UTF-8")).replace("IMAGE", &image);
        run("/usr/bin/python3", socket, &["-c".to_owned(), script], folder.path())
    };
    run("docker", testbed.hosts.socket(0), &["pull".to_owned(), image.clone()], folder.path());
    let directly = python(testbed.hosts.socket(0));
    assert_eq!(directly.0, Some(0), "{directly:?}");
    assert_eq!(python(&through), directly);
}

/// More changes than the limit allows, at several nodes at the same time.
#[test]
fn limit_holds_for_the_whole_fleet() {
    const NODES: usize = 2;
    const ALLOWED: usize = 10;
    /// At each node.
    const TRIES: usize = 9;
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(NODES as u8, "limits", UNLIMITED);
    testbed.fleet.wait_ring_settled();
    let mut sockets = vec![install(&testbed, "alice", "developer")];
    let options = ["--name", "alice", "--user", "alice"];
    sockets.extend((1..NODES).map(|peer| open_socket(&testbed, peer, &options).join("gateway/alice.sock")));
    limit_operations(&testbed, &format!("{ALLOWED}/h"));
    let folder = tempfile::tempdir().expect("a folder");
    let volume = |socket: &Path, words: &str| {
        let args: Vec<String> = format!("volume {words}").split(' ').map(str::to_owned).collect();
        run("docker", socket, &args, folder.path())
    };
    let create = |socket: &PathBuf| -> Vec<Outcome> {
        (0..TRIES).map(|number| volume(socket, &format!("create v{number}"))).collect()
    };
    let outcomes: Vec<Outcome> = std::thread::scope(|scope| {
        let threads: Vec<_> = sockets.iter().map(|socket| scope.spawn(move || create(socket))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("docker runs")).collect()
    });
    let (created, refused): (Vec<_>, Vec<_>) = outcomes.iter().partition(|outcome| outcome.0 == Some(0));
    assert_eq!((created.len(), refused.len()), (ALLOWED, NODES * TRIES - ALLOWED), "{outcomes:?}");
    for (_, _, error) in refused {
        let is_named = error.contains("the session has reached its limit of operations, 10 h; try again in");
        assert!(is_named && error.contains("audit event e-"), "{error}");
    }
    assert_eq!(volume(&sockets[1], "ls").0, Some(0), "reads have no limit");

    let own = |kind| events(&testbed, &["--session", "~alice", "--kind", kind]);
    assert_eq!(own("OPERATION_VALIDATED").len(), ALLOWED);
    // Equal refusals are counted for 10 s, and then become one more event.
    eventually_value("all refusals to be on record", Duration::from_secs(60), || {
        let events = own("RATE_LIMIT_EXCEEDED");
        let counted: u32 = events.iter().map(|event| event.count).sum();
        if counted as usize == NODES * TRIES - ALLOWED { Ok(()) } else { Err(format!("{events:?}")) }
    });

    testbed.fleet.peers[0].cli(["access", "user", "add", "ops", "--role", "admin"]).run().ok();
    let admin = open_socket(&testbed, 0, &["--name", "ops", "--user", "ops"]).join("gateway/ops.sock");
    let created = (0..=ALLOWED).filter(|number| volume(&admin, &format!("create o{number}")).0 == Some(0));
    assert_eq!(created.count(), ALLOWED + 1, "admins have no limits");
}

#[test]
fn unknown_users_are_refused_and_on_record() {
    const STRANGER: &str = "2000";
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(1, "strangers", UNLIMITED);
    let socket = open_socket(&testbed, 0, &[]).join("docker.sock");
    // Other users must be able to reach the socket.
    for folder in [testbed.fleet.sandbox.dir(), &testbed.fleet.peers[0].spec.data_dir] {
        fs::set_permissions(folder, Permissions::from_mode(0o711)).expect("the folders are ours");
    }
    let folder = tempfile::tempdir().expect("a folder");
    let args = ["--reuid", STRANGER, "--regid", STRANGER, "--clear-groups", "docker", "version"];
    let (code, _, error) = run("setpriv", &socket, &args.map(str::to_owned), folder.path());
    assert!(code != Some(0) && error.contains("no user of this fleet has the uid 2000"), "{code:?} {error}");
    let recorded = eventually_value("the event", Duration::from_secs(30), || {
        events(&testbed, &["--kind", "AUTH_FAILED"]).pop().ok_or_else(|| "no event".to_owned())
    });
    assert!(recorded.count >= 1, "{recorded:?}");
}

#[test]
fn node_stops_within_seconds_while_streams_are_open() {
    const STREAMS: usize = 100;
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut testbed = Testbed::of(1, "streams", UNLIMITED);
    let through = install(&testbed, "alice", "developer");
    let streams: Vec<UnixStream> = (0..STREAMS)
        .map(|_| {
            let mut stream = UnixStream::connect(&through).expect("the gateway accepts connections");
            stream.write_all(b"GET /events HTTP/1.1\r\nHost: docker\r\n\r\n").expect("it reads");
            let mut head = [0; 15];
            stream.read_exact(&mut head).expect("it answers");
            assert_eq!(&head, b"HTTP/1.1 200 OK");
            stream
        })
        .collect();
    assert_eq!(testbed.fleet.peers[0].terminate(measuring::limit(Duration::from_secs(5))), 0);
    drop(streams);
}
