//! The binary without a node.

use std::path::Path;
use std::process::{Command, Output};

fn run(folder: &Path, line: &str) -> Output {
    let mut client = Command::new(env!("CARGO_BIN_EXE_longshore-client"));
    client.env_clear().env("HOME", folder).env("LONGSHORE_HOST", folder.join("absent.sock"));
    client.current_dir(folder).args(line.split(' ')).output().unwrap()
}

#[test]
fn client_reads_compose_files_and_refuses_to_run_a_node() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("compose.yaml"), "name: shop\nservices: {web: {image: shop}}").unwrap();
    for (line, code, said) in [
        ("config", 0, "shop"),
        ("init", 2, "only the client"),
        ("launch --hosts ash.invalid", 2, "only the client"),
        ("guard", 2, "only the client"),
    ] {
        let ended = run(folder.path(), line);
        let printed = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
        assert!(ended.status.code() == Some(code) && printed.contains(said), "{line}: {printed}");
    }
}

#[test]
fn subcommand_of_deploy_that_hides_a_service_hints_at_up() {
    let folder = tempfile::tempdir().unwrap();
    let file = "name: shop
services:
  web: {image: shop}
  config: {image: shop}
  list: {image: shop}
  logs: {image: shop, profiles: [debug]}";
    std::fs::write(folder.path().join("compose.yaml"), file).unwrap();

    for (line, code, hidden) in [
        ("deploy config", 0, Some("config")),
        ("--color never deploy config", 0, Some("config")),
        ("deploy list", 1, Some("list")),
        ("deploy logs", 1, Some("logs")),
        ("deploy ls", 1, None),
        ("deploy web", 1, None),
        ("deploy --dry-run config", 1, None),
        ("deploy --color never config", 1, None),
        ("up config", 1, None),
        ("config", 0, None),
    ] {
        let ended = run(folder.path(), line);
        let said = String::from_utf8(ended.stderr).unwrap();
        let hinted = said.split('`').find_map(|quoted| quoted.strip_prefix("longshore up "));
        assert_eq!((ended.status.code(), hinted), (Some(code), hidden), "{line}: {said}");
    }
    assert_eq!(run(folder.path(), "deploy config").stdout, run(folder.path(), "config").stdout);
}
