//! Snapshots: a fleet is saved to a file, all its nodes are lost, and it is restored on a new host
//! from that file alone.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper::Method;
use longshore_client::api::snapshot::{FORMAT, Manifest, PartMetadata, Passphrase, SnapshotWriter, seal};
use longshore_client::api::types::{Action, NodeState, OperationRequest, RegistryView, Strategy};
use longshore_tests::cli::{Cli, CommandOutput};
use longshore_tests::fleet::Sandbox;
use longshore_tests::peer::{PeerSpec, Start};
use longshore_tests::wait::eventually;
use longshore_tests::{Fleet, keys};

const GROUPS: u32 = 32;
const NAMESPACE: &str = "config";
const REGISTRY: &str = "/v1/registries/registry.example:5000";
const PASSPHRASE: &str = "correct horse battery staple";
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn passphrase_file(sandbox: &Sandbox) -> PathBuf {
    let path = sandbox.path("passphrase");
    fs::write(&path, format!("{PASSPHRASE}\n")).expect("the passphrase can be written");
    path
}

fn words<const N: usize>(words: [&str; N]) -> Vec<OsString> {
    words.map(OsString::from).into()
}

/// Runs `longshore snapshot save` on a peer. Returns the path of the file and the output.
pub(super) fn save(fleet: &Fleet, peer: usize, name: &str, flags: &[&str]) -> (PathBuf, CommandOutput) {
    let file = fleet.sandbox.path(name);
    let mut args = words(["snapshot", "save"]);
    args.extend([file.clone().into(), "--passphrase-file".into(), passphrase_file(&fleet.sandbox).into()]);
    args.extend(flags.iter().map(OsString::from));
    (file, fleet.peers[peer].cli(args).timeout(TIMEOUT).run())
}

/// Runs `longshore snapshot restore` with the settings of `spec`.
pub(super) fn restore(file: &Path, passphrase: &Path, spec: &PeerSpec) -> CommandOutput {
    restore_with(&[], file, passphrase, spec)
}

fn restore_with(flags: &[&str], file: &Path, passphrase: &Path, spec: &PeerSpec) -> CommandOutput {
    let mut args = words(["snapshot", "restore"]);
    args.extend(flags.iter().map(OsString::from));
    args.extend([file.into(), "--passphrase-file".into(), passphrase.into()]);
    args.extend(spec.args(&Start::Run).into_iter().skip(1));
    Cli::new(args).timeout(TIMEOUT).run()
}

fn set_keys(fleet: &Fleet) -> Vec<String> {
    let keys = keys::key_of_each_group(GROUPS);
    for key in &keys {
        fleet.peers[0].http().set_key(NAMESPACE, key, key.clone(), None).expect("the key is set");
    }
    keys
}

fn log_in(fleet: &Fleet) {
    let login = r#"{"username": "ci", "password": "s3cret"}"#;
    let reply = fleet.peers[0].http().send(Method::PUT, REGISTRY, &[], Some(login.into()));
    assert!(reply.expect("the node answers").status.is_success());
}

#[test]
fn a_fleet_whose_nodes_are_all_lost_is_restored_from_a_file() {
    let mut fleet = Fleet::with_ring(3, "snapshot", GROUPS, 1);
    let keys = set_keys(&fleet);
    log_in(&fleet);
    fleet.peers[0].http().set_label("p1", "disk", "ssd").expect("the label is set");
    // Each group has a single replica, so most of the data must come from other nodes.
    let (file, saved) = save(&fleet, 1, "fleet.age", &[]);
    assert!(saved.ok().contains("p1, p2, p3"), "{saved}");
    let id = fleet.peers[0].fleet_id();
    fleet.peers.iter_mut().for_each(|peer| peer.kill9());

    // Restores at the address of the first node, in a new data folder.
    let mut spec = fleet.sandbox.spec(1);
    spec.data_dir = fleet.sandbox.path("fresh");
    let restored = restore(&file, &passphrase_file(&fleet.sandbox), &spec);
    assert!(restored.ok().contains("longshore serve --data-dir"), "{restored}");
    let first = spec.start(&Start::Run);
    assert_eq!(first.fleet_id(), id);
    let read = |peer: &longshore_tests::peer::Peer| {
        for key in &keys {
            let found = peer.http().get_key(NAMESPACE, key).expect("the group answers");
            assert_eq!(found.expect("the key is there").0, key.as_bytes(), "{key}");
        }
    };
    read(&first);
    let registries: Vec<RegistryView> = first.http().get("/v1/registries").expect("the node answers");
    assert_eq!(registries[0].username, "ci");

    let seeds = vec![first.spec.seed()];
    let mut second = fleet.sandbox.spec(4);
    second.name = "p2".to_owned();
    let second = second.start(&Start::Join { token: fleet.token.clone(), seeds });
    read(&second);

    // A node of the old fleet that contacts the restored fleet must not disturb it.
    let mut old = fleet.sandbox.spec(3);
    old.env.push(("LONGSHORE_JOIN_PEERS".to_owned(), first.spec.seed().into()));
    let old = old.spawn(&Start::Run);
    let nodes = || first.http().nodes().expect("the node answers").nodes;
    let before = nodes().len();
    eventually("the old node to answer", TIMEOUT, || old.http().status().is_ok());
    assert!(old.http().set_label("p3", "disk", "hdd").is_err(), "it has no quorum");
    assert_eq!(nodes().len(), before);
    assert_eq!(nodes().iter().filter(|node| node.state == NodeState::Alive).count(), 2);
    first.http().set_key(NAMESPACE, "later", "1", None).expect("the fleet takes writes");
}

