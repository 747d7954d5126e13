//! Files that were deleted, set back, mounted by hand or damaged are noticed and named.

use std::io;

use super::fleet::{A, B, Fleet, NotPromoted};
use super::host::{BLOCK, BOTH_FILES, CHUNK, CHUNKS_MAX, SIZE, TUNING};
use crate::{
    Contents, Disk, DiskFile, Doubt, MemoryDisk, Mode, Progress, Refusal, Replica, SavedFiles, SealError,
    Trouble, memory_words,
};

const IMAGE: &[DiskFile] = &[DiskFile::Image];
const HEADER: &[DiskFile] = &[DiskFile::Header];

fn doubted(doubt: Doubt) -> Result<(), NotPromoted> {
    Err(NotPromoted::Seal(SealError::Doubted(doubt)))
}

/// Saves a host's files. The pair then moves on by a checkpoint.
fn save_and_commit(fleet: &mut Fleet, host: usize) -> SavedFiles {
    let saved = fleet[host].disk.save();
    fleet.commit([3, 30]);
    fleet.checkpoint();
    saved
}

/// Saves a host's files. The pair then moves on by a version of the record.
fn save_and_fall_behind(fleet: &mut Fleet, host: usize) -> SavedFiles {
    let saved = fleet[host].disk.save();
    fleet.leave_mirror_behind([3, 30]);
    fleet[B].is_cut_off = false;
    fleet.assert_converges();
    saved
}

fn assert_home_is_replaced(fleet: &mut Fleet, doubt: Doubt) {
    fleet.run_until(|fleet| {
        assert!(!fleet[A].status().may_mount);
        fleet[A].status().doubt.is_some()
    });
    assert_eq!(fleet[A].status().doubt, Some(doubt));
    fleet.fail_over().unwrap();
    fleet.set_mirror(A);
    fleet.run_until(|fleet| fleet[A].status().record == fleet.record);
    // A copy that has lost its pledge with its header cannot tell what it has answered.
    fleet[A].replica().discard_own_writes().unwrap();
    fleet.assert_converges();
}

#[test]
fn a_home_that_is_set_back_by_a_checkpoint_is_not_mounted() {
    for files in [IMAGE, BOTH_FILES] {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        let saved = save_and_commit(&mut fleet, A);
        fleet[A].set_back(&saved, files);
        assert_home_is_replaced(&mut fleet, Doubt::SetBack);
    }
}

#[test]
fn a_home_that_is_set_back_by_a_version_is_not_mounted() {
    for files in [IMAGE, HEADER, BOTH_FILES] {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        let saved = save_and_fall_behind(&mut fleet, A);
        fleet[A].set_back(&saved, files);
        assert_home_is_replaced(&mut fleet, Doubt::SetBack);
    }
}

#[test]
fn a_mirror_with_one_file_set_back_is_not_promoted() {
    for files in [IMAGE, HEADER] {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        let saved = save_and_fall_behind(&mut fleet, B);
        fleet[B].set_back(&saved, files);
        assert_eq!(fleet.fail_over(), doubted(Doubt::SetBack));
        fleet.assert_converges();
        assert_eq!(fleet.fail_over(), Ok(()));
    }
}

#[test]
fn a_mirror_with_both_files_set_back_by_a_version_is_not_promoted() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let saved = save_and_fall_behind(&mut fleet, B);
    fleet[B].set_back(&saved, BOTH_FILES);
    assert_eq!(fleet.fail_over(), doubted(Doubt::SetBack));
}

#[test]
fn a_mirror_that_is_set_back_by_a_checkpoint_gets_its_writes_again() {
    for files in [IMAGE, HEADER, BOTH_FILES] {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        let saved = save_and_commit(&mut fleet, B);
        fleet[B].set_back(&saved, files);
        fleet.assert_converges();
    }
}

#[test]
fn an_old_header_does_not_make_a_half_caught_up_mirror_whole() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.leave_mirror_behind([3, 12, 30]);
    let record = fleet.record;
    fleet[B].replica().observe(record);
    let saved = fleet[B].disk.save();
    let old_image = fleet[B].image();

    fleet[B].is_cut_off = false;
    fleet.run_until(|fleet| fleet[B].image() != old_image);
    assert_eq!(fleet[B].status().contents, Contents::Incomplete);
    fleet[B].set_back(&saved, HEADER);
    assert!(fleet.promote_by_operator().is_err());
}

#[test]
fn a_header_from_before_a_growth_does_not_cut_the_image_short() {
    let mut fleet = Fleet::alone(Mode::Automatic);
    let saved = fleet[A].disk.save();
    fleet[A].replica().grow(SIZE + CHUNK).unwrap();
    fleet[A].set_back(&saved, HEADER);
    assert!(!fleet[A].status().may_mount);
}

#[test]
fn a_mirror_that_is_set_back_after_its_seal_is_not_mounted() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let saved = save_and_commit(&mut fleet, B);
    fleet.fail_over().unwrap();
    fleet[B].set_back(&saved, BOTH_FILES);
    fleet.run_until(|fleet| fleet[B].status().record == fleet.record);
    assert_eq!(fleet[B].status().doubt, Some(Doubt::SetBack));
}

#[test]
fn the_image_of_the_other_copy_is_foreign() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let saved = fleet[A].disk.save();
    fleet[B].set_back(&saved, IMAGE);
    assert_eq!(fleet.fail_over(), doubted(Doubt::Foreign));
    fleet.assert_converges();
}

#[test]
fn a_home_that_was_mounted_by_hand_is_not_mounted() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet[A].shut_down();
    fleet[A].mount_by_hand();
    fleet[A].start();
    assert_home_is_replaced(&mut fleet, Doubt::MountedByHand);
}

