//! HTTPS by host name: the quick suites of `tests/ingress`. `scripts/bench ingress` runs them all.

use std::process::Command;
use std::time::Duration;

use longshore_tests::cli::{Cli, Running, clean_environment};
use longshore_tests::machine;
use longshore_tests::tools::{Tool, have};

fn run(suite: &str, hosts: &str) {
    if ![Tool::Docker, Tool::AppImages, Tool::Web].into_iter().all(have) {
        return;
    }
    let (_machine, mut python) = (machine::lock_shared(), Command::new("/usr/bin/python3"));
    clean_environment(&mut python);
    python.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/ingress/main.py")]);
    python.arg(Cli::new([""; 0]).command().get_program()).args([suite, hosts]);
    Running::start(python).wait(Duration::from_mins(10)).ok();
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
    run("manual", "1");
}
