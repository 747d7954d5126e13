//! Both copies grow, whether the mirror is there or not.

use super::fleet::{A, B, Fleet};
use super::host::{BLOCK, BLOCKS, CHUNK, CHUNKS_MAX, SIZE};
use crate::{DeviceError, Mode, Refusal, Trouble};

const LARGER: u64 = SIZE + 4 * CHUNK;
const LARGEST: u64 = SIZE + 8 * CHUNK;

#[test]
fn a_connected_mirror_grows_and_stays_in_sync() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let record = fleet.record;
    fleet[A].replica().grow(LARGER).unwrap();
    assert_eq!(fleet.commit([LARGER / BLOCK - 1]), 0);
    fleet.assert_converges();
    assert_eq!(fleet[B].status().size, LARGER);
    assert_eq!(fleet.record, record);
}

/// A header that was set back leaves such a file.
#[test]
fn growth_adds_zeros_also_where_the_file_has_old_data() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let index = BLOCKS as usize + 2;
    crate::Disk::reserve(&mut fleet[A].disk, crate::DiskFile::Image, LARGER + BLOCK).unwrap();
    fleet[A].disk.tamper(crate::DiskFile::Image, index, |block| block.fill(0xee));

    fleet[A].replica().grow(LARGER).unwrap();

    assert!(fleet[A].disk.durable_blocks(crate::DiskFile::Image)[index].iter().all(|byte| *byte == 0));
    fleet.assert_converges();
}

#[test]
fn an_absent_mirror_grows_when_it_returns() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet.leave_mirror_behind([3]);
    fleet[A].replica().grow(LARGER).unwrap();
    fleet[A].replica().grow(LARGEST).unwrap();
    fleet.commit([LARGEST / BLOCK - 1]);
    fleet[B].is_cut_off = false;
    fleet.assert_converges();
    assert_eq!(fleet[B].status().size, LARGEST);
}

#[test]
fn a_new_home_grows_to_the_size_of_the_former_one() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet[A].replica().grow(LARGER).unwrap();
    fleet[A].kill();
    fleet.fail_over().unwrap();
    fleet[A].start();
    fleet.set_mirror(A);
    fleet.assert_converges();
    assert_eq!(fleet[B].status().size, LARGER);
}

/// longhorn#10718
#[test]
fn a_full_mirror_host_is_named_and_the_home_goes_on_alone() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet[B].disk.limit_length(Some(SIZE + BLOCK));
    fleet[A].replica().grow(LARGER).unwrap();
    fleet.commit([BLOCKS + 3]);
    assert!(!fleet.record.in_sync);
    assert_eq!(fleet[A].status().trouble, Some(Trouble::Refused(Refusal::NoSpace)));

    fleet[B].disk.limit_length(None);
    fleet.assert_converges();
}

/// longhorn#10718
#[test]
fn a_full_home_host_fails_the_growth_and_no_write() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    fleet[A].disk.limit_length(Some(SIZE + BLOCK));
    let error = fleet[A].replica().grow(LARGER).unwrap_err();
    assert!(matches!(error, DeviceError::Io(error) if error.kind() == std::io::ErrorKind::StorageFull));

    // The next link begins from the dirty map.
    fleet[B].kill();
    fleet[B].start();
    fleet.commit([BLOCKS - 1]);
    fleet.assert_converges();
    assert_eq!(fleet[B].status().size, SIZE);
}

#[test]
fn an_image_neither_shrinks_nor_outgrows_its_dirty_map() {
    let mut fleet = Fleet::alone(Mode::Automatic);
    fleet[A].replica().grow(CHUNK).unwrap();
    for size in [SIZE + BLOCK, (CHUNKS_MAX + 1) * CHUNK] {
        assert!(matches!(fleet[A].replica().grow(size), Err(DeviceError::OutOfRange)));
    }
    assert_eq!(fleet[A].status().size, SIZE);
}

/// The fleets whose home was killed at each disk call of a growth, and has started again.
fn killed_while_growing() -> Vec<Fleet> {
    let killed_after = |calls| {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        fleet[A].disk.go_down_after(calls);
        fleet[A].replica().grow(LARGER).err()?;
        fleet[A].kill();
        fleet.step();
        fleet[A].start();
        Some(fleet)
    };
    let fleets: Vec<_> = (0..).map_while(killed_after).collect();
    assert!(fleets.len() > 3);
    fleets
}

#[test]
fn a_server_that_is_killed_while_it_grows_has_a_working_successor() {
    killed_while_growing().iter_mut().for_each(Fleet::assert_converges);
}

#[test]
fn an_interrupted_growth_leaves_no_difference_in_a_later_one() {
    for mut fleet in killed_while_growing() {
        fleet[A].replica().grow(LARGEST).unwrap();
        fleet.assert_converges();
    }
}