#[test]
fn a_fleet_that_has_outgrown_its_groups_is_restored_with_more() {
    let mut fleet = Fleet::with_ring(1, "regrouped", 8, 3);
    let keys = set_keys(&fleet);
    let peer = &fleet.peers[0];
    let pulls: Vec<String> = (0..20)
        .map(|number| {
            let images = vec!["registry.example.com/gone:1".to_owned()];
            let request = OperationRequest {
                session: Some(format!("session-{number}")),
                ..OperationRequest::new(Action::Pull { images }, Strategy::Local)
            };
            peer.http().submit(&request, None).expect("the operation is accepted").id
        })
        .collect();
    let (file, saved) = save(&fleet, 0, "fleet.age", &[]);
    saved.ok();
    fleet.peers[0].kill9();
    let (passphrase, spec) = (passphrase_file(&fleet.sandbox), fleet.sandbox.spec(4));
    let odd = restore_with(&["--groups", "12"], &file, &passphrase, &spec);
    odd.fails(2, &["8, 32, 64, 128, 256"], &[]);
    restore_with(&["--groups", "32"], &file, &passphrase, &spec).ok();
    let restored = spec.start(&Start::Run);
    assert_eq!(restored.http().groups().expect("the node answers").groups.len(), 32);
    for key in &keys {
        let found = restored.http().get_key(NAMESPACE, key).expect("the group answers");
        assert_eq!(found.expect("the key is there").0, key.as_bytes(), "{key}");
        restored.http().set_key(NAMESPACE, key, "new", None).expect("the group takes writes");
    }
    for id in &pulls {
        assert_eq!(&restored.http().operation(id).expect("the operation is known").id, id);
    }
    // They cannot be merged again.
    let (file, saved) = {
        let file = fleet.sandbox.path("larger.age");
        let args = ["snapshot", "save", file.to_str().expect("UTF-8"), "--passphrase-file"];
        let args = args.into_iter().chain([passphrase.to_str().expect("UTF-8")]);
        let saved = restored.cli(args).timeout(TIMEOUT).run();
        (file, saved)
    };
    saved.ok();
    let fewer = restore_with(&["--groups", "8"], &file, &passphrase, &fleet.sandbox.spec(5));
    fewer.fails(2, &["cannot be merged"], &[]);
}

#[test]
fn a_fleet_without_a_quorum_can_be_saved_with_stale() {
    let mut fleet = Fleet::with_ring(3, "stale", GROUPS, 3);
    let keys = set_keys(&fleet);
    // Otherwise the follower may lack the last writes.
    fleet.assert_states_equal(GROUPS);
    let follower = fleet.follower();
    for index in (0..3).filter(|index| *index != follower) {
        fleet.peers[index].kill9();
    }
    let (_, refused) = save(&fleet, follower, "fleet.age", &[]);
    refused.fails(4, &["quorum"], &["--stale"]);
    let (file, saved) = save(&fleet, follower, "fleet.age", &["--stale"]);
    assert!(saved.ok().contains("may have been behind"), "{saved}");
    let spec = fleet.sandbox.spec(4);
    restore(&file, &passphrase_file(&fleet.sandbox), &spec).ok();
    let restored = spec.start(&Start::Run);
    let found = keys
        .iter()
        .filter(|key| restored.http().get_key(NAMESPACE, key).expect("the node answers").is_some());
    assert_eq!(found.count(), keys.len());
}

#[test]
fn read_only_listeners_do_not_serve_snapshots() {
    let fleet = Fleet::of(1, "readonly");
    for method in [Method::POST, Method::GET] {
        let reply = fleet.peers[0].tcp().send(method, "/v1/snapshot", &[], None).expect("the node answers");
        assert!(reply.status.is_client_error() && !reply.text().contains("PRIVATE KEY"), "{}", reply.text());
    }
}

