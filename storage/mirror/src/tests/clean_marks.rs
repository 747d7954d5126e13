//! A home that has ended cleanly skips the comparison, once.

use super::fleet::{A, B, Fleet};
use super::host::Survivors;
use crate::{Mode, Progress};

/// Lets the copies converge, and returns whether the home has compared them.
fn compares(fleet: &mut Fleet) -> bool {
    let mut has_compared = false;
    let end_ms = fleet.now_ms + 3_000;
    fleet.run_until(|fleet| {
        has_compared |= matches!(fleet[A].status().progress, Progress::Comparing { .. });
        fleet.now_ms >= end_ms
    });
    fleet.assert_converges();
    has_compared
}

fn rebooted_cleanly() -> Fleet {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.write([3, 30]);
    fleet.checkpoint();
    fleet[A].shut_down();
    fleet[B].shut_down();
    fleet.step();
    fleet[A].start();
    fleet[B].start();
    fleet
}

#[test]
fn after_a_clean_reboot_the_home_mounts_without_a_comparison_or_a_majority() {
    let mut fleet = rebooted_cleanly();
    fleet.has_majority = false;
    assert!(!compares(&mut fleet));
    assert!(fleet[A].status().may_mount);
    assert_eq!(fleet[A].status().resent_bytes, 0);
}

#[test]
fn a_clean_mark_is_erased_before_the_first_write() {
    let mut fleet = rebooted_cleanly();
    fleet.write([5]);
    fleet[A].cut_power(Survivors::All);
    fleet[A].start();
    assert!(compares(&mut fleet));
}

#[test]
fn a_home_that_ends_ahead_of_its_mirror_leaves_no_clean_mark() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.leave_mirror_behind([5]);
    fleet.checkpoint();
    fleet[A].shut_down();
    fleet[A].start();
    fleet[B].is_cut_off = false;
    assert!(compares(&mut fleet));
}

#[test]
fn a_clean_mark_does_not_cover_a_mirror_that_was_mounted_by_hand() {
    let mut fleet = rebooted_cleanly();
    fleet[B].mount_by_hand();
    assert!(compares(&mut fleet));
}

#[test]
fn a_home_settles_without_its_mirror_and_without_a_majority() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.has_majority = false;
    fleet[B].cut_power(Survivors::None);
    fleet.write([5]);
    let start_ms = fleet.now_ms;
    fleet.checkpoint();
    assert!(fleet.now_ms - start_ms <= crate::STALL_MS_MAX);
}
