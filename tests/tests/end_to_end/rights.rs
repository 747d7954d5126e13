//! Every route of the API and of the gateway, for every built-in role, against `rights.txt`.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use hyper::Method;
use longshore_model::access::role::BUILT_IN;
use longshore_node::docker::gateway::ROUTES;
use longshore_tests::binary::workspace;
use longshore_tests::cli::Cli;
use longshore_tests::hosts::Hosts;
use longshore_tests::http::Http;
use longshore_tests::machine;
use longshore_tests::protected::start_guard;
use longshore_tests::tools::{Tool, have};
use longshore_tests::users::as_uid;
use serde_json::Value;

/// In the order of the table's columns.
const LIMITS: [&str; 3] = ["", " --session ci-*", " --node-label env=test"];
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// Streams do not end.
const SILENCE: Duration = Duration::from_millis(500);
const REPLY_BYTES_MAX: u64 = 4 << 20;
const MARKER: &str = "hunter2secret";

const PROJECT: &str = r#"services:
  db:
    build: {context: ., args: {IMAGE: "${IMAGE}", KEY: "${MARKER}"}}
    image: 127.0.0.1:1/billing:1
    restart: always
    entrypoint: [sh, -c, "trap 'exit 0' TERM; echo $$0 $$1; sleep 1000 & wait", "${MARKER}"]
    command: ["${MARKER}"]
    environment: [MARKER]
    healthcheck: {test: [CMD, echo, "${MARKER}"], interval: 1s}
    post_start: [{command: [echo, "${MARKER}"], environment: {KEY: "${MARKER}"}}]
    pre_stop: [{command: [echo, "${MARKER}"]}]
    pre_start: [{image: "${IMAGE}", command: [echo, "${MARKER}"], environment: {KEY: "${MARKER}"}}]
    secrets: [own, {source: pw, x-longshore: {env: PASSWORD}}]
    configs: [settings]
    volumes: ["data:/data"]
volumes: {data: {}}
secrets: {own: {environment: MARKER}, pw: {external: true}}
configs: {settings: {content: "${MARKER}"}}
"#;

/// It is removed, and leaves a key behind.
const REMOVED_PROJECT: &str = r#"services:
  redis: {image: "${IMAGE}", x-longshore: {cache: true}}
"#;

/// For the project `ci`, which is outside `ci-*`. Its image `ci-1-web:local` would also fit `ci-1`.
const LOOKALIKE_PROJECT: &str = r#"services:
  1-web: {image: "${IMAGE}", deploy: {replicas: 0}}
"#;

struct Row {
    /// For each of [`LIMITS`].
    roles: Vec<String>,
    is_of_gateway: bool,
    method: &'static str,
    path: &'static str,
    body: &'static str,
}

impl Row {
    fn all() -> Vec<Self> {
        let (mut rows, mut roles) = (Vec::new(), Vec::new());
        for line in include_str!("rights.txt").lines().filter(|it| !it.is_empty() && !it.starts_with('#')) {
            if line.starts_with('[') {
                let line = line.replace("all", "readers cache").replace("readers", "workers auditor viewer");
                let line = line.replace("workers", "admin deployer developer operator");
                roles = line.split('|').map(str::to_owned).collect();
                continue;
            }
            let mut words = line.trim_start_matches("docker ").splitn(3, ' ');
            let [method, path, body] = [(); 3].map(|()| words.next().unwrap_or_default());
            rows.push(Self {
                roles: roles.clone(),
                is_of_gateway: line.starts_with("docker"),
                method,
                path,
                body,
            });
        }
        rows
    }

    fn is(&self, is_of_gateway: bool, method: &str, path: &str) -> bool {
        let has_path =
            self.path.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('?'));
        self.is_of_gateway == is_of_gateway && self.method.eq_ignore_ascii_case(method) && has_path
    }
}

