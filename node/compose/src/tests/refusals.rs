//! Bad input: each is refused with its line, and within the limits.

use super::Folder;
use crate::limits::{CHAIN_MAX, FILE_BYTES_MAX, SERVICES_MAX};

/// Keys of `web`, the lines after it, and part of the error.
const CASES: &[(&str, &str, &str)] = &[
    ("enviroment: []", "", ":2: unknown key \"enviroment\" in services.web (did you mean \"environment\"?)"),
    ("", "volume:", ":3: unknown key \"volume\" at the top level (did you mean \"volumes\"?)"),
    ("", "db: {image: a}", "a service belongs directly under `services`"),
    ("", "x-longshore: {data: true}", ":3: unknown key \"data\" in x-longshore"),
    ("deploy: {x-longshore: {data: true}}", "", "it belongs at the top level, a service"),
    ("volumes: [{type: bind, source: /a, target: /t, x-longshore: {scratch: true}}]", "", "anonymous"),
    ("volumes: [{type: bind, source: /, target: /t, x-longshore: {backup: true}}]", "", "with data"),
    ("x-longshore: {point: {path: /d}}", "", "`tar` is missing"),
    ("x-longshore: {point: {path: /d, tar: []}}", "", "prints a tar"),
    ("x-longshore: {point: {path: d, tar: a}}", "", "absolute path"),
    ("image: b", "", ":2: the key \"image\" is also in line 2"),
    (
        "",
        "  db:\n    image: a\n    environment:\n      - A: hunter2",
        ":6: services.db.environment: found a map",
    ),
    ("", "  db:", ":3: services.db: there is nothing to run"),
    ("", "  a/b: {image: a}", ":3: services: \"a/b\" is not a valid name"),
    ("", "  db: {image: 'a:${EMPTY}'}", "is not the name of an image"),
    ("user: !hunter2 a", "", ":2: unknown tag"),
    ("user: *a", "", ":2: invalid YAML"),
    (
        "user: '${UNSET:?ask Ann}'",
        "",
        ":2: services.web.user: the required variable UNSET has no value (\"ask Ann\")",
    ),
    ("ports: ['${TOKEN}:80']", "", ":2: services.web.ports: \"${TOKEN}:80\" is not a port"),
    ("ports: [65536]", "", "is not a port"),
    ("ports: ['1-2:1-3']", "", "differ in length"),
    ("ports: [1-65535]", "", "more than 20000 ports"),
    (
        "ports: [1-15000]",
        "  x: {image: a, ports: [1-15000]}",
        ":3: services.x.ports: the project publishes more",
    ),
    (
        "ports: ['80:1']",
        "  x: {image: a, ports: ['127.0.0.1:80:2']}",
        "same port as services.web at compose.yaml:2",
    ),
    ("volumes: ['${TOKEN}:/a']", "", "unknown volume \"${TOKEN}:/a\""),
    ("volumes: ['dta:/a']", "volumes: {data: }", "(did you mean \"data\"?)"),
    ("volumes: ['/a:b']", "", "has no valid target"),
    ("volumes: ['${EMPTY}:/a']", "", "is not a mount"),
    ("volumes: ['C:\\a:/a']", "", "a path of Windows"),
    ("volumes: [/a], tmpfs: /a", "", "also in `tmpfs`"),
    ("networks: [$TOKEN]", "", "unknown network \"$TOKEN\""),
    ("networks: [default], network_mode: host", "", "`networks` is set too"),
    ("secrets: [a]", "", "unknown secret \"a\""),
    ("secrets: [a]", "secrets: {a: {environment: UNSET}}", ":3: secrets.a.environment: \"UNSET\" is not set"),
    ("configs: [a]", "configs: {a: {file: a, content: hunter2}}", ":3: configs.a: it needs one source"),
    ("depends_on: [db]", "", "unknown service \"db\""),
    ("depends_on: [db]", "  db: {image: a, profiles: [x]}", "a profile that is not active"),
    (
        "depends_on: [db]",
        "  db: {image: a, links: [web]}",
        ":3: services.db: services depend on each other in a cycle, db -> web -> db",
    ),
    ("container_name: a, scale: 2", "", "a name fits only one container"),
    (
        "container_name: $TOKEN",
        "  x: {image: a, container_name: $TOKEN}",
        "also names the container of services.web",
    ),
    ("cpus: 1, deploy: {resources: {limits: {cpus: 2}}}", "", "has another value"),
    ("healthcheck: {test: [curl, a]}", "", "write CMD or CMD-SHELL"),
    ("healthcheck: {interval: 30}", "", "\"30\" is not a duration"),
    ("command: a 'hunter2", "", "a quote is not closed"),
    ("env_file: $TOKEN", "", ":2: services.web.env_file.path: cannot read \"$TOKEN\": it does not exist"),
    ("env_file: .", "", "it is a folder"),
    ("extends: web", "", "extend each other in a cycle"),
    ("", "include: [compose.yaml]", ":3: include: the files include each other in a cycle"),
    ("", "include: ['oci://example.org/a']", "is not a local file"),
];

