//! Stored build contexts: how long a node keeps them, what happens if one is damaged, and what if
//! there is no space.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use longshore_client::api::types::{ContextList, OperationState};
use longshore_tests::cli::CommandOutput;
use longshore_tests::peer::DISK_FLOOR;
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::Testbed;
use longshore_tests::tools::{Tool, have};
use longshore_tests::{Fleet, eventually_value, machine};

const TIMEOUT: Duration = Duration::from_secs(120);

/// A build context with a Dockerfile that copies a file of `bytes` bytes.
fn folder(letter: &str, bytes: usize) -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("Dockerfile"), "FROM scratch\nCOPY x /\n").expect("a file");
    fs::write(folder.path().join("x"), letter.repeat(bytes)).expect("a file");
    folder
}

fn build(fleet: &Fleet, peer: usize, folder: &Path, args: &[&str]) -> CommandOutput {
    let words =
        ["op", "build", folder.to_str().expect("the path is UTF-8")].into_iter().chain(args.iter().copied());
    fleet.peers[peer].cli(words).start().wait(TIMEOUT)
}

fn output(ended: &CommandOutput) -> String {
    format!("{}{}", ended.stdout, ended.stderr)
}

fn contexts(fleet: &Fleet, peer: usize) -> ContextList {
    fleet.peers[peer].http().get("/v1/contexts").expect("a list")
}

fn dir_of(fleet: &Fleet, peer: usize) -> PathBuf {
    fleet.peers[peer].spec.data_dir.join("contexts")
}

#[test]
fn waiting_builds_keep_their_contexts_and_wait_for_the_node_that_has_them() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut testbed = Testbed::with(3, "buildwait", UNLIMITED, |mut spec| {
        spec.env.push(("LONGSHORE_LIMITS_BUILD_CONTEXT".to_owned(), "1MiB".into()));
        spec.env.push(("LONGSHORE_LIMITS_BUILD_CONTEXTS".to_owned(), "2MiB".into()));
        spec
    });
    testbed.fleet.wait_ring_settled();
    // Both builds are for p2, which is dead.
    testbed.fleet.peers[1].kill9();
    testbed.fleet.wait_settled_as(2, None);
    let submit = |testbed: &Testbed, letter: &str| {
        let folder = folder(letter, 450_000);
        let tag = format!("{letter}:1");
        let detached = build(&testbed.fleet, 0, folder.path(), &["-t", &tag, "--on", "p2", "--detach"]);
        detached.ok().trim().to_owned()
    };
    let ids = [submit(&testbed, "a"), submit(&testbed, "b")];
    let third = folder("c", 450_000);
    let refused = build(&testbed.fleet, 0, third.path(), &["-t", "c:1"]);
    refused.fails(
        1,
        &["unfinished builds or recent uploads need"],
        &["op ls --active", "limits.build_contexts"],
    );
    assert_eq!(contexts(&testbed.fleet, 0).contexts.len(), 2);

    // Now the node that has the contexts is dead. The builds must wait for it without counting that
    // as failures. The unit tests of the model check how often they retry.
    testbed.fleet.peers[0].kill9();
    testbed.fleet.peers[1].restart();
    for id in &ids {
        eventually_value("p2 to try again", TIMEOUT, || {
            let view = testbed.fleet.peers[1].http().operation(id).map_err(|error| error.to_string())?;
            let sub = &view.sub_operations[0];
            if sub.attempts > 1 && !view.state.is_terminal() { Ok(()) } else { Err(format!("{view:?}")) }
        });
    }
    testbed.fleet.peers[0].restart();
    for (id, tag) in ids.iter().zip(["a:1", "b:1"]) {
        let view = testbed.wait_ended(1, id);
        assert_eq!(view.state, OperationState::Succeeded, "{view:?}");
        assert!(testbed.image_id(1, &tag.parse().expect("a reference")).is_some());
    }
}

#[test]
fn a_damaged_context_is_deleted_and_sent_again() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let testbed = Testbed::of(2, "buildrot", UNLIMITED);
    testbed.fleet.wait_ring_settled();
    let folder = folder("x", 700_000);
    let on_p2 = |tag: &str| build(&testbed.fleet, 0, folder.path(), &["-t", tag, "--on", "p2"]);
    let failing = failing_folder();
    assert_eq!(build(&testbed.fleet, 0, failing.path(), &["-t", "bad:1"]).code, 1);
    let digest = contexts(&testbed.fleet, 0).contexts[0].digest.clone();
    let file = dir_of(&testbed.fleet, 0).join(format!("{digest}.blob"));
    let original = fs::read(&file).expect("the context is stored");

    // Flips one bit, which only the digest can reveal.
    let mut bytes = original.clone();
    bytes[1_000] ^= 1;
    fs::write(&file, &bytes).expect("the file can be overwritten");
    let gone = build(&testbed.fleet, 0, failing.path(), &["-t", "bad:1", "--on", "p2"]);
    assert_eq!(gone.code, 1, "{gone}");
    assert!(output(&gone).contains("no node has an undamaged copy"), "{gone}");
    assert!(output(&gone).contains("repeat `longshore build`"), "{gone}");
    let again = build(&testbed.fleet, 0, failing.path(), &["-t", "bad:1", "--on", "p2"]);
    assert!(output(&again).contains("sent the folder") && output(&again).contains("nothing"), "{again}");

    // Truncates the file. The node must then report that it does not have the context.
    on_p2("x:1").ok();
    let listed = contexts(&testbed.fleet, 0).contexts;
    let large = listed.iter().find(|context| context.bytes > 700_000).expect("the context is listed");
    let file = dir_of(&testbed.fleet, 0).join(format!("{}.blob", large.digest));
    fs::OpenOptions::new()
        .write(true)
        .open(&file)
        .expect("the context is stored")
        .set_len(5_000)
        .expect("the file can be truncated");
    let cut = build(&testbed.fleet, 0, folder.path(), &["-t", "x:2"]);
    assert!(cut.code == 0 && output(&cut).contains("sent the folder"), "{cut}");
}

/// A valid build context whose Dockerfile copies a file that does not exist.
fn failing_folder() -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("Dockerfile"), "FROM scratch\nCOPY nothing /\n").expect("a file");
    folder
}

#[test]
fn a_node_without_space_or_a_folder_for_contexts_runs_and_reports_it() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::with(1, "buildfull", |mut spec| {
        spec.env.push((DISK_FLOOR.to_owned(), "1TiB".into()));
        spec
    });
    let folder = folder("x", 10);
    let refused = build(&fleet, 0, folder.path(), &["-t", "x:1"]);
    refused.fails(
        1,
        &["bytes free", "build contexts must leave"],
        &["free space on that disk", "limits.disk_floor"],
    );
    assert!(contexts(&fleet, 0).contexts.is_empty());
    assert_eq!(fs::read_dir(dir_of(&fleet, 0)).expect("a folder").count(), 0);

    fleet.peers[0].terminate(TIMEOUT);
    fs::remove_dir(dir_of(&fleet, 0)).expect("the folder is empty");
    fs::write(dir_of(&fleet, 0), "no folder").expect("a file in its place");
    fleet.peers[0].restart();
    fleet.wait_settled();
    build(&fleet, 0, folder.path(), &["-t", "x:1"]).fails(
        1,
        &["opening the folder contexts"],
        &["state directory"],
    );
    // Once the file is removed, the node recovers without a restart, and the next error is about
    // the disk again.
    fs::remove_file(dir_of(&fleet, 0)).expect("the file can be removed");
    build(&fleet, 0, folder.path(), &["-t", "x:1"]).fails(1, &["build contexts must leave"], &[]);
}
