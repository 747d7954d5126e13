//! Which copy may become the home, and what happens to the former one.

use super::fleet::{A, B, C, Fleet, NotPromoted};
use super::host::{BLOCKS, Survivors};
use crate::{
    BLOCK_BYTES, Change, Contents, Mode, Progress, Proposal, Refusal, Rejection, Role, SealError, Trouble,
};

const NEEDS_OPERATOR: Result<(), NotPromoted> = Err(NotPromoted::Log(Rejection::NeedsOperator));

/// cloudnative-pg#1688
#[test]
fn a_mirror_that_has_missed_writes_is_promoted_only_by_an_operator() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.run_for(1_000);
    fleet.commit([3]);
    let left_ms = fleet.now_ms;
    fleet.leave_mirror_behind([4]);
    fleet[A].cut_power(Survivors::None);
    fleet[B].is_cut_off = false;
    fleet.run_for(3_000);

    assert_eq!(fleet.fail_over(), NEEDS_OPERATOR);
    assert_eq!(fleet[B].status().whole_until_ms, left_ms);
    assert_eq!(fleet.promote_by_operator(), Ok(()));
    assert!(fleet[B].status().may_mount);
}

#[test]
fn with_manual_failover_the_fleet_promotes_no_mirror() {
    assert_eq!(Fleet::mirrored(Mode::Manual).fail_over(), NEEDS_OPERATOR);
}

#[test]
fn a_change_of_the_mode_leaves_the_mirror_whole_with_every_synced_write() {
    for mode in [Mode::Manual, Mode::Automatic] {
        let other = if mode == Mode::Manual { Mode::Automatic } else { Mode::Manual };
        let mut fleet = Fleet::mirrored(mode);
        fleet.commit([3]);
        fleet.change(Change::SetMode(other)).unwrap();
        fleet.write([4]);
        let flush = fleet.begin_flush();
        fleet.run_until(|fleet| {
            assert_eq!(fleet[B].status().contents, Contents::Whole);
            assert_eq!(fleet[A].status().progress, Progress::Mirrored);
            fleet.is_answered(&flush) && fleet.is_in_sync()
        });
        assert_eq!(fleet[B].status().doubt, None);
        fleet.assert_has_synced_writes(B);
    }
}

#[test]
fn a_late_in_sync_proposal_has_no_effect() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let late = Proposal { version: fleet.record.version, change: Change::InSync };
    fleet.leave_mirror_behind([4]);
    assert_eq!(fleet.record.apply(late), Err(Rejection::Outdated));
    assert_eq!(fleet.fail_over(), NEEDS_OPERATOR);
}

/// The mirror leaves, falls behind, returns and gets in sync, while the application commits.
/// Stops after this many steps. `None`: the story has fewer.
fn behind_and_back(steps: u32) -> Option<Fleet> {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let first_version = fleet.record.version;
    fleet[B].is_cut_off = true;
    // Nothing happens in most of the stall.
    fleet.run_for(1_800);

    fleet.write([3]);
    let mut flush = fleet.begin_flush();
    let mut commits = 0;
    let mut last_commit_ms = 0;
    for _ in 0..steps {
        fleet.advance();
        let is_back = fleet[B].status().progress == Progress::Following;
        let is_due = is_back || fleet.now_ms > last_commit_ms + 500;
        if fleet.is_answered(&flush) && is_due && commits < 12 {
            commits += 1;
            last_commit_ms = fleet.now_ms;
            fleet[B].is_cut_off = false;
            fleet.write([3 + commits % 3]);
            flush = fleet.begin_flush();
        }
        if fleet.record.version > first_version && fleet.is_in_sync() {
            return None;
        }
    }
    Some(fleet)
}

/// patroni#2658, #3662
#[test]
fn losing_the_home_at_any_step_of_behind_and_in_sync_loses_no_synced_write() {
    let mut outcomes = Vec::new();
    for mut fleet in (0..).map_while(behind_and_back) {
        fleet[A].cut_power(Survivors::None);
        fleet[B].cut_power(Survivors::None);
        fleet[B].is_cut_off = false;
        fleet[B].start();

        let outcome = fleet.fail_over();
        if outcome.is_ok() {
            fleet.assert_has_synced_writes(B);
        } else {
            fleet[A].start();
            fleet.run_until(|fleet| fleet[A].status().may_mount);
            fleet.assert_converges();
        }
        outcomes.push(outcome);
    }
    outcomes.dedup();
    assert_eq!(outcomes, [Ok(()), NEEDS_OPERATOR, Ok(())]);
}

/// patroni#2658, #3662. The home's last proposal commits, and the home never learns of it.
#[test]
fn losing_the_majority_at_any_step_of_behind_and_in_sync_loses_no_synced_write() {
    let mut promotions = 0;
    for mut fleet in (0..).map_while(behind_and_back) {
        let proposal = fleet[A].status().proposal;
        fleet.has_majority = false;
        fleet[B].is_cut_off = true;
        fleet.write([20]);
        let flush = fleet.begin_flush();
        fleet.run_for(2_500);
        let is_answered = fleet.is_answered(&flush);

        let _ = proposal.map(|proposal| fleet.record.apply(proposal));
        if fleet.fail_over().is_ok() {
            assert!(!is_answered);
            fleet.assert_has_synced_writes(B);
            promotions += 1;
        }
    }
    assert!(promotions > 0);
}

