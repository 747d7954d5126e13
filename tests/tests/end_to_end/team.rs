//! The CI user of `docs/guides/security.md` deploys its own projects over TLS, and gains nothing else.

use std::time::Duration;

use hyper::Method;
use longshore_tests::cli::CommandOutput;
use longshore_tests::hosts::Hosts;
use longshore_tests::protected::start_guard;
use longshore_tests::tools::{Tool, have};
use longshore_tests::users::{PORT_TIMEOUT, is_tls_port_open, tls_cli};
use longshore_tests::{eventually, machine};

use crate::deploy::server;

const TIMEOUT: Duration = Duration::from_secs(240);
const DENIED: i32 = 3;

/// A key of a service, the rest of the file, and what the refusal says.
const REFUSED: &[[&str; 3]] = &[
    ["privileged: true", "", "privileged"],
    ["cap_add: [SYS_ADMIN]", "", "SYS_ADMIN"],
    ["pid: host", "", "pid"],
    ["network_mode: host", "", "network"],
    ["network_mode: 'container:billing-db'", "", "billing-db"],
    ["devices: [/dev/null]", "", "device"],
    ["post_start: [{command: id, privileged: true}]", "", "post_start"],
    ["ports: ['22:80']", "", "port 22"],
    ["volumes: ['/etc:/loot']", "", "/etc"],
    ["volumes: ['v:/loot']", "volumes: {v: {driver_opts: {type: none, o: bind, device: /etc}}}", "volume"],
    ["volumes: ['v:/loot']", "volumes: {v: {name: billing_data}}", "belongs to billing"],
    ["volumes: ['billing_data:/loot']", "volumes: {billing_data: {external: true}}", "belongs to billing"],
    ["networks: [n]", "networks: {n: {name: billing_default}}", "belongs to billing"],
    ["networks: [billing_default]", "networks: {billing_default: {external: true}}", "belongs to billing"],
    ["secrets: [pw]", "secrets: {pw: {external: true}}", "secret pw"],
];

struct User<'a> {
    hosts: &'a Hosts,
    token: String,
}

impl<'a> User<'a> {
    fn add(hosts: &'a Hosts, name: &str, grant: &str) -> Self {
        hosts.run(0, &format!("access user add {name} {grant}")).ok();
        eventually("the port for users to open", PORT_TIMEOUT, || is_tls_port_open(&hosts.fleet.peers[0]));
        Self { hosts, token: hosts.fleet.create_access_token(name, &[]).token }
    }

    fn run(&self, words: &str) -> CommandOutput {
        let image = self.hosts.engines.small_image().to_string();
        let cli = tls_cli(&self.hosts.fleet.peers[0], &self.token, &words.replace("IMAGE", &image));
        cli.env("IMAGE", image).timeout(TIMEOUT).run()
    }

    fn deploy(&self, project: &str, text: &str) -> CommandOutput {
        self.run(&format!("up -f {}", self.hosts.write(&format!("{project}/compose.yaml"), text).display()))
    }
}

fn is_kept_from_others(ci: &User<'_>) {
    let wrong = REFUSED.iter().filter_map(|[key, rest, why]| {
        let said =
            ci.deploy("ci-thief", &format!("services:\n  web:\n    image: ${{IMAGE}}\n    {key}\n{rest}\n"));
        let has_all = ["compose.yaml:4", why, "hint:"].iter().all(|text| said.stderr.contains(text));
        (said.code != DENIED || !has_all).then(|| format!("{key}: {said}\n"))
    });
    assert_eq!(String::from_iter(wrong), "");
    for (words, why) in [
        ("run --session ci-1 -v billing_data:/loot IMAGE true", "belongs to billing"),
        ("run --session ci-1 --mount source=billing_data,target=/loot IMAGE true", "belongs to billing"),
        ("run --session ci-1 --network billing_default IMAGE true", "belongs to billing"),
        ("op tag --session ci-1 IMAGE IMAGE-moved", "share the image name"),
        ("down billing", "billing"),
        ("cache get billing key", "namespace"),
        ("cache ns rm ci-1", "admin"),
    ] {
        ci.run(words).fails(DENIED, &[why], &[]);
    }
    ci.run("cache set ci-1 key value").ok();
}

