//! How a mirror gets what it has missed, and how much that costs.

use super::fleet::{A, B, Fleet};
use super::host::{BLOCKS, CHUNK, Survivors};
use crate::{BLOCK_BYTES, Mode, Progress};

/// One block in each of five chunks.
const CHANGED: [u64; 5] = [3, 8, 21, 33, BLOCKS - 1];

/// Lets the copies converge, and returns how many chunks the home has resent for that.
fn chunks_to_converge(fleet: &mut Fleet) -> u64 {
    let before = fleet[A].status().resent_bytes;
    fleet.assert_converges();
    (fleet[A].status().resent_bytes - before) / CHUNK
}

#[test]
fn the_first_copy_sends_no_chunk_of_zeros() {
    let mut fleet = Fleet::alone(Mode::Automatic);
    let used = fleet[A].image().iter().filter(|block| block[..] != [0; BLOCK_BYTES]).count();
    fleet.set_mirror(B);
    assert_eq!(chunks_to_converge(&mut fleet), used as u64);
}

#[test]
fn after_a_cut_the_catch_up_sends_at_most_twice_the_changed_chunks() {
    for has_lost_its_map in [false, true] {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        fleet.commit(1..BLOCKS);
        fleet.run_for(1_500);
        fleet.leave_mirror_behind(CHANGED);
        fleet.commit(CHANGED);
        if has_lost_its_map {
            fleet[A].cut_power(Survivors::None);
            fleet[A].start();
        }
        fleet[B].is_cut_off = false;
        let changed = CHANGED.len() as u64;
        assert!((changed..=2 * changed).contains(&chunks_to_converge(&mut fleet)));
    }
}

#[test]
fn the_home_resends_the_unsynced_writes_that_its_mirror_has_lost() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.write(CHANGED);
    while fleet.step() {}
    assert!(fleet[A].image() == fleet[B].image());
    fleet[B].cut_power(Survivors::Even);
    fleet[B].start();
    fleet.assert_converges();
}

#[test]
fn a_home_that_has_lost_power_commits_behind_before_it_mounts() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    // Only the mirror keeps these.
    fleet.write(CHANGED);
    while fleet.step() {}
    fleet[A].cut_power(Survivors::None);
    fleet[A].start();

    fleet.run_until(|fleet| fleet[A].status().may_mount);
    assert!(!fleet.record.in_sync);
    fleet.assert_converges();
}

/// What happens to a catch-up right after the application's write.
#[derive(Debug, Clone, Copy)]
enum Pause {
    None,
    Cut,
    HomeRestarts,
}

/// Lets a catch-up with a comparison run for some steps, and then writes a half of some chunks.
/// Returns whether the catch-up was still running.
fn write_during_catch_up(steps: u32, pause: Pause) -> bool {
    let mut fleet = Fleet::alone(Mode::Automatic);
    fleet.commit(CHANGED);
    fleet.set_mirror(B);
    fleet.run_until(|fleet| fleet[B].status().progress == Progress::Following);
    (0..steps).for_each(|_| fleet.advance());
    let is_running = !fleet.record.in_sync;

    // The other halves of the chunks that differ, and a chunk that was equal.
    fleet.write(CHANGED.map(|block| block ^ 1));
    fleet.write([14]);
    match pause {
        Pause::None => {}
        Pause::Cut => fleet[B].is_cut_off = true,
        Pause::HomeRestarts => {
            fleet[A].kill();
            fleet.step();
            fleet[A].start();
        }
    }
    fleet.step();
    fleet.write([CHANGED[1], 17]);
    fleet[B].is_cut_off = false;
    fleet.assert_converges();
    is_running
}

/// longhorn#4354, DRBD 18bf57ca9
#[test]
fn writes_of_parts_of_chunks_at_any_step_of_a_running_catch_up_reach_the_mirror() {
    assert!((0..).take_while(|steps| write_during_catch_up(*steps, Pause::None)).count() > 10);
}

/// longhorn#4354, DRBD 18bf57ca9
#[test]
fn writes_of_parts_of_chunks_during_a_paused_catch_up_reach_the_mirror() {
    for pause in [Pause::Cut, Pause::HomeRestarts] {
        assert!((0..).take_while(|steps| write_during_catch_up(*steps, pause)).count() > 10);
    }
}
