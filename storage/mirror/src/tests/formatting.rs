//! Only a blank first home may be formatted (longhorn#6472).

use super::fleet::{A, B, Fleet};
use super::host::{Host, SIZE, Survivors, TUNING, member};
use crate::{Change, Contents, Mode, Record, Replica};

fn may_be_formatted(host: &Host) -> bool {
    host.status().contents == Contents::Blank && host.status().may_mount
}

#[test]
fn the_first_home_is_blank_until_it_is_formatted() {
    let mut host = Host::with_copy(A, Record::new(7, member(A), Mode::Automatic));
    host.cut_power(Survivors::None);
    host.start();
    assert!(may_be_formatted(&host));

    host.replica().note_formatted().unwrap();
    host.cut_power(Survivors::None);
    host.start();
    assert_eq!(host.status().contents, Contents::Whole);
}

#[test]
fn a_blank_home_dials_no_mirror() {
    let mut record = Record::new(7, member(A), Mode::Automatic);
    let mut host = Host::with_copy(A, record);
    let change = Change::SetMirror(Some(member(B)));
    record.apply(crate::Proposal { version: record.version, change }).unwrap();
    host.replica().observe(record);
    assert_eq!(host.replica().dial(), None);

    host.replica().note_formatted().unwrap();
    assert!(host.replica().dial().is_some());
}

#[test]
fn a_new_copy_for_a_mirror_or_a_later_home_is_neither_blank_nor_mounted() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let as_mirror = fleet.record;
    fleet.fail_over().unwrap();
    for record in [as_mirror, fleet.record] {
        let status = Host::with_copy(B, record).status();
        assert_eq!(status.contents, Contents::Incomplete);
        assert!(!status.may_mount);
    }
}

#[test]
fn a_first_home_that_has_lost_its_files_is_not_blank_again() {
    let fleet = Fleet::mirrored(Mode::Automatic);
    assert!(!may_be_formatted(&Host::with_copy(A, fleet.record)));
}

#[test]
fn creating_a_copy_does_not_overwrite_an_existing_one() {
    let mut fleet = Fleet::alone(Mode::Automatic);
    fleet[A].kill();
    let disk = Box::new(fleet[A].disk.clone());
    assert!(Replica::create(disk, member(A).copy, fleet.record, SIZE, TUNING).is_err());
    fleet[A].start();
    assert_eq!(fleet[A].status().contents, Contents::Whole);
}

#[test]
fn a_failed_disk_call_while_opening_never_makes_an_image_blank() {
    let mut failures = 0;
    for calls in 0..10 {
        for fails_once in [true, false] {
            let mut fleet = Fleet::alone(Mode::Automatic);
            let host = &mut fleet[A];
            host.kill();
            if fails_once {
                host.disk.fail_once_after(calls);
            } else {
                host.disk.go_down_after(calls);
            }
            match host.try_start() {
                Ok(()) => assert_eq!(host.status().contents, Contents::Whole),
                Err(_) => failures += 1,
            }
            fleet.assert_has_synced_writes(A);
        }
    }
    assert!(failures > 0);
}
