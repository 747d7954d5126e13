//! Builds on real engines, and the errors for unusable build contexts.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use longshore_client::api::types::{ContextList, OperationState, OperationView};
use longshore_tests::binary;
use longshore_tests::cli::{CommandOutput, clean_environment, exit_code};
use longshore_tests::docker_hosts::Engine;
use longshore_tests::procfs::resident_bytes;
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::Testbed;
use longshore_tests::tools::{Tool, have};
use longshore_tests::{Fleet, eventually, eventually_value, machine};

const TIMEOUT: Duration = Duration::from_secs(300);
const MIB: u64 = 1 << 20;
/// The first engine that builds with BuildKit by default, and knows `COPY --link`.
const BUILDKIT_SINCE: u32 = 23;

/// Creates a folder with these files.
fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    for (path, text) in files {
        write(folder.path(), path, text);
    }
    folder
}

fn write(folder: &Path, path: &str, text: &str) {
    let path = folder.join(path);
    fs::create_dir_all(path.parent().expect("the file has a parent folder")).expect("a folder");
    fs::write(path, text).expect("a file");
}

fn build(testbed: &Testbed, peer: usize, folder: &Path, args: &[&str]) -> CommandOutput {
    // BuildKit runs build steps in the bridge network by default, and these engines have none.
    let words = ["op", "build", folder.to_str().expect("the path is UTF-8"), "--network", "none"];
    testbed.fleet.peers[peer].cli(words.into_iter().chain(args.iter().copied())).start().wait(TIMEOUT)
}

/// Whether a process on this machine has this argument. BuildKit's steps are in no list of Docker.
fn is_running(argument: &str) -> bool {
    let processes = fs::read_dir("/proc").expect("a list of processes").flatten();
    processes
        .filter_map(|process| fs::read_to_string(process.path().join("cmdline")).ok())
        .any(|line| line.split('\0').any(|word| word == argument))
}

fn has_image(testbed: &Testbed, engine: usize, tag: &str) -> bool {
    testbed.image_id(engine, &tag.parse().expect("a reference")).is_some()
}

/// The build contexts that a peer stores.
fn contexts(fleet: &Fleet, peer: usize) -> ContextList {
    fleet.peers[peer].http().get("/v1/contexts").expect("a list")
}

fn inspect(testbed: &Testbed, peer: usize, id: &str) -> Result<OperationView, String> {
    testbed.fleet.peers[peer].http().operation(id).map_err(|error| error.to_string())
}

fn output(ended: &CommandOutput) -> String {
    format!("{}{}", ended.stdout, ended.stderr)
}

#[test]
fn a_folder_is_sent_once_and_built_on_every_host() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(3, "build", UNLIMITED);
    testbed.fleet.wait_ring_settled();
    let base = testbed.registry.image(testbed.hosts.small_image());
    let dockerfile = format!(
        "FROM {base}\nARG WHO=nobody\nCOPY . /app\nRUN [ ! -e /app/secret ] && [ -e /app/keep.log ] && echo for $WHO > /who\nCMD [\"cat\", \"/app/hello\", \"/who\"]\n"
    );
    let dir = folder(&[
        ("docker/app", &dockerfile),
        (".dockerignore", "*.log\n!keep.log\nsecret\ndocker\n"),
        ("hello", "hello from the folder\n"),
        ("secret", "s3cret"),
        ("keep.log", ""),
        ("noise.log", "noise"),
    ]);
    let file = dir.path().join("docker/app");
    let flags = ["-f", file.to_str().expect("the path is UTF-8"), "-t", "app:1", "-t", "app:latest"];
    let flags = [&flags[..], &["--build-arg", "WHO=all", "--strategy", "replicated"]].concat();
    let built = build(&testbed, 1, dir.path(), &flags);
    built.ok();
    assert!(output(&built).contains("sent the folder"), "{built}");
    for engine in 0..3 {
        assert!(
            has_image(&testbed, engine, "app:1") && has_image(&testbed, engine, "app:latest"),
            "{engine}"
        );
    }
    let id = testbed.fleet.peers[0].http().operations(1).expect("a list")[0].id.clone();
    let inspected = testbed.fleet.peers[0].cli(["op", "inspect", &id]).run();
    // BuildKit counts neither ARG nor CMD.
    let steps = if testbed.hosts.major_version() < BUILDKIT_SINCE { "5 of 5 steps" } else { "3 of 3 steps" };
    for part in ["build", "docker/app", "sent to p2", "WHO", steps] {
        assert!(inspected.ok().contains(part), "{part}\n{inspected}");
    }
    assert!(
        !inspected.ok().contains("WHO=all"),
        "`op inspect` shows the value of a build argument\n{inspected}"
    );

    // The image runs on each host.
    testbed.fleet.peers[2].cli(["op", "run", "app:1", "--name", "hi", "--replicas", "3"]).run().ok();
    eventually("each container to print its files", TIMEOUT, || {
        let logs = testbed.fleet.peers[0].cli(["op", "logs", "hi"]).run();
        let text = logs.ok();
        text.matches("hello from the folder").count() == 3 && text.matches("for all").count() == 3
    });

    // A second build on the same node does not send the folder again. After a change of a file, it
    // does.
    let flags = ["-f", file.to_str().expect("the path is UTF-8"), "-t", "app:2"];
    assert!(!output(&build(&testbed, 1, dir.path(), &flags)).contains("sent the folder"));
    assert!(
        has_image(&testbed, 1, "app:2") && !has_image(&testbed, 0, "app:2"),
        "the image was not built on the node that got the command"
    );
    write(dir.path(), "hello", "another\n");
    assert!(output(&build(&testbed, 1, dir.path(), &flags)).contains("sent the folder"));
    assert_eq!(contexts(&testbed.fleet, 1).contexts.len(), 2);
}

