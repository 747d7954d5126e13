//! `longshore run` accepts the options of `docker run` with the same effect, and containers on
//! other hosts get standard input.

use std::io::Write;
use std::process::{Command, Stdio};

use longshore_tests::machine;
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::Testbed;
use longshore_tests::tools::{Tool, have};
use serde_json::Value;

/// Options that the test passes to both `docker create` and `longshore run`.
const OPTIONS: [&str; 40] = [
    "-e A=1 --env B=x=y -e NOT_SET_ANYWHERE",
    "-u 1000:1000 -w /tmp",
    "--entrypoint /bin/sleep",
    "-v data:/data -v /tmp:/host:ro",
    "-v /usr:/host:ro,rprivate",
    "--mount type=tmpfs,target=/t,tmpfs-size=1m",
    "--mount source=vol,target=/v,readonly",
    "--tmpfs /run:size=1m --tmpfs /tmp",
    "-m 64m --memory-reservation 32m --memory-swap 128m",
    "--memory-swap -1 -m 64MB",
    "--cpus 0.5",
    "-c 512 --cpuset-cpus 0",
    "--cpu-period 50000 --cpu-quota 25000",
    "--pids-limit 100",
    "--pids-limit -1",
    "--hostname web --domainname example",
    "--add-host db:10.0.0.1 --add-host x:host-gateway",
    "--dns 1.1.1.1 --dns-search example --dns-option ndots:1",
    "--cap-add NET_ADMIN --cap-add SYS_PTRACE",
    "--cap-drop ALL --cap-add CHOWN",
    "--volume-driver local -v other:/other",
    "--read-only --init",
    "--init=false",
    "--security-opt no-new-privileges --security-opt seccomp=unconfined",
    "--security-opt systempaths=unconfined",
    "--shm-size 32m --ipc private",
    "--ulimit nofile=1024:2048 --ulimit core=0",
    "--sysctl kernel.shm_rmid_forced=1",
    "--stop-signal SIGINT --stop-timeout 30",
    "--restart on-failure:3",
    "--restart=unless-stopped",
    "--log-driver json-file --log-opt max-size=1m --log-opt max-file=2",
    "--log-driver none",
    "--health-cmd true --health-interval 5s --health-retries 2 --health-timeout 1s --health-start-period 1m",
    "--no-healthcheck",
    "--device /dev/null:/dev/nothing:rw",
    "--group-add 10 --oom-score-adj 500",
    "--pid host --uts host --cgroupns host",
    "-l tier=web -l com.example.a[0]=b",
    "--expose 80 --expose 8000-8002/udp --net host",
];

/// The configuration of a container as its engine reports it, without the fields that always
/// differ.
fn configuration(socket: &str, name: &str) -> Value {
    let inspect = Command::new("docker").args(["-H", socket, "inspect", name]).output().expect("docker runs");
    let inspected: Value = serde_json::from_slice(&inspect.stdout).expect("JSON");
    let (mut config, mut host) = (inspected[0]["Config"].clone(), inspected[0]["HostConfig"].clone());
    // Docker's client keeps these lists in maps, so their order is random.
    for list in [&mut config["Env"], &mut host["Binds"]] {
        list.as_array_mut().into_iter().for_each(|list| list.sort_by_key(ToString::to_string));
    }
    let fields = config.as_object_mut().expect("a container has a configuration");
    // `docker create` attaches to all output by default.
    fields.retain(|name, _| !name.starts_with("Attach"));
    // These engines have no network. They set this field only when a container starts, and only
    // ours has been started.
    fields.remove("NetworkDisabled");
    // By default the engine derives the host name from the container's id.
    if fields["Hostname"].as_str().is_some_and(|name| name.len() == 12) {
        fields.remove("Hostname");
    }
    if let Some(labels) = fields.get_mut("Labels").and_then(Value::as_object_mut) {
        labels.retain(|label, _| !label.starts_with("dev.longshore."));
    }
    without_defaults(&Value::Array(vec![config, host]))
}

