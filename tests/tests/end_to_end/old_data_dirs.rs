//! This release can use the data folders of all earlier releases.
//!
//! `scripts/save-folder` created the archives, and this test expects what that script wrote. The
//! certificates in them are valid for ten years.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use longshore_client::api::types::{
    AccessTokenView, CopyStateView, EvictionPolicy, FleetHealth, KeyPageView, NamespaceView, OperationState,
    OperationView, RegistryView, RoleView, RunView, ScaleGoal, ScaleView, SessionView, UserView,
};
use longshore_tests::binary::{longshore, workspace};
use longshore_tests::fleet::Sandbox;
use longshore_tests::peer::{Peer, PeerSpec, Start};
use longshore_tests::tools::{self, Tool};
use longshore_tests::{eventually, eventually_value, http::Http, machine};
use serde_json::json;

/// The name of the node in the archives.
const NAME: &str = "birch";
const TIMEOUT: Duration = Duration::from_secs(120);
/// The check of an archive mostly waits for the timers of its nodes.
const ARCHIVES_AT_ONCE: usize = 4;

#[test]
fn data_folders_of_earlier_releases_can_be_used() {
    let _machine = machine::lock_shared();
    let saved = workspace().join("tests/saved");
    let entries = std::fs::read_dir(&saved).expect("the folder of archives can be read");
    let mut archives: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    archives.sort();
    assert!(!archives.is_empty(), "{} is empty", saved.display());
    for batch in archives.chunks(ARCHIVES_AT_ONCE) {
        std::thread::scope(|scope| {
            for archive in batch {
                // A panic prints the name of its thread.
                let thread = std::thread::Builder::new().name(archive.display().to_string());
                thread.spawn_scoped(scope, || assert_usable(archive)).expect("a thread starts");
            }
        });
    }
}

fn assert_usable(archive: &Path) {
    let sandbox = Sandbox::new("saved");
    let folder = sandbox.path(NAME);
    std::fs::create_dir(&folder).expect("the folder can be created");
    let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(&folder).status();
    assert!(unpacked.expect("tar runs").success(), "cannot unpack {}", archive.display());
    let token = std::fs::read_to_string(folder.join("token")).expect("the token is in the archive");

    assert_mirrored_image(&folder, &sandbox.path("links"));

    let mut peer = PeerSpec::new(NAME, sandbox.net().host(1), &folder).start(&Start::Run);
    let (has_users, policy) = (folder.join("access-token").exists(), folder.join("policy.toml"));
    let is_rotated = folder.join("rotated").exists();
    let is_mirrored = mirrored_copy(&folder).is_some();
    let (has_mutes, is_scaled) = (folder.join("traceparent").exists(), folder.join("scaled").exists());
    assert_complete(&peer.http(), is_scaled);
    assert_rotation(&peer, is_rotated, is_mirrored);
    assert_scaling(&peer.http(), is_scaled);
    assert_users(&peer.http(), has_users);
    assert_policy(&peer, std::fs::read_to_string(&policy).ok());
    assert_monitoring(&peer.http(), has_mutes);
    assert_cache(&peer.http(), &folder);
    assert_points(&peer, &folder);
    assert_generations(&peer, &folder);
    assert_protection(&peer, &folder);
    assert_mirror_record(&peer, &folder);
    assert_images(&peer, &folder);
    assert_target(&peer, &folder);
    assert_baseline(&peer, &folder.join("validation.json"));
    assert_projects(&peer, &folder.join("compose.yaml"));
    // The folder must also be usable after this release has written to it.
    peer.kill9();
    peer.restart();
    assert_complete(&peer.http(), is_scaled);
    assert_rotation(&peer, is_rotated, is_mirrored);
    assert_scaling(&peer.http(), is_scaled);
    assert_users(&peer.http(), has_users);
    assert_policy(&peer, std::fs::read_to_string(&policy).ok());
    assert_monitoring(&peer.http(), has_mutes);
    assert_cache(&peer.http(), &folder);
    assert_points(&peer, &folder);
    assert_generations(&peer, &folder);
    assert_protection(&peer, &folder);
    assert_mirror_record(&peer, &folder);
    assert_images(&peer, &folder);
    assert_target(&peer, &folder);
    assert_baseline(&peer, &folder.join("validation.json"));
    assert_projects(&peer, &folder.join("compose.yaml"));

    // The join token still works, and so does the certificate authority that signs the new node's
    // certificate.
    let seeds = vec![peer.spec.seed()];
    let _joined = sandbox.spec(2).start(&Start::Join { token: token.trim().to_owned(), seeds });
    let mut uses: Vec<u32> =
        peer.http().tokens().expect("the node answers").iter().map(|token| token.uses).collect();
    uses.sort();
    let mut expected = if is_rotated { vec![0, 0, 1] } else { vec![0, 1] };
    expected.extend(is_mirrored.then_some(1));
    assert_eq!(uses, expected);

    // The new node gets its copy only if the listing and all blobs can be read.
    if folder.join("pushed").exists() {
        eventually("a second copy of the pushed image", TIMEOUT, || {
            pushed_image(&peer).is_some_and(|image| image["platforms"][0]["holders"][1].is_string())
        });
    }

    peer.cli(["rotate", "--yes"]).run().ok();
    assert_cache(&peer.http(), &folder);
    assert_projects(&peer, &folder.join("compose.yaml"));
}