/// longhorn#7425
#[test]
fn a_mirror_that_is_half_caught_up_is_never_promoted() {
    let mut refusals = 0;
    for steps in 0.. {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        let old_image = fleet[B].image();
        fleet.leave_mirror_behind([3, 12, 30, BLOCKS - 1]);
        let new_image = fleet[A].image();
        fleet[B].is_cut_off = false;
        fleet.run_until(|fleet| fleet[B].status().progress == Progress::Following);
        (0..steps).for_each(|_| fleet.advance());

        fleet[A].cut_power(Survivors::None);
        fleet[B].cut_power(Survivors::All);
        fleet[B].start();
        match fleet.promote_by_operator() {
            Ok(()) if fleet[B].image() == new_image => break,
            Ok(()) => assert!(fleet[B].image() == old_image, "a mix is promoted after {steps} steps"),
            Err(error) => {
                assert_eq!(error, NotPromoted::Seal(SealError::Incomplete));
                refusals += 1;
            }
        }
    }
    assert!(refusals > 0);
}

#[test]
fn a_sealed_mirror_takes_no_write_of_the_old_home_even_after_a_restart() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let version = fleet.record.version;
    fleet.has_majority = false;
    fleet[B].replica().seal(version).unwrap();
    let sealed_image = fleet[B].image();

    fleet.write([3]);
    let flush = fleet.begin_flush();
    for _ in 0..2 {
        fleet.run_for(3_000);
        assert_eq!(fleet[A].status().trouble, Some(Trouble::Refused(Refusal::Sealed)));
        assert!(!fleet.is_answered(&flush));
        assert!(fleet[B].image() == sealed_image);
        fleet[B].cut_power(Survivors::None);
        fleet[B].start();
    }
}

#[test]
fn an_old_home_without_the_log_learns_of_the_promotion_from_its_mirror() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.fail_over().unwrap();
    fleet.has_majority = false;
    fleet.run_until(|fleet| fleet[A].status().role == Role::Retired);
    assert!(fleet[A].replica().write(0, &[0; BLOCK_BYTES]).is_err());
    assert!(fleet[A].replica().flush().is_err());
}

#[test]
fn a_former_home_with_writes_of_its_own_is_kept_until_an_operator_discards_them() {
    let mut fleet = Fleet::mirrored(Mode::Manual);
    fleet.leave_mirror_behind([3]);
    let own_image = fleet[A].image();
    fleet.promote_by_operator().unwrap();
    fleet[B].is_cut_off = false;
    fleet.set_mirror(A);
    fleet.run_for(5_000);
    assert_eq!(fleet[B].status().trouble, Some(Trouble::Refused(Refusal::HasOwnWrites)));
    assert!(fleet[A].image() == own_image);

    fleet[A].replica().discard_own_writes().unwrap();
    assert_eq!(fleet[A].status().contents, Contents::Incomplete);
    fleet.run_until_in_sync();
    assert!(fleet[A].image() == fleet[B].image());
}

#[test]
fn a_former_home_is_kept_if_an_operator_has_promoted_an_older_copy() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.set_mirror(C);
    fleet.run_until_in_sync();
    fleet.commit([3]);
    fleet[A].kill();
    fleet.set_mirror(B);
    fleet.promote_by_operator().unwrap();

    fleet[A].start();
    fleet.run_until(|fleet| fleet[A].status().role == Role::Retired);
    assert!(fleet[A].status().has_own_writes);
}

#[test]
fn the_mirror_of_a_replaced_home_is_not_offered_in_a_later_term_before_it_has_caught_up() {
    let mut fleet = Fleet::mirrored(Mode::Manual);
    fleet.set_mirror(C);
    fleet.run_until_in_sync();
    fleet.set_mirror(B);
    fleet.promote_by_operator().unwrap();
    fleet[A].kill();
    fleet[B].kill();

    fleet.set_mirror(C);
    let record = fleet.record;
    fleet[C].replica().observe(record);
    assert_eq!(fleet[C].replica().seal(record.version), Err(SealError::Incomplete));

    fleet[B].start();
    fleet.run_until_in_sync();
    assert!(fleet[C].image() == fleet[B].image());
}

/// DRBD 9.2.19's fixes. Each home dies with a write that no other copy has.
#[test]
fn old_copies_return_in_any_order_after_failovers_through_three_hosts() {
    for order in [[A, B], [B, A]] {
        for survivors in [Survivors::None, Survivors::All] {
            let mut fleet = Fleet::mirrored(Mode::Automatic);
            let lose_the_home = |fleet: &mut Fleet, block: u64| {
                let home = fleet.home();
                fleet.commit([block, 30]);
                fleet.write([block + 2, 30]);
                fleet[home].cut_power(survivors);
                fleet.fail_over().unwrap();
                fleet.assert_has_synced_writes(fleet.home());
                fleet.mount();
            };
            lose_the_home(&mut fleet, 10);
            fleet.set_mirror(C);
            fleet.assert_converges();
            lose_the_home(&mut fleet, 16);

            for host in order {
                // It still takes itself for the home.
                fleet.has_majority = false;
                fleet[host].start();
                fleet.run_for(2_500);
                assert!(!fleet[host].status().may_mount);

                fleet.has_majority = true;
                fleet.set_mirror(host);
                fleet.assert_converges();
            }
            lose_the_home(&mut fleet, 22);
            fleet.set_mirror(order[0]);
            fleet.assert_converges();
        }
    }
}