/// Removes fields that are null, empty, 0 or false, because they equal the default.
fn without_defaults(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| (name.clone(), without_defaults(value)));
            let fields: serde_json::Map<_, _> = fields.filter(|(_, value)| !value.is_null()).collect();
            if fields.is_empty() { Value::Null } else { Value::Object(fields) }
        }
        Value::Array(items) if items.is_empty() => Value::Null,
        Value::Array(items) => {
            let mut items: Vec<Value> = items.iter().map(without_defaults).collect();
            // The order of ulimits does not matter.
            if items.iter().all(|item| item["Name"].is_string()) {
                items.sort_by_key(ToString::to_string);
            }
            Value::Array(items)
        }
        Value::String(text) if text.is_empty() => Value::Null,
        // Docker's client adds the prefix `CAP_` to capabilities.
        Value::String(text) => Value::from(text.strip_prefix("CAP_").unwrap_or(text)),
        Value::Bool(false) => Value::Null,
        Value::Number(number) if number.as_i64() == Some(0) => Value::Null,
        other => other.clone(),
    }
}

#[test]
fn options_of_docker_run_have_the_same_effect() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(1, "dockerrun", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let socket = format!("unix://{}", testbed.hosts.socket(0).display());
    testbed.fleet.peers[0].cli(["op", "pull", &image]).run().ok();
    let mut differences = Vec::new();
    for (line, number) in OPTIONS.iter().zip(0..) {
        let options: Vec<&str> = line.split(' ').collect();
        let (docker, ours) = (format!("docker-{number}"), format!("longshore-{number}"));
        let create = [&["-H", &socket, "create", "--name", &docker], &options[..], &[&image, "sleep", "60"]];
        let created = Command::new("docker").args(create.concat()).output().expect("docker runs");
        assert!(created.status.success(), "{line}: {}", String::from_utf8_lossy(&created.stderr));
        let run = [&["op", "run", "--name", &ours, "-q"], &options[..], &[&image, "sleep", "60"]];
        let ran = testbed.fleet.peers[0].cli(run.concat()).run();
        if ran.code != 0 {
            differences.push(format!("{line}\n  {}", ran.stderr));
            continue;
        }
        let (docker, ours) = (configuration(&socket, &docker), configuration(&socket, &ours));
        if docker != ours {
            differences.push(format!("{line}\n  docker    {docker}\n  longshore {ours}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn standard_input_and_files_reach_a_container_on_another_host() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(2, "typed", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).to_string();
    let there = ["op", "run", "-q", "--name", "db", "--on", "p2", &image, "sleep", "600"];
    testbed.fleet.peers[0].cli(there).run().ok();

    let input_bytes: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 253) as u8).collect();
    let copied = output_of(&testbed, &["op", "exec", "-i", "db", "--", "cat"], &input_bytes);
    assert!(copied == input_bytes, "{} bytes of {} came back", copied.len(), input_bytes.len());
    let counted = output_of(
        &testbed,
        &["op", "run", "-i", "--rm", "--on", "p2", &image, "sh", "-c", "cat; echo end"],
        b"a\nb\n",
    );
    assert_eq!(String::from_utf8_lossy(&counted), "a\nb\nend\n");

    let (sent, received) = (testbed.fleet.sandbox.path("sent"), testbed.fleet.sandbox.path("back"));
    std::fs::create_dir(&sent).expect("a folder");
    std::fs::write(sent.join("typed"), &input_bytes).expect("a file");
    let (sent, received) =
        (sent.to_str().expect("the path is UTF-8"), received.to_str().expect("the path is UTF-8"));
    testbed.fleet.peers[0].cli(["op", "cp", sent, "db:/tmp-files"]).run().ok();
    testbed.fleet.peers[0].cli(["op", "cp", "db:/tmp-files/typed", received]).run().ok();
    assert!(std::fs::read(received).expect("the file was copied back") == input_bytes);
    let missing = testbed.fleet.peers[0].cli(["op", "cp", "db:/no/such", "."]).run();
    missing.fails(1, &["there is no such file in the container"], &[]);

    let without = testbed.fleet.peers[0].cli(["op", "exec", "-it", "db", "--", "sh"]).run();
    assert_eq!(without.code, 2, "{without}");
    assert!(without.stderr.contains("standard input is not a terminal"), "{without}");
}

/// Runs a command with `input_bytes` as its standard input, and returns its standard output.
fn output_of(testbed: &Testbed, args: &[&str], input_bytes: &[u8]) -> Vec<u8> {
    let mut command = testbed.fleet.peers[0].cli(args.iter().copied()).command();
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the command starts");
    let mut input = child.stdin.take().expect("standard input is a pipe");
    let output = std::thread::scope(|scope| {
        scope.spawn(move || input.write_all(input_bytes).expect("the command reads its input"));
        child.wait_with_output().expect("the command ends")
    });
    assert!(output.status.success(), "{args:?} ended with {}", output.status);
    output.stdout
}
