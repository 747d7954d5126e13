//! The commands of the manual work as they stand, and print what it shows.
//!
//! The journeys are in `tests/manual/`. The longer ones run in `scripts/soak`.

use longshore_tests::suites::run_suite;
use longshore_tests::tools::{Tool, have};

fn follow(journey: &str) {
    if have(Tool::Docker) && have(Tool::AppImages) {
        run_suite("manual", &[journey]);
    }
}

#[test]
fn first_steps_end_with_an_application_that_has_survived_its_host() {
    follow("first_steps");
}

#[test]
fn guides_to_deploys_and_monitoring_work_as_they_stand() {
    follow("deploys");
}

#[test]
fn project_comes_from_compose_and_a_team_deploys_it() {
    if have(Tool::Compose) {
        follow("team");
    }
}
