//! Whole namespaces and the caches of projects: the suites of `tests/redis`. `scripts/soak whole`
//! runs them at full size, and the others.

use longshore_tests::suites::run_suite;
use longshore_tests::tools::{Tool, have};

fn run_on_engines(arguments: &[&str]) {
    if [Tool::Docker, Tool::ModernEngine, Tool::Databases, Tool::RedisFrameworks].into_iter().all(have) {
        run_suite("redis", arguments);
    }
}

#[test]
fn random_commands_get_the_replies_of_valkey() {
    if have(Tool::RedisFrameworks) {
        run_suite("redis", &["judge"]);
    }
}

#[test]
fn whole_namespaces_keep_their_limits_and_refused_commands_have_no_effect() {
    if have(Tool::RedisFrameworks) {
        run_suite("redis", &["namespaces"]);
    }
}

#[test]
fn frameworks_and_locks_work_from_containers_on_three_hosts() {
    run_on_engines(&["three_hosts"]);
}

#[test]
fn cache_of_a_project_is_private_and_follows_deploys_and_points() {
    run_on_engines(&["lifecycle", "modern"]);
}