#[test]
fn a_failed_build_reports_the_step_and_its_output() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(2, "buildbad", UNLIMITED);
    testbed.fleet.wait_ring_settled();
    let base = testbed.registry.image(testbed.hosts.small_image());
    let missing = testbed.registry.image(&testbed.hosts.missing_image());
    let try_with = |dockerfile: &str, args: &[&str]| {
        let dir = folder(&[("Dockerfile", dockerfile), ("x", "x")]);
        build(&testbed, 0, dir.path(), &[&["-t", "bad:1"], args].concat())
    };
    let cases: [(String, &[&str], &[&str]); 5] = [
        (
            format!("FROM {base}\nRUN echo one && echo it is broken && exit 3\n"),
            &[],
            &["step 2 of 2", "code: 3", "\n    one\n    it is broken"],
        ),
        (format!("FROM {missing}\n"), &[], &["not found", &missing.to_string()]),
        ("FORM scratch\n".to_owned(), &[], &["unknown instruction", "FORM"]),
        (format!("FROM {base}\nCOPY nothing /\n"), &[], &["step 2 of 2", "nothing"]),
        (format!("FROM {base} AS first\n"), &["--target", "second"], &["second"]),
    ];
    for (dockerfile, args, parts) in cases {
        let ended = try_with(&dockerfile, args);
        assert_eq!(ended.code, 1, "{ended}");
        for part in parts {
            assert!(output(&ended).contains(part), "{part:?} is not in the output\n{ended}");
        }
        assert!(!has_image(&testbed, 0, "bad:1"));
        let operation = &testbed.fleet.peers[0].http().operations(1).expect("a list")[0];
        assert_eq!(operation.sub_operations[0].attempts, 1, "a build that cannot succeed was retried");
    }

    // Cancelling a build stops it in Docker.
    let seconds = format!("600.{}", std::process::id());
    let dir = folder(&[("Dockerfile", &format!("FROM {base}\nRUN [\"sleep\", \"{seconds}\"]\n"))]);
    let detached = build(&testbed, 0, dir.path(), &["-t", "bad:1", "--detach"]);
    let id = detached.ok().trim().to_owned();
    let containers = |engine: usize| {
        let reply = longshore_tests::http::Http::unix(testbed.hosts.socket(engine))
            .send(hyper::Method::GET, "/containers/json?all=1", &[], None)
            .expect("the engine answers");
        serde_json::from_slice::<Vec<serde_json::Value>>(&reply.body).expect("a list").len()
    };
    eventually("the build step to run", TIMEOUT, || is_running(&seconds));
    testbed.fleet.peers[1].cli(["op", "cancel", &id]).run().ok();
    eventually("the build step to be stopped", TIMEOUT, || !is_running(&seconds) && containers(0) == 0);

    // One of two engines is down. The other must build within the same time limit.
    testbed.hosts.stop(1).expect("the engine stops");
    let dir = folder(&[("Dockerfile", "FROM scratch\nCOPY x /\n"), ("x", "x")]);
    let ended = build(
        &testbed,
        0,
        dir.path(),
        &["-t", "half:1", "--on", "p1", "--on", "p2", "--strategy", "replicated", "--timeout", "20s"],
    );
    assert_eq!(ended.code, 5, "{ended}");
    assert!(output(&ended).contains("p2") && has_image(&testbed, 0, "half:1"), "{ended}");
}