#[test]
fn mistakes_are_refused_with_their_line() {
    for (keys, rest, message) in CASES {
        Folder::with_web(keys, rest).fails_with(message);
    }
    Folder::new(&[("compose.yaml", "# empty")]).fails_with("has no services");
    Folder::new(&[("compose.yaml", "- a")]).fails_with("compose.yaml:1: found a list");
}

#[test]
fn the_ignore_option_of_an_error_works() {
    for (keys, key) in [
        ("colour: red", "colour"),
        ("pre_start: [{command: a, per_replica: true}]", "services.web.pre_start.per_replica"),
        ("provider: {type: a}", "services.web.provider"),
        ("build: 'https://example.org/a.tar.gz'", "services.web.build"),
        ("build: {ssh: [default]}", "services.web.build.ssh"),
        (
            "deploy: {placement: {constraints: ['node.hostname != a']}}",
            "services.web.deploy.placement.constraints",
        ),
    ] {
        let mut folder = Folder::with_web(keys, "");
        folder.fails_with(&format!("`--ignore {key}`"));
        for ignored in [key, key.rsplit('.').next().unwrap()] {
            folder.input.ignore = vec![ignored.to_owned()];
            assert!(folder.load().unwrap().notes[0].contains("ignored"));
        }
        folder.input.ignore = vec![key[1..].to_owned()];
        folder.fails_with("--ignore");
    }
}

#[test]
fn input_that_grows_is_refused() {
    let lines = |count, line: fn(usize) -> String| (0..count).map(line).collect::<Vec<_>>().join("\n");
    let doubling = lines(40, |n| format!("x-{}: &a{0} [*a{n}, *a{n}]", n + 1));
    let nesting = lines(40, |n| format!("x-{}: &a{0} [*a{n}]", n + 1));
    for (rest, message) in [
        (format!("x-0: &a0 {}\n{doubling}", "a".repeat(10_000)), "larger than 64 MiB"),
        (format!("x-0: &a0 a\n{nesting}"), "nested over"),
        (format!("x-a: {}{}", "[".repeat(100), "]".repeat(100)), "nested over"),
        ("x-a: &a [*a]".to_owned(), "inside its own anchor"),
        (format!("name: {}{}", "${A:-".repeat(100), "}".repeat(100)), "variables are nested over"),
        (lines(SERVICES_MAX, |n| format!("  s{n}: {{image: a}}")), "more than 500"),
        ("#".repeat(FILE_BYTES_MAX), "larger than 4 MiB"),
    ] {
        Folder::with_web("", &rest).fails_with(message);
    }
    let folder = Folder::with_web("", "include: [0.yml]");
    (0..=CHAIN_MAX).for_each(|n| folder.write(&format!("{n}.yml"), format!("include: [{}.yml]", n + 1)));
    folder.fails_with("included over 16 deep");
    folder.write(".env", format!("A=a\n{}", "A=$A$A\n".repeat(64)));
    folder.fails_with(".env:22: A: the value is larger than 1 MiB");
}

#[test]
fn a_fifo_is_refused_without_waiting_for_a_writer() {
    let folder = Folder::with_web("", "");
    let made = std::process::Command::new("mkfifo").arg(folder.input.folder.join(".env")).status();
    assert!(made.unwrap().success());
    folder.fails_with(".env: cannot read the file: it is a pipe");
}
