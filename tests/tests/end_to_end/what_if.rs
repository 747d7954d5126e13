//! `longshore what-if` on real engines: the checks of `tests/what_if`.

use longshore_tests::suites::run_suite;
use longshore_tests::tools::{Tool, have};

#[test]
fn forecasts_come_true_and_their_fixes_work() {
    if have(Tool::Docker) && have(Tool::ModernEngine) {
        run_suite("what_if", &[]);
    }
}