#[test]
fn a_mirror_that_was_mounted_by_hand_is_not_promoted_until_it_is_compared() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet[B].mount_by_hand();
    assert_eq!(fleet.fail_over(), doubted(Doubt::MountedByHand));
    fleet.assert_converges();
    assert_eq!(fleet.fail_over(), Ok(()));
}

#[test]
fn a_second_mount_by_hand_is_noticed_right_after_the_repair() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet[B].mount_by_hand();
    fleet.run_until(|fleet| fleet[B].status().contents == Contents::Incomplete);
    fleet.run_until(|fleet| fleet.record.in_sync);
    fleet[B].mount_by_hand();
    assert_eq!(fleet.fail_over(), doubted(Doubt::MountedByHand));
}

#[test]
fn a_mirror_is_left_alone_while_it_is_mounted_by_hand() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet[B].disk.set_doubt(Some(Doubt::InUse));
    fleet.run_until(|fleet| fleet[B].status().doubt == Some(Doubt::InUse));
    let blocks = fleet[B].disk.blocks(DiskFile::Image);
    fleet.commit([3]);
    fleet.run_for(3_000);
    assert_eq!(fleet[A].status().trouble, Some(Trouble::Refused(Refusal::Doubted(Doubt::InUse))));
    assert!(fleet[B].disk.blocks(DiskFile::Image) == blocks);
}

#[test]
fn an_operator_can_trust_a_home_only_while_its_mirror_is_not_in_sync() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet[A].mount_by_hand();
    fleet[A].kill();
    fleet[A].start();
    assert_eq!(fleet[A].replica().trust(), Err(Doubt::MountedByHand));

    fleet.change(crate::Change::Behind).unwrap();
    fleet.step();
    assert_eq!(fleet[A].replica().trust(), Ok(()));
    assert!(fleet[A].status().may_mount);
    fleet.assert_converges();
}

/// longhorn#1615
#[test]
fn an_image_that_is_deleted_while_open_is_named_within_two_seconds() {
    for host in [A, B] {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        fleet[host].disk.set_doubt(Some(Doubt::Deleted));
        fleet.run_for(2_000);
        assert_eq!(fleet[host].status().doubt, Some(Doubt::Deleted));
        assert_eq!(fleet[A].replica().flush().is_ok(), host == B);
        assert_eq!(fleet.fail_over().is_ok(), host == A);
    }
}

const DIFFERS: Doubt = Doubt::Differs { offset: 20 * CHUNK };

/// A fleet whose check has found a flipped bit on this host.
fn with_a_difference(host: usize) -> Fleet {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet[host].flip_a_bit(41);
    fleet[A].replica().begin_check();
    fleet.run_for(5_000);
    fleet
}

/// longhorn#1298
#[test]
fn the_check_names_a_flipped_bit_and_keeps_both_versions() {
    for host in [A, B] {
        let mut fleet = with_a_difference(host);
        assert_eq!(fleet[A].status().trouble, Some(Trouble::Refused(Refusal::Doubted(DIFFERS))));
        assert!(fleet[A].image()[41] != fleet[B].image()[41]);
        assert_eq!(fleet.commit([3]), 0);
        assert_eq!(fleet.promote_by_operator(), doubted(DIFFERS));

        fleet[B].replica().trust().unwrap();
        fleet.assert_converges();
    }
}

#[test]
fn a_trusted_mirror_is_compared_even_if_it_restarts_first() {
    let mut fleet = with_a_difference(B);
    fleet[B].replica().trust().unwrap();
    fleet[B].kill();
    fleet[B].start();
    fleet.assert_converges();
}

#[test]
fn the_check_finds_no_difference_while_the_application_writes() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let record = fleet.record;
    for round in 0..6 {
        fleet[A].replica().begin_check();
        // The later rounds overflow the queue.
        fleet.write(1..8 * round);
        fleet.run_for(100);
    }
    fleet.assert_converges();
    assert_eq!(fleet.record, record);
}

/// A disk that cannot read one block of its image.
struct BadSector(MemoryDisk);

impl Disk for BadSector {
    fn read(&mut self, file: DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        if file == DiskFile::Image && (offset..offset + buffer.len() as u64).contains(&(20 * BLOCK)) {
            return Err(io::Error::other("bad sector"));
        }
        self.0.read(file, offset, buffer)
    }

    fn write(&mut self, file: DiskFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write(file, offset, bytes)
    }

    fn sync(&mut self, file: DiskFile) -> io::Result<()> {
        self.0.sync(file)
    }

    fn reserve(&mut self, file: DiskFile, length: u64) -> io::Result<()> {
        self.0.reserve(file, length)
    }

    fn inspect(&mut self) -> Option<Doubt> {
        None
    }
}

#[test]
fn a_bad_sector_on_the_home_does_not_cost_it_the_mirror() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet[A].shut_down();
    let disk = Box::new(BadSector(fleet[A].disk.clone()));
    let memory: Vec<_> = (0..memory_words(CHUNKS_MAX)).map(|_| 0.into()).collect();
    fleet[A].process = Some(Replica::open(disk, Box::new(memory), TUNING, 0).unwrap());
    fleet.run_until_in_sync();
    assert_eq!(fleet[A].status().progress, Progress::Mirrored);

    fleet[A].replica().begin_check();
    fleet.run_for(10_000);
    assert_eq!(fleet[A].status().trouble, Some(Trouble::Unreadable));
    assert_eq!(fleet.fail_over(), Ok(()));
    fleet.assert_has_synced_writes(B);
}
