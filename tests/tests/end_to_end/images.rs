//! Images go from host to host: the suites of `tests/images`. `scripts/soak images` runs those
//! for one and two hosts.

use longshore_tests::suites::run_suite;
use longshore_tests::tools::{Tool, have};

fn run(arguments: &[&str]) {
    if have(Tool::Docker) && have(Tool::ModernEngine) {
        run_suite("images", arguments);
    }
}

#[test]
fn image_is_pulled_built_or_pushed_once_for_every_pair_of_engines() {
    run(&["sharing"]);
}

#[test]
fn no_container_is_created_from_a_bad_image() {
    run(&["bad_input"]);
}

#[test]
fn roles_and_the_policy_decide_who_pushes_and_removes_images() {
    run(&["rights", "classic"]);
}

#[test]
fn postgres_fails_over_after_a_prune_without_the_registry() {
    if have(Tool::AppImages) {
        run(&["offline"]);
    }
}
