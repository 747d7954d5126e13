//! `deploy` has the effect of `docker compose up`: see `tests/compose-cases/README.md`.

use std::process::Command;

use longshore_tests::tools::{Tool, compose, have};
use longshore_tests::{binary, machine};

#[test]
fn deploy_differs_from_compose_only_as_documented() {
    // Older engines lack features that the cases use, such as `interface_name`.
    if !have(Tool::Docker) || !have(Tool::ModernEngine) {
        return;
    }
    let _machine = machine::lock_shared();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/compose-cases/judge.py");
    let mut judge = Command::new("python3");
    judge.args(["-B", script]).arg(binary::longshore());
    // Without Compose, its recorded results are the judge.
    if let Some(compose) = compose() {
        judge.arg("--compose").arg(compose);
    }
    let ended = judge.output().expect("Python starts (Debian package python3)");
    let (report, log) = (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success(), "{log}\n{report}");
}
