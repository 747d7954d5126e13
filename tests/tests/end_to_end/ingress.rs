//! HTTPS by host name: the quick suites of `tests/ingress`. `scripts/soak ingress` runs them all.

use longshore_tests::suites::run_suite;
use longshore_tests::tools::{Tool, have};

fn run(suite: &str, hosts: &str) {
    if [Tool::Docker, Tool::AppImages, Tool::Web].into_iter().all(have) {
        run_suite("ingress", &[suite, hosts]);
    }
}

#[test]
fn real_clients_reach_services_by_name_through_any_host() {
    run("routes", "2");
}

#[test]
fn fleet_gets_certificates_from_pebble_and_moves_its_address() {
    run("certificates", "3");
}

#[test]
fn five_commands_of_the_manual_lead_from_a_domain_to_https() {
    if [Tool::Docker, Tool::AppImages, Tool::Web].into_iter().all(have) {
        run_suite("manual", &["domains"]);
    }
}
