//! The binary without a node.

use std::process::Command;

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
        let mut client = Command::new(env!("CARGO_BIN_EXE_longshore-client"));
        let ended = client
            .env_clear()
            .env("HOME", folder.path())
            .current_dir(&folder)
            .args(line.split(' '))
            .output()
            .unwrap();
        let printed = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
        assert!(ended.status.code() == Some(code) && printed.contains(said), "{line}: {printed}");
    }
}
