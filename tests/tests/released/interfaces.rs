//! The released settings, metrics, routes and fields stay, and the client exports no more internals.

use std::path::Path;
use std::process::Command;

use longshore_tests::binary::workspace;
use longshore_tests::tools::have_python;
use tempfile::TempDir;

fn findings(check: &str, checkout: &Path) -> Vec<String> {
    let script = workspace().join("tests/released/check.py");
    let output = Command::new("python3").arg("-B").arg(script).arg(check).arg(checkout).output();
    let output = output.expect("python3 starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

/// A copy of the files that the checks read.
struct Checkout(TempDir);

impl Checkout {
    fn copy() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut copy = Command::new("cp");
        copy.args([
            "-r",
            "--parents",
            "node/api",
            "node/client",
            "node/src/metrics",
            "docs/reference/commands.md",
        ]);
        assert!(copy.arg(folder.path()).current_dir(workspace()).status().unwrap().success());
        Self(folder)
    }

    fn edit(&self, file: &str, change: impl Fn(String) -> String) {
        let path = self.0.path().join(file);
        std::fs::write(&path, change(std::fs::read_to_string(&path).unwrap())).unwrap();
    }
}

#[test]
fn released_settings_metrics_routes_and_fields_exist() {
    if !have_python() {
        return;
    }
    assert_eq!(findings("lost-interfaces", workspace()), Vec::<String>::new());
}

#[test]
fn lost_settings_metrics_routes_and_fields_are_found() {
    if !have_python() {
        return;
    }
    let checkout = Checkout::copy();
    checkout.edit("docs/reference/commands.md", |text| text.replace("LONGSHORE_ZONE", "LONGSHORE_RACK"));
    checkout.edit("node/src/metrics/families.rs", |text| text.replace("longshore_spans", "longshore_traces"));
    checkout.edit("node/api/openapi.json", |text| text.replace("/v1/scaling", "/v1/scale"));
    checkout.edit("node/api/openapi.json", |text| text.replace("current_version", "version"));

    let expected = [
        "json ApiError | current_version?",
        "metric longshore_spans | counter",
        "route GET /v1/scaling | 200:ScaleView",
        "setting zone | LONGSHORE_ZONE",
    ];
    assert_eq!(findings("lost-interfaces", checkout.0.path()), expected);
}

#[test]
fn client_exports_no_further_internals() {
    if !have_python() {
        return;
    }
    let found = findings("further-exports", workspace());
    assert!(
        found.is_empty(),
        "{found:?} could never change again; see \"Extend the API\" in CONTRIBUTING.md"
    );
}

#[test]
fn further_internals_and_types_that_cannot_grow_are_found() {
    if !have_python() {
        return;
    }
    let checkout = Checkout::copy();
    checkout.edit("node/api/src/config/units.rs", |text| text + "pub fn helper() {}");
    checkout.edit("node/api/src/config/node.rs", |text| text + "impl NodeConfig { pub fn tune(&self) {} }");
    checkout.edit("node/api/src/endpoints/ring/types.rs", |text| {
        text + "pub struct Closed {} #[non_exhaustive] pub struct Open {}"
    });

    let expected = ["api::types::Closed |", "config::NodeConfig | tune", "config::units::helper |"];
    assert_eq!(findings("further-exports", checkout.0.path()), expected);
}
