//! The processes of a mirrored image on this machine's kernel: the checks of `tests/mirror`, and of
//! the disks that judge them. `tests/mirror-projects` has those of whole projects.

use longshore_tests::suites::run_suite;
use longshore_tests::tools::{Tool, have};

#[test]
fn lossy_disk_finds_a_writer_that_does_not_sync() {
    if have(Tool::Root) {
        run_suite("power", &["disk", "3", "quick"]);
    }
}

#[test]
fn image_is_served_through_kills_upgrades_and_failovers() {
    if have(Tool::Root) {
        run_suite("mirror", &["serving", "failover", "killed", "upgrade", "orderly", "last_user", "grows"]);
    }
}

#[test]
fn view_of_an_image_stays_frozen_and_harms_no_write() {
    if have(Tool::Root) {
        run_suite("mirror", &["viewing"]);
    }
}

#[test]
fn copies_reach_each_other_through_proxies() {
    if have(Tool::Root) {
        run_suite("mirror", &["linking", "proxies"]);
    }
}

#[test]
fn damaged_copies_are_named_and_not_promoted() {
    if have(Tool::Root) {
        run_suite("mirror", &["bad_input"]);
    }
}

#[test]
fn postgres_loses_its_host_and_keeps_every_committed_row() {
    if have(Tool::Docker) && have(Tool::ModernEngine) && have(Tool::AppImages) {
        run_suite("mirror-projects", &["failover", "--hosts=2", "after_up", "home_loses"]);
    }
}

#[test]
fn project_returns_on_its_mirror_without_a_command() {
    if have(Tool::Docker) && have(Tool::ModernEngine) {
        run_suite("mirror-projects", &["automatic", "--databases=", "returns_by_itself"]);
    }
}
