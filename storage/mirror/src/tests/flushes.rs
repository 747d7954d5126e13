//! When the home answers a flush, and what a slow or dead mirror costs.

use super::fleet::{A, B, Fleet};
use super::host::{BLOCKS, Survivors, TUNING};
use crate::{BLOCK_BYTES, Mode, Progress, STALL_MS_MAX, Trouble};

#[test]
fn an_answered_flush_survives_a_power_cut_on_both_hosts() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    assert_eq!(fleet.commit([3, 4, 30]), 0);
    for host in [A, B] {
        fleet[host].cut_power(Survivors::None);
        fleet.assert_has_synced_writes(host);
    }
}

#[test]
fn a_flush_without_new_writes_is_answered_at_once_and_sends_nothing() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.commit([3]);
    while fleet.step() {}
    let flush = fleet.begin_flush();
    assert!(fleet.is_answered(&flush));
    assert!(!fleet[A].replica().work());
    assert_eq!(fleet.queued_bytes(), 0);
}

#[test]
fn an_idle_pair_stays_in_sync_and_writes_nothing() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let record = fleet.record;
    let headers = |fleet: &Fleet| [A, B].map(|host| fleet[host].disk.blocks(crate::DiskFile::Header));
    let before = headers(&fleet);
    fleet.run_for(30_000);
    assert_eq!(fleet.record, record);
    assert!(headers(&fleet) == before);
}

#[test]
fn a_dead_mirror_stalls_flushes_once_for_two_seconds() {
    for mode in [Mode::Automatic, Mode::Manual] {
        for is_frozen in [true, false] {
            let mut fleet = Fleet::mirrored(mode);
            fleet[B].is_frozen = is_frozen;
            fleet[B].is_cut_off = !is_frozen;
            assert_eq!(fleet.commit([3]), 2_000);
            for _ in 0..5 {
                fleet.run_for(1_000);
                assert_eq!(fleet.commit([4]), 0);
            }
            assert!(!fleet.record.in_sync);
            let trouble = if is_frozen { Trouble::Silent } else { Trouble::Unreachable };
            assert_eq!(fleet[A].status().trouble, Some(trouble));
        }
    }
}

#[test]
fn without_a_majority_a_flush_waits_until_the_mirror_returns() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.has_majority = false;
    fleet[B].is_cut_off = true;
    fleet.write([3]);
    let flush = fleet.begin_flush();
    fleet.run_for(15_000);
    assert!(!fleet.is_answered(&flush));

    fleet[B].is_cut_off = false;
    fleet.run_until(|fleet| fleet.is_answered(&flush));
    fleet.assert_has_synced_writes(B);
    assert_eq!(fleet[A].status().proposal, None);
}

#[test]
fn with_manual_failover_the_home_goes_on_without_a_majority() {
    let mut fleet = Fleet::mirrored(Mode::Manual);
    fleet.has_majority = false;
    fleet[B].is_cut_off = true;
    assert_eq!(fleet.commit([3]), STALL_MS_MAX);
    assert_eq!(fleet[A].status().progress, Progress::Alone);
}

#[test]
fn a_restart_of_either_server_keeps_the_copies_in_sync() {
    for host in [A, B] {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        let record = fleet.record;
        fleet.write([3, 30]);
        fleet[host].kill();
        fleet.step();
        fleet[host].start();
        assert!(fleet.commit([4]) < STALL_MS_MAX);
        fleet.assert_converges();
        assert_eq!(fleet.record, record);
    }
}

#[test]
fn the_queue_stays_bounded_and_the_mirror_still_gets_every_write() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let record = fleet.record;
    fleet[B].is_frozen = true;
    for block in (1..BLOCKS).chain(1..BLOCKS) {
        fleet.write([block]);
        fleet.begin_flush();
        fleet.step();
        assert!(fleet.queued_bytes() < TUNING.queue_bytes + BLOCK_BYTES);
    }

    fleet[B].is_frozen = false;
    fleet.commit([]);
    fleet[B].cut_power(Survivors::None);
    fleet.assert_has_synced_writes(B);
    assert_eq!(fleet.record, record);
}

#[test]
fn a_writer_that_outruns_the_link_does_not_starve_a_flush() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.bytes_per_step = 2 * BLOCK_BYTES;
    fleet.write(1..BLOCKS);
    let flush = fleet.begin_flush();
    let start_ms = fleet.now_ms;

    // The link needs 2.4 s for the whole image.
    let mut blocks = (1..BLOCKS).cycle();
    while !fleet.is_answered(&flush) {
        assert!(fleet.now_ms - start_ms < 10_000, "the flush still waits");
        fleet.write(blocks.by_ref().take(8));
        while fleet[A].replica().work() || fleet[B].replica().work() {}
        fleet.step();
        fleet.tick();
    }
}