/// A host on which root has one of everything, with [`MARKER`] wherever a password can be.
struct Estate {
    hosts: Hosts,
    /// The values of `{container}` and the other names in the table.
    names: Vec<(&'static str, String)>,
    export: Vec<u8>,
}

impl Estate {
    fn new(label: &str) -> Self {
        let hosts = Hosts::of(1, label);
        let (node, image) = (&hosts.fleet.peers[0], hosts.engines.small_image());
        let _guard = start_guard(node);
        let run = |words: &str| hosts.run(0, words).ok().trim().to_owned();
        let put = |path, body: String| node.http().send(Method::PUT, path, &[], Some(body.into())).unwrap();
        let encoded = data_encoding::BASE64.encode(MARKER.as_bytes());
        put("/v1/secrets/pw", format!(r#"{{"value": "{encoded}"}}"#)).parse::<Value>().unwrap();
        let login = format!(r#"{{"username": "ci", "password": "{MARKER}"}}"#);
        put("/v1/registries/registry.example", login).parse::<Value>().unwrap();
        hosts.write("billing/Dockerfile", "ARG IMAGE\nFROM $IMAGE\nARG KEY\nENV KEY=$KEY\nRUN true $KEY\n");
        hosts.deploy(0, &hosts.write("billing/compose.yaml", PROJECT)).env("MARKER", MARKER).run().ok();
        hosts.deploy(0, &hosts.write("gone/compose.yaml", REMOVED_PROJECT)).run().ok();
        hosts.deploy(0, &hosts.write("ci/compose.yaml", LOOKALIKE_PROJECT)).run().ok();
        let worker = format!("--name worker --session batch --restart-on-failure -e KEY={MARKER} {image}");
        let operation = run(&format!("op run -q {worker} sh -c sleep${{IFS}}1000 {MARKER}"));
        let export = hosts.fleet.sandbox.path("billing.point");
        for words in [
            format!("op exec -e KEY={MARKER} billing-db echo {MARKER}"),
            format!("cache set billing key {MARKER}"),
            format!("cache set gone.redis key {MARKER}"),
            "down gone".to_owned(),
            format!("session set billing key={MARKER}"),
            "scale set worker --max 2 --load 10".to_owned(),
            "point create billing".to_owned(),
            format!("point export billing {}", export.display()),
        ] {
            run(&words);
        }
        let command = Some(format!(r#"{{"Cmd": ["echo", "{MARKER}"]}}"#).into());
        let exec = Http::unix(hosts.engines.socket(0)).send(
            Method::POST,
            "/containers/billing-db/exec",
            &[],
            command,
        );
        let exec = exec.unwrap().parse::<Value>().unwrap()["Id"].as_str().unwrap().to_owned();

        let install = Cli::new(["gateway", "install", "--data-dir"]).arg(&node.spec.data_dir);
        install.env("DOCKER_CONFIG", hosts.fleet.sandbox.path("docker-config")).run().ok();
        for folder in [&node.spec.data_dir, hosts.fleet.sandbox.dir()] {
            fs::set_permissions(folder, fs::Permissions::from_mode(0o711)).unwrap();
        }
        let names = [
            ("operations/{id}", &*format!("operations/{operation}")),
            ("points/{id}", &format!("points/{}", run("point ls billing -q"))),
            ("{point}", &run("point ls billing -q")),
            ("{node}/kill", "none/kill"),
            ("{id}", "1"),
            ("{exec}", &exec),
            ("{image}", "127.0.0.1:1/billing:1"),
            ("{built}", &hosts.project(0, "billing").services[0].image),
            ("{public}", &image.to_string()),
            ("{container}", "billing-db"),
            ("{volume}", "billing_data"),
            ("{network}", "billing_default"),
            ("{project}", "billing"),
            ("{session}", "billing"),
            ("{namespace}", "billing"),
            ("{node}", "p1"),
            ("{run}", "worker"),
            ("{secret}", "pw"),
            ("{code}", "engine-away"),
        ]
        .map(|(from, to)| (from, to.to_owned()));
        Self { names: names.into(), export: fs::read(export).unwrap(), hosts }
    }

    fn add_user(&self, uid: u32, role: &str, limits: &str) {
        self.hosts.run(0, &format!("access user add u{uid} --uid {uid} --role {role}{limits}")).ok();
    }

    /// Returns the status, and the connection with the rest of the reply.
    fn ask(&self, uid: u32, row: &Row) -> (u16, BufReader<UnixStream>) {
        let named =
            |text: &str| self.names.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
        let path = named(row.path).replace(['{', '}'], "");
        let body = if row.body == "{export}" { self.export.clone() } else { named(row.body).into_bytes() };
        let socket = if row.is_of_gateway { "run/docker.sock" } else { "run/api.sock" };
        let socket = self.hosts.fleet.peers[0].spec.data_dir.join(socket);
        let mut stream = as_uid(uid, || UnixStream::connect(socket)).unwrap();
        stream.set_read_timeout(Some(REPLY_TIMEOUT)).unwrap();

        let head = format!(
            "{} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n",
            row.method,
            body.len()
        );
        stream.write_all(&[head.as_bytes(), &body].concat()).unwrap();
        let (mut reply, mut line) = (BufReader::new(stream), String::new());
        let status = reply.read_line(&mut line).ok().and_then(|_| line.split(' ').nth(1)?.parse().ok());
        (status.unwrap_or_else(|| panic!("{} {path}: no reply", row.method)), reply)
    }
}

fn rest_of(reply: BufReader<UnixStream>) -> String {
    reply.get_ref().set_read_timeout(Some(SILENCE)).unwrap();
    let mut bytes = Vec::new();
    let _ = reply.take(REPLY_BYTES_MAX).read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn every_route_has_a_row() {
    let document = fs::read(workspace().join("node/api/openapi.json")).unwrap();
    let (document, rows): (Value, _) = (serde_json::from_slice(&document).unwrap(), Row::all());
    let of_api = document["paths"].as_object().unwrap().iter().flat_map(|(path, methods)| {
        methods.as_object().unwrap().keys().map(move |method| (false, method.as_str(), path.as_str()))
    });
    let all = Vec::from_iter(of_api.chain(ROUTES.iter().map(|route| (true, route.method, route.path))));
    for route in &all {
        let count = rows.iter().filter(|row| row.is(route.0, route.1, route.2)).count();
        assert!(count >= all.iter().filter(|it| *it == route).count(), "rights.txt lacks {route:?}");
    }
}

#[test]
fn every_role_gets_what_the_table_says() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, estate) = (machine::lock_shared(), Estate::new("rights"));
    let users = BUILT_IN.iter().flat_map(|(role, _)| (0..LIMITS.len()).map(move |column| (*role, column)));
    let users: Vec<(u32, _)> = (3_000..).zip(users).collect();
    users.iter().for_each(|(uid, (role, column))| estate.add_user(*uid, role, LIMITS[*column]));
    let rows = Row::all();
    let [rights, restart] = ["rights", "restart"].map(|end| {
        let path = format!("/v1/projects/{{project}}/{end}");
        rows.iter().find(|row| row.path == path).unwrap()
    });
    for (uid, (role, column)) in &users {
        let is_offered = rest_of(estate.ask(*uid, rights).1).contains(r#""may_deploy":true"#);
        assert_eq!(is_offered, restart.roles[*column].contains(role), "{role}{}", LIMITS[*column]);
    }

    let mut wrong = Vec::new();
    // Refusals come first, since they change nothing.
    for is_allowed in [false, true] {
        for row in Row::all() {
            let chosen =
                users.iter().filter(|(_, (role, column))| row.roles[*column].contains(role) == is_allowed);
            for (uid, (role, column)) in chosen {
                let (status, reply) = estate.ask(*uid, &row);
                // The engine has this status for conflicts.
                let is_refused = status == 403
                    && !String::from_utf8_lossy(reply.buffer()).to_lowercase().contains("\nserver: docker");
                if is_refused == is_allowed || status == 401 {
                    let (said, limits) = (rest_of(reply), LIMITS[*column]);
                    let said = said.split_once("\r\n\r\n").unwrap_or_default().1.replace(['\r', '\n'], " ");
                    wrong.push(format!(
                        "{} {} {:.50}: {role}{limits}: {status} {said:.200}",
                        row.method, row.path, row.body
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn viewer_finds_no_secret_variable_or_argument() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, estate) = (machine::lock_shared(), Estate::new("marker"));
    estate.add_user(3_000, "viewer", "");
    estate.add_user(3_001, "auditor", "");
    let image = estate.hosts.engines.small_image().to_string();
    let one_word = format!("psql --password {MARKER}");
    let mistake = estate.hosts.fleet.peers[0].cli(["op", "run", image.as_str(), one_word.as_str()]).run();
    assert!(mistake.code != 0 && mistake.to_string().contains("as one word"), "{mistake}");
    let encoded = data_encoding::BASE64.encode(MARKER.as_bytes());
    let leaks = |uid, role: &str| {
        let rows = Row::all().into_iter().filter(|row| row.roles[0].contains(role));
        let found = rows.filter_map(|row| {
            let text = rest_of(estate.ask(uid, &row).1);
            let at = text.find(MARKER).or_else(|| text.find(&encoded))?;
            Some(format!("{}: {}", row.path, &text[text.floor_char_boundary(at.saturating_sub(120))..at]))
        });
        Vec::from_iter(found)
    };
    assert!(leaks(0, "viewer").len() >= 5, "root finds it on the same routes");
    assert_eq!([leaks(3_000, "viewer"), leaks(3_001, "auditor")].concat(), [""; 0]);
}