/// Releases before 0.17.0 have only their first keys, and no owners of secrets and namespaces.
fn assert_rotation(peer: &Peer, is_rotated: bool, is_mirrored: bool) {
    let tokens = peer.http().tokens().expect("the node answers");
    let expected = 2 + usize::from(is_rotated) + usize::from(is_mirrored);
    assert_eq!(tokens.len(), expected, "that of `init`, one for each authority, and one for the mirror");
    for (path, text) in [
        ("/v1/rotation", r#""number":1"#),
        ("/v1/secrets", r#""projects":["blog"]"#),
        ("/v1/access/users", "pages*"),
    ] {
        let reply: serde_json::Value = peer.http().get(path).expect("the node answers");
        assert_eq!(reply.to_string().contains(text), is_rotated, "{reply}");
    }
}

/// Releases before 0.5.0 have no policy, no audit log, and do not know who submitted an operation.
fn assert_policy(peer: &Peer, expected: Option<String>) {
    let run = |args: &[&str]| peer.cli(args.iter().copied()).run().ok().to_owned();
    run(&["audit", "verify"]);
    // The events are as old as the release.
    let events = run(&["audit", "ls", "--since", "3650d"]);
    let shown = run(&["policy", "show"]);
    let Some(expected) = expected else {
        assert!(shown.is_empty(), "{shown}");
        return;
    };
    assert_eq!(shown, expected);
    assert!(run(&["policy", "log"]).contains("first"));
    assert!(events.contains("BLOCKED_IMAGE") && events.contains("alice"), "{events}");
    let operations: Vec<OperationView> = peer.http().get("/v1/operations?session=ci-1").expect("it answers");
    assert_eq!(operations.len(), 1);
    assert!(format!("{:?}", operations[0]).contains("@sha256:"), "{operations:?}");
}

/// Releases before 0.6.0 have no muted problems, and no operations in traces of clients.
fn assert_monitoring(http: &Http, has_mutes: bool) {
    let health: FleetHealth = http.get("/v1/health").expect("the node answers");
    let mutes: Vec<(&str, Option<&str>)> =
        health.mutes.iter().map(|mute| (mute.code.as_str(), mute.node.as_deref())).collect();
    let traced: Vec<OperationView> = http.get("/v1/operations?session=traced").expect("it answers");
    let expected = if has_mutes { vec![("engine-away", Some(NAME))] } else { vec![] };
    assert_eq!((mutes, traced.len()), (expected, usize::from(has_mutes)));
}

/// Releases before 0.10.0 have no sessions and recovery points.
fn assert_points(peer: &Peer, folder: &Path) {
    let run = |args: &[&str]| peer.cli(args.iter().copied()).run().ok().to_owned();
    let export = folder.join("shop.point");
    if !export.exists() {
        return assert_eq!(run(&["point", "ls", "--quiet"]), "");
    }
    assert_eq!(run(&["session", "get", "shop", "schema"]), "42\n");
    // Only releases 0.11.0 to 0.15.0 have a schedule for it, and automatic failover.
    let shop: SessionView =
        serde_json::from_str(&run(&["session", "inspect", "shop", "--format", "json"])).expect("JSON");
    assert_eq!(shop.failover.map(|auto| auto.max_loss_ms), shop.schedule.map(|_| 90 * 60_000));
    run(&["point", "import", &export.to_string_lossy()]);
    let (points, tar) = (run(&["point", "ls", "shop", "--quiet"]), folder.join("shop.tar"));
    assert!(points.lines().count() >= 2, "{points}");
    for point in points.lines() {
        run(&["point", "export", point, "--tar", "--force", &tar.to_string_lossy()]);
        let note = Command::new("tar").arg("-xOf").arg(&tar).arg("data/note").output().expect("tar runs");
        assert_eq!(note.stdout, b"saved\n");
    }
}

/// Releases before 0.26.0 keep no list of generations.
fn assert_generations(peer: &Peer, folder: &Path) {
    if !folder.join("notes.yaml").exists() {
        return;
    }
    let listed = peer.cli(["project", "generations", "notes", "--format", "json"]).run();
    assert!(listed.ok().contains("\"notes_data\"") && listed.ok().contains("notes_data.g2-"), "{listed}");
    assert_eq!(peer.cli(["point", "get", "notes", "data:/starts"]).run().ok(), "started\n");
}

/// Releases before 0.29.0 have no default backups, and an upgrade does not turn them on.
fn assert_protection(peer: &Peer, folder: &Path) {
    let run = |line: &str| peer.cli(line.split(' ')).run().ok().to_owned();
    let is_recent = folder.join("parted").exists();
    let defaults: serde_json::Value =
        serde_json::from_str(&run("project defaults --format json")).expect("JSON");
    assert_eq!(defaults["backups"], is_recent);
    if !is_recent {
        return;
    }
    // One was deleted with its data, the other handed back. Their backups stay.
    for project in ["diary", "album"] {
        assert_eq!(run(&format!("point get {project} data:/starts")), format!("{project}\n"));
        let shown = run(&format!("project inspect {project}"));
        assert!(shown.contains(&format!("team={project}")), "{shown}");
    }
}

/// The process that serves a copy of a mirrored image. It mounts nothing without an order.
struct Keeper(Child);

impl Drop for Keeper {
    fn drop(&mut self) {
        // Its server ends with it.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The folder of the only copy. Releases before 0.30.0 mirror nothing.
fn mirrored_copy(folder: &Path) -> Option<PathBuf> {
    let mut copies = std::fs::read_dir(folder.join("mirrors")).ok()?;
    Some(copies.next().expect("there is a copy").expect("an entry").path())
}

fn assert_mirrored_image(folder: &Path, links: &Path) {
    let Some(copy) = mirrored_copy(folder).filter(|_| tools::have(Tool::Root)) else { return };
    let started = Command::new(longshore()).args(["mirror", "run", "--links"]).args([links, &copy]).spawn();
    let _keeper = Keeper(started.expect("the keeper starts"));

    let mut server = eventually_value("the server to open the image", TIMEOUT, || {
        UnixStream::connect(copy.join("control.sock")).map_err(|error| error.to_string())
    });
    server.write_all(b"\"look\"\n").expect("the server takes an order");
    let mut line = String::new();
    BufReader::new(server).read_line(&mut line).expect("the server answers");

    let answer: serde_json::Value = serde_json::from_str(&line).expect("JSON");
    let status = &answer["report"]["status"];
    let found = json!([status["role"], status["contents"], status["doubt"]]);
    assert_eq!(found, json!(["home", "whole", null]), "{line}");
}

fn assert_mirror_record(peer: &Peer, folder: &Path) {
    let Some(copy) = mirrored_copy(folder) else { return };
    let shown = peer.cli(["project", "mirror", "ledger", "--format", "json"]).run();
    let mirror: serde_json::Value = serde_json::from_str(shown.ok()).expect("JSON");
    // The project is down, and its mirror has left the fleet.
    assert_eq!(mirror["state"], "waiting", "{shown}");
    assert!(mirror["size_bytes"].is_u64(), "{shown}");
    assert!(copy.join("image").exists());
}

fn pushed_image(peer: &Peer) -> Option<serde_json::Value> {
    let listed = peer.cli(["image", "ls", "--format", "json"]).run();
    let images: Vec<serde_json::Value> = serde_json::from_str(listed.ok()).expect("JSON");
    images.into_iter().find(|image| image["origin"] == "pushed")
}

/// Releases before 0.20.0 store no images.
fn assert_images(peer: &Peer, folder: &Path) {
    let found = pushed_image(peer).map(|it| json!([it["name"], it["platforms"][0]["holders"]]));
    let name = std::fs::read_to_string(folder.join("pushed")).ok();
    assert_eq!(found, name.map(|name| json!([name.trim(), [NAME]])));
}

/// Releases before 0.21.0 have no targets. The archive has the content of one, under another path.
fn assert_target(peer: &Peer, folder: &Path) {
    let run = |args: &[&str]| peer.cli(args.iter().copied()).run().ok().to_owned();
    let (key, target) = (folder.join("recovery.key"), folder.join("target"));
    if !key.exists() {
        return assert_eq!(run(&["target", "ls", "--quiet"]), "");
    }
    assert_eq!(run(&["target", "key", "vault"]), std::fs::read_to_string(&key).expect("it is text"));
    assert!(run(&["session", "inspect", "blog"]).contains("9 daily"));
    let listed =
        run(&["rebuild", &target.to_string_lossy(), "--key-file", &key.to_string_lossy(), "--dry-run"]);
    assert!(listed.contains("blog"), "{listed}");
}

/// Releases before 0.8.0 have no settings of namespaces.
fn assert_cache(http: &Http, folder: &Path) {
    // A listing has no counts while a group is slow to answer.
    let namespaces = eventually_value("the keys to be counted", TIMEOUT, || {
        let listed: Vec<NamespaceView> = http.get("/v1/namespaces").expect("the node answers");
        if listed.iter().all(|it| it.keys.is_some()) { Ok(listed) } else { Err(format!("{listed:?}")) }
    });
    if !folder.join("namespaces").exists() {
        return assert_eq!(namespaces, []);
    }
    let pages = namespaces.iter().find(|one| one.name == "pages").expect("it has settings");
    assert_eq!((pages.eviction, pages.max_bytes), (EvictionPolicy::Lru, 64 << 20));
    let (value, _) = http.get_key("pages", "home").expect("the node answers").expect("the key exists");
    assert_eq!(value, "welcome ".repeat(100));
    let saved = std::fs::read_to_string(folder.join("namespaces")).expect("it is text");
    // Since release 0.22.0.
    if saved.contains("locks") {
        assert_eq!(namespaces.iter().find(|one| one.name == "locks").and_then(|it| it.keys), Some(3));
        assert_eq!(http.get_key("locks", "owner").expect("the node answers").expect("it exists").0, "birch");
    }
    // Since release 0.9.0.
    if saved.contains("carts") {
        let carts = namespaces.iter().find(|one| one.name == "carts").expect("it has settings");
        assert!(carts.encrypt && carts.has_dictionary && carts.keys == Some(1_001), "{carts:?}");
        for (key, customer) in [("cart-1", 1), ("last", 0)] {
            let (value, _) = http.get_key("carts", key).expect("the node answers").expect("the key exists");
            let rest = r#""items":["rope","anchor"],"currency":"EUR","state":"open""#;
            assert_eq!(value, format!(r#"{{"customer":{customer},{rest}}}"#));
        }
    }
}

/// Releases before 0.4.0 have no users.
fn assert_users(http: &Http, has_users: bool) {
    let users: Vec<UserView> = http.get("/v1/access/users").expect("the node answers");
    let shown: Vec<String> = users.iter().map(|user| format!("{} {:?}", user.name, user.uids)).collect();
    let tokens: Vec<AccessTokenView> = http.get("/v1/access/tokens").expect("the node answers");
    let owners: Vec<&str> = tokens.iter().map(|token| token.user.as_str()).collect();
    if !has_users {
        assert!(users.is_empty() && tokens.is_empty(), "{users:?} {tokens:?}");
        return;
    }
    assert_eq!((shown, owners), (vec!["alice [1001]".to_owned(), "bob []".to_owned()], vec!["alice"]));
    let grants = users.iter().flat_map(|user| &user.grants);
    let grants: Vec<String> = grants.map(|grant| format!("{} {:?}", grant.role, grant.sessions)).collect();
    assert_eq!(grants, ["developer [\"ci-*\"]", "watcher []"]);
    let roles: Vec<RoleView> = http.get("/v1/access/roles").expect("the node answers");
    let watcher = roles.iter().find(|role| role.name == "watcher").expect("the role exists");
    assert_eq!(watcher.permissions, ["read", "audit"]);
}

/// Releases before 0.13.0 have no baselines, and write no reports.
fn assert_baseline(peer: &Peer, report: &Path) {
    if report.exists() {
        let compared = peer.cli(["validate", "compare"]).arg(report).run();
        assert!(
            compared.stderr.contains("has 1 of the 7") && compared.stdout.contains("usually"),
            "{compared}"
        );
    }
}

/// Releases before 0.14.0 have no projects. The same file is no change, which needs the secret.
fn assert_projects(peer: &Peer, file: &Path) {
    let wiki = file.with_file_name("wiki.yaml");
    // The fleet keeps the record of a project that it has handed back.
    let parted = file.with_file_name("parted");
    let mirrors = file.with_file_name("mirrors");
    let names = [(&*parted, "album\n"), (file, "blog\n"), (&mirrors, "ledger\n"), (&wiki, "wiki\n")];
    let names = names.map(|(file, name)| if file.exists() { name } else { "" });
    assert_eq!(peer.cli(["deploy", "ls", "-q"]).run().ok(), names.concat());
    // Since release 0.15.0.
    if wiki.exists() {
        let shown = peer.cli(["deploy", "ls", "wiki"]).run();
        assert!(shown.ok().contains("./rows has data"), "{shown}");
    }
    // Since release 0.28.0.
    if file.with_file_name("contacts").exists() {
        let shown = peer.cli(["notify", "ls"]).run();
        assert!(shown.ok().lines().any(|line| line.starts_with("ops") && line.contains("mail")), "{shown}");
    }
    // Since release 0.19.0.
    if file.with_file_name("site.crt").exists() {
        let shown = peer.cli(["ingress", "ls", "--format", "json"]).run();
        assert!(
            ["saved.example.com", "192.0.2.0/24", "8443"].iter().all(|it| shown.ok().contains(it)),
            "{shown}"
        );
    }
    // Since release 0.18.0.
    if file.with_file_name("daily").exists() {
        for (line, text) in [
            ("rotate --status", "team\n  longshore notify add"),
            ("jobs wiki", "0 0 29 2 *"),
            ("history wiki", "dump"),
            ("logs wiki dump", "dumped"),
            ("notify test team", "refused"),
        ] {
            let shown = peer.cli(line.split(' ')).run().to_string();
            assert!(shown.contains(text), "{shown}");
        }
    }
    if file.exists() {
        assert!(peer.cli(["history", "blog"]).run().ok().contains("done"));
        let tried = peer.cli(["deploy", "--dry-run", "--take-over", "-p", "blog", "-f"]).arg(file).run();
        assert!(tried.ok().lines().any(|line| line.split_whitespace().eq(["cms", "none"])), "{tried}");
    }
}

/// Releases before 0.12.0 do not scale runs.
fn assert_scaling(http: &Http, is_scaled: bool) {
    let view: ScaleView = http.get("/v1/runs/web/scaling").expect("the node answers");
    let changes: Vec<(u16, u16)> = view.decisions.iter().map(|it| (it.from, it.to)).collect();
    let found = (view.policy.map(|policy| (policy.max, policy.goal)), view.paused, changes);
    let scaled = (Some((7, ScaleGoal::Load(12.5))), true, vec![(1, 2), (2, 1)]);
    assert_eq!(found, if is_scaled { scaled } else { Default::default() });
}

fn assert_complete(http: &Http, is_scaled: bool) {
    let key = |namespace: &str, key: &str| {
        let found = http.get_key(namespace, key).expect("the node answers");
        found.map(|(value, version)| (value.to_vec(), version))
    };
    assert_eq!(key("app", "greeting"), Some((b"hello".to_vec(), 2)));
    assert_eq!(key("app", "session-7"), Some((b"open".to_vec(), 1)));
    assert_eq!(key("app", "gone"), None);
    assert_eq!(key("files", "binary"), Some((b"\x00\xff\n\x80".to_vec(), 1)));
    let page: KeyPageView = http.get("/v1/keys/app").expect("the node answers");
    let lifetimes: Vec<bool> = page.entries.iter().map(|entry| entry.ttl_ms.is_some()).collect();
    assert_eq!(lifetimes, [false, true], "{page:?}");

    let node = http.node(NAME).expect("the node exists");
    let labels: Vec<(&str, &str)> = node.labels.iter().map(|(key, value)| (&**key, &**value)).collect();
    assert_eq!(labels, [("disk", "ssd"), ("rack", "7")]);
    assert_eq!((node.zone.as_deref(), node.weight), (Some("b"), 500));

    let logins: Vec<RegistryView> = http.get("/v1/registries").expect("the node answers");
    assert!(logins.len() == 1 && logins[0].registry == "registry.example:5000", "{logins:?}");
    assert_eq!(logins[0].username, "ci");

    let runs: Vec<RunView> = http.get("/v1/runs").expect("the node answers");
    let [run] = &runs[..] else { panic!("expected one run: {runs:?}") };
    assert_eq!((run.name.as_deref(), run.stopped, run.copies.len()), (Some("web"), false, 1));
    assert_ne!(run.copies[0].state, CopyStateView::Completed);
    let mut operations = http.operations(100).expect("the node answers");
    // See `assert_policy`, `assert_monitoring`, `assert_points` and `assert_protection`.
    let others = ["ci-1", "traced", "shop", "queue", "wiki", "notes", "diary", "album", "ledger"];
    operations.retain(|operation| !others.contains(&operation.session.as_str()));
    let ended = |kind: &str, state: OperationState| {
        operations.iter().filter(|operation| operation.kind == kind && operation.state == state).count()
    };
    assert_eq!(ended("pull", OperationState::Succeeded), 1, "{operations:?}");
    assert_eq!(ended("pull", OperationState::Failed), 1, "{operations:?}");
    assert_eq!(ended("run", OperationState::Succeeded), 2 + usize::from(is_scaled), "{operations:?}");
    assert_eq!(ended("build", OperationState::Succeeded), 1, "{operations:?}");
    assert!(operations.iter().all(|operation| operation.session == "nightly"), "{operations:?}");
}
