//! `longshore snapshot` against a fake fleet.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use super::*;
use longshore_api::types::{ApiError, ErrorCode};

impl TestServer {
    fn saves(&self, name: &str, flags: &[&str]) -> (PathBuf, CommandOutput) {
        let file = self.folder.path().join(name);
        let args = [&["snapshot", "save", file.to_str().unwrap(), "--passphrase-file", "-"], flags].concat();
        let ran = self.run_with(&args, |_| {}, "secret\n");
        (file, ran)
    }

    /// Files in the folder, the socket aside.
    fn files(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.folder.path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| !name.ends_with(".sock")).collect()
    }
}

fn inspect(file: &std::path::Path, passphrase: &'static str, flags: &[&str]) -> CommandOutput {
    let args = [&["snapshot", "inspect", file.to_str().unwrap(), "--passphrase-file", "-"], flags].concat();
    run_with(&args, &Recorder::default(), |_| {}, passphrase)
}

#[test]
fn saved_snapshot_is_private_and_can_be_inspected() {
    let site = TestServer::new();
    let (file, saved) = site.saves("a.age", &[]);
    assert!(saved.ok().contains("nodes:") && saved.ok().contains("alpha, beta"), "{saved:?}");
    assert!(saved.stderr.contains("saved 2 of 2 groups"), "{saved:?}");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(site.files(), ["a.age"]);
    let view = inspect(&file, "secret", &["--format", "json"]);
    let view: serde_json::Value = serde_json::from_str(view.ok()).unwrap();
    assert_eq!((view["keys"].as_u64(), view["restorable"].as_bool()), (Some(3), Some(true)));
    inspect(&file, "Secret\n", &[]).fails(Exit::Failed, "wrong passphrase", "try again");
    inspect(&file, "\n", &[]).fails(Exit::Usage, "the passphrase is empty", "");

    let (_, again) = site.saves("a.age", &[]);
    again.fails(Exit::Failed, "exists already", "--force");
    site.saves("a.age", &["--force", "--without-keys"]).1.ok();
    let said = inspect(&file, "secret\r\n", &[]);
    assert!(said.ok().contains("no: it was saved without keys"), "{said:?}");
    assert!(site.fleet.calls().contains(&"save_snapshot false true".to_owned()));
}

#[test]
fn incomplete_snapshot_leaves_no_file() {
    let site = TestServer::new();
    let no_quorum = ApiError::new(ErrorCode::NoQuorum, "g1 has no quorum").hint("--stale");
    site.fleet.fail("save_snapshot", [no_quorum.clone()]);
    site.saves("a.age", &[]).1.fails(Exit::NoQuorum, "g1 has no quorum", "--stale");
    site.fleet.fail("save_group", [no_quorum, ApiError::new(ErrorCode::Internal, "cut off")]);
    site.saves("a.age", &[]).1.fails(Exit::NoQuorum, "g1 has no quorum", "--stale");
    site.saves("a.age", &[]).1.fails(Exit::Failed, "truncated", "");
    assert_eq!(site.files(), Vec::<String>::new());
    site.saves("none/a.age", &[]).1.fails(Exit::Failed, "cannot write", "");
}

#[test]
fn new_passphrase_is_asked_for_twice_on_a_terminal() {
    let site = TestServer::new();
    let file = site.folder.path().join("a.age");
    let args = ["snapshot", "save", file.to_str().unwrap()];
    let on_terminal = |terminal: &mut Terminal| terminal.stdin_is_terminal = true;
    let ran = site.run_with(&args, on_terminal, "secret\nsecrte\n");
    ran.fails(Exit::Usage, "the two passphrases differ", "");
    site.run_with(&args, on_terminal, "secret\nsecret\n").ok();
    site.run_with(&args, |_| {}, "").fails(Exit::Failed, "exists already", "");
    let nobody = run_alone(&["snapshot", "inspect", file.to_str().unwrap()]);
    nobody.fails(Exit::Usage, "no passphrase", "--passphrase-file");
}

#[test]
fn restore_takes_the_settings_of_a_node() {
    let server = Recorder::default();
    let args = ["snapshot", "restore", "/f.age", "--passphrase-file", "-", "--name", "web-1"];
    let args = [&args[..], &["--data-dir", "/srv/a", "--listen", "127.0.0.1", "--docker", "none"]].concat();
    let ran = run_with(&args, &server, |_| {}, "secret");
    assert!(ran.ok().contains("longshore serve --data-dir /srv/a"), "{ran:?}");
    assert_eq!(server.0.take(), ["restore web-1 /f.age"]);
}
