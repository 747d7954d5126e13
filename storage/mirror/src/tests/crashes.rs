//! A host fails at each call of its disk, in a story that uses every kind of header change.

use super::fleet::{A, B, Fleet};
use super::host::{BLOCKS, CHUNK, SIZE, Survivors};
use crate::{Doubt, Mode};

/// Runs until the condition is met. `None`: a disk has gone down first.
fn until(fleet: &mut Fleet, mut is_met: impl FnMut(&mut Fleet) -> bool) -> Option<()> {
    let is_down = |fleet: &Fleet| fleet[A].disk.is_down() || fleet[B].disk.is_down();
    fleet.run_until(|fleet| is_down(fleet) || is_met(fleet));
    (!is_down(fleet)).then_some(())
}

fn commit(fleet: &mut Fleet, blocks: &[u64]) -> Option<()> {
    fleet.write(blocks.iter().copied());
    until(fleet, |_| true)?;
    let flush = fleet.begin_flush();
    until(fleet, |fleet| fleet.is_answered(&flush))
}

/// A new version, a catch-up, a pledge, a mount, a growth and a checkpoint.
fn story(fleet: &mut Fleet) -> Option<()> {
    until(fleet, |fleet| fleet.is_in_sync())?;
    fleet.mount();
    commit(fleet, &[3, 4])?;
    fleet[A].replica().grow(SIZE + CHUNK).ok()?;
    commit(fleet, &[BLOCKS + 1])?;
    fleet.write([5]);
    until(fleet, |fleet| fleet[A].replica().settle())
}

/// Runs the story until the host's disk goes down after this many calls. `None`: it has made fewer.
fn interrupted(host: usize, calls: u64) -> Option<Fleet> {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.change(crate::Change::Behind).unwrap();
    fleet.write([30]);
    fleet[host].disk.go_down_after(calls);
    story(&mut fleet).is_none().then_some(fleet)
}

/// No copy has a doubt, each that may be mounted has all synced writes, and they become equal.
fn assert_recovers(fleet: &mut Fleet, host: usize) {
    fleet.step();
    fleet[host].start();
    assert_eq!(fleet[host].status().doubt, None);
    fleet.assert_has_synced_writes(A);
    if fleet.record.may_promote() {
        assert_eq!(fleet[B].status().contents, crate::Contents::Whole);
        fleet.assert_has_synced_writes(B);
    }
    fleet.assert_converges();
}

fn assert_survives_power_cuts(host: usize) {
    for survivors in [Survivors::None, Survivors::Even, Survivors::Odd] {
        let mut cuts = 0;
        for mut fleet in (0..).map_while(|calls| interrupted(host, calls)) {
            fleet[host].cut_power(survivors);
            assert_recovers(&mut fleet, host);
            cuts += 1;
        }
        assert!(cuts > 30);
    }
}

/// crucible#1798
#[test]
fn the_home_survives_a_power_cut_at_every_disk_call() {
    assert_survives_power_cuts(A);
}

/// crucible#1798
#[test]
fn the_mirror_survives_a_power_cut_at_every_disk_call() {
    assert_survives_power_cuts(B);
}

#[test]
fn both_copies_survive_a_kill_at_every_disk_call() {
    for host in [A, B] {
        for mut fleet in (0..).map_while(|calls| interrupted(host, calls)) {
            fleet[host].kill();
            assert_recovers(&mut fleet, host);
        }
    }
}

#[test]
fn a_home_whose_write_or_sync_fails_answers_no_flush_and_is_replaced() {
    for calls in [0, 1] {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        fleet[A].disk.fail_once_after(calls);
        let block = [1; crate::BLOCK_BYTES];
        let replica = fleet[A].replica();
        let ticket = replica.write(CHUNK, &block).and_then(|()| replica.flush());
        while fleet.step() {}
        assert!(ticket.and_then(|ticket| fleet[A].replica().is_flushed(ticket)).is_err());

        fleet[A].kill();
        fleet[A].start();
        assert_eq!(fleet[A].status().doubt, Some(Doubt::Failed));
        fleet.fail_over().unwrap();
        fleet.assert_has_synced_writes(B);
    }
}

#[test]
fn a_mirror_whose_write_or_sync_fails_is_not_promoted_until_it_is_compared() {
    for calls in [0, 1] {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        fleet[B].disk.fail_once_after(calls);
        fleet.write([3]);
        let flush = fleet.begin_flush();
        fleet.run_until(|fleet| fleet[B].status().doubt == Some(Doubt::Failed));
        assert!(!fleet.is_answered(&flush));
        assert!(fleet.fail_over().is_err());

        // Only a comparison finds this.
        fleet[B].flip_a_bit(20);
        fleet.assert_converges();
        assert_eq!(fleet.fail_over(), Ok(()));
    }
}
