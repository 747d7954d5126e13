//! Backups outside the fleet: the suites of `tests/offsite`. `scripts/soak offsite` runs the others.

use longshore_tests::suites::run_suite;
use longshore_tests::tools::{Tool, have};

fn run(arguments: &[&str]) {
    if have(Tool::Docker) && have(Tool::ObjectStore) {
        run_suite("offsite", arguments);
    }
}

#[test]
fn one_command_rebuilds_a_lost_fleet_from_an_emptied_locked_bucket() {
    if have(Tool::AppImages) && have(Tool::ModernEngine) {
        run(&["rebuild", "classic"]);
    }
}

#[test]
fn faults_of_targets_and_hooks_are_named_and_lose_nothing() {
    run(&["bad_input", "system"]);
}