/// Writes a snapshot in the format of a future release.
fn write_newer_snapshot(path: &Path) {
    let manifest = Manifest {
        format: FORMAT + 1,
        release: "9.9.0".to_owned(),
        fleet: "f".to_owned(),
        saved_at_ms: 0,
        generation: 0,
        nodes: Vec::new(),
        groups: Vec::new(),
        with_keys: true,
        stale: false,
        notes: Vec::new(),
        points: Vec::new(),
    };
    let mut writer = SnapshotWriter::default();
    let mut tar = writer.manifest(&manifest);
    tar.extend(writer.control(PartMetadata::default(), Default::default()));
    tar.extend(writer.finish(0));
    let passphrase = Passphrase::new(PASSPHRASE.to_owned()).expect("the passphrase is valid");
    let mut file =
        seal(&passphrase, 1, fs::File::create(path).expect("a file")).expect("the file can be encrypted");
    std::io::Write::write_all(&mut file, &tar.concat()).expect("the file can be written");
    file.finish().expect("the file can be written");
}

#[test]
fn an_unusable_snapshot_is_refused_and_nothing_is_written() {
    let fleet = Fleet::of(1, "badsnap");
    let sandbox = &fleet.sandbox;
    let good = passphrase_file(sandbox);
    let (file, saved) = save(&fleet, 0, "fleet.age", &[]);
    saved.ok();
    let bytes = fs::read(&file).expect("the snapshot can be read");
    let write = |name: &str, bytes: &[u8]| {
        fs::write(sandbox.path(name), bytes).expect("a file can be written");
        sandbox.path(name)
    };
    let mut changed = bytes.clone();
    changed[bytes.len() / 2] ^= 1;
    let wrong = write("wrong", b"wrong");
    write_newer_snapshot(&sandbox.path("newer"));
    let (keyless, saved) = save(&fleet, 0, "keyless.age", &["--without-keys"]);
    assert!(saved.ok().contains("cannot be restored"), "{saved}");
    let spec = sandbox.spec(2);
    let cases = [
        (write("short", &bytes[..bytes.len() / 2]), &good, "damaged or truncated", "another copy"),
        (write("changed", &changed), &good, "damaged or truncated", "another copy"),
        (sandbox.path("newer"), &good, "longshore 9.9.0", "install longshore 9.9.0"),
        (file.clone(), &wrong, "wrong passphrase", "saved with"),
        (write("text", b"hello"), &good, "not a snapshot", "snapshot save"),
        (keyless, &good, "saved without keys", "--without-keys"),
        (sandbox.path("nothing"), &good, "no such file", ""),
    ];
    for (file, passphrase, error, hint) in cases {
        let hints = [hint];
        let hints = if hint.is_empty() { &[][..] } else { &hints[..] };
        restore(&file, passphrase, &spec).fails(1, &[error, &file.display().to_string()], hints);
        assert!(!spec.data_dir.exists(), "{error}");
    }
    restore(&file, &write("empty", b"\n"), &spec).fails(2, &["the passphrase is empty"], &[]);

    let taken = restore(&file, &good, &fleet.peers[0].spec);
    taken.fails(2, &["belongs to node \"p1\"", &fleet.peers[0].fleet_id()], &["--data-dir"]);
    fs::create_dir(&spec.data_dir).expect("a folder can be made");
    fs::write(spec.data_dir.join("mine.txt"), "mine").expect("a file can be written");
    restore(&file, &good, &spec).fails(2, &["not empty", "mine.txt"], &["--data-dir"]);
    assert_eq!(fs::read_dir(&spec.data_dir).expect("the folder exists").count(), 1);
}

#[test]
fn a_killed_restore_can_be_repeated() {
    let fleet = Fleet::of(1, "again");
    let keys = set_keys(&fleet);
    let (file, saved) = save(&fleet, 0, "fleet.age", &[]);
    saved.ok();
    let spec = fleet.sandbox.spec(2);
    let mut args = words(["snapshot", "restore"]);
    args.extend([file.clone().into(), "--passphrase-file".into(), passphrase_file(&fleet.sandbox).into()]);
    args.extend(spec.args(&Start::Run).into_iter().skip(1));
    let running = Cli::new(args).start();
    eventually("the restore to start writing", TIMEOUT, || spec.data_dir.join("restoring").exists());
    running.signal(rustix::process::Signal::KILL);
    drop(running);
    if !spec.data_dir.join("identity.json").exists() {
        spec.run_to_exit(&Start::Run).fails(2, &["belongs to no fleet"], &[]);
        restore(&file, &passphrase_file(&fleet.sandbox), &spec).ok();
    }
    let restored = spec.start(&Start::Run);
    for key in &keys {
        assert!(restored.http().get_key(NAMESPACE, key).expect("the node answers").is_some(), "{key}");
    }
}