#[test]
fn a_node_gets_a_build_context_from_any_node_that_has_it() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut testbed = Testbed::of(3, "buildfrom", UNLIMITED);
    testbed.fleet.wait_ring_settled();
    let one = folder(&[("Dockerfile", "FROM scratch\nCOPY x /\n"), ("x", "one")]);
    let two = folder(&[("Dockerfile", "FROM scratch\nCOPY x /\n"), ("x", "two")]);
    build(&testbed, 0, one.path(), &["-t", "one:1", "--on", "p3"]).ok();
    assert_eq!(
        (contexts(&testbed.fleet, 0).contexts.len(), contexts(&testbed.fleet, 2).contexts.len()),
        (1, 1)
    );

    // Both builds are for p2, which is dead. When it returns, the node that the folders were sent
    // to is dead.
    testbed.fleet.peers[1].kill9();
    testbed.fleet.wait_settled_as(2, None);
    let submit = |testbed: &Testbed, folder: &Path, tag: &str| {
        let detached = build(testbed, 0, folder, &["-t", tag, "--on", "p2", "--detach"]);
        detached.ok().trim().to_owned()
    };
    let (first, second) = (submit(&testbed, one.path(), "one:2"), submit(&testbed, two.path(), "two:1"));
    testbed.fleet.peers[0].kill9();
    testbed.fleet.peers[1].restart();
    let view = eventually_value("p2 to get the first from p3", TIMEOUT, || {
        let view = inspect(&testbed, 1, &first)?;
        if view.state.is_terminal() { Ok(view) } else { Err(format!("{view:?}")) }
    });
    assert_eq!(view.state, OperationState::Succeeded, "{view:?}");
    assert!(has_image(&testbed, 1, "one:2"));
    let why = eventually_value("p2 to report which node the second build waits for", TIMEOUT, || {
        let view = inspect(&testbed, 1, &second)?;
        view.sub_operations[0].error.clone().ok_or_else(|| format!("{view:?}"))
    });
    assert!(why.contains("node p1 has it but does not answer"), "{why}");

    // Build contexts and waiting builds survive a restart of the node.
    testbed.fleet.peers[0].restart();
    let view = testbed.wait_ended(1, &second);
    assert_eq!(view.state, OperationState::Succeeded, "{view:?}");
    assert!(has_image(&testbed, 1, "two:1"));

    // A retry fails if no node has the build context any more.
    let lost = folder(&[("Dockerfile", "FROM scratch\nCOPY x /\n"), ("x", "lost")]);
    let failed = folder(&[("Dockerfile", "FROM scratch\nCOPY nothing /\n"), ("x", "lost")]);
    build(&testbed, 0, lost.path(), &["-t", "lost:1"]).ok();
    assert_eq!(build(&testbed, 0, failed.path(), &["-t", "lost:2"]).code, 1);
    let id = testbed.fleet.peers[0].http().operations(1).expect("a list")[0].id.clone();
    testbed.fleet.peers[0].terminate(TIMEOUT);
    fs::remove_dir_all(testbed.fleet.peers[0].spec.data_dir.join("contexts")).expect("the folder exists");
    testbed.fleet.peers[0].restart();
    let again = testbed.fleet.peers[0].cli(["op", "retry", &id]).run();
    assert_eq!(again.code, 1, "{again}");
    assert!(
        output(&again).contains("the build context is gone")
            && output(&again).contains("repeat `longshore build`"),
        "{again}"
    );
}