fn builds_and_updates_its_project(ci: &User<'_>, hosts: &Hosts) {
    let more = "    ports: ['8080:80']\n    volumes: ['data:/data', './note:/note:ro']\n    secrets: [pw]\n";
    let web = server("web", "echo $$(cat /version /note /run/secrets/pw)", more);
    let web = web.replace("image: ${IMAGE}", "build: {context: ., args: [IMAGE]}");
    let text = format!("services:\n{web}volumes: {{data: {{}}}}\nsecrets: {{pw: {{external: true}}}}\n");
    hosts.write("ci-shop/note", "note\n");
    hosts.run(0, "secret share pw --project ci-*").ok();
    for version in 1..=2 {
        hosts
            .write("ci-shop/Dockerfile", &format!("ARG IMAGE\nFROM $IMAGE\nRUN echo {version} > /version\n"));
        ci.deploy("ci-shop", &text).ok();
        assert_eq!(hosts.get(0, 8080, "/"), Ok(format!("{version} note secret")));
    }
    assert_eq!(ci.run("exec ci-shop-web cat /run/secrets/pw").ok(), "secret");
    let before = hosts.processes();
    hosts.deploy(0, &hosts.fleet.sandbox.path("ci-shop/compose.yaml")).run().ok();
    ci.deploy("ci-shop", &text).ok();
    assert_eq!(hosts.processes(), before, "another user's deploy of the same file restarts nothing");
}

/// `built`: the name that `ls` shows for an image of `ci-shop`.
fn image_is_kept_from(user: &User<'_>, project: &str, built: &str) {
    for image in [built, "ci-shop-web"] {
        let file = format!("services:\n  web:\n    image: {image}\n    pull_policy: never\n");
        user.deploy(project, &file).fails(DENIED, &["belongs to the project ci-shop"], &[]);
    }
    let run = format!("run --session {project} --pull never {built} cat /version");
    user.run(&run).fails(DENIED, &["belongs to the project ci-shop"], &[]);
}

/// The command cannot tell what this `FROM` comes to, so only the host can refuse it.
fn build_cannot_start_from(user: &User<'_>, built: &str, host: usize) {
    let dockerfile = format!("ARG SET=yes\nFROM ${{SET:+{built}}}\nRUN cat /version; false\n");
    user.hosts.write("ci-copier/Dockerfile", &dockerfile);
    let file = user.hosts.write("ci-copier/compose.yaml", "services:\n  web:\n    build: .\n");
    let deploy = format!("up -f {} --on p{host}", file.display());
    user.run(&deploy).fails(1, &["belongs to the project ci-shop"], &[]);

    let builder = User::add(user.hosts, "builder", "--role operator --session ci-other");
    let folder = file.with_file_name("");
    let build = format!("build --session ci-other --on p{host} -t ci-other-web {}", folder.display());
    let refused = builder.run(&build);
    assert!(refused.to_string().contains("belongs to the project ci-shop"), "{refused}");
}

/// Returns when the project's record is gone, which would name the owner too.
fn take_down(user: &User<'_>, project: &str, options: &str) {
    user.run(&format!("down {project}{options}")).ok();
    let path = format!("/v1/projects/{project}");
    eventually("the record to go", TIMEOUT, || {
        user.hosts.fleet.peers[0].http().send(Method::GET, &path, &[], None).unwrap().status == 404
    });
}

fn removed_project_keeps_its_owner(owner: &User<'_>, other: &User<'_>, hosts: &Hosts) {
    let cache = "services:\n  redis:\n    image: ${IMAGE}\n    x-longshore: {cache: true}\n";
    let remove = || {
        take_down(owner, "notes", "");
        // Its points would keep the name too. It may have none.
        eventually("the session to go", TIMEOUT, || {
            hosts.run(0, "session rm notes --force --yes");
            !hosts.run(0, "session ls").ok().contains("notes")
        });
    };
    owner.deploy("notes", cache).ok();
    hosts.run(0, "cache set notes.redis key value").ok();
    remove();
    let without_cache = format!("services:\n{}", server("web", "echo", ""));
    for file in [cache, without_cache.as_str()] {
        other.deploy("notes", file).fails(DENIED, &["belongs to tester", "notes.redis"], &["another name"]);
    }

    owner.deploy("notes", cache).ok();
    hosts.run(0, "cache del notes.redis key").ok();
    remove();
    other.deploy("notes", cache).ok();

    take_down(owner, "rows", " --forget-data");
    other.deploy("rows", &without_cache).fails(DENIED, &["belongs to tester", "data on a host"], &[]);
}

