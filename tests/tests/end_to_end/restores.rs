//! A few of the random sequences of `tests/restores`. `scripts/soak restores` runs 200, and the
//! other suites.

use longshore_tests::suites::run_suite;
use longshore_tests::tools::{Tool, have};

#[test]
fn random_projects_come_back_with_every_acknowledged_write() {
    if have(Tool::Docker) && have(Tool::ModernEngine) && have(Tool::ObjectStore) {
        run_suite("restores", &["sequences", "modern,classic,modern"]);
    }
}