#[test]
fn nodes_do_not_hold_large_folders_in_memory() {
    const FOLDER_MIB: u64 = 200;
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(2, "buildbig", UNLIMITED);
    testbed.fleet.wait_ring_settled();
    let dir = folder(&[("Dockerfile", "FROM scratch\nCOPY big /\n")]);
    let piece: Vec<u8> = (0..MIB as u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    fs::write(dir.path().join("big"), piece.repeat(FOLDER_MIB as usize)).expect("a large file");
    let pids: Vec<u32> = testbed.fleet.peers.iter().map(|peer| peer.pid()).collect();
    let before: Vec<u64> = pids.iter().map(|pid| resident_bytes(*pid)).collect();
    let path = dir.path().to_str().expect("the path is UTF-8");
    let words = ["op", "build", path, "-t", "big:1", "--strategy", "replicated"];
    let client = testbed.fleet.peers[0].cli(words).start();
    let mut most = vec![0; pids.len()];
    eventually("the builds to end", TIMEOUT, || {
        for (most, pid) in most.iter_mut().zip(&pids) {
            *most = resident_bytes(*pid).max(*most);
        }
        let output = client.stdout();
        output.contains("succeeded") || output.contains("failed")
    });
    client.wait(TIMEOUT).ok();
    println!("before {before:?}, at most {most:?}");
    for (before, most) in before.iter().zip(&most) {
        // On a busy machine more chunks are in transit, and the allocator keeps some pages for each
        // thread that wrote one.
        assert!(most.saturating_sub(*before) < FOLDER_MIB / 2 * MIB, "a node grew from {before} to {most}");
    }
    assert!(has_image(&testbed, 0, "big:1") && has_image(&testbed, 1, "big:1"));
}

#[test]
fn an_unusable_folder_is_reported_before_anything_is_sent() {
    let _machine = machine::lock_shared();
    let fleet = Fleet::with(1, "folders", |mut spec| {
        spec.env.push(("LONGSHORE_LIMITS_BUILD_CONTEXT".to_owned(), "1MiB".into()));
        spec
    });
    let valid: &[(&str, &str)] = &[("Dockerfile", "FROM scratch\nCOPY x /\n"), ("x", "x")];
    let try_build = |path: &str, args: &[&str]| {
        let words = ["op", "build", path, "-t", "app:1"].into_iter().chain(args.iter().copied());
        fleet.peers[0].cli(words).run()
    };
    let assert_refused = |files: &[(&str, &str)], prepare: &dyn Fn(&Path), error: &[&str], hint: &[&str]| {
        let dir = folder(files);
        prepare(dir.path());
        try_build(dir.path().to_str().expect("the path is UTF-8"), &[]).fails(2, error, hint);
    };
    let unchanged = |_: &Path| {};
    try_build("/does/not/exist", &[]).fails(
        2,
        &["/does/not/exist", "not a usable build context"],
        &["folder"],
    );
    try_build("-", &[]).fails(2, &["folder of this host"], &["unpack"]);
    try_build("https://example.org/app.git", &[]).fails(2, &["folder of this host"], &["fetch"]);
    assert_refused(&valid[1..], &unchanged, &["no Dockerfile", "Dockerfile"], &["-f"]);
    assert_refused(
        &[valid[0], (".dockerignore", "a\n[b\n")],
        &unchanged,
        &[".dockerignore: line 2", "[b"],
        &["bracket"],
    );
    let utf16: Vec<u8> = ".env\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let write_utf16 = |dir: &Path| fs::write(dir.join(".dockerignore"), &utf16).expect("a file");
    assert_refused(valid, &write_utf16, &[".dockerignore", "UTF-16"], &["nothing was sent"]);
    let pipe = |dir: &Path| {
        let made = Command::new("mkfifo").arg(dir.join("pipe")).status().expect("mkfifo");
        assert!(made.success());
    };
    assert_refused(valid, &pipe, &["pipe is a named pipe"], &[".dockerignore"]);
    let fill = |dir: &Path| {
        write(dir, "large", &"x".repeat(1_000_000));
        write(dir, "larger", &"x".repeat(1_200_000));
    };
    assert_refused(
        valid,
        &fill,
        &["takes 1.00 MiB at most", "larger (1.14 MiB), large"],
        &["limits.build_context"],
    );

    let dir = folder(valid);
    let path = dir.path().to_str().expect("the path is UTF-8");
    let other = folder(valid);
    let outside = other.path().join("Dockerfile");
    try_build(path, &["-f", outside.to_str().expect("the path is UTF-8")]).fails(
        2,
        &["is not in the folder"],
        &["-f"],
    );
    try_build(path, &["-f", "/does/not/exist"]).fails(2, &["no Dockerfile at /does/not/exist"], &["-f"]);
    try_build(path, &["-t", "UPPER"]).fails(2, &["UPPER"], &[]);
    try_build(path, &["--build-arg", "A=1", "--build-arg", "A=2"]).fails(2, &["A is given twice"], &[]);

    if have(Tool::Root) {
        // Root can read every file, unless these capabilities are dropped.
        fs::set_permissions(dir.path().join("x"), fs::Permissions::from_mode(0o000))
            .expect("the mode can be changed");
        let mut command = Command::new("setpriv");
        command.arg("--bounding-set=-dac_override,-dac_read_search").arg(binary::longshore());
        clean_environment(&mut command);
        command.arg("--host").arg(fleet.peers[0].socket()).args(["op", "build", path, "-t", "app:1"]);
        let output = command.output().expect("setpriv runs");
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(exit_code(output.status), 2, "{text}");
        assert!(text.contains("x cannot be read") && text.contains(".dockerignore"), "{text}");
    }
    // No build was submitted. One folder was sent, for the arguments that only the node can check.
    let operations = fleet.peers[0].http().operations(10).expect("a list");
    assert!(operations.is_empty(), "{operations:?}");
    assert_eq!(contexts(&fleet, 0).contexts.len(), 1);
    assert_eq!(contexts(&fleet, 0).context_max_bytes, MIB);
}

#[test]
fn an_aborted_or_too_large_upload_leaves_no_files() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::with(1, "uploads", |mut spec| {
        spec.env.push(("LONGSHORE_LIMITS_BUILD_CONTEXT".to_owned(), "1MiB".into()));
        spec
    });
    let send = |announced: usize, bytes: usize| {
        use std::io::{Read, Write};
        let socket = fleet.peers[0].socket();
        let mut stream =
            std::os::unix::net::UnixStream::connect(socket).expect("the node accepts connections");
        let head = format!(
            "POST /v1/contexts HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {announced}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).expect("the node reads the request");
        // The node may have refused the upload already.
        let _ = stream.write_all(&vec![7; bytes]);
        if bytes < announced {
            let _ = stream.shutdown(std::net::Shutdown::Write);
        }
        let mut reply = String::new();
        let _ = stream.read_to_string(&mut reply);
        reply
    };
    let stored_files = || {
        let listed = fs::read_dir(fleet.peers[0].spec.data_dir.join("contexts")).expect("a folder");
        listed.count()
    };
    assert!(send(2 << 20, 1000).contains("too_large"));
    send(500_000, 400_000);
    eventually("the incomplete upload to be deleted", TIMEOUT, || stored_files() == 0);
    assert!(send(500_000, 500_000).starts_with("HTTP/1.1 201"));
    let kept = contexts(&fleet, 0).contexts;
    assert_eq!((kept.len(), kept[0].bytes, kept[0].digest.len()), (1, 500_000, 64));

    // A stored context survives a crash.
    fleet.peers[0].kill9();
    fleet.peers[0].restart();
    assert_eq!(contexts(&fleet, 0).contexts, kept);
}

#[test]
fn buildkit_features_are_built_or_refused_before_sending() {
    const SECRET: &str = "correct-horse-battery-staple";
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::on(Engine::System, 2, "buildkit", UNLIMITED, |spec| spec);
    let base = testbed.registry.image(testbed.hosts.small_image());
    let read_secret = "RUN --mount=type=secret,id=token,required wc -c < /run/secrets/token > /bytes";
    let use_cache = "RUN --mount=type=cache,target=/cache echo kept > /cache/file";
    let dir = folder(&[(
        "Dockerfile",
        &format!("FROM {base}\n{read_secret}\n{use_cache}\nCMD [\"cat\", \"/bytes\"]\n"),
    )]);
    let outside = folder(&[("token", SECRET)]);
    let secret = format!("id=token,src={}", outside.path().join("token").display());
    let options = ["-t", "kit:1", "--on", "p2", "--secret", &secret];
    let built = build(&testbed, 0, dir.path(), &options);
    built.ok();
    assert!(has_image(&testbed, 1, "kit:1") && !has_image(&testbed, 0, "kit:1"));
    let output = testbed.fleet.peers[0].cli(["op", "run", "--rm", "-i", "--on", "p2", "kit:1"]).run();
    assert_eq!(output.ok().trim(), SECRET.len().to_string());
    let found = Command::new("grep").arg("-rl").arg(SECRET).arg(testbed.fleet.sandbox.path("")).output();
    let found = found.expect("grep runs").stdout;
    assert!(found.is_empty(), "the secret is in {}", String::from_utf8_lossy(&found));

    let sent = contexts(&testbed.fleet, 0).contexts.len();
    write(dir.path(), "Dockerfile", &format!("FROM {base}\nCOPY --link Dockerfile /\n"));
    let linked = build(&testbed, 0, dir.path(), &["-t", "kit:2"]);
    if testbed.hosts.major_version() >= BUILDKIT_SINCE {
        linked.ok();
        return;
    }
    linked.fails(1, &["line 2 of Dockerfile (COPY --link)", "Docker Engine 23.0", "p1 has 20.10"], &[]);
    assert_eq!(contexts(&testbed.fleet, 0).contexts.len(), sent, "nothing was sent");
}