fn restores_keep_to_roles_and_the_policy(ci: &User<'_>, hosts: &Hosts) {
    ci.run("point create ci-shop").ok();
    hosts.run(0, "point create billing").ok();
    ci.run("point restore ci-shop").fails(DENIED, &["restore"], &[]);
    let lead = User::add(hosts, "lead", "--role admin --session ci-*");
    lead.run("point restore billing --as ci-loot").fails(DENIED, &["billing"], &[]);
    lead.run("point restore ci-shop").ok();
    let strict = hosts.write("strict.toml", "format = 1\n[images]\ndefault = 'deny'\n");
    hosts.run(0, &format!("policy set {}", strict.display())).ok();
    hosts.run(0, "point restore billing --as copy").fails(DENIED, &["policy"], &[]);
}

#[test]
fn deployer_runs_its_own_projects_and_gets_nothing_of_others() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, hosts) = (machine::lock_shared(), Hosts::of(2, "team"));
    let _guards: Vec<_> = hosts.fleet.peers.iter().map(start_guard).collect();
    let secret = Some(r#"{"value": "c2VjcmV0"}"#.into());
    assert!(
        hosts.fleet.peers[0]
            .http()
            .send(Method::PUT, "/v1/secrets/pw", &[], secret)
            .unwrap()
            .status
            .is_success()
    );
    let db = server("db", "echo rows", "    volumes: ['data:/data']\n");
    hosts
        .deploy(0, &hosts.write("billing/compose.yaml", &format!("services:\n{db}volumes: {{data: {{}}}}\n")))
        .run()
        .ok();
    let ci = User::add(&hosts, "ci", "--role deployer --session ci-*");
    let policy = hosts.write("policy.toml", hosts.run(0, "policy suggest").ok());
    hosts.run(0, &format!("policy set {}", policy.display())).ok();

    is_kept_from_others(&ci);
    ci.run("run --session ci-1 -v payroll_data:/trap IMAGE true").ok();
    eventually("the volume to be listed", TIMEOUT, || {
        hosts.run(0, "op volumes").ok().contains("payroll_data")
    });
    let payroll = hosts.write("payroll/compose.yaml", &format!("services:\n{db}volumes: {{data: {{}}}}\n"));
    hosts.deploy(0, &payroll).run().fails(1, &["payroll_data belongs to ci-1"], &["external: true"]);
    builds_and_updates_its_project(&ci, &hosts);

    hosts.run(0, "node update p2 --label-add env=test").ok();
    let tester = User::add(&hosts, "tester", "--role developer --node-label env=test");
    let spread = format!("services:\n{}", server("web", "echo", "    deploy: {replicas: 2}\n"));
    tester.deploy("trial", &spread).ok();
    assert!(hosts.project(0, "trial").services[0].containers.iter().all(|it| it.node == "p2"));
    tester.deploy("ci-shop", &spread).fails(DENIED, &[], &[]);
    let broken = tester.deploy("trial", &spread.replace("mkdir -p /w", "echo last words; exit 1"));
    assert!(broken.code == 1 && broken.stderr.contains("last words"), "{broken}");
    tester.run("down trial").ok();
    tester.deploy("rows", &format!("services:\n{db}volumes: {{data: {{}}}}\n")).ok();
    assert_eq!(hosts.home(0, "rows"), 1);
    let newcomer = User::add(&hosts, "newcomer", "--role developer");
    removed_project_keeps_its_owner(&tester, &newcomer, &hosts);

    let built = hosts.project(0, "ci-shop").services[0].image.clone();
    let home = hosts.home(0, "ci-shop") + 1;
    restores_keep_to_roles_and_the_policy(&ci, &hosts);
    let open = "format = 1\nreferences.literal_hosts = 'allow'\n[images]\ndefault = 'allow'\n\
                [[confine.session]]\nmatch = ['ci-other']\ntags = ['ci-other-web']\nbuild = true\n";
    let open = hosts.write("open.toml", open);
    hosts.run(0, &format!("policy set {}", open.display())).ok();
    image_is_kept_from(&ci, "ci-thief", &built);
    build_cannot_start_from(&ci, &built, hosts.home(0, "ci-shop") + 1);
    ci.run("down ci-shop").ok();
    image_is_kept_from(&newcomer, "thief", &built);
    let by_other_name = newcomer.run(&format!("run --on p{home} --pull never ci-shop-web cat /version"));
    assert!(by_other_name.to_string().contains("belongs to the project ci-shop"), "{by_other_name}");
    hosts.run(0, &format!("policy set {}", policy.display())).ok();
    hosts.run(0, "down billing").ok();
    ci.run("run --session ci-1 -v billing_data:/loot IMAGE true").fails(DENIED, &["belongs to billing"], &[]);
}
